//! Executes operators' requests on this node.
//!
//! The API handler has authorized them, and `routing` has chosen the node.
//! Invariant: a response names only topics that the caller may describe or has named.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join;
use ottla_balancer::admin::{AnyRequest, ClusterRequest, Compaction, Rebalance, Request, Response};
use ottla_balancer::{Action, BrokerId, BrokerState, Plan, Report, Step, add_leaderless_names};
use ottla_broker_cluster::groups::{preferred_transfer, request_transfers};
use ottla_broker_cluster::unclean_election::{self, PartitionRef};
use ottla_coordinator::metadata::{
    AdminState, ControllerError, ManualDrain, PartitionImage, Release, SetAdminState,
    SetManualDrains, UnpinPartitions,
};
use ottla_iceberg_model::health as table_health;
use ottla_mirroring_model::admin::MirrorStatus;
use ottla_mirroring_model::health as mirror_health;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, TopicPartition};
use ottla_replication::raft::GroupId;
use serde::{Deserialize, Serialize};

use crate::Balancer;
use crate::snapshot::{Purpose, Snapshot};
use crate::steps::group_of;

/// The topics that a caller may describe.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum VisibleTopics {
    All,
    Only(BTreeSet<String>),
}

impl VisibleTopics {
    fn contains(&self, topic: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(topics) => topics.contains(topic),
        }
    }
}

/// Why a request was not carried out.
#[derive(Debug)]
pub(crate) enum Failure {
    Refused(ErrorCode, String),
    Unsupported,
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self::Refused(code, code.message().to_owned())
    }
}

impl From<ControllerError> for Failure {
    fn from(error: ControllerError) -> Self {
        Self::Refused(error.code(), error.to_string())
    }
}

impl From<Failure> for Response {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(code, message) => Self::Refused { code: code.code(), message },
            Failure::Unsupported => Self::Unsupported,
        }
    }
}

/// An earlier release neither reports its disks nor knows maintenance, so the work would never end.
fn require_support(snapshot: &Snapshot) -> Result<(), Failure> {
    if snapshot.has_outdated_node { Err(Failure::Unsupported) } else { Ok(()) }
}

fn require_broker(snapshot: &Snapshot, id: BrokerId) -> Result<(), Failure> {
    if snapshot.cluster.brokers.iter().any(|broker| broker.id == id) {
        return Ok(());
    }
    Err(ControllerError::BrokerIdNotRegistered(NodeId(id)).into())
}

fn report(snapshot: &Snapshot, mirrors: &[Arc<MirrorStatus>], visible: &VisibleTopics) -> Report {
    let only = match visible {
        VisibleTopics::All => None,
        VisibleTopics::Only(topics) => Some(topics),
    };
    let Snapshot { cluster, settings, now, .. } = snapshot;
    let mut blockers = ottla_balancer::plan(cluster, settings, *now).blockers;
    let visible = |topic: &str| visible.contains(topic);
    add_leaderless_names(&mut blockers, cluster, settings, &visible);
    let mut report = ottla_balancer::report(cluster, settings, &blockers, *now, &visible);
    report.removed_brokers = snapshot.image.removed_brokers().iter().map(|id| id.0).collect();
    let finalized = snapshot.image.finalized_release();
    report.rollback_release = (finalized < Release::CURRENT).then(|| finalized.to_string());
    for broker in &mut report.brokers {
        broker.joining = snapshot.joining.contains(&broker.id);
    }
    mirror_health::extend_report(&mut report, &snapshot.image, mirrors, only);
    report
}

fn may_stop(
    snapshot: &Snapshot,
    broker: BrokerId,
    visible: &VisibleTopics,
) -> Result<Response, Failure> {
    require_broker(snapshot, broker)?;
    let visible = |topic: &str| visible.contains(topic);
    Ok(Response::MayStop(ottla_balancer::may_stop(&snapshot.cluster, broker, &visible)))
}

/// The changes of assignments that balance the cluster within the scope.
fn preview(
    snapshot: &mut Snapshot,
    scope: &Rebalance,
    visible: &VisibleTopics,
) -> Result<Plan, Failure> {
    require_support(snapshot)?;
    let named: BTreeSet<&str> = scope.topics.iter().map(String::as_str).collect();
    for &name in &named {
        if !visible.contains(name) || snapshot.image.topic(name).is_none() {
            return Err(ControllerError::NoSuchTopic(name.to_owned()).into());
        }
    }
    for id in &scope.exclude_brokers {
        require_broker(snapshot, *id)?;
    }
    let Snapshot { cluster, settings, now, .. } = snapshot;
    cluster.topics.retain(|topic| named.is_empty() || named.contains(topic.name.as_str()));
    for partition in cluster.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.pinned &= !scope.include_pinned;
    }
    // A plan that may undo a person's placement may also use the brokers that it drained.
    for broker in cluster.brokers.iter_mut().filter(|_| scope.include_pinned) {
        broker.manual_drain = ottla_balancer::ManualDrain::default();
    }
    for broker in
        cluster.brokers.iter_mut().filter(|broker| scope.exclude_brokers.contains(&broker.id))
    {
        broker.state = BrokerState::Leaving;
    }
    for broker in
        cluster.brokers.iter_mut().filter(|broker| scope.resumed_brokers.contains(&broker.id))
    {
        broker.state = BrokerState::Active;
    }
    let mut plan = ottla_balancer::preview(cluster, settings, *now);
    add_leaderless_names(&mut plan.blockers, cluster, settings, &|topic| visible.contains(topic));
    plan.steps.retain(|step| matches!(step.action, Action::Move { .. } | Action::Reorder { .. }));
    plan.steps.truncate(scope.max_moves.unwrap_or(usize::MAX));
    Ok(plan)
}

/// A rebalance ends the drain of each broker that gains by it, and drains those that it empties.
fn drains_after(plan: &Plan, scope: &Rebalance) -> SetManualDrains {
    let mut drains = BTreeMap::new();
    for step in plan.steps.iter().filter(|_| scope.include_pinned) {
        if let Action::Move { from, to, .. } | Action::Reorder { from, to, .. } = &step.action {
            let leader = to.first().filter(|_| to.first() != from.first());
            let gaining = to.iter().filter(|id| !from.contains(id)).chain(leader);
            drains.extend(gaining.map(|id| (NodeId(*id), None)));
        }
    }
    let is_whole = scope.topics.is_empty() && scope.max_moves.is_none();
    let excluded = scope.exclude_brokers.iter().filter(|_| is_whole);
    drains.extend(excluded.map(|id| (NodeId(*id), Some(ManualDrain::EMPTIED))));
    SetManualDrains(drains)
}

fn visible_plan(mut plan: Plan, visible: &VisibleTopics) -> Response {
    let all = plan.steps.len();
    let is_visible =
        |step: &Step| step.action.partition().is_none_or(|(topic, _)| visible.contains(topic));
    plan.steps.retain(is_visible);
    Response::Plan { hidden: all - plan.steps.len(), plan }
}

/// Checks that the removal can finish, unless it has already begun.
fn check_removal(
    snapshot: &Snapshot,
    brokers: &[BrokerId],
    visible: &VisibleTopics,
) -> Result<(), Failure> {
    if brokers.iter().all(|id| snapshot.image.admin_state(NodeId(*id)) == AdminState::Leaving) {
        return Ok(());
    }
    require_support(snapshot)?;
    let visible = |topic: &str| visible.contains(topic);
    ottla_balancer::check_removal(&snapshot.cluster, &snapshot.settings, brokers, &visible)
        .map_err(|error| Failure::Refused(ErrorCode::InvalidRequest, error.to_string()))
}

fn preview_removal(
    mut snapshot: Snapshot,
    mut brokers: Vec<BrokerId>,
    visible: &VisibleTopics,
) -> Result<Response, Failure> {
    brokers.retain(|id| snapshot.image.broker(NodeId(*id)).is_some());
    check_removal(&snapshot, &brokers, visible)?;
    let scope = Rebalance { exclude_brokers: brokers, ..Rebalance::default() };
    let mut plan = preview(&mut snapshot, &scope, visible)?;
    plan.steps.retain(|step| match &step.action {
        Action::Move { from, .. } => from.iter().any(|id| scope.exclude_brokers.contains(id)),
        _ => false,
    });
    Ok(visible_plan(plan, visible))
}

impl Balancer {
    pub(crate) async fn execute(
        self: &Arc<Self>,
        request: AnyRequest,
        visible: VisibleTopics,
    ) -> Response {
        let _changing =
            if request.is_read_only() { None } else { Some(self.changing.lock().await) };
        let result = match request {
            AnyRequest::Balancer(request) => Box::pin(self.balance(request, visible)).await,
            AnyRequest::Cluster(request) => Box::pin(self.administer(request, visible)).await,
        };
        result.unwrap_or_else(Response::from)
    }

    async fn balance(
        self: &Arc<Self>,
        request: Request,
        visible: VisibleTopics,
    ) -> Result<Response, Failure> {
        match request {
            Request::Report => self.health(visible).await,
            Request::MayStop { broker } => {
                self.observe(Purpose::Stopping, move |snapshot| {
                    may_stop(&snapshot, broker, &visible)
                })
                .await?
            }
            Request::Preview(scope) => {
                let plan = move |mut snapshot: Snapshot| {
                    preview(&mut snapshot, &scope, &visible)
                        .map(|plan| visible_plan(plan, &visible))
                };
                self.observe(Purpose::Planning, plan).await?
            }
            Request::PreviewRemoval { brokers } => {
                let plan = move |snapshot: Snapshot| preview_removal(snapshot, brokers, &visible);
                self.observe(Purpose::Planning, plan).await?
            }
            Request::Apply(scope) => self.apply(scope, visible).await,
            Request::Drain { broker } => {
                self.observe(Purpose::Planning, |snapshot| require_support(&snapshot)).await??;
                self.set_state(&[broker], AdminState::Maintenance).await?;
                Ok(Response::Done)
            }
            Request::Resume { broker } => self.resume(NodeId(broker)).await,
            Request::Remove { brokers, if_exists } => {
                if !if_exists {
                    self.require_known(&brokers)?;
                }
                self.remove(brokers, visible).await
            }
            Request::Unpin { topic, partitions } => {
                let partitions = partitions.into_iter().map(PartitionId).collect();
                let command = UnpinPartitions { topic, partitions };
                Ok(Response::Unpinned { partitions: self.parts.metadata.submit(command).await?? })
            }
            Request::Unknown => Err(Failure::Unsupported),
        }
    }

    async fn administer(
        self: &Arc<Self>,
        request: ClusterRequest,
        visible: VisibleTopics,
    ) -> Result<Response, Failure> {
        match request {
            ClusterRequest::PreviewUncleanElection { partitions } => {
                self.preview_unclean_election(&partitions, &visible).await
            }
            ClusterRequest::AcceptLoss { topic, .. }
            | ClusterRequest::Compact(Compaction { topic, .. })
            | ClusterRequest::CompactionProgress(Compaction { topic, .. })
                if !visible.contains(&topic) =>
            {
                Err(ControllerError::NoSuchTopic(topic).into())
            }
            ClusterRequest::Scrub { broker }
            | ClusterRequest::AcceptLoss { broker, .. }
            | ClusterRequest::Compact(Compaction { broker, .. })
            | ClusterRequest::CompactionProgress(Compaction { broker, .. }) => {
                Ok(self.command_node(broker, &request).await)
            }
            ClusterRequest::FinalizeUpgrade { dry_run } => {
                Ok(self.finalize_upgrade(dry_run).await??)
            }
            ClusterRequest::Unknown => Err(Failure::Unsupported),
        }
    }

    async fn health(self: &Arc<Self>, visible: VisibleTopics) -> Result<Response, Failure> {
        let mirrors = (self.parts.mirrors)();
        let build = move |snapshot: Snapshot| (report(&snapshot, &mirrors, &visible), visible);
        // Both wait for a broker that hangs, so they run at the same time.
        let (observed, tables) =
            join(self.observe(Purpose::Planning, build), (self.parts.tables)()).await;
        let (mut report, visible) = observed?;
        let now = self.parts.clock.now().wall;
        table_health::extend_report(&mut report, &tables, &|topic| visible.contains(topic), now);
        Ok(Response::Report(report))
    }

    async fn preview_unclean_election(
        &self,
        partitions: &[(String, i32)],
        visible: &VisibleTopics,
    ) -> Result<Response, Failure> {
        let Some(cluster) = self.parts.cluster.as_deref() else {
            return self.preview_standalone_election(partitions, visible);
        };
        let image = self.parts.metadata.image();
        let mut keys: Vec<Option<PartitionRef>> = Vec::new();
        for (name, index) in partitions {
            let topic = image.topic(name).filter(|_| visible.contains(name));
            keys.push(topic.map(|topic| (topic.id.as_u128(), *index)));
        }
        let known: Vec<PartitionRef> = keys.iter().flatten().copied().collect();
        let (leaders, backups) = (&self.parts.leaders, self.parts.backups.as_deref());
        let mut found = unclean_election::preview(cluster, leaders, backups, &known).await;
        let previews = keys.into_iter().map(|key| found.remove(&key?)).collect();
        Ok(Response::UncleanElection { previews, is_complete: true })
    }

    /// A standalone broker knows more than its metadata shows only if a partition lacks uploaded records.
    fn preview_standalone_election(
        &self,
        partitions: &[(String, i32)],
        visible: &VisibleTopics,
    ) -> Result<Response, Failure> {
        let image = self.parts.metadata.image();
        let preview = |(topic, index): &(String, i32)| {
            let name =
                visible.contains(topic).then(|| TopicPartition::new(topic.as_str(), *index))?;
            let end = self.parts.replicas.partition(&name)?.sole_replica_missing_up_to()?;
            Some(unclean_election::continuation_message(image.partition(&name)?.leader, end.get()))
        };
        let previews: Vec<_> = partitions.iter().map(preview).collect();
        if previews.iter().all(Option::is_none) {
            return Err(Failure::Unsupported);
        }
        Ok(Response::UncleanElection { previews, is_complete: true })
    }

    async fn set_state(&self, ids: &[BrokerId], state: AdminState) -> Result<(), Failure> {
        let brokers = ids.iter().copied().map(NodeId).collect();
        self.parts.metadata.submit(SetAdminState { brokers, state }).await??;
        tracing::info!(brokers = ?ids, ?state, "set the state of brokers");
        Ok(())
    }

    async fn resume(&self, broker: NodeId) -> Result<Response, Failure> {
        let was_drained = self.parts.metadata.image().is_in_maintenance(broker);
        self.set_state(&[broker.0], AdminState::Active).await?;
        if was_drained && self.parts.config.get().broker.node.leader_rebalance.is_some() {
            self.elect_preferred("broker resumed", |_, state| {
                state.preferred_leader() == Some(broker)
            });
        }
        Ok(Response::Done)
    }

    /// Refuses an id that is neither registered nor that of a removed broker.
    fn require_known(&self, brokers: &[BrokerId]) -> Result<(), Failure> {
        let image = self.parts.metadata.image();
        let removed = image.removed_brokers();
        let is_unknown = |id: &NodeId| image.broker(*id).is_none() && !removed.contains(id);
        let unknown = brokers.iter().copied().map(NodeId).find(is_unknown);
        unknown.map_or(Ok(()), |id| Err(ControllerError::BrokerIdNotRegistered(id).into()))
    }

    async fn remove(
        self: &Arc<Self>,
        brokers: Vec<BrokerId>,
        visible: VisibleTopics,
    ) -> Result<Response, Failure> {
        let image = self.parts.metadata.image();
        let (brokers, not_registered): (Vec<BrokerId>, Vec<BrokerId>) =
            BTreeSet::from_iter(brokers)
                .into_iter()
                .partition(|id| image.broker(NodeId(*id)).is_some());
        let check = move |snapshot: Snapshot| {
            check_removal(&snapshot, &brokers, &visible).map(|()| brokers)
        };
        let brokers = self.observe(Purpose::Planning, check).await??;
        self.set_state(&brokers, AdminState::Leaving).await?;
        Ok(Response::Removing { not_registered })
    }

    async fn apply(
        self: &Arc<Self>,
        scope: Rebalance,
        visible: VisibleTopics,
    ) -> Result<Response, Failure> {
        let plan = move |mut snapshot: Snapshot| {
            // Running moves of topics outside the scope need their space too.
            let whole = snapshot.cluster.clone();
            preview(&mut snapshot, &scope, &visible).map(|mut plan| {
                ottla_balancer::retain_startable(&mut plan, &whole, &snapshot.settings);
                let drains = drains_after(&plan, &scope);
                (plan, drains, snapshot.image, visible)
            })
        };
        let (mut plan, drains, image, visible) = self.observe(Purpose::Planning, plan).await??;
        // First, or the next round would cancel the moves to a drained broker.
        self.parts.metadata.submit(drains).await?;
        plan.steps = self.reassign(&image, &plan.steps).await?;
        let changed: BTreeSet<GroupId> =
            plan.steps.iter().filter_map(|step| group_of(&image, step)).collect();
        self.elect_preferred("rebalance request", |id, _| changed.contains(&id));
        Ok(visible_plan(plan, &visible))
    }

    /// Starts transfers to the preferred leaders of these partitions, also with balancing off.
    fn elect_preferred(
        &self,
        reason: &'static str,
        is_chosen: impl Fn(GroupId, &PartitionImage) -> bool,
    ) {
        let Some(cluster) = self.parts.cluster.clone() else { return };
        let (image, mut transfers) = (self.parts.metadata.image(), Vec::new());
        for topic in image.topics() {
            for (partition, state) in topic.iter() {
                let id = GroupId { topic: topic.id, partition };
                if is_chosen(id, state) {
                    transfers.extend(preferred_transfer(&self.parts.leaders, &image, id, state));
                }
            }
        }
        tokio::spawn(async move { request_transfers(&cluster, transfers, reason).await });
    }
}
