//! Creates, grows and deletes topics, starts their clients, and checks where new partitions are placed.
//!
//! Invariant: a request that arrives late cannot hit a recreated topic unnoticed, because deletions name the
//! topic's id, and clients check that id on each connection.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use bytes::Bytes;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest};
use ottla_protocol::ErrorCode;
use ottla_protocol::model::Timestamp;
use tokio::task::spawn_local;
use uuid::Uuid;

use super::admin::{self, PartitionView, TIMEOUT, View};
use super::ledger::{Ledger, Transaction};
use super::moves::MoveHistory;
use super::records::{self, Writer};
use super::setup::TopicSpec;
use super::world::{World, now, sleep};
use super::{clients, pipelined, rest_clients, transactional};
use crate::client::{Connection, Target};
use crate::clock::WALL_START;

const PARTITIONS_MAX: usize = 4;

/// The state of one topic name.
#[derive(Default)]
pub(super) struct Topic {
    pub id: Cell<Option<Uuid>>,
    pub partitions: RefCell<Vec<Rc<Partition>>>,
    /// The ids whose deletion was requested.
    deleted_ids: RefCell<Vec<Uuid>>,
}

/// A partition with clients.
pub(super) struct Partition {
    pub name: String,
    pub spec: TopicSpec,
    pub topic_id: Uuid,
    pub index: i32,
    pub ledger: RefCell<Ledger>,
    pub moves: RefCell<MoveHistory>,
    pub is_deleted: Cell<bool>,
    /// An earlier topic had the same name.
    pub is_recreated: bool,
    /// When the last acknowledged batch was first sent, and its offset.
    pub written_at: Cell<u64>,
    pub last_offset: Cell<i64>,
    /// When the last successful read of that batch began.
    pub read_at: Cell<u64>,
    pub last_error: RefCell<String>,
    /// When a transaction last wrote to it.
    pub transaction_at: Cell<u64>,
}

impl Partition {
    pub(super) fn target(&self) -> Target<'_> {
        Target { topic: &self.spec.name, partition: self.index }
    }

    pub(super) fn find_in<'a>(&self, view: &'a View) -> Option<&'a PartitionView> {
        view.partitions.iter().find(|one| one.topic_id == self.topic_id && one.index == self.index)
    }

    /// Draws the values of a batch, and tells the ledger that they are sent.
    pub(super) fn new_batch(&self, world: &World, producer: i64, state: Transaction) -> Vec<u64> {
        let records = 1 + world.below(self.spec.batch_records_max());
        let values = Vec::from_iter((0..records).map(|_| world.next_value()));
        values.iter().for_each(|value| self.ledger.borrow_mut().send(*value, producer, state));
        values
    }

    /// `created_at` is the run's time, which no clock jump affects.
    pub(super) fn encode(&self, values: &[u64], by: Writer, created_at: u64) -> io::Result<Bytes> {
        let timestamp = Timestamp(WALL_START + created_at.cast_signed());
        records::encode(self.target(), self.spec.keys, values, by, timestamp)
    }

    pub(super) fn acknowledge(&self, world: &World, values: &[u64], base: i64) {
        tracing::debug!(partition = self.name, base, ?values, "acknowledged");
        for (offset, value) in (base..).zip(values) {
            self.ledger.borrow_mut().acknowledge(*value, offset, now());
        }
        world.counts.borrow_mut().acknowledged += values.len();
    }

    pub(super) fn has_worked_since(&self, since: u64) -> bool {
        self.is_deleted.get() || self.written_at.get().min(self.read_at.get()) >= since
    }
}

/// Starts clients for the partitions in the view that have none, whichever request created them.
pub(super) fn start_clients(world: &Rc<World>, view: &View) {
    for (spec, topic) in world.setup.topics.iter().zip(&world.topics) {
        for found in view.partitions.iter().filter(|one| one.topic == spec.name) {
            let is_deleted = topic.deleted_ids.borrow().contains(&found.topic_id);
            if is_deleted || world.partition(found).is_some() {
                continue;
            }
            world.note(format!("new partition {found}"));
            let ledger = Ledger::new(world.next_value(), spec.is_compacted().then_some(spec.keys));
            let partition = Rc::new(Partition {
                name: found.name.clone(),
                spec: spec.clone(),
                topic_id: found.topic_id,
                index: found.index,
                ledger: RefCell::new(ledger),
                moves: RefCell::new(MoveHistory::new(&found.replicas)),
                is_deleted: Cell::default(),
                is_recreated: !topic.deleted_ids.borrow().is_empty(),
                written_at: Cell::default(),
                last_offset: Cell::default(),
                read_at: Cell::default(),
                last_error: RefCell::default(),
                transaction_at: Cell::default(),
            });
            topic.id.set(Some(found.topic_id));
            topic.partitions.borrow_mut().push(Rc::clone(&partition));
            spawn_clients(world, &partition);
        }
    }
}

fn spawn_clients(world: &Rc<World>, partition: &Rc<Partition>) {
    transactional::spawn(world, partition);
    if partition.spec.pipelined_max > 0 {
        spawn_local(pipelined::run(Rc::clone(world), Rc::clone(partition)));
    }
    if rest_clients::has_client(world, partition) {
        spawn_local(rest_clients::run(Rc::clone(world), Rc::clone(partition)));
    }
    spawn_local(clients::run(Rc::clone(world), Rc::clone(partition)));
}

pub(super) async fn create(world: &Rc<World>, index: usize) -> io::Result<()> {
    let spec = &world.setup.topics[index];
    let mut connection = admin::connect_as_admin(world).await?;
    connection.request_timeout = Some(TIMEOUT);
    let before = admin::view(&mut connection).await?;
    let size = (spec.partitions, i16::try_from(spec.replicas).unwrap_or(1));
    let code = connection.create_topic(&spec.name, size, &spec.configs()).await?;
    world.note(format!("create {}: {code:?}", spec.name));
    let after = admin::view(&mut connection).await?;
    start_clients(world, &after);
    // Otherwise the controller may have seen other brokers as fenced.
    if code == ErrorCode::None && before.unfenced == after.unfenced {
        let machines = after.unfenced.iter().map(|id| world.machine(*id));
        let usable = machines.filter(|one| !one.was_drained.get() && !one.had_disk_fault.get());
        let usable = usable.filter(|one| !world.has_fault(one.id, |_| true)).count();
        for new in after.partitions.iter().filter(|one| one.topic == spec.name) {
            if is_misplaced(&new.replicas, &after.unfenced, usable) {
                let message = format!("{new} was created with {:?} unfenced", after.unfenced);
                world.fail("progress-placement", message);
            }
        }
    }
    Ok(())
}

/// Whether the replicas lack a live majority, although the usable brokers suffice for one.
fn is_misplaced(replicas: &[i32], unfenced: &[i32], usable: usize) -> bool {
    let majority = replicas.len() / 2 + 1;
    usable >= majority && replicas.iter().filter(|id| unfenced.contains(id)).count() < majority
}

pub(super) async fn grow(world: &Rc<World>, view: &PartitionView) -> io::Result<()> {
    let count = world.partitions().iter().filter(|one| one.spec.name == view.topic).count();
    if !(1..PARTITIONS_MAX).contains(&count) {
        return Ok(());
    }
    let mut connection = add_partition(world, view, count).await?;
    start_clients(world, &admin::view(&mut connection).await?);
    Ok(())
}

/// The topic has `count` partitions so far. Returns the connection, whose broker knows the result.
pub(super) async fn add_partition(
    world: &World,
    view: &PartitionView,
    count: usize,
) -> io::Result<Connection> {
    let topic = CreatePartitionsTopic::default()
        .with_name(view.topic_name())
        .with_count(i32::try_from(count + 1).unwrap_or(1))
        .with_assignments(None);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(3_000);
    let mut connection = admin::connect_as_admin(world).await?;
    let response = connection.call(2, &request, TIMEOUT).await?;
    let code = response.results.first().map(|one| ErrorCode::from_code(one.error_code));
    world.note(format!("grow {}: {code:?}", view.topic));
    Ok(connection)
}

/// Deletes a topic, and usually creates it again at once. The last topic is always recreated.
pub(super) async fn delete(world: &Rc<World>, view: &PartitionView) -> io::Result<()> {
    let mut connection = admin::connect_as_admin(world).await?;
    let Some(index) = world.setup.topics.iter().position(|one| one.name == view.topic) else {
        return Ok(());
    };
    let topic = &world.topics[index];
    topic.deleted_ids.borrow_mut().push(view.topic_id);
    if topic.id.get() == Some(view.topic_id) {
        topic.id.set(None);
        topic.partitions.take().iter().for_each(|partition| partition.is_deleted.set(true));
    }
    let state = DeleteTopicState::default().with_name(None).with_topic_id(view.topic_id);
    let request = DeleteTopicsRequest::default().with_topics(vec![state]).with_timeout_ms(3_000);
    world.note(format!("delete {}", view.topic));
    let response = connection.call(6, &request, TIMEOUT).await?;
    let mut results = response.responses.iter();
    results.try_for_each(|one| admin::check_code(ErrorCode::from_code(one.error_code)))?;
    if world.one_in(3) && !world.partitions().is_empty() {
        return Ok(());
    }
    sleep(world.below(world.setup.gap_max)).await;
    create(world, index).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_partition_needs_a_live_majority_if_one_is_possible() {
        assert!(is_misplaced(&[1, 4, 5], &[1, 2, 3], 3));
        assert!(is_misplaced(&[1, 5], &[1, 2, 3], 3));
        assert!(!is_misplaced(&[1, 2, 5], &[1, 2, 3], 3));
        assert!(!is_misplaced(&[1, 4, 5], &[1, 2], 1));
    }
}
