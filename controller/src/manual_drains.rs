//! Remembers the brokers that an operator has drained by reassignments, so that the balancer leaves them.
//!
//! Kafka's tools retire a broker by moving its replicas, and demote one by reordering them. Nothing in those
//! requests says so, and they may come in batches. So every reassignment that takes something from a broker
//! is a partial drain, which the balancer respects for a while, and the last one completes it.
//!
//! For example, broker 3 has `t-0` and `t-1`. Moving `t-0` away is a partial drain, and moving `t-1` empties
//! the broker. Moving either one back, or cancelling its move, ends the drain.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::{NodeId, PartitionId, Timestamp, Uuid};

use super::decide::{Command, DecideContext, Decision};
use super::drain_state::{DrainExtent, ManualDrain};
use super::image::{MetadataImage, PartitionImage};
use super::record::MetadataRecord;
use super::release::StoredFormat;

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
        let drain = drain.filter(|drain| *drain != ManualDrain::default());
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
            demoted.extend(movable_leader(&old));
        }
    }
    let mut records = image.end_drain_records(&gaining);
    let drained = &(&losing | &demoted) - &gaining;
    if drained.is_empty() {
        return records;
    }
    let (holders, leaders) = holders_and_leaders(image, targets);
    for id in drained {
        let mut drain = image.manual_drain(id).unwrap_or_default();
        if losing.contains(&id) {
            drain.replicas = Some(DrainExtent::after(drain.replicas, !holders.contains(&id), now));
        }
        if demoted.contains(&id) {
            drain.leaders = Some(DrainExtent::after(drain.leaders, !leaders.contains(&id), now));
        }
        records.extend(image.drain_record(id, Some(drain)));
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
    let renew = |id: &NodeId| {
        let drain = image.manual_drain(*id)?;
        let replicas = Some(DrainExtent::after(Some(drain.replicas?), false, now));
        image.drain_record(*id, Some(ManualDrain { replicas, ..drain }))
    };
    state.removing.iter().filter_map(renew).collect()
}

/// The records for deleting topics. An operator may delete what is not worth a move, and so complete a drain.
pub(super) fn on_deletion(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    deleted: &BTreeSet<Uuid>,
) -> Vec<MetadataRecord> {
    let drains = in_effect(image, context);
    if drains.is_empty() {
        return Vec::new();
    }
    let topics = deleted.iter().filter_map(|id| image.topic_by_id(*id));
    let gone =
        topics.flat_map(|topic| topic.iter().map(|(index, _)| ((topic.id, index), Vec::new())));
    let (holders, _) = holders_and_leaders(image, &gone.collect());
    let emptied =
        drains.iter().filter(|(id, drain)| drain.replicas.is_some() && !holders.contains(id));
    emptied.filter_map(|(id, _)| image.drain_record(*id, Some(ManualDrain::EMPTIED))).collect()
}

/// The records for unpinning partitions with replicas on `holders`. The balancer is to spread them again, but
/// an emptied broker may be about to be switched off.
pub(super) fn on_unpin(image: &MetadataImage, holders: &BTreeSet<NodeId>) -> Vec<MetadataRecord> {
    let is_complete = |extent: &DrainExtent| *extent == DrainExtent::Complete;
    let shorten = |(id, drain): (&NodeId, &ManualDrain)| {
        let leaders = drain.leaders.filter(|extent| is_complete(extent) && !holders.contains(id));
        image.drain_record(
            *id,
            Some(ManualDrain { leaders, replicas: drain.replicas.filter(is_complete) }),
        )
    };
    image.manual_drains.iter().filter_map(shorten).collect()
}

/// The drains without their expired parts. There are none while the balancer is off.
pub(super) fn in_effect(
    image: &MetadataImage,
    context: &DecideContext<'_>,
) -> BTreeMap<NodeId, ManualDrain> {
    let has_drains = !image.manual_drains.is_empty();
    let Some(balance) = has_drains.then(|| context.settings.balancing(image)).flatten() else {
        return BTreeMap::new();
    };
    let lasts = |extent: &DrainExtent| {
        extent.age_ms(context.now).is_none_or(|age| u128::from(age) < balance.absent.as_millis())
    };
    let current = |(id, drain): (&NodeId, &ManualDrain)| {
        (
            *id,
            ManualDrain {
                leaders: drain.leaders.filter(lasts),
                replicas: drain.replicas.filter(lasts),
            },
        )
    };
    image.manual_drains.iter().map(current).collect()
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
