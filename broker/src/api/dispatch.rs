//! Dispatches a request frame to its API handler.
//!
//! Parses the header, looks up the API, checks the version, runs the guard, and rejects unsupported requests.
//! The only API-specific rule here is that ApiVersions responds to unknown versions (KIP-511).

use std::sync::{Arc, Weak};

use bytes::{Bytes, BytesMut};
use ottla_protocol::frame::{self, RequestHead};
use ottla_protocol::guard;
use ottla_protocol::model::{MonoTime, Now};
use ottla_replication::workers;

use super::entry::ApiEntry;
use super::handler::{ApiHandler as _, ConnectionInfo, Dispatched, Outcome, RequestContext, Route};
use super::{api_versions, fault_injection, response_size, routing};
use crate::net::response::{ResponseFrame, StoredRecords};
use crate::platform::memory::{Purpose, Reservation};
use crate::services::Services;

const API_VERSIONS: i16 = 18;
/// SaslHandshake and SaslAuthenticate, which re-authenticate a session.
const SASL_APIS: [i16; 2] = [17, 36];

/// A request or response that decodes to more than this waits for its memory. The workers bound the number of
/// others.
const DECODED_INLINE_MAX: usize = 1 << 20;
/// A handler may take this part of the broker's memory, or enough for a decoded request of this size.
const HANDLER_PERCENT_MAX: usize = 70;
const DECODED_LIMIT_MIN: usize = 16 << 20;
/// A handler's peak as a multiple of the decoded request, with its own state and the response.
const HANDLER_FACTOR: usize = 4;

/// The memory of a client's request.
#[derive(Debug, Default)]
pub(crate) struct RequestMemory {
    pub frame: Weak<Reservation>,
    /// Set by [`client_request`].
    pub decoded_bytes: usize,
}

/// The last client id of a connection, shared by its requests: clients send the same one each time.
#[derive(Debug, Default)]
pub(crate) struct ClientIdCache {
    last: Option<Arc<str>>,
}

impl ClientIdCache {
    fn intern(&mut self, id: Option<&Bytes>, connection: &ConnectionInfo) -> Option<Arc<str>> {
        let id = id?;
        match &self.last {
            Some(last) if last.as_bytes() == &id[..] => {}
            _ => {
                let id = self.last.insert(Arc::from(String::from_utf8_lossy(id)));
                connection.client.activity.set_client_id(id);
            }
        }
        self.last.clone()
    }
}

/// Measures one request for the latency histogram of its API.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestTimer {
    row: usize,
    started: MonoTime,
}

impl RequestTimer {
    /// `None` if the frame is not of a supported API.
    pub(crate) fn start(frame: &[u8], now: MonoTime) -> Option<Self> {
        let row = super::index_of(i16::from_be_bytes(*frame.first_chunk()?))?;
        Some(Self { row, started: now })
    }

    /// Records the duration, unless the request was rejected by closing the connection.
    pub(crate) fn stop(self, services: &Services, outcome: &Outcome, now: MonoTime) {
        if !matches!(outcome, Outcome::Disconnect(_)) {
            services.metrics.request_durations[self.row].observe(now.since(self.started));
        }
    }
}

/// Runs the request in `frame`.
pub(crate) fn client_request(
    services: &Arc<Services>,
    connection: &Arc<ConnectionInfo>,
    ids: &mut ClientIdCache,
    frame: Bytes,
    now: Now,
    memory: &mut RequestMemory,
) -> Dispatched {
    let request = match frame::parse_request(&frame) {
        Ok(request) => request,
        Err(error) => return disconnect(format!("request header: {error}")),
    };
    let (header, body) = (request.head, request.body);
    let Some(row) = super::index_of(header.api_key) else {
        return disconnect(unsupported_api(header.api_key));
    };
    let entry = &super::TABLE[row];
    let ctx = RequestContext {
        services: Arc::clone(services),
        connection: Arc::clone(connection),
        version: header.api_version,
        correlation_id: header.correlation_id,
        client_id: ids.intern(header.client_id.as_ref(), connection),
        frame_bytes: frame.len(),
        frame_memory: std::mem::take(&mut memory.frame),
        now,
        origin_node: services.node_id,
        controller_error: None,
        retry: None,
        from_broker: None,
    };
    services.metrics.count_request(row);
    // Kafka's `kafka.request.logger`. Only the header is logged: bodies hold records and passwords.
    tracing::debug!(
        target: "request",
        api = entry.name,
        version = ctx.version,
        correlation_id = ctx.correlation_id,
        client_id = ctx.client_id.as_deref(),
        principal = %connection.client.session().principal(),
        peer = %connection.peer,
        listener = &*connection.listener,
        bytes = ctx.frame_bytes,
        "received a request"
    );
    if connection.client.session().is_expired(now.mono) && !SASL_APIS.contains(&entry.key) {
        return disconnect(
            "the SASL session expired and the client did not re-authenticate".to_owned(),
        );
    }
    if !entry.on_controller_listener && connection.client.has_controller_apis_only() {
        return disconnect(format!("{} is not served on a controller listener", entry.name));
    }
    if !entry.versions.contains(&header.api_version) {
        if entry.key == API_VERSIONS {
            return unknown_api_versions(&header);
        }
        return disconnect(format!(
            "{} version {} is not supported; the supported versions are {}-{}",
            entry.name,
            header.api_version,
            entry.versions.start(),
            entry.versions.end()
        ));
    }
    check_and_run(ctx, entry, body, memory)
}

#[inline]
fn check_and_run(
    mut ctx: RequestContext,
    entry: &'static ApiEntry,
    body: Bytes,
    memory: &mut RequestMemory,
) -> Dispatched {
    let bytes = match guard::check(entry.key, ctx.version, &body) {
        Ok(cost) => cost.decoded_bytes,
        Err(error) => return disconnect(format!("{} v{}: {error}", entry.name, ctx.version)),
    };
    memory.decoded_bytes = bytes;
    if bytes <= DECODED_INLINE_MAX {
        return match response_size::estimate(&ctx, entry.key, &body) {
            ..=DECODED_INLINE_MAX => run(&ctx, entry, body),
            response => run_for_large_response(ctx, entry, body, response),
        };
    }
    let handler_max = ctx.services.replicas.memory().usage().percent(HANDLER_PERCENT_MAX);
    if bytes > (handler_max / HANDLER_FACTOR).max(DECODED_LIMIT_MIN) {
        let (name, error) = (entry.name, guard::GuardError::Memory { bytes });
        return disconnect(format!(
            "{name}: {error}; split the request, or raise ottla.memory.bytes"
        ));
    }
    Dispatched::Held(Box::pin(async move {
        let _memory =
            ctx.services.pool(Purpose::Decompression).reserve(HANDLER_FACTOR * bytes).await;
        ctx.now = ctx.services.clock.now();
        workers::blocking(|| match response_size::estimate(&ctx, entry.key, &body) {
            ..=DECODED_INLINE_MAX => run(&ctx, entry, body),
            response => run_for_large_response(ctx, entry, body, response + HANDLER_FACTOR * bytes),
        })
    }))
}

#[inline]
fn run(ctx: &RequestContext, entry: &'static ApiEntry, body: Bytes) -> Dispatched {
    match &ctx.services.faults {
        None => routing::route_request(ctx, entry, body),
        Some(faults) => fault_injection::intercept(faults, ctx, entry, body),
    }
}

/// The request is held until its response is encoded. A pending one would keep the reservation for as long as
/// its client does not read the earlier responses.
fn run_for_large_response(
    mut ctx: RequestContext,
    entry: &'static ApiEntry,
    body: Bytes,
    bytes: usize,
) -> Dispatched {
    Dispatched::Held(Box::pin(async move {
        let _memory = ctx.services.limits.responses.reserve_to_build(bytes).await;
        ctx.now = ctx.services.clock.now();
        let dispatched = workers::blocking(|| run(&ctx, entry, body));
        Dispatched::Now(dispatched.outcome().await)
    }))
}

/// Runs a request that another broker forwarded, with the same checks as a client's request.
pub(crate) fn forwarded_request(ctx: &RequestContext, key: i16, body: Bytes) -> Dispatched {
    let entry = super::index_of(key).map(|row| &super::TABLE[row]);
    let known = entry
        .filter(|entry| entry.route == Route::Controller && entry.versions.contains(&ctx.version));
    let Some(entry) = known else {
        return disconnect(format!("API key {key} v{} cannot be forwarded", ctx.version));
    };
    if let Err(error) = guard::check(key, ctx.version, &body) {
        return disconnect(format!("{} v{}: {error}", entry.name, ctx.version));
    }
    entry.dispatch(ctx, body)
}

/// Runs a request that a broker sent on its own behalf, or for a user of its console.
///
/// # Errors
/// This release does not support the API or its version.
pub(crate) fn broker_request(
    ctx: &RequestContext,
    key: i16,
    body: Bytes,
) -> Result<Dispatched, String> {
    let entry = super::index_of(key).map(|row| &super::TABLE[row]);
    let served = entry.filter(|entry| entry.versions.contains(&ctx.version));
    let Some(entry) = served else { return Err(format!("API key {key} v{}", ctx.version)) };
    Ok(match guard::check(key, ctx.version, &body) {
        // A console user's request may have to go on to the controller.
        Ok(_) if ctx.from_broker.is_none() => routing::route_request(ctx, entry, body),
        Ok(_) => entry.dispatch(ctx, body),
        Err(error) => disconnect(format!("{} v{}: {error}", entry.name, ctx.version)),
    })
}

/// Responds to a newer client in version 0, which every client can read.
fn unknown_api_versions(header: &RequestHead) -> Dispatched {
    let response = api_versions::unsupported_version();
    match ResponseFrame::encode(&response, 0, header.correlation_id, StoredRecords::default()) {
        Ok(frame) => Dispatched::Now(Outcome::Write(frame)),
        Err(error) => disconnect(format!("cannot encode the ApiVersions v0 response: {error}")),
    }
}

/// Responds to ApiVersions on a controller listener before authentication, which needs no running broker.
///
/// # Errors
/// The frame is malformed.
pub(crate) fn controller_api_versions(frame: &Bytes) -> Result<Bytes, String> {
    let head = frame::parse_request(frame).map_err(|error| error.to_string())?.head;
    let (response, version) = if api_versions::ApiVersions::VERSIONS.contains(&head.api_version) {
        (api_versions::of_controller(&super::supported_apis()), head.api_version)
    } else {
        (api_versions::unsupported_version(), 0)
    };
    let encoded =
        ResponseFrame::encode(&response, version, head.correlation_id, StoredRecords::default());
    Ok(frame_bytes(&encoded.map_err(|error| error.to_string())?))
}

/// The bytes of a response without stored records.
pub(crate) fn frame_bytes(response: &ResponseFrame) -> Bytes {
    let mut bytes = BytesMut::with_capacity(response.len());
    response.copy_to(&mut bytes);
    bytes.freeze()
}

/// The disconnect reason for an unsupported API. Only a client that ignores ApiVersions sends one.
fn unsupported_api(key: i16) -> String {
    let name = guard::shape(key).map_or("unknown", guard::RequestShape::name);
    format!("{name} (API key {key}) is not served here")
}

fn disconnect(reason: String) -> Dispatched {
    Dispatched::Now(Outcome::Disconnect(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_an_unsupported_api() {
        assert_eq!(unsupported_api(24), "AddPartitionsToTxn (API key 24) is not served here");
    }
}
