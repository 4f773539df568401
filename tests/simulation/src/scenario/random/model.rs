//! Compares every replica of every topic with a model of all that was written.
//!
//! The model is each partition's `tree` of batches, taken from the leaders' writes to their disks. So it also has
//! the markers and the coordinators' records, and all that compaction removes later. `judge` and `producers`
//! compare one replica with it. This file has the rule between replicas: they have committed the same history.
//!
//! The ledger ties that history to what the clients sent, and gets the committed records of every replica.

mod batch;
mod judge;
mod producers;
mod requests;
#[cfg(test)]
mod tests;
mod timestamps;
mod tree;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io::{self, Error, ErrorKind};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use ottla_protocol::records::BatchIter;
use ottla_storage::log_dir::PartitionDirName;
use parking_lot::Mutex;
use uuid::Uuid;

use self::batch::{Batch, Header};
use self::judge::{Read, Rules};
use self::producers::Expiry;
use self::tree::{BatchId, Tree};
use super::admin::{self, PartitionView};
use super::corruption::{METADATA, is_log};
use super::expiry;
use super::features::Feature;
use super::machine::{Machine, Role};
use super::setup::TopicSpec;
use super::world::{World, now, sleep};
use crate::check::Violation;
use crate::client::{Connection, Isolation, Target};

/// How long a replica in the ISR of a healed cluster may take to serve its log.
const TIMEOUT: u64 = 20_000;
/// The cleaner may remove a value and its tombstone between two responses, so such a difference must repeat.
const READS_MAX: usize = 3;
/// Shorter than most of the cleaner's backoffs.
const COPIES_INTERVAL: u64 = 150;
/// A broker may copy logs before it serves clients.
const COPY_TIMEOUT: u64 = 2_000;

#[derive(Default)]
pub(super) struct Model {
    /// By partition name. A topic that is created again adds a root.
    trees: Arc<Mutex<BTreeMap<String, Tree>>>,
    /// The last batch that any replica has served, and that replica.
    committed: RefCell<BTreeMap<(Uuid, i32), (BatchId, i32)>>,
    policies: RefCell<BTreeMap<Uuid, String>>,
    lost: RefCell<BTreeMap<String, BTreeSet<i64>>>,
    /// The topics for which an unclean election was requested.
    unclean_topics: RefCell<BTreeSet<Uuid>>,
    /// Whether all faults have ended, so that no replica may still have a history that the others gave up.
    is_healed: Cell<bool>,
}

impl Model {
    pub(super) fn new(machines: &[Machine]) -> Self {
        let model = Self::default();
        for machine in machines.iter().filter(|one| one.role == Role::Broker) {
            let disk = machine.id;
            let trees = Arc::clone(&model.trees);
            machine.disk.observe_writes(move |path| {
                let partition = partition_of(path)?;
                let trees = Arc::clone(&trees);
                Some(Box::new(move |bytes| {
                    let mut trees = trees.lock();
                    let tree = trees.entry(partition.clone()).or_default();
                    for stored in BatchIter::new(bytes).map_while(Result::ok) {
                        let header = stored.header();
                        tree.add(disk, Header::of(header), header.crc, || {
                            Batch::decode(&stored).ok()
                        });
                    }
                }))
            });
        }
        model
    }

    pub(super) fn on_start(&self, node: i32) {
        self.trees.lock().values_mut().for_each(|tree| tree.on_start(node));
    }

    pub(super) fn accept_loss(&self, partition: &str, offsets: Range<i64>) {
        self.lost.borrow_mut().entry(partition.to_owned()).or_default().extend(offsets);
    }

    pub(super) fn note_unclean_election(&self, view: &PartitionView) {
        self.unclean_topics.borrow_mut().insert(view.topic_id);
    }

    fn with_tree<T>(&self, view: &PartitionView, read: impl FnOnce(&Tree) -> T) -> T {
        read(self.trees.lock().entry(view.name.clone()).or_default())
    }
}

/// The partition to which a segment belongs, also during a move or a snapshot transfer.
fn partition_of(path: &Path) -> Option<String> {
    let folder = path.parent()?.file_name()?.to_str().filter(|_| is_log(path))?;
    let name = PartitionDirName::live(PartitionDirName::parse(folder)?.partition).text();
    (name != METADATA).then_some(name)
}

/// For a quiet period. Each replica that responds is compared up to its own high watermark.
pub(super) async fn compare_reachable(world: &World) -> Option<()> {
    world.model.is_healed.set(false);
    let partitions = admin::refresh_view(world).await?.partitions;
    let replicas =
        partitions.iter().flat_map(|view| view.replicas.iter().map(move |node| (view, *node)));
    let unread = compare(world, replicas.collect()).await;
    report(world, &unread);
    Some(())
}

/// For a healed cluster, in which every replica in the ISR must respond.
pub(super) async fn compare_all(world: &World) {
    let mut deadline = now() + TIMEOUT;
    world.model.is_healed.set(true);
    let mut is_first = true;
    let mut compared = BTreeSet::new();
    loop {
        let Some(cluster) = admin::refresh_view(world).await else {
            if now() >= deadline {
                return world.fail("progress-replicas", "no broker responds to Metadata");
            }
            sleep(500).await;
            continue;
        };
        if is_first {
            for view in cluster.partitions.iter().filter(|view| may_have_lost(world, view)) {
                world.model.committed.borrow_mut().remove(&(view.topic_id, view.index));
            }
        }
        let all = cluster.partitions.iter();
        let mut replicas = Vec::from_iter(
            all.flat_map(|view| view.replicas.iter().map(move |node| (view, *node))),
        );
        replicas.retain(|(view, node)| compared.insert((view.name.clone(), *node)));
        let unread = compare(world, replicas).await;
        // Reading many tiny segments can take longer than the timeout, and an error still needs its retry.
        if std::mem::take(&mut is_first) {
            deadline = now() + TIMEOUT;
        }
        let Some(in_sync) = unread.iter().find(|one| one.view.isr.contains(&one.node)) else {
            return report(world, &unread);
        };
        if now() >= deadline {
            return world.fail("progress-replicas", format!("cannot read {in_sync}"));
        }
        for one in &unread {
            compared.remove(&(one.view.name.clone(), one.node));
        }
        sleep(500).await;
    }
}

/// Reads each replica whose log a copy has just replaced, at any time. Later writes and their compaction would
/// erase most traces of a wrong copy before the next quiet period.
pub(super) async fn compare_new_copies_during<T>(
    world: &World,
    work: impl Future<Output = T>,
) -> T {
    tokio::select! {
        biased;
        result = work => result,
        never = compare_new_copies(world) => match never {},
    }
}

async fn compare_new_copies(world: &World) -> Infallible {
    let mut deadlines = BTreeMap::new();
    loop {
        sleep(COPIES_INTERVAL).await;
        for machine in &world.machines {
            let names = machine.disk.take_replaced().into_iter();
            deadlines.extend(names.map(|name| ((machine.id, name), now() + COPY_TIMEOUT)));
        }
        for ((node, name), deadline) in std::mem::take(&mut deadlines) {
            let target = Target { topic: &name.topic, partition: name.partition.0 };
            let Some(view) = world.view.borrow().find(target).cloned() else { continue };
            if compare_copy(world, &view, node).await.is_err() && now() < deadline {
                deadlines.insert((node, name), deadline);
            }
        }
    }
}

async fn compare_copy(world: &World, view: &PartitionView, node: i32) -> io::Result<()> {
    let replica = &mut admin::connect_to(node).await?;
    load_policy(world, replica, view).await?;
    let (_, verdict) =
        read_and_judge(world, replica, (view, node), Isolation::ReadCommitted).await?;
    if let Err(Violation { check, message }) = verdict {
        world.fail(check, format!("the new copy of {} on n{node}: {message}", view.name));
    }
    Ok(())
}

async fn load_policy(
    world: &World,
    replica: &mut Connection,
    view: &PartitionView,
) -> io::Result<()> {
    if !world.model.policies.borrow().contains_key(&view.topic_id) {
        let policy = admin::config(replica, Some(&view.topic), "cleanup.policy").await?;
        world.model.policies.borrow_mut().insert(view.topic_id, policy);
    }
    Ok(())
}

/// A replica that could not be compared.
struct Unread<'a> {
    view: &'a PartitionView,
    node: i32,
    error: Error,
}

impl std::fmt::Display for Unread<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} on n{} ({})", self.view.name, self.node, self.error)
    }
}

fn report(world: &World, unread: &[Unread<'_>]) {
    world.counts.borrow_mut().replicas_unread += unread.len();
    let names = Vec::from_iter(unread.iter().map(ToString::to_string));
    world.note(match names.is_empty() {
        true => "every replica was compared".to_owned(),
        false => format!("every replica was compared but {}", names.join(", ")),
    });
}

/// Reads all brokers at once, because simulated time costs CPU time.
async fn compare<'a>(world: &World, replicas: Vec<(&'a PartitionView, i32)>) -> Vec<Unread<'a>> {
    let unread = RefCell::new(Vec::new());
    let read_broker = async |node: i32| {
        let mut connection = None;
        let mut responds = world.reachable().contains(&node);
        for (view, _) in replicas.iter().filter(|(_, id)| *id == node) {
            let result = match responds {
                true => compare_replica(world, &mut connection, view, node).await,
                false => Err(ErrorKind::HostUnreachable.into()),
            };
            if let Err(error) = result {
                // Any other error than the broker's answer leaves the connection unusable.
                responds &= error.kind() == ErrorKind::Other;
                unread.borrow_mut().push(Unread { view, node, error });
            }
        }
    };
    let nodes = BTreeSet::from_iter(replicas.iter().map(|(_, node)| *node));
    let mut running = Vec::from_iter(nodes.into_iter().map(|node| Box::pin(read_broker(node))));
    std::future::poll_fn(|context| {
        running.retain_mut(|reading| reading.as_mut().poll(context).is_pending());
        if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    unread.take()
}

async fn compare_replica(
    world: &World,
    slot: &mut Option<Connection>,
    view: &PartitionView,
    node: i32,
) -> io::Result<()> {
    let replica = match slot {
        Some(connection) => connection,
        None => slot.insert(admin::connect_to(node).await?),
    };
    load_policy(world, replica, view).await?;
    if let Err(Violation { check, message }) = find_difference(world, replica, view, node).await? {
        world.fail(check, format!("{} on n{node}: {message}", view.name));
    }
    world.counts.borrow_mut().replicas_compared += 1;
    Ok(())
}

async fn find_difference(
    world: &World,
    replica: &mut Connection,
    view: &PartitionView,
    node: i32,
) -> io::Result<Result<(), Violation>> {
    let (committed, verdict) =
        read_and_judge(world, replica, (view, node), Isolation::ReadCommitted).await?;
    tell_ledger(world, view, &committed);
    let (all, last) =
        read_and_judge(world, replica, (view, node), Isolation::ReadUncommitted).await?;
    let states = requests::producers(replica, view).await?;
    if world.model.is_healed.get() {
        timestamps::check(world, replica, (view, node), &all).await?;
    }
    let expiry = producer_expiry(world, view);
    let lost = world.model.lost.borrow().get(&view.name).cloned().unwrap_or_default();
    Ok(verdict.and(last).and_then(|last| {
        world.model.with_tree(view, |tree| producers::judge(tree, last, &states, expiry, &lost))?;
        // Several histories may explain a log without batches.
        last.filter(|_| !all.batches.is_empty())
            .map_or(Ok(()), |last| check_agreement(world, view, node, last))
    }))
}

async fn read_and_judge(
    world: &World,
    replica: &mut Connection,
    (view, node): (&PartitionView, i32),
    isolation: Isolation,
) -> io::Result<(Read, Result<Option<BatchId>, Violation>)> {
    let is_gap = |offsets| world.model.with_tree(view, |tree| tree.is_gap(offsets));
    let mut reads = 0;
    loop {
        let (read, responses) = requests::read(replica, view, isolation, is_gap).await?;
        reads += 1;
        let rules = rules(world, view, node);
        let verdict = world.model.with_tree(view, |tree| judge::judge(tree, &read, &rules));
        if verdict.is_ok() || responses == 1 || reads == READS_MAX {
            return Ok((read, verdict));
        }
    }
}

fn rules(world: &World, view: &PartitionView, node: i32) -> Rules {
    let policy = world.model.policies.borrow().get(&view.topic_id).cloned().unwrap_or_default();
    let log_start_max = match world.partition(view).filter(|one| one.topic_id == view.topic_id) {
        _ if !policy.contains("delete") => 0,
        Some(partition) => {
            expiry::update_ledger(world, &partition);
            partition.ledger.borrow().log_start_max()
        }
        // The applications and the mirror check their own deletions.
        None => i64::MAX,
    };
    let lost = world.model.lost.borrow().get(&view.name).cloned().unwrap_or_default();
    let reloaded_end = world.model.with_tree(view, |tree| tree.end_at_start(node));
    Rules { is_compacted: policy.contains("compact"), log_start_max, lost, reloaded_end }
}

fn producer_expiry(world: &World, view: &PartitionView) -> Expiry {
    // A log that continues after its records in tiered storage begins without producers. One that is taken
    // from its backup has only those that its compacted batches show. A mirror may begin again anywhere.
    let is_stored = |spec: &TopicSpec| {
        spec.is_tiered() || spec.is_compacted() && world.setup.has_tiered_storage()
    };
    let may_begin_anywhere = world.mirror_topic(&view.topic).is_some()
        || world.partition(view).is_some_and(|one| is_stored(&one.spec));
    let may_have_restarted =
        may_begin_anywhere && world.model.unclean_topics.borrow().contains(&view.topic_id);
    let is_possible = may_have_restarted
        || world.setup.has(Feature::Expiry)
        || world.setup.has(Feature::EarlyExpiry)
        || world.model.lost.borrow().contains_key(&view.name);
    if is_possible { Expiry::Possible } else { Expiry::Never }
}

fn tell_ledger(world: &World, view: &PartitionView, read: &Read) {
    if let Some(partition) = world.partition(view).filter(|one| one.topic_id == view.topic_id) {
        let visible =
            read.batches.iter().filter(|one| !one.is_skipped && !one.batch.header.is_control);
        let records = visible.flat_map(|one| &one.batch.records);
        let records = records.filter(|record| record.offset >= read.log_start);
        let records = Vec::from_iter(records.map(|record| (record.offset, record.number)));
        partition.ledger.borrow_mut().read(&records, read.isolation, now());
    }
}

/// Whether committed records may have been lost, whose offsets are then used again. The ledger decides which.
fn may_have_lost(world: &World, view: &PartitionView) -> bool {
    world.model.unclean_topics.borrow().contains(&view.topic_id)
        || world.machines.iter().any(|machine| machine.was_erased.get())
        || world.partition(view).is_some_and(|one| one.spec.page_cache)
}

/// Compares the replica's history with the one that any replica has served so far.
fn check_agreement(
    world: &World,
    view: &PartitionView,
    node: i32,
    last: BatchId,
) -> Result<(), Violation> {
    let model = &world.model;
    if may_have_lost(world, view) && !(model.is_healed.get() && view.isr.contains(&node)) {
        return Ok(());
    }
    let mut committed = model.committed.borrow_mut();
    let known = committed.entry((view.topic_id, view.index)).or_insert((last, node));
    let (other, other_node) = *known;
    *known = (last, node).max(*known);
    let lost = model.lost.borrow().get(&view.name).cloned().unwrap_or_default();
    model.with_tree(view, |tree| {
        // The batch that stands for an accepted loss is the parent of no later one.
        let is_replaced = [last, other].iter().any(|id| lost.contains(&(tree.header(*id).end - 1)));
        (is_replaced || tree.agree(last, other)).then_some(()).ok_or_else(|| {
            let [own, other] = [last, other].map(|id| tree.header(id));
            let message = format!("has committed {own:?}, but n{other_node} {other:?}");
            Violation { check: "safety-replica-diverged", message }
        })
    })
}
