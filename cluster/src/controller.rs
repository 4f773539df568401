//! The active controller's runtime: executes broker commands, fences brokers whose heartbeats stop, and adds
//! new nodes as learners of the metadata log.
//!
//! It keeps the broker sessions while this node is the controller. On election it completes a cluster
//! formation or recovery. It rejects duplicate registrations; `ottla_controller` has the other rules.
//! Invariant: sessions restart with each term, so no broker is fenced for heartbeats that another controller
//! missed.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::metadata::{
    AllocateProducerIds, AskWitnesses, AssignDirectories, BrokerRecord, BrokerSessions,
    BrokerState, ChangeBrokerState, CompleteReassignment, CompleteRemoteDeletion, ControllerError,
    CreateTopics, DirectoryAssignment, FormCluster, Heartbeat, Intent, NewTopic,
    RecordBrokerDefaults, RecordDiskEpochs, RecordLogDirs, RecoverCluster, RecoverFrom,
    RegisterBroker, ReplaceUnstartedVoters, ReportTables, SetDiskFull, SetStoreMarker,
    StartFormation, TakeDirectoriesOffline, Validation, WitnessRequest,
};
use ottla_platform::clock::Clock;
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::live_config::LiveConfig;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, PartitionId, Uuid};
use ottla_quorum::witness::WitnessReply;
use ottla_replication::peer::ControlError;
use ottla_replication::raft::{Group, GroupId, ReplicaId};
use parking_lot::Mutex;

use crate::Cluster;
use crate::command::{
    self, CommandResponse, CommandResult, ControllerCommand, HeartbeatIntent, HeartbeatRequest,
    MetadataFollower, ReplicaLocation, TopicSpec,
};
use crate::metadata_copy::MetadataCopy;
use crate::request_handler::control_error;

/// The interval between checks for expired sessions.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A process with the same node id is alive if its last heartbeat is this recent. A live process sends
/// several in this time.
const LIVENESS_WINDOW: Duration = Duration::from_millis(2_000);

/// Does the controller's work while this node is the active controller.
#[derive(Debug)]
pub struct ControllerService {
    me: NodeId,
    /// The cluster id in this node's log directories.
    cluster_id: String,
    metadata: Arc<MetadataService>,
    /// `None` on a standalone node.
    cluster: Option<Arc<Cluster>>,
    config: Arc<LiveConfig>,
    clock: Clock,
    /// The current term and its broker sessions.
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

    /// Runs the controller's periodic work whenever this node is the active controller.
    pub fn run(
        self: Arc<Self>,
        failures: TaskReporter,
        mut stopping: StopSignal,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(cluster) = &self.cluster else { return };
            let mut changes = cluster.controller_changes();
            loop {
                let controller = *changes.borrow_and_update();
                // Every voter may campaign, in this order.
                let voters =
                    cluster.metadata.membership().voter_ids().map(|voter| voter.node).collect();
                cluster.metadata.set_preference(voters);
                if controller.is_local {
                    let begun = self.begin_term(controller.epoch).await;
                    failures.record(&Subject::Broker, &begun.and(self.fence_expired().await));
                } else {
                    failures.clear(&Subject::Broker);
                    *self.term.lock() = None;
                }
                tokio::select! {
                    biased;
                    changed = changes.changed() => if changed.is_err() { return },
                    flow = stopping.pause(&self.clock, SESSION_CHECK_INTERVAL) => {
                        if flow.is_break() { return }
                    }
                }
            }
        })
    }

    /// Takes over as the active controller. If the metadata has no cluster id yet, writes the formation's.
    async fn begin_term(&self, epoch: LeaderEpoch) -> Result<(), String> {
        let known = self.term.lock().as_ref().map(|(epoch, _)| *epoch);
        if known == Some(epoch) {
            return Ok(());
        }
        let cluster_id = Some(self.cluster_id.clone());
        if let Err(code) = self.metadata.submit(FormCluster { cluster_id }).await {
            tracing::warn!(%code, "the new controller cannot write to the metadata log");
            return Err(format!("the metadata log cannot be written: {code}"));
        }
        if let Some(recovery) = self.pending_recovery() {
            tracing::warn!(lost = ?recovery.lost, "recovering the cluster from this node's metadata");
            if let Err(error) = self.recover(recovery).await {
                tracing::warn!(%error, "the recovery is not complete; retrying");
                return Err(format!("the recovery is not complete: {error}"));
            }
        }
        let (image, now) = (self.metadata.image(), self.clock.now().mono);
        let timeout = self.config.get().broker.node.session_timeout;
        let sessions = BrokerSessions::new(timeout, &image, now);
        tracing::info!(%epoch, "this node is the active controller");
        *self.term.lock() = Some((epoch, sessions));
        Ok(())
    }

    /// Commits a recovery, with the newer metadata that `ottla cluster recover` has stored, if any.
    async fn recover(&self, recovery: RecoverCluster) -> io::Result<()> {
        let replicas = self.cluster.as_ref().and_then(|cluster| cluster.groups.replicas());
        let dir = replicas.and_then(|replicas| {
            replicas.responsive_log_dir(replicas.directory_of(self.metadata.partition().name())?)
        });
        let dir = dir.ok_or_else(|| io::Error::other("the metadata's disk does not respond"))?;
        let (fs, path) = (&**dir.file_system(), dir.path());
        let newer = MetadataCopy::read(fs, path)?.map(|copy| copy.image);
        let committed = self.metadata.submit(RecoverFrom { newer, recovery }).await;
        committed.map_err(|code| io::Error::other(code.to_string()))?;
        MetadataCopy::remove(fs, path)
    }

    /// The recovery whose records are not in the metadata log yet.
    fn pending_recovery(&self) -> Option<RecoverCluster> {
        let recovery = self.cluster.as_ref()?.recovery.as_ref()?;
        (!self.metadata.image().has_recovery(recovery.number)).then(|| RecoverCluster {
            number: recovery.number,
            lost: recovery.lost.iter().copied().map(NodeId).collect(),
        })
    }

    async fn fence_expired(&self) -> Result<(), String> {
        let now = self.clock.now().mono;
        let me = self.me;
        let expired = {
            let mut current = self.term.lock();
            let Some((_, sessions)) = current.as_mut() else { return Ok(()) };
            sessions.on_check(now);
            sessions.expired(&self.metadata.image(), now)
        };
        let mut result = Ok(());
        for change in expired.into_iter().filter(|change| change.id != me) {
            tracing::warn!(node = %change.id, "fencing a broker: no heartbeat within broker.session.timeout.ms");
            if let Err(code) = self.metadata.submit(change).await {
                tracing::warn!(%code, "cannot fence the broker");
                result = Err(format!("broker {} cannot be fenced: {code}", change.id));
            }
        }
        result
    }

    /// Handles a command received over a peer link.
    pub(crate) async fn serve(&self, from: NodeId, body: &[u8]) -> Result<Bytes, ControlError> {
        match self.execute(from, command::CALL.request(body)?).await {
            Ok(result) => Ok(command::CALL.respond(&result)),
            Err(code) => Err(control_error(code, code.message())),
        }
    }

    async fn create_topics(&self, topics: Vec<TopicSpec>) -> Result<CommandResponse, ErrorCode> {
        let topic = |spec: TopicSpec| NewTopic {
            name: spec.name,
            partitions: spec.partitions,
            replication_factor: spec.replication_factor,
            assignments: Vec::new(),
            configs: spec.configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
        };
        let topics = topics.into_iter().map(topic).collect();
        let command = CreateTopics { topics, validation: Validation::AndApply };
        let created = self.metadata.submit(command).await?;
        let failed = created.topics.into_iter().filter_map(|(name, topic)| {
            let error = topic.err()?;
            let default_message = || error.code().message().to_owned();
            // Another request created the topic first.
            let exists = error.code() == ErrorCode::TopicAlreadyExists;
            (!exists).then(|| (name, error.message().unwrap_or_else(default_message)))
        });
        Ok(CommandResponse::CreatedTopics { failed: failed.collect() })
    }

    /// Executes a command, if this node is the active controller.
    ///
    /// # Errors
    /// `NotController`, or an error of the metadata log.
    pub(crate) async fn execute(
        &self,
        from: NodeId,
        request: ControllerCommand,
    ) -> Result<CommandResult, ErrorCode> {
        if self.pending_recovery().is_some() {
            return Err(ErrorCode::NotController);
        }
        let answer = match request {
            ControllerCommand::Register(record) => self.register(record).await?,
            ControllerCommand::Heartbeat(request) => self.handle_heartbeat(request).await?,
            ControllerCommand::AddLearner(follower) => self.add_follower(follower).await?,
            ControllerCommand::CreateMissing { names, values } => {
                let failed = self.metadata.create_missing(names, values).await?;
                let failed = failed.into_iter().map(|(name, code)| (name, code.code())).collect();
                CommandResponse::Created { failed }
            }
            ControllerCommand::CreateTopics { topics } => self.create_topics(topics).await?,
            ControllerCommand::ProducerIds => {
                let block = self.metadata.submit(AllocateProducerIds).await?;
                let block = block.ok_or(ErrorCode::UnknownServerError)?;
                CommandResponse::ProducerIds { first: block.first.get(), count: block.size }
            }
            ControllerCommand::Reassigned { topic, topic_id, partition, partition_epoch } => {
                self.complete_reassignment(&topic, topic_id, partition, partition_epoch).await?
            }
            ControllerCommand::CompleteRemoteDeletion { topics } => {
                let topics = topics.into_iter().map(Uuid::from_u128).collect();
                self.metadata.submit(CompleteRemoteDeletion { topics }).await?;
                CommandResponse::Accepted
            }
            ControllerCommand::SetStoreMarker { marker, replaces } => {
                self.metadata.submit(SetStoreMarker { marker, replaces }).await?;
                CommandResponse::Accepted
            }
            ControllerCommand::ReportTables { reports } => {
                self.metadata.submit(ReportTables(reports)).await?;
                CommandResponse::Accepted
            }
            ControllerCommand::AssignDirectories { replicas } => {
                self.assign_directories(from, replicas).await?
            }
            ControllerCommand::ForceLeader {
                topic,
                partition,
                partition_epoch,
                leader,
                epoch,
                election,
            } => {
                let command = StartFormation {
                    topic_id: Uuid::from_u128(topic),
                    partition: PartitionId(partition),
                    partition_epoch,
                    leader: NodeId(leader),
                    epoch: LeaderEpoch(epoch),
                    election,
                };
                self.start_formation(from, command).await?
            }
            ControllerCommand::ReplaceUnstartedVoters { topic, partition, unstarted } => {
                self.replace_unstarted_voters(topic, partition, unstarted).await?
            }
            ControllerCommand::AskWitnesses(requests) => self.ask_witnesses(from, requests).await?,
            ControllerCommand::DirectoriesFailed { directories } => {
                let directories = directories.into_iter().map(Uuid::from_u128).collect();
                self.take_offline(TakeDirectoriesOffline { broker: from, directories }).await?
            }
        };
        Ok(CommandResult { offset: self.metadata.image().end().0, answer })
    }

    /// A witness does not help to replace a leader that this controller still hears.
    async fn ask_witnesses(
        &self,
        from: NodeId,
        mut requests: Vec<WitnessRequest>,
    ) -> Result<CommandResponse, ErrorCode> {
        let cluster = self.cluster.as_ref().ok_or(ErrorCode::NotController)?;
        // A failed write would stop this controller.
        if !self.metadata.partition().ensure_space(0) {
            return Err(ErrorCode::KafkaStorageError);
        }
        let is_allowed = |request: &WitnessRequest| {
            let id = GroupId { topic: request.topic_id, partition: request.partition };
            cluster.peers.leaderships().leader(&id).is_none_or(|claim| {
                let term = u64::try_from(claim.epoch.get()).unwrap_or(0);
                claim.leader == from || !request.command.disrupts(term)
            })
        };
        let allowed = Vec::from_iter(requests.iter().map(is_allowed));
        let mut keeps = allowed.iter();
        requests.retain(|_| keeps.next() == Some(&true));
        let mut replies = self.metadata.submit(AskWitnesses(requests)).await?.into_iter();
        let reply = |is_allowed: bool| {
            is_allowed
                .then(|| replies.next())
                .flatten()
                .unwrap_or(WitnessReply::Refused { term: 0 })
        };
        Ok(CommandResponse::Witnesses(allowed.into_iter().map(reply).collect()))
    }

    async fn assign_directories(
        &self,
        broker: NodeId,
        replicas: Vec<ReplicaLocation>,
    ) -> Result<CommandResponse, ErrorCode> {
        let assignments = replicas.into_iter().map(assignment).collect();
        self.metadata.submit(AssignDirectories { broker, assignments }).await?;
        Ok(CommandResponse::Accepted)
    }

    async fn take_offline(
        &self,
        command: TakeDirectoriesOffline,
    ) -> Result<CommandResponse, ErrorCode> {
        Ok(match self.metadata.submit(command).await? {
            Ok(()) => CommandResponse::Accepted,
            Err(error) => error_response(&error),
        })
    }

    async fn start_formation(
        &self,
        from: NodeId,
        command: StartFormation,
    ) -> Result<CommandResponse, ErrorCode> {
        let number = match self.metadata.submit(command).await? {
            Ok(formation) => formation.number,
            Err(error) => return Ok(error_response(&error)),
        };
        let (partition, leader) = (command.partition.0, command.leader.0);
        tracing::error!(topic = %command.topic_id, partition, leader, asked_by = %from, number,
            "UNCLEAN ELECTION: restarting a partition's Raft group from one replica");
        Ok(CommandResponse::Accepted)
    }

    async fn replace_unstarted_voters(
        &self,
        topic: u128,
        partition: i32,
        unstarted: Vec<(i32, i64)>,
    ) -> Result<CommandResponse, ErrorCode> {
        let topic_id = Uuid::from_u128(topic);
        let command = ReplaceUnstartedVoters {
            topic_id,
            partition: PartitionId(partition),
            unstarted: unstarted.into_iter().map(|(node, epoch)| (NodeId(node), epoch)).collect(),
        };
        if let Err(error) = self.metadata.submit(command).await? {
            return Ok(error_response(&error));
        }
        tracing::warn!(topic = %topic_id, partition,
            "moving the replicas of a new partition out of failed log directories");
        Ok(CommandResponse::Accepted)
    }

    async fn complete_reassignment(
        &self,
        topic: &str,
        topic_id: Option<u128>,
        partition: i32,
        partition_epoch: i32,
    ) -> Result<CommandResponse, ErrorCode> {
        let by_name = self.metadata.image().topic(topic).map(|topic| topic.id);
        if let Some(topic_id) = topic_id.map(Uuid::from_u128).or(by_name) {
            let partition = PartitionId(partition);
            let command = CompleteReassignment { topic_id, partition, partition_epoch };
            if self.metadata.submit(command).await? {
                tracing::info!(%topic, %partition, "partition reassignment completed");
            }
        }
        Ok(CommandResponse::Accepted)
    }

    async fn register(&self, record: BrokerRecord) -> Result<CommandResponse, ErrorCode> {
        let id = record.id;
        let known = self.metadata.image().broker(id).cloned();
        let other = known.filter(|broker| {
            !broker.fenced && broker.registration.incarnation != record.incarnation
        });
        if let Some(other) = other {
            let now = self.clock.now().mono;
            let is_local = id == self.me;
            let silence = {
                let current = self.term.lock();
                current.as_ref().and_then(|(_, sessions)| sessions.since_heartbeat(id, now))
            };
            // This node's previous process cannot be alive: the current process leads from the same disk.
            if !is_local && let Some(rejection) = reject_duplicate(silence) {
                if silence.is_some() {
                    self.on_registration(id, record.incarnation, true);
                }
                return Ok(rejection);
            }
            let epoch = other.registration.epoch;
            let fence = ChangeBrokerState { id, epoch, state: BrokerState::Fenced };
            if let Err(error) = self.metadata.submit(fence).await? {
                // A new controller may have read an outdated registration above. The new registration is
                // checked against the current image.
                tracing::debug!(broker = %id, %error, "did not fence the broker: it has registered again");
            }
        }
        let BrokerRecord { incarnation, rack, endpoints, features, directories, .. } = record;
        let command = RegisterBroker { id, incarnation, rack, endpoints, features, directories };
        Ok(match self.metadata.submit(command).await? {
            Ok(epoch) => {
                self.record_heartbeat(id, epoch);
                self.on_registration(id, incarnation, false);
                CommandResponse::Registered { epoch }
            }
            Err(error) => error_response(&error),
        })
    }

    fn on_registration(&self, node: NodeId, incarnation: Uuid, is_duplicate: bool) {
        if let Some(cluster) = &self.cluster {
            cluster.peers.on_registration(node, incarnation, is_duplicate);
        }
    }

    fn record_heartbeat(&self, node: NodeId, epoch: i64) {
        let now = self.clock.now().mono;
        if let Some((_, sessions)) = self.term.lock().as_mut() {
            sessions.record_heartbeat(node, epoch, now);
        }
    }

    async fn handle_heartbeat(
        &self,
        request: HeartbeatRequest,
    ) -> Result<CommandResponse, ErrorCode> {
        if !self.cluster.as_ref().is_some_and(|cluster| cluster.controller().is_local) {
            return Err(ErrorCode::NotController);
        }
        let HeartbeatRequest {
            node,
            epoch,
            applied,
            intent,
            disk_full,
            disk_epochs,
            replica_memory,
            topic_defaults,
            log_dirs,
        } = request;
        let (id, applied) = (NodeId(node), Offset(applied));
        let intent = match intent {
            HeartbeatIntent::Running => Intent::Stay,
            HeartbeatIntent::ShuttingDown => Intent::Leave,
            HeartbeatIntent::Stopped => Intent::Stop,
        };
        let image = self.metadata.image();
        let change = match (Heartbeat { id, epoch, applied, intent }).decide(&image) {
            Ok(change) => change,
            Err(error) => return Ok(error_response(&error)),
        };
        self.record_heartbeat(id, epoch);
        self.metadata.set_replica_memory(id, replica_memory);
        // A hint for placement is not worth a failed write, which would stop this controller.
        if image.has_full_disk(id) != disk_full && self.metadata.partition().ensure_space(0) {
            self.metadata.submit(SetDiskFull { broker: id, is_full: disk_full }).await?;
        }
        let epochs = disk_epochs.into_iter().map(|(id, epoch)| (Uuid::from_u128(id), epoch));
        let epochs = RecordDiskEpochs { broker: id, epochs: epochs.collect() };
        if !epochs.records(&image).is_empty() && self.metadata.partition().ensure_space(0) {
            self.metadata.submit(epochs).await?;
        }
        let defaults = RecordBrokerDefaults { broker: id, values: topic_defaults };
        if !defaults.is_recorded(&image) && self.metadata.partition().ensure_space(0) {
            self.metadata.submit(defaults).await?;
        }
        if let Some(record) = log_dirs.map(|log_dirs| RecordLogDirs { broker: id, log_dirs })
            && record.is_needed(&image)
            && self.metadata.partition().ensure_space(0)
        {
            self.metadata.submit(record).await?;
        }
        let Some(change) = change else {
            let fenced = image.broker(id).is_none_or(|broker| broker.fenced);
            return Ok(CommandResponse::Heartbeat { fenced });
        };
        Ok(match self.metadata.submit(change).await? {
            Ok(()) => CommandResponse::Heartbeat { fenced: change.state == BrokerState::Fenced },
            Err(error) => error_response(&error),
        })
    }

    /// Adds a node as a learner, so that it receives the metadata log without voting.
    async fn add_follower(&self, follower: MetadataFollower) -> Result<CommandResponse, ErrorCode> {
        let cluster = self.cluster.as_ref().ok_or(ErrorCode::NotController)?;
        if !cluster.controller().is_local {
            return Err(ErrorCode::NotController);
        }
        let node = NodeId(follower.node);
        let replica = ReplicaId { node, directory: Uuid::from_u128(follower.directory) };
        cluster.addresses.set_announced(node, follower.address);
        cluster.peers.addresses_changed();
        let membership = cluster.metadata.membership();
        if membership.get_node(&replica).is_some() {
            return Ok(CommandResponse::Accepted);
        }
        tracing::info!(%node, "adding a node as a learner of the metadata log");
        match cluster.metadata.add_learner(replica).await {
            Ok(()) => {
                remove_stale_learners(&cluster.metadata, replica).await;
                Ok(CommandResponse::Accepted)
            }
            Err(error) => {
                tracing::warn!(%node, %error, "cannot add the node as a learner of the metadata log yet");
                Err(ErrorCode::NotController)
            }
        }
    }
}

fn assignment(location: ReplicaLocation) -> DirectoryAssignment {
    DirectoryAssignment {
        topic: Uuid::from_u128(location.topic),
        partition: PartitionId(location.partition),
        directory: Uuid::from_u128(location.directory),
        key: location.key.map(Uuid::from_u128),
        formation: location.formation,
    }
}

/// The rejection, if a new process may not replace the registered one yet. `silence` is the time
/// since that process's last heartbeat, if known.
fn reject_duplicate(silence: Option<Duration>) -> Option<CommandResponse> {
    match silence {
        // The controller is still loading, which takes long with many partitions. A broker gives up after
        // seconds of duplicate rejections, but every release retries this code.
        None => Some(CommandResponse::Refused {
            code: ErrorCode::StaleBrokerEpoch.code(),
            message: "the controller does not know yet which brokers are alive".to_owned(),
        }),
        Some(silence) => (silence < LIVENESS_WINDOW)
            .then(|| error_response(&ControllerError::DuplicateBrokerRegistration)),
    }
}

fn error_response(error: &ControllerError) -> CommandResponse {
    CommandResponse::Refused { code: error.code().code(), message: error.to_string() }
}

/// Removes the node's learners whose directory has been wiped. (A voter remains until `voters::replace_disk`
/// moves its vote.)
async fn remove_stale_learners(group: &Group, current: ReplicaId) {
    let membership = group.membership();
    let former = |id: &ReplicaId| id.node == current.node && *id != current;
    let former = membership.non_write_voter_ids().filter(former).collect::<BTreeSet<_>>();
    if former.is_empty() {
        return;
    }
    if let Err(error) = group.remove_learners(former).await {
        tracing::debug!(%error, "cannot remove a stale learner of the metadata log yet");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_a_duplicate_only_while_its_other_process_is_alive() {
        let code = |silence| match reject_duplicate(silence) {
            Some(CommandResponse::Refused { code, .. }) => ErrorCode::from_code(code),
            _ => ErrorCode::None,
        };
        assert_eq!(code(None), ErrorCode::StaleBrokerEpoch);
        assert_eq!(code(Some(Duration::ZERO)), ErrorCode::DuplicateBrokerRegistration);
        assert_eq!(code(Some(LIVENESS_WINDOW)), ErrorCode::None);
    }
}
