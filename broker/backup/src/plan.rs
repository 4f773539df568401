//! What comes back of a cluster, from what is left of it.
//!
//! Owns: the decision, as one command to the controller and the offsets that go with it, and what a person is
//! told. Never: reads the store or changes anything. Invariants: no group is beyond the end of a partition,
//! or before its start; a leader of the new partition has a later epoch than any of the old one.

use std::collections::BTreeMap;

use ottla_config::topic::has_tier;
use ottla_coordinator::metadata::{
    Beginning, LostPartition, LostTopic, MetadataImage, RestoreCluster, TopicImage, Validation,
    topic_name,
};
use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, Uuid};

use crate::boundary::{Boundary, EPOCHS_UNSEEN_MAX, Gap};
use crate::node::{Committed, End, Known, Reader};
use crate::report::{AbortedTransaction, ProducerReport, Report, TopicReport};

/// Marks of the lost cluster that the newest list does not show.
const GENERATIONS_UNSEEN_MAX: u64 = 1_000;

/// What is left of a cluster, but for its records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lost {
    /// `None` for a Kafka.
    pub cluster: Option<String>,
    pub taken: Option<Timestamp>,
    pub image: MetadataImage,
    pub known: Known,
    /// How many offsets are skipped beyond the ends that are `known`.
    pub gap: Gap,
    /// How each tiered partition continues.
    pub boundaries: BTreeMap<(Uuid, PartitionId), Boundary>,
    /// What was found out on the way.
    pub notes: Vec<String>,
}

impl Lost {
    /// What the cluster last recorded of a partition; all zero where it recorded nothing.
    pub(crate) fn last_known(&self, topic: Uuid, partition: PartitionId) -> End {
        let state = self.image.topic_by_id(topic).and_then(|topic| topic.partition(partition));
        let epoch = state.map_or(LeaderEpoch::ZERO, |state| state.leader_epoch);
        let nothing = End { start: Offset::ZERO, high_watermark: Offset::ZERO, epoch };
        let end = self.known.ends.get(&(topic, partition)).copied().unwrap_or(nothing);
        End { epoch: end.epoch.max(epoch), ..end }
    }
}

/// What the store has of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stored {
    pub begins: Beginning,
    pub bytes: u64,
}

/// What the store has, by partition. One that is missing has nothing there.
pub(crate) type AllStored = BTreeMap<(Uuid, PartitionId), Stored>;

/// What is to be done.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub command: RestoreCluster,
    pub offsets: BTreeMap<Reader, Committed>,
    pub report: Report,
}

/// Whether the records of a topic are in the store.
#[must_use]
pub(crate) fn is_tiered(image: &MetadataImage, topic: &TopicImage) -> bool {
    image.topic_configs(&topic.name).is_some_and(|configs| has_tier(configs))
}

/// Decides what comes back.
#[must_use]
pub(crate) fn plan(lost: Lost, stored: &AllStored, now: Timestamp) -> Plan {
    let Lost { cluster, taken, image, known, boundaries, notes, .. } = lost;
    let offset_gap = boundaries.values().map(|boundary| boundary.gap).max().unwrap_or(0);
    // Nobody knows how many replicas the topics of a Kafka had.
    let knows_factor = cluster.is_some();
    let (taken, aborted) = (taken.map(|taken| taken.0), aborted(&image, &boundaries));
    let mut report = Report { cluster, taken, offset_gap, aborted, notes, ..Report::default() };
    let (mut topics, mut there, empty) = (Vec::new(), BTreeMap::new(), Boundary::default());
    for topic in image.topics().filter(|topic| !topic_name::is_internal(&topic.name)) {
        let tiered = is_tiered(&image, topic);
        let mut row = TopicReport {
            topic: topic.name.to_string(),
            partitions: topic.partitions.len(),
            tiered,
            ..TopicReport::default()
        };
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (partition, state) in topic.iter() {
            let end = known.ends.get(&(topic.id, partition));
            let stored = stored.get(&(topic.id, partition)).filter(|_| tiered);
            let boundary = boundaries.get(&(topic.id, partition)).unwrap_or(&empty);
            let begins = stored.map(|of| of.begins.clone()).unwrap_or_default();
            let restored_end = boundary.restored_end();
            row.records += restored_end.since(boundary.start);
            row.gone += end.map_or(0, |end| end.high_watermark.since(restored_end).max(0));
            row.bytes += stored.map_or(0, |stored| stored.bytes);
            row.newest = row.newest.max(boundary.tail.newest.map(|newest| newest.0));
            let last = begins.epochs.last().map(|last| last.epoch);
            let epochs = [Some(state.leader_epoch), end.map(|end| end.epoch), last];
            let epoch = epochs.into_iter().flatten().max().unwrap_or(LeaderEpoch::ZERO);
            there.insert((row.topic.clone(), partition), boundary);
            partitions.push(LostPartition {
                epoch: LeaderEpoch(epoch.0.max(0).saturating_add(EPOCHS_UNSEEN_MAX)),
                begins: tiered.then(|| Beginning {
                    generation: begins.generation + GENERATIONS_UNSEEN_MAX,
                    start: boundary.start,
                    end: boundary.next,
                    ..begins
                }),
            });
        }
        report.topics.push(row);
        topics.push(LostTopic {
            name: topic.name.clone(),
            // One without records to go on with begins anew, and clients can see that it is another one.
            id: tiered.then_some(topic.id),
            replication_factor: match i16::try_from(topic.replication_factor()) {
                Ok(factor) if knows_factor => factor,
                _ => -1,
            },
            configs: image.topic_configs(&topic.name).map(|of| (**of).clone()).unwrap_or_default(),
            partitions,
        });
    }
    let offsets = cut(known.offsets, &there, &mut report);
    let validation = Validation::AndApply;
    let command = RestoreCluster { topics, lost: image, now, validation };
    Plan { command, offsets, report }
}

/// The transactions that the restore aborts, by producer.
fn aborted(
    image: &MetadataImage,
    boundaries: &BTreeMap<(Uuid, PartitionId), Boundary>,
) -> Vec<ProducerReport> {
    let name = |id: &Uuid| image.topic_name(*id).map(ToString::to_string).unwrap_or_default();
    let mut reports: BTreeMap<ProducerId, ProducerReport> = BTreeMap::new();
    for ((topic, partition), boundary) in boundaries {
        for (producer, first) in boundary.aborted() {
            let report = reports.entry(producer).or_default();
            report.producer_id = producer.0;
            let (topic, partition, first_offset) = (name(topic), partition.0, first.0);
            report.transactions.push(AbortedTransaction { topic, partition, first_offset });
        }
    }
    for ((topic, partition), boundary) in boundaries {
        for producer in &boundary.tail.producers {
            if let Some(report) = reports.get_mut(producer)
                && boundary.aborted().all(|(aborted, _)| aborted != *producer)
            {
                report.other_partitions.push(format!("{}-{partition}", name(topic)));
            }
        }
    }
    reports.into_values().collect()
}

/// Offsets of groups within what is there. A group that has read all of it continues at the first new
/// record: the skipped offsets are not its lag.
fn cut(
    offsets: BTreeMap<Reader, Committed>,
    there: &BTreeMap<(String, PartitionId), &Boundary>,
    report: &mut Report,
) -> BTreeMap<Reader, Committed> {
    let mut kept = BTreeMap::new();
    let mut last = None;
    for (reader, committed) in offsets {
        // Of a topic that was deleted meanwhile.
        let Some(boundary) = there.get(&(reader.topic.clone(), reader.partition)) else {
            continue;
        };
        let within = committed.offset.clamp(boundary.start, boundary.restored_end());
        report.offsets_cut += usize::from(within != committed.offset);
        let offset = if within == boundary.restored_end() { boundary.next } else { within };
        let committed = if offset == committed.offset {
            committed
        } else {
            Committed { offset, epoch: LeaderEpoch::NONE, ..committed }
        };
        if last.as_ref() != Some(&reader.group) {
            report.groups += 1;
            last = Some(reader.group.clone());
        }
        kept.insert(reader, committed);
    }
    kept
}

#[cfg(test)]
mod tests {
    use ottla_coordinator::metadata::{EpochBegan, MetadataRecord, ResourceType};
    use ottla_protocol::model::NodeId;

    use super::*;
    use crate::boundary::Tail;
    use crate::boundary::tests::{known, tail};
    use crate::node::tests::{committed, reader};

    const TIERED: Uuid = Uuid::from_u128(7 << 64);
    const PLAIN: Uuid = Uuid::from_u128(8 << 64);

    fn lost() -> Lost {
        let partition = |topic_id, partition| MetadataRecord::Partition {
            topic_id,
            partition: PartitionId(partition),
            replicas: vec![NodeId(1), NodeId(2)],
            directories: vec![Uuid::nil(); 2],
            isr: vec![NodeId(1)],
            leader: NodeId(1),
            leader_epoch: LeaderEpoch(3),
            partition_epoch: 5,
            adding: Vec::new(),
            removing: Vec::new(),
            keys: Vec::new(),
            formation: None,
            founders: Vec::new(),
            founded_in: Vec::new(),
        };
        let topic = |name: &str, id| MetadataRecord::Topic { name: name.into(), id };
        let config = MetadataRecord::Config {
            resource: ResourceType::Topic,
            name: "orders".to_owned(),
            key: "remote.storage.enable".to_owned(),
            value: Some("true".to_owned()),
        };
        let records = [
            MetadataRecord::Cluster { id: "old".to_owned() },
            topic("__consumer_offsets", Uuid::from_u128(1 << 64)),
            topic("orders", TIERED),
            partition(TIERED, 0),
            partition(TIERED, 1),
            config,
            topic("plain", PLAIN),
            partition(PLAIN, 0),
        ];
        let mut image = MetadataImage::default();
        image.apply_all(&records).unwrap();
        let end =
            |at| End { start: Offset(200), high_watermark: Offset(at), epoch: LeaderEpoch(9) };
        let offsets = [
            (reader("g", "orders", 0), committed(950, 0)),
            (reader("g", "orders", 1), committed(30, 0)),
            (reader("g", "plain", 0), committed(44, 0)),
            (reader("h", "gone", 0), committed(1, 0)),
            (reader("i", "orders", 0), committed(500, 0)),
        ];
        let ends = [((TIERED, PartitionId(0)), end(1_000)), ((PLAIN, PartitionId(0)), end(50))];
        let first = Boundary::decide(tail(100, 900, &[(7, 880)]), end(1_000), Gap::Of(500));
        let second = Tail { producers: vec![ProducerId(7), ProducerId(8)], ..tail(0, 0, &[]) };
        let second = Boundary::decide(second, known(0, 0), Gap::Of(500));
        let boundaries = [((TIERED, PartitionId(0)), first), ((TIERED, PartitionId(1)), second)];
        let known = Known { offsets: offsets.into(), ends: ends.into() };
        let (cluster, taken) = (Some("old".to_owned()), Some(Timestamp(5)));
        Lost { cluster, taken, image, known, boundaries: boundaries.into(), ..Lost::default() }
    }

    fn stored() -> AllStored {
        let begins = Beginning {
            generation: 40,
            start: Offset(100),
            end: Offset(900),
            epochs: vec![EpochBegan { epoch: LeaderEpoch(12), start: Offset(100) }],
            note: vec![1].into(),
        };
        let stored = Stored { begins, bytes: 77 };
        [((TIERED, PartitionId(0)), stored)].into()
    }

    #[test]
    fn what_is_in_the_store_comes_back_and_the_rest_is_named() {
        let Plan { command, offsets, report } = plan(lost(), &stored(), Timestamp(6));
        let rows: Vec<_> =
            report.topics.iter().map(|of| (&*of.topic, of.records, of.gone)).collect();
        assert_eq!(rows, [("orders", 700, 100), ("plain", 0, 50)]);
        assert_eq!((report.groups, report.offsets_cut), (2, 3));
        let at = |group: &str, topic: &str, partition| {
            let of = &offsets[&reader(group, topic, partition)];
            (of.offset.0, of.epoch.0)
        };
        assert_eq!(at("g", "orders", 0), (1_500, -1), "at the first new record");
        assert_eq!(at("g", "orders", 1), (500, -1), "nothing is there");
        assert_eq!(at("i", "orders", 0), (500, 2), "as it was");
        assert_eq!(offsets.len(), 4, "a topic that is gone has none");

        let [orders, plain] = command.topics.as_slice() else { panic!("{command:?}") };
        assert_eq!((orders.id, plain.id), (Some(TIERED), None));
        let [first, second] = orders.partitions.as_slice() else { panic!("{orders:?}") };
        assert!(first.epoch > LeaderEpoch(12) && second.epoch > LeaderEpoch(3));
        let begins = first.begins.as_ref().unwrap();
        assert!(
            begins.generation > 40 && (begins.start, begins.end) == (Offset(200), Offset(1_500))
        );
        assert_eq!(
            second.begins.as_ref().map(|of| (of.start, of.end)),
            Some((Offset(0), Offset(500)))
        );
        assert_eq!(plain.partitions[0].begins, None);
    }

    #[test]
    fn an_aborted_transaction_is_reported_with_its_producers_other_partitions() {
        let aborted =
            AbortedTransaction { topic: "orders".into(), partition: 0, first_offset: 880 };
        let (transactions, other_partitions) = (vec![aborted], vec!["orders-1".to_owned()]);
        let expected = ProducerReport { producer_id: 7, transactions, other_partitions };
        assert_eq!(plan(lost(), &stored(), Timestamp(6)).report.aborted, [expected]);
    }
}
