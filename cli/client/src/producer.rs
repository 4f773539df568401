//! Sending records: partitions chosen, batches collected, sent and retried in order.
//!
//! Owns: sticky and keyed partitioning, one batch per partition, sequences of the idempotent
//! producer. Never: reads input, talks to brokers itself (`sending`, `transaction`). Invariant: with
//! acks other than 0, what [`Producer::finish`] reports as sent has been acknowledged, in the order
//! it was given per partition, and committed where there are transactions.

mod sending;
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
use sending::{Batch, Leaders, Outcome, Sender};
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
    /// A batch is sent when it holds this much before compression.
    pub batch_bytes: usize,
    /// What all batches that wait may hold together.
    pub buffer_bytes: usize,
    /// What a request may hold; a batch that is larger goes alone.
    pub request_bytes: usize,
    pub idempotent: bool,
    /// After this long the number of a topic's partitions is asked for again.
    pub metadata_age: Duration,
    pub transaction: Option<TransactionSettings>,
}

/// Who writes transactions.
#[derive(Clone, Debug)]
pub struct TransactionSettings {
    /// The transactional id: whoever comes with it next ends what this producer leaves open.
    pub id: String,
    /// After this long the coordinator aborts what is open.
    pub timeout: Duration,
}

impl Default for ProducerSettings {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            compression: Compression::NONE,
            // Half of what a broker takes unless it is told otherwise.
            batch_bytes: 512 << 10,
            buffer_bytes: 64 << 20,
            // Far below `socket.request.max.bytes`, and enough to fill a long way.
            request_bytes: 8 << 20,
            idempotent: true,
            metadata_age: Duration::from_secs(300),
            transaction: None,
        }
    }
}

/// What became of the records of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sent {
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
    Refused { topic: String, partition: i32, code: ErrorCode, words: Option<String> },
    #[error("a record cannot be put into a batch: {0}")]
    Build(#[from] BuildError),
    #[error("there is no partition {partition}: partitions count from 0, and there are {count}")]
    NoPartition { topic: String, partition: i32, count: i32 },
    #[error("another producer has taken the transactional id {0} over")]
    Fenced(String),
    #[error(
        "a transaction of {id} was open for longer than its {}, so the cluster has aborted it; or another \
         producer has taken the id over",
        crate::error::span(*.timeout)
    )]
    TooLong { id: String, timeout: Duration },
    #[error("the sender ended unexpectedly: {0}")]
    Ended(String),
}

/// Where a record shall go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Target {
    Partition(i32),
    /// By its key, or to the partition that is being filled.
    Any,
}

/// How brokers know an idempotent producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Identity {
    id: ProducerId,
    epoch: ProducerEpoch,
}

/// A topic that is written to.
#[derive(Debug)]
struct Topic {
    /// How many partitions it has, as of `looked_at`.
    partitions: i32,
    looked_at: Instant,
    /// The partition that takes records without a key.
    sticky: i32,
    /// Partitions without a leader, which records without a key avoid.
    leaderless: BTreeSet<i32>,
    open: BTreeMap<i32, BatchBuilder>,
    /// The idempotent producer's next ones.
    sequences: BTreeMap<i32, i32>,
}

impl Topic {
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
    identity: Option<Identity>,
    transaction: Option<Transaction>,
    topics: BTreeMap<String, Topic>,
    /// Of all open batches together.
    open_bytes: usize,
    sending: Option<JoinHandle<(Outcome, Result<(), ProduceError>)>>,
    leaders: Option<Leaders>,
    in_flight: Vec<InFlight>,
    sent: BTreeMap<Partition, Sent>,
    /// What `sent` was at the last commit.
    committed: BTreeMap<Partition, Sent>,
    /// A batch was refused: what comes after it would stand in front of it, so nothing more is sent.
    broken: bool,
}

impl Producer {
    pub async fn open(
        client: Arc<Client>,
        settings: ProducerSettings,
    ) -> Result<Self, ProduceError> {
        let (transaction, identity) = match &settings.transaction {
            Some(of) => {
                let (transaction, identity) = Transaction::open(&client, of).await?;
                (Some(transaction), Some(identity))
            }
            None if settings.idempotent => (None, sending::identity(&client).await?),
            None => (None, None),
        };
        Ok(Self {
            client,
            settings,
            identity,
            transaction,
            topics: BTreeMap::new(),
            open_bytes: 0,
            sending: None,
            leaders: None,
            in_flight: Vec::new(),
            sent: BTreeMap::new(),
            committed: BTreeMap::new(),
            broken: false,
        })
    }

    /// Makes a topic known, before the first record for it.
    pub fn add_topic(&mut self, name: &str, partitions: i32) {
        // Runs spread over partitions without a random generator: the process id differs.
        let sticky = i32::try_from(std::process::id() % partitions.max(1).unsigned_abs());
        let topic = Topic {
            partitions,
            looked_at: Instant::now(),
            sticky: sticky.unwrap_or(0),
            leaderless: BTreeSet::new(),
            open: BTreeMap::new(),
            sequences: BTreeMap::new(),
        };
        self.topics.entry(name.to_owned()).or_insert(topic);
    }

    /// Notes which partitions of an added topic have no leader, so that records without a key go to others.
    pub fn note_leaders(&mut self, view: &TopicView) {
        if let Some(topic) = self.topics.get_mut(&view.name) {
            let leaderless = view.partitions.iter().filter(|partition| partition.leader < 0);
            topic.leaderless = leaderless.map(|partition| partition.index).collect();
        }
    }

    #[must_use]
    pub fn knows(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// Takes a record; sends when a batch is full.
    pub async fn push(
        &mut self,
        topic: &str,
        target: Target,
        record: NewRecord<'_>,
    ) -> Result<(), ProduceError> {
        let age = self.settings.metadata_age;
        let is_old = |of: &Topic| of.open.is_empty() && of.looked_at.elapsed() >= age;
        if self.topics.get(topic).is_some_and(is_old) {
            self.count_partitions(topic).await?;
        }
        let room = record_bytes(&record);
        let Some(of) = self.topics.get(topic) else {
            return Err(ClientError::refused(topic, ErrorCode::UnknownTopicOrPartition).into());
        };
        let partition = of.partition(topic, target, record.key)?;
        let full = |batch: &BatchBuilder| {
            !batch.is_empty() && batch.size() + room > self.settings.batch_bytes
        };
        let is_full = of.open.get(&partition).is_some_and(full)
            || self.open_bytes > 0 && self.open_bytes + room > self.settings.buffer_bytes;
        if is_full {
            self.flush().await?;
        }
        let compression = self.settings.compression;
        if let Some(of) = self.topics.get_mut(topic) {
            let batch = of.open.entry(partition).or_insert_with(|| BatchBuilder::new(compression));
            batch.push(record)?;
            self.open_bytes += room;
        }
        Ok(())
    }

    /// A topic may have grown since it was looked at; other producers choose by the new number.
    async fn count_partitions(&mut self, name: &str) -> Result<(), ClientError> {
        let view = self.client.metadata(Some(&[name])).await?;
        let found = view.topic(name).map_or(0, |topic| topic.partitions.len());
        self.grow(name, found);
        Ok(())
    }

    fn grow(&mut self, name: &str, partitions: usize) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.partitions = i32::try_from(partitions).unwrap_or(i32::MAX).max(topic.partitions);
            topic.looked_at = Instant::now();
        }
    }

    /// Whether a record waits for company.
    #[must_use]
    pub const fn holds_records(&self) -> bool {
        self.open_bytes > 0
    }

    /// Sends every open batch, after the ones before are acknowledged.
    pub async fn flush(&mut self) -> Result<(), ProduceError> {
        self.settle().await?;
        let ready = self.take_open()?;
        if ready.is_empty() {
            return Ok(());
        }
        if let (Some(transaction), Some(identity)) = (&mut self.transaction, self.identity) {
            let partitions = ready.iter().map(|batch| batch.partition.clone());
            let added = transaction.add(&self.client, identity, partitions.collect()).await;
            added.inspect_err(|_| self.broken = true)?;
        }
        let sender = Sender {
            client: Arc::clone(&self.client),
            acks: self.settings.acks,
            request_bytes: self.settings.request_bytes,
            transaction: self.transaction.as_ref().map(Transaction::terms),
        };
        self.sending = Some(tokio::spawn(sender.send(ready, self.leaders.take())));
        Ok(())
    }

    /// The open batches as they are sent; none once one was refused.
    fn take_open(&mut self) -> Result<Vec<Batch>, ProduceError> {
        self.open_bytes = 0;
        let mut ready = Vec::new();
        for (name, topic) in &mut self.topics {
            for (index, mut batch) in std::mem::take(&mut topic.open) {
                if self.broken || batch.is_empty() {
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

    /// Ends the transaction: what was pushed since the one before becomes visible, all of it at once.
    pub async fn commit(&mut self) -> Result<(), ProduceError> {
        self.flush().await?;
        self.settle().await?;
        self.end(true).await?;
        self.committed.clone_from(&self.sent);
        Ok(())
    }

    /// Takes back what was pushed since the last commit. Sequences may have gaps then: no more is sent.
    async fn abort(&mut self) -> Result<(), ProduceError> {
        self.broken = true;
        self.topics.values_mut().for_each(|topic| topic.open.clear());
        self.open_bytes = 0;
        // Whatever became of them, no reader of committed records sees them.
        self.settle().await.ok();
        self.sent.clone_from(&self.committed);
        self.end(false).await
    }

    async fn end(&mut self, committed: bool) -> Result<(), ProduceError> {
        if let (Some(transaction), Some(identity)) = (&mut self.transaction, self.identity) {
            let next = transaction.end(&self.client, identity, committed).await?;
            if next != identity {
                self.identity = Some(next);
                self.topics.values_mut().for_each(|topic| topic.sequences.clear());
            }
        }
        Ok(())
    }

    /// Sends what is left, unless a batch was refused before; a transaction is committed, or else
    /// aborted. Tells what was acknowledged, by partition, and how it ended.
    pub async fn finish(mut self) -> (BTreeMap<Partition, Sent>, Result<(), ProduceError>) {
        if self.transaction.is_some() {
            let committed = if self.broken { Ok(()) } else { self.commit().await };
            if self.broken || committed.is_err() {
                return (self.give_up().await, committed);
            }
            return (self.committed, committed);
        }
        let ended = match self.flush().await {
            Ok(()) => self.settle().await,
            Err(error) => Err(error),
        };
        (self.sent, ended)
    }

    /// Ends without sending what is left, and takes an open transaction back. Tells what stays.
    pub async fn give_up(mut self) -> BTreeMap<Partition, Sent> {
        if self.transaction.is_some() {
            // It would end by its timeout; until then its readers wait.
            self.abort().await.ok();
            return self.committed;
        }
        self.settle().await.ok();
        self.sent
    }

    async fn settle(&mut self) -> Result<(), ProduceError> {
        // Whoever drops this future can still wait for what is on its way.
        let Some(sending) = &mut self.sending else { return Ok(()) };
        let (outcome, ended) = sending.await.unwrap_or_else(|error| {
            (Outcome::default(), Err(ProduceError::Ended(error.to_string())))
        });
        self.sending = None;
        self.broken |= ended.is_err();
        for topic in outcome.leaders.iter().flat_map(|leaders| &leaders.view().topics) {
            self.note_leaders(topic);
        }
        self.leaders = outcome.leaders;
        for (topic, partitions) in outcome.partitions {
            self.grow(&topic, partitions);
        }
        if outcome.was_split {
            // What comes next is to fit without a refusal.
            self.settings.batch_bytes /= 2;
        }
        for InFlight { partition, records, bytes } in std::mem::take(&mut self.in_flight) {
            let Some(written) = outcome.written.get(&partition) else { continue };
            let is_whole = written.records == i64::from(records);
            let sent = self.sent.entry(partition).or_insert(Sent {
                records: 0,
                bytes: 0,
                first_offset: written.first,
                last_offset: written.last,
            });
            sent.records += written.records;
            sent.bytes += if is_whole { bytes } else { written.bytes };
            sent.last_offset = sent.last_offset.max(written.last);
        }
        match (ended, &self.transaction) {
            (Err(ProduceError::Refused { code, .. }), Some(transaction)) if is_fence(code) => {
                Err(transaction.fenced())
            }
            (ended, _) => ended,
        }
    }
}

/// Whether brokers say by this code that the producer's epoch is over.
const fn is_fence(code: ErrorCode) -> bool {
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
