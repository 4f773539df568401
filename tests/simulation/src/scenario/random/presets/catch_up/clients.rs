//! The writers of the preset `catch-up`, and the consumer that compares each replica with what they wrote.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Error};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_protocol::ErrorCode;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, BatchIter, Compression, NewRecord};

use crate::client::{Connection, Isolation, Producer, Target};
use crate::scenario::random::admin::{self, PartitionView, check_code, connect_to};
use crate::scenario::random::world::{World, retry, sleep};
use crate::transactions::{
    CoordinatorType, Protocol, RequestError, TransactionResult, TransactionalProducer,
};

pub(super) const TARGET: Target<'static> = Target { topic: "keyed", partition: 0 };
pub(super) const TIMEOUT: u64 = 60_000;
const TRANSACTIONAL_ID: &str = "keyed-writer";
/// Their large values make a log of several chunks. They are many, so a wrong value lasts until the check.
const PLAIN_KEYS: Range<u64> = 0..180;
const PLAIN_VALUE_BYTES: usize = 4_000;
/// They are few, because a commit marker expires only after all records of its transaction.
const TRANSACTIONAL_KEYS: Range<u64> = 1_000..1_006;
/// The cleaner may remove a value and its tombstone between two fetches, so a difference must repeat.
const SCANS_MAX: usize = 3;

/// A key with its value, or with `None` for a tombstone.
type Write = (u64, Option<u64>);

#[derive(Default)]
pub(super) struct Expected {
    latest: RefCell<BTreeMap<u64, u64>>,
    aborted: RefCell<BTreeSet<u64>>,
}

fn apply(latest: &mut BTreeMap<u64, u64>, writes: &[Write]) {
    for &(key, value) in writes {
        match value {
            Some(value) => latest.insert(key, value),
            None => latest.remove(&key),
        };
    }
}

fn request_error(error: RequestError) -> Error {
    Error::other(error.to_string())
}

/// Fails while the partition has no leader.
pub(super) async fn partition(world: &World) -> io::Result<PartitionView> {
    let view = admin::view(&mut admin::connect(world).await?).await?;
    let found = view.find(TARGET).filter(|one| one.leader > 0).cloned();
    found.ok_or_else(|| Error::other("the partition has no leader"))
}

async fn connect_to_coordinator(world: &World) -> io::Result<Connection> {
    let mut any = admin::connect(world).await?;
    let found = any.find_coordinator(TRANSACTIONAL_ID, CoordinatorType::Transaction).await;
    connect_to(found.map_err(request_error)?).await
}

pub(super) struct Writer<'a> {
    world: &'a World,
    expected: &'a Expected,
    producer: Producer,
    is_transactional: bool,
    sequence: i32,
    /// A failed request drops it.
    to_leader: Cell<Option<Connection>>,
}

impl<'a> Writer<'a> {
    const fn new(world: &'a World, expected: &'a Expected, producer: Producer) -> Self {
        let to_leader = Cell::new(None);
        Self { world, expected, producer, is_transactional: false, sequence: 0, to_leader }
    }

    pub(super) async fn idempotent(world: &'a World, expected: &'a Expected) -> io::Result<Self> {
        let producer = retry(TIMEOUT, async || admin::connect(world).await?.init_producer().await);
        Ok(Self::new(world, expected, producer.await?))
    }

    pub(super) async fn transactional(
        world: &'a World,
        expected: &'a Expected,
    ) -> io::Result<Self> {
        let producer = retry(TIMEOUT, async || {
            let mut coordinator = connect_to_coordinator(world).await?;
            // Only this writer may end a transaction.
            let timeout = Duration::from_secs(600);
            coordinator.init_transactions(TRANSACTIONAL_ID, timeout).await.map_err(request_error)
        });
        Ok(Self { is_transactional: true, ..Self::new(world, expected, producer.await?) })
    }

    pub(super) async fn write_all_keys(&mut self) -> io::Result<()> {
        let writes = Vec::from_iter(PLAIN_KEYS.map(|key| (key, Some(self.world.next_value()))));
        for batch in writes.chunks(7) {
            self.send(batch).await?;
        }
        apply(&mut self.expected.latest.borrow_mut(), &writes);
        Ok(())
    }

    pub(super) async fn write_until(&mut self, is_over: &Cell<bool>) -> io::Result<()> {
        while !is_over.get() {
            if self.is_transactional {
                self.run_transaction().await?;
            } else {
                let writes = [self.draw(PLAIN_KEYS), self.draw(PLAIN_KEYS)];
                self.send(&writes).await?;
                apply(&mut self.expected.latest.borrow_mut(), &writes);
                sleep(100).await;
            }
        }
        Ok(())
    }

    fn draw(&self, keys: Range<u64>) -> Write {
        let key = keys.start + self.world.below(keys.end - keys.start);
        (key, (!self.world.one_in(5)).then(|| self.world.next_value()))
    }

    /// A transaction is nearly always open, so outages and interruptions begin within one.
    async fn run_transaction(&mut self) -> io::Result<()> {
        let (world, mut writes) = (self.world, Vec::new());
        for _ in 0..2 {
            let batch = [self.draw(TRANSACTIONAL_KEYS), self.draw(TRANSACTIONAL_KEYS)];
            self.send(&batch).await?;
            writes.extend(batch);
            sleep(100 + world.below(300)).await;
        }
        let result =
            if world.one_in(2) { TransactionResult::Commit } else { TransactionResult::Abort };
        let identity = self.identity();
        self.producer = retry(TIMEOUT, async || {
            let mut coordinator = connect_to_coordinator(world).await?;
            coordinator.end_transaction(identity, result).await.map_err(request_error)
        })
        .await?;
        self.sequence = 0;
        match result {
            TransactionResult::Commit => apply(&mut self.expected.latest.borrow_mut(), &writes),
            TransactionResult::Abort => {
                self.expected.aborted.borrow_mut().extend(writes.iter().filter_map(|one| one.1));
            }
        }
        Ok(())
    }

    /// With protocol v2, a late retry cannot affect the next transaction.
    const fn identity(&self) -> TransactionalProducer<'static> {
        let (id, producer) = (TRANSACTIONAL_ID, self.producer);
        TransactionalProducer { id, producer, protocol: Protocol::V2 }
    }

    async fn send(&mut self, writes: &[Write]) -> io::Result<()> {
        let batch = self.encode(writes)?;
        retry(TIMEOUT, async || self.try_send(batch.clone()).await).await?;
        self.sequence += writes.len() as i32;
        Ok(())
    }

    async fn try_send(&self, batch: Bytes) -> io::Result<()> {
        let mut leader = match self.to_leader.take() {
            Some(connection) => connection,
            None => connect_to(partition(self.world).await?.leader).await?,
        };
        if self.is_transactional {
            let sent = leader.produce_in_transaction(self.identity(), TARGET, batch).await;
            sent.map_err(request_error)?;
        } else {
            leader.send_batch(TARGET, batch).await?;
            check_code(leader.receive_ack(Duration::from_secs(1)).await?.0)?;
        }
        self.to_leader.set(Some(leader));
        Ok(())
    }

    fn encode(&self, writes: &[Write]) -> io::Result<Bytes> {
        let Producer { id, epoch } = self.producer;
        let batch = BatchBuilder::new(Compression::NONE).with_producer(id, epoch, self.sequence);
        let (mut batch, padding) = match self.is_transactional {
            true => (batch.with_transactional(), Vec::new()),
            false => (batch, vec![0; PLAIN_VALUE_BYTES]),
        };
        for (key, value) in writes {
            let key = key.to_be_bytes();
            let value = value.map(|value| [&value.to_be_bytes()[..], &padding[..]].concat());
            let record = NewRecord::at(Timestamp(1_700_000_000_000));
            let record = NewRecord { key: Some(&key[..]), value: value.as_deref(), ..record };
            batch.push(record).map_err(Error::other)?;
        }
        batch.build().map_err(Error::other)
    }
}

/// The writers must be idle.
pub(super) async fn check_replicas(world: &World, expected: &Expected) -> io::Result<()> {
    let end = retry(TIMEOUT, async || {
        let mut leader = connect_to(partition(world).await?.leader).await?;
        let stable = leader.latest_as(Isolation::ReadCommitted, TARGET).await?;
        let is_decided = stable == leader.latest(TARGET).await?;
        is_decided.then_some(stable).ok_or_else(|| Error::other("a transaction stays open"))
    })
    .await?;
    for node in world.members() {
        let mut difference = None;
        for _ in 0..SCANS_MAX {
            let writes = retry(TIMEOUT, async || read_replica(node, end).await).await?;
            difference = expected.compare(&writes);
            if difference.is_none() {
                break;
            }
        }
        if let Some((check, text)) = difference {
            world.fail(check, format!("n{node} {text}"));
        }
    }
    Ok(())
}

impl Expected {
    /// The violated check, and what the replica has done.
    fn compare(&self, writes: &[Write]) -> Option<(&'static str, String)> {
        let (latest, aborted, mut found) =
            (self.latest.borrow(), self.aborted.borrow(), BTreeMap::new());
        if let Some(value) = writes.iter().filter_map(|one| one.1).find(|one| aborted.contains(one))
        {
            return Some(("safety-aborted", format!("returns the aborted value {value}")));
        }
        apply(&mut found, writes);
        if let Some((key, value)) = found.iter().find(|(key, _)| !latest.contains_key(*key)) {
            return Some(("safety-deleted", format!("returns {value} for the deleted key {key}")));
        }
        let (key, value) = latest.iter().find(|(key, value)| found.get(*key) != Some(*value))?;
        let text = format!("returns {:?} for the key {key}, instead of {value}", found.get(key));
        Some(("safety-lost", text))
    }
}

/// Followers serve fetches too, so this also covers each replica's index of aborted transactions.
async fn read_replica(node: i32, end: i64) -> io::Result<Vec<Write>> {
    let (mut connection, mut writes, mut at) = (connect_to(node).await?, Vec::new(), 0);
    while at < end {
        let fetched =
            connection.fetch_batches(Isolation::ReadCommitted, TARGET, at, 1 << 20).await?;
        check_code(ErrorCode::from_code(fetched.error_code))?;
        let next = decode(fetched, &mut writes)?.filter(|next| *next > at);
        at = next.ok_or_else(|| Error::other(format!("n{node} serves only {at} of {end}")))?;
    }
    Ok(writes)
}

/// Adds the committed records to `writes`, and returns the offset after the last batch.
fn decode(fetched: PartitionData, writes: &mut Vec<Write>) -> io::Result<Option<i64>> {
    let (mut upcoming, bytes) =
        (fetched.aborted_transactions.unwrap_or_default(), fetched.records.unwrap_or_default());
    let (mut aborting, mut next) = (BTreeSet::new(), None);
    let number = |bytes: &[u8]| bytes.first_chunk().map_or(u64::MAX, |n| u64::from_be_bytes(*n));
    for batch in BatchIter::new(&bytes) {
        let batch = batch.map_err(Error::other)?;
        let header = batch.header();
        next = Some(header.next_offset().0);
        let begun = upcoming.extract_if(.., |one| one.first_offset <= header.last_offset().0);
        aborting.extend(begun.map(|one| one.producer_id.0));
        if header.attributes.is_control() {
            aborting.remove(&header.producer_id.0);
        } else if !aborting.contains(&header.producer_id.0) {
            for record in &batch.records(1 << 20).map_err(Error::other)? {
                let record = record.map_err(Error::other)?;
                writes.push((number(record.key.unwrap_or_default()), record.value.map(number)));
            }
        }
    }
    Ok(next)
}
