//! The HTTP server through which tests in other processes use the controls: `POST
//! http://127.0.0.1:…/KEY/fault` with a JSON body.
//!
//! It listens only on loopback and requires a random key in the path.
//! Invariants: without the key every path returns an empty 404, so neither a web page nor another local
//! process can detect that tests run here. A control that has started completes even if the client
//! disconnects.

use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use ottla_broker::Stream;
use ottla_broker::clock::SystemClock;
use ottla_broker::http_server::{self, HeadLimits};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Map, Value, json};
use tokio::net::TcpListener;

use crate::detached::spawn_detached;
use crate::embedded_cluster::EmbeddedCluster;
use crate::json_api;

/// No control needs a larger request body.
const BODY_BYTES_MAX: usize = 1 << 20;
const KEY_BYTES: usize = 16;
/// The delay after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// A control server that is bound but not serving yet.
#[derive(Debug)]
pub struct ControlServer {
    socket: TcpListener,
    key: String,
}

impl ControlServer {
    /// Binds a free loopback port and generates a key.
    ///
    /// # Errors
    /// No port is free, or the random number generator fails.
    pub async fn bind() -> io::Result<Self> {
        let mut random = [0; KEY_BYTES];
        SystemRandom::new()
            .fill(&mut random)
            .map_err(|_| io::Error::other("cannot generate a random key"))?;
        let key = random.iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { socket: TcpListener::bind((ottla_broker::host::loopback(), 0)).await?, key })
    }

    /// The URL to give to a test, including the key.
    ///
    /// # Errors
    /// The socket's address cannot be read.
    pub fn url(&self) -> io::Result<String> {
        Ok(format!("http://{}/{}", self.socket.local_addr()?, self.key))
    }

    /// Serves requests until the future is dropped.
    pub async fn serve(self, cluster: Arc<EmbeddedCluster>) {
        let key: Arc<str> = self.key.into();
        loop {
            let stream = match self.socket.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "the test control server cannot accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            // Requests and responses are small and alternate, so Nagle's algorithm would only add latency.
            let _ignored = stream.set_nodelay(true);
            let (cluster, key) = (Arc::clone(&cluster), Arc::clone(&key));
            tokio::spawn(async move {
                let respond = |request| handle_request(Arc::clone(&cluster), &key, request);
                let (stream, clock) = (Stream::Tcp(stream), SystemClock::shared());
                let connection =
                    http_server::serve(stream, clock, HeadLimits::default(), pending(), respond);
                if let Err(error) = connection.await {
                    tracing::debug!(%error, "a test control connection failed");
                }
            });
        }
    }
}

/// The control name in a path. Empty if the path has only the key, and `None` without the key.
fn control_name<'a>(path: &'a str, key: &str) -> Option<&'a str> {
    let rest = path.strip_prefix('/')?.strip_prefix(key)?;
    if rest.is_empty() { Some("") } else { rest.strip_prefix('/') }
}

async fn handle_request(
    cluster: Arc<EmbeddedCluster>,
    key: &str,
    request: Request<Incoming>,
) -> Response<Full<Bytes>> {
    let Some(name) = control_name(request.uri().path(), key).map(str::to_owned) else {
        let mut not_found = Response::new(Full::default());
        *not_found.status_mut() = StatusCode::NOT_FOUND;
        return not_found;
    };
    if name.is_empty() {
        return json_response(StatusCode::OK, &json!({ "controls": json_api::NAMES }));
    }
    if request.method() != Method::POST {
        let body = json!({ "error": format!("{name} needs a POST request with JSON parameters") });
        return json_response(StatusCode::METHOD_NOT_ALLOWED, &body);
    }
    let params = match read_params(request).await {
        Ok(params) => params,
        Err(error) => return json_response(StatusCode::BAD_REQUEST, &json!({ "error": error })),
    };
    let failed =
        |error: &str| json_response(StatusCode::INTERNAL_SERVER_ERROR, &json!({ "error": error }));
    // Detached, so that the control completes even if the test disconnects.
    let receiver = match spawn_detached(async move || json_api::run(&cluster, &name, params).await)
    {
        Ok(receiver) => receiver,
        Err(error) => return failed(&error.to_string()),
    };
    match receiver.await {
        Ok(Ok(done)) => json_response(StatusCode::OK, &done),
        Ok(Err(error)) => {
            json_response(StatusCode::BAD_REQUEST, &json!({ "error": error.to_string() }))
        }
        Err(_) => failed("the control ended unexpectedly: see stderr"),
    }
}

async fn read_params(request: Request<Incoming>) -> Result<Map<String, Value>, String> {
    let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await;
    let body = body.map_err(|error| error.to_string())?.to_bytes();
    if body.is_empty() {
        return Ok(Map::new());
    }
    serde_json::from_slice(&body).map_err(|error| format!("the body is not a JSON object: {error}"))
}

fn json_response(status: StatusCode, body: &Value) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body.to_string() + "\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_without_the_key_are_rejected() {
        assert_eq!(control_name("/abc/fault", "abc"), Some("fault"));
        assert_eq!(control_name("/abc", "abc"), Some(""));
        for path in ["/", "/fault", "/ab/fault", "/abcd/fault", "abc/fault", "//abc/fault"] {
            assert_eq!(control_name(path, "abc"), None, "{path}");
        }
    }
}
