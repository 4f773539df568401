//! Asks the leaders how far a local replica that lost entries must catch up before it votes again.
//!
//! Otherwise it would wait for the next election, which needs its vote if the leader has failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Offset, PartitionId, Uuid};
use ottla_replication::peer::ControlError;
use ottla_replication::raft::journal::EntryPosition;
use ottla_replication::raft::{Group, GroupId};

use super::METADATA_GROUP;
use crate::request_handler::control_error;
use crate::{Cluster, LAST_ENTRY};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Topic ids and partitions.
type Request = Vec<(u128, i32)>;
/// For each of them that the node leads: the last entry's term, index and end offset.
type Response = Vec<Option<(u64, u64, i64)>>;

/// A replica that cannot vote. The target is valid only for this instance.
struct Waiting {
    group: Arc<Group>,
    target: Option<EntryPosition>,
}

fn find(cluster: &Cluster, id: GroupId) -> Option<Arc<Group>> {
    if id == METADATA_GROUP { Some(Arc::clone(&cluster.metadata)) } else { cluster.groups.get(&id) }
}

/// Handles another broker's query.
pub(crate) fn serve(cluster: &Cluster, body: &[u8]) -> Result<Bytes, ControlError> {
    let request: Request = serde_json::from_slice(body)
        .map_err(|error| control_error(ErrorCode::InvalidRequest, error.to_string()))?;
    let last_entry = |(topic, partition)| {
        let id = GroupId { topic: Uuid::from_u128(topic), partition: PartitionId(partition) };
        let last = find(cluster, id)?.last_entry_as_leader()?;
        Some((last.term, last.index, last.end.get()))
    };
    let response: Response = request.into_iter().map(last_entry).collect();
    Ok(serde_json::to_vec(&response).unwrap_or_default().into())
}

/// Runs until the broker stops, and sleeps while every replica may vote.
pub async fn run(cluster: Arc<Cluster>, clock: Clock, mut stopping: StopSignal) {
    let mut waiting: BTreeMap<GroupId, Waiting> = BTreeMap::new();
    loop {
        let mut before = std::mem::take(&mut waiting);
        let groups = cluster.groups.all().into_iter().chain([Arc::clone(&cluster.metadata)]);
        for group in groups.filter(|group| !group.may_vote()) {
            let known = before.remove(&group.id()).filter(|one| Arc::ptr_eq(&one.group, &group));
            waiting.insert(group.id(), known.unwrap_or(Waiting { group, target: None }));
        }
        drop(before);
        let round = async {
            if waiting.is_empty() {
                return cluster.groups.started_without_vote.notified().await;
            }
            query_targets(&cluster, &mut waiting).await;
            for Waiting { group, target } in waiting.values() {
                if let Some(Err(error)) = target.map(|target| group.regain_vote(target)) {
                    tracing::debug!(group = %group.id(), %error, "the replica cannot vote yet");
                }
            }
            clock.sleep_until(clock.now().mono.plus(POLL_INTERVAL)).await;
        };
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = round => {}
        }
    }
}

/// A target is kept for its term, because under load a follower may never reach the newest one.
async fn query_targets(cluster: &Cluster, waiting: &mut BTreeMap<GroupId, Waiting>) {
    let mut by_leader: BTreeMap<NodeId, (Request, Vec<&mut Waiting>)> = BTreeMap::new();
    for (id, one) in waiting {
        let leadership = one.group.leadership();
        let term = u64::try_from(leadership.epoch.get()).ok();
        if let Some(leader) = leadership.leader
            && one.target.map(|target| target.term) != term
        {
            let (request, askers) = by_leader.entry(leader.node).or_default();
            request.push((id.topic.as_u128(), id.partition.get()));
            askers.push(one);
        }
    }
    for (leader, (request, askers)) in by_leader {
        let body = Bytes::from(serde_json::to_vec(&request).unwrap_or_default());
        let reply = cluster.peers.call_unless_down(leader, LAST_ENTRY, body, QUERY_TIMEOUT).await;
        let response = reply.ok().and_then(|body| serde_json::from_slice::<Response>(&body).ok());
        for (one, last) in askers.into_iter().zip(response.unwrap_or_default()) {
            one.target =
                last.map(|(term, index, end)| EntryPosition { index, term, end: Offset(end) });
        }
    }
}
