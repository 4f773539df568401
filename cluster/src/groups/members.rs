//! Reconciles the Raft membership of the groups that this node leads with the metadata.
//!
//! It adds new replicas as learners, waits until they have caught up, promotes them to voters, removes old
//! replicas and notifies the controller. The metadata sets the target, and [`steps`] picks the next step.
//!
//! Invariants: a group has one change at a time, and groups do not wait for each other. The controller
//! deletes replicas on a leader's report, so a leader reports only committed voters, and changes voters only
//! from metadata that is at least as new as its election.

mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, PartitionImage, TopicImage};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Offset};
use ottla_replication::raft::{Group, GroupError, GroupId, RemovedVoters, ReplicaId};

use self::steps::{Members, Step, WitnessFacts, is_reconciled, next_step};
use crate::Cluster;
use crate::command::ControllerCommand;
use crate::controller_client::ControllerClient;
use crate::groups::METADATA_GROUP;
use crate::leaders::is_replica_offline;
use crate::voters;

/// The interval between checks while a change is in progress, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// A replica that was caught up this recently may become a voter.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(1_000);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of one step. A voter change exceeds it if the new voters have died meanwhile.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// How many groups are changed concurrently.
const CONCURRENCY: usize = 32;
/// How many leaderships a broker in maintenance transfers concurrently. Each transfer pauses its partition.
const DRAIN_CONCURRENCY: usize = 16;

/// Reconciles the groups until the broker stops.
pub fn run(
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    client: Arc<ControllerClient>,
    clock: Clock,
    failures: TaskReporter,
    mut stopping: StopSignal,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut in_flight = InFlight::default();
        loop {
            let seen = metadata.image().end();
            let draining = transfer_for_maintenance(&cluster, &metadata.image(), &mut in_flight);
            // Groups start before the first image is published. Until then it may have old assignments.
            let busy = !metadata.is_loaded()
                || reconcile(&cluster, &metadata.image(), &client, &mut in_flight)
                || draining;
            in_flight.forget_unretried(&failures);
            let pause = if busy { BUSY_INTERVAL } else { IDLE_INTERVAL };
            let mut sleep = std::pin::pin!(stopping.pause(&clock, pause));
            loop {
                tokio::select! {
                    biased;
                    flow = &mut sleep => match flow {
                        ControlFlow::Break(()) => return,
                        ControlFlow::Continue(()) => break,
                    },
                    () = in_flight.advance(&failures) => {}
                    () = metadata.await_change_after(seen), if !busy => {
                        // Bounds the scans of all groups while the metadata keeps changing.
                        clock.sleep_until(clock.now().mono.plus(BUSY_INTERVAL)).await;
                        break;
                    }
                }
            }
        }
    })
}

/// The steps in progress. They run concurrently, so a group with unavailable replicas delays no other group.
#[derive(Default)]
struct InFlight {
    /// The metadata end offset and the groups' change count at which every group had its target members.
    settled: Option<(Offset, u64)>,
    groups: BTreeMap<GroupId, Subject>,
    steps: FuturesUnordered<BoxFuture<'static, Finished>>,
    /// The leaderships that began before the last sync with the controller.
    synced: BTreeMap<GroupId, LeaderEpoch>,
    is_syncing: bool,
}

enum Finished {
    Step(GroupId, Result<(), String>),
    /// The new value of [`InFlight::synced`], unless the controller did not respond.
    Sync(Option<BTreeMap<GroupId, LeaderEpoch>>),
}

impl InFlight {
    fn begin(
        &mut self,
        id: GroupId,
        subject: Subject,
        step: impl Future<Output = Result<(), GroupError>> + Send + 'static,
    ) {
        self.groups.insert(id, subject);
        self.steps.push(Box::pin(async move {
            let result = match tokio::time::timeout(STEP_TIMEOUT, step).await {
                Ok(result) => result.map_err(|error| error.to_string()),
                // A later step finishes the change.
                Err(_) => Err(format!("the change was not committed within {STEP_TIMEOUT:?}")),
            };
            Finished::Step(id, result)
        }));
    }

    fn begin_transfer(&mut self, group: Arc<Group>, target: ReplicaId) {
        let subject = Subject::partition(group.partition().name());
        self.begin(group.id(), subject, async move { group.transfer_leadership(target).await });
    }

    /// Each round retries the failed steps that are still needed, so the other failures are over.
    fn forget_unretried(&self, failures: &TaskReporter) {
        failures.retain(|subject| match subject {
            Subject::Broker => self.is_syncing,
            _ => self.groups.values().any(|running| running == subject),
        });
    }

    /// Catches up with the controller, once for all groups. With older metadata than its predecessor had, a
    /// leader could give votes to replicas whose deletion that predecessor has already allowed.
    fn begin_sync(&mut self, cluster: &Cluster, client: &Arc<ControllerClient>) {
        if std::mem::replace(&mut self.is_syncing, true) {
            return;
        }
        let led = cluster.groups.led().into_iter().map(|group| (group.id(), group.leadership()));
        let epochs =
            led.filter(|(_, one)| one.leads_here).map(|(id, one)| (id, one.epoch)).collect();
        let client = Arc::clone(client);
        self.steps.push(Box::pin(async move {
            Finished::Sync(client.sync_metadata().await.ok().map(|()| epochs))
        }));
    }

    /// Polls the steps until one completes. Never returns if there are none.
    async fn advance(&mut self, failures: &TaskReporter) {
        match self.steps.next().await {
            Some(Finished::Step(id, result)) => {
                if let Err(error) = &result {
                    tracing::debug!(group = %id, error, "cannot change the group's members or leader yet");
                }
                if let Some(subject) = self.groups.remove(&id) {
                    failures.record(&subject, &result);
                }
            }
            Some(Finished::Sync(epochs)) => {
                failures.record(&Subject::Broker, &epochs.as_ref().ok_or("no controller responds"));
                self.is_syncing = false;
                self.synced = epochs.unwrap_or_default();
            }
            None => std::future::pending().await,
        }
    }
}

/// Starts a step for each group whose members differ from the target. Returns whether there is such a group.
fn reconcile(
    cluster: &Cluster,
    image: &MetadataImage,
    client: &Arc<ControllerClient>,
    in_flight: &mut InFlight,
) -> bool {
    if !in_flight.groups.contains_key(&METADATA_GROUP)
        && let Some(change) = voters::finish_pending_change(cluster)
    {
        in_flight.begin(METADATA_GROUP, Subject::Other("the metadata log".to_owned()), change);
    }
    if !in_flight.groups.contains_key(&METADATA_GROUP)
        && let Some(change) = voters::replace_disk(cluster)
    {
        in_flight.begin(METADATA_GROUP, Subject::Other("the metadata log".to_owned()), change);
    }
    transfer_from_full_disks(cluster, image, in_flight);
    if !cluster.has_joined() {
        // A sole replica may turn out to be an old copy, which a move must not spread.
        return true;
    }
    // Only this task's steps change the members, and only the metadata changes the target.
    let basis = Some((image.end(), cluster.groups.changes()));
    if in_flight.settled == basis {
        return false;
    }
    let (mut busy, mut settled) = (false, true);
    let uses_witness = image.uses_witness();
    for group in cluster.groups.led() {
        let id = group.id();
        if in_flight.groups.contains_key(&id) || in_flight.groups.len() >= CONCURRENCY {
            busy = true;
            continue;
        }
        let Some(topic) = image.topic_by_id(id.topic) else { continue };
        let Some(state) = topic.partition(id.partition) else { continue };
        let (leadership, membership) = (group.leadership(), group.membership());
        let voters = BTreeSet::from_iter(membership.voter_ids());
        let witness = WitnessFacts {
            is_enabled: uses_witness,
            is_registered: image.witness(id.topic, id.partition).is_some(),
            is_voter: group.has_witness(),
        };
        // The common case, which avoids querying the followers' progress.
        if !group.is_joint()
            && witness.is_reconciled(voters.len(), state)
            && membership.non_write_voter_ids().next().is_none()
            && is_reconciled(group.replica(), &voters, state)
        {
            continue;
        }
        let Some(step) = next_step(&members(&group, voters, witness, image, state), state) else {
            settled = false;
            continue;
        };
        busy = true;
        if step == Step::Wait || !leadership.leads_here {
            continue;
        }
        let epoch = leadership.epoch;
        if matches!(step, Step::SetVoters(_)) && in_flight.synced.get(&id) != Some(&epoch) {
            in_flight.begin_sync(cluster, client);
            continue;
        }
        let (client, topic, state) = (Arc::clone(client), Arc::clone(topic), state.clone());
        in_flight.begin(id, Subject::partition(group.partition().name()), async move {
            execute_step(&client, &group, &topic, &state, epoch, step).await
        });
    }
    in_flight.settled = basis.filter(|_| settled && !busy);
    busy
}

/// A replica that is being removed would pass the leadership straight back.
fn may_take_over(image: &MetadataImage, id: GroupId, node: NodeId) -> bool {
    let state = image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition));
    !is_replica_offline(image, id, node)
        && state.is_some_and(|state| !state.removing.contains(&node))
}

/// While this broker is in maintenance, transfers each leadership that an in-sync replica can take. Returns
/// whether there is one. The broker still campaigns, because it may be the only one that can win.
fn transfer_for_maintenance(
    cluster: &Cluster,
    image: &MetadataImage,
    in_flight: &mut InFlight,
) -> bool {
    if !image.is_in_maintenance(cluster.me) {
        return false;
    }
    let mut draining = false;
    for group in cluster.groups.led() {
        let id = group.id();
        let isr = cluster.leadership(&id).map(|claim| claim.isr).unwrap_or_default();
        let may_lead = |node: NodeId| {
            isr.contains(&node)
                && may_take_over(image, id, node)
                && image.is_active(node)
                && !image.is_in_maintenance(node)
                && !image.has_full_disk(node)
        };
        let Some(target) = group.transfer_target(may_lead) else { continue };
        draining = true;
        if in_flight.groups.len() >= DRAIN_CONCURRENCY {
            break;
        }
        if !in_flight.groups.contains_key(&id) {
            in_flight.begin_transfer(group, target);
        }
    }
    draining
}

/// Moves leadership from a full disk to a broker that has space, so that producers can go on.
fn transfer_from_full_disks(cluster: &Cluster, image: &MetadataImage, in_flight: &mut InFlight) {
    let Some(replicas) = cluster.groups.replicas().filter(|all| all.has_full_disk()) else {
        return;
    };
    // A controller of an earlier release records no full disks; leadership would go round in circles.
    if !image.has_full_disk(cluster.me) {
        return;
    }
    let has_space = |node| {
        image.is_active(node)
            && cluster.is_alive(node)
            && !image.has_full_disk(node)
            && !image.is_in_maintenance(node)
    };
    for group in cluster.groups.led() {
        let id = group.id();
        let may_lead = |node| has_space(node) && may_take_over(image, id, node);
        if in_flight.groups.len() < CONCURRENCY
            && !in_flight.groups.contains_key(&id)
            && replicas.is_on_full_disk(group.partition().name())
            && let Some(target) = group.transfer_target(may_lead)
        {
            in_flight.begin_transfer(group, target);
        }
    }
}

/// The group's membership as this replica, its leader, sees it.
fn members(
    group: &Group,
    voters: BTreeSet<ReplicaId>,
    witness: WitnessFacts,
    image: &MetadataImage,
    state: &PartitionImage,
) -> Members {
    let (membership, now) = (group.membership(), group.now().mono);
    let recent = |at: MonoTime| now.since(at) < CAUGHT_UP_WITHIN;
    let followers = group.followers().into_iter();
    let caught_up = followers.filter(|follower| follower.caught_up.is_some_and(recent));
    Members {
        me: group.replica(),
        inactive: voters.iter().copied().filter(|voter| !image.is_active(voter.node)).collect(),
        voters,
        witness,
        changing: group.is_joint(),
        offline: image.offline_replicas(state),
        may_be_behind_store: group.partition().may_be_behind_store(),
        known: membership.nodes().map(|(id, _)| *id).collect(),
        caught_up: caught_up.map(|follower| follower.replica).collect(),
    }
}

async fn execute_step(
    client: &ControllerClient,
    group: &Arc<Group>,
    topic: &TopicImage,
    state: &PartitionImage,
    epoch: LeaderEpoch,
    step: Step,
) -> Result<(), GroupError> {
    let partition = group.id().partition;
    match step {
        Step::Wait => Ok(()),
        Step::FinishChange => {
            tracing::info!(topic = %topic.name, %partition, "finishing an interrupted voter change");
            group.finish_joint_change(RemovedVoters::Remove).await
        }
        Step::AddLearner(replica) => {
            tracing::info!(topic = %topic.name, %partition, %replica, "adding a replica as a learner");
            group.add_learner(replica).await
        }
        Step::SetVoters(voters) => {
            tracing::info!(topic = %topic.name, %partition, voters = voters.len(), "changing voters");
            group.change_voters_in(epoch, voters).await
        }
        Step::RegisterWitness => group.register_witness().await,
        Step::RemoveLearners(learners) => group.remove_learners(learners).await,
        Step::TransferLeadership(to) => group.transfer_leadership(to).await,
        Step::Report => {
            let voters = group.confirm_voters().await?;
            if voters.iter().any(|voter| state.removing.contains(&voter.node)) {
                return Ok(());
            }
            let command = ControllerCommand::Reassigned {
                topic_id: Some(topic.id.as_u128()),
                topic: topic.name.to_string(),
                partition: partition.get(),
                partition_epoch: state.partition_epoch,
            };
            client.submit(&command, COMMAND_TIMEOUT).await.map(drop).map_err(|code| {
                let text = format!("cannot report the completed reassignment: {code}");
                GroupError::Rejected(group.id(), text)
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_platform::clock::ManualClock;
    use ottla_platform::failures::{Task, TaskFailures};

    use super::*;

    #[tokio::test]
    async fn a_failing_step_is_reported_while_it_is_retried() {
        let clock = Arc::new(ManualClock::default());
        let all = TaskFailures::new(&(Arc::clone(&clock) as Clock));
        let (failures, mut in_flight) = (all.of(Task::ReplicaSets), InFlight::default());
        let subject = Subject::Topic("orders".into());
        for _ in 0..2 {
            let error = GroupError::Rejected(METADATA_GROUP, "no majority".to_owned());
            in_flight.begin(METADATA_GROUP, subject.clone(), async { Err(error) });
            in_flight.forget_unretried(failures);
            in_flight.advance(failures).await;
            clock.advance(Task::ReplicaSets.grace());
        }
        assert!(failures.failure(&subject).unwrap().cause.contains("no majority"));
        in_flight.forget_unretried(failures);
        assert!(!failures.has_failures());
    }
}
