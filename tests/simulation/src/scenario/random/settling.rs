//! Checks that a healthy cluster finishes its background work on every replica, once the faults have ended.
//!
//! Followers catch up, deleted records leave the disks, compaction reaches the log's end, tombstones expire, and
//! leaders stay. This is a run's last step with its first cluster, because it changes the topics' configs.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ottla_protocol::model::Offset;
use ottla_replication::partition::Partition;

use super::admin::{self, PartitionView};
use super::faults::FaultKind;
use super::features::Feature;
use super::machine::Machine;
use super::segments;
use super::setup::SMALL_SEGMENT;
use super::world::{World, now, retry, sleep};
use super::{clients, topics, truth};
use crate::delays::threads;

/// Longer than the cleaner skips a log after a shortage.
const TIMEOUT: u64 = 90_000;
/// Longer than a few rounds of the balancer, and than a broker's session.
const REST_MILLIS: u64 = 4_000;
/// A longer `delete.retention.ms` is not waited for.
const DELETE_RETENTION_MAX: u64 = 5_000;

pub(super) async fn check(world: &World) -> Option<()> {
    let has_faults = world.faults.borrow().iter().any(|one| one.kind != FaultKind::LoseBroker);
    let is_healthy = truth::is_healthy(&admin::report(world).await?);
    (is_healthy && !has_faults).then_some(())?;
    let began = now();
    let replicas = async {
        require(world, "progress-catch-up", has_caught_up).await?;
        require(world, "progress-retention", has_deleted).await?;
        require_compaction(world).await
    };
    tokio::join!(biased; require_leaders_to_rest(world), replicas);
    world.note(format!("the cluster has settled in {} ms", now() - began));
    Some(())
}

struct Replica<'a> {
    machine: &'a Machine,
    partition: Arc<Partition>,
}

/// The replicas that this partition should have, unless their brokers are lost.
fn replicas<'a>(world: &'a World, view: &PartitionView) -> Result<Vec<Replica<'a>>, String> {
    let nodes = view.replicas.iter().filter(|node| !world.is_lost(**node));
    let replica = |machine: &'a Machine| {
        let all = machine.replicas.borrow().upgrade().map(|replicas| replicas.all());
        let is_wanted = |one: &Arc<Partition>| {
            one.topic_id() == view.topic_id && one.name().partition.0 == view.index
        };
        let partition = all.into_iter().flatten().find(is_wanted);
        Ok(Replica {
            machine,
            partition: partition.ok_or_else(|| format!("n{} has no log", machine.id))?,
        })
    };
    nodes.map(|node| replica(world.machine(*node))).collect()
}

/// Waits until each partition, also of the internal topics, has met the condition once.
async fn require(
    world: &World,
    check: &'static str,
    condition: impl Fn(&World, &PartitionView) -> Result<(), String>,
) -> Option<()> {
    let deadline = now() + TIMEOUT;
    let mut done = BTreeSet::new();
    loop {
        let mut problem = Some("no broker responds".to_owned());
        if let Some(view) = admin::refresh_view(world).await {
            threads::wait_until_no_lock_is_held().await;
            problem = None;
            for one in &view.partitions {
                if !done.contains(&one.name)
                    && let Err(error) = condition(world, one)
                {
                    problem = Some(format!("{one}: {error}"));
                } else {
                    done.insert(one.name.clone());
                }
            }
        }
        let Some(problem) = problem else { return Some(()) };
        if now() > deadline {
            world.fail(check, format!("{TIMEOUT} ms after the last fault, {problem}"));
            return None;
        }
        sleep(700).await;
    }
}

fn has_caught_up(world: &World, view: &PartitionView) -> Result<(), String> {
    let replicas = replicas(world, view)?;
    let committed = replicas.iter().map(|one| one.partition.high_watermark()).max();
    for Replica { machine, partition } in &replicas {
        if !view.isr.contains(&machine.id) || Some(partition.high_watermark()) < committed {
            return Err(format!("n{} is at {:?}", machine.id, partition.watermarks()));
        }
    }
    Ok(())
}

/// Whether all replicas know the log's start, and have no segment that lies wholly below it.
fn has_deleted(world: &World, view: &PartitionView) -> Result<(), String> {
    let replicas = replicas(world, view)?;
    let leader = replicas.iter().find(|one| one.machine.id == view.leader);
    let start = leader.ok_or("it has no leader")?.partition.watermarks().log_start;
    // Each replica applies retention to its own segments. The applications' topics have it by size.
    let has_retention = world.setup.has(Feature::Expiry) || world.partition(view).is_none();
    for Replica { machine, partition } in &replicas {
        let own_start = partition.watermarks().log_start;
        let start = if has_retention { own_start } else { start };
        let second = partition.inspect(|log, _| log.segments().nth(1).map(|(base, _)| base));
        let has_old_segment =
            second.map_err(|error| error.to_string())?.is_some_and(|base| base <= start);
        let is_checked = world.tuning.retention_check_millis() < TIMEOUT;
        if own_start < start || has_old_segment && is_checked {
            return Err(format!("n{} keeps records below {start}", machine.id));
        }
    }
    Ok(())
}

/// Has these partitions' topics roll and compact their logs at every write.
pub(super) async fn hurry_compaction(world: &World, partitions: &[Rc<topics::Partition>]) {
    let sizes = partitions.iter().map(|one| (&*one.spec.name, one.spec.segment_bytes));
    for (topic, segment_bytes) in BTreeSet::from_iter(sizes) {
        // As in Kafka, a segment that begins with a marker from a clock that is ahead rolls only by size.
        let segment_bytes = segment_bytes.min(SMALL_SEGMENT).to_string();
        let configs = [
            ("segment.ms", "1"),
            ("internal.segment.bytes", &segment_bytes),
            ("min.cleanable.dirty.ratio", "0"),
            ("min.compaction.lag.ms", "0"),
        ];
        let hurry = async || {
            admin::set_configs(world, None, &[("log.cleaner.backoff.ms", "400")]).await?;
            admin::set_configs(world, Some(topic), &configs).await
        };
        world.require("progress-compaction", 2 * TIMEOUT, retry(TIMEOUT, hurry)).await;
    }
}

/// Writes until the present records are compacted.
async fn require_compaction(world: &World) -> Option<()> {
    let mut partitions = world.partitions();
    // A transaction whose decision was lost stops the cleaner, as in Kafka.
    partitions.retain(|one| one.spec.is_compacted() && !world.transactions_damaged.get());
    let ends = Vec::from_iter(partitions.iter().map(|one| Offset(one.last_offset.get())));
    hurry_compaction(world, &partitions).await;
    let is_compacted = |world: &World, view: &PartitionView| {
        let mut all = partitions.iter().zip(&ends);
        let Some((partition, end)) = all.find(|(one, _)| one.name == view.name) else {
            return Ok(());
        };
        // A horizon is a wall time, which a broker may have set while its clock was ahead.
        let expires = partition
            .spec
            .delete_retention_millis
            .is_some_and(|millis| millis <= DELETE_RETENTION_MAX)
            && world.machines.iter().all(|machine| !machine.skew.has_jumped());
        replicas(world, view)?
            .iter()
            .try_for_each(|replica| check_compacted(replica, *end, expires))
    };
    let write = async {
        loop {
            clients::probe_these(world, partitions.clone(), TIMEOUT).await;
            sleep(500).await;
        }
    };
    tokio::select! {
        biased;
        result = require(world, "progress-compaction", is_compacted) => {
            world.probe_since.set(None);
            result
        }
        () = write => None,
    }
}

fn check_compacted(
    replica: &Replica<'_>,
    end: Offset,
    tombstones_expire: bool,
) -> Result<(), String> {
    let Replica { machine, partition } = replica;
    let offsets = partition.watermarks().log_start..end;
    let mut seen = BTreeSet::new();
    for segment in segments::read(machine, partition) {
        let keys = segments::batches(&segment).flat_map(|batch| segments::keys(&batch));
        for key in keys.filter(|key| offsets.contains(&key.offset)) {
            if key.is_tombstone && tombstones_expire {
                return Err(format!("n{} keeps the tombstone at {}", machine.id, key.offset));
            } else if !seen.insert(key.bytes) {
                return Err(format!(
                    "n{} keeps a record that {} supersedes",
                    machine.id, key.offset
                ));
            }
        }
    }
    Ok(())
}

async fn require_leaders_to_rest(world: &World) {
    let deadline = now() + TIMEOUT;
    let mut last = Vec::new();
    let mut changed_at = now();
    while now() < changed_at + REST_MILLIS {
        sleep(500).await;
        let Some(view) = admin::refresh_view(world).await else { continue };
        let leaders = Vec::from_iter(
            view.partitions.iter().map(|one| (one.name.clone(), one.leader, one.epoch)),
        );
        if let Some(changed) = leaders.iter().find(|one| !last.contains(*one)) {
            if now() > deadline {
                let message =
                    format!("{TIMEOUT} ms after the last fault, {} gets another leader", changed.0);
                return world.fail("progress-leaders", message);
            }
            changed_at = now();
        }
        last = leaders;
    }
}
