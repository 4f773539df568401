//! Responds to one HTTP request: authenticates it, applies its user's throttle, and routes it.
//!
//! Invariant: a body takes memory only after its sender is authenticated and found within its quota.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};
use ottla_http::{Client, Refusal, Responding, Service};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_platform::stop::StopSignal;
use ottla_security::Principal;
use serde_json::json;

use crate::body::{BODY_BYTES_MAX, BodyEncoding};
use crate::error::RestError;
use crate::host::{Host, Session, Usage};
use crate::kafka::{Kafka, RETRY_TIME};
use crate::media_type::{self, DataFormat, FetchFormat};
use crate::metrics::RestMetrics;
use crate::produce::{Producer, Version};
use crate::route::Route;
use crate::{fetch, metadata};

const NEXT_OFFSET: &str = "ottla-next-offset";
/// The operation of a request that names none.
const UNROUTED: &str = "other";

/// The REST API of one broker.
#[derive(Debug)]
pub struct RestApi {
    pub host: Box<dyn Host>,
    pub clock: Clock,
    pub random: Arc<RandomSource>,
    pub stopping: StopSignal,
    pub metrics: Arc<RestMetrics>,
}

/// Each request on a connection has its own credentials, so a session lasts while they name one user.
struct ConnectionState {
    principal: Principal,
    session: Box<dyn Session>,
}

impl Service for RestApi {
    fn respond<'a>(&'a self, client: Client<'a>, request: Request<Incoming>) -> Responding<'a> {
        Box::pin(async move {
            let (head, mut body) = request.into_parts();
            let route = Route::parse(&head.method, head.uri.path(), head.uri.query().unwrap_or(""));
            let operation = route.as_ref().map_or(UNROUTED, Route::operation);
            let handled = Box::pin(self.handle(client, route, &head, &mut body)).await;
            // A read would ask this client for the body that it is holding back.
            if !head.headers.contains_key(header::EXPECT) {
                client.discard_body(body);
            }
            let response = handled.unwrap_or_else(|error| error_response(&error));
            self.metrics.count_response(operation, response.status().as_u16());
            response
        })
    }

    fn refuse(&self, refusal: Refusal) -> Response<Bytes> {
        self.metrics.count_response(UNROUTED, refusal.status());
        error_response(&refusal.into())
    }

    fn record_connections(&self, open: usize) {
        self.metrics.set_connections(open);
    }
}

impl RestApi {
    async fn handle(
        &self,
        client: Client<'_>,
        route: Result<Route, RestError>,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<Response<Bytes>, RestError> {
        let authorization = head.headers.get(header::AUTHORIZATION).map(HeaderValue::as_bytes);
        let principal = client.authenticate(authorization).await?.principal;
        let route = route?;
        let open = || ConnectionState {
            session: self.host.open_session(principal.clone(), client.peer()),
            principal: principal.clone(),
        };
        let state = client.state(|state: &ConnectionState| state.principal == principal, open);
        let session = &*state.session;
        if let Some(end) = session.throttled_until() {
            return Err(RestError::throttled(end.since(self.clock.mono())));
        }
        let response = self.execute(client, session, route, head, body).await?;
        session.record(Usage::Response { bytes: response.body().len() });
        Ok(response)
    }

    async fn execute(
        &self,
        client: Client<'_>,
        session: &dyn Session,
        route: Route,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<Response<Bytes>, RestError> {
        let accept = text_of(head, &header::ACCEPT);
        let content_type = text_of(head, &header::CONTENT_TYPE);
        let kafka =
            || Kafka { session, clock: &self.clock, deadline: self.clock.mono().plus(RETRY_TIME) };
        let (topic, version) = match route {
            Route::Fetch(query) => {
                session.record(Usage::Request { bytes: 0 });
                let query = query?;
                let format = FetchFormat::of_accept(&accept)?;
                let fetching =
                    fetch::run(kafka(), &query, format, client.memory(), self.stopping.clone());
                let (records, next_offset) = Box::pin(fetching).await?;
                let mut response = json_response(200, format.media_type(), records);
                response.headers_mut().insert(NEXT_OFFSET, next_offset.into());
                return Ok(response);
            }
            Route::Metadata(route) => {
                session.record(Usage::Request { bytes: 0 });
                media_type::check_accepts_json(&accept)?;
                let (media_type, found) = Box::pin(metadata::describe(kafka(), &route)).await?;
                return Ok(json_response(200, media_type, client.hold(found.into())?));
            }
            Route::ProduceV2 { topic, partition } => (
                topic,
                Version::V2 { format: DataFormat::of_content_type(&content_type)?, partition },
            ),
            Route::ProduceV3 { topic } => {
                media_type::check_v3_content_type(&content_type)?;
                (topic, Version::V3)
            }
        };
        media_type::check_accepts_json(&accept)?;
        let encoding =
            BodyEncoding::parse(&content_type, &text_of(head, &header::CONTENT_ENCODING))?;
        let body = client.read_body(body, BODY_BYTES_MAX).await?;
        session.record(Usage::Request { bytes: body.len() });
        let producer = Producer {
            kafka: kafka(),
            host: &*self.host,
            random: self.random.next_u32(),
            topic: &topic,
            version,
        };
        let (status, results) = Box::pin(producer.run(body, encoding, client.memory())).await?;
        Ok(json_response(status, version.media_type(), results))
    }
}

fn text_of<'a>(head: &'a Parts, name: &HeaderName) -> Cow<'a, str> {
    String::from_utf8_lossy(head.headers.get(name).map_or(&[], HeaderValue::as_bytes))
}

fn json_response(status: u16, media_type: &'static str, body: Bytes) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    // The same URL returns more records later, and other users may not read it.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn error_response(error: &RestError) -> Response<Bytes> {
    let body = json!({ "error_code": error.code.0, "message": error.message });
    let mut response =
        json_response(error.code.status(), media_type::V3, format!("{body}\n").into());
    if let Some(wait) = error.retry_after {
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        response.headers_mut().insert(header::RETRY_AFTER, seconds.max(1).into());
    }
    response
}
