//! The facts that automatic balancing keeps in the metadata log, and their records.
//!
//! All are config records of broker resources whose name is no node id (see `identity_records`), so earlier
//! releases keep and ignore them. The commands that change them are in `balance_commands`.
//! Invariant: a controller of an earlier release does not update these records, so a reader checks each one
//! against the topic or broker that it describes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use ottla_config::balance::{BalanceConfig, BalanceMode};
use ottla_protocol::model::{NodeId, PartitionId, Uuid};
use serde::{Deserialize, Serialize};

use super::identity_records::RESOURCE as CLUSTER;
use super::image::{ConfigResource, MetadataImage};
use super::record::{MetadataRecord, ResourceType};

pub(super) const TOPICS: &str = "ottla-topics";
pub(super) const MOVES: &str = "ottla-moves";
const BALANCED: &str = "balance.default";

/// The smallest replication factor that survives the loss of a broker.
pub(super) const SAFE_FACTOR: i16 = 3;

/// The state that an operator gave a broker. It is independent of whether the broker runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminState {
    Active,
    /// The broker gives up its leaderships and keeps its replicas.
    Maintenance,
    /// The broker's replicas and metadata vote move away.
    Leaving,
}

/// A reassignment that the balancer started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerMove {
    /// The brokers of the replicas after the move, preferred leader first.
    pub target: Vec<i32>,
    /// The planner's reason, which the controller does not interpret.
    pub reason: String,
    /// Repairs get most of the bandwidth.
    pub is_repair: bool,
}

fn resource(name: &str) -> ConfigResource {
    ConfigResource::new(ResourceType::Broker, name)
}

fn record(name: &str, key: String, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config { resource: ResourceType::Broker, name: name.to_owned(), key, value }
}

pub(super) fn parse_admin_state(text: &str) -> Option<AdminState> {
    match text {
        "maintenance" => Some(AdminState::Maintenance),
        "leaving" => Some(AdminState::Leaving),
        _ => None,
    }
}

/// Pinned partitions, such as `0-3`.
pub(super) fn parse_range(text: &str) -> Option<RangeInclusive<i32>> {
    let (first, last) = text.split_once('-')?;
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Marks a new cluster as one that balances itself and chooses replication factors.
pub(super) fn balanced_defaults_record() -> MetadataRecord {
    record(CLUSTER, BALANCED.to_owned(), Some("on".to_owned()))
}

impl MetadataImage {
    /// The record that gives a key this value, unless it has it.
    fn update(&self, name: &str, key: String, value: Option<String>) -> Option<MetadataRecord> {
        (self.config(&resource(name), &key) != value.as_deref()).then(|| record(name, key, value))
    }

    /// Whether the cluster was created with balancing. Pausing it later does not make new topics less safe.
    #[must_use]
    pub fn has_balanced_defaults(&self) -> bool {
        self.config(&resource(CLUSTER), BALANCED).is_some()
    }

    /// The mode in effect.
    #[must_use]
    pub fn balance_mode(&self, config: &BalanceConfig) -> BalanceMode {
        let default = if self.has_balanced_defaults() { BalanceMode::On } else { BalanceMode::Off };
        config.mode.unwrap_or(default)
    }

    #[must_use]
    pub fn admin_state(&self, broker: NodeId) -> AdminState {
        let stored = self.config(&resource(CLUSTER), &format!("state.{broker}"));
        stored.and_then(parse_admin_state).unwrap_or(AdminState::Active)
    }

    #[must_use]
    pub fn is_in_maintenance(&self, broker: NodeId) -> bool {
        self.admin_state(broker) == AdminState::Maintenance
    }

    pub(super) fn admin_state_record(
        &self,
        broker: NodeId,
        state: AdminState,
    ) -> Option<MetadataRecord> {
        let value = match state {
            AdminState::Active => None,
            AdminState::Maintenance => Some("maintenance".to_owned()),
            AdminState::Leaving => Some("leaving".to_owned()),
        };
        self.update(CLUSTER, format!("state.{broker}"), value)
    }

    /// Whether an operator removed the node's metadata vote, which the balancer then does not give back.
    #[must_use]
    pub fn stays_observer(&self, node: NodeId) -> bool {
        self.config(&resource(CLUSTER), &format!("observer.{node}")).is_some()
    }

    pub(super) fn observer_record(&self, node: NodeId) -> Option<MetadataRecord> {
        self.update(CLUSTER, format!("observer.{node}"), Some("true".to_owned()))
    }

    /// The brokers that the balancer unregistered and that have not joined again. They tell a repeated
    /// removal from a mistyped id.
    #[must_use]
    pub fn removed_brokers(&self) -> Vec<NodeId> {
        let keys = self.configs(&resource(CLUSTER)).into_iter().flat_map(|values| values.keys());
        let ids = keys.filter_map(|key| key.strip_prefix("removed.")?.parse().ok().map(NodeId));
        ids.filter(|id| self.broker(*id).is_none()).collect()
    }

    pub(super) fn removed_record(&self, broker: NodeId) -> Option<MetadataRecord> {
        self.update(CLUSTER, format!("removed.{broker}"), Some("true".to_owned()))
    }

    /// The records that let a later broker with this id start without this one's state.
    pub(super) fn forget_broker_records(&self, broker: NodeId) -> Vec<MetadataRecord> {
        let keys = [format!("state.{broker}"), format!("observer.{broker}")];
        keys.into_iter().filter_map(|key| self.update(CLUSTER, key, None)).collect()
    }

    /// A value that is kept about a topic until it is deleted.
    pub(super) fn topic_fact(&self, topic: Uuid, key: &str) -> Option<&str> {
        self.config(&resource(TOPICS), &format!("{topic}.{key}"))
    }

    pub(super) fn topic_fact_record(
        &self,
        topic: Uuid,
        key: &str,
        value: Option<String>,
    ) -> Option<MetadataRecord> {
        self.update(TOPICS, format!("{topic}.{key}"), value)
    }

    /// The replication factor that a topic gets once there are enough brokers.
    #[must_use]
    pub fn automatic_factor(&self, topic: Uuid) -> Option<i16> {
        self.topic_fact(topic, "replicas")?.parse().ok()
    }

    pub(super) fn automatic_factor_record(
        &self,
        topic: Uuid,
        factor: i16,
    ) -> Option<MetadataRecord> {
        self.topic_fact_record(topic, "replicas", Some(factor.to_string()))
    }

    /// The partitions of a topic whose replicas a person chose.
    #[must_use]
    pub fn pinned_partitions(&self, topic: Uuid) -> BTreeSet<PartitionId> {
        let count = self.topic_by_id(topic).map_or(0, |known| known.partitions.len());
        let ranges = self.topic_fact(topic, "pinned").unwrap_or_default();
        ranges.split(',').filter_map(parse_range).flatten().take(count).map(PartitionId).collect()
    }

    /// The record that makes exactly these the pinned partitions.
    pub(super) fn pinned_record(
        &self,
        topic: Uuid,
        pinned: &BTreeSet<PartitionId>,
    ) -> Option<MetadataRecord> {
        let mut ranges: Vec<(i32, i32)> = Vec::new();
        for &PartitionId(index) in pinned {
            match ranges.last_mut() {
                Some((_, last)) if *last + 1 == index => *last = index,
                _ => ranges.push((index, index)),
            }
        }
        let ranges: Vec<String> =
            ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
        let value = (!ranges.is_empty()).then(|| ranges.join(","));
        self.topic_fact_record(topic, "pinned", value)
    }

    /// The record that pins these partitions too.
    pub(super) fn pin_record(
        &self,
        topic: Uuid,
        more: impl IntoIterator<Item = PartitionId>,
    ) -> Option<MetadataRecord> {
        let mut pinned = self.pinned_partitions(topic);
        pinned.extend(more);
        self.pinned_record(topic, &pinned)
    }

    /// The partition's ongoing reassignment, if the balancer started it.
    #[must_use]
    pub fn balancer_move(&self, topic: Uuid, partition: PartitionId) -> Option<BalancerMove> {
        let state = self.topic_by_id(topic)?.partition(partition)?;
        let text = self.config(&resource(MOVES), &format!("{topic}.{partition}"))?;
        let stored: BalancerMove = serde_json::from_str(text).ok()?;
        let is_current =
            state.is_reassigning() && state.target().eq(stored.target.iter().copied().map(NodeId));
        is_current.then_some(stored)
    }

    /// All ongoing moves of the balancer. It does not visit other partitions.
    #[must_use]
    pub fn balancer_moves(&self) -> Vec<(Uuid, PartitionId, BalancerMove)> {
        let keys = self.configs(&resource(MOVES)).into_iter().flat_map(|moves| moves.keys());
        keys.filter_map(|key| {
            let (topic, index) = key.split_once('.')?;
            let (topic, index) = (Uuid::parse_str(topic).ok()?, PartitionId(index.parse().ok()?));
            Some((topic, index, self.balancer_move(topic, index)?))
        })
        .collect()
    }

    pub(super) fn move_record(
        &self,
        topic: Uuid,
        partition: PartitionId,
        started: Option<&BalancerMove>,
    ) -> Option<MetadataRecord> {
        let value = started.and_then(|started| serde_json::to_string(started).ok());
        self.update(MOVES, format!("{topic}.{partition}"), value)
    }

    /// The records that remove everything kept here about a topic.
    pub(super) fn forget_topic_records(&self, topic: Uuid) -> Vec<MetadataRecord> {
        let prefix = format!("{topic}.");
        let mut records = Vec::new();
        for name in [TOPICS, MOVES] {
            let Some(values) = self.configs(&resource(name)) else { continue };
            let own =
                values.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
            records.extend(own.map(|(key, _)| record(name, key.clone(), None)));
        }
        records
    }
}
