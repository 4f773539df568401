//! The health report that the CLI, the console and the metrics show. `health.rs` builds it.

use serde::{Deserialize, Serialize};

use crate::cluster::{BrokerId, BrokerState, Disk, Liveness, Millis};
use crate::plan::Blocker;
use crate::reason::ReasonKind;
use crate::settings::Mode;

/// The cluster's brokers, risks and moves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub mode: Mode,
    pub disk_limit_percent: u8,
    /// The responding broker knows no active controller.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub lacks_controller: bool,
    /// Partitions with an even number of replicas get a witness.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uses_witness: bool,
    /// The release that the nodes can return to, while an upgrade is not finalized.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollback_release: Option<String>,
    pub brokers: Vec<BrokerReport>,
    /// The brokers that were removed and have not joined again.
    pub removed_brokers: Vec<BrokerId>,
    /// The most severe first.
    pub risks: Vec<Risk>,
    /// At most 200 moves of visible topics, the stalled ones first.
    pub moves: Vec<MoveReport>,
    /// All moves under way, listed or not.
    pub moves_total: u64,
    pub moves_stalled: u64,
    /// What the moves under way still have to copy.
    pub bytes_left: u64,
    /// The time for those and the queued moves, if there is an estimate.
    pub time_left_ms: Option<Millis>,
    pub blockers: Vec<Blocker>,
    /// The damaged ranges of visible topics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damage: Vec<crate::integrity::DamagedRange>,
    /// The mirrors that still copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<MirrorReport>,
    /// Remarks on the Iceberg tables of visible topics, which fail no check.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub table_notes: Vec<String>,
}

/// A mirror's lag, which is `None` where it is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorReport {
    pub name: String,
    pub lag_records: Option<i64>,
    pub lag_seconds: Option<u64>,
}

/// One broker's state and load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerReport {
    pub id: BrokerId,
    pub rack: Option<String>,
    pub state: BrokerState,
    pub liveness: Liveness,
    /// It runs as a metadata voter, and has yet to register as a broker.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub joining: bool,
    /// `None` if it does not respond, or its release does not report one.
    pub version: Option<String>,
    pub voter: bool,
    pub controller: bool,
    /// It is a dedicated controller, and takes no replicas.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub controller_only: bool,
    pub cordoned: bool,
    /// Includes replicas that are moving in or out.
    pub replicas: u64,
    pub leaders: u64,
    /// The partitions that it leads although an active broker has a replica. Draining ends at 0.
    pub transferable_leaders: u64,
    pub replica_bytes: u64,
    pub disk: Option<Disk>,
    pub bytes_in_per_second: Option<u64>,
    pub bytes_out_per_second: Option<u64>,
    /// Both are `None` if it does not respond, or its release has no scrubber.
    pub scrub: Option<crate::integrity::ScrubStatus>,
    pub damaged_ranges: Option<u64>,
}

/// How urgent a risk is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something has failed.
    Error,
    /// One failure would cause an outage or lose data.
    Warning,
    /// A choice of the operator that is worth knowing.
    Info,
    #[default]
    #[serde(other)]
    Unknown,
}

/// Declares [`RiskKind`] from one list, so that JSON and metric labels cannot differ.
macro_rules! risk_kinds {
    ($($kind:ident = $name:literal,)*) => {
        /// The kind of a risk. Its name is stable.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(Serialize, Deserialize)]
        pub enum RiskKind {
            $(#[serde(rename = $name)] $kind,)*
            #[default]
            #[serde(other, rename = "unknown")]
            Unknown,
        }

        impl RiskKind {
            /// Every kind that this release reports.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            /// The name in JSON and metric labels.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                    Self::Unknown => "unknown",
                }
            }
        }
    };
}

risk_kinds! {
    BrokerAbsent = "broker_absent",
    Offline = "offline",
    WritesRefused = "writes_refused",
    RecordsSetAside = "records_set_aside",
    DamagedRecords = "damaged_records",
    OneCurrentCopy = "one_current_copy",
    UnderReplicated = "under_replicated",
    OneReplica = "one_replica",
    TwoReplicas = "two_replicas",
    MinInsyncReplicas = "min_insync_replicas",
    RackMajority = "rack_majority",
    FewVoters = "few_voters",
    VoterUnavailable = "voter_unavailable",
    VotersDisconnected = "voters_disconnected",
    VoterRackMajority = "voter_rack_majority",
    WitnessNeedsVoter = "witness_needs_voter",
    WitnessOff = "witness_off",
    ListsOnlyItself = "lists_only_itself",
    ReleaseTooOld = "release_too_old",
    MissingAuthorizer = "missing_authorizer",
    MissingRack = "missing_rack",
    DiskFilling = "disk_filling",
    DiskFault = "disk_fault",
    DiskSaturated = "disk_saturated",
    SlowBroker = "slow_broker",
    OutdatedDisk = "outdated_disk",
    DuplicateNode = "duplicate_node",
    ScrubOverdue = "scrub_overdue",
    StaleBackup = "stale_backup",
    RetentionPaused = "retention_paused",
    UnreadableState = "unreadable_state",
    LongMaintenance = "long_maintenance",
    BrokerDrained = "broker_drained",
    MoveStalled = "move_stalled",
    BalancingBlocked = "balancing_blocked",
    BalancingOff = "balancing_off",
    TaskFailing = "task_failing",
    MirrorFailed = "mirror_failed",
    MirrorError = "mirror_error",
    MirrorLagUnknown = "mirror_lag_unknown",
    MirrorNearRetention = "mirror_near_retention",
    MirrorLagging = "mirror_lagging",
    MirrorPaused = "mirror_paused",
    TableFailing = "table_failing",
    TableUnknown = "table_unknown",
    TableLagging = "table_lagging",
    TableGap = "table_gap",
}

/// A risk and its fix. Each kind lists ten topics; one more entry sums up the others and the hidden ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Risk {
    pub kind: RiskKind,
    pub severity: Severity,
    /// Such as `cluster`, `controller`, `broker 3`, `topic orders` or `12 other topics`.
    pub subject: String,
    pub broker: Option<BrokerId>,
    pub topic: Option<String>,
    /// The topics that this entry sums up, without the hidden ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_topics: Vec<String>,
    /// The task of a [`RiskKind::TaskFailing`], such as `remote_read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// How many partitions it affects; 0 if it is not about partitions.
    pub partitions: u64,
    /// A broker has not reported in time, so the partitions of a [`RiskKind::WritesRefused`] may be working.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
    pub message: String,
    /// What to do, in words.
    pub advice: String,
    /// The command for `advice`, quoted for a shell, without connection flags. `None` only in the report
    /// of an earlier release.
    pub command: Option<String>,
}

impl Report {
    /// The risks as the command line and the console show them. The one-replica risks of a single broker are
    /// merged, because every topic has one and they share their fix.
    #[must_use]
    pub fn merged_risks(&self) -> Vec<Risk> {
        let (same, mut merged): (Vec<Risk>, Vec<Risk>) =
            self.risks.iter().cloned().partition(|risk| {
                risk.kind == RiskKind::OneReplica && risk.severity == Severity::Info
            });
        // The entry that sums up the unlisted topics has another fix.
        let Some(listed) = same.iter().find(|risk| risk.topic.is_some()) else {
            return self.risks.clone();
        };
        let all = Risk {
            subject: "all topics".to_owned(),
            topic: None,
            partitions: same.iter().map(|risk| risk.partitions).sum(),
            message: "one replica: offline without the broker, lost with its disk".to_owned(),
            ..listed.clone()
        };
        // The most severe risks stay first.
        let at = merged.iter().take_while(|risk| risk.severity != Severity::Info).count();
        merged.insert(at, all);
        merged
    }
}

impl Risk {
    /// Whether it makes the cluster unhealthy: a partition lacks a replica, refuses clients, or has lost
    /// records without an operator's consent; or a mirror or an Iceberg table is not known to work; or
    /// a task that clients depend on keeps failing; or a controller could not work if it were elected; or
    /// a part of the metadata is ignored.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        match self.kind {
            RiskKind::Offline
            | RiskKind::WritesRefused
            | RiskKind::DamagedRecords
            | RiskKind::OutdatedDisk
            | RiskKind::ReleaseTooOld
            | RiskKind::UnreadableState
            | RiskKind::UnderReplicated
            | RiskKind::MirrorFailed
            | RiskKind::MirrorError
            | RiskKind::MirrorLagUnknown
            | RiskKind::TableFailing
            | RiskKind::TableUnknown => true,
            RiskKind::RecordsSetAside | RiskKind::TaskFailing => self.severity == Severity::Error,
            _ => false,
        }
    }
}

/// A reassignment under way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveReport {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<BrokerId>,
    pub to: Vec<BrokerId>,
    /// `None` for a person's reassignment.
    pub kind: Option<ReasonKind>,
    pub reason: String,
    pub size_bytes: Option<u64>,
    pub copied_bytes: u64,
    pub time_left_ms: Option<Millis>,
    /// Why it makes no progress.
    pub stalled: Option<String>,
}
