//! Builds the planner's input from the metadata, the leadership claims and the nodes' statuses.
//!
//! It changes nothing in the cluster. What no node reported stays unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_balancer::{
    Backup, Broker, BrokerState, Cluster, DrainExtent, Fitness, Liveness, ManualDrain, Millis,
    Mode, Partition, Quorum, Reassignment, Settings, Topic, VoterProblem,
};
use ottla_broker_cluster::groups::METADATA_GROUP;
use ottla_broker_cluster::leaders::PartitionView;
use ottla_config::balance::BalanceMode;
use ottla_coordinator::metadata::{
    AdminState, BrokerLimits, KRAFT_VERSION, MetadataImage, PartitionImage, Release, TopicImage,
    topic_name,
};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::fitness;
use ottla_replication::raft::GroupId;

use crate::history::History;
use crate::status::{NodeStatus, ReplicaStatus};
use crate::{Balancer, BalancerParts, millis, planner_time, voters};

/// What a snapshot is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Planning,
    /// A replica is in sync only if its node responded just now and its leader sees it keep up.
    Stopping,
}

/// The cluster at one moment.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) cluster: Cluster,
    pub(crate) settings: Settings,
    pub(crate) now: Millis,
    pub(crate) image: Arc<MetadataImage>,
    /// A running node has a release without the balancer.
    pub(crate) has_outdated_node: bool,
    /// The voters that have yet to register as brokers.
    pub(crate) joining: BTreeSet<i32>,
}

impl Balancer {
    /// Takes a snapshot, and evaluates it off the threads that serve clients.
    pub(crate) async fn observe<T: Send + 'static>(
        self: &Arc<Self>,
        purpose: Purpose,
        evaluate: impl FnOnce(Snapshot) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let mut history = Arc::clone(&self.history).lock_owned().await;
        let encoded = self.collect_statuses(purpose == Purpose::Stopping).await;
        let balancer = Arc::clone(self);
        let work = move || {
            let statuses = encoded.into_iter().filter_map(|(node, status)| {
                Some((node, serde_json::from_slice::<NodeStatus>(&status).ok()?))
            });
            evaluate(Sources::new(&balancer.parts, purpose, statuses.collect()).build(&mut history))
        };
        self.compute(work).await
    }
}

struct Sources<'a> {
    parts: &'a BalancerParts,
    purpose: Purpose,
    statuses: BTreeMap<NodeId, NodeStatus>,
    image: Arc<MetadataImage>,
    settings: Settings,
    now: Millis,
}

fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

/// A node that is heard but reports no status yet is still starting.
fn is_joining(node: &Broker, status: Option<&NodeStatus>) -> bool {
    node.controller_only
        && node.liveness == Liveness::Up
        && status.is_none_or(|status| status.is_broker)
}

impl<'a> Sources<'a> {
    fn new(
        parts: &'a BalancerParts,
        purpose: Purpose,
        statuses: BTreeMap<NodeId, NodeStatus>,
    ) -> Self {
        let (image, config) = (parts.metadata.image(), parts.config.get().broker.balance);
        let settings = Settings {
            mode: match image.balance_mode(&config) {
                BalanceMode::On => Mode::On,
                BalanceMode::Repair => Mode::Repair,
                BalanceMode::Off => Mode::Off,
            },
            absent_ms: millis(config.absent),
            disk_percent: config.disk_percent,
            bytes_per_second: config.bytes_per_second,
            interval_ms: millis(config.interval),
        };
        Self { parts, purpose, statuses, image, settings, now: planner_time(&parts.clock) }
    }

    fn build(self, history: &mut History) -> Snapshot {
        let (me, member) = (self.parts.me, self.parts.cluster.as_deref());
        let voters: BTreeSet<NodeId> = match member {
            Some(member) => {
                member.metadata.membership().voter_ids().map(|voter| voter.node).collect()
            }
            None => BTreeSet::from([me]),
        };
        let controller = member.map_or(Some(me), |member| {
            // A node that is no voter holds no election, so it still names a controller that is gone.
            member.controller().node.filter(|node| self.is_heard(*node))
        });
        let mut nodes: BTreeSet<NodeId> =
            self.image.brokers().map(|broker| broker.registration.id).collect();
        nodes.extend(&voters);
        let observers =
            self.statuses.iter().filter(|(id, status)| status.may_vote && !nodes.contains(*id));
        let observer_controllers = observers.map(|(id, _)| id.0).collect();
        let brokers = nodes.into_iter().map(|id| Broker {
            unheard_voters: self.unheard(id, &voters),
            never_voter: !voters.contains(&id) && !self.may_become_voter(id),
            metadata_lagging: !self.has_current_metadata(id, controller),
            ..self.with_reports(self.broker(id, history))
        });
        let brokers = brokers.collect();
        let backup_age = self.statuses.values().filter_map(|status| status.backup_age_ms).max();
        let cluster = Cluster {
            brokers,
            topics: self.image.topics().map(|topic| self.topic(topic, history)).collect(),
            voters: voters.iter().map(|node| node.0).collect(),
            observer_controllers,
            voters_changing: member.is_some_and(|member| member.metadata.is_joint()),
            controller: controller.map(|node| node.0),
            observed_since: history.since,
            is_retention_paused: self.parts.config.get().broker.log.is_retention_paused,
            uses_witness: self.image.uses_witness(),
            unreadable_state: self.image.unreadable_state(),
            backup: backup_age.map(|age| Backup {
                succeeded_at: Some(self.now.saturating_sub(age)),
                max_age_ms: millis(self.parts.backup_age_max),
            }),
        };
        history.finish(&cluster, |id| self.image.topic_name(id.topic).is_some());
        let has_outdated_node = self.statuses.values().any(|status| status.is_outdated);
        let joining = cluster
            .brokers
            .iter()
            .filter(|one| is_joining(one, self.statuses.get(&NodeId(one.id))));
        let joining = joining.map(|one| one.id).collect();
        let Self { settings, now, image, .. } = self;
        Snapshot { cluster, settings, now, image, has_outdated_node, joining }
    }

    /// Adds what the node says about itself, and what the others say about it.
    fn with_reports(&self, mut broker: Broker) -> Broker {
        let id = broker.id;
        broker.has_duplicate = self.statuses.values().any(|status| status.duplicates.contains(&id));
        let relayed = self.statuses.iter().filter(|(_, status)| status.relays.contains(&id));
        broker.relays_for = relayed.map(|(node, _)| node.0).collect();
        broker.fitness = self.fitness(NodeId(id));
        let Some(status) = self.statuses.get(&NodeId(id)) else { return broker };
        Broker {
            version: status.version.clone(),
            damage: status.damage.clone(),
            scrub: status.scrub,
            saturated_disks: status.saturated_disks.clone(),
            set_aside: status.set_aside.clone(),
            lists_only_itself: status.lists_only_itself,
            has_authorizer: status.has_authorizer,
            outdated_directories: status.outdated_directories.clone(),
            failing_tasks: status.failing_tasks.clone(),
            is_too_old: Release::from_level(status.release) < self.image.finalized_release(),
            ..broker
        }
    }

    /// The voters that a node has reported not to hear from.
    fn unheard(&self, id: NodeId, voters: &BTreeSet<NodeId>) -> Vec<i32> {
        let status = self.statuses.get(&id).filter(|status| !status.is_outdated);
        let is_unheard = |voter: &i32| status.is_some_and(|status| !status.alive.contains(voter));
        voters
            .iter()
            .filter(|voter| **voter != id)
            .map(|voter| voter.0)
            .filter(is_unheard)
            .collect()
    }

    fn manual_drain(&self, id: NodeId) -> ManualDrain {
        let stored = self.image.manual_drain(id).unwrap_or_default();
        let now = self.parts.clock.now().wall;
        let extent = |age| match age {
            Some(age_ms) => DrainExtent::Partial { age_ms },
            None => DrainExtent::Complete,
        };
        ManualDrain {
            leaders: stored.leaders.map(|one| extent(one.age_ms(now))),
            replicas: stored.replicas.map(|one| extent(one.age_ms(now))),
        }
    }

    fn fitness(&self, id: NodeId) -> Fitness {
        let Some(member) = &self.parts.cluster else { return Fitness::Good };
        match member.peers.fitness(id, Duration::from_millis(self.settings.settle_ms())) {
            fitness::Fitness::Good => Fitness::Good,
            fitness::Fitness::Recovering { left, relapses } => {
                Fitness::Recovering { left_ms: Some(millis(left)), relapses }
            }
            fitness::Fitness::Overloaded => Fitness::Overloaded,
            fitness::Fitness::Slow { resource, delay } => {
                Fitness::Slow { resource: resource.to_string(), delay_ms: millis(delay) }
            }
            fitness::Fitness::Failing => Fitness::Recovering { left_ms: None, relapses: 0 },
        }
    }

    fn may_become_voter(&self, id: NodeId) -> bool {
        // A node that is restarting keeps counting towards the number of voters.
        self.statuses.get(&id).is_none_or(|status| status.may_vote)
            && !self.image.stays_observer(id)
            && self.image.feature_level(KRAFT_VERSION) > 0
    }

    fn has_current_metadata(&self, id: NodeId, controller: Option<NodeId>) -> bool {
        let Some(member) = &self.parts.cluster else { return true };
        match controller.and_then(|node| self.statuses.get(&node)?.metadata_in_sync.as_ref()) {
            Some(in_sync) => in_sync.contains(&id.0),
            None => member.leadership(&METADATA_GROUP).is_some_and(|claim| claim.isr.contains(&id)),
        }
    }

    /// Whether the node responds, or one that responds hears it.
    fn is_heard(&self, id: NodeId) -> bool {
        self.statuses.contains_key(&id)
            || self.statuses.values().any(|status| status.alive.contains(&id.0))
    }

    fn liveness(&self, id: NodeId) -> Liveness {
        let registered = self.image.broker(id);
        let hears = |status: &NodeStatus| status.alive.contains(&id.0);
        let is_heard_here = self.statuses.get(&self.parts.me).is_some_and(hears);
        let responds =
            self.statuses.contains_key(&id) || (self.purpose == Purpose::Planning && is_heard_here);
        let is_starting =
            self.statuses.get(&id).is_some_and(|status| status.is_broker && status.is_starting);
        if responds && registered.is_none_or(|broker| broker.is_active() && !is_starting) {
            Liveness::Up
        } else if is_starting || self.statuses.values().any(hears) {
            // Also a broker that is starting, which may take long and must not be replaced meanwhile.
            let is_stopping =
                registered.is_some_and(|broker| broker.in_controlled_shutdown && !broker.fenced);
            if is_stopping { Liveness::Down } else { Liveness::Unreachable }
        } else {
            Liveness::Down
        }
    }

    fn broker(&self, id: NodeId, history: &mut History) -> Broker {
        let mut broker = Broker { id: id.0, liveness: self.liveness(id), ..Broker::default() };
        let Some(registered) = self.image.broker(id) else {
            // It has no broker epoch and no partitions, but it can be absent, and its disk can fail.
            history.observe_broker(&mut broker, -1, self.statuses.get(&id), self.now);
            return Broker { controller_only: true, ..broker };
        };
        let (registration, status) = (&registered.registration, self.statuses.get(&id));
        broker.rack.clone_from(&registration.rack);
        broker.state = match self.image.admin_state(id) {
            AdminState::Active => BrokerState::Active,
            AdminState::Maintenance => BrokerState::Maintenance,
            AdminState::Leaving => BrokerState::Leaving,
        };
        broker.manual_drain = self.manual_drain(id);
        broker.cordoned = self.image.is_cordoned(id) || self.image.has_full_disk(id);
        broker.disk = status.and_then(|status| status.disk);
        broker.max_replicas = BrokerLimits::from_features(&registration.features).replicas_max();
        history.observe_broker(&mut broker, registration.epoch, status, self.now);
        history.observe_restarts(&mut broker, self.settings.absent_ms);
        broker.cordoned |= broker.disk_fault.is_some();
        broker
    }

    fn topic(&self, topic: &TopicImage, history: &mut History) -> Topic {
        let config = &self.parts.config.get().broker;
        let wanted = match &*topic.name {
            topic_name::CONSUMER_OFFSETS => Some(config.offsets.topic_replication_factor),
            topic_name::TRANSACTION_STATE => Some(config.transactions.topic_replication_factor),
            topic_name::SHARE_GROUP_STATE => {
                Some(config.shares.coordinator.topic_replication_factor)
            }
            _ => self.image.automatic_factor(topic.id),
        };
        let min_isr =
            self.parts.topics.by_id(topic.id).map_or(1, |topic| topic.config.min_insync_replicas);
        let pinned = self.image.pinned_partitions(topic.id);
        let partitions = topic.iter().map(|(partition, state)| Partition {
            pinned: pinned.contains(&partition),
            ..self.partition(GroupId { topic: topic.id, partition }, state, history)
        });
        Topic {
            name: topic.name.to_string(),
            wanted_replicas: wanted.and_then(|factor| usize::try_from(factor).ok()),
            min_insync_replicas: usize::try_from(min_isr).unwrap_or(usize::MAX),
            hosts_coordinators: topic_name::is_internal(&topic.name),
            partitions: partitions.collect(),
        }
    }

    fn replica(&self, id: GroupId, node: NodeId) -> Option<&ReplicaStatus> {
        self.statuses.get(&node)?.replica(id)
    }

    /// The leader, the ISR and the voters. The replicas' own reports correct the leader's claim.
    fn membership(&self, id: GroupId, state: &PartitionImage) -> (PartitionView, Quorum) {
        let mut view = self.parts.leaders.view(id.topic, id.partition, state);
        let led = view.leader.and_then(|node| self.replica(id, node));
        // For a single replica the view may come from the metadata, which knows nothing of its group.
        view.leader
            .take_if(|_| state.replicas.len() == 1 && led.is_some_and(|only| only.is_leaderless));
        let problem = |node: NodeId| {
            voters::problem(
                self.statuses.get(&node),
                id,
                state.replicas.contains(&node) && self.image.is_directory_online(state, node),
            )
        };
        let witness = self.image.witness(id.topic, id.partition);
        let quorum = voters::reported(&self.statuses, id, state, view.leader, witness)
            .with_problems(|broker| problem(NodeId(broker)));
        // A new voter enters the claimed ISR a moment after its promotion.
        for node in quorum.voters().map(|voter| NodeId(voter.broker)) {
            let keeps_up = led
                .is_some_and(|leader| leader.voters.is_some() && !leader.lagging.contains(&node.0));
            if state.is_reassigning() && keeps_up && !view.isr.contains(&node) {
                view.isr.push(node);
            }
        }
        view.isr.retain(|node| problem(*node) < Some(VoterProblem::Recovering));
        if self.purpose == Purpose::Stopping {
            view.isr.retain(|node| {
                self.statuses
                    .get(node)
                    .is_some_and(|status| status.is_outdated || status.replica(id).is_some())
                    && led.is_none_or(|leader| !leader.lagging.contains(&node.0))
            });
        }
        (view, quorum)
    }

    fn partition(&self, id: GroupId, state: &PartitionImage, history: &mut History) -> Partition {
        let (view, quorum) = self.membership(id, state);
        let led = view.leader.and_then(|node| self.replica(id, node));
        let size_on = |node: &NodeId| self.replica(id, *node).map(|replica| replica.size);
        let reassignment = state.is_reassigning().then(|| {
            let sent_to = |node: &NodeId| led?.sent.get(&node.0).copied();
            let copied = state.incoming().map(|node| size_on(&node).max(sent_to(&node)));
            let (abandoned, adding) = ids(&state.adding)
                .into_iter()
                .partition(|id| state.removing.contains(&NodeId(*id)));
            let own = self.image.balancer_move(id.topic, id.partition);
            Box::new(Reassignment {
                adding,
                abandoned,
                removing: ids(&state.removing),
                reason: own.map(|own| serde_json::from_str(&own.reason).unwrap_or_default()),
                copied_bytes: copied.min().flatten().unwrap_or(0),
                progressed_at: self.now,
                bytes_per_second: None,
            })
        });
        let largest = || state.replicas.iter().filter_map(size_on).max();
        let failed = state.replicas.iter().copied().filter(|node| {
            self.statuses.get(node).is_some_and(|status| status.failed_directories > 0)
                && !self.image.is_directory_online(state, *node)
        });
        let unstarted = state
            .replicas
            .iter()
            .filter(|node| self.replica(id, **node).is_some_and(|replica| replica.failed_to_start));
        let awaits_store =
            |node: &&NodeId| self.replica(id, **node).is_some_and(|replica| replica.awaits_store);
        let mut partition = Partition {
            index: id.partition.0,
            awaiting_store: state.replicas.iter().filter(awaits_store).map(|node| node.0).collect(),
            replicas: ids(&state.replicas),
            reassignment,
            leader: view.leader.map(|node| node.0),
            voters: Some(quorum),
            isr: Some(ids(&view.isr)),
            failed_replicas: failed.map(|node| node.0).collect(),
            awaits_backup: unstarted
                .clone()
                .filter_map(|node| self.replica(id, *node))
                .any(|one| one.awaits_backup),
            failed_to_start: unstarted.map(|node| node.0).collect(),
            size_bytes: led.map(|leader| leader.size).or_else(largest),
            ..Partition::default()
        };
        let epoch = view.leader.and_then(|node| Some(self.image.broker(node)?.registration.epoch));
        let appended = epoch.zip(led.map(|leader| leader.appended));
        history.observe_partition(id, &mut partition, appended, &self.settings, self.now);
        partition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unregistered_voter_is_joining_unless_it_is_a_dedicated_controller() {
        let unregistered = Broker { controller_only: true, ..Broker::default() };
        let status = |is_broker| NodeStatus { is_broker, ..NodeStatus::default() };
        assert!(is_joining(&unregistered, Some(&status(true))));
        assert!(!is_joining(&unregistered, Some(&status(false))));
        assert!(!is_joining(&Broker::default(), Some(&status(true))));
        assert!(!is_joining(&Broker { liveness: Liveness::Down, ..unregistered }, None));
    }
}
