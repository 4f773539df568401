//! From a frame to a handler.
//!
//! Owns: header, table lookup, version check, the guard, the refusal of what is not served.
//! Never: a rule of one API, except that ApiVersions answers versions that it does not know (KIP-511).

use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::frame::{self, RequestHead};
use ottla_protocol::guard;
use ottla_protocol::model::Now;

use super::handler::{ConnectionInfo, Dispatched, Outcome, RequestContext, Route};
use super::{api_versions, routing, watched};
use crate::net::response::{Bulk, ResponseFrame};
use crate::services::Services;

const API_VERSIONS: i16 = 18;
/// SaslHandshake and SaslAuthenticate, by which a session begins anew.
const AUTHENTICATING: [i16; 2] = [17, 36];

/// The last client id of a connection, shared by its requests: clients send the same one each time.
#[derive(Debug, Default)]
pub(crate) struct ClientIds {
    last: Option<Arc<str>>,
}

impl ClientIds {
    fn intern(&mut self, id: Option<&Bytes>) -> Option<Arc<str>> {
        let id = id?;
        match &self.last {
            Some(last) if last.as_bytes() == &id[..] => {}
            _ => self.last = Some(Arc::from(String::from_utf8_lossy(id))),
        }
        self.last.clone()
    }
}

/// Runs the request in `frame`.
pub(crate) fn request(
    services: &Arc<Services>,
    connection: &Arc<ConnectionInfo>,
    ids: &mut ClientIds,
    frame: Bytes,
    now: Now,
) -> Dispatched {
    let request = match frame::parse_request(&frame) {
        Ok(request) => request,
        Err(error) => return disconnect(format!("request header: {error}")),
    };
    let (header, body) = (request.head, request.body);
    let Some(row) = super::row_of(header.api_key) else {
        return disconnect(not_served(header.api_key));
    };
    let entry = &super::TABLE[row];
    let ctx = RequestContext {
        services: Arc::clone(services),
        connection: Arc::clone(connection),
        version: header.api_version,
        correlation_id: header.correlation_id,
        client_id: ids.intern(header.client_id.as_ref()),
        frame_bytes: frame.len(),
        now,
        through: services.node_id,
        refused: None,
        broker: None,
    };
    services.metrics.count_request(row);
    // Kafka's `kafka.request.logger`. Only the header is logged: bodies hold records and passwords.
    tracing::debug!(
        target: "request",
        api = entry.name,
        version = ctx.version,
        correlation_id = ctx.correlation_id,
        client_id = ctx.client_id.as_deref(),
        principal = %connection.visitor.session().principal(),
        peer = %connection.peer,
        listener = &*connection.listener,
        bytes = ctx.frame_bytes,
        "received a request"
    );
    if connection.visitor.session().is_expired(now.mono) && !AUTHENTICATING.contains(&entry.key) {
        return disconnect("the client was to authenticate again by now".to_owned());
    }
    if !entry.versions.contains(&header.api_version) {
        if entry.key == API_VERSIONS {
            return unknown_api_versions(&header);
        }
        return disconnect(format!(
            "{} version {} is not served; {}-{} are",
            entry.name,
            header.api_version,
            entry.versions.start(),
            entry.versions.end()
        ));
    }
    if let Err(error) = guard::check(header.api_key, header.api_version, &body) {
        return disconnect(format!("{} v{}: {error}", entry.name, header.api_version));
    }
    match &services.faults {
        None => routing::carry_out(&ctx, entry, body),
        Some(faults) => watched::request(faults, &ctx, entry, body),
    }
}

/// Carries out a request that another broker passed on: it is checked as if a client had sent it.
pub(crate) fn passed_on(ctx: &RequestContext, key: i16, body: Bytes) -> Dispatched {
    let entry = super::row_of(key).map(|row| &super::TABLE[row]);
    let known = entry
        .filter(|entry| entry.route == Route::Controller && entry.versions.contains(&ctx.version));
    let Some(entry) = known else {
        return disconnect(format!("API key {key} v{} is not passed on", ctx.version));
    };
    if let Err(error) = guard::check(key, ctx.version, &body) {
        return disconnect(format!("{} v{}: {error}", entry.name, ctx.version));
    }
    entry.dispatch(ctx, body)
}

/// Carries out a request that a broker sent on its own behalf.
///
/// # Errors
/// This version does not serve it.
pub(crate) fn between_brokers(
    ctx: &RequestContext,
    key: i16,
    body: Bytes,
) -> Result<Dispatched, String> {
    let entry = super::row_of(key).map(|row| &super::TABLE[row]);
    let served = entry.filter(|entry| entry.versions.contains(&ctx.version));
    let Some(entry) = served else { return Err(format!("API key {key} v{}", ctx.version)) };
    Ok(match guard::check(key, ctx.version, &body) {
        Ok(_) => entry.dispatch(ctx, body),
        Err(error) => disconnect(format!("{} v{}: {error}", entry.name, ctx.version)),
    })
}

/// A client that is newer than we are learns so in the one layout that every client can read.
fn unknown_api_versions(header: &RequestHead) -> Dispatched {
    let response = api_versions::unknown_version();
    match ResponseFrame::encode(&response, 0, header.correlation_id, Bulk::default()) {
        Ok(frame) => Dispatched::Now(Outcome::Write(frame)),
        Err(error) => disconnect(format!("ApiVersions v0 does not encode: {error}")),
    }
}

/// ApiVersions has told the client: only one that wants it at any price gets here.
fn not_served(key: i16) -> String {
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
    fn what_is_not_served_is_named() {
        assert_eq!(not_served(24), "AddPartitionsToTxn (API key 24) is not served here");
    }
}
