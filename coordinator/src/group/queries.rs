//! Admin requests for classic groups: ListGroups, DescribeGroups, DeleteGroups and the checks of
//! OffsetDelete.
//!
//! The broker does the authorization; this module hides no group.

use std::sync::Arc;

use super::classic::{ClassicGroup, GroupState};
use super::reply::{DescribedGroup, DescribedMember, GroupError, ListedGroup};
use super::request::ListGroupsRequest;

/// The name of this group type in filters and responses.
const CLASSIC: &str = "classic";

impl ListGroupsRequest {
    pub(crate) fn matches(&self, group: &ListedGroup) -> bool {
        let state = self.states.is_empty()
            || self.states.iter().any(|s| s.trim().eq_ignore_ascii_case(group.state));
        let kind =
            self.types.is_empty() || self.types.iter().any(|t| t.eq_ignore_ascii_case(group.kind));
        state && kind
    }
}

impl ClassicGroup {
    pub(crate) fn listed(&self) -> ListedGroup {
        ListedGroup {
            group_id: Arc::clone(&self.id),
            protocol_type: self.protocol_type.clone().unwrap_or_else(|| "".into()),
            state: self.state.name(),
            kind: CLASSIC,
        }
    }

    pub(crate) fn describe(&self) -> DescribedGroup {
        let stable = match self.state {
            GroupState::Stable => self.protocol_name.as_ref(),
            _ => None,
        };
        let member = |member: &super::classic::Member| DescribedMember {
            member_id: Arc::clone(&member.id),
            instance_id: member.instance_id.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            metadata: stable.and_then(|p| member.metadata(p)).cloned().unwrap_or_default(),
            assignment: member.assignment.clone(),
            blocks_rebalance: match self.state {
                GroupState::PreparingRebalance => member.awaiting_join.is_none(),
                GroupState::CompletingRebalance => self.is_leader(&member.id),
                GroupState::Empty | GroupState::Stable => false,
            },
        };
        DescribedGroup {
            group_id: Arc::clone(&self.id),
            state: Some(self.state),
            is_other_kind: false,
            protocol_type: self.protocol_type.clone().unwrap_or_else(|| "".into()),
            protocol_name: stable.cloned().unwrap_or_else(|| "".into()),
            members: self.members.values().map(member).collect(),
        }
    }

    pub(crate) fn check_delete(&self) -> Result<(), GroupError> {
        match self.state {
            GroupState::Empty => Ok(()),
            _ => Err(GroupError::NonEmptyGroup),
        }
    }

    /// The subscriptions of consumers are known, so offsets of other topics may be deleted.
    pub(crate) fn check_delete_offsets(&self) -> Result<(), GroupError> {
        if self.state == GroupState::Empty || self.uses_consumer_protocol() {
            Ok(())
        } else {
            Err(GroupError::NonEmptyGroup)
        }
    }
}

pub(crate) fn describe_missing(group_id: Arc<str>, is_other_kind: bool) -> DescribedGroup {
    DescribedGroup {
        group_id,
        state: None,
        is_other_kind,
        protocol_type: "".into(),
        protocol_name: "".into(),
        members: Vec::new(),
    }
}
