//! Conversions between Ottla's types and Kafka's wire types, shared by all handlers. It has no API logic.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{BrokerId, TopicName};
use kafka_protocol::protocol::StrBytes;
use ottla_authorization::Completion;
use ottla_coordinator::metadata::ControllerError;
use ottla_coordinator::shard::CoordinatorError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::partition::Isolation;
use ottla_security::Principal;
use ottla_security::acl::{
    AclFilter, Operation, PatternFilter, PatternKind, Permission, ResourceKind,
};

use super::handler::Reply;
use crate::coordinators::runtime::ReplyHandle;

/// Every operation on a topic, as bits of `AclOperation` (KIP-430). `ottla_authorization` removes the denied
/// ones.
pub(crate) const TOPIC_OPERATIONS: i32 = 0b1101_1111_1000;
/// Every operation on the cluster.
pub(crate) const CLUSTER_OPERATIONS: i32 = 0b1_1111_1010_0000;
/// The client did not request authorized operations.
pub(crate) const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Kafka's messages for two error codes, for responses in which Kafka sends them.
pub(crate) const UNKNOWN_TOPIC: &str = "This server does not host this topic-partition.";
pub(crate) const MALFORMED_REQUEST: &str = "This most likely occurs because of a request being malformed by the client library or the message was sent to an incompatible broker. See the broker logs for more details.";

/// Converts a topic name to its wire type.
pub(crate) fn topic_name(name: &Arc<str>) -> TopicName {
    TopicName(text(name))
}

/// Converts a string to its wire type.
pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Copies a string out of a request, so that storing it does not keep the whole frame in memory.
pub(crate) fn shared(text: &StrBytes) -> Arc<str> {
    Arc::from(&**text)
}

/// Converts a coordinator's reply to a handler's reply, without waiting if it is ready.
pub(crate) fn coordinator_reply<T, E, R>(
    pending: Result<ReplyHandle<T>, E>,
    respond: impl FnOnce(Result<T, E>) -> R + Send + 'static,
) -> Reply<R>
where
    T: Send + 'static,
    E: From<CoordinatorError> + Send + 'static,
    R: 'static,
{
    match pending {
        Ok(ReplyHandle::Ready(reply)) => Reply::message(respond(Ok(reply))),
        Ok(later) => Reply::staged(async move { respond(later.wait().await) }),
        Err(error) => Reply::message(respond(Err(error))),
    }
}

/// A principal from the type and name in a request.
pub(crate) fn principal(kind: &str, name: &str) -> Principal {
    Principal::new(kind, name)
}

/// Converts milliseconds. Zero or less gives `None`, which selects the broker's default.
pub(crate) fn positive_duration(millis: i64) -> Option<Duration> {
    u64::try_from(millis).ok().filter(|millis| *millis > 0).map(Duration::from_millis)
}

/// Converts an optional string to its wire type.
pub(crate) fn message(message: Option<String>) -> Option<StrBytes> {
    message.map(StrBytes::from_string)
}

/// A controller's result as code and message.
pub(crate) fn outcome(result: Result<(), ControllerError>) -> (i16, Option<StrBytes>) {
    // As in Kafka, this response is UNKNOWN_SERVER_ERROR without a message.
    if matches!(result, Err(ControllerError::Unexpected)) {
        tracing::warn!("rejected a config change with an unsupported operation or resource type");
    }
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err(error) => (error.code().code(), message(error.message())),
    }
}

/// The default message of an error code.
pub(crate) fn default_message(code: ErrorCode) -> Option<StrBytes> {
    Some(StrBytes::from_static_str(code.message()))
}

/// A completion that adds results for the items removed from a request; `None` if there are none.
pub(crate) fn completion<T: Send + 'static, R>(
    removed: Vec<T>,
    add_results: impl FnOnce(Vec<T>, &mut R) + Send + 'static,
) -> Option<Completion<R>> {
    if removed.is_empty() {
        return None;
    }
    Some(Box::new(move |response: &mut R| add_results(removed, response)))
}

/// Parses an isolation level; `None` if it is unknown.
pub(crate) const fn isolation(level: i8) -> Option<Isolation> {
    match level {
        0 => Some(Isolation::ReadUncommitted),
        1 => Some(Isolation::ReadCommitted),
        _ => None,
    }
}

/// Converts wire broker ids to node ids.
pub(crate) fn node_ids(brokers: &[BrokerId]) -> Vec<NodeId> {
    brokers.iter().map(|broker| NodeId(broker.0)).collect()
}

/// Converts node ids to wire broker ids.
pub(crate) fn broker_ids(nodes: &[NodeId]) -> Vec<BrokerId> {
    nodes.iter().map(|node| BrokerId(node.0)).collect()
}

/// The reason to close the connection, as Kafka does, if an ACL element is 0, which means UNKNOWN (KIP-140).
pub(crate) fn unknown_acl_element(elements: &[i8]) -> Option<String> {
    elements.contains(&0).then(|| "an ACL has an element of unknown type".to_owned())
}

/// Builds an ACL filter from a request's enum values and names; `None` if an enum value is undefined.
pub(crate) fn acl_filter(
    [resource, pattern, operation, permission]: [i8; 4],
    [name, principal, host]: [&Option<StrBytes>; 3],
) -> Option<AclFilter> {
    const ANY: i8 = 1;
    const MATCH: i8 = 2;
    let text = |text: &Option<StrBytes>| text.as_ref().map(|text| text.to_string());
    let specific = |id: i8| (id != ANY).then_some(id);
    Some(AclFilter {
        resource: specific(resource)
            .map(|id| ResourceKind::from_id(id).ok_or(()))
            .transpose()
            .ok()?,
        name: text(name),
        pattern: match pattern {
            ANY => PatternFilter::Any,
            MATCH => PatternFilter::Match,
            id => PatternFilter::Only(PatternKind::from_id(id)?),
        },
        principal: text(principal),
        host: text(host),
        operation: specific(operation)
            .map(|id| Operation::from_id(id).ok_or(()))
            .transpose()
            .ok()?,
        permission: specific(permission)
            .map(|id| Permission::from_id(id).ok_or(()))
            .transpose()
            .ok()?,
    })
}
