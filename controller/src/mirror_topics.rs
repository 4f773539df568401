//! Creates a mirror's topics, and makes their partition counts and configs follow the source.
//!
//! The caller has read the source and applied the mirror's patterns. Nothing is deleted here.

use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp, Uuid};

use super::decide::{Command, DecideContext, Decision, RECORDS_PER_COMMAND_MAX, Validation};
use super::error::ControllerError;
use super::image::{ConfigMap, ConfigResource, MetadataImage, TopicImage};
use super::mirrors::{
    MIRRORED_CONFIGS, Mirror, MirrorPartition, MirrorPhase, MirrorProblem, MirrorRecord,
    MirrorState, MirrorTopic,
};
use super::new_topic::NewTopic;
use super::partitions::NewPartitions;
use super::random::is_reserved;
use super::record::MetadataRecord;
use super::{config_rules, configs, partitions, topics};

/// How far a copy's leader epochs start above the source's.
const MIRROR_EPOCH_GAP: i32 = 100_000;
/// Set even if this cluster's default is the same, so that a new default cannot delete copied records.
const ALWAYS_SET: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// Before Kafka 4.0, this is the default of both [`TIMESTAMP_LIMITS`]. Before 3.6, it is the only limit.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] =
    ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];

/// A topic as its source describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    pub name: String,
    pub id: Uuid,
    /// The highest of its partitions.
    pub epoch: LeaderEpoch,
    /// The log start offset of each partition. Those of existing partitions are not used.
    pub starts: Vec<Offset>,
    /// Effective values.
    pub configs: ConfigMap,
    /// The keys that are set on the topic itself.
    pub overrides: Vec<String>,
    /// Both clusters may store objects under the topic's id, perhaps in one bucket.
    pub may_share_objects: bool,
    /// An existing topic of this name becomes the copy.
    pub adopt: bool,
}

impl SourceTopic {
    /// Replaces the keys of earlier Kafka releases with today's.
    pub fn translate_configs(&mut self) {
        let Some(difference) = self.configs.remove(TIMESTAMP_DIFFERENCE) else { return };
        self.overrides.retain(|key| key != TIMESTAMP_DIFFERENCE);
        for key in TIMESTAMP_LIMITS {
            if self.configs.get(key).is_none_or(|limit| limit.parse() == Ok(i64::MAX)) {
                self.configs.insert(key.to_owned(), difference.clone());
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncMirrorTopics {
    pub mirror: String,
    /// Only validates, as if this were the mirror's definition.
    pub preview: Option<Mirror>,
    pub topics: Vec<SourceTopic>,
    pub now: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SyncedTopics {
    pub failed: Vec<(String, MirrorProblem)>,
    /// Topics with a config that is not copied, and its key.
    pub omitted: Vec<(String, String)>,
    /// The replication factor of each topic that gets new partitions.
    pub replicas: Vec<(String, usize)>,
    /// Topics that need another command, because this one is full.
    pub remaining: Vec<SourceTopic>,
}

impl Command for SyncMirrorTopics {
    type Reply = SyncedTopics;

    fn decide(
        mut self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<SyncedTopics> {
        let mut decision = Decision::reply_only(SyncedTopics::default());
        let defaults = config_rules::effective_topic_configs(image, context.settings, &[].into());
        let defaults =
            defaults.into_iter().filter_map(|one| Some((one.name, one.value?))).collect();
        for source in std::mem::take(&mut self.topics) {
            if decision.records.len() > RECORDS_PER_COMMAND_MAX / 2 && self.preview.is_none() {
                decision.reply.remaining.push(source);
                continue;
            }
            let (configs, omitted) = copy_configs(image, context, &source, &defaults);
            decision
                .reply
                .omitted
                .extend(omitted.into_iter().map(|key| (source.name.clone(), key)));
            match self.sync(image, context, &source, configs) {
                Ok(records) => {
                    decision.reply.replicas.extend(records.iter().find_map(
                        |record| match record {
                            MetadataRecord::Partition { replicas, .. } => {
                                Some((source.name.clone(), replicas.len()))
                            }
                            _ => None,
                        },
                    ));
                    decision.records.extend(records);
                }
                Err(problem) => decision.reply.failed.push((source.name, problem)),
            }
        }
        decision.validated(Validation::from_validate_only(self.preview.is_some()))
    }
}

impl SyncMirrorTopics {
    fn sync(
        &self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
        source: &SourceTopic,
        configs: ConfigMap,
    ) -> Result<Vec<MetadataRecord>, MirrorProblem> {
        let name = &source.name;
        let stored = image.mirrors().definitions().get(&self.mirror);
        let Some(definition) = self.preview.as_ref().or(stored) else { return Ok(Vec::new()) };
        let topic = image.topic(name);
        let known = topic.and_then(|topic| image.mirrors().topic(topic.id));
        let own =
            known.filter(|one| one.mirror == self.mirror && one.phase != MirrorPhase::Detached);
        let own = own.filter(|own| !(source.adopt && own.phase.is_independent()));
        let records = match (topic, own) {
            (Some(topic), Some(own))
                if own.phase.follows_source()
                    && [source.id, Uuid::nil()].contains(&own.source_id) =>
            {
                update(image, context, topic, source, (**own).clone(), &configs)
            }
            (_, Some(_)) => Ok(Vec::new()),
            _ if definition.state != MirrorState::Active => Ok(Vec::new()),
            _ if !source.adopt && image.mirrors().was_promoted(&self.mirror, name) => {
                Ok(Vec::new())
            }
            (None, _) => self.create(image, context, definition, source, configs),
            (Some(topic), None)
                if source.adopt
                    && topic.partitions.len() <= source.starts.len()
                    && known.is_none_or(|other| other.phase.is_independent()) =>
            {
                let mut state = self.new_state(source);
                state.generation = known.map_or(0, |before| before.generation + 1);
                state.is_fenced = known.is_some_and(|before| before.is_fenced);
                // Its records may be of any age, and are not given up for the source's log start offset.
                state.complete_at = Timestamp(0);
                state.partitions = vec![MirrorPartition::default(); topic.partitions.len()];
                update(image, context, topic, source, state, &configs)
            }
            (Some(_), None) => {
                return Err(MirrorProblem::new(
                    format!("topic {name} is not copied, because it exists in this cluster"),
                    "delete it here, or leave it out with --exclude-topics; if the source's topic \
                     is a copy of it, use --adopt",
                ));
            }
        };
        records.map_err(|error| {
            let fix = "correct that, or leave the topic out with --exclude-topics";
            MirrorProblem::new(format!("cannot copy topic {name}: {error}"), fix)
        })
    }

    fn new_state(&self, source: &SourceTopic) -> MirrorTopic {
        MirrorTopic {
            mirror: self.mirror.clone(),
            source_id: source.id,
            phase: MirrorPhase::Mirroring,
            generation: 0,
            first_epoch: first_epoch(source),
            complete_at: self.now,
            is_fenced: false,
            was_reversed: false,
            cutover_id: None,
            partitions: new_partitions(&source.starts).collect(),
        }
    }

    fn create(
        &self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
        definition: &Mirror,
        source: &SourceTopic,
        configs: ConfigMap,
    ) -> Result<Vec<MetadataRecord>, ControllerError> {
        // A topic with such epochs is a copy itself, perhaps of one that this cluster has deleted.
        let may_be_used = source.epoch.0 >= MIRROR_EPOCH_GAP
            || image.mirrors().is_retired(source.id)
            || image.remote_deletions().contains_key(&source.id);
        let keeps_id = !(may_be_used || source.may_share_objects || is_reserved(source.id));
        let topic = NewTopic {
            partitions: i32::try_from(source.starts.len()).unwrap_or(i32::MAX),
            replication_factor: definition.replication_factor.unwrap_or(-1),
            configs: configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
            ..NewTopic::with_defaults(&source.name)
        };
        let (id, mut records) =
            topics::create_with_id(image, context, &topic, keeps_id.then_some(source.id))?;
        let state = self.new_state(source);
        records.push(MetadataRecord::Mirror(MirrorRecord::Topic { id, state }));
        Ok(records)
    }
}

fn first_epoch(source: &SourceTopic) -> LeaderEpoch {
    LeaderEpoch(source.epoch.0.clamp(0, 1 << 29) + MIRROR_EPOCH_GAP)
}

fn new_partitions(starts: &[Offset]) -> impl Iterator<Item = MirrorPartition> {
    starts.iter().map(|start| MirrorPartition { start: *start, ..MirrorPartition::default() })
}

fn update(
    image: &MetadataImage,
    context: &mut DecideContext<'_>,
    topic: &TopicImage,
    source: &SourceTopic,
    mut state: MirrorTopic,
    after: &ConfigMap,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let resource = ConfigResource::topic(&source.name);
    let mut records = configs::difference(&resource, &configs::current(image, &resource), after);
    if source.starts.len() > topic.partitions.len() {
        let count = i32::try_from(source.starts.len()).unwrap_or(i32::MAX);
        let request = NewPartitions { name: source.name.clone(), count, assignments: None };
        records.extend(partitions::grow(image, context, &request)?);
        state.partitions.extend(new_partitions(&source.starts).skip(topic.partitions.len()));
    }
    if source.epoch >= state.first_epoch && first_epoch(source) > state.first_epoch {
        state.first_epoch = first_epoch(source);
        state.generation += 1;
    }
    if image.mirrors().topic(topic.id).is_none_or(|before| **before != state) {
        records.push(MetadataRecord::Mirror(MirrorRecord::Topic { id: topic.id, state }));
    }
    Ok(records)
}

/// The copy's overrides, and the source's keys that are not copied.
fn copy_configs(
    image: &MetadataImage,
    context: &DecideContext<'_>,
    source: &SourceTopic,
    defaults: &ConfigMap,
) -> (ConfigMap, Vec<String>) {
    let is_copied = |key: &str| MIRRORED_CONFIGS.contains(&key);
    let mut omitted = source.overrides.clone();
    omitted.retain(|key| !is_copied(key));
    let before = configs::current(image, &ConfigResource::topic(&source.name));
    let mut wanted = source.configs.clone();
    wanted.retain(|key, value| {
        let is_set = ALWAYS_SET.contains(&key.as_str()) || source.overrides.contains(key);
        is_copied(key) && (is_set || defaults.get(key) != Some(value))
    });
    let mut own = before.clone();
    own.retain(|key, _| !is_copied(key));
    let is_valid = |all: &ConfigMap| {
        config_rules::check_lengths(all).is_ok()
            && config_rules::check_topic(image, context.settings, all).is_ok()
    };
    let all: ConfigMap = own.clone().into_iter().chain(wanted.clone()).collect();
    if all == before || is_valid(&all) {
        return (all, omitted);
    }
    for (key, value) in wanted {
        own.insert(key.clone(), value);
        if !is_valid(&own) {
            own.remove(&key);
            omitted.push(key);
        }
    }
    (own, omitted)
}

#[cfg(test)]
mod tests;
