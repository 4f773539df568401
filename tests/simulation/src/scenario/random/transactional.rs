//! The transactional producers of a drawn topic. They write to the same keys as its other producers.
//!
//! A transaction has from one batch to many, and is committed, aborted or abandoned. Its requests are retried, so
//! it outlasts faults.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::ErrorCode;

use super::admin;
use super::clients::connect_to_leader;
use super::ledger::Transaction;
use super::records::Writer;
use super::setup::Transactions;
use super::topics::Partition;
use super::world::{World, now, sleep, wait_until};
use crate::client::{Connection, Producer};
use crate::transactions::{
    CoordinatorType, Protocol, RequestError, TransactionResult, TransactionalProducer,
};

const RETRY_MILLIS: u64 = 400;
/// Between two batches of a transaction.
const PAUSE_MAX: u64 = 2_000;
/// A producer starts again after it has retried a request for this long.
const DELIVERY_TIMEOUT: u64 = 8_000;

/// A producer, from its InitProducerId until a request fails for good.
struct Session<'a> {
    world: &'a World,
    first: &'a Partition,
    spec: Transactions,
    id: &'a str,
    producer: Producer,
    protocol: Protocol,
    /// The next sequence number in each partition.
    sequences: BTreeMap<i32, i32>,
    /// A failed request drops its connection.
    leaders: BTreeMap<i32, Connection>,
    coordinator: Option<Connection>,
    has_retried: bool,
}

/// Runs one producer over all partitions of the topic to which `first` belongs.
pub(super) async fn run(world: Rc<World>, first: Rc<Partition>, spec: Transactions, number: u64) {
    let id = format!("{}-{number}", first.spec.name);
    while !is_over(&world, &first) {
        if !is_resting(&world, &first)
            && let Err(error) = run_session(&world, &first, spec, &id).await
        {
            tracing::debug!(id, %error, "the transactional producer restarts");
        }
        sleep(RETRY_MILLIS).await;
    }
}

fn is_over(world: &World, first: &Partition) -> bool {
    first.is_deleted.get() || world.finishing.get()
}

fn is_resting(world: &World, first: &Partition) -> bool {
    world.quiet.get() && !first.spec.is_always_busy
}

async fn connect_to_coordinator(world: &World, id: &str) -> Result<Connection, RequestError> {
    let mut bootstrap = admin::connect(world).await?;
    let node = bootstrap.find_coordinator(id, CoordinatorType::Transaction).await?;
    Ok(admin::connect_to(node).await?)
}

async fn run_session(
    world: &World,
    first: &Partition,
    spec: Transactions,
    id: &str,
) -> Result<(), RequestError> {
    let mut coordinator = connect_to_coordinator(world, id).await?;
    let timeout = Duration::from_millis(spec.timeout_millis);
    let mut session = Session {
        world,
        first,
        spec,
        id,
        producer: coordinator.init_transactions(id, timeout).await?,
        protocol: if world.one_in(3) { Protocol::V1 } else { Protocol::V2 },
        sequences: BTreeMap::new(),
        leaders: BTreeMap::new(),
        coordinator: Some(coordinator),
        has_retried: false,
    };
    // In protocol v1, a request that arrives late would act on the next transaction of the same epoch.
    while !is_over(world, first) && (session.protocol == Protocol::V2 || !session.has_retried) {
        if !is_resting(world, first) {
            session.run_transaction().await?;
        }
        sleep(100 + world.below(first.spec.pause_max.unwrap_or(2_000))).await;
    }
    Ok(())
}

impl<'a> Session<'a> {
    const fn identity(&self) -> TransactionalProducer<'a> {
        TransactionalProducer { id: self.id, producer: self.producer, protocol: self.protocol }
    }

    async fn run_transaction(&mut self) -> Result<(), RequestError> {
        let world = self.world;
        let first = self.first;
        let is_over = || is_over(world, first);
        let Transactions { millis_min, millis_max, .. } = self.spec;
        let millis =
            if world.one_in(3) { 0 } else { millis_min + world.below(millis_max - millis_min) };
        let ends_at = now() + millis;
        let mut written = Vec::new();
        loop {
            let mut partitions = world.partitions();
            partitions.retain(|one| one.topic_id == self.first.topic_id);
            let partition =
                world.pick(&partitions).ok_or_else(|| io::Error::from(ErrorKind::NotFound))?;
            let values = self.write(&partition).await?;
            written.extend(values.into_iter().map(|value| (Rc::clone(&partition), value)));
            if wait_until(world.below(millis.min(PAUSE_MAX)), is_over).await || now() >= ends_at {
                break;
            }
        }
        if world.one_in(12) {
            // Either the timeout or the next session aborts it.
            wait_until(world.below(2 * self.spec.timeout_millis), is_over).await;
            return Err(io::Error::other("the producer abandons its transaction").into());
        }
        if world.below(100) < self.spec.abort_percent {
            return self.end(TransactionResult::Abort).await;
        }
        let set_state = |state| {
            for (partition, value) in &written {
                partition.ledger.borrow_mut().set_transaction(*value, state);
            }
        };
        set_state(Transaction::CommitRequested);
        self.end(TransactionResult::Commit).await?;
        set_state(Transaction::Committed);
        world.counts.borrow_mut().commits += 1;
        Ok(())
    }

    /// Returns the values of the acknowledged batch.
    async fn write(&mut self, partition: &Partition) -> Result<Vec<u64>, RequestError> {
        let values = partition.new_batch(self.world, self.producer.id.0, Transaction::Uncommitted);
        let sequence = self.sequences.entry(partition.index).or_default();
        let writer = Writer::Transactional(self.producer, *sequence);
        *sequence += values.len() as i32;
        let since = now();
        let batch = partition.encode(&values, writer, since)?;
        let offset = loop {
            match self.try_write(partition, batch.clone()).await {
                Ok(offset) => break offset,
                Err(error) => self.back_off(error, since).await?,
            }
        };
        partition.acknowledge(self.world, &values, offset);
        partition.transaction_at.set(now());
        Ok(values)
    }

    async fn try_write(&mut self, to: &Partition, batch: Bytes) -> Result<i64, RequestError> {
        if self.protocol == Protocol::V1 {
            let mut coordinator = self.take_coordinator().await?;
            coordinator.add_partition(self.identity(), to.target()).await?;
            self.coordinator = Some(coordinator);
        }
        let mut leader = match self.leaders.remove(&to.index) {
            Some(connection) => connection,
            None => connect_to_leader(self.world, to).await?,
        };
        let offset = leader.produce_in_transaction(self.identity(), to.target(), batch).await?;
        self.leaders.insert(to.index, leader);
        Ok(offset)
    }

    async fn end(&mut self, result: TransactionResult) -> Result<(), RequestError> {
        let since = now();
        while let Err(error) = self.try_end(result).await {
            self.back_off(error, since).await?;
        }
        if self.protocol == Protocol::V2 {
            self.sequences.clear();
        }
        Ok(())
    }

    async fn try_end(&mut self, result: TransactionResult) -> Result<(), RequestError> {
        let mut coordinator = self.take_coordinator().await?;
        self.producer = coordinator.end_transaction(self.identity(), result).await?;
        self.coordinator = Some(coordinator);
        Ok(())
    }

    async fn take_coordinator(&mut self) -> Result<Connection, RequestError> {
        match self.coordinator.take() {
            Some(connection) => Ok(connection),
            None => connect_to_coordinator(self.world, self.id).await,
        }
    }

    /// Waits before a retry, or returns the error if there is none.
    async fn back_off(&mut self, error: RequestError, since: u64) -> Result<(), RequestError> {
        let is_busy = matches!(error, RequestError::Code(ErrorCode::ConcurrentTransactions));
        let is_late = now() > since + DELIVERY_TIMEOUT || self.first.is_deleted.get();
        if is_late || !(is_busy || error.is_retriable()) {
            return Err(error);
        }
        self.has_retried |= !is_busy;
        sleep(RETRY_MILLIS).await;
        Ok(())
    }
}
