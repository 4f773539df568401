//! Finds out when a local replica that may have lost entries can vote again.
//!
//! It asks the leader how far the replica must catch up. Without a leader it compares the voters' logs, so
//! that the replica can help to elect the latest one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_balancer::{Voter, VoterProblem};
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, PartitionImage};
use ottla_planted_bugs::PlantedBug;
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{NodeId, Offset, PartitionId, Uuid};
use ottla_replication::peer::ControlError;
use ottla_replication::raft::journal::EntryPosition;
use ottla_replication::raft::{EntryId, Group, GroupId, ReplicaId};

use super::METADATA_GROUP;
use crate::controller_client::ControllerClient;
use crate::json_call::JsonCall;
use crate::replica_reports::{self, PartitionRef, Reports, group_of, state_of};
use crate::{Cluster, LAST_ENTRY};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Topic ids and partitions.
type Request = Vec<(u128, i32)>;
/// For each of them that the node leads: the last entry's term, index and end offset.
type Response = Vec<Option<(u64, u64, i64)>>;
const CALL: JsonCall<Request, Response> = JsonCall::new(LAST_ENTRY);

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
    let last_entry = |(topic, partition)| {
        let id = GroupId { topic: Uuid::from_u128(topic), partition: PartitionId(partition) };
        let last = find(cluster, id)?.last_entry_as_leader()?;
        Some((last.term, last.index, last.end.get()))
    };
    Ok(CALL.respond(&CALL.request(body)?.into_iter().map(last_entry).collect()))
}

/// Runs until the broker stops, and sleeps while every replica may vote.
pub fn run(
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    client: Arc<ControllerClient>,
    clock: Clock,
    mut stopping: StopSignal,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut waiting: BTreeMap<GroupId, Waiting> = BTreeMap::new();
        loop {
            let mut before = std::mem::take(&mut waiting);
            let groups = cluster.groups.all().into_iter().chain([Arc::clone(&cluster.metadata)]);
            for group in groups.filter(|group| !group.may_vote()) {
                let known =
                    before.remove(&group.id()).filter(|one| Arc::ptr_eq(&one.group, &group));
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
                compare_logs(&cluster, &client, &metadata.image(), &waiting).await;
                clock.sleep_until(clock.now().mono.plus(POLL_INTERVAL)).await;
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => return,
                () = round => {}
            }
        }
    })
}

/// Repeated while there is no leader, because the latest log can be lost as well.
async fn compare_logs(
    cluster: &Cluster,
    client: &ControllerClient,
    image: &MetadataImage,
    waiting: &BTreeMap<GroupId, Waiting>,
) {
    let leaderless = waiting.keys().filter(|id| cluster.peers.leaderships().leader(id).is_none());
    let keys: Vec<_> = leaderless.map(|id| (id.topic.as_u128(), id.partition.get())).collect();
    let mut all = replica_reports::query(cluster, image, &keys, BTreeSet::new()).await;
    let best = |key: PartitionRef, reports: &Reports| {
        let (Waiting { group, .. }, state) =
            waiting.get(&group_of(key)).zip(state_of(image, key))?;
        let uploaded = group.partition().remote_state().map(|remote| remote.uploaded);
        let latest_suffices = (group.lost_unsynced_entries()
            && has_uploads(uploaded, reports, state))
            || group.acknowledged_at_start().is_some_and(|last| survives(last, reports, state));
        Some((group, best_surviving(reports, state, group.leader_before_loss(), latest_suffices)?))
    };
    all.retain(|key, reports| {
        best(*key, reports).map(|(group, best)| group.on_logs_compared(best)).is_none()
    });
    // The current state of a witness costs a metadata write, so it is read only if it is likely to help.
    replica_reports::add_witnesses_from(image, &mut all);
    all.retain(|key, reports| best(*key, reports).is_some());
    all.values_mut().for_each(|reports| reports.witness = None);
    replica_reports::add_witnesses(client, &mut all).await;
    for (group, best) in all.iter().filter_map(|(key, reports)| best(*key, reports)) {
        group.on_logs_compared(best);
    }
}

/// Whether the latest log has the uploaded records. They were synced, so no power loss explains their lack.
/// A longer log of an earlier term does not count, because it has other records at their offsets.
fn has_uploads(uploaded: Option<Offset>, reports: &Reports, state: &PartitionImage) -> bool {
    uploaded.is_none_or(|end| reports.best(state).is_some_and(|(_, one)| one.log_end >= end.get()))
}

/// Whether all voters run, and one has a log that reaches `last`.
fn survives(last: EntryPosition, reports: &Reports, state: &PartitionImage) -> bool {
    reports.quorum(state).voters().all(Voter::can_follow)
        && reports.running(state).any(|(_, other)| {
            other.last >= Some((last.term, last.index)) && other.log_end >= last.end.get()
        })
}

/// The last entry of the best voter, if electing it needs no operator's consent: it has every committed
/// record, or no voter can have more and `latest_suffices`.
fn best_surviving(
    reports: &Reports,
    state: &PartitionImage,
    last_leader: Option<ReplicaId>,
    latest_suffices: bool,
) -> Option<EntryId> {
    let mut quorum = reports.quorum(state);
    quorum.witness.take_if(|_| PlantedBug::ComparisonIgnoresWitness.is_active());
    let voters = || {
        reports.running(state).filter(|(node, _)| {
            quorum.voters().any(|voter| voter.broker == node.0 && voter.can_follow())
        })
    };
    let has_last_leader = voters().any(|(node, replica)| {
        let id = replica
            .keys
            .as_ref()
            .map(|(key, _)| ReplicaId { node, directory: Uuid::from_u128(*key) });
        replica.is_complete && id.is_some() && id == last_leader
    });
    let all_responded = quorum.voters().all(|voter| voter.problem <= Some(VoterProblem::LogLost));
    let best = voters().filter_map(|(_, replica)| replica.last).max();
    let end = voters().map(|(_, replica)| replica.log_end).max();
    // A new replica that has no vote yet can hold the last copy. Only an unclean election can choose it.
    let runs = |node: &NodeId| reports.running(state).any(|(running, _)| running == *node);
    let is_latest = state.adding.iter().all(runs)
        && reports
            .running(state)
            .all(|(_, other)| other.last <= best || Some(other.log_end) <= end);
    best.filter(|_| {
        has_last_leader
            || quorum.has_all_commits()
            || (latest_suffices && all_responded && is_latest)
    })
}

/// A target is kept for its term, because under load a follower may never reach the newest one.
async fn query_targets(cluster: &Cluster, waiting: &mut BTreeMap<GroupId, Waiting>) {
    let mut by_leader: BTreeMap<NodeId, (Request, Vec<&mut Waiting>)> = BTreeMap::new();
    for (id, one) in waiting {
        let leadership = one.group.leadership();
        let term = u64::try_from(leadership.epoch.get()).ok();
        if leadership.leads_here {
            // An old copy was elected after a comparison, and knows no term that it has to pass.
            one.target = one.group.last_entry_as_leader();
        } else if let Some(leader) = leadership.leader
            && one.target.map(|target| target.term) != term
        {
            let (request, askers) = by_leader.entry(leader.node).or_default();
            request.push((id.topic.as_u128(), id.partition.get()));
            askers.push(one);
        }
    }
    for (leader, (request, askers)) in by_leader {
        let response = CALL.send(&cluster.peers, leader, &request, QUERY_TIMEOUT).await;
        for (one, last) in askers.into_iter().zip(response.unwrap_or_default()) {
            one.target =
                last.map(|(term, index, end)| EntryPosition { index, term, end: Offset(end) });
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_quorum::witness::{WitnessState, end_of_term};

    use super::*;
    use crate::groups::tests::image;
    use crate::replica_reports::{NodeReport, ReplicaReport};

    /// The reports of voters 0, 1 and so on, each with its last index and whether it has lost nothing.
    fn reports(logs: &[(u64, bool)]) -> Reports {
        let report = |(node, &(index, is_complete)): (u8, _)| {
            let replica = ReplicaReport {
                last: Some((1, index)),
                is_complete,
                voters: vec![0, 1, 2],
                keys: Some((node.into(), vec![0, 1, 2])),
                ..ReplicaReport::default()
            };
            (NodeId(node.into()), NodeReport { replica: Some(replica), ..NodeReport::default() })
        };
        Reports { nodes: (0..).zip(logs).map(report).collect(), witness: None }
    }

    #[test]
    fn a_log_is_elected_without_consent_only_if_no_better_one_can_exist() {
        let state = image(&[0, 1, 2], &[], 0);
        let best = |logs: &[_], leader: u8, is_page_cache| {
            let leader = ReplicaId {
                node: NodeId(leader.into()),
                directory: Uuid::from_u128(leader.into()),
            };
            best_surviving(&reports(logs), &state, Some(leader), is_page_cache)
                .map(|(_, index)| index)
        };
        assert_eq!(best(&[(5, false), (7, true)], 2, true), None, "the absent voter may have more");
        assert_eq!(best(&[(5, false), (7, true)], 1, false), Some(7), "the leader has everything");
        let all_lost = [(5, false), (9, false), (7, false)];
        assert_eq!(best(&all_lost, 1, true), Some(9));
        assert_eq!(best(&all_lost, 1, false), None, "synced records may be missing");
        let moving = PartitionImage { adding: vec![NodeId(3)], ..image(&[0, 1, 2, 3], &[], 0) };
        let found = best_surviving(&reports(&all_lost), &moving, None, true);
        assert_eq!(found, None, "the absent new replica may have more");
    }

    #[test]
    fn a_power_loss_does_not_explain_missing_uploads() {
        let mut reports = reports(&[(5, false), (7, true)]);
        reports.nodes.get_mut(&NodeId(1)).unwrap().replica.as_mut().unwrap().log_end = 70;
        reports.nodes.get_mut(&NodeId(0)).unwrap().replica.as_mut().unwrap().log_end = 100;
        let has =
            |end: Option<i64>| has_uploads(end.map(Offset), &reports, &image(&[0, 1], &[], 0));
        assert_eq!([None, Some(70), Some(71)].map(has), [true, true, false]);
    }

    #[test]
    fn a_stale_log_is_not_elected_after_the_holder_has_lost_entries() {
        let best = |floor| {
            let mut reports = reports(&[(5, false), (7, true)]);
            for replica in reports.nodes.values_mut().filter_map(|node| node.replica.as_mut()) {
                replica.voters.pop();
                replica.keys.as_mut().unwrap().1.pop();
                replica.witness_sets = vec![true];
                replica.has_usable_witness = true;
            }
            reports.witness = Some(WitnessState { floor, ..WitnessState::default() });
            best_surviving(&reports, &image(&[0, 1], &[], 0), None, false)
        };
        assert_eq!(best((1, 7)), Some((1, 7)));
        assert_eq!(best(end_of_term(1)), None);
        let _bug = PlantedBug::ComparisonIgnoresWitness.activate();
        assert_eq!(best(end_of_term(1)), Some((1, 7)));
    }
}
