//! Deletes topics by name or by id.
//!
//! [`DeleteTopics`] follows Kafka's `ControllerApis.deleteTopics`, also when a name and an id refer to the
//! same topic. Brokers delete the files when they apply the records.
//! Invariant: every name and id in the request gets one result.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::model::Uuid;

use super::decide::{Command, DecideContext, Decision};
use super::error::ControllerError;
use super::image::MetadataImage;
use super::record::MetadataRecord;
use super::remote_deletion;

/// Deletes topics (DeleteTopics).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct DeleteTopics {
    pub topics: Vec<TopicToDelete>,
}

/// A topic by name or by id (KIP-516); nil stands for no id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicToDelete {
    pub name: Option<String>,
    pub id: Uuid,
}

impl TopicToDelete {
    pub fn by_name(name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), id: Uuid::nil() }
    }

    #[must_use]
    pub const fn by_id(id: Uuid) -> Self {
        Self { name: None, id }
    }
}

/// The result for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedTopic {
    pub name: Option<String>,
    pub id: Uuid,
    pub result: Result<(), ControllerError>,
}

/// Results in the order: malformed, duplicates, unknown, deleted; Kafka shuffles them.
pub type DeleteTopicsReply = Vec<DeletedTopic>;

impl Command for DeleteTopics {
    type Reply = DeleteTopicsReply;

    fn decide(
        self,
        image: &MetadataImage,
        context: &mut DecideContext<'_>,
    ) -> Decision<DeleteTopicsReply> {
        if !context.settings.delete_topic_enable {
            let disabled = Err(ControllerError::TopicDeletionDisabled);
            return Decision::reply_only(
                self.topics
                    .into_iter()
                    .map(|topic| DeletedTopic {
                        name: topic.name,
                        id: topic.id,
                        result: disabled.clone(),
                    })
                    .collect(),
            );
        }
        let mut reply = DeleteTopicsReply::new();
        let requested = Requested::new(self.topics, &mut reply);
        let mut to_delete = requested.resolve(image, &mut reply);
        to_delete.retain(|id, name| {
            let allowed = super::internal_topics::protect_schemas(context, name);
            allowed.map_err(|error| reject(&mut reply, Some(name.clone()), *id, error)).is_ok()
        });
        let ids = to_delete.keys().copied().collect();
        let mut records = super::manual_drains::on_deletion(image, context, &ids);
        for (id, name) in to_delete {
            records.extend(remote_deletion::pending_records(image, context.settings, id));
            records.extend(image.forget_topic_records(id));
            records.push(MetadataRecord::TopicRemoved { id });
            reply.push(DeletedTopic { name: Some(name), id, result: Ok(()) });
        }
        Decision { records, reply }
    }
}

fn reject(reply: &mut DeleteTopicsReply, name: Option<String>, id: Uuid, error: ControllerError) {
    reply.push(DeletedTopic { name, id, result: Err(error) });
}

/// The names and ids that occur exactly once in the request.
struct Requested {
    names: BTreeSet<String>,
    ids: BTreeSet<Uuid>,
    duplicate_ids: BTreeSet<Uuid>,
}

impl Requested {
    fn new(topics: Vec<TopicToDelete>, reply: &mut DeleteTopicsReply) -> Self {
        let mut names: BTreeMap<String, usize> = BTreeMap::new();
        let mut ids: BTreeMap<Uuid, usize> = BTreeMap::new();
        for TopicToDelete { name, id } in topics {
            match name {
                None if id.is_nil() => {
                    reject(reply, None, id, ControllerError::NeitherNameNorId);
                }
                None => *ids.entry(id).or_default() += 1,
                Some(name) if id.is_nil() => *names.entry(name).or_default() += 1,
                Some(name) => reject(reply, Some(name), id, ControllerError::NameAndId),
            }
        }
        for (name, _) in names.iter().filter(|(_, count)| **count > 1) {
            let error = ControllerError::DuplicateTopicName;
            reject(reply, Some(name.clone()), Uuid::nil(), error);
        }
        let duplicate_ids: BTreeSet<Uuid> =
            ids.iter().filter(|(_, count)| **count > 1).map(|(id, _)| *id).collect();
        for id in &duplicate_ids {
            reject(reply, None, *id, ControllerError::DuplicateTopicId);
        }
        Self {
            names: names.into_iter().filter_map(|(n, count)| (count == 1).then_some(n)).collect(),
            ids: ids.into_iter().filter_map(|(id, count)| (count == 1).then_some(id)).collect(),
            duplicate_ids,
        }
    }

    /// The topics to delete, by id.
    fn resolve(
        mut self,
        image: &MetadataImage,
        reply: &mut DeleteTopicsReply,
    ) -> BTreeMap<Uuid, String> {
        let mut to_delete = BTreeMap::new();
        for id in self.ids {
            match image.topic_name(id) {
                Some(name) => {
                    to_delete.insert(id, name.to_string());
                }
                None => reject(reply, None, id, ControllerError::UnknownTopicId),
            }
        }
        for name in self.names {
            let Some(topic) = image.topic(&name) else {
                reject(reply, Some(name), Uuid::nil(), ControllerError::UnknownTopic);
                continue;
            };
            let id = topic.id;
            if self.duplicate_ids.contains(&id) || to_delete.insert(id, name.clone()).is_some() {
                self.duplicate_ids.insert(id);
                to_delete.remove(&id);
                reject(reply, Some(name), id, ControllerError::NameOfSuppliedId);
            }
        }
        to_delete
    }
}

#[cfg(test)]
mod tests;
