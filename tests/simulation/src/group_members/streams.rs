//! Encodes a member's StreamsGroupHeartbeat, and decodes the response.
//!
//! A subtopology has the name of the topic that it reads. The broker creates the two internal topics.
//!
//! ```text
//!   log ─> subtopology "log" ─> events (repartition) ─> subtopology "events" ─> state (changelog)
//! ```

use std::io;

use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{
    StreamsGroupHeartbeatRequest, StreamsSubtopology, StreamsTaskIds, StreamsTopicInfo,
    StreamsTopology,
};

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
        let request = StreamsGroupHeartbeatRequest {
            group_id: text(GROUP),
            member_id: text(&self.process.member_id),
            member_epoch: heartbeat.epoch,
            instance_id: self.instance_id(),
            rebalance_timeout_ms: if heartbeat.is_full { REBALANCE_MILLIS.into() } else { -1 },
            topology: is_join.then(|| topology(self.group.replicas)),
            process_id: is_join.then(|| text(process_id)),
            active_tasks: tasks(&heartbeat.fields.owned),
            standby_tasks: tasks(&heartbeat.fields.standby),
            warmup_tasks: tasks(&none),
            ..StreamsGroupHeartbeatRequest::default()
        };
        let response = self.call(1, &request).await?;
        Ok(Response {
            error: ErrorCode::from_code(response.error_code),
            epoch: response.member_epoch,
            assigned: response.active_tasks.as_deref().map(partitions_of).transpose()?,
            standby: response.standby_tasks.as_deref().map(partitions_of).transpose()?,
        })
    }
}

fn topology(replication_factor: i16) -> StreamsTopology {
    let internal = |name| StreamsTopicInfo {
        name: text(name),
        replication_factor,
        ..StreamsTopicInfo::default()
    };
    let first = StreamsSubtopology {
        subtopology_id: text(TOPIC),
        source_topics: vec![text(TOPIC)],
        repartition_sink_topics: vec![text(SECOND_TOPIC)],
        ..StreamsSubtopology::default()
    };
    let second = StreamsSubtopology {
        subtopology_id: text(SECOND_TOPIC),
        repartition_source_topics: vec![internal(SECOND_TOPIC)],
        state_changelog_topics: vec![internal(CHANGELOG_TOPIC)],
        ..StreamsSubtopology::default()
    };
    StreamsTopology { epoch: 0, subtopologies: vec![first, second] }
}

fn task_ids(partitions: &Partitions) -> Vec<StreamsTaskIds> {
    let all = TOPICS.map(|topic| StreamsTaskIds {
        subtopology_id: text(topic),
        partitions: indexes_of(partitions, topic),
    });
    all.into_iter().filter(|tasks| !tasks.partitions.is_empty()).collect()
}

fn partitions_of(all: &[StreamsTaskIds]) -> io::Result<Partitions> {
    let mut partitions = Partitions::new();
    for tasks in all {
        let topic = known_topic(&tasks.subtopology_id)?;
        partitions.extend(tasks.partitions.iter().map(|index| (topic, *index)));
    }
    Ok(partitions)
}
