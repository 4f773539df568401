//! The transactional producers of a drawn topic. They write to the same keys as its other producers.
//!
//! A transaction has from one batch to many, and is committed, aborted or abandoned. Its requests are retried, so
//! it outlasts faults.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::ErrorCode;
use tokio::task::spawn_local;

use super::admin;
use super::clients::connect_to_leader;
use super::ledger::Transaction;
use super::records::Writer;
use super::setup::Transactions;
use super::topics::Partition;
use super::world::{World, now, retry, sleep, wait_until};
use crate::client::{Connection, Producer};
use crate::transactions::{
    CoordinatorType, Protocol, RequestError, TransactionResult, TransactionalProducer,
};

const RETRY_MILLIS: u64 = 400;
/// Between two batches of a transaction.
const PAUSE_MAX: u64 = 2_000;
/// A producer starts again after it has retried a request for this long.
const DELIVERY_TIMEOUT: u64 = 8_000;
/// Longer than an election of the coordinator, and than the markers of the transaction that it aborts.
const FENCE_TIMEOUT: u64 = 60_000;

/// For how long a producer runs.
#[derive(Clone)]
enum Phase {
    /// Until the operator begins. Most producers rest in the quiet periods.
    Rounds,
    /// Without a rest, until this is set.
    Until(Rc<Cell<bool>>),
}

/// One transactional id, which writes to all partitions of the topic to which `first` belongs.
struct Client {
    world: Rc<World>,
    first: Rc<Partition>,
    spec: Transactions,
    id: String,
    phase: Phase,
}

/// A producer, from its InitProducerId until a request fails for good.
struct Session<'a> {
    world: &'a World,
    client: &'a Client,
    producer: Producer,
    protocol: Protocol,
    /// The next sequence number in each partition.
    sequences: BTreeMap<i32, i32>,
    /// A failed request drops its connection.
    leaders: BTreeMap<i32, Connection>,
    coordinator: Option<Connection>,
    has_retried: bool,
}

/// Starts the topic's producers, if this is its first partition.
pub(super) fn spawn(world: &Rc<World>, partition: &Rc<Partition>) {
    for client in Client::all(world, partition, &Phase::Rounds) {
        spawn_local(async move { client.run().await });
    }
}

/// Runs the producers of these partitions' topics again during `work`, and leaves no transaction open.
pub(super) async fn run_during<T>(
    world: &Rc<World>,
    partitions: &[Rc<Partition>],
    work: impl Future<Output = T>,
) -> T {
    let is_done = Rc::new(Cell::new(false));
    let phase = Phase::Until(Rc::clone(&is_done));
    let clients = partitions.iter().flat_map(|one| Client::all(world, one, &phase));
    let tasks = Vec::from_iter(clients.map(|client| {
        spawn_local(async move {
            client.run().await;
            client.abort_open_transaction().await;
        })
    }));
    let result = work.await;
    is_done.set(true);
    for task in tasks {
        if let Err(error) = task.await {
            world.fail("run", format!("a transactional producer failed: {error}"));
        }
    }
    result
}

async fn connect_to_coordinator(world: &World, id: &str) -> Result<Connection, RequestError> {
    let mut bootstrap = admin::connect(world).await?;
    let node = bootstrap.find_coordinator(id, CoordinatorType::Transaction).await?;
    Ok(admin::connect_to(node).await?)
}

impl Client {
    fn all(world: &Rc<World>, first: &Rc<Partition>, phase: &Phase) -> Vec<Self> {
        let Some(spec) = first.spec.transactions.filter(|_| first.index == 0) else {
            return Vec::new();
        };
        let client = |number| Self {
            world: Rc::clone(world),
            first: Rc::clone(first),
            spec,
            id: format!("{}-{number}", first.spec.name),
            phase: phase.clone(),
        };
        (0..spec.producers).map(client).collect()
    }

    fn is_over(&self) -> bool {
        self.first.is_deleted.get()
            || match &self.phase {
                Phase::Rounds => self.world.finishing.get(),
                Phase::Until(is_done) => is_done.get(),
            }
    }

    fn is_resting(&self) -> bool {
        matches!(self.phase, Phase::Rounds)
            && self.world.quiet.get()
            && !self.first.spec.is_always_busy
    }

    async fn run(&self) {
        while !self.is_over() {
            if !self.is_resting()
                && let Err(error) = self.run_session().await
            {
                tracing::debug!(id = self.id, %error, "the transactional producer restarts");
            }
            sleep(RETRY_MILLIS).await;
        }
    }

    async fn begin_session(&self) -> Result<Session<'_>, RequestError> {
        let mut coordinator = connect_to_coordinator(&self.world, &self.id).await?;
        let timeout = Duration::from_millis(self.spec.timeout_millis);
        // A replay repeats a marker that was answered, which TCP never does. In protocol v1 that marker would
        // end the next transaction.
        let uses_v1 = self.world.one_in(3) && !self.world.setup.replays;
        Ok(Session {
            world: &self.world,
            client: self,
            producer: coordinator.init_transactions(&self.id, timeout).await?,
            protocol: if uses_v1 { Protocol::V1 } else { Protocol::V2 },
            sequences: BTreeMap::new(),
            leaders: BTreeMap::new(),
            coordinator: Some(coordinator),
            has_retried: false,
        })
    }

    async fn run_session(&self) -> Result<(), RequestError> {
        let mut session = self.begin_session().await?;
        // In protocol v1, a request that arrives late would act on the next transaction of the same epoch.
        while !self.is_over() && (session.protocol == Protocol::V2 || !session.has_retried) {
            if !self.is_resting() {
                session.run_transaction().await?;
            }
            sleep(100 + self.world.below(self.first.spec.pause_max.unwrap_or(2_000))).await;
        }
        Ok(())
    }

    /// InitProducerId aborts it. Its timeout might take hours, if the coordinators' clocks differ.
    async fn abort_open_transaction(&self) {
        let failed = |error| io::Error::other(format!("{} cannot begin: {error}", self.id));
        let begin = async || self.begin_session().await.map(drop).map_err(failed);
        let fenced = retry(FENCE_TIMEOUT, begin);
        self.world.require("progress-transactions", 2 * FENCE_TIMEOUT, fenced).await;
    }
}

impl<'a> Session<'a> {
    fn identity(&self) -> TransactionalProducer<'a> {
        TransactionalProducer {
            id: &self.client.id,
            producer: self.producer,
            protocol: self.protocol,
        }
    }

    async fn run_transaction(&mut self) -> Result<(), RequestError> {
        let world = self.world;
        let client = self.client;
        let is_over = || client.is_over();
        let Transactions { millis_min, millis_max, timeout_millis, abort_percent, .. } =
            client.spec;
        let millis =
            if world.one_in(3) { 0 } else { millis_min + world.below(millis_max - millis_min) };
        let ends_at = now() + millis;
        let mut written = Vec::new();
        loop {
            let mut partitions = world.partitions();
            partitions.retain(|one| one.topic_id == client.first.topic_id);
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
            wait_until(world.below(2 * timeout_millis), is_over).await;
            return Err(io::Error::other("the producer abandons its transaction").into());
        }
        if world.below(100) < abort_percent {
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
            None => connect_to_coordinator(self.world, &self.client.id).await,
        }
    }

    /// Waits before a retry, or returns the error if there is none.
    async fn back_off(&mut self, error: RequestError, since: u64) -> Result<(), RequestError> {
        let is_busy = matches!(error, RequestError::Code(ErrorCode::ConcurrentTransactions));
        let is_late = now() > since + DELIVERY_TIMEOUT || self.client.first.is_deleted.get();
        if is_late || !(is_busy || error.is_retriable()) {
            return Err(error);
        }
        self.has_retried |= !is_busy;
        sleep(RETRY_MILLIS).await;
        Ok(())
    }
}
