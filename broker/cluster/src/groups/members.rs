//! Who belongs to the groups that are led here.
//!
//! Owns: the way from the members a group has to those the metadata wants: let new replicas in, wait until
//! they have everything, make them vote, let old ones go, tell the controller. Never: decides what is
//! wanted (the metadata) or what comes next ([`steps`]). Invariant: one change of a group at a time; groups
//! do not wait for each other.

mod steps;

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, PartitionImage, TopicImage};
use ottla_platform::clock::Clock;
use ottla_platform::stop::Stopping;
use ottla_protocol::model::{MonoTime, Offset, PartitionId};
use ottla_replication::raft::{Group, GroupError, GroupId, Removed, ReplicaId};

use self::steps::{Members, Step, has_its_members, next_step};
use crate::Cluster;
use crate::command::Order;
use crate::groups::METADATA_GROUP;
use crate::orders::Orders;
use crate::voters;

/// Between two looks while something is under way, and otherwise.
const BUSY_EVERY: Duration = Duration::from_millis(100);
const IDLE_EVERY: Duration = Duration::from_secs(1);
/// A replica that had everything this recently may vote.
const CAUGHT_UP_WITHIN: Duration = Duration::from_millis(1_000);
const ORDER_WITHIN: Duration = Duration::from_secs(5);
/// For one step; a change of voters whose new ones have died meanwhile takes longer.
const STEP_WITHIN: Duration = Duration::from_secs(20);
/// Groups that are changed side by side.
const AT_ONCE: usize = 32;

/// Looks after the groups until the broker stops.
pub async fn run(
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    orders: Arc<Orders>,
    clock: Clock,
    mut stopping: Stopping,
) {
    let mut under_way = UnderWay::default();
    loop {
        let busy = look(&cluster, &metadata.image(), &orders, &mut under_way);
        let pause = if busy { BUSY_EVERY } else { IDLE_EVERY };
        let mut resting = std::pin::pin!(stopping.pause(&clock, pause));
        loop {
            tokio::select! {
                biased;
                flow = &mut resting => match flow {
                    ControlFlow::Break(()) => return,
                    ControlFlow::Continue(()) => break,
                },
                () = under_way.advance() => {}
            }
        }
    }
}

/// Steps of groups, side by side: one whose other replicas are away holds up no other.
#[derive(Default)]
struct UnderWay {
    /// The metadata's end and the count of the groups' changes when every group had its members.
    settled: Option<(Offset, u64)>,
    groups: BTreeSet<GroupId>,
    steps: FuturesUnordered<BoxFuture<'static, GroupId>>,
}

impl UnderWay {
    fn begin(&mut self, id: GroupId, step: impl Future<Output = ()> + Send + 'static) {
        self.groups.insert(id);
        self.steps.push(Box::pin(async move {
            // What a change that takes longer has begun is ended by another step.
            let _late = tokio::time::timeout(STEP_WITHIN, step).await;
            id
        }));
    }

    /// Carries the steps on until one has ended; for ever where there is none.
    async fn advance(&mut self) {
        match self.steps.next().await {
            Some(id) => {
                self.groups.remove(&id);
            }
            None => std::future::pending().await,
        }
    }
}

/// One look at every partition whose members differ from what is wanted; whether there was one.
fn look(
    cluster: &Cluster,
    image: &MetadataImage,
    orders: &Arc<Orders>,
    under_way: &mut UnderWay,
) -> bool {
    if !under_way.groups.contains(&METADATA_GROUP)
        && let Some(change) = voters::left_half_done(cluster)
    {
        under_way.begin(METADATA_GROUP, change);
    }
    if !under_way.groups.contains(&METADATA_GROUP)
        && let Some(change) = voters::replace_disk(cluster)
    {
        under_way.begin(METADATA_GROUP, change);
    }
    leave_full_disks(cluster, image, under_way);
    // Members change by steps of this task, and what is wanted by the metadata.
    let basis = Some((image.end(), cluster.groups.changes()));
    if under_way.settled == basis {
        return false;
    }
    let (mut busy, mut settled) = (false, true);
    for group in cluster.groups.led() {
        let id = group.id();
        if under_way.groups.contains(&id) || under_way.groups.len() >= AT_ONCE {
            busy = true;
            continue;
        }
        let Some(topic) = image.topic_by_id(id.topic) else { continue };
        let Some(state) = topic.partition(id.partition) else { continue };
        let voters = group.membership().voter_ids().collect();
        // Most groups most of the time; progress is not asked for.
        if !group.is_changing() && has_its_members(group.replica(), &voters, state) {
            continue;
        }
        let Some(step) = next_step(&members(&group, voters), state) else {
            settled = false;
            continue;
        };
        busy = true;
        if step == Step::Wait {
            continue;
        }
        let (orders, topic, state) = (Arc::clone(orders), Arc::clone(topic), state.clone());
        under_way.begin(id, async move {
            if let Err(error) = take(&orders, &group, (&topic, id.partition, &state), step).await {
                tracing::debug!(group = %id, %error, "its members stay as they are for now");
            }
        });
    }
    under_way.settled = basis.filter(|_| settled && !busy);
    busy
}

/// Moves leadership from a full disk to a broker that has space, so that producers can go on.
fn leave_full_disks(cluster: &Cluster, image: &MetadataImage, under_way: &mut UnderWay) {
    let Some(replicas) = cluster.groups.replicas().filter(|all| all.has_full_disk()) else {
        return;
    };
    // A controller of an earlier release records no full disks; leadership would go round in circles.
    if !image.has_full_disk(cluster.me) {
        return;
    }
    let has_space =
        |node| image.is_active(node) && cluster.hears(node) && !image.has_full_disk(node);
    for group in cluster.groups.led() {
        let id = group.id();
        if under_way.groups.len() < AT_ONCE
            && !under_way.groups.contains(&id)
            && replicas.is_on_full_disk(group.partition().name())
            && let Some(heir) = group.heir(has_space)
        {
            under_way.begin(id, async move {
                if let Err(error) = group.transfer(heir).await {
                    tracing::debug!(group = %id, %error, "leadership stays on the full disk");
                }
            });
        }
    }
}

/// The group as this replica, its leader, sees it.
fn members(group: &Group, voters: BTreeSet<ReplicaId>) -> Members {
    let (membership, now) = (group.membership(), group.now().mono);
    let recent = |at: MonoTime| now.since(at) < CAUGHT_UP_WITHIN;
    let followers = group.followers().into_iter();
    let caught_up = followers.filter(|of| of.caught_up.is_some_and(recent));
    Members {
        me: group.replica(),
        voters,
        changing: group.is_changing(),
        known: membership.nodes().map(|(id, _)| *id).collect(),
        caught_up: caught_up.map(|of| of.replica).collect(),
    }
}

async fn take(
    orders: &Orders,
    group: &Arc<Group>,
    (topic, partition, state): (&Arc<TopicImage>, PartitionId, &PartitionImage),
    step: Step,
) -> Result<(), GroupError> {
    match step {
        Step::Wait => Ok(()),
        Step::End => {
            tracing::info!(topic = %topic.name, %partition, "a change of voters is ended");
            group.end_change(Removed::Go).await
        }
        Step::LetIn(replica) => {
            tracing::info!(topic = %topic.name, %partition, %replica, "a replica is let in");
            group.add_learner(replica).await
        }
        Step::Vote(voters) => {
            tracing::info!(topic = %topic.name, %partition, voters = voters.len(), "new voters");
            group.change_voters(voters).await
        }
        Step::HandOver(to) => group.transfer(to).await,
        Step::Report => {
            let order = Order::Reassigned {
                topic: topic.name.to_string(),
                partition: partition.get(),
                partition_epoch: state.partition_epoch,
            };
            if let Err(code) = orders.order(&order, ORDER_WITHIN).await {
                tracing::debug!(%code, "the controller is not told yet");
            }
            Ok(())
        }
    }
}
