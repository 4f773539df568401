//! The idempotent producer and consumer of each partition, the probe of all partitions, and the final reads.
//!
//! The clients report to each partition's ledger, which has the safety checks.

use std::io::{self, Error, ErrorKind};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ottla_protocol::ErrorCode;
use ottla_protocol::model::{ProducerEpoch, ProducerId};

use super::admin::{self, View, check_code};
use super::faults::{self, FaultKind};
use super::features::Feature;
use super::ledger::Transaction;
use super::records::Writer;
use super::topics::Partition;
use super::world::{World, now, sleep, wait_until};
use super::{expiry, model, truth, vanished_objects};
use crate::client::{Connection, Isolation, Producer};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a healed cluster may take to serve a partition.
const PROGRESS_TIMEOUT: u64 = 20_000;

/// An idempotent producer with one batch in flight, which also reads.
struct Client {
    world: Rc<World>,
    partition: Rc<Partition>,
    producer: Producer,
    sequence: i32,
    /// The unacknowledged batch, and when it was first sent.
    pending: Vec<u64>,
    pending_since: u64,
}

/// Makes up an id, because a probe must not depend on the controller, which allocates them.
pub(super) fn new_producer(world: &World) -> Producer {
    let id = (1 << 40) + world.next_value().cast_signed();
    Producer { id: ProducerId(id), epoch: ProducerEpoch(0) }
}

pub(super) async fn connect_to_leader(
    world: &World,
    partition: &Partition,
) -> io::Result<Connection> {
    follow_leaders(world, |view| Some(partition.find_in(view)?.leader)).await
}

/// Follows the leaders that brokers name, from a random broker to one that names itself.
pub(super) async fn follow_leaders(
    world: &World,
    leader_in: impl Fn(&View) -> Option<i32>,
) -> io::Result<Connection> {
    let mut node = world.pick(&world.reachable()).ok_or(ErrorKind::HostUnreachable)?;
    for _ in 0..3 {
        let mut connection = admin::connect_to(node).await?;
        let view = admin::view(&mut connection).await?;
        let leader = leader_in(&view).ok_or(ErrorKind::NotFound)?;
        if leader == node {
            connection.request_timeout = Some(REQUEST_TIMEOUT);
            return Ok(connection);
        } else if leader < 1 || world.is_silent(leader) {
            return Err(Error::other(format!("n{node} names leader {leader}")));
        }
        node = leader;
    }
    Err(Error::other("the brokers name each other as the leader"))
}

pub(super) async fn run(world: Rc<World>, partition: Rc<Partition>) {
    let (producer, pending) = (new_producer(&world), Vec::new());
    let mut client = Client { world, partition, producer, sequence: 0, pending, pending_since: 0 };
    let (mut connection, mut failures) = (None, 0);
    while !client.partition.is_deleted.get() {
        if let Err(error) = client.write_and_read(&mut connection).await {
            tracing::debug!(partition = client.partition.name, %error, "the client retries");
            client.partition.last_error.replace(error.to_string());
            (connection, failures) = (None, failures + 1);
            sleep((50 * failures).min(500)).await;
        } else {
            failures = 0;
        }
        client.pause().await;
    }
}

impl Client {
    fn is_probed(&self) -> bool {
        self.world.probe_since.get().is_some_and(|since| !self.partition.has_worked_since(since))
    }

    async fn pause(&self) {
        let (world, pause_max) = (&self.world, self.partition.spec.pause_max);
        loop {
            // Quiet periods are long, so most clients save CPU time in them.
            let keeps_pace = !world.quiet.get() || self.partition.spec.is_always_busy;
            let longest = pause_max.filter(|_| keeps_pace).unwrap_or(2_000);
            let is_probed = wait_until(1 + world.below(longest), || self.is_probed()).await;
            let is_busy = pause_max.is_some() && !world.finishing.get();
            if is_probed || is_busy || self.partition.is_deleted.get() {
                return;
            }
        }
    }

    async fn write_and_read(&mut self, slot: &mut Option<Connection>) -> io::Result<()> {
        let connection = match slot {
            Some(connection) => connection,
            None => slot.insert(connect_to_leader(&self.world, &self.partition).await?),
        };
        self.write(connection).await?;
        let (world, began, last) = (&self.world, now(), self.partition.last_offset.get());
        if self.is_probed() {
            self.read(connection, Isolation::ReadUncommitted, last).await?;
            self.read_old_records(connection).await?;
            self.partition.read_at.set(began);
        } else if world.one_in(4) && !world.quiet.get() {
            let from = world.below(last.unsigned_abs()).cast_signed();
            self.read(connection, Isolation::ReadCommitted, from).await?;
        }
        Ok(())
    }

    async fn read_old_records(&self, via: &mut Connection) -> io::Result<()> {
        if self.world.probes_old_records.get() {
            for from in vanished_objects::offsets(&self.world, &self.partition) {
                if from >= via.earliest(self.partition.target()).await? {
                    self.read(via, Isolation::ReadUncommitted, from).await?;
                }
            }
        }
        Ok(())
    }

    async fn write(&mut self, connection: &mut Connection) -> io::Result<()> {
        let (world, partition) = (&self.world, &self.partition);
        if partition.is_deleted.get() {
            return Err(ErrorKind::NotFound.into());
        }
        let is_overdue = world.setup.has(Feature::Expiry)
            && now() > self.pending_since + expiry::DELIVERY_TIMEOUT;
        if is_overdue && !self.pending.is_empty() {
            (self.producer, self.sequence) = (new_producer(world), 0);
            self.pending.clear();
        }
        if self.pending.is_empty() {
            self.pending = partition.new_batch(world, self.producer.id.0, Transaction::None);
            self.pending_since = now();
        }
        let writer = Writer::Idempotent(self.producer, self.sequence);
        let batch = partition.encode(&self.pending, writer, self.pending_since)?;
        connection.send_batch(partition.target(), batch).await?;
        let (code, base) = connection.receive_ack(REQUEST_TIMEOUT).await?;
        if code != ErrorCode::None && !code.retriable() && code != ErrorCode::KafkaStorageError {
            // After a loss the sequence has a gap. The ledger decides whether that loss was allowed.
            world.note(format!("the producer of {} restarts after {code:?}", partition.name));
            (self.producer, self.sequence) = (new_producer(world), 0);
            self.pending.clear();
        }
        check_code(code)?;
        partition.acknowledge(world, &self.pending, base);
        self.sequence += self.pending.len() as i32;
        self.pending.clear();
        partition.written_at.set(self.pending_since);
        partition.last_offset.set(base);
        Ok(())
    }

    async fn read(&self, via: &mut Connection, isolation: Isolation, from: i64) -> io::Result<()> {
        let fetched = via.fetch_as(isolation, self.partition.target(), from, 2_000).await?;
        self.partition.ledger.borrow_mut().read(&fetched.records, isolation, now());
        self.world.counts.borrow_mut().polled += fetched.records.len();
        // An open transaction holds back only a `read_committed` consumer.
        let may_wait = isolation == Isolation::ReadCommitted && fetched.error == ErrorCode::None;
        if fetched.next == from && !may_wait {
            return Err(Error::other(format!("nothing to fetch at {from}: {:?}", fetched.error)));
        }
        Ok(())
    }
}

/// Has every partition written and read once. Returns those for which that fails until the timeout.
pub(super) async fn probe(world: &World, timeout: u64) -> Vec<Rc<Partition>> {
    probe_these(world, world.partitions(), timeout).await
}

pub(super) async fn probe_these(
    world: &World,
    mut partitions: Vec<Rc<Partition>>,
    timeout: u64,
) -> Vec<Rc<Partition>> {
    let since = now();
    world.probe_since.set(Some(since));
    wait_until(timeout, || partitions.iter().all(|one| one.has_worked_since(since))).await;
    world.probe_since.set(None);
    partitions.retain(|one| !one.has_worked_since(since));
    partitions
}

/// Ends the remaining disk faults. Every partition must then take writes, and its replicas pass the safety checks.
pub(super) async fn check_final_state(world: &World) {
    faults::end(world, |fault| fault.kind != FaultKind::LoseBroker);
    if let Err(error) = vanished_objects::put_back(world, None).await {
        world.fail("run", format!("putting an object back failed: {error}"));
    }
    let stuck = probe(world, PROGRESS_TIMEOUT).await;
    for partition in world.partitions() {
        if stuck.iter().any(|one| one.name == partition.name) {
            world.fail("progress-writes", truth::describe_outage(world, &partition));
            continue;
        }
        let deadline = now() + PROGRESS_TIMEOUT;
        while let Err(error) = check_log(world, &partition).await {
            if now() >= deadline {
                return world.fail("progress-reads", format!("{}: {error}", partition.name));
            }
            // A transaction that began before a clock went back times out only when the clock is there again.
            if partition.spec.has_transactions() && !world.setup.has(Feature::Expiry) {
                world.machines.iter().for_each(|machine| machine.skew.jump(6 * 3_600_000));
            }
            sleep(1_000).await;
        }
    }
    model::compare_all(world).await;
}

/// Reads these offsets, and has the ledger check them as the partition's whole log.
pub(super) async fn read_and_check(
    world: &World,
    partition: &Partition,
    leader: &mut Connection,
    isolation: Isolation,
    Range { start: mut from, end }: Range<i64>,
) -> io::Result<Vec<(i64, u64)>> {
    let mut log = Vec::new();
    while from < end {
        let fetched = leader.fetch_as(isolation, partition.target(), from, 64 << 10).await?;
        if fetched.next == from {
            let code = fetched.error;
            return Err(Error::other(format!("{isolation:?} stops at {from} of {end}: {code:?}")));
        }
        from = fetched.next;
        log.extend(fetched.records);
    }
    world.counts.borrow_mut().partitions_read += 1;
    expiry::update_ledger(world, partition);
    if world.transactions_damaged.get() {
        partition.ledger.borrow_mut().doubt_outcomes();
    }
    for violation in partition.ledger.borrow_mut().check(&log, isolation) {
        world.fail(violation.check, format!("{}: {}", partition.name, violation.message));
    }
    Ok(log)
}

async fn check_log(world: &World, partition: &Partition) -> io::Result<()> {
    let isolation = match world.transactions_damaged.get() {
        true => Isolation::ReadUncommitted,
        false => Isolation::ReadCommitted,
    };
    let (mut leader, target) = (connect_to_leader(world, partition).await?, partition.target());
    let offsets = leader.earliest(target).await?..leader.latest(target).await?;
    read_and_check(world, partition, &mut leader, isolation, offsets).await.map(drop)
}
