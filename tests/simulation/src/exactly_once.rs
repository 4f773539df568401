//! The read-process-write workload: transactions copy each record of one topic to another exactly once.
//!
//! Copiers share a transactional id and fence each other. Readers use `read_committed`. They know nothing of
//! the faults, and `check::transactions` checks the result.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;

use crate::client::{Connection, Fetched, Isolation, Producer, Target, encode_transactional_batch};
use crate::history::{CopyTransaction, Kind, Op, Poll};
use crate::random::Random;
use crate::transactions::{
    CoordinatorType, Protocol, RequestError, TransactionResult, TransactionalProducer,
};
use crate::workload::{Replays, Workload};

const TIMEOUT: Duration = Duration::from_secs(3);
/// How often a request is retried before the transaction is abandoned.
const RETRIES_MAX: u32 = 12;
/// The records per transaction, during and after the faults. The backlog must be copied quickly, in batches
/// that fit in a segment.
const RECORDS_MAX: usize = 6;
const FINAL_RECORDS_MAX: usize = 24;

/// Copies one partition. Copiers with the same transactional id fence each other.
#[derive(Debug)]
pub struct CopierTask {
    pub input: Workload,
    pub output: Workload,
    pub partition: i32,
    pub name: String,
    /// Transactional id.
    pub id: String,
    pub group: Arc<str>,
    pub protocol: Protocol,
    pub random: Random,
}

/// A copier's state until it is fenced.
#[derive(Debug)]
struct ProducerSession {
    producer: Producer,
    /// The next sequence in each partition that was written to.
    sequences: BTreeMap<i32, i32>,
    /// The next offset to copy.
    next: i64,
}

/// One request of a transaction, which is retried until it gets a final response.
#[derive(Clone, Copy, Debug)]
enum Step<'a> {
    Partition(i32),
    Group,
    Write { partition: i32, values: &'a [u64], sequence: i32 },
    Offset(i64),
    End(TransactionResult),
}

impl CopierTask {
    /// Runs until all produced records are copied.
    pub async fn run(mut self) {
        while let Err(refused) = self.run_session().await {
            tracing::debug!(name = self.name, %refused, "copier restarts");
            let fenced = !refused.is_retriable();
            let pause = if fenced { 100..1_500 } else { 10..150 };
            let pause = self.random.millis(pause);
            tokio::time::sleep(pause).await;
        }
        self.output.producer_finished();
    }

    async fn run_session(&mut self) -> Result<(), RequestError> {
        self.input.rest().await;
        let timeout = self.random.millis(700..8_000);
        let id = self.id.clone();
        let mut connection = self.coordinator(&id, CoordinatorType::Transaction).await?;
        let producer = connection.init_transactions(&id, timeout).await?;
        let next = self.committed().await?.max(0);
        let mut session = ProducerSession { producer, sequences: BTreeMap::new(), next };
        loop {
            self.input.rest().await;
            let last = self.input.is_finishing() && self.input.producers_done();
            let (offsets, next) = self.read(session.next).await?;
            if !offsets.is_empty() {
                if self.copy(&mut session, offsets.len(), next).await? == TransactionResult::Commit
                {
                    session.next = next;
                }
            } else if last && next >= self.input_end().await? {
                let op = Op::CopiedUpTo {
                    topic: self.input.topic.to_string(),
                    partition: self.partition,
                    offset: session.next,
                };
                self.input.history.record(&self.name, Kind::Ok, op);
                return Ok(());
            }
            let pause = self.random.millis(0..80);
            tokio::time::sleep(pause).await;
        }
    }

    /// Runs one transaction. If it is aborted, its input is read again.
    async fn copy(
        &mut self,
        session: &mut ProducerSession,
        count: usize,
        next: i64,
    ) -> Result<TransactionResult, RequestError> {
        let values = self.output.next_values(count as u64);
        let mut parts: BTreeMap<i32, Vec<u64>> = BTreeMap::new();
        for value in values {
            let partition = i32::try_from(value % 2).unwrap_or(0) % self.output.partitions;
            parts.entry(partition).or_default().push(value);
        }
        let wrote = parts
            .iter()
            .flat_map(|(partition, values)| values.iter().map(move |value| (*partition, *value)));
        let op = Op::Copy(CopyTransaction {
            session: self.id.clone(),
            topic: self.input.topic.to_string(),
            partition: self.partition,
            first: session.next,
            next,
            wrote: wrote.collect(),
        });
        let written = self.write_all(session, &parts, next).await;
        if written.is_err() || self.random.one_in(3) {
            // No commit has been requested, and none will be.
            self.output.history.record(&self.name, Kind::Fail, op);
            written?;
            let aborted = self
                .send_with_retries(session.producer, Step::End(TransactionResult::Abort))
                .await?;
            session.on_transaction_end(aborted);
            return Ok(TransactionResult::Abort);
        }
        self.output.history.record(&self.name, Kind::Invoke, op.clone());
        let committed =
            self.send_with_retries(session.producer, Step::End(TransactionResult::Commit)).await;
        let kind = if committed.is_ok() { Kind::Ok } else { Kind::Info };
        self.output.history.record(&self.name, kind, op);
        session.on_transaction_end(committed?);
        Ok(TransactionResult::Commit)
    }

    async fn write_all(
        &mut self,
        session: &mut ProducerSession,
        parts: &BTreeMap<i32, Vec<u64>>,
        next: i64,
    ) -> Result<(), RequestError> {
        let producer = session.producer;
        for (partition, values) in parts {
            if self.protocol == Protocol::V1 {
                self.send_with_retries(producer, Step::Partition(*partition)).await?;
            }
            let sequence = session.sequences.entry(*partition).or_default();
            let step = Step::Write { partition: *partition, values, sequence: *sequence };
            *sequence += i32::try_from(values.len()).unwrap_or(0);
            self.send_with_retries(producer, step).await?;
        }
        if self.protocol == Protocol::V1 {
            self.send_with_retries(producer, Step::Group).await?;
        }
        self.send_with_retries(producer, Step::Offset(next)).await?;
        Ok(())
    }

    /// Sends a request, and retries it after retriable errors.
    async fn send_with_retries(
        &mut self,
        producer: Producer,
        step: Step<'_>,
    ) -> Result<Producer, RequestError> {
        let mut tries = 0;
        loop {
            match self.send_once(producer, step).await {
                Err(refused) if refused.is_retriable() && tries < RETRIES_MAX => {
                    tracing::trace!(name = self.name, ?step, %refused, "again");
                    tries += 1;
                    let pause = self.random.millis(10..120);
                    tokio::time::sleep(pause).await;
                }
                done => return done,
            }
        }
    }

    async fn send_once(
        &mut self,
        producer: Producer,
        step: Step<'_>,
    ) -> Result<Producer, RequestError> {
        let (id, group, protocol) = (self.id.clone(), Arc::clone(&self.group), self.protocol);
        let identity = TransactionalProducer { id: &id, producer, protocol };
        let (from, to) = (Arc::clone(&self.input.topic), Arc::clone(&self.output.topic));
        let written = |partition| Target { topic: &to, partition };
        match step {
            Step::Partition(partition) => {
                let mut coordinator = self.coordinator(&id, CoordinatorType::Transaction).await?;
                coordinator.add_partition(identity, written(partition)).await?;
            }
            Step::Group => {
                let mut coordinator = self.coordinator(&id, CoordinatorType::Transaction).await?;
                coordinator.add_offsets(identity, &group).await?;
            }
            Step::Write { partition, values, sequence } => {
                let leader = self.output.leader(partition, &mut self.random).await;
                let mut leader = self.connect(leader).await?;
                let batch =
                    encode_transactional_batch(written(partition), values, producer, sequence)?;
                leader.produce_in_transaction(identity, written(partition), batch).await?;
            }
            Step::Offset(next) => {
                let mut coordinator = self.coordinator(&group, CoordinatorType::Group).await?;
                let read = Target { topic: &from, partition: self.partition };
                coordinator.commit_in_transaction(identity, &group, (read, next)).await?;
            }
            Step::End(end) => {
                let mut coordinator = self.coordinator(&id, CoordinatorType::Transaction).await?;
                return coordinator.end_transaction(identity, end).await;
            }
        }
        Ok(producer)
    }

    async fn coordinator(
        &mut self,
        key: &str,
        kind: CoordinatorType,
    ) -> Result<Connection, RequestError> {
        let bootstrap = self.random.pick(&self.input.nodes()).copied();
        let mut connection = self.open(bootstrap).await?;
        let node = connection.find_coordinator(key, kind).await?;
        self.connect(Some(node)).await
    }

    async fn open(&self, node: Option<i32>) -> Result<Connection, RequestError> {
        let node = node.ok_or_else(|| io::Error::from(ErrorKind::HostUnreachable))?;
        Ok(Connection::open(&Workload::host(node), TIMEOUT).await?)
    }

    /// Opens a connection whose requests may be replayed, possibly during the next transaction.
    async fn connect(&mut self, node: Option<i32>) -> Result<Connection, RequestError> {
        let mut connection = self.open(node).await?;
        let may_replay = self.input.replays == Replays::Sometimes;
        if let Some(node) = node.filter(|_| may_replay && self.random.one_in(4)) {
            let after = self.random.millis(5..1_500);
            connection.replay_after(Workload::host(node), after);
        }
        Ok(connection)
    }

    /// The committed offset to resume from. Fails while a transaction has an offset commit pending.
    async fn committed(&mut self) -> Result<i64, RequestError> {
        let group = Arc::clone(&self.group);
        let mut connection = self.coordinator(&group, CoordinatorType::Group).await?;
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let requested = OffsetFetchRequestTopic::default()
            .with_name(TopicName(text(&self.input.topic)))
            .with_partition_indexes(vec![self.partition]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(&group)))
            .with_require_stable(true)
            .with_topics(Some(vec![requested]));
        let response = connection.call(7, &request, TIMEOUT).await?;
        let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
        let found = found.ok_or_else(|| io::Error::from(ErrorKind::UnexpectedEof))?;
        let code = if response.error_code == 0 { found.error_code } else { response.error_code };
        match ErrorCode::from_code(code) {
            ErrorCode::None => Ok(found.committed_offset),
            code => Err(RequestError::Code(code)),
        }
    }

    /// Reads some input records. Returns their offsets and the next offset.
    async fn read(&mut self, from: i64) -> Result<(Vec<i64>, i64), RequestError> {
        let leader = self.input.leader(self.partition, &mut self.random).await;
        let mut connection = self.open(leader).await?;
        let topic = Arc::clone(&self.input.topic);
        let target = Target { topic: &topic, partition: self.partition };
        let last = self.input.is_finishing();
        let fetched = connection.fetch(target, from, if last { 8_000 } else { 2_000 }).await?;
        if fetched.error != ErrorCode::None {
            return Err(RequestError::Code(fetched.error));
        }
        let mut offsets: Vec<i64> = fetched.records.iter().map(|(offset, _)| *offset).collect();
        offsets.truncate(if last { FINAL_RECORDS_MAX } else { RECORDS_MAX });
        let next = offsets.last().map_or(from, |last| last + 1);
        Ok((offsets, next))
    }

    async fn input_end(&mut self) -> Result<i64, RequestError> {
        let leader = self.input.leader(self.partition, &mut self.random).await;
        let mut connection = self.open(leader).await?;
        let topic = Arc::clone(&self.input.topic);
        Ok(connection.latest(Target { topic: &topic, partition: self.partition }).await?)
    }
}

impl ProducerSession {
    /// A new epoch resets the sequence numbers.
    fn on_transaction_end(&mut self, next: Producer) {
        if (next.id, next.epoch) != (self.producer.id, self.producer.epoch) {
            self.sequences.clear();
        }
        self.producer = next;
    }
}

/// Reads one output partition with `read_committed`.
#[derive(Debug)]
pub struct CommittedReaderTask {
    pub workload: Workload,
    pub partition: i32,
    pub name: String,
    pub random: Random,
}

impl CommittedReaderTask {
    /// Reads repeatedly while the copiers run, and reads the whole partition once they are done.
    pub async fn run(mut self) {
        let mut from = 0;
        while !self.workload.producers_done() {
            self.workload.rest().await;
            match self.read(from).await {
                Ok(poll) => {
                    from = poll.high_watermark;
                    if self.random.one_in(8) {
                        from = i64::try_from(self.random.below(from.unsigned_abs())).unwrap_or(0);
                    }
                    self.workload.history.record(&self.name, Kind::Ok, Op::PollCommitted(poll));
                }
                Err(error) => tracing::debug!(name = self.name, %error, "reader restarts"),
            }
            let pause = self.random.millis(5..120);
            tokio::time::sleep(pause).await;
        }
        loop {
            match self.read_all().await {
                Ok(poll) => {
                    self.workload.history.record(&self.name, Kind::Ok, Op::FinalCommitted(poll));
                    return;
                }
                Err(error) => tracing::debug!(name = self.name, %error, "the final read failed"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Fetches once. The result has the next offset in place of the high watermark.
    async fn read(&mut self, from: i64) -> io::Result<Poll> {
        let node = self.workload.leader(self.partition, &mut self.random).await;
        let node = node.ok_or(ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let topic = Arc::clone(&self.workload.topic);
        let target = Target { topic: &topic, partition: self.partition };
        let fetched = connection.fetch_as(Isolation::ReadCommitted, target, from, 8_000).await?;
        match fetched.error {
            ErrorCode::None => Ok(self.poll(node, from, fetched)),
            code => Err(io::Error::other(format!("{code:?}"))),
        }
    }

    fn poll(&self, node: i32, from: i64, fetched: Fetched) -> Poll {
        Poll {
            topic: self.workload.topic.to_string(),
            partition: self.partition,
            node,
            from,
            records: fetched.records,
            high_watermark: fetched.next,
            log_start: fetched.log_start,
        }
    }

    /// Reads the whole partition. Fails while a transaction is open.
    async fn read_all(&mut self) -> io::Result<Poll> {
        let node = self.workload.leader(self.partition, &mut self.random).await;
        let node = node.ok_or(ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let topic = Arc::clone(&self.workload.topic);
        let target = Target { topic: &topic, partition: self.partition };
        let end = connection.latest(target).await?;
        if connection.latest_as(Isolation::ReadCommitted, target).await? < end {
            return Err(io::Error::other("a transaction is open"));
        }
        let mut whole = self.read(0).await?;
        while whole.high_watermark < end {
            let more = self.read(whole.high_watermark).await?;
            if more.high_watermark == whole.high_watermark {
                return Err(io::Error::other("fetches stop before the log end offset"));
            }
            whole.high_watermark = more.high_watermark;
            whole.records.extend(more.records);
        }
        Ok(whole)
    }
}
