//! Clients that measure availability. They find leaders and time out like Kafka's clients with default
//! settings.
//!
//! The clients in `workload` time out early and query a random broker, which hides a broker that misleads its
//! clients. `check::liveness` checks the results.

use std::io::{self, Error, ErrorKind};
use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use crate::client::{self, Connection, Keys, Producer, Target};
use crate::history::{Access, Kind, Op, Produce};
use crate::workload::{Workload, to_poll};

/// `retry.backoff.ms`.
const BACKOFF: Duration = Duration::from_millis(100);
/// A real machine refuses connections to a dead process at once; a simulated one leaves them waiting.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
const FETCH_BYTES: i32 = 1 << 20;
const NOT_IDEMPOTENT: Producer = Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) };

/// A client of one partition.
#[derive(Debug)]
pub(crate) struct Probe {
    workload: Workload,
    name: String,
    partition: i32,
    request_timeout: Duration,
    /// The broker that the client used last. It gets its metadata there for as long as that broker responds.
    broker: i32,
    leader: Option<Connection>,
}

impl Probe {
    pub(crate) fn new(
        workload: &Workload,
        role: &str,
        (bootstrap, partition): (i32, i32),
        request_timeout: Duration,
    ) -> Self {
        let name = format!("{role}-via-n{bootstrap}");
        Self {
            workload: workload.clone(),
            name,
            partition,
            request_timeout,
            broker: bootstrap,
            leader: None,
        }
    }

    /// Retries until a batch of `records` records is acknowledged, and returns its offset.
    pub(crate) async fn write(&mut self, records: u64) -> i64 {
        self.record(Kind::Invoke, Access::Write);
        loop {
            match self.produce(records).await {
                Ok(offset) => {
                    self.record(Kind::Ok, Access::Write);
                    return offset;
                }
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Retries until it has the record at `from`; returns the next offset to read.
    pub(crate) async fn read(&mut self, from: i64) -> i64 {
        self.record(Kind::Invoke, Access::Read);
        loop {
            match self.fetch(from).await {
                Ok(next) if next > from => {
                    self.record(Kind::Ok, Access::Read);
                    return next;
                }
                Ok(_) => {}
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Each attempt has new values and its own session, because one that failed may still be committed.
    async fn produce(&mut self, records: u64) -> io::Result<i64> {
        let mut leader = self.take_leader().await?;
        let target = Target { topic: &self.workload.topic, partition: self.partition };
        let values = self.workload.next_values(records);
        let batch = client::encode_batch(target, &values, Keys::Without, NOT_IDEMPOTENT, -1)?;
        let (topic, session) = (target.topic.to_owned(), values[0].to_string());
        let sent =
            Produce { topic, partition: target.partition, session, seq: 0, values, offset: None };
        self.workload.history.record(&self.name, Kind::Invoke, Op::Produce(sent.clone()));
        leader.send_batch(target, batch).await?;
        let (code, offset) = leader.receive_ack(self.request_timeout).await?;
        succeeded(code)?;
        let acknowledged = Produce { offset: Some(offset), ..sent };
        self.workload.history.record(&self.name, Kind::Ok, Op::Produce(acknowledged));
        self.leader = Some(leader);
        Ok(offset)
    }

    async fn fetch(&mut self, from: i64) -> io::Result<i64> {
        let mut leader = self.take_leader().await?;
        let target = Target { topic: &self.workload.topic, partition: self.partition };
        let fetched = leader.fetch(target, from, FETCH_BYTES).await?;
        succeeded(fetched.error)?;
        let poll = to_poll(&self.workload, self.partition, self.broker, (from, &fetched));
        self.workload.history.record(&self.name, Kind::Ok, Op::Poll(poll));
        self.leader = Some(leader);
        Ok(fetched.next)
    }

    /// The connection of the last success, or a new one.
    async fn take_leader(&mut self) -> io::Result<Connection> {
        if let Some(leader) = self.leader.take() {
            return Ok(leader);
        }
        let metadata = self.connect().await?.metadata(&self.workload.topic).await?;
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let leader = partitions
            .find(|partition| partition.partition_index == self.partition)
            .map(|partition| partition.leader_id)
            .filter(|leader| metadata.brokers.iter().any(|broker| broker.node_id == *leader));
        self.broker = leader.ok_or_else(|| Error::other("no leader with an address"))?.0;
        self.connect().await
    }

    async fn connect(&self) -> io::Result<Connection> {
        let mut connection =
            Connection::open(&Workload::host(self.broker), CONNECT_TIMEOUT).await?;
        connection.request_timeout = Some(self.request_timeout);
        Ok(connection)
    }

    /// Errors in a response have the kind `Other`. Only network errors make the client try another broker.
    async fn back_off(&mut self, error: &Error) {
        let (name, partition, broker) = (&self.name, self.partition, self.broker);
        tracing::info!(name, partition, broker, %error, "the client retries");
        if error.kind() != ErrorKind::Other {
            let nodes = self.workload.nodes();
            self.broker = *nodes.iter().find(|node| **node > broker).unwrap_or(&nodes[0]);
        }
        tokio::time::sleep(BACKOFF).await;
    }

    fn record(&self, kind: Kind, access: Access) {
        let (topic, partition) = (self.workload.topic.to_string(), self.partition);
        self.workload.history.record(&self.name, kind, Op::Progress { topic, partition, access });
    }
}

fn succeeded(code: ErrorCode) -> io::Result<()> {
    if code == ErrorCode::None { Ok(()) } else { Err(Error::other(format!("{code:?}"))) }
}
