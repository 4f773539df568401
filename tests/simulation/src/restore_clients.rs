//! The clients of the restore scenarios: producers, the operator and the final reader.
//!
//! They send requests and record the results, which `check::restore` checks. They do not stop hosts.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, Error, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use ottla_broker::backup::{RestoreRequest, RestoreResponse};
use ottla_protocol::ErrorCode;

use crate::client::{
    Connection, Isolation, Keys, Producer, Target, encode_batch, encode_transactional_batch,
};
use crate::history::{Cluster, Kind, Op, Written, now};
use crate::random::Random;
use crate::transactions::{
    CoordinatorType, Protocol, RequestError, TransactionResult, TransactionalProducer,
};
use crate::workload::Workload;

const TIMEOUT: Duration = Duration::from_secs(3);

/// What a producer writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteMode {
    /// Transactions over the first two partitions, of which it aborts some.
    Transactions,
    /// Idempotent batches to the first two partitions.
    Batches,
    /// One batch to the last partition, which is quiet from then on.
    Once,
}

/// One producer.
#[derive(Debug)]
pub struct Writer {
    pub workload: Workload,
    pub cluster: Cluster,
    pub name: String,
    pub mode: WriteMode,
    pub random: Random,
    pub stop: Rc<Cell<bool>>,
}

impl Writer {
    /// Writes until `stop` is set. After an error it restarts as a new producer.
    pub async fn run(mut self) {
        while let Err(refused) = self.session().await {
            tracing::debug!(name = self.name, %refused, "producer restarts");
            if self.stop.get() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn session(&mut self) -> Result<(), RequestError> {
        let mut producer = match self.mode {
            WriteMode::Transactions => {
                let id = self.name.clone();
                self.coordinator().await?.init_transactions(&id, Duration::from_secs(5)).await?
            }
            _ => connect_any(&self.workload, &mut self.random).await?.init_producer().await?,
        };
        let mut sequences = BTreeMap::new();
        while !self.stop.get() {
            let (cluster, began, records) = (self.cluster, now(), Vec::new());
            let mut written = Written { cluster, producer: producer.id.0, began, records };
            let sent = self.write(producer, &mut sequences, &mut written).await;
            let (kind, next) = match self.mode {
                WriteMode::Transactions => self.end(producer, sent).await,
                _ => (if sent.is_ok() { Kind::Ok } else { Kind::Info }, sent.map(|()| producer)),
            };
            self.workload.history.record(&self.name, kind, Op::Write(written));
            let next = next?;
            if (next.id, next.epoch) != (producer.id, producer.epoch) {
                sequences.clear();
            }
            producer = next;
            if self.mode == WriteMode::Once {
                break;
            }
            let pause = self.random.millis(10..80);
            tokio::time::sleep(pause).await;
        }
        Ok(())
    }

    /// The batches of one transaction, or one batch.
    async fn write(
        &mut self,
        producer: Producer,
        sequences: &mut BTreeMap<i32, i32>,
        written: &mut Written,
    ) -> Result<(), RequestError> {
        let is_transaction = self.mode == WriteMode::Transactions;
        for _ in 0..if is_transaction { self.random.between(2..7) } else { 1 } {
            let partition = match self.mode {
                WriteMode::Once => self.workload.partitions - 1,
                _ => i32::from(self.random.one_in(2)),
            };
            let to = Target { topic: &self.workload.topic, partition };
            let mut leader = connect_to_leader(&self.workload, partition, &mut self.random).await?;
            let (values, sequence) =
                (self.workload.next_values(2), sequences.entry(partition).or_default());
            let first = written.records.len();
            written.records.extend(values.iter().map(|value| (partition, None, *value)));
            let base = if is_transaction {
                let identity =
                    TransactionalProducer { id: &self.name, producer, protocol: Protocol::V2 };
                leader
                    .produce_in_transaction(
                        identity,
                        to,
                        encode_transactional_batch(to, &values, producer, *sequence)?,
                    )
                    .await?
            } else {
                leader
                    .send_batch(to, encode_batch(to, &values, Keys::Without, producer, *sequence)?)
                    .await?;
                match leader.receive_ack(TIMEOUT).await? {
                    (ErrorCode::None, base) => base,
                    (code, _) => return Err(RequestError::Code(code)),
                }
            };
            *sequence += 2;
            for (offset, record) in (base..).zip(&mut written.records[first..]) {
                record.1 = Some(offset);
            }
        }
        Ok(())
    }

    /// Ends the transaction; returns its outcome, and the producer of the next one.
    async fn end(
        &mut self,
        producer: Producer,
        sent: Result<(), RequestError>,
    ) -> (Kind, Result<Producer, RequestError>) {
        if let Err(error) = sent {
            return (Kind::Fail, Err(error));
        }
        let end = if self.random.one_in(3) {
            TransactionResult::Abort
        } else {
            TransactionResult::Commit
        };
        let id = self.name.clone();
        let identity = TransactionalProducer { id: &id, producer, protocol: Protocol::V2 };
        let ended = async { self.coordinator().await?.end_transaction(identity, end).await }.await;
        match (end, &ended) {
            (TransactionResult::Abort, _) => (Kind::Fail, ended),
            (TransactionResult::Commit, Ok(_)) => (Kind::Ok, ended),
            (TransactionResult::Commit, Err(_)) => (Kind::Info, ended),
        }
    }

    async fn coordinator(&mut self) -> Result<Connection, RequestError> {
        let mut connection = connect_any(&self.workload, &mut self.random).await?;
        let node = connection.find_coordinator(&self.name, CoordinatorType::Transaction).await?;
        Ok(Connection::open(&Workload::host(node), TIMEOUT).await?)
    }
}

async fn connect_any(workload: &Workload, random: &mut Random) -> io::Result<Connection> {
    let nodes = workload.nodes();
    let node = random.pick(&nodes).ok_or(ErrorKind::NotFound)?;
    Connection::open(&Workload::host(*node), TIMEOUT).await
}

async fn connect_to_leader(
    workload: &Workload,
    partition: i32,
    random: &mut Random,
) -> io::Result<Connection> {
    let node = workload.leader(partition, random).await.ok_or(ErrorKind::HostUnreachable)?;
    Connection::open(&Workload::host(node), TIMEOUT).await
}

/// Requests the restore from the new cluster until it is done, and records the report.
pub async fn restore(workload: &Workload, random: &mut Random) {
    let mut query = RestoreRequest::default();
    loop {
        let request = query.to_request(1);
        let response =
            async { connect_any(workload, random).await?.call(1, &request, TIMEOUT).await };
        match response.await.ok().as_ref().and_then(RestoreResponse::from_response) {
            Some(RestoreResponse::Done(report)) => {
                let aborted = report.aborted.iter().flat_map(|producer| {
                    let transactions = producer.transactions.iter();
                    transactions.map(|txn| (txn.partition, producer.producer_id, txn.first_offset))
                });
                let op = Op::Restored { aborted: aborted.collect() };
                return workload.history.record("operator", Kind::Ok, op);
            }
            Some(RestoreResponse::Refused { cause, .. }) => {
                workload.history.note(format!("the restore is refused: {cause}"));
                query.id += 1;
            }
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Reads every partition of the restored cluster in both isolation levels, and records it.
pub async fn read_back(workload: &Workload, random: &mut Random) {
    for partition in 0..workload.partitions {
        while let Err(error) = read_partition(workload, partition, random).await {
            tracing::debug!(partition, %error, "the last read restarts");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn read_partition(
    workload: &Workload,
    partition: i32,
    random: &mut Random,
) -> io::Result<()> {
    let mut connection = connect_to_leader(workload, partition, random).await?;
    let target = Target { topic: &workload.topic, partition };
    let (start, end) = (connection.earliest(target).await?, connection.latest(target).await?);
    let (mut all, mut committed) = (Vec::new(), Vec::new());
    for (isolation, records) in
        [(Isolation::ReadUncommitted, &mut all), (Isolation::ReadCommitted, &mut committed)]
    {
        let mut from = start;
        while from < end {
            let fetched = connection.fetch_as(isolation, target, from, 8_000).await?;
            if fetched.error != ErrorCode::None || fetched.next == from {
                return Err(Error::other(format!("{:?} at {from} of {end}", fetched.error)));
            }
            from = fetched.next;
            records.extend(fetched.records);
        }
    }
    workload.history.record("reader", Kind::Ok, Op::ReadBack { partition, all, committed });
    Ok(())
}
