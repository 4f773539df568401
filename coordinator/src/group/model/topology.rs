//! The [`Topology`] of a Kafka Streams application as its members send it, and its validation.
//!
//! Checks against the cluster's topics are in `streams::topics`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group::error::{GroupError, GroupRejection};
use crate::heap_size::heap_size;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

heap_size!(Topology: subtopologies; epoch);

/// A part of the topology whose tasks run by themselves, one for each partition of its sources.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Subtopology {
    pub source_topics: Vec<Arc<str>>,
    /// Not supported, as in Kafka 4.4.
    pub source_regexes: Vec<Arc<str>>,
    pub changelog_topics: Vec<InternalTopic>,
    pub repartition_sinks: Vec<Arc<str>>,
    pub repartition_sources: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

heap_size!(Subtopology: source_topics, source_regexes, changelog_topics, repartition_sinks,
    repartition_sources, copartition_groups);

/// A topic that belongs to the application.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct InternalTopic {
    pub name: Arc<str>,
    /// 0 where the number follows from other topics.
    pub partitions: i32,
    /// 0 is the broker's default.
    pub replication_factor: i16,
    pub configs: Vec<(Arc<str>, Arc<str>)>,
}

heap_size!(InternalTopic: name, configs; partitions, replication_factor);

/// Topics that need the same partition count, as indexes into the subtopology's lists.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_regexes: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

heap_size!(CopartitionGroup: source_topics, source_regexes, repartition_sources);

fn invalid(message: impl Into<String>) -> GroupRejection {
    GroupRejection::new(GroupError::StreamsInvalidTopology, message)
}

impl Subtopology {
    /// Every topic that its tasks read.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &Arc<str>> {
        self.source_topics.iter().chain(self.repartition_sources.iter().map(|topic| &topic.name))
    }

    /// Resolves a copartition group's indexes to topic names.
    pub(crate) fn copartitioned(&self, group: &CopartitionGroup) -> Option<BTreeSet<Arc<str>>> {
        let to_index = |at: &i16| usize::try_from(*at).ok();
        let sources = group.source_topics.iter().map(|at| self.source_topics.get(to_index(at)?));
        let repartition = group
            .repartition_sources
            .iter()
            .map(|at| self.repartition_sources.get(to_index(at)?).map(|topic| &topic.name));
        sources.chain(repartition).map(|name| name.cloned()).collect()
    }
}

impl Topology {
    /// All topics that must exist.
    #[must_use]
    pub fn required_topics(&self) -> BTreeSet<&str> {
        let all = || self.subtopologies.values();
        let changelogs =
            all().flat_map(|subtopology| &subtopology.changelog_topics).map(|topic| &topic.name);
        all().flat_map(Subtopology::sources).chain(changelogs).map(|name| &**name).collect()
    }

    /// The subtopology that reads a topic.
    pub(crate) fn reader_of(&self, topic: &str) -> Option<&Arc<str>> {
        let reads = |subtopology: &Subtopology| subtopology.sources().any(|name| **name == *topic);
        self.subtopologies.iter().find(|(_, subtopology)| reads(subtopology)).map(|(id, _)| id)
    }

    /// Validates the topology, independently of the cluster's topics.
    pub(crate) fn check(&self) -> Result<(), GroupRejection> {
        if self.epoch < 0 {
            return Err(invalid("The topology's epoch is negative."));
        }
        for (id, subtopology) in &self.subtopologies {
            if !subtopology.source_regexes.is_empty() {
                let message = "Regular expressions for source topics are not supported yet.";
                return Err(GroupRejection::new(GroupError::InvalidRequest, message));
            }
            if let Some(topic) =
                subtopology.changelog_topics.iter().find(|topic| topic.partitions != 0)
            {
                return Err(invalid(format!(
                    "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                    topic.name, topic.partitions
                )));
            }
            if subtopology.repartition_sources.iter().any(|topic| topic.partitions < 0) {
                return Err(invalid("A repartition topic has a negative number of partitions."));
            }
            if subtopology.sources().next().is_none() {
                return Err(invalid(format!("No source topics found for subtopology {id}")));
            }
            if subtopology
                .copartition_groups
                .iter()
                .any(|group| subtopology.copartitioned(group).is_none())
            {
                return Err(invalid(format!(
                    "A copartition group of subtopology {id} names a topic that is not in the \
                     subtopology."
                )));
            }
        }
        Ok(())
    }
}
