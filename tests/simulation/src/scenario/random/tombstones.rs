//! Checks that each compaction removes the tombstones whose time is over, whichever faults persist.
//!
//! A leader may keep them for a follower that is catching up, because its copy would have to start again. That is
//! the only excuse, and it holds only if the follower does advance. So this module samples the log ends of all
//! replicas, and reads a replica's segments after its cleaner has moved on.

use std::collections::{BTreeMap, VecDeque};

use ottla_protocol::model::{Offset, Timestamp, Uuid};
use ottla_protocol::records::Batch;
use ottla_replication::partition::Partition;
use ottla_replication::replicas::Replicas;

use super::faults::{ActiveFault, FaultKind};
use super::machine::Machine;
use super::segments;
use super::world::{World, now};
use crate::delays::JOB_MILLIS_MAX;

pub(super) const SAMPLE_MILLIS: u64 = 250;
/// A compaction that has ended since the last sample has begun within this time.
const COMPACTION_MILLIS_MAX: u64 = JOB_MILLIS_MAX + SAMPLE_MILLIS;
/// A follower lags if it lacks what another replica had so many samples ago.
const LAG_SAMPLES: usize = 3;
/// Reading a disk takes CPU time.
const READ_INTERVAL: u64 = 1_500;

/// The samples of all partitions, by topic id and index.
#[derive(Default)]
pub(super) struct Samples(BTreeMap<(Uuid, i32), PartitionSamples>);

#[derive(Default)]
struct PartitionSamples {
    replicas: BTreeMap<i32, Replica>,
    /// When a lagging follower last advanced, or had no time yet to do so.
    advanced_at: u64,
}

#[derive(Default)]
struct Replica {
    last: Sample,
    /// Its log ends, the newest first.
    ends: VecDeque<Offset>,
    /// When its clock last jumped, or its log was replaced.
    disturbed_at: u64,
    /// It has received a snapshot, whose sync hangs. The leader waits up to ten minutes for that.
    is_syncing_snapshot: bool,
    led_at: Option<u64>,
    read_at: u64,
    /// Since when each of its compactions has kept an expired tombstone without an excuse.
    kept_since: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Sample {
    stops: u64,
    epoch: i32,
    skew: i64,
    snapshots: u64,
    /// Only known while syncs hang. The first sync of a snapshot comes before its first byte.
    is_staging: bool,
    staged_bytes: u64,
    cleaned: Option<Offset>,
    has_hanging_syncs: bool,
}

impl PartitionSamples {
    fn add(&mut self, node: i32, sample: Sample, end: Offset) {
        let recent_ends = self.replicas.values().filter_map(|one| one.ends.get(LAG_SAMPLES));
        let recent_end = recent_ends.max().copied();
        let replica = self.replicas.entry(node).or_default();
        let last = std::mem::replace(&mut replica.last, sample);
        let is_new = replica.ends.is_empty() || last.stops != sample.stops;
        let has_advanced =
            replica.ends.front().is_some_and(|last| *last != end && Some(*last) < recent_end);
        let has_received = sample.is_staging || last.snapshots != sample.snapshots;
        replica.is_syncing_snapshot =
            sample.has_hanging_syncs && (replica.is_syncing_snapshot || has_received);
        if is_new
            || has_advanced
            || replica.is_syncing_snapshot
            || last.epoch != sample.epoch
            || last.staged_bytes < sample.staged_bytes
        {
            self.advanced_at = now();
        }
        if is_new || last.skew != sample.skew || last.snapshots != sample.snapshots {
            replica.disturbed_at = now();
        }
        replica.ends.push_front(end);
        replica.ends.truncate(LAG_SAMPLES + 1);
    }
}

/// To be repeated every [`SAMPLE_MILLIS`] while the broker serves.
pub(super) fn sample(world: &World, machine: &Machine, replicas: &Replicas) {
    // The leader learns late what such a follower has.
    let is_slow = world.faults.borrow().iter().any(|fault| {
        use FaultKind::{LimitedDisk, SaturatedDisk, SlowLinks, SlowNetwork, SlowSyncs};
        matches!(fault.kind, LimitedDisk | SaturatedDisk | SlowLinks | SlowNetwork | SlowSyncs)
    });
    let hangs =
        |fault: &ActiveFault| fault.kind == FaultKind::HangingSyncs && fault.node == machine.id;
    let has_hanging_syncs = world.faults.borrow().iter().any(hangs);
    for partition in replicas.all() {
        let name = partition.name();
        let sample = Sample {
            stops: machine.stops.get(),
            epoch: partition.leader_epoch().0,
            skew: machine.skew.wall_millis(),
            snapshots: machine.disk.snapshots_installed(),
            is_staging: has_hanging_syncs
                && segments::is_staging(machine, world.setup.log_dirs, &name.to_string()),
            staged_bytes: segments::staged_bytes(machine, &name.to_string()),
            cleaned: replicas.cleaned_up_to(name),
            has_hanging_syncs,
        };
        let mut all = world.samples.borrow_mut();
        let samples = all.0.entry((partition.topic_id(), name.partition.0)).or_default();
        let was_cleaned =
            samples.replicas.get(&machine.id).is_some_and(|one| one.last.cleaned < sample.cleaned);
        samples.add(machine.id, sample, partition.log_end());
        if is_slow {
            samples.advanced_at = now();
        }
        let waits_until = samples.advanced_at + world.setup.lag_millis + COMPACTION_MILLIS_MAX;
        let Some(replica) = samples.replicas.get_mut(&machine.id) else { continue };
        replica.led_at = partition.is_leader().then(now).or(replica.led_at);
        let has_led = replica.led_at.is_some_and(|at| now() <= at + COMPACTION_MILLIS_MAX);
        let is_excused = has_led && now() <= waits_until
            || now() <= replica.disturbed_at + COMPACTION_MILLIS_MAX
            // A repair brings back another replica's batches.
            || machine.causes.was_tampered_with.get();
        if was_cleaned && !is_excused && now() >= replica.read_at + READ_INTERVAL {
            replica.read_at = now();
            let cleaned = sample.cleaned.unwrap_or_default();
            let kept = expired_tombstone(machine, &partition, cleaned);
            replica.kept_since = kept.map(|_| replica.kept_since.unwrap_or_else(now));
            // The leader may take a follower that stops right after an idle time for one that catches up.
            if let Some((offset, since)) = kept.zip(replica.kept_since)
                && now() > since + world.setup.lag_millis
            {
                let message = format!(
                    "n{} has compacted {name} up to {cleaned}, and kept an expired tombstone at {offset}, \
                     although no follower is catching up; faults {}",
                    machine.id,
                    world.describe_faults()
                );
                world.fail("progress-tombstones", message);
            }
        } else if is_excused {
            replica.kept_since = None;
        }
    }
}

fn expired_tombstone(machine: &Machine, partition: &Partition, cleaned: Offset) -> Option<Offset> {
    let began = Timestamp(machine.skew.wall_now().0 - COMPACTION_MILLIS_MAX.cast_signed());
    let cleaned = partition.watermarks().log_start..cleaned;
    let has_expired_tombstone = |batch: &Batch<'_>| {
        let header = batch.header();
        !header.attributes.is_control()
            && cleaned.contains(&header.base_offset)
            && cleaned.contains(&header.last_offset())
            && header.delete_horizon().is_some_and(|horizon| horizon < began)
            && segments::keys(batch).iter().any(|key| key.is_tombstone)
    };
    segments::read(machine, partition).into_iter().find_map(|segment| {
        Some(segments::batches(&segment).find(has_expired_tombstone)?.header().base_offset)
    })
}
