//! What the active controller does beside deciding: it carries out orders of brokers, fences those that
//! fall silent, and lets new nodes follow its log.
//!
//! Owns: sessions of brokers while this node is the controller. Never: a rule of a command.
//! Invariant: sessions begin anew with each term, so that nobody is fenced for silence towards another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{
    AllocateProducerIds, AssignDirectories, BrokerRecord, BrokerSessions, BrokerState,
    ChangeBrokerState, CompleteReassignment, ControllerError, CreateTopics, DirectoryAssignment,
    ForgetTiers, FormAnew, FormCluster, Heartbeat, Intent, NewTopic, RecoverCluster,
    RegisterBroker, SetDiskFull, SetStoreMarker, TakeDirectoriesOffline, Validation,
};
use ottla_platform::clock::Clock;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::Stopping;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use ottla_replication::peer::ControlError;
use ottla_replication::raft::{Group, ReplicaId};
use parking_lot::Mutex;

use crate::Cluster;
use crate::command::{Beat, Done, Follower, Going, Order, OrderAnswer, WantedTopic, Whereabouts};
use crate::edge::refused;

/// Between two looks at the sessions.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// A process of the same id that was heard within this time is alive: it beats several times in it.
const ALIVE_WITHIN: Duration = Duration::from_millis(2_000);

/// The controller's work on this node, done while it is the active one.
#[derive(Debug)]
pub struct ControllerService {
    me: NodeId,
    /// Of this node's log directories.
    cluster_id: String,
    metadata: Arc<MetadataService>,
    /// Set where there are other brokers.
    cluster: Option<Arc<Cluster>>,
    config: Arc<LiveConfig>,
    clock: Clock,
    /// The state of a term.
    term: Mutex<Option<(LeaderEpoch, BrokerSessions)>>,
}

impl ControllerService {
    #[must_use]
    pub fn new(
        me: NodeId,
        cluster_id: &str,
        metadata: &Arc<MetadataService>,
        cluster: Option<&Arc<Cluster>>,
        config: &Arc<LiveConfig>,
        clock: &Clock,
    ) -> Self {
        Self {
            me,
            cluster_id: cluster_id.to_owned(),
            metadata: Arc::clone(metadata),
            cluster: cluster.cloned(),
            config: Arc::clone(config),
            clock: Arc::clone(clock),
            term: Mutex::default(),
        }
    }

    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    /// Does the controller's duties whenever this node is the one.
    pub async fn run(self: Arc<Self>, mut stopping: Stopping) {
        let Some(cluster) = &self.cluster else { return };
        let mut changes = cluster.controller_changes();
        loop {
            let controller = *changes.borrow_and_update();
            // Whoever votes may stand, in this order.
            let voters =
                cluster.metadata.membership().voter_ids().map(|voter| voter.node).collect();
            cluster.metadata.set_preference(voters);
            if controller.here {
                self.begin(controller.epoch).await;
                self.fence_silent().await;
            } else {
                *self.term.lock() = None;
            }
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                flow = stopping.pause(&self.clock, LOOK_EVERY) => if flow.is_break() { return },
            }
        }
    }

    /// Takes over: a cluster without an id gets the one it was formed with.
    async fn begin(&self, epoch: LeaderEpoch) {
        let known = self.term.lock().as_ref().map(|(epoch, _)| *epoch);
        if known == Some(epoch) {
            return;
        }
        let cluster_id = Some(self.cluster_id.clone());
        if let Err(code) = self.metadata.submit(FormCluster { cluster_id }).await {
            tracing::warn!(%code, "the new controller cannot write");
            return;
        }
        if let Some(recovery) = self.pending_recovery() {
            tracing::warn!(lost = ?recovery.lost, "recovering the cluster from this node's metadata");
            if let Err(code) = self.metadata.submit(recovery).await {
                tracing::warn!(%code, "the recovery is not complete; retrying");
                return;
            }
        }
        let (image, now) = (self.metadata.image(), self.clock.now().mono);
        let timeout = self.config.get().broker.node.session_timeout;
        let sessions = BrokerSessions::begin(timeout, &image, now);
        tracing::info!(%epoch, "this node is the active controller");
        *self.term.lock() = Some((epoch, sessions));
    }

    /// The recovery whose records are not in the metadata log yet.
    fn pending_recovery(&self) -> Option<RecoverCluster> {
        let recovery = self.cluster.as_ref()?.recovery.as_ref()?;
        (!self.metadata.image().has_recovery(recovery.number)).then(|| RecoverCluster {
            number: recovery.number,
            lost: recovery.lost.iter().copied().map(NodeId).collect(),
        })
    }

    async fn fence_silent(&self) {
        let now = self.clock.now().mono;
        let me = self.me;
        let expired = {
            let mut current = self.term.lock();
            let Some((_, sessions)) = current.as_mut() else { return };
            sessions.expired(&self.metadata.image(), now)
        };
        for change in expired.into_iter().filter(|change| change.id != me) {
            tracing::warn!(node = %change.id, "fencing a broker: no heartbeat within broker.session.timeout.ms");
            if let Err(code) = self.metadata.submit(change).await {
                tracing::warn!(%code, "the broker is not fenced");
            }
        }
    }

    /// An order that came over a link.
    pub(crate) async fn serve(&self, from: NodeId, body: &[u8]) -> Result<Bytes, ControlError> {
        let order: Order = serde_json::from_slice(body)
            .map_err(|error| refused(ErrorCode::InvalidRequest, error.to_string()))?;
        match self.carry_out(from, order).await {
            Ok(done) => Ok(serde_json::to_vec(&done).unwrap_or_default().into()),
            Err(code) => Err(refused(code, code.message())),
        }
    }

    async fn create_topics(&self, topics: Vec<WantedTopic>) -> Result<OrderAnswer, ErrorCode> {
        let topic = |of: WantedTopic| NewTopic {
            name: of.name,
            partitions: of.partitions,
            replication_factor: of.replication_factor,
            assignments: Vec::new(),
            configs: of.configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
        };
        let topics = topics.into_iter().map(topic).collect();
        let command = CreateTopics { topics, validation: Validation::AndApply };
        let created = self.metadata.submit(command).await?;
        let failed = created.topics.into_iter().filter_map(|(name, topic)| {
            let error = topic.err()?;
            let words = || error.code().message().to_owned();
            // Somebody else was faster.
            let is_there = error.code() == ErrorCode::TopicAlreadyExists;
            (!is_there).then(|| (name, error.message().unwrap_or_else(words)))
        });
        Ok(OrderAnswer::CreatedTopics { failed: failed.collect() })
    }

    /// Carries an order out, if this node is the active controller.
    ///
    /// # Errors
    /// `NotController`, or what the log has.
    pub(crate) async fn carry_out(&self, from: NodeId, order: Order) -> Result<Done, ErrorCode> {
        if self.pending_recovery().is_some() {
            return Err(ErrorCode::NotController);
        }
        let answer = match order {
            Order::Register(record) => self.register(record).await?,
            Order::Beat(beat) => self.beaten(beat).await?,
            Order::Follow(follower) => self.follow(follower).await?,
            Order::CreateMissing { names } => {
                let failed = self.metadata.create_missing(names).await?;
                let failed = failed.into_iter().map(|(name, code)| (name, code.code())).collect();
                OrderAnswer::Created { failed }
            }
            Order::CreateTopics { topics } => self.create_topics(topics).await?,
            Order::ProducerIds => {
                let block = self.metadata.submit(AllocateProducerIds).await?;
                let block = block.ok_or(ErrorCode::UnknownServerError)?;
                OrderAnswer::ProducerIds { first: block.first.get(), count: block.size }
            }
            Order::Reassigned { topic, partition, partition_epoch } => {
                self.complete_reassignment(&topic, PartitionId(partition), partition_epoch).await?
            }
            Order::ForgetTiers { topics } => {
                let topics = topics.into_iter().map(Uuid::from_u128).collect();
                self.metadata.submit(ForgetTiers { topics }).await?;
                OrderAnswer::Accepted
            }
            Order::SetStoreMarker { marker, replaces } => {
                self.metadata.submit(SetStoreMarker { marker, replaces }).await?;
                OrderAnswer::Accepted
            }
            Order::AssignDirectories { replicas } => {
                let assignments = replicas.into_iter().map(assignment).collect();
                let command = AssignDirectories { broker: from, assignments };
                self.metadata.submit(command).await?;
                OrderAnswer::Accepted
            }
            Order::FormAnew { topic, partition, partition_epoch, leader, epoch } => {
                let command = FormAnew {
                    topic_id: Uuid::from_u128(topic),
                    partition: PartitionId(partition),
                    partition_epoch,
                    leader: NodeId(leader),
                    epoch: LeaderEpoch(epoch),
                };
                match self.metadata.submit(command).await? {
                    Ok(formation) => {
                        tracing::error!(topic = %command.topic_id, partition, leader,
                            asked_by = %from, number = formation.number, "UNCLEAN ELECTION: a partition's group begins anew");
                        OrderAnswer::Accepted
                    }
                    Err(error) => refusal(&error),
                }
            }
            Order::DirectoriesFailed { directories } => {
                let directories = directories.into_iter().map(Uuid::from_u128).collect();
                let command = TakeDirectoriesOffline { broker: from, directories };
                match self.metadata.submit(command).await? {
                    Ok(()) => OrderAnswer::Accepted,
                    Err(error) => refusal(&error),
                }
            }
        };
        Ok(Done { offset: self.metadata.image().end().0, answer })
    }

    async fn complete_reassignment(
        &self,
        topic: &str,
        partition: PartitionId,
        partition_epoch: i32,
    ) -> Result<OrderAnswer, ErrorCode> {
        if let Some(topic_id) = self.metadata.image().topic(topic).map(|topic| topic.id) {
            let command = CompleteReassignment { topic_id, partition, partition_epoch };
            if self.metadata.submit(command).await? {
                tracing::info!(%topic, %partition, "partition reassignment completed");
            }
        }
        Ok(OrderAnswer::Accepted)
    }

    async fn register(&self, record: BrokerRecord) -> Result<OrderAnswer, ErrorCode> {
        let id = record.id;
        let known = self.metadata.image().broker(id).cloned();
        let other =
            known.filter(|of| !of.fenced && of.registration.incarnation != record.incarnation);
        if let Some(other) = other {
            let now = self.clock.now().mono;
            let own = id == self.me;
            let silence = {
                let current = self.term.lock();
                current.as_ref().and_then(|(_, sessions)| sessions.silence(id, now))
            };
            // This node's other process cannot live beside this one, which leads with its disk.
            if !own && let Some(refusal) = refuse_successor(silence) {
                return Ok(refusal);
            }
            let epoch = other.registration.epoch;
            let fence = ChangeBrokerState { id, epoch, state: BrokerState::Fenced };
            if let Err(error) = self.metadata.submit(fence).await? {
                // A controller that has just begun may have looked at an earlier registration. This one is
                // judged by what is so now.
                tracing::debug!(broker = %id, %error, "it has been registered since");
            }
        }
        let BrokerRecord { incarnation, rack, endpoints, features, directories, .. } = record;
        let command = RegisterBroker { id, incarnation, rack, endpoints, features, directories };
        Ok(match self.metadata.submit(command).await? {
            Ok(epoch) => {
                self.hear(id, epoch);
                OrderAnswer::Registered { epoch }
            }
            Err(error) => refusal(&error),
        })
    }

    fn hear(&self, node: NodeId, epoch: i64) {
        let now = self.clock.now().mono;
        if let Some((_, sessions)) = self.term.lock().as_mut() {
            sessions.hear(node, epoch, now);
        }
    }

    async fn beaten(&self, beat: Beat) -> Result<OrderAnswer, ErrorCode> {
        if !self.cluster.as_ref().is_some_and(|cluster| cluster.controller().here) {
            return Err(ErrorCode::NotController);
        }
        let Beat { node, epoch, applied, intent, disk_full } = beat;
        let (id, applied) = (NodeId(node), Offset(applied));
        let intent = match intent {
            Going::On => Intent::Stay,
            Going::Away => Intent::Leave,
            Going::Gone => Intent::Stop,
        };
        let image = self.metadata.image();
        let change = match (Heartbeat { id, epoch, applied, intent }).decide(&image) {
            Ok(change) => change,
            Err(error) => return Ok(refusal(&error)),
        };
        self.hear(id, epoch);
        // A hint for placement is not worth a failed write, which would stop this controller.
        if image.has_full_disk(id) != disk_full && self.metadata.partition().make_room(0) {
            self.metadata.submit(SetDiskFull { broker: id, is_full: disk_full }).await?;
        }
        let Some(change) = change else {
            let fenced = image.broker(id).is_none_or(|broker| broker.fenced);
            return Ok(OrderAnswer::Beaten { fenced });
        };
        Ok(match self.metadata.submit(change).await? {
            Ok(()) => OrderAnswer::Beaten { fenced: change.state == BrokerState::Fenced },
            Err(error) => refusal(&error),
        })
    }

    /// A node that does not vote gets the log all the same.
    async fn follow(&self, follower: Follower) -> Result<OrderAnswer, ErrorCode> {
        let cluster = self.cluster.as_ref().ok_or(ErrorCode::NotController)?;
        if !cluster.controller().here {
            return Err(ErrorCode::NotController);
        }
        let node = NodeId(follower.node);
        let replica = ReplicaId { node, directory: Uuid::from_u128(follower.directory) };
        cluster.addresses.introduce(node, follower.address);
        cluster.peers.addresses_changed();
        let membership = cluster.metadata.membership();
        if membership.get_node(&replica).is_some() {
            return Ok(OrderAnswer::Accepted);
        }
        tracing::info!(%node, "a node follows the metadata log");
        match cluster.metadata.add_learner(replica).await {
            Ok(()) => {
                forget_former(&cluster.metadata, replica).await;
                Ok(OrderAnswer::Accepted)
            }
            Err(error) => {
                tracing::warn!(%node, %error, "the node cannot follow yet");
                Err(ErrorCode::NotController)
            }
        }
    }
}

fn assignment(of: Whereabouts) -> DirectoryAssignment {
    DirectoryAssignment {
        topic: Uuid::from_u128(of.topic),
        partition: PartitionId(of.partition),
        directory: Uuid::from_u128(of.directory),
        key: of.key.map(Uuid::from_u128),
        formation: of.formation,
    }
}

/// Why a new process may not replace a registered one that has been silent for so long, if that is known.
fn refuse_successor(silence: Option<Duration>) -> Option<OrderAnswer> {
    match silence {
        // The controller is still loading, which takes long with many partitions. A broker gives up after
        // seconds of being called a duplicate; in every release it retries this code.
        None => Some(OrderAnswer::Refused {
            code: ErrorCode::StaleBrokerEpoch.code(),
            message: "the controller does not know yet which brokers are alive".to_owned(),
        }),
        Some(silence) => {
            (silence < ALIVE_WITHIN).then(|| refusal(&ControllerError::DuplicateBrokerRegistration))
        }
    }
}

fn refusal(error: &ControllerError) -> OrderAnswer {
    OrderAnswer::Refused { code: error.code().code(), message: error.to_string() }
}

/// What the node's directory was before it was emptied gets the log no more. (A voter stays one until
/// `voters::replace_disk` moves its vote.)
async fn forget_former(group: &Group, now: ReplicaId) {
    let membership = group.membership();
    let former = |id: &ReplicaId| id.node == now.node && *id != now;
    let former = membership.learner_ids().filter(former).collect::<BTreeSet<_>>();
    if former.is_empty() {
        return;
    }
    if let Err(error) = group.remove_learners(former).await {
        tracing::debug!(%error, "a former replica of the metadata stays for now");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_a_duplicate_only_while_its_other_process_is_heard() {
        let code = |silence| match refuse_successor(silence) {
            Some(OrderAnswer::Refused { code, .. }) => ErrorCode::from_code(code),
            _ => ErrorCode::None,
        };
        assert_eq!(code(None), ErrorCode::StaleBrokerEpoch);
        assert_eq!(code(Some(Duration::ZERO)), ErrorCode::DuplicateBrokerRegistration);
        assert_eq!(code(Some(ALIVE_WITHIN)), ErrorCode::None);
    }
}
