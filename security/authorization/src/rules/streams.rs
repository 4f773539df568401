//! Authorization rules for the streams group APIs.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;
use ottla_protocol::messages::{
    DescribedStreamsGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
    StreamsTopicInfo,
};
use ottla_security::acl::Operation;

use super::describe_groups::{self, DescribedGroupEntry};
use super::{GROUP_DENIED, TOPIC_DENIED};
use crate::{Authorization, Authorize, AuthzContext};

fn topic_names<'a>(
    plain: [&'a [StrBytes]; 2],
    internal: [&'a [StreamsTopicInfo]; 2],
) -> impl Iterator<Item = &'a StrBytes> {
    let internal = internal.into_iter().flatten().map(|topic| &topic.name);
    plain.into_iter().flatten().chain(internal)
}

impl Authorize for StreamsGroupHeartbeatRequest {
    fn authorize(
        &mut self,
        context: &AuthzContext<'_>,
    ) -> Authorization<StreamsGroupHeartbeatResponse> {
        let reject = |error_code| {
            let acceptable_recovery_lag = -1;
            Authorization::Denied(StreamsGroupHeartbeatResponse {
                error_code,
                acceptable_recovery_lag,
                status: Some(Vec::new()),
                ..StreamsGroupHeartbeatResponse::default()
            })
        };
        if !context.permissions.may_group(Operation::Read, &self.group_id) {
            return reject(GROUP_DENIED);
        }
        let subtopologies = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let topics: BTreeSet<&StrBytes> = subtopologies
            .flat_map(|entry| {
                let plain = [&entry.source_topics[..], &entry.repartition_sink_topics];
                topic_names(
                    plain,
                    [&entry.repartition_source_topics, &entry.state_changelog_topics],
                )
            })
            .collect();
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
            |id| id,
            include_operations,
            |entry| &mut entry.groups,
        )
    }
}

impl DescribedGroupEntry for DescribedStreamsGroup {
    const HIDDEN_TOPICS: &'static str =
        "The described group uses topics that the client is not authorized to describe.";

    fn id(&self) -> &StrBytes {
        &self.group_id
    }

    fn topics(&self) -> BTreeSet<&str> {
        let topology = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let named = topology.flatten().flat_map(|entry| {
            let plain = [&entry.source_topics[..], &entry.repartition_sink_topics];
            topic_names(plain, [&entry.repartition_source_topics, &entry.state_changelog_topics])
        });
        named.map(|name| &**name).collect()
    }

    fn operations(&mut self) -> &mut i32 {
        &mut self.authorized_operations
    }

    fn denied(group_id: StrBytes, error_code: i16, error_message: Option<StrBytes>) -> Self {
        let authorized_operations = i32::MIN;
        Self { group_id, error_code, error_message, authorized_operations, ..Self::default() }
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
        Authorization::Denied(StreamsGroupTopologyDescriptionUpdateResponse {
            error_code: GROUP_DENIED,
            ..StreamsGroupTopologyDescriptionUpdateResponse::default()
        })
    }
}
