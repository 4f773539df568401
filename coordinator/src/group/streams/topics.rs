//! Resolves a topology against the cluster's topics, like Kafka's `InternalTopicManager`.
//!
//! Computes the task count of each subtopology, the partition count of each internal topic, and the missing
//! topics. The request handler creates those, with the client's permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::group::model::tasks::TaskId;
use crate::group::model::topology::{InternalTopic, Subtopology, Topology};
use crate::group::reply::{GroupError, GroupRejection, Status, StatusCode};
use crate::heap_size::heap_size;
use crate::metadata::MetadataImage;

/// How many names a message lists.
const NAMES_MAX: usize = 3;

/// The limit of topic visits while resolving repartition topics, which blocks other groups. It allows a chain
/// of hundreds of subtopologies in the worst order.
const TOPIC_VISITS_MAX: usize = 2_000_000;

/// The size of a task in a member's record: as an active task with its epoch, and in one other role.
const TASK_BYTES: usize = 12;
/// The size of a subtopology without its name, in each of that record's six lists.
const SUBTOPOLOGY_BYTES: usize = 20;

/// A topology resolved against the cluster's topics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ConfiguredTopology {
    /// How many tasks each subtopology has; empty where that cannot be known.
    pub(super) tasks: BTreeMap<Arc<str>, i32>,
    /// The required partition count of each internal topic.
    pub(super) partitions: BTreeMap<Arc<str>, i32>,
    /// Internal topics that are to be created.
    pub(super) missing: Vec<InternalTopic>,
    /// The reason why no tasks can be assigned.
    pub(super) problem: Option<Status>,
}

heap_size!(ConfiguredTopology: tasks, partitions, missing; problem);

impl ConfiguredTopology {
    pub(super) const fn is_ready(&self) -> bool {
        self.problem.is_none()
    }

    /// Whether there is such a task.
    pub(super) fn has(&self, task: &TaskId) -> bool {
        self.tasks.get(&task.subtopology).is_some_and(|count| (0..*count).contains(&task.partition))
    }

    /// The maximum record size of a member with all tasks, which the first member may get.
    pub(super) fn record_bytes(&self) -> usize {
        let size = |(id, count): (&Arc<str>, &i32)| {
            let tasks = usize::try_from(*count).unwrap_or(0).saturating_mul(TASK_BYTES);
            tasks.saturating_add(6 * (id.len() + SUBTOPOLOGY_BYTES))
        };
        self.tasks.iter().map(size).fold(0, usize::saturating_add)
    }
}

/// The reason why a topology has no tasks: a status for the reply, or an error that rejects the request.
enum TopologyError {
    Status(Status),
    Invalid(GroupRejection),
}

fn incorrectly_partitioned(detail: String) -> TopologyError {
    TopologyError::Status(Status::new(StatusCode::IncorrectlyPartitionedTopics, detail))
}

fn invalid(message: &str) -> TopologyError {
    TopologyError::Invalid(GroupRejection::new(GroupError::StreamsInvalidTopology, message))
}

/// Resolves a topology against the existing topics.
///
/// # Errors
/// The topology is invalid regardless of which topics exist.
pub(super) fn configure(
    topology: &Topology,
    image: &MetadataImage,
) -> Result<ConfiguredTopology, GroupRejection> {
    match try_configure(topology, image) {
        Ok(configured) => Ok(configured),
        Err(TopologyError::Status(problem)) => {
            Ok(ConfiguredTopology { problem: Some(problem), ..ConfiguredTopology::default() })
        }
        Err(TopologyError::Invalid(rejection)) => Err(rejection),
    }
}

fn try_configure(
    topology: &Topology,
    image: &MetadataImage,
) -> Result<ConfiguredTopology, TopologyError> {
    let sources = topology.subtopologies.values().flat_map(|entry| &entry.source_topics);
    let missing: BTreeSet<&str> =
        sources.map(|name| &**name).filter(|name| image.topic(name).is_none()).collect();
    if !missing.is_empty() {
        let detail = format!("Source topics {} are missing.", summary(&missing));
        return Err(TopologyError::Status(Status::new(StatusCode::MissingSourceTopics, detail)));
    }
    let mut counts = PartitionCounts { image, decided: BTreeMap::new() };
    counts.decide_repartition_topics(topology)?;
    counts.match_copartitioned(topology)?;
    let mut tasks = BTreeMap::new();
    for (id, entry) in &topology.subtopologies {
        let most = entry.sources().filter_map(|name| counts.get(name)).max();
        let most = most.ok_or_else(|| invalid("A subtopology has no source topics."))?;
        tasks.insert(Arc::clone(id), most);
        for topic in &entry.changelog_topics {
            counts.decided.insert(Arc::clone(&topic.name), most);
        }
    }
    let missing = missing_topics(topology, image, &counts.decided)?;
    let names: BTreeSet<&str> = missing.iter().map(|topic| &*topic.name).collect();
    let problem = (!names.is_empty()).then(|| {
        let detail = format!("Internal topics are missing: {}", summary(&names));
        Status::new(StatusCode::MissingInternalTopics, detail)
    });
    Ok(ConfiguredTopology { tasks, partitions: counts.decided, missing, problem })
}

fn missing_topics(
    topology: &Topology,
    image: &MetadataImage,
    decided: &BTreeMap<Arc<str>, i32>,
) -> Result<Vec<InternalTopic>, TopologyError> {
    let mut missing = BTreeMap::new();
    let internal = |entry: &'_ Subtopology| -> Vec<InternalTopic> {
        entry.repartition_sources.iter().chain(&entry.changelog_topics).cloned().collect()
    };
    for topic in topology.subtopologies.values().flat_map(internal) {
        let expected = decided.get(&topic.name).copied().unwrap_or(topic.partitions);
        match image.topic(&topic.name).map(|entry| entry.partitions.len()) {
            Some(found) if usize::try_from(expected) != Ok(found) => {
                return Err(incorrectly_partitioned(format!(
                    "Existing topic {} has different number of partitions: expected {expected}, found \
                     {found}",
                    topic.name
                )));
            }
            Some(_) => {}
            None => {
                let topic = InternalTopic { partitions: expected, ..topic };
                missing.insert(Arc::clone(&topic.name), topic);
            }
        }
    }
    Ok(missing.into_values().collect())
}

/// How many partitions topics have, or are going to have.
struct PartitionCounts<'a> {
    image: &'a MetadataImage,
    decided: BTreeMap<Arc<str>, i32>,
}

impl PartitionCounts<'_> {
    fn get(&self, topic: &str) -> Option<i32> {
        let found = self.image.topic(topic).map(|topic| topic.partitions.len());
        found
            .map(|count| i32::try_from(count).unwrap_or(i32::MAX))
            .or_else(|| self.decided.get(topic).copied())
    }

    /// A repartition topic gets the largest partition count among its writer's sources, which may be
    /// repartition topics themselves.
    fn decide_repartition_topics(&mut self, topology: &Topology) -> Result<(), TopologyError> {
        let all = || topology.subtopologies.values();
        for topic in all().flat_map(|entry| &entry.repartition_sources) {
            if topic.partitions != 0 {
                self.decided.insert(Arc::clone(&topic.name), topic.partitions);
            }
        }
        let size =
            |entry: &Subtopology| 1 + entry.repartition_sinks.len() + entry.sources().count();
        let visits: usize = all().map(size).sum();
        let mut left = TOPIC_VISITS_MAX;
        loop {
            left = left.checked_sub(visits).ok_or_else(|| {
                invalid(
                    "The topology's repartition topics depend on each other in too long a chain.",
                )
            })?;
            let (mut is_unresolved, mut progressed) = (false, false);
            for entry in all() {
                let repartition = entry.repartition_sources.iter();
                let widest = repartition
                    .filter_map(|topic| self.decided.get(&topic.name).copied())
                    .chain(entry.source_topics.iter().filter_map(|topic| self.get(topic)))
                    .max();
                for sink in &entry.repartition_sinks {
                    if self.decided.contains_key(sink) {
                        continue;
                    }
                    match widest {
                        Some(count) => {
                            self.decided.insert(Arc::clone(sink), count);
                            progressed = true;
                        }
                        None => is_unresolved = true,
                    }
                }
            }
            if !is_unresolved {
                break;
            }
            if !progressed {
                return Err(invalid(
                    "Failed to compute number of partitions for all repartition topics. There may be \
                     loops in the topology that cannot be resolved.",
                ));
            }
        }
        let is_known = |topic: &InternalTopic| self.decided.contains_key(&topic.name);
        if all().flat_map(|entry| &entry.repartition_sources).all(is_known) {
            return Ok(());
        }
        Err(invalid(
            "Failed to compute number of partitions for all repartition topics, because a \
             repartition source topic is never used as a sink topic.",
        ))
    }

    /// Enforces equal partition counts for copartitioned topics.
    fn match_copartitioned(&mut self, topology: &Topology) -> Result<(), TopologyError> {
        let repartition =
            topology.subtopologies.values().flat_map(|entry| &entry.repartition_sources);
        let (mut fixed, mut flexible) = (BTreeSet::new(), BTreeSet::new());
        for topic in repartition {
            let kind = if topic.partitions == 0 { &mut flexible } else { &mut fixed };
            kind.insert(&*topic.name);
        }
        for entry in topology.subtopologies.values() {
            for group in &entry.copartition_groups {
                let names = entry.copartitioned(group).unwrap_or_default();
                self.match_group(&names, &fixed, &flexible)?;
            }
        }
        Ok(())
    }

    fn match_group(
        &mut self,
        names: &BTreeSet<Arc<str>>,
        fixed: &BTreeSet<&str>,
        flexible: &BTreeSet<&str>,
    ) -> Result<(), TopologyError> {
        let counts = |chosen: &dyn Fn(&str) -> bool| -> BTreeMap<Arc<str>, i32> {
            let chosen = names.iter().filter(|name| chosen(name));
            chosen.map(|name| (Arc::clone(name), self.get(name).unwrap_or(0))).collect()
        };
        let is_internal = |name: &str| fixed.contains(name) || flexible.contains(name);
        let external = counts(&|name| !is_internal(name));
        let set = counts(&|name| fixed.contains(name));
        let leading = if external.is_empty() { &set } else { &external };
        let all = counts(&is_internal);
        let wanted = match leading.values().next() {
            Some(first) if leading.values().any(|count| count != first) => {
                let listed: Vec<String> =
                    leading.iter().map(|(name, count)| format!("{name}={count}")).collect();
                return Err(incorrectly_partitioned(format!(
                    "Following topics do not have the same number of partitions: [{{{}}}]",
                    listed.join(", ")
                )));
            }
            Some(first) => *first,
            None => match all.values().max() {
                Some(most) => *most,
                None => return Ok(()),
            },
        };
        for (name, count) in all {
            if fixed.contains(&*name) && count != wanted {
                return Err(incorrectly_partitioned(format!(
                    "Number of partitions [{count}] of repartition topic [{name}] doesn't match number \
                     of partitions [{wanted}] of the source topic."
                )));
            }
            self.decided.insert(name, wanted);
        }
        Ok(())
    }
}

fn summary(names: &BTreeSet<&str>) -> String {
    let first: Vec<&str> = names.iter().take(NAMES_MAX).copied().collect();
    let more = names.len().saturating_sub(NAMES_MAX);
    let first = first.join(", ");
    if more == 0 { first } else { format!("{first} and {more} additional topics") }
}

#[cfg(test)]
mod tests;
