//! Selects and describes the source's topics, and has the controller create or update the copies.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use ottla_client::Client;
use ottla_client::configs::Resource;
use ottla_client::metadata::TopicView;
use ottla_client::offsets::{self, Isolation};
use ottla_coordinator::metadata::{MetadataImage, SourceTopic, SyncMirrorTopics, topic_name};
use ottla_mirroring_model::admin::{Findings, Mirror, MirrorState, MirrorStatus, Problem, Verdict};
use ottla_mirroring_model::cursor::source_error;
use ottla_mirroring_model::entries::name_some;
use ottla_mirroring_model::patterns::{self, NameFilter};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{LeaderEpoch, Offset};

use crate::context::SourceView;
use crate::groups::side::{Side, local_leaders};
use crate::parts::MirroringParts;
use crate::source;
use crate::topics::{Bounds, bounds};

const DYNAMIC_TOPIC_CONFIG: i8 = 1;
pub(crate) const SCHEMAS_TOPIC: &str = "_schemas";

/// One comparison of the source's topics with this cluster's.
#[derive(Debug)]
pub(crate) struct TopicSync<'a> {
    pub(crate) parts: &'a MirroringParts,
    /// With all topics.
    pub(crate) view: &'a SourceView,
    pub(crate) mirror: &'a str,
    pub(crate) definition: &'a Mirror,
    pub(crate) adopt: bool,
    pub(crate) is_preview: bool,
}

/// The result of [`TopicSync::run`].
#[derive(Debug, Default)]
pub(crate) struct TopicsSynced {
    pub(crate) findings: Findings,
    /// The topics that could not be created or updated.
    pub(crate) failed: BTreeMap<String, Problem>,
    /// The replication factors of new topics.
    pub(crate) replicas: BTreeMap<String, usize>,
}

impl<'a> TopicSync<'a> {
    fn own_topics(&self, image: &MetadataImage) -> BTreeMap<String, bool> {
        let own = image.mirrors().topics_of(self.mirror);
        own.filter_map(|(id, state)| {
            Some((image.topic_name(id)?.to_string(), state.phase.follows_source()))
        })
        .collect()
    }

    /// The topics that match the patterns, and those that the mirror has already.
    pub(crate) fn selected(&self) -> Result<Vec<&'a TopicView>, Problem> {
        let image = self.parts.metadata.image();
        let (filter, own) = (NameFilter::topics(self.definition)?, self.own_topics(&image));
        let is_outdated =
            |name: &str| !self.adopt && image.mirrors().was_promoted(self.mirror, name);
        let all = self.view.cluster.topics.iter();
        let users = all.filter(|topic| !topic.internal && !topic_name::is_internal(&topic.name));
        Ok(users
            .filter(|topic| {
                own.contains_key(&topic.name)
                    || filter.matches(&topic.name) && !is_outdated(&topic.name)
            })
            .collect())
    }

    /// What the source has gained, or this cluster has deleted, since the mirror stopped adding topics.
    pub(crate) fn missing(&self) -> Result<Option<Problem>, Problem> {
        let (image, mirror) = (self.parts.metadata.image(), self.mirror);
        let own = self.own_topics(&image);
        let lacks = |topic: &TopicView| match own.get(&topic.name) {
            None if self.definition.state != MirrorState::Active => Some(topic.name.clone()),
            Some(false) if image.topic(&topic.name)?.partitions.len() < topic.partitions.len() => {
                Some(format!("new partitions of {}", topic.name))
            }
            _ => None,
        };
        let missing = name_some(self.selected()?.into_iter().filter_map(lacks));
        Ok((!missing.is_empty()).then(|| {
            Problem::new(
                format!("the mirror adds nothing now, and lacks {missing}"),
                format!(
                    "run `ottla mirror resume {mirror}`, and promote again; `ottla mirror delete \
                     {mirror} TOPIC` leaves out a topic that is promoted"
                ),
            )
        }))
    }

    /// Topics that the mirror names, and that the source does not list.
    fn unlisted(&self) -> Result<Option<String>, Problem> {
        let own = self.own_topics(&self.parts.metadata.image());
        let listed = self.view.cluster.topics.iter().map(|topic| &topic.name);
        let known = listed.chain(own.keys()).map(String::as_str).collect();
        let filter = NameFilter::topics(self.definition)?;
        let names = name_some(patterns::absent(&self.definition.topics, &filter, &known));
        let cause = "the source has no such topic, or the mirror's principal may not describe it";
        Ok((!names.is_empty()).then(|| format!("{names}: {cause}")))
    }

    /// Adds to a verification what no leader here knows: the source's topics and partitions without a copy.
    pub(crate) fn add_uncopied(&self, status: &mut MirrorStatus) -> Result<(), Problem> {
        let mut theirs = BTreeMap::from_iter(
            self.selected()?.into_iter().map(|topic| (&*topic.name, topic.partitions.len())),
        );
        for topic in &mut status.topics {
            let own = topic.partitions.len();
            if let Some(count) = theirs.remove(&*topic.name).filter(|count| *count > own)
                && let Some(last) =
                    topic.partitions.last_mut().and_then(|one| one.verification.as_mut())
                && last.result == Some(Verdict::Same)
            {
                let cause = format!("the source has {count} partitions, and the copy {own}");
                (last.result, last.not_compared) = (Some(Verdict::Unknown(cause)), None);
            }
        }
        let uncopied = (!theirs.is_empty())
            .then(|| format!("there is no copy of {}", name_some(theirs.keys())));
        let fix = "see `ottla mirror status`, or name the topics to verify";
        let causes = uncopied.into_iter().chain(self.unlisted()?);
        status.findings.problems.extend(causes.map(|cause| Problem::new(cause, fix)));
        Ok(())
    }

    /// What a failback leaves behind.
    pub(crate) fn not_written_back(&self) -> Vec<String> {
        let image = self.parts.metadata.image();
        let local = image.topics().filter(|topic| {
            image.mirrors().topic(topic.id).is_none() && !topic_name::is_internal(&topic.name)
        });
        let local = Vec::from_iter(local.map(|topic| topic.name.to_string()));
        let settings = "configs, ACLs and quotas are not written back, and the source's apply here \
                        again after --finish: repeat any changes there first";
        let topics =
            format!("topics that were created here are not written back: {}", name_some(&local));
        std::iter::once(settings.to_owned()).chain((!local.is_empty()).then_some(topics)).collect()
    }

    fn outdated_note(&self, own: &BTreeMap<String, bool>) -> Option<String> {
        let image = self.parts.metadata.image();
        let names = self.view.cluster.topics.iter().map(|topic| &topic.name);
        let names = name_some(names.filter(|name| {
            !own.contains_key(*name) && image.mirrors().was_promoted(self.mirror, name)
        }));
        (!names.is_empty() && !self.adopt).then(|| format!("topics that were promoted and then deleted here are copied again only with --adopt: {names}"))
    }

    pub(crate) async fn run(&self) -> Result<TopicsSynced, Problem> {
        let own = self.own_topics(&self.parts.metadata.image());
        let (mut selected, mut findings) = (self.selected()?, Findings::default());
        if selected.is_empty() {
            findings.notes.push("no topic of the source matches the mirror's patterns".to_owned());
        }
        findings.notes.extend(self.outdated_note(&own));
        let unlisted =
            if self.is_preview { &mut findings.not_checked } else { &mut findings.notes };
        unlisted.extend(self.unlisted()?);
        let adds = self.definition.state == MirrorState::Active;
        let filter = NameFilter::topics(self.definition)?;
        selected.retain(|topic| {
            own.get(&topic.name).copied().unwrap_or(adds)
                || self.adopt && filter.matches(&topic.name)
        });
        let (mut failed, mut omitted) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
        let mut topics = self.describe(&selected, &mut failed).await?;
        let mut replicas = BTreeMap::new();
        while !topics.is_empty() {
            let preview = self.is_preview.then(|| self.definition.clone());
            let (mirror, now) = (self.mirror.to_owned(), self.parts.clock.now().wall);
            let synced =
                self.parts.metadata.submit(SyncMirrorTopics { mirror, preview, topics, now }).await;
            let synced = synced.map_err(|code| {
                Problem::new(
                    format!("cannot create topics: {}", code.message()),
                    "see `ottla cluster health`",
                )
            })?;
            failed.extend(synced.failed);
            replicas.extend(synced.replicas);
            synced
                .omitted
                .into_iter()
                .for_each(|(topic, key)| omitted.entry(key).or_default().push(topic));
            topics = synced.remaining;
        }
        let notes = omitted
            .iter()
            .map(|(key, topics)| format!("{key} is not copied for {}", name_some(topics)));
        findings.notes.extend(notes);
        findings.problems.extend(failed.iter().map(|(_, problem)| problem.clone()));
        Ok(TopicsSynced { findings, failed: failed.into_iter().collect(), replicas })
    }

    pub(crate) async fn describe(
        &self,
        topics: &[&TopicView],
        failed: &mut Vec<(String, Problem)>,
    ) -> Result<Vec<SourceTopic>, Problem> {
        let image = self.parts.metadata.image();
        let existing =
            |topic: &TopicView| image.topic(&topic.name).map_or(0, |own| own.partitions.len());
        let mut growing = topics.to_vec();
        growing.retain(|topic| topic.partitions.len() > existing(topic));
        let bounds = bounds(self.view, &growing).await;
        // Ottla also backs up topics that are not tiered.
        let may_share_backup =
            self.parts.has_object_store && !growing.is_empty() && is_ottla(self.view).await;
        let mut configs = read_configs(&self.view.client, topics).await?;
        let (mut described, mut ids) = (Vec::new(), BTreeSet::new());
        for topic in topics {
            // A topic that the source lists twice would be created twice.
            let config =
                configs.remove(&topic.name).filter(|_| topic.id.is_nil() || ids.insert(topic.id));
            match self.source_topic(topic, existing(topic), &bounds, config) {
                Ok(mut found) => {
                    found.adopt |=
                        topic.name == SCHEMAS_TOPIC && is_registry_empty(self.parts).await;
                    found.may_share_objects |= may_share_backup;
                    found.translate_configs();
                    described.push(found);
                }
                Err(Problem { cause, fix, .. }) => {
                    let cause = format!("cannot describe topic {}: {cause}", topic.name);
                    failed.push((topic.name.clone(), Problem::new(cause, fix)));
                }
            }
        }
        Ok(described)
    }

    fn source_topic(
        &self,
        topic: &TopicView,
        existing: usize,
        bounds: &Bounds,
        config: Option<DescribeConfigsResult>,
    ) -> Result<SourceTopic, Problem> {
        let config = config.ok_or_else(|| source_error(ErrorCode::UnknownServerError))?;
        let codes = [topic.error, ErrorCode::from_code(config.error_code)];
        if let Some(code) = codes.into_iter().find(|code| !code.is_none()) {
            return Err(source_error(code));
        }
        let start = |(position, index)| match bounds.get(&(topic.name.clone(), index)) {
            _ if position < existing => Ok(Offset::ZERO),
            Some(found) => found.clone().map(|(start, _)| Offset(start)),
            None => Err(source_error(ErrorCode::LeaderNotAvailable)),
        };
        let entries = || config.configs.iter();
        let values = entries()
            .filter_map(|one| Some((one.name.to_string(), one.value.as_ref()?.to_string())));
        let configs = BTreeMap::from_iter(values);
        let may_have_objects =
            configs.get("remote.storage.enable").is_some_and(|value| value == "true");
        let overrides = entries().filter(|one| one.config_source == DYNAMIC_TOPIC_CONFIG);
        Ok(SourceTopic {
            name: topic.name.clone(),
            id: topic.id,
            epoch: LeaderEpoch(
                topic.partitions.iter().map(|one| one.leader_epoch).max().unwrap_or(0),
            ),
            starts: (0..topic.partitions.len()).zip(0..).map(start).collect::<Result<_, _>>()?,
            configs,
            overrides: overrides.map(|one| one.name.to_string()).collect(),
            may_share_objects: may_have_objects && self.parts.has_object_store,
            adopt: self.adopt,
        })
    }
}

async fn read_configs(
    source: &Client,
    topics: &[&TopicView],
) -> Result<BTreeMap<String, DescribeConfigsResult>, Problem> {
    let requests = Vec::from_iter(topics.chunks(500).map(|chunk| {
        let resources = chunk.iter().map(|topic| {
            DescribeConfigsResource::default()
                .with_resource_type(Resource::Topic(String::new()).code())
                .with_resource_name(ottla_client::text(&topic.name))
                .with_configuration_keys(None)
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        source.send_any(move |_| request.clone())
    }));
    let responses = try_join_all(requests).await.map_err(|error| source::problem(&error))?;
    let results = responses.into_iter().flat_map(|response| response.results);
    Ok(results.map(|one| (one.resource_name.to_string(), one)).collect())
}

/// In doubt the answer is yes.
async fn is_ottla(view: &SourceView) -> bool {
    ottla_client::admin::is_ottla(&view.client).await.unwrap_or(true)
}

/// Whether `_schemas` exists here, and never had a record or a mirror.
async fn is_registry_empty(parts: &MirroringParts) -> bool {
    let image = parts.metadata.image();
    // A promoted topic must not become read-only again.
    if image.topic(SCHEMAS_TOPIC).is_some_and(|topic| image.mirrors().topic(topic.id).is_some()) {
        return false;
    }
    let [leader] = local_leaders(parts, SCHEMAS_TOPIC)[..] else { return false };
    let query = [((SCHEMAS_TOPIC.to_owned(), 0), offsets::LATEST)].into();
    let ends =
        offsets::list_at(&Side::Local(parts), leader, query, Isolation::ReadUncommitted).await;
    ends.is_ok_and(|ends| ends.values().all(|end| end.is_ok_and(|end| end.offset == 0)))
}
