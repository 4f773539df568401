//! Encodes a member's StreamsGroupHeartbeat, and decodes the response.
//!
//! A subtopology has the name of the topic that it reads. The broker creates the two internal topics.
//!
//! ```text
//!   log ─> subtopology "log" ─> events (repartition) ─> subtopology "events" ─> state (changelog)
//! ```

use std::io;

use kafka_protocol::messages::StreamsGroupHeartbeatRequest;
use kafka_protocol::messages::streams_group_heartbeat_request::{
    Subtopology, TaskIds, TopicInfo, Topology,
};
use kafka_protocol::messages::streams_group_heartbeat_response::TaskIds as AssignedTaskIds;
use ottla_protocol::ErrorCode;

use super::heartbeat::{Heartbeat, Response};
use super::{
    CHANGELOG_TOPIC, GROUP, Member, Partitions, REBALANCE_MILLIS, SECOND_TOPIC, TOPICS, indexes_of,
    known_topic,
};
use crate::applications::TOPIC;
use crate::client::text;

impl Member {
    pub(super) async fn send_streams_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
    ) -> io::Result<Response> {
        let is_join = heartbeat.epoch == 0;
        let tasks = |partitions| heartbeat.has_owned.then(|| task_ids(partitions));
        let none = Partitions::new();
        // Some members are threads of one process.
        let process_id = if self.starts.is_multiple_of(2) { "shared" } else { &self.name };
        let request = StreamsGroupHeartbeatRequest::default()
            .with_group_id(text(GROUP).into())
            .with_member_id(text(&self.process.member_id))
            .with_member_epoch(heartbeat.epoch)
            .with_instance_id(self.instance_id())
            .with_rebalance_timeout_ms(if heartbeat.is_full { REBALANCE_MILLIS.into() } else { -1 })
            .with_topology(is_join.then(|| topology(self.group.replicas)))
            .with_process_id(is_join.then(|| text(process_id)))
            .with_active_tasks(tasks(&heartbeat.fields.owned))
            .with_standby_tasks(tasks(&heartbeat.fields.standby))
            .with_warmup_tasks(tasks(&none));
        let response = self.call(1, &request).await?;
        Ok(Response {
            error: ErrorCode::from_code(response.error_code),
            epoch: response.member_epoch,
            assigned: response.active_tasks.as_deref().map(partitions_of).transpose()?,
            standby: response.standby_tasks.as_deref().map(partitions_of).transpose()?,
        })
    }
}

fn topology(replication_factor: i16) -> Topology {
    let internal = |name| {
        TopicInfo::default()
            .with_name(text(name).into())
            .with_replication_factor(replication_factor)
    };
    let first = Subtopology::default()
        .with_subtopology_id(text(TOPIC))
        .with_source_topics(vec![text(TOPIC).into()])
        .with_repartition_sink_topics(vec![text(SECOND_TOPIC).into()]);
    let second = Subtopology::default()
        .with_subtopology_id(text(SECOND_TOPIC))
        .with_repartition_source_topics(vec![internal(SECOND_TOPIC)])
        .with_state_changelog_topics(vec![internal(CHANGELOG_TOPIC)]);
    Topology::default().with_epoch(0).with_subtopologies(vec![first, second])
}

fn task_ids(partitions: &Partitions) -> Vec<TaskIds> {
    let all = TOPICS.map(|topic| {
        TaskIds::default()
            .with_subtopology_id(text(topic))
            .with_partitions(indexes_of(partitions, topic))
    });
    all.into_iter().filter(|tasks| !tasks.partitions.is_empty()).collect()
}

fn partitions_of(all: &[AssignedTaskIds]) -> io::Result<Partitions> {
    let mut partitions = Partitions::new();
    for tasks in all {
        let topic = known_topic(&tasks.subtopology_id)?;
        partitions.extend(tasks.partitions.iter().map(|index| (topic, *index)));
    }
    Ok(partitions)
}
