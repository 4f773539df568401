//! Remembers the brokers that an operator has drained by reassignments, so that the balancer does not undo it.
//!
//! Kafka's tools retire a broker by moving its replicas, and demote one by reordering them. Nothing in those
//! requests says so, and they may come in batches. So every reassignment that takes something from a broker is
//! a partial drain, which the balancer respects for a while, and the last one completes it.
//!
//! For example, broker 3 has `t-0` and `t-1`. Moving `t-0` away is a partial drain, and moving `t-1` empties
//! the broker. Moving either one back, or cancelling its move, ends the drain.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, PartitionId, Timestamp, Uuid};
use serde::{Deserialize, Serialize};

use super::decide::{Command, DecideContext, Decision};
use super::image::{MetadataImage, PartitionImage};
use super::record::MetadataRecord;
use super::release::StoredFormat;
use super::text;

/// How far an operator has drained a broker. A later variant includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ManualDrain {
    /// More batches may follow.
    Partial {
        /// When such a reassignment last started or ended.
        #[serde(with = "text")]
        at: Timestamp,
    },
    /// It is the preferred leader of no partition that has another replica.
    Leaders,
    /// It has no replica.
    Replicas,
}

/// The new target replicas of each partition that a request changes.
pub(super) type Targets = BTreeMap<(Uuid, PartitionId), Vec<NodeId>>;

impl MetadataImage {
    #[must_use]
    pub fn manual_drain(&self, broker: NodeId) -> Option<ManualDrain> {
        self.manual_drains.get(&broker).copied()
    }

    /// The record that sets or ends a broker's drain, if that changes anything. There is none before the
    /// upgrade is finalized.
    pub(super) fn drain_record(
        &self,
        id: NodeId,
        drain: Option<ManualDrain>,
    ) -> Option<MetadataRecord> {
        let is_possible =
            self.broker(id).is_some() && self.require_format(StoredFormat::ManualDrains).is_ok();
        (is_possible && self.manual_drain(id) != drain)
            .then_some(MetadataRecord::ManualDrain { id, drain })
    }

    /// The records that end the drains of the brokers to which an operator assigns replicas.
    pub(super) fn end_drain_records<'a>(
        &self,
        brokers: impl IntoIterator<Item = &'a NodeId>,
    ) -> Vec<MetadataRecord> {
        let brokers = BTreeSet::from_iter(brokers);
        brokers.into_iter().filter_map(|id| self.drain_record(*id, None)).collect()
    }
}

/// The preferred leader, unless there is no choice.
fn movable_leader(replicas: &[NodeId]) -> Option<NodeId> {
    replicas.first().copied().filter(|_| replicas.len() > 1)
}

/// The records for an operator's reassignments.
pub(super) fn on_reassignment(
    image: &MetadataImage,
    targets: &Targets,
    now: Timestamp,
) -> Vec<MetadataRecord> {
    let mut gaining = BTreeSet::new();
    let mut losing = BTreeSet::new();
    let mut demoted = BTreeSet::new();
    for (&(topic, index), new) in targets {
        let state = image.topic_by_id(topic).and_then(|topic| topic.partition(index));
        let old = Vec::from_iter(state.into_iter().flat_map(PartitionImage::target));
        gaining.extend(new.iter().filter(|node| !old.contains(node)));
        losing.extend(old.iter().filter(|node| !new.contains(node)));
        if old.first() != new.first() {
            gaining.extend(new.first());
            losing.extend(old.first());
            demoted.extend(movable_leader(&old));
        }
    }
    let mut records = image.end_drain_records(&gaining);
    let losing = &losing - &gaining;
    if losing.is_empty() {
        return records;
    }
    let (holders, leaders) = holders_and_leaders(image, targets);
    for id in losing {
        let drain = if !holders.contains(&id) {
            ManualDrain::Replicas
        } else if demoted.contains(&id) && !leaders.contains(&id) {
            ManualDrain::Leaders
        } else {
            ManualDrain::Partial { at: now }
        };
        let earlier = image.manual_drain(id).filter(|earlier| earlier.is_complete());
        records.extend(image.drain_record(id, Some(drain).max(earlier)));
    }
    records
}

/// The brokers that keep a replica, and those that stay a preferred leader. The balancer's own moves do not
/// count, because it cancels those to a drained broker.
fn holders_and_leaders(
    image: &MetadataImage,
    targets: &Targets,
) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
    let mut holders = BTreeSet::new();
    let mut leaders = BTreeSet::new();
    for topic in image.topics() {
        for (index, state) in topic.iter() {
            let replicas = match targets.get(&(topic.id, index)) {
                Some(target) => target.clone(),
                None if state.is_reassigning()
                    && image.balancer_move(topic.id, index).is_some() =>
                {
                    state.target().filter(|node| !state.adding.contains(node)).collect()
                }
                None => state.target().collect(),
            };
            leaders.extend(movable_leader(&replicas));
            holders.extend(replicas);
        }
    }
    (holders, leaders)
}

/// The records for the end of an operator's move. The wait for the next batch begins only now.
pub(super) fn on_completion(
    image: &MetadataImage,
    state: &PartitionImage,
    now: Timestamp,
) -> Vec<MetadataRecord> {
    let is_partial = |id: &&NodeId| image.manual_drain(**id).is_some_and(|one| !one.is_complete());
    let renew = |id: &NodeId| image.drain_record(*id, Some(ManualDrain::Partial { at: now }));
    state.removing.iter().filter(is_partial).filter_map(renew).collect()
}

/// The records for unpinning partitions with replicas on `holders`. The balancer is to spread them again,
/// which needs the brokers that lost their leaderships, and with the last pin also those that lost replicas.
pub(super) fn on_unpin(
    image: &MetadataImage,
    holders: &BTreeSet<NodeId>,
    keeps_pins: bool,
) -> Vec<MetadataRecord> {
    let ends = |(id, drain): &(&NodeId, &ManualDrain)| match drain {
        ManualDrain::Partial { .. } => true,
        ManualDrain::Leaders => !keeps_pins || holders.contains(id),
        ManualDrain::Replicas => !keeps_pins,
    };
    image.end_drain_records(image.manual_drains.iter().filter(ends).map(|(id, _)| id))
}

impl ManualDrain {
    /// Whether it lasts until the operator ends it.
    #[must_use]
    pub const fn is_complete(self) -> bool {
        !matches!(self, Self::Partial { .. })
    }
}

/// Sets or ends the drains of brokers, for a rebalance that an operator has planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetManualDrains(pub BTreeMap<NodeId, Option<ManualDrain>>);

impl Command for SetManualDrains {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _: &mut DecideContext<'_>) -> Decision<()> {
        let records = self.0.into_iter().filter_map(|(id, drain)| image.drain_record(id, drain));
        Decision { records: records.collect(), reply: () }
    }
}

#[cfg(test)]
mod tests;
