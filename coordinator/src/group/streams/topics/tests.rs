//! Tests topologies whose topics exist, are missing or have the wrong partition count.

use ottla_protocol::model::{LeaderEpoch, NodeId, PartitionId, Uuid};

use super::*;
use crate::group::streams::CopartitionGroup;
use crate::metadata::MetadataRecord;

fn image(topics: &[(&str, i32)]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for (at, (name, partitions)) in topics.iter().enumerate() {
        let id = Uuid::from_u128(at as u128 + 1);
        let mut records = vec![MetadataRecord::Topic { name: (*name).into(), id }];
        records.extend((0..*partitions).map(|partition| MetadataRecord::Partition {
            topic_id: id,
            partition: PartitionId(partition),
            replicas: vec![NodeId(0)],
            directories: vec![Uuid::from_u128(1)],
            isr: vec![NodeId(0)],
            leader: NodeId(0),
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            adding: Vec::new(),
            removing: Vec::new(),
            keys: Vec::new(),
            formation: None,
            initial_replicas: Vec::new(),
            initial_directories: Vec::new(),
        }));
        image.apply_all(&records).unwrap();
    }
    image
}

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic { name: name.into(), partitions, ..InternalTopic::default() }
}

fn names(names: &[&str]) -> Vec<Arc<str>> {
    names.iter().map(|name| Arc::from(*name)).collect()
}

/// A topology that repartitions `in` through `r` and counts it.
fn count_topology(partitions_of_r: i32) -> Topology {
    let first = Subtopology {
        source_topics: names(&["in"]),
        repartition_sinks: names(&["r"]),
        ..Subtopology::default()
    };
    let second = Subtopology {
        repartition_sources: vec![internal("r", partitions_of_r)],
        changelog_topics: vec![internal("c", 0)],
        ..Subtopology::default()
    };
    let subtopologies = BTreeMap::from([("0".into(), first), ("1".into(), second)]);
    Topology { epoch: 0, subtopologies }
}

fn problem(topology: &Topology, topics: &[(&str, i32)]) -> (StatusCode, String) {
    let status = configure(topology, &image(topics)).unwrap().problem.unwrap();
    (status.code, status.detail)
}

#[test]
fn internal_topics_inherit_the_source_partition_count() {
    let configured = configure(&count_topology(0), &image(&[("in", 3)])).unwrap();
    assert_eq!(configured.tasks, BTreeMap::from([("0".into(), 3), ("1".into(), 3)]));
    assert_eq!(configured.missing, [internal("c", 3), internal("r", 3)]);
    assert!(!configured.is_ready());
    let configured =
        configure(&count_topology(5), &image(&[("in", 3), ("r", 5), ("c", 5)])).unwrap();
    assert_eq!(configured.tasks, BTreeMap::from([("0".into(), 3), ("1".into(), 5)]));
    assert!(configured.is_ready() && configured.missing.is_empty());
}

#[test]
fn the_status_reports_missing_and_mismatched_topics() {
    let topology = count_topology(0);
    let expected = "Source topics in are missing.".to_owned();
    assert_eq!(problem(&topology, &[]), (StatusCode::MissingSourceTopics, expected));
    let expected = "Internal topics are missing: c, r".to_owned();
    assert_eq!(problem(&topology, &[("in", 3)]), (StatusCode::MissingInternalTopics, expected));
    let (code, detail) = problem(&topology, &[("in", 3), ("r", 3), ("c", 2)]);
    assert_eq!(code, StatusCode::IncorrectlyPartitionedTopics);
    assert_eq!(detail, "Existing topic c has different number of partitions: expected 3, found 2");
}

#[test]
fn copartitioned_topics_need_equal_partition_counts() {
    let join = |sources: &[&str], repartition: Vec<InternalTopic>| {
        let indexes = |count: usize| (0..i16::try_from(count).unwrap()).collect();
        let writer = Subtopology {
            source_topics: names(&["in"]),
            repartition_sinks: repartition.iter().map(|topic| Arc::clone(&topic.name)).collect(),
            ..Subtopology::default()
        };
        let group = CopartitionGroup {
            source_topics: indexes(sources.len()),
            repartition_sources: indexes(repartition.len()),
            ..CopartitionGroup::default()
        };
        let reader = Subtopology {
            source_topics: names(sources),
            repartition_sources: repartition,
            copartition_groups: vec![group],
            ..Subtopology::default()
        };
        let subtopologies = BTreeMap::from([("0".into(), writer), ("1".into(), reader)]);
        Topology { epoch: 0, subtopologies }
    };
    let topics = [("in", 2), ("a", 3), ("b", 4)];
    let (code, detail) = problem(&join(&["a", "b"], Vec::new()), &topics);
    assert_eq!(code, StatusCode::IncorrectlyPartitionedTopics);
    assert!(detail.contains("[{a=3, b=4}]"), "{detail}");
    // An internal topic adopts the others' partition count, unless its own is fixed.
    let follows = configure(&join(&["b"], vec![internal("r", 0)]), &image(&topics)).unwrap();
    assert_eq!(follows.missing, [internal("r", 4)]);
    let (code, _) = problem(&join(&["b"], vec![internal("r", 3)]), &topics);
    assert_eq!(code, StatusCode::IncorrectlyPartitionedTopics);
}

#[test]
fn an_invalid_topology_is_rejected() {
    let mut endless = count_topology(0);
    endless.subtopologies.remove("0");
    let rejected = configure(&endless, &image(&[])).unwrap_err();
    assert_eq!(rejected.error, GroupError::StreamsInvalidTopology);
    assert!(rejected.message.contains("never used as a sink topic"), "{rejected}");
}

#[test]
fn long_chains_resolve_and_excessive_ones_are_rejected() {
    // Each subtopology reads the next one's output, so the last is resolved first.
    let chain = |length: usize| {
        let name = |at: usize| format!("r{at:06}");
        let subtopology = |at: usize| {
            let sources = if at == length { names(&["in"]) } else { Vec::new() };
            let repartition = (at < length).then(|| internal(&name(at + 1), 0));
            let subtopology = Subtopology {
                source_topics: sources,
                repartition_sources: repartition.into_iter().collect(),
                repartition_sinks: vec![name(at).into()],
                ..Subtopology::default()
            };
            (name(at).into(), subtopology)
        };
        Topology { epoch: 0, subtopologies: (1..=length).map(subtopology).collect() }
    };
    let image = image(&[("in", 3)]);
    assert_eq!(configure(&chain(500), &image).unwrap().tasks.len(), 500);
    let rejection = configure(&chain(20_000), &image).unwrap_err();
    assert_eq!(rejection.error, GroupError::StreamsInvalidTopology);
    assert!(rejection.message.contains("too long a chain"), "{rejection:?}");
}
