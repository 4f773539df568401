//! The clients of a cluster that is lost and restored: producers, the operator, and the final reader.
//!
//! Owns: their requests, and what they record. Never: judges (`check::restore` does), or stops a host.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, Error, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use ottla_broker::backup::{Answer, Question};
use ottla_protocol::ErrorCode;

use crate::client::{
    Connection, Isolation, Keys, Producer, Target, batch_of, transactional_batch_of,
};
use crate::history::{Cluster, Kind, Op, Written, now};
use crate::random::Random;
use crate::transactions::{End, Identity, KeyKind, Protocol, Refused};
use crate::workload::Desk;

const DEADLINE: Duration = Duration::from_secs(3);

/// What a producer writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Writes {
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
    pub desk: Desk,
    pub cluster: Cluster,
    pub name: String,
    pub writes: Writes,
    pub random: Random,
    pub stop: Rc<Cell<bool>>,
}

impl Writer {
    /// Writes until it is told to stop. After an error it starts again as a new producer.
    pub async fn run(mut self) {
        while let Err(refused) = self.session().await {
            tracing::debug!(name = self.name, %refused, "producer begins again");
            if self.stop.get() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn session(&mut self) -> Result<(), Refused> {
        let mut producer = match self.writes {
            Writes::Transactions => {
                let id = self.name.clone();
                self.coordinator().await?.init_transactions(&id, Duration::from_secs(5)).await?
            }
            _ => any_node(&self.desk, &mut self.random).await?.init_producer().await?,
        };
        let mut sequences = BTreeMap::new();
        while !self.stop.get() {
            let (cluster, began, records) = (self.cluster, now(), Vec::new());
            let mut written = Written { cluster, producer: producer.id.0, began, records };
            let sent = self.write(producer, &mut sequences, &mut written).await;
            let (kind, next) = match self.writes {
                Writes::Transactions => self.end(producer, sent).await,
                _ => (if sent.is_ok() { Kind::Ok } else { Kind::Info }, sent.map(|()| producer)),
            };
            self.desk.history.record(&self.name, kind, Op::Write(written));
            let next = next?;
            if (next.id, next.epoch) != (producer.id, producer.epoch) {
                sequences.clear();
            }
            producer = next;
            if self.writes == Writes::Once {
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
    ) -> Result<(), Refused> {
        let is_transaction = self.writes == Writes::Transactions;
        for _ in 0..if is_transaction { self.random.between(2..7) } else { 1 } {
            let partition = match self.writes {
                Writes::Once => self.desk.partitions - 1,
                _ => i32::from(self.random.one_in(2)),
            };
            let to = Target { topic: &self.desk.topic, partition };
            let mut leader = leader(&self.desk, partition, &mut self.random).await?;
            let (values, sequence) = (self.desk.values(2), sequences.entry(partition).or_default());
            let first = written.records.len();
            written.records.extend(values.iter().map(|value| (partition, None, *value)));
            let base = if is_transaction {
                let of = Identity { id: &self.name, producer, protocol: Protocol::Second };
                leader
                    .write(of, to, transactional_batch_of(to, &values, producer, *sequence)?)
                    .await?
            } else {
                leader
                    .send_batch(to, batch_of(to, &values, Keys::Without, producer, *sequence)?)
                    .await?;
                match leader.receive_ack(DEADLINE).await? {
                    (ErrorCode::None, base) => base,
                    (code, _) => return Err(Refused::Answered(code)),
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
        sent: Result<(), Refused>,
    ) -> (Kind, Result<Producer, Refused>) {
        if let Err(refused) = sent {
            return (Kind::Fail, Err(refused));
        }
        let end = if self.random.one_in(3) { End::Abort } else { End::Commit };
        let id = self.name.clone();
        let of = Identity { id: &id, producer, protocol: Protocol::Second };
        let ended = async { self.coordinator().await?.end(of, end).await }.await;
        match (end, &ended) {
            (End::Abort, _) => (Kind::Fail, ended),
            (End::Commit, Ok(_)) => (Kind::Ok, ended),
            (End::Commit, Err(_)) => (Kind::Info, ended),
        }
    }

    async fn coordinator(&mut self) -> Result<Connection, Refused> {
        let mut connection = any_node(&self.desk, &mut self.random).await?;
        let node = connection.find_coordinator(&self.name, KeyKind::Transaction).await?;
        Ok(Connection::open(&Desk::host(node), DEADLINE).await?)
    }
}

async fn any_node(desk: &Desk, random: &mut Random) -> io::Result<Connection> {
    let node = random.pick(&desk.nodes).ok_or(ErrorKind::NotFound)?;
    Connection::open(&Desk::host(*node), DEADLINE).await
}

async fn leader(desk: &Desk, partition: i32, random: &mut Random) -> io::Result<Connection> {
    let node = desk.leader(partition, random).await.ok_or(ErrorKind::HostUnreachable)?;
    Connection::open(&Desk::host(node), DEADLINE).await
}

/// Asks the new cluster to restore the lost one until it has, and records the report.
pub async fn restore(desk: &Desk, random: &mut Random) {
    let mut question = Question::default();
    loop {
        let request = question.request(1);
        let asked = async { any_node(desk, random).await?.call(1, &request, DEADLINE).await };
        match asked.await.ok().as_ref().and_then(Answer::of) {
            Some(Answer::Done(report)) => {
                let aborted = report.aborted.iter().flat_map(|of| {
                    let transactions = of.transactions.iter();
                    transactions.map(|txn| (txn.partition, of.producer_id, txn.first_offset))
                });
                let op = Op::Restored { aborted: aborted.collect() };
                return desk.history.record("operator", Kind::Ok, op);
            }
            Some(Answer::Refused { cause, .. }) => {
                desk.history.note(format!("the restore is refused: {cause}"));
                question.id += 1;
            }
            _ => {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Reads every partition of the restored cluster in both isolation levels, and records it.
pub async fn read_back(desk: &Desk, random: &mut Random) {
    for partition in 0..desk.partitions {
        while let Err(error) = read_partition(desk, partition, random).await {
            tracing::debug!(partition, %error, "the last read begins again");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn read_partition(desk: &Desk, partition: i32, random: &mut Random) -> io::Result<()> {
    let mut connection = leader(desk, partition, random).await?;
    let of = Target { topic: &desk.topic, partition };
    let (start, end) = (connection.earliest(of).await?, connection.latest(of).await?);
    let (mut all, mut committed) = (Vec::new(), Vec::new());
    for (isolation, records) in
        [(Isolation::ReadUncommitted, &mut all), (Isolation::ReadCommitted, &mut committed)]
    {
        let mut from = start;
        while from < end {
            let fetched = connection.fetch_as(isolation, of, from, 8_000).await?;
            if fetched.error != ErrorCode::None || fetched.next == from {
                return Err(Error::other(format!("{:?} at {from} of {end}", fetched.error)));
            }
            from = fetched.next;
            records.extend(fetched.records);
        }
    }
    desk.history.record("reader", Kind::Ok, Op::ReadBack { partition, all, committed });
    Ok(())
}
