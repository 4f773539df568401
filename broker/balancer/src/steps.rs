//! Carries out the steps of a plan, and logs each with its reason.
//!
//! A step that fails or is outdated is dropped; a later plan has it again if it is still needed.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_balancer::{Action, ReasonKind, Step};
use ottla_broker_cluster::Cluster;
use ottla_broker_cluster::groups::{LeaderTransfer, request_transfers};
use ottla_broker_cluster::voters::{AckWhen, VoterAddition};
use ottla_coordinator::metadata::{
    ApplyPlan, BalancerMove, MetadataImage, PlannedChange, VoterKey,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId};
use ottla_replication::peer::AddressBook;
use ottla_replication::raft::{GroupId, ReplicaId};

use crate::{Balancer, planner_time};

// The planner admits as many moves as the throttle can serve.
const _: () =
    assert!(ottla_balancer::MOVE_RATE_MIN == ottla_broker_cluster::throttle::MOVE_RATE_MIN);

/// The most changes in one batch of the metadata log, and the most transfers in one round.
const BATCH_MAX: usize = 1_000;
/// Further steps of one batch are counted by reason.
const LINES_MAX: usize = 20;
const VOTER_TIMEOUT: Duration = Duration::from_secs(2);

/// The partition that a step changes.
pub(crate) fn group_of(image: &MetadataImage, step: &Step) -> Option<GroupId> {
    let (topic, index) = step.action.partition()?;
    Some(GroupId { topic: image.topic(topic)?.id, partition: PartitionId(index) })
}

/// The steps that change assignments, each with its change for the controller.
fn changes(image: &MetadataImage, steps: &[Step]) -> Vec<(Step, PlannedChange)> {
    let mut pins = BTreeMap::new();
    let change = |step: &Step| {
        let start = match &step.action {
            Action::Move { to, .. } | Action::Reorder { to, .. } => Some(BalancerMove {
                target: to.clone(),
                reason: serde_json::to_string(&step.reason).ok()?,
                is_repair: step.reason.kind.is_repair(),
            }),
            Action::Cancel { .. } => None,
            _ => return None,
        };
        let GroupId { topic, partition } = group_of(image, step)?;
        let partition_epoch = image.topic_by_id(topic)?.partition(partition)?.partition_epoch;
        let pinned = pins.entry(topic).or_insert_with(|| image.pinned_partitions(topic));
        let was_pinned = pinned.contains(&partition);
        Some((step.clone(), PlannedChange { topic, partition, partition_epoch, was_pinned, start }))
    };
    steps.iter().filter_map(change).collect()
}

fn log_step(Step { action, reason }: &Step) {
    match action {
        Action::Move { topic, partition, from, to, bytes } => {
            tracing::info!(%topic, partition, ?from, ?to, bytes, %reason, "moving a partition");
        }
        Action::Reorder { topic, partition, to, .. } => {
            tracing::info!(%topic, partition, ?to, %reason, "changed a preferred leader");
        }
        Action::Cancel { topic, partition } => {
            tracing::info!(%topic, partition, %reason, "cancelled a move");
        }
        _ => {}
    }
}

fn log_steps(steps: &[Step]) {
    steps.iter().take(LINES_MAX).for_each(log_step);
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for step in steps.iter().skip(LINES_MAX) {
        *counts.entry(step.reason.to_string()).or_default() += 1;
    }
    for (reason, partitions) in counts {
        tracing::info!(partitions, %reason, "changed more assignments");
    }
}

fn voter_key(replica: ReplicaId) -> VoterKey {
    VoterKey { node: replica.node, directory: replica.directory }
}

impl Balancer {
    /// Starts and cancels the moves that were planned for `image`. Returns the steps that took effect.
    pub(crate) async fn reassign(
        &self,
        image: &MetadataImage,
        steps: &[Step],
    ) -> Result<Vec<Step>, ErrorCode> {
        let (all, mut applied) = (changes(image, steps), Vec::new());
        for batch in all.chunks(BATCH_MAX) {
            let changes = batch.iter().map(|(_, change)| change.clone()).collect();
            let results = self.parts.metadata.submit(ApplyPlan { changes }).await?;
            if let Some(error) = results.iter().find_map(|result| result.as_ref().err()) {
                tracing::warn!(%error, "the controller rejected a planned move");
            }
            let mut history = self.history.lock().await;
            let mut done = Vec::new();
            for ((step, change), result) in batch.iter().zip(results) {
                if matches!(result, Ok(true)) {
                    let id = GroupId { topic: change.topic, partition: change.partition };
                    history.record_move(id, planner_time(&self.parts.clock));
                    done.push(step.clone());
                }
            }
            log_steps(&done);
            applied.append(&mut done);
        }
        Ok(applied)
    }

    /// Carries out the plan's leadership transfers. Returns whether any succeeded.
    pub(crate) async fn transfer_leaders(&self, cluster: &Cluster, steps: &[Step]) -> bool {
        if self.parts.config.get().broker.node.leader_rebalance.is_none() {
            return false;
        }
        let image = self.parts.metadata.image();
        let transfer = |step: &Step| {
            let Action::TransferLeader { to, partition, .. } = step.action else { return None };
            // A broker in maintenance or with a full disk gives up its leaderships by itself.
            let is_useful = step.reason.kind != ReasonKind::Maintenance
                && !image.has_full_disk(NodeId(to))
                && !image.is_in_maintenance(NodeId(to));
            let topic = group_of(&image, step)?.topic.as_u128();
            is_useful.then_some(LeaderTransfer { topic, partition, to })
        };
        let transfers = steps.iter().filter_map(transfer).take(BATCH_MAX).collect();
        let results = request_transfers(cluster, transfers, "automatic balancing").await;
        results.iter().any(|(_, code)| *code == ErrorCode::None.code())
    }

    /// Carries out a step if it changes the metadata voters. Returns whether they changed.
    pub(crate) async fn change_voter(&self, cluster: &Cluster, step: &Step) -> bool {
        let (broker, result) = match step.action {
            Action::AddVoter { broker } => {
                let Some(addition) = voter_addition(cluster, NodeId(broker)) else { return false };
                (broker, self.parts.voters.add(addition).await)
            }
            Action::RemoveVoter { broker } => {
                let voter =
                    cluster.metadata.membership().voter_ids().find(|voter| voter.node.0 == broker);
                let Some(voter) = voter else { return false };
                (broker, self.parts.voters.remove(voter_key(voter), None).await)
            }
            _ => return false,
        };
        let reason = step.reason;
        let change = if matches!(step.action, Action::AddVoter { .. }) { "add" } else { "remove" };
        match &result {
            Ok(()) => tracing::info!(change, broker, %reason, "changed the metadata voters"),
            Err(error) => {
                tracing::warn!(change, broker, %reason, %error,
                    "cannot change the metadata voters yet")
            }
        }
        result.is_ok()
    }
}

/// The request that gives a vote to the node's replica of the metadata log.
fn voter_addition(cluster: &Cluster, node: NodeId) -> Option<VoterAddition> {
    let is_current = |learner: &ReplicaId| {
        learner.node == node && cluster.peers.has_directory(node, learner.directory) == Some(true)
    };
    let learner = cluster.metadata.membership().non_write_voter_ids().find(is_current)?;
    Some(VoterAddition {
        key: voter_key(learner),
        cluster_id: None,
        listeners: vec![("CONTROLLER".to_owned(), cluster.addresses.address(node)?)],
        timeout: VOTER_TIMEOUT,
        ack: AckWhen::Committed,
    })
}
