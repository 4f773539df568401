//! The metadata record of a partition's witness, and the table of all of them. `witnesses` decides when a
//! record changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::{PartitionId, Uuid};
use ottla_quorum::witness::WitnessState;
use serde::{Deserialize, Serialize};

use super::text;

/// The witness of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WitnessRecord {
    #[serde(with = "text")]
    pub topic_id: Uuid,
    #[serde(with = "text")]
    pub partition: PartitionId,
    /// The group starts with the witness among its voters. This never changes, so all replicas agree on it.
    pub is_initial_voter: bool,
    /// The formation of the group that `state` belongs to.
    pub formation: u32,
    /// `None` after a recovery of the controllers, whose copy may have been outdated.
    pub state: Option<WitnessState>,
}

type Shard = BTreeMap<(Uuid, PartitionId), WitnessRecord>;

/// All records, in shards that successive images share. A failover publishes hundreds of images that differ
/// in a few records each, and no node should copy or compare the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Witnesses {
    /// No shard is empty, so that equal tables have equal shards.
    shards: BTreeMap<u8, Arc<Shard>>,
}

fn shard_of(topic: Uuid, partition: PartitionId) -> u8 {
    topic.as_bytes()[15].wrapping_add(partition.0.to_le_bytes()[0])
}

impl Witnesses {
    pub(super) fn get(&self, topic: Uuid, partition: PartitionId) -> Option<&WitnessRecord> {
        self.shards.get(&shard_of(topic, partition))?.get(&(topic, partition))
    }

    pub(super) fn len(&self) -> usize {
        self.shards.values().map(|shard| shard.len()).sum()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &WitnessRecord> {
        self.shards.values().flat_map(|shard| shard.values())
    }

    /// The records that `earlier` lacks, or has with other values.
    pub(super) fn changed_since(&self, earlier: &Self) -> impl Iterator<Item = &WitnessRecord> {
        self.shards.iter().flat_map(|(index, shard)| {
            let before = earlier.shards.get(index);
            let is_shared = before.is_some_and(|before| Arc::ptr_eq(before, shard));
            let records = (!is_shared).then(|| shard.iter()).into_iter().flatten();
            records.filter_map(move |(key, record)| {
                (before.and_then(|before| before.get(key)) != Some(record)).then_some(record)
            })
        })
    }

    pub(super) fn insert(&mut self, record: WitnessRecord) {
        let shard = self.shards.entry(shard_of(record.topic_id, record.partition)).or_default();
        Arc::make_mut(shard).insert((record.topic_id, record.partition), record);
    }

    pub(super) fn remove_topic(&mut self, topic: Uuid) {
        let all = (topic, PartitionId(i32::MIN))..=(topic, PartitionId(i32::MAX));
        self.shards.retain(|_, shard| {
            if shard.range(all.clone()).next().is_some() {
                Arc::make_mut(shard).extract_if(all.clone(), |_, _| true).for_each(drop);
            }
            !shard.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(topic: u128, partition: i32, formation: u32) -> WitnessRecord {
        WitnessRecord {
            topic_id: Uuid::from_u128(topic),
            partition: PartitionId(partition),
            is_initial_voter: true,
            formation,
            state: None,
        }
    }

    fn table(topic: u128) -> Witnesses {
        let mut table = Witnesses::default();
        (0..200).for_each(|partition| table.insert(record(topic, 2 * partition, 0)));
        table
    }

    #[test]
    fn only_new_and_different_records_count_as_changed() {
        let earlier = table(1);
        let mut later = earlier.clone();
        let changes = [record(1, 2, 1), record(1, 3, 0)];
        changes.into_iter().chain([record(1, 4, 0)]).for_each(|one| later.insert(one));
        assert_eq!(Vec::from_iter(later.changed_since(&earlier).copied()), changes);
        assert_eq!(table(1).changed_since(&earlier).count(), 0, "no shard is shared");
    }

    #[test]
    fn a_removed_topic_leaves_the_table_as_it_was() {
        let mut both = table(1);
        (0..300).for_each(|partition| both.insert(record(2, partition, 0)));
        assert_eq!(both.len(), 500);
        both.remove_topic(Uuid::from_u128(2));
        assert_eq!(both, table(1));
    }
}
