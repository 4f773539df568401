//! Forwards a request of the console or the REST API to the broker that leads the partition or coordinates
//! the group.
//!
//! The envelope carries the user's identity, and the receiving broker authorizes the request. Searches run on
//! the broker that has the records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_console::{SchemaRegistry, SearchFilter};
use ottla_protocol::model::NodeId;
use ottla_user_client::{ResponseSize, UserRequest};

use super::{ATTEMPT_TIMEOUT, ClientIdentity, Envelope, ForwardedResponse, pack};
use crate::api::handler::Outcome;
use crate::client_session::ConnectionInfo;
use crate::cluster::FORWARD;
use crate::net::response::ResponseFrame;
use crate::services::Services;

/// Long, because a search gets little CPU time on a busy broker. If the broker fails, the call ends with its
/// peer link.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

/// Sends a user's request to another broker and returns the response frame.
///
/// # Errors
/// The reason why there is no response.
pub(crate) async fn to_broker(
    services: &Services,
    connection: &ConnectionInfo,
    (node, client): (NodeId, &str),
    request: UserRequest,
    filter: Option<SearchFilter>,
) -> Result<Bytes, String> {
    let cluster = services.cluster().ok_or("there is no other broker")?;
    let timeout = if filter.is_some() { SEARCH_TIMEOUT } else { ATTEMPT_TIMEOUT };
    let (filter, decoding_filter, combining_filter) = match filter {
        Some(filter) if filter.is_byte_search() => (Some(filter), None, None),
        Some(filter) if filter.combines_fields() => (None, None, Some(filter)),
        filter => (None, filter, None),
    };
    let envelope = Envelope {
        key: request.api_key,
        version: request.api_version,
        correlation: 0,
        client: Some(client.to_owned()),
        listener: connection.listener.to_string(),
        peer: connection.peer,
        local: connection.local,
        // The request counts as if the user had connected to that broker.
        origin_node: node.0,
        identity: ClientIdentity::of(&connection.client),
        supports_throttle: true,
        is_for_broker: true,
        filter,
        decoding_filter,
        combining_filter,
        response_bytes_max: response_bytes_max(request.response),
    };
    let response_bytes = match request.response {
        ResponseSize::Reserved(bytes) => bytes,
        ResponseSize::Small | ResponseSize::EmptyAbove(_) => 0,
    };
    let _admitted =
        services.user_requests.admit_forwarded(node, request.body.len() + response_bytes).await;
    let packed = pack(&envelope, &request.body);
    let called = cluster.peers.call(node, FORWARD, packed, timeout).await;
    let response = called.map(ForwardedResponse::unpack).map_err(|error| error.to_string())?;
    let ForwardedResponse { throttle, frame, .. } =
        response.ok_or("the broker sent no response")?;
    if !throttle.is_zero() {
        connection.client.throttle_until(services.clock.now().mono.plus(throttle));
    }
    Ok(frame)
}

/// Applies the filter of a forwarded search to its Fetch response.
pub(crate) async fn apply_filter(
    services: &Services,
    filter: SearchFilter,
    registry: Option<Arc<dyn SchemaRegistry>>,
    outcome: Outcome,
) -> Outcome {
    let Outcome::Write(frame) = outcome else { return outcome };
    let thread = &services.search_thread;
    match thread.execute(move || frame.to_bytes()).await {
        Some(frame) => {
            let found = filter.filter_frame(frame, thread, registry).await;
            Outcome::Write(ResponseFrame::from_bytes(found))
        }
        None => Outcome::Disconnect("the search failed".to_owned()),
    }
}

pub(crate) const fn response_bytes_max(size: ResponseSize) -> Option<usize> {
    match size {
        ResponseSize::EmptyAbove(bytes) => Some(bytes),
        ResponseSize::Small | ResponseSize::Reserved(_) => None,
    }
}

/// Applies [`ResponseSize::EmptyAbove`], before the records of the response are copied into memory.
pub(crate) fn limit_response(outcome: Outcome, bytes_max: Option<usize>) -> Outcome {
    match outcome {
        Outcome::Write(frame) if bytes_max.is_some_and(|max| frame.len() > max) => {
            Outcome::Write(ResponseFrame::from_bytes(Bytes::new()))
        }
        outcome => outcome,
    }
}
