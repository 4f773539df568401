//! Encodes a member's ConsumerGroupHeartbeat, and decodes the response.

use std::io::{self, Error};

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::consumer_group_heartbeat_response::Assignment;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, GroupId, MetadataRequest, TopicName,
};
use ottla_protocol::ErrorCode;

use super::heartbeat::{Heartbeat, Response};
use super::{GROUP, Member, Partitions, REBALANCE_MILLIS, TIMEOUT, TOPICS, indexes_of};
use crate::client::text;

impl Member {
    pub(super) async fn send_consumer_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
    ) -> io::Result<Response> {
        self.fetch_topic_ids().await?;
        let mut request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(&self.process.member_id))
            .with_member_epoch(heartbeat.epoch)
            .with_instance_id(self.instance_id());
        if heartbeat.is_full {
            request.rebalance_timeout_ms = REBALANCE_MILLIS.into();
            // A member's processes differ in their assignor, and in how they subscribe.
            request.server_assignor = self.starts.is_multiple_of(3).then(|| text("range"));
        }
        if heartbeat.has_topics {
            let topics = heartbeat.fields.topics;
            if self.starts.is_multiple_of(4) {
                request.subscribed_topic_regex = Some(text(&topics.join("|")));
            } else {
                let names = topics.iter().map(|topic| TopicName(text(topic)));
                request.subscribed_topic_names = Some(names.collect());
            }
        }
        if heartbeat.has_owned {
            request.topic_partitions = Some(self.with_topic_ids(&heartbeat.fields.owned));
        }
        let response = self.call(1, &request).await?;
        Ok(Response {
            error: ErrorCode::from_code(response.error_code),
            epoch: response.member_epoch,
            assigned: response.assignment.map(|all| self.with_topic_names(&all)).transpose()?,
            standby: None,
        })
    }

    async fn fetch_topic_ids(&mut self) -> io::Result<()> {
        if !self.process.heartbeats.topic_ids.is_empty() {
            return Ok(());
        }
        let requested = TOPICS
            .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(text(name)))));
        let request = MetadataRequest::default()
            .with_topics(Some(requested.into()))
            .with_allow_auto_topic_creation(false);
        let response = self.connect_to_any().await?.call(12, &request, TIMEOUT).await?;
        let id_of = |name: &'static str| {
            let wanted = Some(TopicName(text(name)));
            let topic = response.topics.iter().find(|topic| topic.name == wanted);
            let id = topic.map(|topic| topic.topic_id).filter(|id| !id.is_nil());
            id.map(|id| (name, id)).ok_or_else(|| Error::other(format!("{name} does not exist")))
        };
        self.process.heartbeats.topic_ids =
            TOPICS.into_iter().map(id_of).collect::<io::Result<_>>()?;
        Ok(())
    }

    fn with_topic_ids(&self, partitions: &Partitions) -> Vec<TopicPartitions> {
        let topics = self.process.heartbeats.topic_ids.iter().map(|(name, id)| {
            TopicPartitions::default()
                .with_topic_id(*id)
                .with_partitions(indexes_of(partitions, name))
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    fn with_topic_names(&self, assignment: &Assignment) -> io::Result<Partitions> {
        let mut partitions = Partitions::new();
        for topic in &assignment.topic_partitions {
            let mut known = self.process.heartbeats.topic_ids.iter();
            let (name, _) = known
                .find(|(_, id)| **id == topic.topic_id)
                .ok_or_else(|| Error::other("an assignment has an unknown topic id"))?;
            partitions.extend(topic.partitions.iter().map(|index| (*name, *index)));
        }
        Ok(partitions)
    }
}
