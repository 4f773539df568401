//! Why the balancer takes a step. A [`Reason`] is small enough to store with each move, and names no topic.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The rule behind a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReasonKind {
    VoterCount,
    ReplicationFactor,
    BrokerLost,
    Rack,
    DiskFull,
    BrokerLeaving,
    ReplicaCount,
    ReplicaBytes,
    LeaderCount,
    LeaderTraffic,
    PreferredLeader,
    Maintenance,
    /// Cancels a move whose new replica is on a broker that is down, leaving or drained.
    TargetUnavailable,
    /// Cancels a move whose new replica no longer fits.
    TargetFull,
    /// Cancels a move that makes no progress.
    Stalled,
    #[default]
    #[serde(other)]
    Unknown,
}

impl ReasonKind {
    /// Whether a move restores fault tolerance, and so gets bandwidth before the others.
    #[must_use]
    pub const fn is_repair(self) -> bool {
        matches!(self, Self::ReplicationFactor | Self::BrokerLost | Self::Rack | Self::DiskFull)
    }

    /// Whether a move may use a broker that an operator has drained, if there is no other: the partition
    /// would otherwise lack a replica.
    pub(crate) const fn may_use_drained(self) -> bool {
        matches!(self, Self::ReplicationFactor | Self::BrokerLost | Self::BrokerLeaving)
    }
}

/// Why a step is taken. `Display` gives the text for the operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reason {
    pub kind: ReasonKind,
    /// The broker that caused it.
    pub broker: Option<i32>,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let broker = self.broker.map_or_else(|| "a broker".to_owned(), |id| format!("broker {id}"));
        match self.kind {
            ReasonKind::VoterCount => {
                f.write_str("the metadata needs three voters, or five with five or more brokers")
            }
            ReasonKind::ReplicationFactor => f.write_str("the partition has too few replicas"),
            ReasonKind::BrokerLost => {
                write!(f, "{broker} or its disk was down for longer than ottla.balance.absent.ms")
            }
            ReasonKind::Rack => write!(f, "there is no majority without the rack of {broker}"),
            ReasonKind::DiskFull => {
                write!(f, "the disk of {broker} is above ottla.balance.disk.percent")
            }
            ReasonKind::BrokerLeaving => write!(f, "{broker} is being removed"),
            ReasonKind::ReplicaCount => write!(f, "{broker} has more replicas than others"),
            ReasonKind::ReplicaBytes => write!(f, "{broker} stores more bytes than others"),
            ReasonKind::LeaderCount => write!(f, "{broker} leads more partitions than others"),
            ReasonKind::LeaderTraffic => write!(f, "{broker} takes more writes than others"),
            ReasonKind::PreferredLeader => write!(f, "{broker} is the preferred leader"),
            ReasonKind::Maintenance => write!(f, "{broker} is in maintenance"),
            ReasonKind::TargetUnavailable => write!(f, "{broker} can no longer take the replica"),
            ReasonKind::TargetFull => write!(f, "{broker} has no disk space for the replica"),
            ReasonKind::Stalled => f.write_str("the move makes no progress"),
            ReasonKind::Unknown => f.write_str("started by the balancer"),
        }
    }
}
