//! The inputs of a health report, and the questions that several of its checks ask.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::QuorumRule;

use crate::cluster::{Broker, BrokerId, Cluster, Liveness, Millis, Partition};
use crate::quorum::Quorum;
use crate::racks;
use crate::settings::Settings;

pub(super) struct Context<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) settings: &'a Settings,
    pub(super) now: Millis,
    pub(super) visible: &'a dyn Fn(&str) -> bool,
    pub(super) racks: usize,
    /// Whether the brokers that are up can hold every partition, so that one that is down can be removed.
    pub(super) running_brokers_suffice: bool,
    brokers: BTreeMap<BrokerId, &'a Broker>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        settings: &'a Settings,
        now: Millis,
        visible: &'a dyn Fn(&str) -> bool,
    ) -> Self {
        let racks: BTreeSet<_> =
            cluster.remaining_brokers().filter_map(|one| one.rack.as_ref()).collect();
        let brokers = cluster.brokers.iter().map(|broker| (broker.id, broker)).collect();
        let running = cluster.remaining_brokers().filter(|broker| broker.is_up()).count();
        let running_brokers_suffice = cluster.partitions().all(|(_, partition)| {
            partition.leader.is_some() && partition.target().count() <= running
        });
        Self {
            cluster,
            settings,
            now,
            visible,
            racks: racks.len(),
            running_brokers_suffice,
            brokers,
        }
    }

    pub(super) fn broker(&self, id: BrokerId) -> Option<&'a Broker> {
        self.brokers.get(&id).copied()
    }

    pub(super) fn quorum(&self, partition: &Partition) -> Quorum {
        partition.quorum(|id| self.broker(id))
    }

    pub(super) fn is_up(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(Broker::is_up)
    }

    pub(super) fn is_down(&self, id: BrokerId) -> bool {
        self.broker(id).is_some_and(|broker| broker.liveness == Liveness::Down)
    }

    pub(super) fn rack(&self, id: BrokerId) -> Option<&'a str> {
        self.broker(id)?.rack.as_deref()
    }

    pub(super) fn elapsed(&self, since: Millis) -> Millis {
        self.cluster.elapsed(since, self.now)
    }

    /// The rack without which the group has no quorum. One that survives no failure has a risk of its own.
    pub(super) fn critical_rack(&self, members: &[BrokerId], rule: QuorumRule) -> Option<&'a str> {
        if self.racks < 2 || rule.tolerated_failures() == 0 {
            return None;
        }
        let all: Vec<&str> = members.iter().filter_map(|id| self.rack(*id)).collect();
        let allowed = racks::allowed(rule);
        all.iter().copied().find(|rack| all.iter().filter(|other| *other == rack).count() > allowed)
    }
}
