//! The producer: assigns records to partitions, batches them, and sends and retries the batches in order.
//!
//! This module does sticky and keyed partitioning, keeps one open batch per partition, and assigns the
//! idempotent producer's sequence numbers. It reads no input, and leaves the requests to `sender` and
//! `transaction`.
//!
//! Invariant: unless acks is 0, the records that [`Producer::finish`] reports as sent were acknowledged, in
//! push order within each partition. With transactions, they were also committed.

mod sender;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchBuilder, BuildError, Compression, NewRecord};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::Client;
use crate::error::ClientError;
use crate::metadata::TopicView;
use crate::offsets::Partition;
use crate::partitioner::partition_of;
use sender::{Batch, LeaderCache, SendOutcome, Sender};
use transaction::Transaction;

/// When a broker acknowledges.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    None,
    Leader,
    All,
}

#[derive(Clone, Debug)]
pub struct ProducerSettings {
    pub acks: Acks,
    pub compression: Compression,
    /// A batch is sent when it reaches this size before compression.
    pub batch_bytes: usize,
    /// The maximum total size of all open batches.
    pub buffer_bytes: usize,
    /// The maximum size of the batches in one request. A larger batch is sent alone.
    pub request_bytes: usize,
    pub idempotent: bool,
    /// How long a topic's partition count is used before it is refreshed.
    pub metadata_age: Duration,
    pub transaction: Option<TransactionSettings>,
}

/// The settings of a transactional producer.
#[derive(Clone, Debug)]
pub struct TransactionSettings {
    /// The transactional id. The next producer with this id aborts any transaction that this producer leaves
    /// open.
    pub id: String,
    /// The coordinator aborts a transaction that stays open for this long.
    pub timeout: Duration,
}

impl Default for ProducerSettings {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            compression: Compression::NONE,
            // Half of a broker's default maximum batch size.
            batch_bytes: 512 << 10,
            buffer_bytes: 64 << 20,
            // Far below `socket.request.max.bytes`, but enough to saturate a high-latency link.
            request_bytes: 8 << 20,
            idempotent: true,
            metadata_age: Duration::from_secs(300),
            transaction: None,
        }
    }
}

/// The totals and offsets of the records sent to one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SentStats {
    pub records: i64,
    pub bytes: i64,
    /// -1 with `acks=0`.
    pub first_offset: i64,
    pub last_offset: i64,
}

#[derive(Debug, thiserror::Error)]
pub enum ProduceError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{topic}-{partition}: {}", .words.as_deref().unwrap_or_else(|| .code.message()))]
    Rejected { topic: String, partition: i32, code: ErrorCode, words: Option<String> },
    #[error("cannot add a record to a batch: {0}")]
    Build(#[from] BuildError),
    #[error("there is no partition {partition}: partitions count from 0, and there are {count}")]
    NoPartition { topic: String, partition: i32, count: i32 },
    #[error("fenced: another producer has taken over the transactional id {0}")]
    Fenced(String),
    #[error(
        "a transaction of {id} was open for longer than its {} timeout and was aborted, or \
         another producer has taken over the transactional id",
        crate::error::span(*.timeout)
    )]
    TransactionTimedOut { id: String, timeout: Duration },
    #[error("the producer's send task ended unexpectedly: {0}")]
    SenderFailed(String),
}

/// The target partition of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    Partition(i32),
    /// Chosen by the record's key, or the sticky partition if there is no key.
    Any,
}

/// The producer id and epoch of an idempotent producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ProducerIdentity {
    id: ProducerId,
    epoch: ProducerEpoch,
}

/// The producer's state for one topic.
#[derive(Debug)]
struct TopicState {
    /// The partition count, as of `refreshed_at`.
    partitions: i32,
    refreshed_at: Instant,
    /// The partition that takes records without a key.
    sticky: i32,
    /// Partitions without a leader, which records without a key avoid.
    leaderless: BTreeSet<i32>,
    open: BTreeMap<i32, BatchBuilder>,
    /// The idempotent producer's next sequence number for each partition.
    sequences: BTreeMap<i32, i32>,
}

impl TopicState {
    fn partition(
        &self,
        name: &str,
        target: Target,
        key: Option<&[u8]>,
    ) -> Result<i32, ProduceError> {
        let partition = match (target, key) {
            (Target::Partition(partition), _) => partition,
            (Target::Any, Some(key)) => partition_of(key, self.partitions),
            (Target::Any, None) => (self.sticky..self.partitions)
                .chain(0..self.sticky)
                .find(|index| !self.leaderless.contains(index))
                .unwrap_or(self.sticky),
        };
        if (0..self.partitions).contains(&partition) {
            return Ok(partition);
        }
        Err(ProduceError::NoPartition { topic: name.to_owned(), partition, count: self.partitions })
    }
}

/// A batch that was sent and not yet accounted for.
#[derive(Debug)]
struct InFlight {
    partition: Partition,
    records: i32,
    bytes: i64,
}

#[derive(Debug)]
pub struct Producer {
    client: Arc<Client>,
    settings: ProducerSettings,
    identity: Option<ProducerIdentity>,
    transaction: Option<Transaction>,
    topics: BTreeMap<String, TopicState>,
    /// The total size of all open batches.
    open_bytes: usize,
    send_task: Option<JoinHandle<(SendOutcome, Result<(), ProduceError>)>>,
    leaders: Option<LeaderCache>,
    in_flight: Vec<InFlight>,
    sent: BTreeMap<Partition, SentStats>,
    /// The value of `sent` at the last commit.
    committed: BTreeMap<Partition, SentStats>,
    /// A batch was rejected. Nothing more is sent, because later records would overtake that batch.
    failed: bool,
}

impl Producer {
    pub async fn open(
        client: Arc<Client>,
        settings: ProducerSettings,
    ) -> Result<Self, ProduceError> {
        let (transaction, identity) = match &settings.transaction {
            Some(txn_settings) => {
                let (transaction, identity) = Transaction::open(&client, txn_settings).await?;
                (Some(transaction), Some(identity))
            }
            None if settings.idempotent => (None, sender::init_producer_id(&client).await?),
            None => (None, None),
        };
        Ok(Self {
            client,
            settings,
            identity,
            transaction,
            topics: BTreeMap::new(),
            open_bytes: 0,
            send_task: None,
            leaders: None,
            in_flight: Vec::new(),
            sent: BTreeMap::new(),
            committed: BTreeMap::new(),
            failed: false,
        })
    }

    /// Registers a topic. Call this before pushing the topic's first record.
    pub fn add_topic(&mut self, name: &str, partitions: i32) {
        // The process id spreads separate runs over the partitions without a random generator.
        let sticky = i32::try_from(std::process::id() % partitions.max(1).unsigned_abs());
        let topic = TopicState {
            partitions,
            refreshed_at: Instant::now(),
            sticky: sticky.unwrap_or(0),
            leaderless: BTreeSet::new(),
            open: BTreeMap::new(),
            sequences: BTreeMap::new(),
        };
        self.topics.entry(name.to_owned()).or_insert(topic);
    }

    /// Records which partitions of a registered topic have no leader, so that records without a key avoid
    /// them.
    pub fn update_leaders(&mut self, view: &TopicView) {
        if let Some(topic) = self.topics.get_mut(&view.name) {
            let leaderless = view.partitions.iter().filter(|partition| partition.leader < 0);
            topic.leaderless = leaderless.map(|partition| partition.index).collect();
        }
    }

    #[must_use]
    pub fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Adds a record to its partition's batch. Flushes first if that batch or the buffer is full.
    pub async fn push(
        &mut self,
        topic: &str,
        target: Target,
        record: NewRecord<'_>,
    ) -> Result<(), ProduceError> {
        let age = self.settings.metadata_age;
        let is_stale =
            |state: &TopicState| state.open.is_empty() && state.refreshed_at.elapsed() >= age;
        if self.topics.get(topic).is_some_and(is_stale) {
            self.refresh_partition_count(topic).await?;
        }
        let size = record_bytes(&record);
        let Some(state) = self.topics.get(topic) else {
            return Err(ClientError::rejected(topic, ErrorCode::UnknownTopicOrPartition).into());
        };
        let partition = state.partition(topic, target, record.key)?;
        let full = |batch: &BatchBuilder| {
            !batch.is_empty() && batch.size() + size > self.settings.batch_bytes
        };
        let is_full = state.open.get(&partition).is_some_and(full)
            || self.open_bytes > 0 && self.open_bytes + size > self.settings.buffer_bytes;
        if is_full {
            self.flush().await?;
        }
        let compression = self.settings.compression;
        if let Some(state) = self.topics.get_mut(topic) {
            let batch =
                state.open.entry(partition).or_insert_with(|| BatchBuilder::new(compression));
            batch.push(record)?;
            self.open_bytes += size;
        }
        Ok(())
    }

    /// Refreshes a topic's partition count. Partitions may have been added, and other producers partition by
    /// the new count.
    async fn refresh_partition_count(&mut self, name: &str) -> Result<(), ClientError> {
        let view = self.client.metadata(Some(&[name])).await?;
        let found = view.topic(name).map_or(0, |topic| topic.partitions.len());
        self.update_partition_count(name, found);
        Ok(())
    }

    fn update_partition_count(&mut self, name: &str, partitions: usize) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.partitions = i32::try_from(partitions).unwrap_or(i32::MAX).max(topic.partitions);
            topic.refreshed_at = Instant::now();
        }
    }

    /// The totals of the records that are known to be written so far. With transactions, the committed ones.
    #[must_use]
    pub const fn acknowledged(&self) -> &BTreeMap<Partition, SentStats> {
        if self.transaction.is_some() { &self.committed } else { &self.sent }
    }

    /// Whether any record is buffered in an open batch.
    #[must_use]
    pub const fn has_buffered_records(&self) -> bool {
        self.open_bytes > 0
    }

    /// Waits for the in-flight batches to be acknowledged, then sends every open batch.
    pub async fn flush(&mut self) -> Result<(), ProduceError> {
        self.await_in_flight().await?;
        let ready = self.drain_batches()?;
        if ready.is_empty() {
            return Ok(());
        }
        if let (Some(transaction), Some(identity)) = (&mut self.transaction, self.identity) {
            let partitions = ready.iter().map(|batch| batch.partition.clone());
            let added =
                transaction.add_partitions(&self.client, identity, partitions.collect()).await;
            added.inspect_err(|_| self.failed = true)?;
        }
        let sender = Sender {
            client: Arc::clone(&self.client),
            acks: self.settings.acks,
            request_bytes: self.settings.request_bytes,
            transaction: self.transaction.as_ref().map(Transaction::produce_params),
        };
        self.send_task = Some(tokio::spawn(sender.send(ready, self.leaders.take())));
        Ok(())
    }

    /// Removes the open batches and encodes them for sending. Returns none once a batch was rejected.
    fn drain_batches(&mut self) -> Result<Vec<Batch>, ProduceError> {
        self.open_bytes = 0;
        let mut ready = Vec::new();
        for (name, topic) in &mut self.topics {
            for (index, mut batch) in std::mem::take(&mut topic.open) {
                if self.failed || batch.is_empty() {
                    continue;
                }
                let records = batch.records_count();
                if let Some(identity) = &self.identity {
                    let sequence = topic.sequences.entry(index).or_insert(0);
                    batch = batch.with_producer(identity.id, identity.epoch, *sequence);
                    *sequence = ottla_protocol::records::increment_sequence(*sequence, records);
                }
                if self.transaction.is_some() {
                    batch = batch.with_transactional();
                }
                let partition = (name.clone(), index);
                let bytes = i64::try_from(batch.size()).unwrap_or(i64::MAX);
                self.in_flight.push(InFlight { partition: partition.clone(), records, bytes });
                ready.push(Batch { partition, bytes: batch.build()? });
                topic.sticky = (topic.sticky + 1) % topic.partitions;
            }
        }
        Ok(ready)
    }

    /// Commits the transaction: all records pushed since the last commit become visible atomically.
    pub async fn commit(&mut self) -> Result<(), ProduceError> {
        self.flush().await?;
        self.await_in_flight().await?;
        self.end_transaction(true).await?;
        self.committed.clone_from(&self.sent);
        Ok(())
    }

    /// Aborts the records pushed since the last commit. This can leave gaps in the sequence numbers, so
    /// nothing more is sent.
    async fn abort(&mut self) -> Result<(), ProduceError> {
        self.failed = true;
        self.topics.values_mut().for_each(|topic| topic.open.clear());
        self.open_bytes = 0;
        // The outcome of the in-flight batches does not matter: `read_committed` consumers never see them.
        self.await_in_flight().await.ok();
        self.sent.clone_from(&self.committed);
        self.end_transaction(false).await
    }

    async fn end_transaction(&mut self, committed: bool) -> Result<(), ProduceError> {
        if let (Some(transaction), Some(identity)) = (&mut self.transaction, self.identity) {
            let next = transaction.end(&self.client, identity, committed).await?;
            if next != identity {
                self.identity = Some(next);
                self.topics.values_mut().for_each(|topic| topic.sequences.clear());
            }
        }
        Ok(())
    }

    /// Sends the remaining records, unless a batch was rejected earlier. Commits an open transaction, or
    /// aborts it after a failure. Returns the acknowledged totals by partition, and the result.
    pub async fn finish(mut self) -> (BTreeMap<Partition, SentStats>, Result<(), ProduceError>) {
        if self.transaction.is_some() {
            let committed = if self.failed { Ok(()) } else { self.commit().await };
            if self.failed || committed.is_err() {
                return (self.cancel().await, committed);
            }
            return (self.committed, committed);
        }
        let result = match self.flush().await {
            Ok(()) => self.await_in_flight().await,
            Err(error) => Err(error),
        };
        (self.sent, result)
    }

    /// Discards the unsent records and aborts an open transaction. Returns the totals of the records that
    /// remain written.
    pub async fn cancel(mut self) -> BTreeMap<Partition, SentStats> {
        if self.transaction.is_some() {
            // Without an abort, `read_committed` consumers would wait until the transaction times out.
            self.abort().await.ok();
            return self.committed;
        }
        self.await_in_flight().await.ok();
        self.sent
    }

    async fn await_in_flight(&mut self) -> Result<(), ProduceError> {
        // Cancel safety: the task handle stays in place, so a later call can still await it.
        let Some(send_task) = &mut self.send_task else { return Ok(()) };
        let (outcome, result) = send_task.await.unwrap_or_else(|error| {
            (SendOutcome::default(), Err(ProduceError::SenderFailed(error.to_string())))
        });
        self.send_task = None;
        self.failed |= result.is_err();
        for topic in outcome.leaders.iter().flat_map(|leaders| &leaders.view().topics) {
            self.update_leaders(topic);
        }
        self.leaders = outcome.leaders;
        for (topic, partitions) in outcome.partitions {
            self.update_partition_count(&topic, partitions);
        }
        if outcome.was_split {
            // Shrink later batches so that the broker does not reject them as too large.
            self.settings.batch_bytes /= 2;
        }
        for InFlight { partition, records, bytes } in std::mem::take(&mut self.in_flight) {
            let Some(written) = outcome.written.get(&partition) else { continue };
            let is_whole = written.records == i64::from(records);
            let sent = self.sent.entry(partition).or_insert(SentStats {
                records: 0,
                bytes: 0,
                first_offset: written.first,
                last_offset: written.last,
            });
            sent.records += written.records;
            sent.bytes += if is_whole { bytes } else { written.bytes };
            sent.last_offset = sent.last_offset.max(written.last);
        }
        match (result, &self.transaction) {
            (Err(ProduceError::Rejected { code, .. }), Some(transaction))
                if is_fencing_error(code) =>
            {
                Err(transaction.fenced_error())
            }
            (result, _) => result,
        }
    }
}

/// Whether this error code means that the producer's epoch has been fenced.
const fn is_fencing_error(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::ProducerFenced | ErrorCode::InvalidProducerEpoch)
}

fn record_bytes(record: &NewRecord<'_>) -> usize {
    let headers: usize = record
        .headers
        .iter()
        .map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len) + 10)
        .sum();
    record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len) + headers + 20
}
