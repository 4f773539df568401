//! Read, process, write: each record of a topic is written once to another, by transactions.
//!
//! Owns: copiers that take a transactional id from one another, readers that see only what is committed.
//! Never: judges (`check::transactions` does), or knows of faults.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;

use crate::client::{Connection, Fetched, Isolation, Producer, Target, transactional_batch_of};
use crate::history::{Copied, Kind, Op, Poll};
use crate::random::Random;
use crate::transactions::{End, Identity, KeyKind, Protocol, Refused};
use crate::workload::{Desk, Repeats};

const DEADLINE: Duration = Duration::from_secs(3);
/// How often a request is sent again before the transaction is given up.
const TRIES: u32 = 12;
/// Records of one transaction, and of one once faults are over: what is left has to be copied soon, in batches
/// that a segment holds.
const RECORDS_MAX: usize = 6;
const RECORDS_LEFT_MAX: usize = 24;

/// Copies one partition. Several of them with one transactional id are each other's zombies.
#[derive(Debug)]
pub struct CopierTask {
    pub from: Desk,
    pub to: Desk,
    pub partition: i32,
    pub name: String,
    /// Transactional id.
    pub id: String,
    pub group: Arc<str>,
    pub protocol: Protocol,
    pub random: Random,
}

/// What a copier is while nobody has fenced it.
#[derive(Debug)]
struct Tenure {
    producer: Producer,
    /// The next sequence in each partition that was written to.
    sequences: BTreeMap<i32, i32>,
    /// The next offset to copy.
    next: i64,
}

/// A part of a transaction that is sent until it is answered.
#[derive(Clone, Copy, Debug)]
enum Step<'a> {
    Partition(i32),
    Group,
    Write { partition: i32, values: &'a [u64], sequence: i32 },
    Offset(i64),
    End(End),
}

impl CopierTask {
    /// Copies until everything that was ever produced is there.
    pub async fn run(mut self) {
        while let Err(refused) = self.take_over().await {
            tracing::debug!(name = self.name, %refused, "copier begins again");
            let fenced = !refused.is_passing();
            let pause = if fenced { 100..1_500 } else { 10..150 };
            let pause = self.random.millis(pause);
            tokio::time::sleep(pause).await;
        }
        self.to.producer_ends();
    }

    async fn take_over(&mut self) -> Result<(), Refused> {
        let timeout = self.random.millis(700..8_000);
        let id = self.id.clone();
        let mut connection = self.coordinator(&id, KeyKind::Transaction).await?;
        let producer = connection.init_transactions(&id, timeout).await?;
        let next = self.committed().await?.max(0);
        let mut tenure = Tenure { producer, sequences: BTreeMap::new(), next };
        loop {
            let last = self.from.is_finishing() && self.from.is_produced();
            let (offsets, next) = self.read(tenure.next).await?;
            if !offsets.is_empty() {
                if self.copy(&mut tenure, offsets.len(), next).await? == End::Commit {
                    tenure.next = next;
                }
            } else if last && next >= self.end().await? {
                let op = Op::CopiedUpTo {
                    topic: self.from.topic.to_string(),
                    partition: self.partition,
                    offset: tenure.next,
                };
                self.from.history.record(&self.name, Kind::Ok, op);
                return Ok(());
            }
            let pause = self.random.millis(0..80);
            tokio::time::sleep(pause).await;
        }
    }

    /// One transaction; what it read is read again when it was aborted.
    async fn copy(&mut self, tenure: &mut Tenure, count: usize, next: i64) -> Result<End, Refused> {
        let values = self.to.values(count as u64);
        let mut parts: BTreeMap<i32, Vec<u64>> = BTreeMap::new();
        for value in values {
            let partition = i32::try_from(value % 2).unwrap_or(0) % self.to.partitions;
            parts.entry(partition).or_default().push(value);
        }
        let wrote = parts
            .iter()
            .flat_map(|(partition, values)| values.iter().map(move |value| (*partition, *value)));
        let op = Op::Copy(Copied {
            session: self.id.clone(),
            topic: self.from.topic.to_string(),
            partition: self.partition,
            first: tenure.next,
            next,
            wrote: wrote.collect(),
        });
        let written = self.write_all(tenure, &parts, next).await;
        if written.is_err() || self.random.one_in(3) {
            // Nobody has asked for a commit, and nobody will.
            self.to.history.record(&self.name, Kind::Fail, op);
            written?;
            let aborted = self.insist(tenure.producer, Step::End(End::Abort)).await?;
            tenure.ended(aborted);
            return Ok(End::Abort);
        }
        self.to.history.record(&self.name, Kind::Invoke, op.clone());
        let committed = self.insist(tenure.producer, Step::End(End::Commit)).await;
        let kind = if committed.is_ok() { Kind::Ok } else { Kind::Info };
        self.to.history.record(&self.name, kind, op);
        tenure.ended(committed?);
        Ok(End::Commit)
    }

    async fn write_all(
        &mut self,
        tenure: &mut Tenure,
        parts: &BTreeMap<i32, Vec<u64>>,
        next: i64,
    ) -> Result<(), Refused> {
        let producer = tenure.producer;
        for (partition, values) in parts {
            if self.protocol == Protocol::First {
                self.insist(producer, Step::Partition(*partition)).await?;
            }
            let sequence = tenure.sequences.entry(*partition).or_default();
            let step = Step::Write { partition: *partition, values, sequence: *sequence };
            *sequence += i32::try_from(values.len()).unwrap_or(0);
            self.insist(producer, step).await?;
        }
        if self.protocol == Protocol::First {
            self.insist(producer, Step::Group).await?;
        }
        self.insist(producer, Step::Offset(next)).await?;
        Ok(())
    }

    /// Sends a request until it is answered for good.
    async fn insist(&mut self, producer: Producer, step: Step<'_>) -> Result<Producer, Refused> {
        let mut tries = 0;
        loop {
            match self.once(producer, step).await {
                Err(refused) if refused.is_passing() && tries < TRIES => {
                    tracing::trace!(name = self.name, ?step, %refused, "again");
                    tries += 1;
                    let pause = self.random.millis(10..120);
                    tokio::time::sleep(pause).await;
                }
                done => return done,
            }
        }
    }

    async fn once(&mut self, producer: Producer, step: Step<'_>) -> Result<Producer, Refused> {
        let (id, group, protocol) = (self.id.clone(), Arc::clone(&self.group), self.protocol);
        let of = Identity { id: &id, producer, protocol };
        let (from, to) = (Arc::clone(&self.from.topic), Arc::clone(&self.to.topic));
        let written = |partition| Target { topic: &to, partition };
        match step {
            Step::Partition(partition) => {
                let mut coordinator = self.coordinator(&id, KeyKind::Transaction).await?;
                coordinator.add_partition(of, written(partition)).await?;
            }
            Step::Group => {
                let mut coordinator = self.coordinator(&id, KeyKind::Transaction).await?;
                coordinator.add_offsets(of, &group).await?;
            }
            Step::Write { partition, values, sequence } => {
                let leader = self.to.leader(partition, &mut self.random).await;
                let mut leader = self.connect(leader).await?;
                let batch = transactional_batch_of(written(partition), values, producer, sequence)?;
                leader.write(of, written(partition), batch).await?;
            }
            Step::Offset(next) => {
                let mut coordinator = self.coordinator(&group, KeyKind::Group).await?;
                let read = Target { topic: &from, partition: self.partition };
                coordinator.commit_in_transaction(of, &group, (read, next)).await?;
            }
            Step::End(end) => {
                let mut coordinator = self.coordinator(&id, KeyKind::Transaction).await?;
                return coordinator.end(of, end).await;
            }
        }
        Ok(producer)
    }

    async fn coordinator(&mut self, key: &str, kind: KeyKind) -> Result<Connection, Refused> {
        let asked = self.random.pick(&self.from.nodes).copied();
        let mut connection = self.open(asked).await?;
        let node = connection.find_coordinator(key, kind).await?;
        self.connect(Some(node)).await
    }

    async fn open(&self, node: Option<i32>) -> Result<Connection, Refused> {
        let node = node.ok_or(io::Error::from(ErrorKind::HostUnreachable))?;
        Ok(Connection::open(&Desk::host(node), DEADLINE).await?)
    }

    /// A connection whose requests may come a second time, in the next transaction, too.
    async fn connect(&mut self, node: Option<i32>) -> Result<Connection, Refused> {
        let mut connection = self.open(node).await?;
        let may = self.from.repeats == Repeats::Sometimes;
        if let Some(node) = node.filter(|_| may && self.random.one_in(4)) {
            let after = self.random.millis(5..1_500);
            connection.repeat_after(Desk::host(node), after);
        }
        Ok(connection)
    }

    /// Where to go on: a transaction that is still open there has to end first.
    async fn committed(&mut self) -> Result<i64, Refused> {
        let group = Arc::clone(&self.group);
        let mut connection = self.coordinator(&group, KeyKind::Group).await?;
        let text = |text: &str| StrBytes::from_string(text.to_owned());
        let asked = OffsetFetchRequestTopic::default()
            .with_name(TopicName(text(&self.from.topic)))
            .with_partition_indexes(vec![self.partition]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(&group)))
            .with_require_stable(true)
            .with_topics(Some(vec![asked]));
        let answer = connection.call(7, &request, DEADLINE).await?;
        let found = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
        let found = found.ok_or(io::Error::from(ErrorKind::UnexpectedEof))?;
        let code = if answer.error_code == 0 { found.error_code } else { answer.error_code };
        match ErrorCode::from_code(code) {
            ErrorCode::None => Ok(found.committed_offset),
            code => Err(Refused::Answered(code)),
        }
    }

    /// Some records from `from` on: their offsets, and the offset behind them.
    async fn read(&mut self, from: i64) -> Result<(Vec<i64>, i64), Refused> {
        let leader = self.from.leader(self.partition, &mut self.random).await;
        let mut connection = self.open(leader).await?;
        let topic = Arc::clone(&self.from.topic);
        let of = Target { topic: &topic, partition: self.partition };
        let last = self.from.is_finishing();
        let fetched = connection.fetch(of, from, if last { 8_000 } else { 2_000 }).await?;
        if fetched.error != ErrorCode::None {
            return Err(Refused::Answered(fetched.error));
        }
        let mut offsets: Vec<i64> = fetched.records.iter().map(|(offset, _)| *offset).collect();
        offsets.truncate(if last { RECORDS_LEFT_MAX } else { RECORDS_MAX });
        let next = offsets.last().map_or(from, |last| last + 1);
        Ok((offsets, next))
    }

    async fn end(&mut self) -> Result<i64, Refused> {
        let leader = self.from.leader(self.partition, &mut self.random).await;
        let mut connection = self.open(leader).await?;
        let topic = Arc::clone(&self.from.topic);
        Ok(connection.latest(Target { topic: &topic, partition: self.partition }).await?)
    }
}

impl Tenure {
    /// A new epoch begins its sequences anew.
    fn ended(&mut self, next: Producer) {
        if (next.id, next.epoch) != (self.producer.id, self.producer.epoch) {
            self.sequences.clear();
        }
        self.producer = next;
    }
}

/// Reads one partition of the copies as a consumer does that wants only what is committed.
#[derive(Debug)]
pub struct CommittedReaderTask {
    pub desk: Desk,
    pub partition: i32,
    pub name: String,
    pub random: Random,
}

impl CommittedReaderTask {
    /// Reads again and again while copiers work, and everything once they are done.
    pub async fn run(mut self) {
        let mut from = 0;
        while !self.desk.is_produced() {
            match self.read(from).await {
                Ok(poll) => {
                    from = poll.high_watermark;
                    if self.random.one_in(8) {
                        from = i64::try_from(self.random.below(from.unsigned_abs())).unwrap_or(0);
                    }
                    self.desk.history.record(&self.name, Kind::Ok, Op::PollCommitted(poll));
                }
                Err(error) => tracing::debug!(name = self.name, %error, "reader begins again"),
            }
            let pause = self.random.millis(5..120);
            tokio::time::sleep(pause).await;
        }
        loop {
            match self.read_all().await {
                Ok(poll) => {
                    self.desk.history.record(&self.name, Kind::Ok, Op::FinalCommitted(poll));
                    return;
                }
                Err(error) => tracing::debug!(name = self.name, %error, "not at rest"),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// What one fetch shows; its end stands in for the high watermark.
    async fn read(&mut self, from: i64) -> io::Result<Poll> {
        let node = self.desk.leader(self.partition, &mut self.random).await;
        let node = node.ok_or(ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Desk::host(node), DEADLINE).await?;
        let topic = Arc::clone(&self.desk.topic);
        let of = Target { topic: &topic, partition: self.partition };
        let fetched = connection.fetch_as(Isolation::ReadCommitted, of, from, 8_000).await?;
        match fetched.error {
            ErrorCode::None => Ok(self.poll(node, from, fetched)),
            code => Err(io::Error::other(format!("{code:?}"))),
        }
    }

    fn poll(&self, node: i32, from: i64, fetched: Fetched) -> Poll {
        Poll {
            topic: self.desk.topic.to_string(),
            partition: self.partition,
            node,
            from,
            records: fetched.records,
            high_watermark: fetched.next,
            log_start: fetched.log_start,
        }
    }

    /// Everything, once no transaction is open any more.
    async fn read_all(&mut self) -> io::Result<Poll> {
        let node = self.desk.leader(self.partition, &mut self.random).await;
        let node = node.ok_or(ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Desk::host(node), DEADLINE).await?;
        let topic = Arc::clone(&self.desk.topic);
        let of = Target { topic: &topic, partition: self.partition };
        let end = connection.latest(of).await?;
        if connection.latest_as(Isolation::ReadCommitted, of).await? < end {
            return Err(io::Error::other("a transaction is open"));
        }
        let mut whole = self.read(0).await?;
        while whole.high_watermark < end {
            let more = self.read(whole.high_watermark).await?;
            if more.high_watermark == whole.high_watermark {
                return Err(io::Error::other("the log ends further on than it gives out"));
            }
            whole.high_watermark = more.high_watermark;
            whole.records.extend(more.records);
        }
        Ok(whole)
    }
}
