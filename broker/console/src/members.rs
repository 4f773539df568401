//! Describes a group's members and their assigned partitions, in one form for all group types.
//!
//! An unknown group type is not an error: such a group is shown without members.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use ottla_client::groups;
use serde_json::{Value, json};

use crate::client::KafkaClient;
use crate::sample::{GROUPS_PER_REQUEST, Group, Sample, TopicPartition};

/// How many requests for members a sample sends at once.
const CONCURRENT_REQUESTS: usize = 16;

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
    let mut active: BTreeMap<(i32, &str), Vec<&str>> = BTreeMap::new();
    for (name, group) in &sample.groups {
        if !group.is_share() && !group.is_stale && group.state != "Empty" {
            active.entry((group.coordinator, &group.kind)).or_default().push(name);
        }
    }
    let mut batches = Vec::new();
    for ((coordinator, kind), names) in &active {
        batches.extend(names.chunks(GROUPS_PER_REQUEST).map(|names| (names, *kind, *coordinator)));
    }
    let mut views = Vec::new();
    for batches in batches.chunks(CONCURRENT_REQUESTS) {
        let mut requests = Vec::new();
        for (names, kind, coordinator) in batches {
            requests.push(groups::describe_each_at(internal, names, kind, *coordinator));
        }
        let described = join_all(requests).await.into_iter().flatten().flatten();
        views.extend(described.flatten().flatten());
    }
    for view in views {
        let Some(group) = sample.groups.get_mut(&*view.id) else { continue };
        for member in view.members {
            let assigned = member.partitions.into_iter().map(|(topic, _)| topic);
            group.subscribed.extend(member.subscription.into_iter().chain(assigned).map(Arc::from));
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
