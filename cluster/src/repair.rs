//! Repairs this node's damaged replicas, whether a reader, the scrubber or startup found the damage.
//!
//! It first copies the damaged ranges from any other replica, or else from the object store. If their batches
//! differ, it rebuilds the log. `choose` decides what follows if no rebuild can succeed.
//!
//! Invariant: an intact record leaves the disk only after its replacement is durable.

pub(crate) mod calls;
mod ranges;
mod rebuild;
pub(crate) mod startup;
mod truncated;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_broker_metadata::service::MetadataService;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, Offset};
use ottla_replication::partition::{Partition, UnrepairedRange};
use ottla_replication::peer::AddressBook;
use ottla_replication::raft::{GroupId, OnDamage};
use ottla_replication::replicas::Replicas;
use ottla_storage::{CopyCheck, Damage, DamagedRange, RebuildError};
use tokio::time::Instant;

pub use self::ranges::{BackupReader, StoredCopies};
use self::ranges::{CopyOutcome, RangeRepair};
use self::rebuild::{Attempt, Failure};
use self::truncated::TruncatedFolders;
use crate::Cluster;
use crate::groups::METADATA_GROUP;

const INTERVAL: Duration = Duration::from_secs(1);
/// The least time between two searches of the object store for one range.
const STORE_INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two rebuilds that the other replicas' logs do not allow.
const REBUILD_INTERVAL: Duration = Duration::from_secs(3);

/// What a replica does that cannot be rebuilt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fallback {
    Wait,
    /// Only a follower can be truncated.
    TransferLeadership,
    /// Truncates at the damage, and copies the rest from this leader.
    Truncate(NodeId),
    /// An election may need this replica, so it truncates if all its records have another copy.
    TruncateWithoutLeader,
}

fn choose(failed_to_start: bool, leader: Option<NodeId>, me: NodeId) -> Fallback {
    match leader {
        Some(leader) if leader != me => Fallback::Truncate(leader),
        Some(_) if !failed_to_start => Fallback::TransferLeadership,
        None if failed_to_start => Fallback::TruncateWithoutLeader,
        _ => Fallback::Wait,
    }
}

/// A damaged replica, with the result of its last inspection.
struct DamagedReplica {
    partition: Arc<Partition>,
    /// The damage that the ranges were found for.
    inspected: Option<Vec<Damage>>,
    ranges: Vec<(DamagedRange, UnrepairedRange)>,
    next_rebuild: Instant,
    next_rebuild_from_backup: Instant,
    /// Whether the group was restarted since the log last changed. It may fail to start only after a repair.
    was_restarted: bool,
    /// Whether a log changed during the last rebuild.
    was_overtaken: bool,
    /// What the object store had at each offset, and when to look again.
    in_store: BTreeMap<Offset, (CopyOutcome, Instant)>,
}

/// The repair task of one node.
#[derive(Debug)]
pub struct Repairer {
    pub replicas: Arc<Replicas>,
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone broker.
    pub cluster: Option<Arc<Cluster>>,
    pub store: Option<Arc<dyn StoredCopies>>,
    pub host: Host,
    pub clock: Clock,
}

impl Repairer {
    /// Runs until the broker stops.
    pub fn run(self, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = Box::pin(self.repair_forever()) => {}
            }
        })
    }

    async fn repair_forever(&self) {
        let (mut damaged, mut seen) = (BTreeMap::<GroupId, DamagedReplica>::new(), 0);
        let mut truncated = TruncatedFolders::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            truncated.clean_up(self).await;
            let failed = self
                .cluster
                .as_ref()
                .map(|cluster| cluster.groups.failed_on_damage())
                .unwrap_or_default();
            let count = self.replicas.damage_count();
            if count == seen && damaged.is_empty() && failed.is_empty() {
                continue;
            }
            let (mut before, mut saw_all) = (std::mem::take(&mut damaged), true);
            for partition in self.replicas.all() {
                let id =
                    GroupId { topic: partition.topic_id(), partition: partition.name().partition };
                let Some(known) = partition.known_damage() else {
                    saw_all &= partition.is_offline();
                    continue;
                };
                if known.is_empty() && !failed.contains(&id) {
                    partition.set_unrepaired_ranges(Vec::new());
                    continue;
                }
                let earlier =
                    before.remove(&id).filter(|one| Arc::ptr_eq(&one.partition, &partition));
                let mut replica = earlier.unwrap_or_else(|| DamagedReplica {
                    partition,
                    inspected: None,
                    ranges: Vec::new(),
                    next_rebuild: Instant::now(),
                    next_rebuild_from_backup: Instant::now(),
                    was_restarted: false,
                    was_overtaken: false,
                    in_store: BTreeMap::new(),
                });
                self.repair(id, &mut replica, failed.contains(&id)).await;
                damaged.insert(id, replica);
            }
            if saw_all {
                seen = count;
            }
        }
    }

    fn nodes_of(&self, id: GroupId, partition: &Partition) -> Vec<NodeId> {
        match &self.cluster {
            Some(cluster) if id == METADATA_GROUP => cluster.addresses.nodes(),
            _ => self
                .metadata
                .image()
                .partition(partition.name())
                .map(|state| state.replicas.clone())
                .unwrap_or_default(),
        }
    }

    async fn repair(&self, id: GroupId, replica: &mut DamagedReplica, failed_to_start: bool) {
        let partition = &Arc::clone(&replica.partition);
        let peers = self.cluster.as_ref().map(|cluster| &cluster.peers);
        let (nodes, store) = (self.nodes_of(id, partition), self.store.as_deref());
        let repair = RangeRepair { host: &self.host, partition, peers, nodes, store };
        let accepted = partition.take_accepted_loss();
        if replica.inspect(&repair).await.is_none() {
            return;
        }
        let before = replica.offsets();
        let mut outcome = self.copy_ranges(id, &repair, replica, accepted).await;
        // Without ranges, the damage was repaired before, or by hand.
        if outcome == CopyOutcome::Progress || (replica.ranges.is_empty() && !replica.was_restarted)
        {
            let is_writable = partition.try_inspect(|log, _| log.is_writable()).unwrap_or(true);
            replica.was_restarted = failed_to_start || !is_writable;
            if replica.was_restarted {
                self.restart(id, &repair, OnDamage::StayOffline).await;
            }
            replica.inspected = None;
            replica.inspect(&repair).await;
            if before.is_empty() || replica.offsets() != before {
                return partition.set_unrepaired_ranges(Vec::new());
            }
            // The index rejects the copied batches, or the disk has not kept them.
            outcome = CopyOutcome::Differs;
        }
        partition.set_unrepaired_ranges(
            replica.ranges.iter().map(|(_, report)| report.clone()).collect(),
        );
        if id == METADATA_GROUP {
            if let Some((range, _)) =
                replica.ranges.last().filter(|_| outcome != CopyOutcome::Unknown)
            {
                self.replace_metadata(&repair, range.offsets().end).await;
            }
        } else if (outcome == CopyOutcome::Differs || failed_to_start)
            && Instant::now() >= replica.next_rebuild
        {
            Box::pin(self.rebuild(id, &repair, replica, failed_to_start)).await;
        }
    }

    /// Repairs each range in place, or carries out its accepted loss.
    async fn copy_ranges(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        replica: &mut DamagedReplica,
        accepted: Option<(Range<Offset>, bool)>,
    ) -> CopyOutcome {
        let mut outcome = CopyOutcome::NoCopy;
        for (range, report) in &mut replica.ranges {
            let mut copied = repair.copy(range).await;
            if copied != CopyOutcome::Progress {
                copied = copied.max(search_store(repair, range, &mut replica.in_store).await);
            }
            if copied == CopyOutcome::NoCopy && !report.has_no_copy && range.needs_whole_copy() {
                copied = combine_copies(repair, range, report).await;
            }
            if copied != CopyOutcome::Progress
                && let Some((offsets, may_lose)) =
                    accepted.as_ref().filter(|one| one.0 == report.lost)
                && self
                    .give_up(id, repair, range, if *may_lose { offsets.start } else { offsets.end })
                    .await
            {
                copied = CopyOutcome::Progress;
            }
            report.has_no_copy = copied == CopyOutcome::NoCopy;
            if copied != CopyOutcome::Progress {
                repair.partition.resign_if_blocked(&report.offsets);
            }
            outcome = outcome.max(copied);
        }
        outcome
    }

    async fn rebuild(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        replica: &mut DamagedReplica,
        failed_to_start: bool,
    ) {
        let (cluster, partition) = (self.cluster.as_deref(), repair.partition.name());
        let (began, mut pause) = (Instant::now(), Duration::ZERO);
        let leader = cluster.and_then(|cluster| cluster.peers.leaderships().leader(&id));
        let leader = leader.map(|claim| claim.leader);
        // A log without damaged ranges fails to start because it contradicts its journal.
        let mut is_futile = failed_to_start;
        if !replica.ranges.is_empty() {
            let mut attempt = Attempt {
                id,
                repair,
                cluster,
                replicas: &self.replicas,
                now: self.clock.now(),
                delays_compaction: replica.was_overtaken,
                unusable: Vec::new(),
            };
            let Err(error) = attempt.run(&mut replica.next_rebuild_from_backup).await else {
                tracing::warn!(%partition,
                    "rebuilt a damaged replica from all intact copies; check this disk");
                (replica.inspected, replica.was_restarted) = (None, false);
                return repair.partition.set_unrepaired_ranges(Vec::new());
            };
            replica.was_overtaken = matches!(error, Failure::Rebuild(RebuildError::Changed));
            if matches!(error, Failure::Rebuild(RebuildError::Merge(_) | RebuildError::Unfit(_))) {
                pause = REBUILD_INTERVAL;
            }
            is_futile = attempt.is_futile(&error, leader, failed_to_start);
        }
        if let Some(cluster) = cluster.filter(|_| is_futile) {
            self.fall_back(id, repair, choose(failed_to_start, leader, cluster.me)).await;
        }
        // The other replicas may have read their whole logs for this.
        replica.next_rebuild = Instant::now() + pause + began.elapsed() * 4;
    }

    /// The image in memory is an intact copy of the metadata before `end`. Once the controller has written it
    /// as a snapshot, the damaged segment can be deleted.
    async fn replace_metadata(&self, repair: &RangeRepair<'_>, end: Offset) {
        let now = self.clock.now();
        let close_or_delete = move |partition: &Arc<Partition>| {
            partition.maintain(|log, _| {
                if log.active_base() < end { log.roll(now).map(drop) } else { Ok(()) }
            })??;
            partition.apply_retention(now)?;
            partition
                .inspect(|log, _| log.segments().map(|(base, _)| base).find(|base| *base >= end))
        };
        if let Some(Some(next_segment)) = repair.on_disk(close_or_delete).await {
            self.metadata.snapshot_after(next_segment).await;
        }
    }

    async fn fall_back(&self, id: GroupId, repair: &RangeRepair<'_>, fallback: Fallback) {
        let partition = repair.partition;
        match fallback {
            Fallback::Wait => {}
            Fallback::TransferLeadership => {
                let Some(group) = partition.group() else { return };
                for other in repair.others() {
                    if let Some(target) = group.transfer_target(|node| node == other.node)
                        && other.is_intact(None).await
                        && group.transfer_leadership(target).await.is_ok()
                    {
                        return;
                    }
                }
            }
            Fallback::TruncateWithoutLeader => {
                if let Some(end) =
                    self.cluster.as_ref().and_then(|one| one.groups.damaged_log_end(&id))
                    && repair.has_complete_copy(end).await
                {
                    tracing::warn!(partition = %partition.name(),
                        "restarting a damaged replica, whose records are intact on another or in the backup");
                    self.restart(id, repair, OnDamage::Truncate).await;
                }
            }
            Fallback::Truncate(leader) => {
                // Damage below the purge point empties the whole log.
                if let Some(other) = repair.replica_on(leader)
                    && other.is_intact(None).await
                {
                    tracing::warn!(partition = %partition.name(), leader = leader.0,
                        "rebuilding a damaged replica from its leader, whose log is intact");
                    self.restart(id, repair, OnDamage::Truncate).await;
                }
            }
        }
    }

    /// Opens the log again if it ends at damage, and restarts its group.
    async fn restart(&self, id: GroupId, repair: &RangeRepair<'_>, on_damage: OnDamage) {
        let now = self.clock.now();
        let reopen = repair.on_disk(move |partition| partition.reopen_repaired(now));
        self.while_stopped(id, repair.partition, on_damage, reopen).await;
    }

    async fn while_stopped(
        &self,
        id: GroupId,
        partition: &Partition,
        on_damage: OnDamage,
        work: impl Future<Output = Option<()>>,
    ) -> Option<()> {
        match &self.cluster {
            Some(cluster) if partition.is_replicated() => {
                cluster.groups.restart_after(&id, on_damage, work).await?
            }
            _ => work.await,
        }
    }

    /// Carries out a loss that is accepted from `accepted` on. A replica that does so after another takes
    /// that one's batches.
    async fn give_up(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        range: &DamagedRange,
        accepted: Offset,
    ) -> bool {
        let (range, now) = (repair.salvage(range).await, self.clock.now());
        let (partition, Range { start: from, end: to }) = (repair.partition, range.lost_offsets());
        if from < accepted {
            tracing::warn!(partition = %partition.name(), %from, %to,
                "more records are lost than were accepted; nothing was changed");
            return false;
        }
        let work = async {
            if partition.is_replicated() {
                let journal = self.replicas.journal_of(partition.name())?.ok()?;
                let purged = journal.purge_through(id, to..=Offset(i64::MAX)).await;
                purged.inspect_err(|error| tracing::error!(partition = %partition.name(), %error, "cannot accept the loss")).ok()?;
            }
            repair.on_disk(move |partition| partition.give_up_range(&range, now)).await
        };
        let is_done =
            self.while_stopped(id, partition, OnDamage::StayOffline, work).await.is_some();
        if is_done && from < to {
            tracing::error!(partition = %partition.name(), %from, %to, "gave up damaged records, as requested");
        }
        is_done
    }
}

/// Repairs a compacted range from the parts that several sources have, or finds where its loss begins.
async fn combine_copies(
    repair: &RangeRepair<'_>,
    range: &DamagedRange,
    report: &mut UnrepairedRange,
) -> CopyOutcome {
    let combined = repair.salvage(range).await;
    let (batches, read_to) = (combined.salvaged().to_vec(), combined.lost_offsets().start);
    if let CopyCheck::Matches(replacement) = range.check_copy(batches.into(), read_to) {
        let written = repair.write(range, replacement).await;
        return written.map_or(CopyOutcome::Unknown, |_| CopyOutcome::Progress);
    }
    if combined.lost_offsets().is_empty() {
        return CopyOutcome::Differs;
    }
    report.lost = combined.lost_offsets();
    let affected = repair.on_disk(move |partition| {
        partition.inspect(|log, _| log.affected_transactions(&combined).ok())
    });
    report.transactions = affected.await.flatten();
    CopyOutcome::NoCopy
}

/// A search may download a whole backup or wait for a timeout, so its result is kept for much longer.
async fn search_store(
    repair: &RangeRepair<'_>,
    range: &mut DamagedRange,
    known: &mut BTreeMap<Offset, (CopyOutcome, Instant)>,
) -> CopyOutcome {
    let (from, began) = (range.offsets().start, Instant::now());
    known.retain(|_, (outcome, until)| began < *until && *outcome != CopyOutcome::Progress);
    if let Some((outcome, _)) = known.get(&from) {
        return *outcome;
    }
    let outcome = repair.copy_from_store(range).await;
    let factor = if outcome == CopyOutcome::Unknown { 2 } else { 1_000 };
    known.insert(from, (outcome, Instant::now() + STORE_INTERVAL + began.elapsed() * factor));
    outcome
}

impl DamagedReplica {
    fn offsets(&self) -> Vec<Range<Offset>> {
        self.ranges.iter().map(|(_, report)| report.offsets.clone()).collect()
    }

    /// Finds the ranges, unless the damage is the same as last time. That reads the damaged segments.
    async fn inspect(&mut self, repair: &RangeRepair<'_>) -> Option<()> {
        let is_current = self.partition.try_inspect(|log, _| {
            self.inspected == Some(log.known_damage())
                && self.ranges.iter().all(|(range, _)| log.has_range(range))
        });
        if is_current.ok()? {
            return Some(());
        }
        let ranges = repair.find().await?;
        // Damage that was found meanwhile has no end yet, and needs another inspection.
        self.inspected = self
            .partition
            .try_inspect(|log, _| log.is_inspected().then(|| log.known_damage()))
            .ok()?;
        let describe = |partition: &Arc<Partition>| {
            partition.inspect(|log, _| {
                let reports = ranges.into_iter().map(|range| {
                    let (offsets, cause) = (range.offsets(), range.damage().to_string());
                    tracing::error!(partition = %partition.name(), %cause, "a log is damaged");
                    let transactions = log.affected_transactions(&range).ok();
                    (
                        range,
                        UnrepairedRange {
                            lost: offsets.clone(),
                            offsets,
                            cause,
                            has_no_copy: false,
                            transactions,
                        },
                    )
                });
                reports.collect()
            })
        };
        self.ranges = repair.on_disk(describe).await?;
        self.next_rebuild_from_backup = Instant::now();
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_replica_is_truncated_only_under_another_leader() {
        let (me, other) = (NodeId(1), NodeId(2));
        for (failed, leader, expected) in [
            (false, Some(other), Fallback::Truncate(other)),
            (false, Some(me), Fallback::TransferLeadership),
            (true, Some(me), Fallback::Wait),
            (true, None, Fallback::TruncateWithoutLeader),
            (false, None, Fallback::Wait),
            (true, Some(other), Fallback::Truncate(other)),
        ] {
            assert_eq!(choose(failed, leader, me), expected, "{failed} {leader:?}");
        }
    }
}
