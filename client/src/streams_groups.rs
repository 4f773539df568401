//! Describes streams groups with StreamsGroupDescribe, and derives the partitions that each task reads.
//!
//! Other group types are in `groups`.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::streams_group_describe_response::{DescribedGroup, Member, TaskIds};
use kafka_protocol::messages::{GroupId, StreamsGroupDescribeRequest};

use crate::group_view::{Description, GroupMemberView, GroupView, TaskView, is_described};
use crate::offsets::Partition;
use crate::rebalance::streams_blockers;
use crate::transport::{Route, Transport};
use crate::{admin, text};

/// The topics that the tasks of each subtopology read.
type SourceTopics = BTreeMap<String, Vec<String>>;

/// Describes streams groups.
pub(crate) async fn describe<T: Transport>(
    client: &T,
    groups: &[&str],
    coordinator: i32,
) -> Result<Vec<Description>, T::Error> {
    let build = |_| {
        let ids = groups.iter().map(|group| GroupId(text(group)));
        StreamsGroupDescribeRequest::default().with_group_ids(ids.collect())
    };
    let found = client.send(Route::Broker(coordinator), build).await?.groups;
    let sources: BTreeSet<String> =
        found.iter().flat_map(|group| source_topics(group).into_values().flatten()).collect();
    let names: Vec<&str> = sources.iter().map(String::as_str).collect();
    let topics = match names.is_empty() {
        true => Vec::new(),
        false => admin::cluster_view(client, Some(&names)).await?.topics,
    };
    let counts: BTreeMap<&str, usize> =
        topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())).collect();
    Ok(found.iter().map(|found| view(found, &counts, coordinator)).collect())
}

fn view(found: &DescribedGroup, counts: &BTreeMap<&str, usize>, coordinator: i32) -> Description {
    if !is_described(&found.group_id, found.error_code, found.error_message.as_ref())? {
        return Ok(None);
    }
    let sources = source_topics(found);
    let members = found.members.iter().map(|described| member_view(described, &sources, counts));
    Ok(Some(GroupView {
        id: found.group_id.to_string(),
        kind: "streams".to_owned(),
        state: found.group_state.to_string(),
        assignor: found.assignor_name.as_ref().map(ToString::to_string).unwrap_or_default(),
        coordinator,
        members: members.collect(),
        blockers: Some(streams_blockers(found)),
    }))
}

fn source_topics(group: &DescribedGroup) -> SourceTopics {
    let topology = group.topology.iter().filter_map(|topology| topology.subtopologies.as_ref());
    let topics = topology.flatten().map(|subtopology| {
        let repartition = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        let names =
            subtopology.source_topics.iter().chain(repartition).map(|name| name.to_string());
        (subtopology.subtopology_id.to_string(), names.collect())
    });
    topics.collect()
}

fn member_view(
    member: &Member,
    sources: &SourceTopics,
    counts: &BTreeMap<&str, usize>,
) -> GroupMemberView {
    let task_views = |role: &'static str, tasks: &[TaskIds]| -> Vec<TaskView> {
        let each = tasks.iter().flat_map(|ids| {
            ids.partitions.iter().map(move |partition| TaskView {
                id: format!("{}_{partition}", &*ids.subtopology_id),
                role,
            })
        });
        each.collect()
    };
    let input_partitions = |tasks: &TaskIds| -> Vec<Partition> {
        let topics = sources.get(&*tasks.subtopology_id).into_iter().flatten();
        let partitions = topics.flat_map(|topic| {
            let count = counts.get(topic.as_str()).copied().unwrap_or(0);
            let exists =
                move |index: &&i32| usize::try_from(**index).is_ok_and(|index| index < count);
            tasks.partitions.iter().filter(exists).map(move |index| (topic.clone(), *index))
        });
        partitions.collect()
    };
    let assignment = &member.assignment;
    let mut tasks = task_views("active", &assignment.active_tasks);
    tasks.extend(task_views("standby", &assignment.standby_tasks));
    tasks.extend(task_views("warm-up", &assignment.warmup_tasks));
    GroupMemberView {
        member_id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        protocol: Some("streams"),
        partitions: assignment.active_tasks.iter().flat_map(input_partitions).collect(),
        tasks,
        ..GroupMemberView::default()
    }
}
