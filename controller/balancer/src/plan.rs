//! The planner's output: the steps to take, and what keeps it from taking others.

use serde::{Deserialize, Serialize};

use crate::cluster::{BrokerId, Millis};
use crate::reason::Reason;

/// The next steps, the most urgent first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
    /// At most one for each partition and, except in a preview, one voter change.
    pub steps: Vec<Step>,
    pub blockers: Vec<Blocker>,
}

/// An action with its reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub action: Action,
    pub reason: Reason,
}

/// A change to the cluster. The caller drops one whose `from` is no longer the partition's assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Action {
    AddVoter {
        broker: BrokerId,
    },
    /// May name the active controller.
    RemoveVoter {
        broker: BrokerId,
    },
    /// Starts a reassignment, which copies `bytes` to each new replica.
    Move {
        topic: String,
        partition: i32,
        from: Vec<BrokerId>,
        to: Vec<BrokerId>,
        bytes: u64,
    },
    /// Cancels a reassignment that the balancer started.
    Cancel {
        topic: String,
        partition: i32,
    },
    /// Changes the preferred leader: `to` has the same brokers as `from`. A later plan transfers leadership.
    Reorder {
        topic: String,
        partition: i32,
        from: Vec<BrokerId>,
        to: Vec<BrokerId>,
    },
    /// Transfers leadership to a replica that is active, up and in sync. The assignment stays.
    TransferLeader {
        topic: String,
        partition: i32,
        to: BrokerId,
    },
    /// An action of a later release. The planner never returns it.
    #[serde(other)]
    Unknown,
}

impl Action {
    /// The topic and partition that it changes.
    #[must_use]
    pub fn partition(&self) -> Option<(&str, i32)> {
        match self {
            Self::Move { topic, partition, .. }
            | Self::Cancel { topic, partition }
            | Self::Reorder { topic, partition, .. }
            | Self::TransferLeader { topic, partition, .. } => Some((topic, *partition)),
            Self::AddVoter { .. } | Self::RemoveVoter { .. } | Self::Unknown => None,
        }
    }
}

/// Why work has not started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlockerKind {
    /// A broker or the controller changed a moment ago.
    Settling,
    /// Sizes, disks or ISRs have not been reported yet.
    MissingData,
    /// A broker is down or unreachable, and may return.
    BrokerAway,
    /// A broker whose disk hangs still leads the partitions, or is the controller.
    DiskHangs,
    /// Every broker has more work than it can do, or those that an election needs have.
    Overloaded,
    /// A preferred leader is slow or overloaded, or has failed a moment ago.
    UnfitLeader,
    Maintenance,
    /// A rack or a third of the brokers is away.
    Outage,
    /// Only some brokers have a rack.
    PartialRacks,
    /// Other moves have to finish first.
    Queued,
    /// A person's reassignment has to finish first.
    ManualReassignment,
    /// A person's reassignments have drained the broker that would get replicas or leaders.
    ManualDrain,
    NoMajority,
    /// The brokers of a majority run but elect no leader, for example because one has an empty disk.
    NoLeader,
    TooFewBrokers,
    /// No broker has the disk space, or is below its partition limit.
    NoRoom,
    /// A broker keeps fewer replicas than others, because it is near its disk or partition limit.
    NearDiskLimit,
    /// Moving a replica would put a majority into one rack.
    TooFewRacks,
    #[default]
    #[serde(other)]
    Unknown,
}

impl BlockerKind {
    /// Whether waiting alone does not end it.
    #[must_use]
    pub const fn needs_operator(self) -> bool {
        matches!(
            self,
            Self::Outage
                | Self::PartialRacks
                | Self::NoMajority
                | Self::NoLeader
                | Self::TooFewBrokers
                | Self::NoRoom
                | Self::TooFewRacks
        )
    }
}

/// Work that is waiting or blocked. The planner names no topic in it, so every caller may see it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Blocker {
    pub kind: BlockerKind,
    /// The broker that is waited for, or whose replicas or vote cannot move.
    pub broker: Option<BrokerId>,
    /// How many partitions wait; 0 if it is not about particular ones.
    pub partitions: u64,
    /// What waits, why, and what to do.
    pub message: String,
    /// The time until it ends by itself, if known.
    pub remaining_ms: Option<Millis>,
}
