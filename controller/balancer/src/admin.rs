//! The requests that the CLI and the console send to the balancer or to the cluster, and their responses.
//!
//! They travel as JSON in a tagged field of DescribeCluster, to any broker. Apache Kafka and earlier releases
//! ignore the field, so a response without it means that nothing was done. Every request may be repeated.
//! They have no API key of their own, so that ApiVersions stays as Kafka's.

use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::RawValue;

use crate::cluster::BrokerId;
use crate::may_stop::StopVerdict;
use crate::plan::Plan;
use crate::report::Report;

pub const TAG: i32 = ottla_protocol::extensions::BALANCER_QUERY.tag();

/// An operator's request for the balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Request {
    Report,
    MayStop {
        broker: BrokerId,
    },
    /// Plans the moves that balance the cluster.
    Preview(Rebalance),
    /// Plans them and starts them, in any mode.
    Apply(Rebalance),
    /// Starts maintenance.
    Drain {
        broker: BrokerId,
    },
    /// Ends maintenance or cancels a removal.
    Resume {
        broker: BrokerId,
    },
    /// Checks a removal as `Remove` does, and plans the moves off these brokers.
    PreviewRemoval {
        brokers: Vec<BrokerId>,
    },
    /// Starts to remove all of these brokers, or none.
    Remove {
        brokers: Vec<BrokerId>,
        /// Whether an id that never joined is skipped instead of refused.
        #[serde(default)]
        if_exists: bool,
    },
    /// Lets the balancer move partitions that a person placed. No topic, or no partitions, means all.
    Unpin {
        topic: Option<String>,
        partitions: Vec<i32>,
    },
    /// A [`ClusterRequest`], or a request of a later release.
    #[serde(other)]
    Unknown,
}

/// An operator's request that is not about balancing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ClusterRequest {
    /// Asks what an unclean election of these partitions, by topic and index, would do.
    PreviewUncleanElection { partitions: Vec<(String, i32)> },
    /// Starts a pass of a broker's scrubber.
    Scrub { broker: BrokerId },
    /// Has a broker give up a damaged range that it reports with exactly these offsets.
    AcceptLoss {
        broker: BrokerId,
        topic: String,
        partition: i32,
        from: i64,
        to: i64,
        /// If false, it only takes the batches of a replica that has given up a part of the range.
        may_lose: bool,
    },
    /// Has a broker compact its replicas now.
    Compact(Compaction),
    /// Asks how far that has come. A broker forgets a compaction that nobody asks about.
    CompactionProgress(Compaction),
    /// Finalizes the controller's release, if every node runs it.
    FinalizeUpgrade { dry_run: bool },
    /// A request of a later release.
    #[serde(other)]
    Unknown,
}

/// What a broker receives. Both kinds share the tagged field, and only `type` tells them apart.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum AnyRequest {
    Balancer(Request),
    Cluster(ClusterRequest),
}

/// A derived implementation would take a malformed request of one kind for an unknown one of the other.
impl<'de> Deserialize<'de> for AnyRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        let request = match serde_json::from_str(json) {
            Ok(Request::Unknown) => serde_json::from_str(json).map(Self::Cluster),
            result => result.map(Self::Balancer),
        };
        request.map_err(de::Error::custom)
    }
}

impl AnyRequest {
    /// Whether the permission to describe the cluster is enough. Other requests need that to alter it.
    #[must_use]
    pub const fn is_read_only(&self) -> bool {
        use ClusterRequest::{CompactionProgress, PreviewUncleanElection};
        use Request::{MayStop, Preview, PreviewRemoval, Report};
        matches!(
            self,
            Self::Balancer(Report | MayStop { .. } | Preview(_) | PreviewRemoval { .. })
                | Self::Cluster(CompactionProgress(_) | PreviewUncleanElection { .. })
        )
    }
}

/// The scope of a rebalance that an operator asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebalance {
    /// Empty means all.
    pub topics: Vec<String>,
    /// These brokers end up without replicas.
    pub exclude_brokers: Vec<BrokerId>,
    /// Whether partitions that a person placed may move too. They stay pinned.
    pub include_pinned: bool,
    /// These brokers count as active, because the caller ends their maintenance before it applies the plan.
    pub resumed_brokers: Vec<BrokerId>,
    /// Keeps only this many steps, the most urgent ones.
    pub max_moves: Option<usize>,
}

/// A compaction of one topic's replicas on one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// Chosen by the caller, so that a repeated request starts nothing new.
    pub id: u64,
    pub broker: BrokerId,
    pub topic: String,
    /// Each partition, with the offset below which all records are to be compacted.
    pub ends: Vec<(i32, i64)>,
}

/// How far one replica's compaction has come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum CompactionState {
    Waiting {
        awaited: String,
    },
    Done {
        bytes_before: u64,
        bytes_after: u64,
    },
    Failed {
        cause: String,
    },
    /// The broker does not have the request, as after a restart.
    #[serde(other)]
    Unknown,
}

/// The response to [`AnyRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Response {
    Report(Report),
    MayStop(StopVerdict),
    /// The steps that were planned or started, and the number of others, whose topics the caller may not see.
    Plan {
        plan: Plan,
        hidden: usize,
    },
    Done,
    /// The brokers are leaving, except those that are not, or no longer, registered.
    Removing {
        not_registered: Vec<BrokerId>,
    },
    Unpinned {
        partitions: usize,
    },
    /// The new leader and the loss of each requested partition, in order; `None` where they are unknown.
    UncleanElection {
        previews: Vec<Option<String>>,
        /// Whether `None` means that the partition needs no election. Earlier releases do not check that.
        #[serde(default)]
        is_complete: bool,
    },
    /// The state of each requested partition, in order.
    Compaction {
        states: Vec<CompactionState>,
    },
    /// The finalized release before and after the request.
    Finalized {
        from: String,
        to: String,
    },
    /// A Kafka error code, and a message with the cause and the fix.
    Refused {
        code: i16,
        message: String,
    },
    /// The controller or a running broker has a release that does not know the request. Nothing was done.
    #[serde(other)]
    Unsupported,
}
