//! Describes a group's members and their assigned partitions, in one form for all group types.
//!
//! An unknown group type is not an error: such a group is shown without members.

use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::groups;
use serde_json::{Value, json};

use crate::client::KafkaClient;
use crate::sample::{Group, Sample, TopicPartition};

/// How many groups a sample describes at once.
const CONCURRENT_GROUPS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) id: String,
    /// `group.instance.id`
    pub(crate) instance: Option<String>,
    pub(crate) client: String,
    pub(crate) host: String,
    /// The assigned partitions.
    pub(crate) partitions: Vec<TopicPartition>,
    /// The topics that the member subscribes to by name.
    pub(crate) subscription: Vec<String>,
}

impl Member {
    pub(crate) fn json(&self) -> Value {
        let partitions =
            self.partitions.iter().map(|(topic, partition)| json!([**topic, partition]));
        json!({
            "id": self.id,
            "instance": self.instance,
            "client": self.client,
            "host": self.host,
            "places": partitions.collect::<Vec<_>>(),
        })
    }
}

/// Adds the topics of each active group, because offsets do not reveal a topic without any commit.
pub(crate) async fn add_subscriptions(internal: &KafkaClient, sample: &mut Sample) {
    let active = sample
        .groups
        .iter()
        .filter(|(_, group)| !group.is_share() && !group.is_stale && group.state != "Empty");
    let active: Vec<Arc<str>> = active.map(|(name, _)| Arc::clone(name)).collect();
    for names in active.chunks(CONCURRENT_GROUPS) {
        let requests = names.iter().map(|name| describe(internal, name, &sample.groups[name]));
        let described = join_all(requests).await;
        for (name, members) in names.iter().zip(described) {
            let Some(group) = sample.groups.get_mut(name) else { continue };
            for member in members.into_iter().flatten() {
                group.subscribed.extend(member.subscription.into_iter().map(Arc::from));
                group.subscribed.extend(member.partitions.into_iter().map(|(topic, _)| topic));
            }
        }
    }
}

/// Returns the group's members, or `None` if they cannot be determined.
pub(crate) async fn describe(user: &KafkaClient, name: &str, group: &Group) -> Option<Vec<Member>> {
    let view = groups::describe_at(user, name, &group.kind, group.coordinator).await.ok()??;
    let members = view.members.into_iter().map(|member| Member {
        id: member.member_id,
        instance: member.instance_id,
        client: member.client_id,
        // Java writes `/10.0.0.1`.
        host: member.host.trim_start_matches('/').to_owned(),
        partitions: member
            .partitions
            .into_iter()
            .map(|(topic, index)| (topic.into(), index))
            .collect(),
        subscription: member.subscription,
    });
    Some(members.collect())
}
