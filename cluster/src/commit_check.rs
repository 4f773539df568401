//! Asks partition leaders whether they have the records that a removed replica knew as committed.
//!
//! It compares leader epochs, as OffsetForLeaderEpoch does. The caller decides what follows.
//!
//! Invariant: a broker that is still a member of the group gets no answer, because its metadata may be old.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_coordinator::metadata::MetadataImage;
use ottla_protocol::model::{LeaderEpoch, NodeId, TopicPartition};
use ottla_replication::peer::ControlError;
use ottla_replication::raft::GroupId;
use ottla_replication::raft::journal::EntryPosition;
use serde::{Deserialize, Serialize};

use crate::json_call::JsonCall;
use crate::replica_reports::{PartitionRef, group_of};
use crate::{COMMIT_CHECK, Cluster};

/// For each point, whether the leader has its records, or `None` if it cannot say.
const CALL: JsonCall<Vec<CommitPoint>, Vec<Option<bool>>> = JsonCall::new(COMMIT_CHECK);
const TIMEOUT: Duration = Duration::from_secs(3);

/// The records before `end` were committed, and none is from a later epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommitPoint {
    partition: PartitionRef,
    epoch: i32,
    end: i64,
    /// Whom to ask if no leader is announced, as for a partition without a Raft group.
    #[serde(skip)]
    sole_replica: Option<NodeId>,
}

impl CommitPoint {
    pub(crate) fn new(id: GroupId, committed: Option<EntryPosition>, replicas: &[NodeId]) -> Self {
        let sole_replica = replicas.first().copied().filter(|_| replicas.len() == 1);
        let (term, end) = committed.map_or((0, 0), |point| (point.term, point.end.get()));
        let epoch = i32::try_from(term).unwrap_or(i32::MAX);
        Self { partition: (id.topic.as_u128(), id.partition.get()), epoch, end, sole_replica }
    }

    pub(crate) fn group(&self) -> GroupId {
        group_of(self.partition)
    }

    /// A partition keeps the group that a move gave it. So a log that leads without one never got the moved
    /// records: the metadata has lost the move.
    fn leads_without_group(&self, cluster: &Cluster, image: &MetadataImage) -> Option<bool> {
        let GroupId { topic, partition } = self.group();
        let name = TopicPartition { topic: image.topic_by_id(topic)?.name.clone(), partition };
        let local = cluster.groups.replicas()?.partition(&name)?;
        Some(local.topic_id() == topic && !local.is_replicated() && local.is_leader())
    }

    /// `None` unless this broker leads the partition, without a replica on `from`.
    fn is_in_local_log(
        &self,
        cluster: &Cluster,
        image: &MetadataImage,
        from: NodeId,
    ) -> Option<bool> {
        if self.leads_without_group(cluster, image) == Some(true) {
            return Some(false);
        }
        let group = cluster.groups.get(&self.group())?;
        let (leadership, epoch) = (group.leadership(), LeaderEpoch(self.epoch));
        if !leadership.leads_here || group.membership().nodes().any(|(id, _)| id.node == from) {
            return None;
        }
        let end = group.partition().try_inspect(|log, _| match log.epoch_end_offset(epoch) {
            (LeaderEpoch::NONE, _) => log.log_end(),
            (_, end) => end,
        });
        Some(leadership.epoch >= epoch && end.ok()?.get() >= self.end)
    }
}

/// Handles another broker's query.
pub(crate) fn serve(
    cluster: &Cluster,
    image: &MetadataImage,
    from: NodeId,
    body: &[u8],
) -> Result<Bytes, ControlError> {
    let points = CALL.request(body)?;
    let answers = points.iter().map(|point| point.is_in_local_log(cluster, image, from));
    Ok(CALL.respond(&answers.collect()))
}

/// The points whose leader has answered, each with whether it has the records.
pub(crate) async fn ask_leaders(
    cluster: &Cluster,
    points: Vec<CommitPoint>,
) -> Vec<(CommitPoint, bool)> {
    let mut by_leader: BTreeMap<NodeId, Vec<CommitPoint>> = BTreeMap::new();
    for point in points {
        let claim = cluster.peers.leaderships().leader(&point.group());
        if let Some(leader) = claim.map(|claim| claim.leader).or(point.sole_replica) {
            by_leader.entry(leader).or_default().push(point);
        }
    }
    by_leader.remove(&cluster.me);
    let calls = by_leader.into_iter().map(|(leader, points)| async move {
        let answers = CALL.send(&cluster.peers, leader, &points, TIMEOUT).await.ok()?;
        Some(points.into_iter().zip(answers))
    });
    let answers = join_all(calls).await.into_iter().flatten().flatten();
    answers.filter_map(|(point, answer)| Some((point, answer?))).collect()
}
