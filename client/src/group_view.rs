//! The description of a group, in one form for all group types.
//!
//! Also checks whether a response describes the group. The requests are sent by `groups`, `share_groups`
//! and `streams_groups`.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use ottla_protocol::error_code::ErrorCode;

use crate::error::ClientError;
use crate::offsets::Partition;
use crate::rebalance::Blockers;
use crate::{CoordinatorKey, coordinator_error};

#[derive(Clone, Debug, Default)]
pub struct GroupView {
    pub id: String,
    pub kind: String,
    pub state: String,
    pub assignor: String,
    pub coordinator: i32,
    pub members: Vec<GroupMemberView>,
    /// The members that block a rebalance; `None` if the broker does not report them.
    pub blockers: Option<Blockers>,
}

#[derive(Clone, Debug, Default)]
pub struct GroupMemberView {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    /// The member's group protocol, which can differ from the group's type during a migration. `None` if the
    /// broker does not report it.
    pub protocol: Option<&'static str>,
    pub partitions: Vec<Partition>,
    /// The topics that the member subscribes to by name. Empty in a streams group.
    pub subscription: Vec<String>,
    /// The subscribed regular expression. Only the consumer protocol sends it to the broker.
    pub pattern: Option<String>,
    /// Only for a streams group.
    pub tasks: Vec<TaskView>,
}

/// A Kafka Streams task.
#[derive(Clone, Debug)]
pub struct TaskView {
    /// Subtopology and partition, as Kafka Streams writes them.
    pub id: String,
    /// `active`, `standby` or `warm-up`.
    pub role: &'static str,
}

/// The result for one group of a request. `None` if the group has another type or does not exist.
pub(crate) type Description = Result<Option<GroupView>, ClientError>;

/// The error code of an offset change, per partition.
pub type PartitionCodes = BTreeMap<Partition, ErrorCode>;

/// Whether a response describes the group. False if the group has another type or does not exist.
///
/// # Errors
/// The coordinator is moving, or the user is not authorized to see part of the description.
pub(crate) fn is_described(
    group: &str,
    code: i16,
    message: Option<&StrBytes>,
) -> Result<bool, ClientError> {
    let code = ErrorCode::from_code(code);
    if let Some(error) = coordinator_error(CoordinatorKey::Group(group), code) {
        return Err(error);
    }
    match code {
        // The last two mean a cluster without this group type, and an id that only classic groups may have.
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion | ErrorCode::InvalidGroupId => {
            Ok(false)
        }
        code => {
            ClientError::check(format!("group {group}"), code.code(), message.map(|text| &**text))
                .map(|()| true)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_with_unauthorized_topics_is_not_reported_as_missing() {
        let check = |code: ErrorCode, message: Option<&'static str>| {
            let message = message.map(StrBytes::from_static_str);
            is_described("g", code.code(), message.as_ref())
        };
        assert!(check(ErrorCode::None, None).unwrap());
        assert!(!check(ErrorCode::GroupIdNotFound, Some("Group g not found.")).unwrap());
        assert!(!check(ErrorCode::UnsupportedVersion, None).unwrap());
        let hidden = check(ErrorCode::TopicAuthorizationFailed, Some("It reads hidden topics."));
        assert_eq!(hidden.unwrap_err().to_string(), "group g: It reads hidden topics.");
        let moves = check(ErrorCode::NotCoordinator, None).unwrap_err();
        assert!(moves.retriable());
    }
}
