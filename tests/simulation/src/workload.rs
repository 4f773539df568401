//! The basic workload: idempotent producers, readers, record deletions and the final reads.
//!
//! Producers retry until each batch is acknowledged. The clients record their operations in the history. They
//! check nothing and know nothing of the faults.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla_protocol::ErrorCode;
use parking_lot::Mutex;

use crate::client::{self, Connection, Fetched, Keys, Producer, Target, with_timeout};
use crate::history::{History, Kind, Op, Poll, Produce};
use crate::random::Random;

/// The timeout of one request, after which its connection is closed.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of in-flight batches per producer, as in Kafka.
const IN_FLIGHT_MAX: usize = 5;
/// A real producer reads responses during its pauses, so it sends no batch long after an earlier one was refused.
/// Like Kafka, a broker would take that for a new producer's first batch.
const UNREAD_RESPONSE_AGE_MAX: Duration = Duration::from_secs(2);
/// The maximum size of a fetch, which keeps responses small.
const FETCH_BYTES: i32 = 64 << 10;

/// A topic's cleanup policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retention {
    Unlimited,
    /// Segments are deleted when the log exceeds `retention.bytes`.
    BySize,
    /// Only the last value of each key is kept.
    Compact,
}

/// Whether some requests are delivered a second time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replays {
    Never,
    Sometimes,
}

/// The state that all clients of a topic share. [`Self::for_topic`] derives one for another topic of the run.
#[derive(Clone, Debug)]
pub struct Workload {
    pub history: History,
    nodes: Arc<Mutex<Vec<i32>>>,
    pub topic: Arc<str>,
    pub partitions: i32,
    pub retention: Retention,
    pub replays: Replays,
    /// The topic uses tiered storage, and its old records are read as often as new ones.
    pub tiered: bool,
    /// Set once the faults are over. Clients then finish their pending work, and producers send one more
    /// batch.
    finishing: Arc<AtomicBool>,
    resting: Arc<AtomicBool>,
    next_value: Arc<AtomicU64>,
    /// Producers that are not done yet.
    active_producers: Arc<AtomicU64>,
}

impl Workload {
    #[must_use]
    pub fn new(history: History, nodes: Vec<i32>, topic: &str, partitions: i32) -> Self {
        Self {
            history,
            nodes: Arc::new(Mutex::new(nodes)),
            topic: Arc::from(topic),
            partitions,
            retention: Retention::Unlimited,
            replays: Replays::Never,
            tiered: false,
            finishing: Arc::default(),
            resting: Arc::default(),
            next_value: Arc::new(AtomicU64::new(1)),
            active_producers: Arc::default(),
        }
    }

    /// The workload for another topic of the same run.
    #[must_use]
    pub fn for_topic(&self, topic: &str, partitions: i32, retention: Retention) -> Self {
        let (topic, active_producers) = (Arc::from(topic), Arc::default());
        Self { topic, partitions, retention, active_producers, ..self.clone() }
    }

    /// The workload for the same topic in another cluster.
    #[must_use]
    pub fn for_cluster(&self, nodes: Vec<i32>) -> Self {
        Self { nodes: Arc::new(Mutex::new(nodes)), ..self.clone() }
    }

    /// The brokers that clients start from.
    #[must_use]
    pub fn nodes(&self) -> Vec<i32> {
        self.nodes.lock().clone()
    }

    pub fn set_nodes(&self, nodes: Vec<i32>) {
        *self.nodes.lock() = nodes;
    }

    /// Makes the clients wait in `rest`, where their requests would only cost CPU time.
    pub fn set_resting(&self, is_resting: bool) {
        self.resting.store(is_resting, Ordering::Relaxed);
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.resting.load(Ordering::Relaxed) && !self.is_finishing()
    }

    pub(crate) async fn rest(&self) {
        while self.is_resting() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub fn finish(&self) {
        self.finishing.store(true, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_finishing(&self) -> bool {
        self.finishing.load(Ordering::Relaxed)
    }

    pub fn producer_started(&self) {
        self.active_producers.fetch_add(1, Ordering::Relaxed);
    }

    pub fn producer_finished(&self) {
        self.active_producers.fetch_sub(1, Ordering::Relaxed);
    }

    #[must_use]
    pub fn producers_done(&self) -> bool {
        self.active_producers.load(Ordering::Relaxed) == 0
    }

    /// Allocates record values that are unique in the run.
    pub(crate) fn next_values(&self, count: u64) -> Vec<u64> {
        let first = self.next_value.fetch_add(count, Ordering::Relaxed);
        (first..first + count).collect()
    }

    /// The name of a node's host.
    #[must_use]
    pub fn host(node: i32) -> String {
        format!("n{node}")
    }

    /// Gets the partition's leader from a random node. A single-node cluster needs no request.
    pub async fn leader(&self, partition: i32, random: &mut Random) -> Option<i32> {
        let nodes = self.nodes();
        if let [only] = nodes.as_slice() {
            return Some(*only);
        }
        let bootstrap = *random.pick(&nodes)?;
        let mut connection = Connection::open(&Self::host(bootstrap), TIMEOUT).await.ok()?;
        let metadata = connection.metadata(&self.topic).await.ok()?;
        let topic = metadata.topics.first()?;
        let found = topic.partitions.iter().find(|found| found.partition_index == partition)?;
        nodes.contains(&found.leader_id.0).then_some(found.leader_id.0)
    }
}

/// A batch that is not acknowledged.
#[derive(Debug)]
struct Unacked {
    sequence: i32,
    values: Vec<u64>,
}

/// One idempotent producer that writes to one partition.
#[derive(Debug)]
pub struct ProducerTask {
    pub workload: Workload,
    pub name: String,
    pub partition: i32,
    pub random: Random,
    /// Pause between batches, at most.
    pub pause_millis: u64,
}

impl ProducerTask {
    /// Produces until the workload finishes and all batches are acknowledged, including one started after the
    /// faults.
    pub async fn run(mut self) {
        let mut unacked = VecDeque::new();
        let mut sequence = 0;
        let mut producer = None;
        let mut last_sent = false;
        while !(last_sent && unacked.is_empty()) {
            self.workload.rest().await;
            let attempt =
                self.run_connection(&mut producer, &mut unacked, &mut sequence, &mut last_sent);
            if let Err(error) = attempt.await {
                tracing::debug!(name = self.name, %error, "producer restarts");
                let pause = self.random.millis(10..200);
                tokio::time::sleep(pause).await;
            }
        }
        self.workload.producer_finished();
    }

    /// Produces on one connection until it fails or the producer is done.
    async fn run_connection(
        &mut self,
        producer: &mut Option<Producer>,
        unacked: &mut VecDeque<Unacked>,
        sequence: &mut i32,
        last_sent: &mut bool,
    ) -> io::Result<()> {
        let leader = self.workload.leader(self.partition, &mut self.random).await;
        let leader = leader.ok_or(io::ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Workload::host(leader), TIMEOUT).await?;
        if self.workload.replays == Replays::Sometimes && self.random.one_in(2) {
            let after = self.random.millis(20..2_000);
            connection.replay_after(Workload::host(leader), after);
        }
        let identity = match *producer {
            Some(identity) => identity,
            None => *producer.insert(connection.init_producer().await?),
        };
        let (mut sent, mut in_flight_since) = (0, tokio::time::Instant::now());
        loop {
            if sent == 0 {
                in_flight_since = tokio::time::Instant::now();
            }
            let may_send = in_flight_since.elapsed() < UNREAD_RESPONSE_AGE_MAX;
            while may_send && let Some(batch) = unacked.get(sent) {
                self.send(&mut connection, identity, batch).await?;
                sent += 1;
            }
            let finishing = self.workload.is_finishing();
            let window = 1 + usize::try_from(self.random.below(IN_FLIGHT_MAX as u64)).unwrap_or(0);
            if may_send && unacked.len() < window && !*last_sent {
                *last_sent = finishing;
                let batch = self.next_batch(sequence);
                unacked.push_back(batch);
                if !self.random.one_in(3) {
                    continue;
                }
                let pause = self.random.below(self.pause_millis.max(1));
                tokio::time::sleep(Duration::from_millis(pause)).await;
                self.workload.rest().await;
                continue;
            }
            let (code, offset) = connection.receive_ack(TIMEOUT).await?;
            sent -= 1;
            if !self.handle_ack(unacked, code, offset) {
                return Err(io::Error::other(format!("{code:?}")));
            }
            if *last_sent && unacked.is_empty() {
                return Ok(());
            }
        }
    }

    fn next_batch(&mut self, sequence: &mut i32) -> Unacked {
        let values = self.workload.next_values(self.random.between(1..4));
        let batch = Unacked { sequence: *sequence, values };
        *sequence += i32::try_from(batch.values.len()).unwrap_or(0);
        self.record(Kind::Invoke, &batch, None);
        batch
    }

    async fn send(
        &self,
        connection: &mut Connection,
        producer: Producer,
        batch: &Unacked,
    ) -> io::Result<()> {
        let keys =
            if self.workload.retention == Retention::Compact { Keys::With } else { Keys::Without };
        let to = Target { topic: &self.workload.topic, partition: self.partition };
        let bytes = client::encode_batch(to, &batch.values, keys, producer, batch.sequence)?;
        with_timeout(TIMEOUT, connection.send_batch(to, bytes)).await
    }

    /// Handles the response for the oldest batch. Returns false if the batch must be retried.
    fn handle_ack(&self, unacked: &mut VecDeque<Unacked>, code: ErrorCode, offset: i64) -> bool {
        match code {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => {
                let Some(batch) = unacked.pop_front() else { return false };
                let offset = (code == ErrorCode::None && offset >= 0).then_some(offset);
                self.record(Kind::Ok, &batch, offset);
                true
            }
            code if code.retriable() || code == ErrorCode::KafkaStorageError => false,
            code => {
                // The oldest batch follows an acknowledged one, so its sequence cannot be out of order.
                let (name, partition) = (&self.name, self.partition);
                let sequence = unacked.front().map_or(-1, |batch| batch.sequence);
                let what = format!(
                    "{name} to partition {partition} at sequence {sequence}: {code:?}, though all before \
                     was acknowledged"
                );
                self.workload.history.record(name, Kind::Fail, Op::Unexpected { what });
                false
            }
        }
    }

    fn record(&self, kind: Kind, batch: &Unacked, offset: Option<i64>) {
        let produce = Produce {
            topic: self.workload.topic.to_string(),
            partition: self.partition,
            session: self.name.clone(),
            seq: u64::try_from(batch.sequence).unwrap_or_default(),
            values: batch.values.clone(),
            offset,
        };
        self.workload.history.record(&self.name, kind, Op::Produce(produce));
    }
}

/// Reads one partition repeatedly, with random seeks.
#[derive(Debug)]
pub struct ReaderTask {
    pub workload: Workload,
    pub name: String,
    pub partition: i32,
    pub random: Random,
    /// Also fetches from nodes other than the leader.
    pub reads_followers: bool,
    /// Occasionally deletes the oldest records.
    pub deletes: bool,
}

impl ReaderTask {
    /// Reads until the workload finishes.
    pub async fn run(mut self) {
        let mut from = 0;
        while !self.workload.is_finishing() {
            self.workload.rest().await;
            if let Err(error) = self.run_connection(&mut from).await {
                tracing::debug!(name = self.name, %error, "reader restarts");
                let pause = self.random.millis(10..200);
                tokio::time::sleep(pause).await;
            }
        }
    }

    async fn run_connection(&mut self, from: &mut i64) -> io::Result<()> {
        // The only reachable node stands in for the leader, but it may be a follower.
        let is_assumed = self.reads_followers && self.workload.nodes().len() == 1;
        let mut node = self.workload.leader(self.partition, &mut self.random).await;
        let leader = node.filter(|_| !is_assumed);
        if self.reads_followers && self.random.one_in(3) {
            node = self.random.pick(&self.workload.nodes()).copied();
        }
        let node = node.ok_or(io::ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let topic = Arc::clone(&self.workload.topic);
        let target = Target { topic: &topic, partition: self.partition };
        while !self.workload.is_finishing() {
            self.workload.rest().await;
            let bytes = i32::try_from(self.random.between(200..8_000)).unwrap_or(200);
            let fetched = connection.fetch(target, *from, bytes).await?;
            match fetched.error {
                ErrorCode::None => self.record_poll(node, leader, *from, &fetched),
                ErrorCode::OffsetOutOfRange => {
                    self.record_out_of_range(node, *from);
                    *from = connection.earliest(target).await?;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    continue;
                }
                code => return Err(io::Error::other(format!("{code:?}"))),
            }
            *from = fetched.next;
            if self.random.one_in(6) {
                let span = u64::try_from(fetched.high_watermark - fetched.log_start).unwrap_or(0);
                let back = i64::try_from(self.random.below(span.min(60))).unwrap_or(0);
                *from = (fetched.high_watermark - back).max(fetched.log_start);
                if self.workload.tiered {
                    self.check_tiers_and_rewind(&mut connection, (node, target), from).await?;
                }
            }
            if self.deletes && self.random.one_in(40) {
                self.delete(&mut connection, target, &fetched).await?;
            }
            let pause = self.random.millis(0..60);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// Records the leader's tiered storage offsets, and may seek to any earlier offset.
    async fn check_tiers_and_rewind(
        &mut self,
        connection: &mut Connection,
        (node, target): (i32, Target<'_>),
        from: &mut i64,
    ) -> io::Result<()> {
        if self.random.one_in(2) {
            *from = i64::try_from(self.random.below(from.unsigned_abs())).unwrap_or(0);
        }
        match connection.tier_offsets(target).await {
            Ok((local_start, copied)) => {
                let (topic, partition) = (target.topic.to_owned(), target.partition);
                let op = Op::TieredOffsets { topic, partition, node, local_start, copied };
                self.workload.history.record(&self.name, Kind::Ok, op);
                Ok(())
            }
            // An error code: only the leader serves these offsets.
            Err(error) if error.kind() == io::ErrorKind::Other => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn record_poll(&self, node: i32, leader: Option<i32>, from: i64, fetched: &Fetched) {
        if leader != Some(node) {
            let (topic, partition) = (self.workload.topic.to_string(), self.partition);
            self.workload.history.record(
                &self.name,
                Kind::Info,
                Op::FollowerRead { topic, partition },
            );
        }
        let poll = to_poll(&self.workload, self.partition, node, (from, fetched));
        self.workload.history.record(&self.name, Kind::Ok, Op::Poll(poll));
    }

    fn record_out_of_range(&self, node: i32, from: i64) {
        let topic = self.workload.topic.to_string();
        let op = Op::OutOfRange { topic, partition: self.partition, node, from };
        self.workload.history.record(&self.name, Kind::Fail, op);
    }

    async fn delete(
        &mut self,
        connection: &mut Connection,
        target: Target<'_>,
        fetched: &Fetched,
    ) -> io::Result<()> {
        let span = u64::try_from(fetched.high_watermark - fetched.log_start).unwrap_or(0);
        let before = fetched.log_start + i64::try_from(self.random.below(span)).unwrap_or(0);
        let topic = self.workload.topic.to_string();
        let op = Op::DeleteRecords { topic, partition: self.partition, before };
        self.workload.history.record(&self.name, Kind::Invoke, op.clone());
        let code = connection.delete_records(target, before).await?;
        let kind = if code == ErrorCode::None { Kind::Ok } else { Kind::Info };
        self.workload.history.record(&self.name, kind, op);
        Ok(())
    }
}

pub(crate) fn to_poll(
    workload: &Workload,
    partition: i32,
    node: i32,
    read: (i64, &Fetched),
) -> Poll {
    let (from, fetched) = read;
    Poll {
        topic: workload.topic.to_string(),
        partition,
        node,
        from,
        records: fetched.records.clone(),
        high_watermark: fetched.high_watermark,
        log_start: fetched.log_start,
    }
}

/// Reads a whole partition after all faults are healed and the producers are done. Retries until it succeeds.
pub async fn final_read(workload: &Workload, partition: i32, mut random: Random) {
    while !workload.producers_done() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    while let Err(error) = try_final_read(workload, partition, &mut random).await {
        tracing::debug!(partition, %error, "the last read restarts");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn try_final_read(
    workload: &Workload,
    partition: i32,
    random: &mut Random,
) -> io::Result<()> {
    /// The backoff when a fetch below the reported end offset returns nothing.
    const PAUSE: Duration = Duration::from_millis(50);
    let node = workload.leader(partition, random).await.ok_or(io::ErrorKind::HostUnreachable)?;
    let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
    let target = Target { topic: &workload.topic, partition };
    let log_start = connection.earliest(target).await?;
    let end = connection.latest(target).await?;
    let mut whole: Option<Fetched> = None;
    let (mut from, mut stuck) = (log_start, 0);
    while whole.is_none() || (from < end && stuck < 40) {
        let mut fetched = connection.fetch(target, from, FETCH_BYTES).await?;
        match fetched.error {
            ErrorCode::None => {}
            code => return Err(io::Error::other(format!("{code:?}"))),
        }
        if fetched.next == from && from < end {
            stuck += 1;
            tokio::time::sleep(PAUSE).await;
        }
        from = fetched.next;
        let records = std::mem::take(&mut fetched.records);
        let sum = whole.get_or_insert_with(|| fetched.clone());
        sum.records.extend(records);
        sum.high_watermark = end.max(fetched.high_watermark);
        sum.log_start = sum.log_start.max(fetched.log_start);
    }
    if let Some(mut whole) = whole {
        whole.records.retain(|(offset, _)| *offset < whole.high_watermark);
        let start = whole.records.first().map_or(whole.log_start, |(offset, _)| *offset);
        let poll = to_poll(workload, partition, node, (start, &whole));
        workload.history.record("reader", Kind::Ok, Op::FinalRead(poll));
    }
    Ok(())
}
