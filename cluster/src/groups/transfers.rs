//! Leadership transfers between live replicas: on request, before shutdown, from a slow broker, and back to
//! preferred leaders.
//!
//! Defines the wire format of a transfer and executes it on the leader. It never starts an election without
//! the leader's consent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{MetadataImage, PartitionImage};
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, Uuid};
use ottla_replication::fitness::Fitness;
use ottla_replication::leader_step::Step;
use ottla_replication::peer::{ControlError, GroupRpc};
use ottla_replication::raft::{Group, GroupId};
use serde::{Deserialize, Serialize};

use crate::json_call::JsonCall;
use crate::leaders::{Leaders, is_replica_offline};
use crate::{Cluster, TRANSFER};

/// The timeout for all transfers of one call, or of a shutdown.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Added to the shutdown timeout for each led partition: several times the duration of a transfer.
const TIMEOUT_PER_PARTITION: Duration = Duration::from_millis(10);
/// The minimum and maximum number of concurrent transfers.
const CONCURRENCY_RANGE: (usize, usize) = (2, 16);
/// One concurrent transfer is allowed per this many partitions to transfer.
const PARTITIONS_PER_SLOT: usize = 200;
/// How many passes a shutdown makes over the groups that this node leads.
const ROUNDS: usize = 3;
/// How long a stopping broker waits for its successors' claims, which end the need for its own.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(2);
/// The clients of a slow broker wait anyway, and most of a transfer's time there is spent waiting too.
const SLOW_CONCURRENCY: usize = 64;
/// The pause between two passes of a slow broker. It may win an election, or a replica may catch up.
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait of the periodic rebalance for a broker that has failed once.
const REBALANCE_WAIT_MAX: Duration = Duration::from_secs(30);

/// A request to transfer a partition's leadership to a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct LeaderTransfer {
    pub topic: u128,
    pub partition: i32,
    pub to: i32,
}

/// A transfer and its Kafka error code.
pub type TransferResult = (LeaderTransfer, i16);

const CALL: JsonCall<Vec<LeaderTransfer>, Vec<TransferResult>> = JsonCall::new(TRANSFER);

impl LeaderTransfer {
    fn group(&self) -> GroupId {
        GroupId { topic: Uuid::from_u128(self.topic), partition: PartitionId(self.partition) }
    }
}

/// Handles another broker's request to transfer groups that this node leads.
pub(crate) async fn serve_transfer(cluster: &Cluster, body: &[u8]) -> Result<Bytes, ControlError> {
    Ok(CALL.respond(&execute(cluster, CALL.request(body)?).await))
}

/// How many of `all` transfers run concurrently. A transfer blocks appends to its partition and slows down
/// everything that the two brokers lead, so the number is low unless a shutdown would take too long.
fn concurrency(all: usize) -> usize {
    let (min, max) = CONCURRENCY_RANGE;
    (all / PARTITIONS_PER_SLOT).clamp(min, max)
}

async fn execute(cluster: &Cluster, transfers: Vec<LeaderTransfer>) -> Vec<TransferResult> {
    let one = |transfer: LeaderTransfer| async move {
        (transfer, transfer_one(cluster, transfer).await.code())
    };
    let limit = concurrency(transfers.len());
    stream::iter(transfers).map(one).buffered(limit).collect().await
}

async fn transfer_one(cluster: &Cluster, transfer: LeaderTransfer) -> ErrorCode {
    let Some(group) = cluster.groups.get(&transfer.group()) else {
        return ErrorCode::NotLeaderOrFollower;
    };
    let to = NodeId(transfer.to);
    if to == group.replica().node {
        return ErrorCode::ElectionNotNeeded;
    }
    let Some(replica) = group.transfer_target(|node| node == to) else {
        return ErrorCode::PreferredLeaderNotAvailable;
    };
    match group.transfer_leadership(replica).await {
        Ok(()) => ErrorCode::None,
        Err(error) => {
            tracing::debug!(group = %group.id(), %error, "leadership stays");
            ErrorCode::PreferredLeaderNotAvailable
        }
    }
}

/// Requests each transfer from the partition's leader. Returns one result per transfer, and logs one line
/// with the `reason` if any leader moved.
pub async fn request_transfers(
    cluster: &Cluster,
    transfers: Vec<LeaderTransfer>,
    reason: &str,
) -> Vec<TransferResult> {
    let mut by_leader: BTreeMap<NodeId, Vec<LeaderTransfer>> = BTreeMap::new();
    let mut results = Vec::new();
    for transfer in transfers {
        match cluster.leadership(&transfer.group()) {
            Some(claim) => by_leader.entry(claim.leader).or_default().push(transfer),
            None => results.push((transfer, ErrorCode::PreferredLeaderNotAvailable.code())),
        }
    }
    let calls = by_leader.into_iter().map(|(leader, transfers)| async move {
        if leader == cluster.me {
            return execute(cluster, transfers).await;
        }
        let response = CALL.send_and_wait(&cluster.peers, leader, &transfers, TIMEOUT).await;
        response.unwrap_or_else(|_| {
            let failed = ErrorCode::RequestTimedOut.code();
            transfers.into_iter().map(|transfer| (transfer, failed)).collect()
        })
    });
    results.extend(join_all(calls).await.into_iter().flatten());
    let partitions = results.iter().filter(|(_, code)| *code == ErrorCode::None.code()).count();
    if partitions > 0 {
        tracing::info!(partitions, reason, "transferred leadership");
    }
    results
}

/// Transfers all leaderships before shutdown. The metadata log is last, so that there is a controller
/// meanwhile. Leaderships that remain after the timeout end when the broker stops.
pub async fn transfer_all(cluster: &Cluster, metadata: &MetadataService, clock: &Clock) {
    cluster.peers.stop_campaigning();
    let (began, led) = (clock.now().mono, cluster.groups.led());
    let slack = led.iter().chain([&cluster.metadata]).map(|group| group.transfer_slack()).max();
    let (led, slack) = (led.len(), slack.unwrap_or_default());
    let leaving = async {
        // Another stopping broker may transfer a group here before it learns of this shutdown. The next round
        // passes that group on.
        for _round in 0..ROUNDS {
            let led = cluster.groups.led();
            let leave = |group| transfer_away(cluster, metadata, group);
            // On slow brokers transfers mostly wait for flushes, which concurrent ones share.
            let limit = if slack.is_zero() { concurrency(led.len()) } else { SLOW_CONCURRENCY };
            stream::iter(&led).for_each_concurrent(limit, leave).await;
        }
        let took = clock.now().mono.since(began);
        let kept = cluster.groups.led().len();
        if led > kept {
            tracing::info!(partitions = led - kept, ?took, "moved leadership to other brokers");
        }
        if kept > 0 {
            tracing::info!(partitions = kept, "no other broker can take over leadership");
        }
        transfer_away(cluster, metadata, &cluster.metadata).await;
        let _timed_out =
            tokio::time::timeout(CLAIMS_TIMEOUT + slack, await_successors(cluster)).await;
    };
    let timeout =
        TIMEOUT + 2 * slack + TIMEOUT_PER_PARTITION * u32::try_from(led).unwrap_or(u32::MAX);
    if tokio::time::timeout(timeout, leaving).await.is_err() {
        let left = cluster.groups.led().len();
        tracing::warn!(partitions = left, "timed out moving leadership to other brokers");
    }
}

/// Completes once each partition that this node has handed over has its new leader's claim.
async fn await_successors(cluster: &Cluster) {
    let table = cluster.peers.leaderships();
    let (mut claims, mut groups) = (table.subscribe(), cluster.groups.all());
    let is_waiting = |group: &Arc<Group>| {
        group.is_handing_over()
            && table
                .with_claim(&group.id(), |claim| claim.is_some_and(|it| it.leader == cluster.me))
    };
    loop {
        while groups.pop_if(|group| !is_waiting(group)).is_some() {}
        if groups.is_empty() || claims.changed().await.is_err() {
            return;
        }
    }
}

/// Whether the replica on `node` can take over a group's leadership.
fn may_take_over(cluster: &Cluster, image: &MetadataImage, id: GroupId, node: NodeId) -> bool {
    cluster.peers.is_connected(node)
        && cluster.peers.may_elect(id, node)
        // A controller-only node is not registered as a broker, and does not announce its shutdown.
        && image.broker(node).is_none_or(|broker| broker.is_active())
        && !is_replica_offline(image, id, node)
}

/// Transfers one group's leadership, trying the next candidate if a transfer fails.
async fn transfer_away(cluster: &Cluster, metadata: &MetadataService, group: &Arc<Group>) {
    let mut failed = Vec::new();
    while group.leadership().leader == Some(group.replica()) {
        let image = metadata.image();
        let eligible =
            |node| may_take_over(cluster, &image, group.id(), node) && !failed.contains(&node);
        let in_service = |node| eligible(node) && !image.is_in_maintenance(node);
        let is_fit = |node| !cluster.peers.fitness(node, Duration::ZERO).is_impaired();
        let successor = group
            .transfer_target(|node| in_service(node) && is_fit(node))
            .or_else(|| group.transfer_target(in_service))
            .or_else(|| group.transfer_target(eligible));
        let Some(successor) = successor else { return };
        if let Err(error) = group.transfer_leadership(successor).await {
            tracing::debug!(group = %group.id(), %successor, %error, "leadership stays");
            failed.push(successor.node);
        }
    }
}

/// Gives this node's leaderships to faster ones for as long as it is slow, until the broker stops.
pub async fn leave_while_slow(
    cluster: Arc<Cluster>,
    metadata: Arc<MetadataService>,
    mut stopping: StopSignal,
) {
    let mut slow = cluster.peers.slow_changes();
    let passes = async {
        while slow.wait_for(Option::is_some).await.is_ok() {
            let mut led = cluster.groups.led();
            // Last, because a new controller begins with a burst of work.
            led.push(Arc::clone(&cluster.metadata));
            let leave = |group| leave_to_faster(&cluster, &metadata, group);
            stream::iter(&led).for_each_concurrent(SLOW_CONCURRENCY, leave).await;
            tokio::time::sleep(SLOW_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = stopping.stopped() => {}
        () = Box::pin(passes) => {}
    }
}

async fn leave_to_faster(cluster: &Cluster, metadata: &MetadataService, group: &Arc<Group>) {
    let id = group.id();
    for has_failed in [false, true] {
        let (image, epoch) = (metadata.image(), group.leadership().epoch);
        let eligible = |node| {
            may_take_over(cluster, &image, id, node)
                && !image.is_in_maintenance(node)
                && !image.has_full_disk(node)
        };
        match cluster.peers.step_while_slow((&id, &**group), &eligible, has_failed) {
            (Step::Transfer, faster) => {
                let Some(to) = group.transfer_target(|node| faster.contains(&node)) else { return };
                if group.transfer_leadership(to).await.is_ok() || group.is_handing_over() {
                    return;
                }
            }
            (Step::Resign, _) => return group.take_step(Step::Resign, epoch),
            _ => return,
        }
    }
}

/// Transfers one group's leadership before its local instance is paused.
pub(crate) async fn transfer_leadership(
    cluster: &Cluster,
    metadata: &MetadataService,
    id: &GroupId,
) {
    let Some(group) = cluster.groups.get(id) else { return };
    transfer_away(cluster, metadata, &group).await;
}

/// The transfer that gives a partition to its preferred leader, if that is needed and possible.
#[must_use]
pub fn preferred_transfer(
    leaders: &Leaders,
    image: &MetadataImage,
    id: GroupId,
    state: &PartitionImage,
) -> Option<LeaderTransfer> {
    let preferred = state.preferred_leader()?;
    let view = leaders.view(id.topic, id.partition, state);
    let is_due = view.leader != Some(preferred)
        && !state.is_reassigning()
        && view.isr.contains(&preferred)
        && image.is_active(preferred)
        && !image.has_full_disk(preferred)
        && !image.is_in_maintenance(preferred)
        && leaders.may_take_leaders(preferred);
    let (topic, partition) = (id.topic.as_u128(), id.partition.get());
    is_due.then_some(LeaderTransfer { topic, partition, to: preferred.0 })
}

/// Periodically transfers the partitions that this node leads back to their preferred leaders.
pub async fn rebalance_leaders(
    cluster: Arc<Cluster>,
    leaders: Arc<Leaders>,
    clock: Clock,
    interval: Duration,
    mut stopping: StopSignal,
) {
    while stopping.pause(&clock, interval).await.is_continue() {
        let image = leaders.image();
        let mut transfers = Vec::new();
        for group in cluster.groups.led() {
            let id = group.id();
            let state = image.topic_by_id(id.topic).and_then(|topic| topic.partition(id.partition));
            let is_due = |node: NodeId| {
                node != cluster.me
                    && cluster.peers.fitness(node, interval.min(REBALANCE_WAIT_MAX))
                        == Fitness::Good
            };
            if let Some(state) = state.filter(|state| state.preferred_leader().is_some_and(is_due))
            {
                transfers.extend(preferred_transfer(&leaders, &image, id, state));
            }
        }
        if !transfers.is_empty() {
            tracing::info!(
                partitions = transfers.len(),
                "transferring leadership back to preferred replicas"
            );
            execute(&cluster, transfers).await;
        }
    }
}
