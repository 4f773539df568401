//! Repairs this node's damaged replicas, whether a reader, the scrubber or startup found the damage.
//!
//! Each round inspects a replica, and carries out the steps that [`next_step`] chooses until the replica is
//! repaired or has to wait.
//!
//! Invariant: an intact record leaves the disk only after its replacement is durable.

pub(crate) mod calls;
mod pacing;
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
use ottla_platform::failures::{RoundFailures, Subject, TaskReporter};
use ottla_platform::host::Host;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, Offset};
use ottla_replication::partition::{Partition, UnrepairedRange};
use ottla_replication::peer::AddressBook;
use ottla_replication::raft::{GroupId, OnDamage};
use ottla_replication::repair::{
    Copies, CopyOutcome, DamageKind, Facts, Leader, RebuildFailure, Role, Step, next_step,
};
use ottla_replication::replicas::Replicas;
use ottla_storage::{CopyCheck, Damage, DamagedRange};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::pacing::{NextAttempt, Outlook};
use self::ranges::RangeRepair;
pub use self::ranges::{BackupReader, StoredCopies};
use self::rebuild::Attempt;
use self::truncated::TruncatedFolders;
use crate::Cluster;
use crate::groups::METADATA_GROUP;

const INTERVAL: Duration = Duration::from_secs(1);

/// What the rounds so far have found out about a damaged replica.
#[derive(Default)]
struct DamagedReplica {
    /// The damage that the ranges were found for.
    inspected: Option<Vec<Damage>>,
    ranges: Vec<(DamagedRange, UnrepairedRange)>,
    /// Whether the log was reopened since its files last changed.
    is_reopened: bool,
    last_rebuild: Option<RebuildFailure>,
    last_error: Option<String>,
    /// For the steps in which other replicas read their whole logs.
    next_full_read: NextAttempt,
    next_backup_read: NextAttempt,
    /// What the object store had at each offset.
    in_store: BTreeMap<Offset, (CopyOutcome, NextAttempt)>,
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
    pub fn run(self, failures: TaskReporter, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = Box::pin(self.repair_forever(&failures)) => {}
            }
        })
    }

    async fn repair_forever(&self, failures: &TaskReporter) {
        let (mut damaged, mut seen) =
            (BTreeMap::<GroupId, (Arc<Partition>, DamagedReplica)>::new(), 0);
        let mut truncated = TruncatedFolders::default();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mut unfinished = RoundFailures::new();
            truncated.clean_up(self, &mut unfinished).await;
            let failed = self
                .cluster
                .as_ref()
                .map(|cluster| cluster.groups.failed_on_damage())
                .unwrap_or_default();
            let count = self.replicas.damage_count();
            if count == seen && damaged.is_empty() && failed.is_empty() {
                failures.record_round(unfinished);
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
                let earlier = before.remove(&id).filter(|one| Arc::ptr_eq(&one.0, &partition));
                let mut replica = earlier.map(|one| one.1).unwrap_or_default();
                let repair = RangeRepair {
                    memory: self.replicas.memory(),
                    host: &self.host,
                    partition: &partition,
                    peers: self.cluster.as_ref().map(|cluster| &cluster.peers),
                    nodes: self.nodes_of(id, &partition),
                    store: self.store.as_deref(),
                    last_error: Mutex::new(replica.last_error.take()),
                };
                if let Err(copies) =
                    self.repair(id, &repair, &mut replica, failed.contains(&id)).await
                {
                    replica.last_error = repair.last_error.into_inner();
                    let subject = Subject::partition(partition.name());
                    unfinished.extend(replica.failure(copies).map(|cause| (subject, cause)));
                }
                damaged.insert(id, (partition, replica));
            }
            failures.record_round(unfinished);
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

    fn leader_of(&self, id: GroupId) -> Option<NodeId> {
        Some(self.cluster.as_ref()?.peers.leaderships().leader(&id)?.leader)
    }

    fn role_in(&self, id: GroupId, is_stopped: bool) -> Role {
        let leader = match self.leader_of(id).zip(self.cluster.as_ref()) {
            Some((leader, cluster)) if leader == cluster.me => Leader::Here,
            Some(_) => Leader::Elsewhere,
            None => Leader::Unknown,
        };
        match is_stopped {
            _ if id == METADATA_GROUP => Role::RunningMetadata,
            true => Role::Stopped(leader),
            false => Role::Running(leader),
        }
    }

    /// Runs one round. Unless that repairs something, it fails with what it found of the other copies.
    async fn repair(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        replica: &mut DamagedReplica,
        is_stopped: bool,
    ) -> Result<(), Copies> {
        let (mut accepted, mut copies) = (repair.partition.take_accepted_loss(), Copies::NotAsked);
        replica.inspect(repair).await.ok_or(copies)?;
        let (damage, mut reading_since) = (replica.damage(), None);
        loop {
            // Consent is for one range, so `copy_ranges` applies it.
            let facts =
                Facts { damage, copies, role: self.role_in(id, is_stopped), is_accepted: false };
            let step = next_step(facts);
            if !matches!(step, Step::Copy | Step::Reopen) {
                let reports = replica.ranges.iter().map(|(_, report)| report.clone());
                repair.partition.set_unrepaired_ranges(reports.collect());
            }
            if matches!(step, Step::Rebuild | Step::VerifyLeader | Step::VerifyAnyCopy) {
                if !replica.next_full_read.is_due() {
                    return Err(copies);
                }
                reading_since.get_or_insert_with(Instant::now);
            }
            // `None` once something is repaired.
            let found = match step {
                Step::Copy => {
                    let copy = self.copy_ranges(id, repair, replica, facts, accepted.take());
                    Some(Copies::Asked(copy.await))
                }
                Step::Reopen => self.reopen(id, repair, replica, is_stopped).await,
                Step::Rebuild => Box::pin(self.rebuild(id, repair, replica)).await,
                Step::VerifyLeader if self.verify_leader(id, repair).await => {
                    Some(Copies::Verified)
                }
                Step::VerifyAnyCopy if self.verify_any_copy(id, repair).await => {
                    Some(Copies::Verified)
                }
                Step::Snapshot => break self.replace_metadata(repair, replica).await,
                Step::TransferLeadership => break transfer_leadership(repair).await,
                Step::Truncate => {
                    tracing::warn!(partition = %repair.partition.name(),
                        "restarting a damaged replica, whose records are intact on another or in the backup");
                    break self.restart(id, repair, OnDamage::Truncate).await;
                }
                _ => break,
            };
            let Some(found) = found else {
                repair.partition.set_unrepaired_ranges(Vec::new());
                return Ok(());
            };
            copies = found;
        }
        if let Some(began) = reading_since {
            replica.next_full_read =
                NextAttempt::after(began, Outlook::after_rebuild(replica.last_rebuild));
        }
        Err(copies)
    }

    /// Returns `None` unless the same ranges are still damaged.
    async fn reopen(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        replica: &mut DamagedReplica,
        is_stopped: bool,
    ) -> Option<Copies> {
        let before = replica.offsets();
        let is_writable = repair.partition.try_inspect(|log, _| log.is_writable()).unwrap_or(true);
        replica.is_reopened = is_stopped || !is_writable;
        if replica.is_reopened {
            self.restart(id, repair, OnDamage::StayOffline).await;
        }
        replica.inspected = None;
        replica.inspect(repair).await;
        // The index rejects the copied batches, or the disk has not kept them.
        (!before.is_empty() && replica.offsets() == before)
            .then_some(Copies::Asked(CopyOutcome::Differs))
    }

    /// Repairs each range in place, or carries out its accepted loss.
    async fn copy_ranges(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        replica: &mut DamagedReplica,
        facts: Facts,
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
            let accepted = accepted.as_ref().filter(|(offsets, _)| *offsets == report.lost);
            let facts =
                Facts { copies: Copies::Asked(copied), is_accepted: accepted.is_some(), ..facts };
            if let (Step::GiveUp, Some((offsets, may_lose))) = (next_step(facts), accepted) {
                let from = if *may_lose { offsets.start } else { offsets.end };
                match self.give_up(id, repair, range, from).await {
                    true => copied = CopyOutcome::Progress,
                    // Markers that were appended since the inspection may let the next attempt succeed.
                    false => replica.inspected = None,
                }
            }
            report.has_no_copy = copied == CopyOutcome::NoCopy;
            if copied != CopyOutcome::Progress {
                repair.partition.resign_if_blocked(&report.offsets);
            }
            outcome = outcome.max(copied);
        }
        outcome
    }

    /// Returns `None` if it succeeds.
    async fn rebuild(
        &self,
        id: GroupId,
        repair: &RangeRepair<'_>,
        replica: &mut DamagedReplica,
    ) -> Option<Copies> {
        let mut attempt = Attempt {
            id,
            repair,
            cluster: self.cluster.as_deref(),
            replicas: &self.replicas,
            now: self.clock.now(),
            delays_compaction: replica.last_rebuild == Some(RebuildFailure::LogChanged),
            unusable: Vec::new(),
        };
        let failure = attempt.run(&mut replica.next_backup_read).await.err();
        replica.last_rebuild = failure.map(|error| attempt.classify(&error, self.leader_of(id)));
        if replica.last_rebuild.is_none() {
            tracing::warn!(partition = %repair.partition.name(),
                "rebuilt a damaged replica from all intact copies; check this disk");
            *replica = DamagedReplica::default();
        }
        replica.last_rebuild.map(Copies::NotMerged)
    }

    /// The image in memory is an intact copy of the damaged metadata. Once the controller has written it as a
    /// snapshot, the damaged segment can be deleted.
    async fn replace_metadata(&self, repair: &RangeRepair<'_>, replica: &DamagedReplica) {
        let Some(end) = replica.ranges.last().map(|(range, _)| range.offsets().end) else { return };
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

    /// Its whole log, because damage below the purge point empties this one.
    async fn verify_leader(&self, id: GroupId, repair: &RangeRepair<'_>) -> bool {
        let leader = self.leader_of(id).and_then(|leader| repair.replica_on(leader));
        let Some(leader) = leader else { return false };
        leader.is_intact(None).await
    }

    async fn verify_any_copy(&self, id: GroupId, repair: &RangeRepair<'_>) -> bool {
        let end = self.cluster.as_ref().and_then(|cluster| cluster.groups.damaged_log_end(&id));
        let Some(end) = end else { return false };
        repair.has_complete_copy(end).await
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
        // Damage may have kept a sole replica from getting its first group.
        let awaits_group = |cluster: &Cluster| {
            on_damage == OnDamage::StayOffline && cluster.groups.failed_on_damage().contains(&id)
        };
        match &self.cluster {
            Some(cluster) if partition.is_replicated() || awaits_group(cluster) => {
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
        let mut range = repair.salvage(range).await;
        range.drop_unended_transactions();
        let now = self.clock.now();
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

async fn transfer_leadership(repair: &RangeRepair<'_>) {
    let Some(group) = repair.partition.group() else { return };
    for other in repair.others() {
        if let Some(target) = group.transfer_target(|node| node == other.node)
            && other.is_intact(None).await
            && group.transfer_leadership(target).await.is_ok()
        {
            return;
        }
    }
}

/// Repairs a compacted range from the parts that several sources have, or finds where its loss begins.
async fn combine_copies(
    repair: &RangeRepair<'_>,
    range: &DamagedRange,
    report: &mut UnrepairedRange,
) -> CopyOutcome {
    let mut combined = repair.salvage(range).await;
    let (batches, read_to) = (combined.salvaged().to_vec(), combined.lost_offsets().start);
    if let CopyCheck::Matches(replacement) = range.check_copy(batches.into(), read_to) {
        let written = repair.write(range, replacement).await;
        return written.map_or(CopyOutcome::Unknown, |_| CopyOutcome::Progress);
    }
    combined.drop_unended_transactions();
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

/// A search may download a whole backup or wait for a timeout, so its result is kept for a while.
async fn search_store(
    repair: &RangeRepair<'_>,
    range: &mut DamagedRange,
    known: &mut BTreeMap<Offset, (CopyOutcome, NextAttempt)>,
) -> CopyOutcome {
    let (from, began) = (range.offsets().start, Instant::now());
    known.retain(|_, (outcome, next)| !next.is_due() && *outcome != CopyOutcome::Progress);
    if let Some((outcome, _)) = known.get(&from) {
        return *outcome;
    }
    let outcome = repair.copy_from_store(range).await;
    let outlook = if outcome == CopyOutcome::Unknown {
        Outlook::StoreMayChange
    } else {
        Outlook::StoreUnchanged
    };
    known.insert(from, (outcome, NextAttempt::after(began, outlook)));
    outcome
}

impl DamagedReplica {
    const fn damage(&self) -> DamageKind {
        match (self.ranges.is_empty(), self.is_reopened) {
            (false, _) => DamageKind::Ranges,
            (true, false) => DamageKind::Repaired,
            (true, true) => DamageKind::Unlocated,
        }
    }

    /// Why a round repaired nothing. `None` if no copy exists, which health reports with its own fix.
    fn failure(&self, copies: Copies) -> Option<String> {
        let cause = match copies {
            Copies::NotAsked => "its damage cannot be located",
            _ if !self.ranges.is_empty() && self.ranges.iter().all(|one| one.1.has_no_copy) => {
                return None;
            }
            Copies::Asked(CopyOutcome::Unknown) => {
                "a replica or the object store does not respond, or the disk fails"
            }
            Copies::Asked(_) | Copies::NotMerged(_) => "no reachable copy has the same batches",
            Copies::Verified => "it has yet to be truncated",
        };
        let last = self.last_error.as_ref().map(|error| format!("; last error: {error}"));
        Some(format!("{cause}{}", last.unwrap_or_default()))
    }

    fn offsets(&self) -> Vec<Range<Offset>> {
        self.ranges.iter().map(|(_, report)| report.offsets.clone()).collect()
    }

    /// Finds the ranges, unless the damage is the same as last time. That reads the damaged segments.
    async fn inspect(&mut self, repair: &RangeRepair<'_>) -> Option<()> {
        let is_current = repair.partition.try_inspect(|log, _| {
            self.inspected == Some(log.known_damage())
                && self.ranges.iter().all(|(range, _)| log.has_range(range))
        });
        if is_current.ok()? {
            return Some(());
        }
        let ranges = repair.find().await?;
        // Damage that was found meanwhile has no end yet, and needs another inspection.
        self.inspected = repair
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
        self.next_backup_read = NextAttempt::default();
        Some(())
    }
}
