//! The balancer's input: a snapshot of the cluster as the controller sees it.
//!
//! `None` means "not known", and the planner then waits instead of guessing. Timestamps may be soft state:
//! a new controller starts them at [`Cluster::observed_since`], which only delays moves.

use std::collections::BTreeSet;

use ottla_quorum::QuorumRule;
use serde::{Deserialize, Serialize};

pub use crate::quorum::BrokerId;
use crate::quorum::{Quorum, Voter, VoterProblem};
use crate::reason::Reason;

/// A time or duration in milliseconds. All times of one call are on the same clock.
pub type Millis = u64;

/// A snapshot of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// Every registered broker, running or not.
    pub brokers: Vec<Broker>,
    pub topics: Vec<Topic>,
    /// The metadata voters. The planner leaves them alone if there are none, or one is not in `brokers`.
    pub voters: Vec<BrokerId>,
    /// The dedicated controllers that run without a vote. They are not in `brokers`.
    pub observer_controllers: Vec<BrokerId>,
    /// A voter change is under way.
    pub voters_changing: bool,
    /// The active controller. Of two equal voters, the other one is removed first.
    pub controller: Option<BrokerId>,
    /// When this controller became active.
    pub observed_since: Millis,
    /// `None` if backups are not configured.
    pub backup: Option<Backup>,
    /// `ottla.retention.paused`
    pub is_retention_paused: bool,
    /// Partitions with an even number of replicas get a witness.
    pub uses_witness: bool,
    /// The keys of the cluster's own state in the metadata whose values cannot be parsed.
    pub unreadable_state: Vec<String>,
}

/// The state of the cluster's backup in the object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backup {
    /// When the backup was last known to be current.
    pub succeeded_at: Option<Millis>,
    /// The age from which it is reported as stale.
    pub max_age_ms: Millis,
}

/// What the operator wants of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BrokerState {
    #[default]
    Active,
    /// Leads nothing, gets nothing new, and keeps its replicas however long it is down.
    Maintenance,
    /// Its replicas and its vote move away.
    Leaving,
    /// A state of a later release, treated like maintenance.
    #[serde(other)]
    Unknown,
}

/// What an operator's reassignments have taken from a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ManualDrain {
    pub leaders: Option<DrainExtent>,
    pub replicas: Option<DrainExtent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainExtent {
    /// More batches may follow. The age is that of the last one's start or end.
    Partial {
        age_ms: Millis,
    },
    Complete,
}

/// Whether a broker is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Liveness {
    #[default]
    Up,
    /// No broker hears from it, or it is shutting down.
    Down,
    /// The controller does not hear from it, but another broker does. It is never replaced.
    Unreachable,
    #[serde(other)]
    Unknown,
}

/// The sum of a broker's usable disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// Without the file system's reserved blocks.
    pub total_bytes: u64,
    /// Total minus free, so it includes other programs' files.
    pub used_bytes: u64,
}

impl Disk {
    /// The used share, rounded down.
    #[must_use]
    pub fn percent(self) -> u64 {
        self.used_bytes.saturating_mul(100) / self.total_bytes.max(1)
    }

    pub(crate) fn bytes_at(self, percent: u8) -> u64 {
        self.total_bytes.saturating_mul(u64::from(percent)) / 100
    }
}

/// What is wrong with one of a broker's log directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// It is offline. Only its own replicas are replaced.
    Failed,
    /// The whole broker is replaced: it stops applying metadata once a replica on that disk changes.
    Hanging,
}

/// How fit a running broker is to lead, according to the brokers' heartbeats.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Fitness {
    #[default]
    Good,
    /// It was silent or slow, or a disk hung. `left_ms` is unknown while that lasts.
    Recovering { left_ms: Option<Millis>, relapses: u32 },
    /// It has more work than it can do, or had a moment ago.
    Overloaded,
    /// It is much slower than its peers, and gives up its leaders.
    Slow { resource: String, delay_ms: Millis },
}

/// A log directory whose disk gets more writes than it can take.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SaturatedDisk {
    pub path: String,
    pub bytes_per_second: u64,
    /// The topics that write the most, the largest first.
    pub topics: Vec<String>,
}

/// A folder in which a broker keeps committed records that the partition no longer has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetAsideLog {
    pub topic: String,
    pub path: String,
    /// An operator accepted the loss, with an unclean election or a recovery.
    pub is_accepted: bool,
}

/// A read, load or background task that keeps failing on a broker, for one topic or for none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailingTask {
    /// Its stable name. The broker sends the texts too, so that a controller can show unknown tasks.
    pub task: String,
    /// What it does, to follow "cannot".
    pub action: String,
    /// It makes the cluster unhealthy.
    pub is_error: bool,
    pub topic: Option<String>,
    pub partitions: u64,
    pub cause: String,
    pub advice: String,
    /// The command for `advice`, if there is one.
    pub command: Option<String>,
    pub failing_ms: Millis,
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    pub id: BrokerId,
    pub rack: Option<String>,
    pub state: BrokerState,
    /// When `state` was set. Only used to report forgotten maintenance.
    pub state_since: Millis,
    pub manual_drain: ManualDrain,
    pub liveness: Liveness,
    /// When it last joined, restarted or changed `liveness` or `rack`.
    pub changed_at: Millis,
    /// If it keeps restarting: the first of its starts, each within `absent_ms` of the one before.
    pub restarting_since: Option<Millis>,
    /// It takes no new replicas: its log directories are cordoned, failed, hanging or full.
    pub cordoned: bool,
    /// A dedicated controller: it holds no replicas. Where one votes, the operator chooses the voters.
    pub controller_only: bool,
    /// The planner must not make it a voter: it cannot be one, or an operator removed its vote.
    pub never_voter: bool,
    /// It lacks committed metadata, or its vote belongs to a disk that it no longer has.
    pub metadata_lagging: bool,
    /// A broker whose disk is unknown gets no replicas.
    pub disk: Option<Disk>,
    pub disk_fault: Option<DiskFault>,
    /// When `disk_fault` last changed.
    pub disk_fault_since: Millis,
    pub fitness: Fitness,
    pub saturated_disks: Vec<SaturatedDisk>,
    /// The most replicas that it may hold.
    pub max_replicas: Option<u64>,
    pub set_aside: Vec<SetAsideLog>,
    pub damage: Vec<crate::integrity::DamagedRange>,
    /// `None` if it did not report its replicas, so that `damage` is unknown too.
    pub scrub: Option<crate::integrity::ScrubStatus>,
    /// The brokers that reach another one only through this broker.
    pub relays_for: Vec<BrokerId>,
    /// The metadata voters that it does not hear from, not even through a relay.
    pub unheard_voters: Vec<BrokerId>,
    /// Its configuration names no other controller, so with an empty disk it would form a new cluster.
    pub lists_only_itself: bool,
    /// `None` if the node has not reported it.
    pub has_authorizer: Option<bool>,
    /// It runs a release before the finalized one, and so cannot load the metadata.
    pub is_too_old: bool,
    /// The paths of its log directories that are old copies, and whose sole replicas are offline.
    pub outdated_directories: Vec<String>,
    /// A second process has recently tried to use its id.
    pub has_duplicate: bool,
    pub failing_tasks: Vec<FailingTask>,
    /// Its release, only for the report.
    pub version: Option<String>,
    /// Client traffic, only for the report.
    pub bytes_in_per_second: Option<u64>,
    pub bytes_out_per_second: Option<u64>,
}

impl Broker {
    pub(crate) fn is_up(&self) -> bool {
        self.liveness == Liveness::Up
    }

    pub(crate) fn disk_hangs(&self) -> bool {
        self.disk_fault == Some(DiskFault::Hanging)
    }

    pub(crate) fn is_active_and_up(&self) -> bool {
        self.is_up() && self.state == BrokerState::Active
    }

    pub(crate) fn is_in_maintenance(&self) -> bool {
        matches!(self.state, BrokerState::Maintenance | BrokerState::Unknown)
    }

    pub(crate) fn has_current_metadata(&self) -> bool {
        self.is_up() && !self.metadata_lagging && !self.is_too_old
    }
}

/// A topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    /// The replication factor to grow to once there are that many brokers: 3 for internal topics and those
    /// created without one. `None` keeps each partition's. The planner never lowers it.
    pub wanted_replicas: Option<usize>,
    /// `min.insync.replicas`. It matters only where it is above a majority.
    pub min_insync_replicas: usize,
    /// Its leaders coordinate groups, transactions or share groups.
    pub hosts_coordinators: bool,
    pub partitions: Vec<Partition>,
}

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    pub index: i32,
    /// The preferred leader first. During a reassignment: both old and new replicas, as in the image.
    pub replicas: Vec<BrokerId>,
    pub reassignment: Option<Box<Reassignment>>,
    pub leader: Option<BrokerId>,
    /// How long it has been without a leader; 0 if it has one.
    pub leaderless_ms: Millis,
    /// Raft's voters, with the problems that the replicas report.
    pub voters: Option<Quorum>,
    /// The replicas that have everything committed.
    pub isr: Option<Vec<BrokerId>>,
    /// The replicas in failed log directories.
    pub failed_replicas: Vec<BrokerId>,
    /// The replicas that failed to start on a running broker, only for the report.
    pub failed_to_start: Vec<BrokerId>,
    /// One of those was elected, and downloads the backup first.
    pub awaits_backup: bool,
    /// The replicas that refuse writes until they have read the object store.
    pub awaiting_store: Vec<BrokerId>,
    /// The local bytes of one replica, without those only in tiered storage.
    pub size_bytes: Option<u64>,
    /// Averaged over several intervals; 0 if unknown.
    pub written_bytes_per_second: u64,
    /// A person chose these replicas. Only one on a lost or leaving broker is replaced.
    pub pinned: bool,
    /// When a move of it last ended or was cancelled, or its preferred leader changed.
    pub moved_at: Option<Millis>,
}

/// A reassignment in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reassignment {
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
    /// The part of `removing` that was being added until a cancellation or a change of the target.
    pub abandoned: Vec<BrokerId>,
    /// Why the balancer started it. `None` if a person did: it is then never changed or cancelled.
    pub reason: Option<Reason>,
    /// The size of the smallest new replica.
    pub copied_bytes: u64,
    /// When it started, or `copied_bytes` last changed.
    pub progressed_at: Millis,
    /// How fast `copied_bytes` grows.
    pub bytes_per_second: Option<u64>,
}

impl Partition {
    pub(crate) fn adding(&self) -> &[BrokerId] {
        self.reassignment.as_ref().map_or(&[], |moving| &moving.adding)
    }

    pub(crate) fn removing(&self) -> &[BrokerId] {
        self.reassignment.as_ref().map_or(&[], |moving| &moving.removing)
    }

    /// The replicas before the reassignment, if there is one.
    pub fn original(&self) -> impl Iterator<Item = BrokerId> + Clone + '_ {
        let abandoned = self.reassignment.as_ref().map_or(&[][..], |moving| &moving.abandoned);
        self.replicas
            .iter()
            .copied()
            .filter(|id| !self.adding().contains(id) && !abandoned.contains(id))
    }

    /// Whether a cancelled reassignment is being undone.
    pub(crate) fn is_moving_back(&self) -> bool {
        self.reassignment.is_some() && self.original().eq(self.target())
    }

    /// The replicas after the reassignment, if there is one.
    pub fn target(&self) -> impl Iterator<Item = BrokerId> + Clone + '_ {
        self.replicas.iter().copied().filter(|id| !self.removing().contains(id))
    }

    /// The voters, with everything that the snapshot knows about them.
    pub(crate) fn quorum<'a>(&self, broker: impl Fn(BrokerId) -> Option<&'a Broker>) -> Quorum {
        let reported = self.voters.clone().unwrap_or_else(|| Quorum::of(self.original()));
        reported.with_problems(|id| {
            if !broker(id).is_some_and(Broker::is_up) {
                Some(VoterProblem::BrokerDown)
            } else if self.failed_replicas.contains(&id) {
                Some(VoterProblem::DiskFailed)
            } else {
                (!self.is_in_sync(id)).then_some(VoterProblem::Behind)
            }
        })
    }

    /// Whether the voters on these running brokers are a quorum, whatever state their replicas are in.
    pub(crate) fn has_quorum_on(&self, is_up: impl Fn(BrokerId) -> bool) -> bool {
        let counts = |voter: &Voter| is_up(voter.broker);
        self.voters.as_ref().map_or_else(
            || Quorum::of(self.original()).has_quorum(counts),
            |voters| voters.has_quorum(counts),
        )
    }

    pub(crate) fn is_in_sync(&self, broker: BrokerId) -> bool {
        self.isr.as_ref().is_some_and(|isr| isr.contains(&broker))
    }

    /// The bytes that each new replica still has to copy.
    pub(crate) fn bytes_left(&self) -> u64 {
        let copied = self.reassignment.as_ref().map_or(0, |moving| moving.copied_bytes);
        self.size_bytes.unwrap_or(0).saturating_sub(copied)
    }
}

impl Cluster {
    pub(crate) fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    /// The nodes that can hold replicas and are not leaving.
    pub(crate) fn remaining_brokers(&self) -> impl Iterator<Item = &Broker> + Clone {
        self.brokers.iter().filter(|one| !one.controller_only && one.state != BrokerState::Leaving)
    }

    pub(crate) fn up(&self) -> BTreeSet<BrokerId> {
        self.brokers.iter().filter(|broker| broker.is_up()).map(|broker| broker.id).collect()
    }

    /// Whether both nodes are up, but one does not hear from the other.
    pub(crate) fn is_link_missing(&self, one: BrokerId, other: BrokerId) -> bool {
        let (Some(one), Some(other)) = (self.broker(one), self.broker(other)) else { return false };
        (one.is_up() && other.is_up())
            && (one.unheard_voters.contains(&other.id) || other.unheard_voters.contains(&one.id))
    }

    /// The pairs of these voters that have no link.
    pub(crate) fn missing_links(&self, voters: &[BrokerId]) -> Vec<(BrokerId, BrokerId)> {
        let pairs = voters.iter().flat_map(|one| voters.iter().map(move |other| (*one, *other)));
        pairs.filter(|(one, other)| one < other && self.is_link_missing(*one, *other)).collect()
    }

    /// Whether one of the `ready` voters could get the votes of a majority of `voter_count`.
    pub(crate) fn can_elect(&self, ready: &[BrokerId], voter_count: usize) -> bool {
        ready.iter().any(|candidate| {
            let votes = ready.iter().filter(|voter| !self.is_link_missing(*candidate, **voter));
            QuorumRule::majority_of(voter_count).is_met_by(votes.count())
        })
    }

    /// The rule that a partition with this many replicas has once it is settled.
    pub(crate) fn rule_for(&self, replicas: usize, min_insync: usize) -> QuorumRule {
        let rule = QuorumRule::majority_of(replicas);
        rule.with_witness(self.uses_witness && rule.allows_witness(min_insync))
    }

    /// The time since `at`, as far as this controller has observed it.
    pub(crate) fn elapsed(&self, at: Millis, now: Millis) -> Millis {
        now.saturating_sub(at.max(self.observed_since))
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Topic, &Partition)> {
        self.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
    }
}
