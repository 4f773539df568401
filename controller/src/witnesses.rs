//! Stores the witnesses of partitions with an even number of replicas, and executes their commands.
//!
//! `ottla_quorum::witness` has the rules. The witnesses are kept apart from the topics, so that a failover
//! makes no broker reload a topic.
//! Invariant: a state is never reset. It is only removed, and then a leader has to register again.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{PartitionId, Uuid};
use ottla_quorum::QuorumRule;
use ottla_quorum::witness::{self, WitnessCommand, WitnessReply, WitnessState};
use serde::{Deserialize, Serialize};

use super::decide::{Command, DecideContext, Decision};
use super::error::ApplyError;
use super::image::{ConfigResource, MetadataImage};
use super::record::MetadataRecord;
use super::release::StoredFormat;
use super::settings::ControllerSettings;
use super::text;
use super::witness_record::WitnessRecord;

/// The cluster-wide switch.
pub(super) const KEY: &str = "ottla.witness.enable";
/// The feature that stands in while [`KEY`] is not set. Clients neither see nor change it.
pub(super) const DEFAULT_FEATURE: &str = "ottla.witness";

/// Switches witnesses on unless the node's own configuration says otherwise.
pub(super) fn default_record(
    settings: &ControllerSettings,
    default: bool,
) -> Option<MetadataRecord> {
    let is_on = settings.static_values().get(KEY).map_or(default, |value| is_true(value));
    is_on.then(|| MetadataRecord::Feature { name: DEFAULT_FEATURE.to_owned(), level: 1 })
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

impl MetadataImage {
    /// Whether partitions with an even number of replicas get a witness, and may use it.
    #[must_use]
    pub fn uses_witness(&self) -> bool {
        let is_set = self.config(&ConfigResource::cluster_default(), KEY).map(is_true);
        is_set.unwrap_or_else(|| self.feature_level(DEFAULT_FEATURE) > 0)
            && StoredFormat::Witness.since() <= self.finalized_release()
    }

    /// Whether the partition has ever had a witness, which its voters may still include.
    #[must_use]
    pub fn had_witness(&self, topic: Uuid, partition: PartitionId) -> bool {
        self.witnesses.get(topic, partition).is_some()
    }

    /// Whether the partition's group starts with the witness among its voters.
    #[must_use]
    pub fn has_initial_witness(&self, topic: Uuid, partition: PartitionId) -> bool {
        self.witnesses.get(topic, partition).is_some_and(|record| record.is_initial_voter)
    }

    /// The witness of the partition's current formation.
    #[must_use]
    pub fn witness(&self, topic: Uuid, partition: PartitionId) -> Option<WitnessState> {
        let record = self.witnesses.get(topic, partition)?;
        let current = self.topic_by_id(topic)?.partition(partition)?.formation_count();
        record.state.filter(|_| record.formation == current)
    }

    /// All records, including those without a current state.
    pub fn witness_records(&self) -> impl Iterator<Item = &WitnessRecord> {
        self.witnesses.records()
    }

    /// The records that are new or different since an earlier image.
    pub fn witness_records_since(&self, earlier: &Self) -> impl Iterator<Item = &WitnessRecord> {
        self.witnesses.changed_since(&earlier.witnesses)
    }

    pub(super) fn apply_witness(&mut self, record: &WitnessRecord) -> Result<(), ApplyError> {
        let WitnessRecord { topic_id, partition, .. } = *record;
        let topic = self.topic_by_id(topic_id).ok_or(ApplyError::UnknownTopicId(topic_id))?;
        if topic.partition(partition).is_none() {
            return Err(ApplyError::UnknownPartition { topic: topic.name.clone(), partition });
        }
        Arc::make_mut(&mut self.witnesses).insert(*record);
        Ok(())
    }

    pub(super) fn remove_witnesses(&mut self, topic: Uuid) {
        Arc::make_mut(&mut self.witnesses).remove_topic(topic);
    }

    /// The witnesses of the partitions that these records create.
    pub(super) fn witness_records_after(&self, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
        // The partitions in a snapshot are not new.
        if matches!(records.first(), Some(MetadataRecord::Snapshot)) || !self.uses_witness() {
            return Vec::new();
        }
        let witness = |record: &MetadataRecord| match record {
            MetadataRecord::Partition { topic_id, partition, replicas, adding, .. }
                if adding.is_empty() && QuorumRule::majority_of(replicas.len()).is_even() =>
            {
                Some(WitnessRecord {
                    topic_id: *topic_id,
                    partition: *partition,
                    is_initial_voter: true,
                    formation: 0,
                    state: Some(WitnessState::default()),
                })
            }
            MetadataRecord::PartitionChange(change)
                if change.replicas.is_some() && PlantedBug::MoveResetsRecord.is_active() =>
            {
                let record = self.witnesses.get(change.topic_id, change.partition)?;
                Some(WitnessRecord { state: Some(WitnessState::default()), ..*record })
            }
            _ => None,
        };
        records.iter().filter_map(witness).map(MetadataRecord::Witness).collect()
    }

    /// Removes every state, because lost controllers may have committed later ones.
    pub(super) fn forget_witnesses(&self) -> impl Iterator<Item = MetadataRecord> {
        let state = PlantedBug::RecoveryLeavesEmptyRecord.is_active().then(WitnessState::default);
        let known = self.witness_records().filter(|record| record.state.is_some());
        known.map(move |record| MetadataRecord::Witness(WitnessRecord { state, ..*record }))
    }
}

/// A command for the witness of one formation of a partition's group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessRequest {
    #[serde(with = "text")]
    pub topic_id: Uuid,
    #[serde(with = "text")]
    pub partition: PartitionId,
    pub formation: u32,
    pub command: WitnessCommand,
}

/// Executes one broker's commands in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AskWitnesses(pub Vec<WitnessRequest>);

impl Command for AskWitnesses {
    /// One for each request.
    type Reply = Vec<WitnessReply>;

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<Self::Reply> {
        let is_enabled = image.uses_witness();
        let mut changed = BTreeMap::<_, WitnessRecord>::new();
        let execute = |WitnessRequest { topic_id, partition, formation, command }| {
            let current = image.topic_by_id(topic_id).and_then(|topic| topic.partition(partition));
            let is_allowed = is_enabled || matches!(command, WitnessCommand::Close { .. });
            if !is_allowed || current.is_none_or(|current| current.formation_count() != formation) {
                return WitnessReply::Refused { term: 0 };
            }
            let before = match changed.get(&(topic_id, partition)) {
                Some(record) => record.state,
                None => image.witness(topic_id, partition),
            };
            let mut state = before;
            let reply = witness::apply(&mut state, command);
            if state != before {
                let is_initial_voter = image.has_initial_witness(topic_id, partition);
                let record =
                    WitnessRecord { topic_id, partition, is_initial_voter, formation, state };
                changed.insert((topic_id, partition), record);
            }
            reply
        };
        let reply = self.0.into_iter().map(execute).collect();
        Decision { records: changed.into_values().map(MetadataRecord::Witness).collect(), reply }
    }
}

#[cfg(test)]
mod tests;
