//! Authorization rules for ConsumerGroupHeartbeat and ConsumerGroupDescribe.

use std::collections::BTreeSet;

use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
};
use kafka_protocol::protocol::StrBytes;
use ottla_security::acl::Operation;

use super::describe_groups::{self, DescribedGroupEntry};
use super::{GROUP_DENIED, TOPIC_DENIED, topic_str};
use crate::{Authorization, Authorize, AuthzContext};

impl Authorize for ConsumerGroupHeartbeatRequest {
    fn authorize(
        &mut self,
        authz: &AuthzContext<'_>,
    ) -> Authorization<ConsumerGroupHeartbeatResponse> {
        let deny = |code| {
            let response = ConsumerGroupHeartbeatResponse::default().with_error_code(code);
            Authorization::Denied(response.with_error_message(None))
        };
        if !authz.permissions.may_group(Operation::Read, &self.group_id.0) {
            return deny(GROUP_DENIED);
        }
        let topics = self.subscribed_topic_names.iter().flatten();
        let denied = topics
            .filter(|name| !authz.permissions.may_topic(Operation::Describe, topic_str(name)));
        // Check every topic, so that all denials are audited.
        if denied.count() > 0 { deny(TOPIC_DENIED) } else { Authorization::Allowed }
    }
}

impl Authorize for ConsumerGroupDescribeRequest {
    fn authorize(
        &mut self,
        authz: &AuthzContext<'_>,
    ) -> Authorization<ConsumerGroupDescribeResponse> {
        let with_operations = self.include_authorized_operations;
        describe_groups::authorize(
            authz,
            &mut self.group_ids,
            |id| &id.0,
            with_operations,
            |response| &mut response.groups,
        )
    }
}

impl DescribedGroupEntry for DescribedGroup {
    fn id(&self) -> &StrBytes {
        &self.group_id.0
    }

    fn topics(&self) -> BTreeSet<&str> {
        let assignments =
            self.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        assignments
            .flat_map(|assignment| &assignment.topic_partitions)
            .map(|topic| topic_str(&topic.topic_name))
            .collect()
    }

    fn operations(&mut self) -> &mut i32 {
        &mut self.authorized_operations
    }

    fn denied(id: StrBytes, code: i16, message: Option<StrBytes>) -> Self {
        Self::default().with_group_id(id.into()).with_error_code(code).with_error_message(message)
    }
}
