//! Moving leadership between living replicas.
//!
//! Owns: what a move is on the wire, carrying it out where the leader is, handing over before a stop, and
//! going back to preferred replicas. Never: an election without a leader's consent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream;
use ottla_broker_metadata::service::MetadataService;
use ottla_platform::clock::Clock;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, Uuid};
use ottla_replication::peer::ControlError;
use ottla_replication::raft::{Group, GroupId};
use serde::{Deserialize, Serialize};

use crate::edge::refused;
use crate::leaders::Leaders;
use crate::{Cluster, MOVE};

/// For all moves of one call, and for all of a stop.
const WITHIN: Duration = Duration::from_secs(10);
/// A stop may take so much longer for each partition that is led: several times what one takes.
const LONGER_FOR_EACH: Duration = Duration::from_millis(10);
/// Leaderships that are handed over side by side, at least and at most.
const SIDE_BY_SIDE: (usize, usize) = (2, 16);
/// One more for so many that are to be handed over.
const ONE_MORE_FOR: usize = 200;
/// Looks at what is led here, before a stop.
const ROUNDS: usize = 3;

/// A partition whose leadership shall go to a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Move {
    pub topic: u128,
    pub partition: i32,
    pub to: i32,
}

/// What became of it: a code of Kafka's.
pub type MoveResult = (Move, i16);

impl Move {
    fn group(&self) -> GroupId {
        GroupId { topic: Uuid::from_u128(self.topic), partition: PartitionId(self.partition) }
    }
}

/// Moves that another broker asks for, of groups that are led here.
pub(crate) async fn serve(cluster: &Cluster, body: &[u8]) -> Result<Bytes, ControlError> {
    let moves: Vec<Move> = serde_json::from_slice(body)
        .map_err(|error| refused(ErrorCode::InvalidRequest, error.to_string()))?;
    let results = carry_out(cluster, moves).await;
    Ok(serde_json::to_vec(&results).unwrap_or_default().into())
}

/// How many of `all` move at once. While one moves nothing is appended to it, and everything that is led here
/// or there is slower; so few do, unless there are so many that a stop would take too long.
fn side_by_side(all: usize) -> usize {
    let (least, most) = SIDE_BY_SIDE;
    (all / ONE_MORE_FOR).clamp(least, most)
}

async fn carry_out(cluster: &Cluster, moves: Vec<Move>) -> Vec<MoveResult> {
    let one = |of: Move| async move { (of, move_one(cluster, of).await.code()) };
    let at_once = side_by_side(moves.len());
    stream::iter(moves).map(one).buffered(at_once).collect().await
}

async fn move_one(cluster: &Cluster, of: Move) -> ErrorCode {
    let Some(group) = cluster.groups.get(&of.group()) else {
        return ErrorCode::NotLeaderOrFollower;
    };
    let to = NodeId(of.to);
    if to == group.replica().node {
        return ErrorCode::ElectionNotNeeded;
    }
    let Some(replica) = group.heir(|node| node == to) else {
        return ErrorCode::PreferredLeaderNotAvailable;
    };
    match group.transfer(replica).await {
        Ok(()) => ErrorCode::None,
        Err(error) => {
            tracing::debug!(group = %group.id(), %error, "leadership stays");
            ErrorCode::PreferredLeaderNotAvailable
        }
    }
}

/// Asks each partition's leader to hand over; one result for each move.
pub async fn request_moves(cluster: &Cluster, moves: Vec<Move>) -> Vec<MoveResult> {
    let mut by_leader: BTreeMap<NodeId, Vec<Move>> = BTreeMap::new();
    let mut results = Vec::new();
    for of in moves {
        match cluster.leadership(&of.group()) {
            Some(claim) => by_leader.entry(claim.leader).or_default().push(of),
            None => results.push((of, ErrorCode::PreferredLeaderNotAvailable.code())),
        }
    }
    let asked = by_leader.into_iter().map(|(leader, moves)| async move {
        if leader == cluster.me {
            return carry_out(cluster, moves).await;
        }
        let body = Bytes::from(serde_json::to_vec(&moves).unwrap_or_default());
        let answer = cluster.peers.call(leader, MOVE, body, WITHIN).await.ok();
        answer.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_else(|| {
            let failed = ErrorCode::RequestTimedOut.code();
            moves.into_iter().map(|of| (of, failed)).collect()
        })
    });
    results.extend(join_all(asked).await.into_iter().flatten());
    results
}

/// Hands over everything that is led here, before the broker stops: the metadata last, so that there is a
/// controller meanwhile. It takes some time at most, and what is led still ends with the broker.
pub async fn leave_all(cluster: &Cluster, metadata: &MetadataService, clock: &Clock) {
    cluster.peers.retire();
    let (began, led) = (clock.now().mono, cluster.groups.led().len());
    let leaving = async {
        // What a broker that stops as well had given to this one before it knew goes on with the next round.
        for _round in 0..ROUNDS {
            let led = cluster.groups.led();
            let leave = |group| leave(cluster, metadata, group);
            stream::iter(&led).for_each_concurrent(side_by_side(led.len()), leave).await;
        }
        let took = clock.now().mono.since(began);
        let kept = cluster.groups.led().len();
        if led > kept {
            tracing::info!(partitions = led - kept, ?took, "moved leadership to other brokers");
        }
        if kept > 0 {
            tracing::info!(partitions = kept, "no other broker can take over leadership");
        }
        leave(cluster, metadata, &cluster.metadata).await;
    };
    let within = WITHIN + LONGER_FOR_EACH * u32::try_from(led).unwrap_or(u32::MAX);
    if tokio::time::timeout(within, leaving).await.is_err() {
        let left = cluster.groups.led().len();
        tracing::warn!(partitions = left, "timed out moving leadership to other brokers");
    }
}

/// Hands over one group, to another heir where the first one does not do.
async fn leave(cluster: &Cluster, metadata: &MetadataService, group: &Arc<Group>) {
    let mut refused = Vec::new();
    while group.leadership().leader == Some(group.replica()) {
        let image = metadata.image();
        // A node that only votes on the metadata is no broker, and says nothing of leaving.
        let stays = |node| image.broker(node).is_none_or(|broker| broker.is_active());
        let fit =
            |node| cluster.peers.is_connected(node) && stays(node) && !refused.contains(&node);
        let Some(heir) = group.heir(fit) else { return };
        if let Err(error) = group.transfer(heir).await {
            tracing::debug!(group = %group.id(), %heir, %error, "leadership stays");
            refused.push(heir.node);
        }
    }
}

/// Hands one group over, before its instance here stops for a moment.
pub(crate) async fn hand_over(cluster: &Cluster, metadata: &MetadataService, id: &GroupId) {
    let Some(group) = cluster.groups.get(id) else { return };
    leave(cluster, metadata, &group).await;
}

/// Gives leadership of what is led here back to preferred replicas, every `every`.
pub async fn prefer(
    cluster: Arc<Cluster>,
    leaders: Arc<Leaders>,
    clock: Clock,
    every: Duration,
    mut stopping: Stopping,
) {
    while stopping.pause(&clock, every).await.is_continue() {
        let image = leaders.image();
        let mut moves = Vec::new();
        for group in cluster.groups.led() {
            let id = group.id();
            let topic = image.topic_by_id(id.topic);
            let Some(state) = topic.and_then(|topic| topic.partition(id.partition)) else {
                continue;
            };
            let Some(preferred) = state.preferred_leader() else { continue };
            let now = leaders.view(id.topic, id.partition, state);
            let fit = image.is_active(preferred)
                && now.isr.contains(&preferred)
                && !image.has_full_disk(preferred);
            if fit && preferred != cluster.me && !state.is_reassigning() {
                let (topic, partition) = (id.topic.as_u128(), id.partition.get());
                moves.push(Move { topic, partition, to: preferred.0 });
            }
        }
        if !moves.is_empty() {
            tracing::info!(partitions = moves.len(), "leadership goes back to preferred replicas");
            carry_out(&cluster, moves).await;
        }
    }
}
