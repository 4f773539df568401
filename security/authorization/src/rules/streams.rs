//! Authorization rules for the streams group APIs.

use std::collections::BTreeSet;

use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_security::acl::Operation;

use super::describe_groups::{self, DescribedGroupEntry};
use super::{GROUP_DENIED, TOPIC_DENIED, topic_str};
use crate::{Authorization, Authorize, AuthzContext};

impl Authorize for StreamsGroupHeartbeatRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<StreamsGroupHeartbeatResponse> {
        let reject = |code| {
            Authorization::Denied(StreamsGroupHeartbeatResponse::default().with_error_code(code))
        };
        if !context.permissions.may_group(Operation::Read, &self.group_id) {
            return reject(GROUP_DENIED);
        }
        let subtopologies = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let named = subtopologies.flat_map(|entry| {
            let plain = entry.source_topics.iter().chain(&entry.repartition_sink_topics);
            let internal =
                entry.repartition_source_topics.iter().chain(&entry.state_changelog_topics);
            plain.chain(internal.map(|topic| &topic.name))
        });
        let topics: BTreeSet<&str> = named.map(topic_str).collect();
        let denied =
            topics.iter().filter(|name| !context.permissions.may_topic(Operation::Describe, name));
        // `count` checks every topic, so that the audit log records every denial.
        if denied.count() > 0 { reject(TOPIC_DENIED) } else { Authorization::Allowed }
    }
}

impl Authorize for StreamsGroupDescribeRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<StreamsGroupDescribeResponse> {
        let include_operations = self.include_authorized_operations;
        describe_groups::authorize(
            context,
            &mut self.group_ids,
            |id| &id.0,
            include_operations,
            |entry| &mut entry.groups,
        )
    }
}

impl DescribedGroupEntry for DescribedGroup {
    const HIDDEN_TOPICS: &'static str =
        "The described group uses topics that the client is not authorized to describe.";

    fn id(&self) -> &StrBytes {
        &self.group_id.0
    }

    fn topics(&self) -> BTreeSet<&str> {
        let topology = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let named = topology.flatten().flat_map(|entry| {
            let plain = entry.source_topics.iter().chain(&entry.repartition_sink_topics);
            let internal =
                entry.repartition_source_topics.iter().chain(&entry.state_changelog_topics);
            plain.chain(internal.map(|topic| &topic.name))
        });
        named.map(topic_str).collect()
    }

    fn operations(&mut self) -> &mut i32 {
        &mut self.authorized_operations
    }

    fn denied(id: StrBytes, code: i16, message: Option<StrBytes>) -> Self {
        Self::default().with_group_id(id.into()).with_error_code(code).with_error_message(message)
    }
}

impl Authorize for StreamsGroupTopologyDescriptionUpdateRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<StreamsGroupTopologyDescriptionUpdateResponse> {
        if context.permissions.may_group(Operation::Read, &self.group_id) {
            return Authorization::Allowed;
        }
        let response = StreamsGroupTopologyDescriptionUpdateResponse::default();
        Authorization::Denied(response.with_error_code(GROUP_DENIED))
    }
}
