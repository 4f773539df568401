//! Limits how many replicas a broker can hold.
//!
//! Estimates the cost of a replica and rejects new partitions beyond the [`BrokerLimits`]. It does not
//! measure the machine or affect existing replicas.
//!
//! The limits are sent in the registration's feature map, the only field in which earlier releases accept
//! unknown names. A broker that registered without them is not checked. Its heartbeats lower the limit on
//! memory as its producers and groups grow.

use std::collections::BTreeMap;

use ottla_protocol::model::NodeId;

/// The memory charged for a partition with one replica, and of one replica of a Raft group.
const SINGLE_KIB: u64 = 12;
const REPLICATED_KIB: u64 = 100;
/// Only brokers up to 0.2.0 report a limit on maps. Their Raft groups' buffers are mapped one by one.
const REPLICATED_MAPS: u64 = 2;

const REPLICAS: &str = "ottla.limit.replicas";
const MEMORY: &str = "ottla.limit.memory.mib";
const MAPS: &str = "ottla.limit.memory.maps";
/// A feature has two 16-bit numbers, which hold a limit as two digits of this base.
const BASE: u64 = 10_000;

type Features = BTreeMap<String, (i16, i16)>;

/// The limits on one broker's replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLimits {
    /// `ottla.max.partitions.per.broker`
    pub replicas: Option<u64>,
    /// Replicas may use half. Releases up to 0.2.0 register the memory of the machine or cgroup here.
    pub memory_mib: Option<u64>,
    /// `vm.max_map_count`
    pub memory_maps: Option<u64>,
}

/// The limit that new partitions would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExceededLimit {
    #[error("ottla.max.partitions.per.broker is {0}. Raise it")]
    Replicas(u64),
    #[error(
        "they need about {needed} MiB, where ottla.memory.bytes leaves {} MiB of memory for replicas beside the broker's producers and groups. Raise it",
        total / 2
    )]
    Memory { needed: u64, total: u64 },
    #[error("they need up to {needed} memory maps, where vm.max_map_count is {max}. Raise it")]
    MemoryMaps { needed: u64, max: u64 },
}

/// A broker has no capacity for new partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Broker {broker} would hold {replicas} partitions, and {limit} and restart that broker, or delete topics, or move partitions to other brokers."
)]
pub struct BrokerFull {
    broker: NodeId,
    replicas: u64,
    limit: ExceededLimit,
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    single: u64,
    replicated: u64,
}

pub(super) fn is_limit(feature: &str) -> bool {
    [REPLICAS, MEMORY, MAPS].contains(&feature)
}

impl BrokerLimits {
    /// The bytes counted for a partition with one replica, and for a replica of a Raft group.
    pub const REPLICA_BYTES: (u64, u64) = (SINGLE_KIB << 10, REPLICATED_KIB << 10);

    /// Lets replicas use this many bytes.
    #[must_use]
    pub const fn with_replica_memory(self, bytes: u64) -> Self {
        Self { memory_mib: Some((bytes >> 20) * 2), ..self }
    }

    /// The entries for a registration's feature map.
    pub fn to_features(self) -> impl Iterator<Item = (String, (i16, i16))> {
        let digit = |value: u64| i16::try_from(value).unwrap_or(i16::MAX);
        let all = [(REPLICAS, self.replicas), (MEMORY, self.memory_mib), (MAPS, self.memory_maps)];
        all.into_iter().filter_map(move |(name, limit)| {
            Some((name.to_owned(), (digit(limit? / BASE), digit(limit? % BASE))))
        })
    }

    /// How many replicas of replicated partitions fit within the limits.
    #[must_use]
    pub fn replicas_max(self) -> Option<u64> {
        let memory = self.memory_mib.map(|total| total / 2 * 1_024 / REPLICATED_KIB);
        let maps = self.memory_maps.map(|max| max / REPLICATED_MAPS);
        [self.replicas, memory, maps].into_iter().flatten().min()
    }

    /// The limits in a registration's feature map.
    #[must_use]
    pub fn from_features(features: &Features) -> Self {
        let digit = |value: &i16| u64::from(value.unsigned_abs());
        let limit = |name| features.get(name).map(|(high, low)| digit(high) * BASE + digit(low));
        Self { replicas: limit(REPLICAS), memory_mib: limit(MEMORY), memory_maps: limit(MAPS) }
    }

    fn exceeded_by(self, Load { single, replicated }: Load) -> Option<ExceededLimit> {
        if let Some(max) = self.replicas.filter(|max| single + replicated > *max) {
            return Some(ExceededLimit::Replicas(max));
        }
        let needed = (single * SINGLE_KIB + replicated * REPLICATED_KIB).div_ceil(1_024);
        if let Some(total) = self.memory_mib.filter(|total| needed > total / 2) {
            return Some(ExceededLimit::Memory { needed, total });
        }
        let needed = replicated * REPLICATED_MAPS;
        let max = self.memory_maps.filter(|max| needed > *max)?;
        Some(ExceededLimit::MemoryMaps { needed, max })
    }
}

/// The replicas that one command has admitted so far, and those that existed before.
#[derive(Debug, Default)]
pub(super) struct CapacityTracker {
    /// The bytes that the brokers' other state leaves for replicas now, where that is known.
    pub(super) replica_memory: BTreeMap<NodeId, u64>,
    added: BTreeMap<NodeId, Load>,
    partitions_before: Option<u64>,
    /// Counted only near a limit, because that visits every partition.
    before: Option<BTreeMap<NodeId, Load>>,
}

fn count<'a>(partitions: impl Iterator<Item = &'a Vec<NodeId>>) -> BTreeMap<NodeId, Load> {
    let mut loads: BTreeMap<NodeId, Load> = BTreeMap::new();
    for replicas in partitions {
        for node in replicas {
            let load = loads.entry(*node).or_default();
            load.single += u64::from(replicas.len() == 1);
            load.replicated += u64::from(replicas.len() > 1);
        }
    }
    loads
}

impl Load {
    fn plus(self, other: Option<&Self>) -> Self {
        let other = other.copied().unwrap_or_default();
        Self { single: self.single + other.single, replicated: self.replicated + other.replicated }
    }
}

impl CapacityTracker {
    /// Admits all of the new partitions or none. `topics` gives the replicas of existing partitions.
    pub(super) fn admit<'a>(
        &mut self,
        partitions: &[Vec<NodeId>],
        topics: impl Iterator<Item = impl ExactSizeIterator<Item = &'a Vec<NodeId>>> + Clone,
        features_of: impl Fn(NodeId) -> Option<&'a Features>,
    ) -> Result<(), BrokerFull> {
        self.admit_loads(count(partitions.iter()), topics, features_of)
    }

    /// As [`Self::admit`], for the replicas that a reassignment adds to one partition.
    pub(super) fn admit_replicas<'a>(
        &mut self,
        adding: &[NodeId],
        topics: impl Iterator<Item = impl ExactSizeIterator<Item = &'a Vec<NodeId>>> + Clone,
        features_of: impl Fn(NodeId) -> Option<&'a Features>,
    ) -> Result<(), BrokerFull> {
        let new = adding.iter().map(|node| (*node, Load { single: 0, replicated: 1 }));
        self.admit_loads(new.collect(), topics, features_of)
    }

    fn admit_loads<'a>(
        &mut self,
        mut new: BTreeMap<NodeId, Load>,
        mut topics: impl Iterator<Item = impl ExactSizeIterator<Item = &'a Vec<NodeId>>> + Clone,
        features_of: impl Fn(NodeId) -> Option<&'a Features>,
    ) -> Result<(), BrokerFull> {
        let all = || topics.clone().map(|partitions| partitions.len() as u64).sum();
        let at_most =
            Load { single: 0, replicated: *self.partitions_before.get_or_insert_with(all) };
        for (&broker, added) in &mut new {
            *added = added.plus(self.added.get(&broker));
            let Some(limits) = features_of(broker).map(BrokerLimits::from_features) else {
                continue;
            };
            let limits = match self.replica_memory.get(&broker).zip(limits.memory_mib) {
                Some((bytes, _)) => limits.with_replica_memory(*bytes),
                None => limits,
            };
            if limits.exceeded_by(added.plus(Some(&at_most))).is_none() {
                continue;
            }
            let before = self.before.get_or_insert_with(|| count(topics.by_ref().flatten()));
            let load = added.plus(before.get(&broker));
            if let Some(limit) = limits.exceeded_by(load) {
                return Err(BrokerFull { broker, replicas: load.single + load.replicated, limit });
            }
        }
        self.added.extend(new);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;
    use ottla_protocol::model::Uuid;

    use super::*;
    use crate::testing::{Cluster, code_and_message};
    use crate::{
        BrokerState, CreatePartitions, CreateTopics, NewPartitions, NewTopic, RegisterBroker,
    };

    /// Broker 0 without limits, and broker 1 with these.
    fn cluster(limits: BrokerLimits) -> Cluster {
        let mut cluster = Cluster::new(1);
        let registration = RegisterBroker {
            id: NodeId(1),
            incarnation: Uuid::from_u128(7),
            rack: None,
            endpoints: Vec::new(),
            features: limits.to_features().chain(crate::ottla_features()).collect(),
            directories: vec![Uuid::from_u128(1 << 99)],
        };
        cluster.run(registration).unwrap();
        cluster.set_state(1, BrokerState::Active);
        cluster
    }

    fn create(cluster: &mut Cluster, topics: &[(&str, i32)]) -> Vec<bool> {
        let new = |&(name, partitions): &(&str, i32)| NewTopic {
            partitions,
            replication_factor: 2,
            ..NewTopic::with_defaults(name)
        };
        let command =
            CreateTopics { topics: topics.iter().map(new).collect(), ..CreateTopics::default() };
        cluster.run(command).topics.iter().map(|(_, result)| result.is_ok()).collect()
    }

    #[test]
    fn partitions_beyond_a_brokers_limit_are_rejected_with_its_name() {
        let none = BrokerLimits::default();
        for (limits, named) in [
            (
                BrokerLimits { replicas: Some(10), memory_maps: Some(60_001), ..none },
                "per.broker is 10",
            ),
            (BrokerLimits { memory_mib: Some(2), ..none }, "ottla.memory.bytes leaves 1 MiB"),
            (BrokerLimits { memory_maps: Some(10 * REPLICATED_MAPS), ..none }, "vm.max_map_count"),
        ] {
            let mut cluster = cluster(limits);
            assert_eq!(create(&mut cluster, &[("a", 6), ("b", 5), ("c", 4)]), [true, false, true]);
            let topics = vec![NewPartitions { name: "a".to_owned(), count: 7, assignments: None }];
            let mut reply = cluster.run(CreatePartitions { topics, ..CreatePartitions::default() });
            let (code, message) = code_and_message(reply.remove(0).1);
            assert_eq!(code, ErrorCode::PolicyViolation);
            assert!(
                message.starts_with("Broker 1 would hold 11") && message.contains(named),
                "{message}"
            );
            assert_eq!(create(&mut cluster, &[("d", 1), ("__consumer_offsets", 3)]), [false, true]);
        }
    }
}
