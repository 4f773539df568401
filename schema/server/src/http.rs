//! Serves the registry's REST API over HTTP.
//!
//! Invariant: a request's body is read only after its sender is authenticated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use ottla_authentication::Authenticator;
use ottla_http::{Caller, Client, ListenerParts, Refusal, Responding, Service, listen};
use ottla_platform::failures::TaskFailures;
use ottla_platform::sockets::BoundListener;
use ottla_registry::limits;

use crate::message::{RestRequest, RestResponse};
use crate::registry::{Registry, UNROUTED};

/// A header, because some clients reject unknown fields in the body.
const UNCHECKED: &str = "ottla-unchecked";

/// Serves the registry until the broker stops. `authenticators` are the broker's, by listener name.
pub async fn serve(
    listener: BoundListener,
    registry: Arc<Registry>,
    authenticators: BTreeMap<String, Arc<Authenticator>>,
    failures: TaskFailures,
) {
    let parts = &registry.parts;
    let Some(config) = parts.config.get().broker.schema_registry.clone() else { return };
    let parts = ListenerParts {
        settings: config.http,
        authenticators,
        failures,
        audit: Arc::clone(&parts.audit) as _,
        config: Arc::clone(&parts.config),
        metadata: Arc::clone(&parts.metadata),
        clock: Arc::clone(&parts.clock),
        memory: parts.memory.clone(),
        stopping: parts.stopping.clone(),
    };
    listen(listener, parts, registry).await;
}

impl Service for Registry {
    fn respond<'a>(&'a self, client: Client<'a>, request: Request<Incoming>) -> Responding<'a> {
        Box::pin(async move {
            let response = match receive(client, request).await {
                Ok((caller, request)) => self.execute(&caller, request).await,
                Err(refusal) => return self.refuse(refusal),
            };
            to_http(match client.hold(response.body) {
                Ok(body) => RestResponse { body, ..response },
                Err(refusal) => refusal.into(),
            })
        })
    }

    fn refuse(&self, refusal: Refusal) -> Response<Bytes> {
        to_http(self.count_response(UNROUTED, refusal.into()))
    }

    fn record_connections(&self, open: usize) {
        self.connections.store(open, Ordering::Relaxed);
    }
}

async fn receive(
    client: Client<'_>,
    request: Request<Incoming>,
) -> Result<(Caller, RestRequest), Refusal> {
    let (head, mut body) = request.into_parts();
    let caller =
        client.authenticate(head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes)).await?;
    let body = client.read_body(&mut body, limits::BODY_BYTES).await?;
    let header = |name: HeaderName| {
        head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let request = RestRequest {
        content_type: header(CONTENT_TYPE),
        accept: header(ACCEPT),
        ..RestRequest::new(head.method.as_str(), target, body)
    };
    Ok((caller, request))
}

fn to_http(
    RestResponse { status, content_type, unchecked, body }: RestResponse,
) -> Response<Bytes> {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    if let Ok(content_type) = HeaderValue::from_str(&content_type) {
        headers.insert(CONTENT_TYPE, content_type);
    }
    for rule in unchecked.iter().filter_map(|rule| HeaderValue::from_str(rule).ok()) {
        headers.append(UNCHECKED, rule);
    }
    response
}
