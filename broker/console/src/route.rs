//! Routes the console's HTTP requests.
//!
//! Checks the host and origin, then the session, then whether changes are allowed. Sets the security headers
//! and the session cookie. The handlers in other modules build the response content.
//!
//! Invariant: every mutation has a path below `api/change/`, and no other path leads to one.

mod single_sign_on;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_SECURITY_POLICY,
    CONTENT_TYPE, ETAG, FORWARDED, HOST, HeaderName, HeaderValue, IF_NONE_MATCH, LOCATION, ORIGIN,
    REFERRER_POLICY, SET_COOKIE, VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use ottla_client::metadata::host_and_port;
use ottla_platform::login_delay::{LoginDelay, truncate_name};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::assets::Asset;
use crate::client::KafkaClient;
use crate::context::{QueryContext, SharedState};
use crate::error::ConsoleError;
use crate::host::{Caller, Host, LoginMode};
use crate::live::{LiveUpdates, SessionCheck};
use crate::origin::{RequestOrigin, client_address};
use crate::queries::{self, parse_args};
use crate::sessions::{Refresh, Sessions};
use crate::sso::SingleSignOn;
use crate::{export, records};

/// The console's base path. A proxy may add any prefix, because every URL in the page is relative.
const BASE_PATH: &str = "/console/";
/// The Content Security Policy: no external resources, no inline scripts or styles, and no framing.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// The body size limits of a produce request and of any other request.
const RECORD_BYTES_MAX: usize = 48 * 1024 * 1024;
const BYTES_MAX: usize = 1024 * 1024;
/// The timeout for receiving a request body. The request occupies one of only a few connections.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const SESSION_ELSEWHERE: &str = "the session began on another broker, or before a restart; a load \
                                 balancer in front of the console needs sticky sessions";

/// A response body: either complete, or an event stream that lasts until the client disconnects.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
type HttpResponse = Response<Body>;

/// The client end of the connection on which a request arrived.
#[derive(Clone, Copy, Debug)]
pub struct HttpPeer {
    pub peer: SocketAddr,
    /// The connection uses TLS that ends at this broker.
    pub is_tls: bool,
}

/// The console of one broker.
#[derive(Debug)]
pub struct Console {
    host: Arc<dyn Host>,
    sessions: Arc<Sessions>,
    shared: Arc<SharedState>,
    delay: LoginDelay,
    sso: Option<Arc<SingleSignOn>>,
    /// See [`Self::allow_local_access`].
    allows_local: AtomicBool,
    has_warned_of_balancer: AtomicBool,
}

#[derive(Default, Deserialize)]
struct SessionArgs {
    /// The page has signed in since it was loaded.
    #[serde(default)]
    has_signed_in: bool,
}

#[derive(Deserialize)]
struct Credentials {
    #[serde(default)]
    name: String,
    #[serde(default)]
    secret: String,
    /// The one-time key from a login link in the broker's log.
    key: Option<String>,
}

impl Console {
    #[must_use]
    pub fn new(host: Arc<dyn Host>) -> Self {
        let shared = SharedState::new(Arc::clone(&host));
        let (delay, allows_local, has_warned_of_balancer) = Default::default();
        let sso = host.settings().oidc;
        let sso = sso.map(|config| Arc::new(SingleSignOn::new(Arc::clone(&host), config)));
        let sessions = Arc::new(Sessions::new());
        Self { host, sessions, shared, delay, sso, allows_local, has_warned_of_balancer }
    }

    /// Lets viewers on this machine in without a key, where there are no users. Only for development and
    /// tests: a client that comes through a proxy on this machine can look exactly like a local one.
    pub fn allow_local_access(&self) {
        self.allows_local.store(true, Ordering::Relaxed);
    }

    /// Whether a viewer on this machine needs no key.
    #[must_use]
    pub fn allows_local_access(&self) -> bool {
        self.allows_local.load(Ordering::Relaxed) && self.host.settings().url.is_none()
    }

    /// Whether a path is the console's.
    #[must_use]
    pub fn serves(&self, path: &str) -> bool {
        is_console_path(path, self.host.settings().url.as_deref())
    }

    /// The one-time key for an anonymous login link. It is appended to the console's URL.
    #[must_use]
    pub fn login_key(&self) -> Option<String> {
        self.sessions.key().filter(|_| self.host.login_mode() == LoginMode::Open)
    }

    /// Handles a request for one of the paths that the console [`serves`](Self::serves).
    pub async fn handle(&self, request: Request<Incoming>, client: HttpPeer) -> HttpResponse {
        let path = request.uri().path().to_owned();
        let mut response = match path.rsplit_once(BASE_PATH) {
            None => redirect(&path),
            Some((_, rest)) => match self.route(rest, request, client).await {
                Ok(response) => response,
                Err(error) => error_response(&error),
            },
        };
        let headers = response.headers_mut();
        for (name, value) in [
            (CONTENT_SECURITY_POLICY, CSP),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (REFERRER_POLICY, "no-referrer"),
            (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        response
    }

    async fn route(
        &self,
        rest: &str,
        request: Request<Incoming>,
        client: HttpPeer,
    ) -> Result<HttpResponse, ConsoleError> {
        let (head, body) = request.into_parts();
        let settings = self.host.settings();
        let origin = request_origin(&head.headers, client);
        let url = settings.url.as_deref();
        if !origin.is_allowed_host(url) {
            let host = origin.host.unwrap_or("no name");
            return Err(ConsoleError::new(
                StatusCode::MISDIRECTED_REQUEST,
                "FOREIGN_HOST",
                format!(
                    "the console does not accept the host {host}: open it by IP address or \
                     localhost, or set ottla.console.url to its public URL"
                ),
            ));
        }
        let Some(name) = rest.strip_prefix("api/") else {
            return asset_response(rest, &head.headers);
        };
        // ACLs and the audit log use the forwarded address. Only the connection's own address decides whether
        // the client is local.
        let forwarded_for = joined(&head.headers, "x-forwarded-for", ",");
        let forwarded_for = std::iter::once(forwarded_for.as_str());
        let address = client_address(client.peer.ip(), forwarded_for, &settings.trusted_proxies);
        let client = HttpPeer { peer: SocketAddr::new(address, client.peer.port()), ..client };
        if !origin.is_same_origin(url) {
            return Err(ConsoleError::new(
                StatusCode::FORBIDDEN,
                "FOREIGN_ORIGIN",
                "cross-origin request rejected; if the console is behind a proxy, make the \
                 proxy forward the Host header, or set ottla.console.url",
            ));
        }
        self.handle_api(name, (&head, body), (&origin, client)).await
    }

    async fn handle_api(
        &self,
        name: &str,
        (head, body): (&Parts, Incoming),
        (origin, client): (&RequestOrigin<'_>, HttpPeer),
    ) -> Result<HttpResponse, ConsoleError> {
        let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|kind| {
            kind.as_bytes().to_ascii_lowercase().starts_with(b"application/json")
        });
        if head.method != Method::POST || !is_json {
            return Err(ConsoleError::invalid("use POST with a JSON body"));
        }
        let cookies = &cookies(&head.headers);
        if let Some(sso) = &self.sso {
            sso.refresh(&self.sessions, cookies).await;
        }
        // Identify the caller first, so that an unauthenticated client cannot send a large body.
        let caller = self.identify(origin, &head.headers, client);
        let is_record = name == "change/produce" && caller.is_ok();
        let bytes_max = if is_record { RECORD_BYTES_MAX } else { BYTES_MAX };
        let size_hint = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = size_hint.map_or(bytes_max, |bytes| bytes.min(bytes_max));
        // Kept until the record is stored.
        let _permit = is_record.then(|| self.shared.budget.reserve(bytes)).transpose()?;
        let body = self.read_body(body, bytes_max).await;
        match name {
            "session" => {
                let args = body.and_then(|body| parse_args(&body)).unwrap_or_default();
                return Ok(self.session_info(origin, &head.headers, client, &args));
            }
            "sign-in" => return self.log_in(origin, parse_args(&body?)?, client).await,
            "sso-start" => return self.start_sso(origin, cookies, parse_args(&body?)?).await,
            "sso-finish" => {
                return self.finish_sso((origin, client), cookies, parse_args(&body?)?).await;
            }
            "sign-out" => {
                self.sessions.end(cookies);
                return Ok(json_response(StatusCode::OK, &json!({})));
            }
            _ => {}
        }
        let ((caller, session), body) = (caller?, body?);
        let user = KafkaClient::new(Arc::clone(&caller), self.host.clock());
        let context = QueryContext::new(user, session, &self.shared);
        match name {
            "value" => {
                return Ok(download_response(
                    records::download(&context, parse_args(&body)?).await?,
                ));
            }
            "export" => {
                return Ok(export_response(export::lines(&context, parse_args(&body)?).await?));
            }
            "live" => {
                let check = self.session_check(cookies, session.map(|_| caller));
                let live = LiveUpdates::new(context, parse_args(&body)?, check)?;
                return Ok(event_stream_response(live));
            }
            _ => {}
        }
        let Some(name) = name.strip_prefix("change/") else {
            let args =
                str::from_utf8(&body).map_err(|error| ConsoleError::invalid(error.to_string()))?;
            let response = queries::query(&context, name, args).await?;
            return Ok(raw_json_response(StatusCode::OK, response.to_string()));
        };
        self.handle_change(name, &body, &context, origin).await
    }

    async fn handle_change(
        &self,
        name: &str,
        body: &Bytes,
        context: &QueryContext,
        origin: &RequestOrigin<'_>,
    ) -> Result<HttpResponse, ConsoleError> {
        if !self.host.settings().may_change {
            let message = "this console is read-only: ottla.console is set to read";
            return Err(ConsoleError::new(StatusCode::FORBIDDEN, "READ_ONLY", message));
        }
        if queries::has_password(name)
            && !origin.is_confidential(self.host.settings().url.as_deref())
        {
            return Err(plaintext_password_error());
        }
        // A rejected change returns here and needs no new sample.
        let response = queries::change(context, name, body).await?;
        // The next sample must include the change.
        let sampler = &self.shared.sampler;
        if name == "produce" {
            // Do not wait: records are read from the log, and many more may follow.
            tokio::spawn(Arc::clone(sampler).invalidate());
        } else {
            sampler.invalidate_with_timeout().await;
        }
        Ok(json_response(StatusCode::OK, &response))
    }

    /// Reads the whole request body.
    async fn read_body(&self, body: Incoming, bytes_max: usize) -> Result<Bytes, ConsoleError> {
        let clock = self.host.clock();
        let deadline = clock.now().mono.plus(BODY_TIMEOUT);
        tokio::select! {
            biased;
            body = Limited::new(body, bytes_max).collect() => match body {
                Ok(body) => Ok(body.to_bytes()),
                Err(_) => {
                    let message = format!("the request body is incomplete or exceeds {bytes_max} bytes");
                    Err(ConsoleError::invalid(message))
                }
            },
            () = clock.sleep_until(deadline) => {
                Err(ConsoleError::invalid(format!("the request body did not arrive within {BODY_TIMEOUT:?}")))
            }
        }
    }

    /// Returns a check of whether the viewer is still authenticated, for use during a streaming response.
    /// `caller` is that of its session. A refresh ends the stream too: the page then requests another, which
    /// has the user's current groups.
    fn session_check(&self, cookies: &str, caller: Option<Arc<dyn Caller>>) -> SessionCheck {
        let (sessions, host) = (Arc::clone(&self.sessions), Arc::clone(&self.host));
        let cookies = cookies.to_owned();
        match caller {
            Some(caller) => Box::new(move || {
                let now = host.clock().now().mono;
                sessions
                    .lookup(&cookies, now)
                    .is_some_and(|(found, _)| Arc::ptr_eq(&found, &caller))
                    && sessions.due_refresh(&cookies, now).is_none()
            }),
            None => Box::new(move || host.login_mode() == LoginMode::Open),
        }
    }

    /// Returns the caller, and its session number if it has a session.
    fn identify(
        &self,
        origin: &RequestOrigin<'_>,
        headers: &HeaderMap,
        client: HttpPeer,
    ) -> Result<(Arc<dyn Caller>, Option<u64>), ConsoleError> {
        let now = self.host.clock().now().mono;
        if let Some((caller, session)) = self.sessions.lookup(&cookies(headers), now) {
            return Ok((caller, Some(session)));
        }
        if self.host.login_mode() == LoginMode::Open
            && origin.is_local()
            && self.allows_local_access()
        {
            return Ok((self.host.anonymous_caller(client.peer), None));
        }
        Err(ConsoleError::new(StatusCode::UNAUTHORIZED, "SIGN_IN", "sign in first"))
    }

    /// The page's first query: how to log in, or else the user and the broker's details.
    fn session_info(
        &self,
        origin: &RequestOrigin<'_>,
        headers: &HeaderMap,
        client: HttpPeer,
        args: &SessionArgs,
    ) -> HttpResponse {
        let settings = self.host.settings();
        let mode = self.host.login_mode();
        let Ok((caller, _)) = self.identify(origin, headers, client) else {
            let asks = match mode {
                LoginMode::Open => "key",
                LoginMode::Users if origin.is_confidential(settings.url.as_deref()) => "password",
                LoginMode::Users => "tls",
                LoginMode::Closed => "nothing",
            };
            let mut response = json!({ "asks": asks, "sso": self.sso.is_some() });
            if args.has_signed_in && self.sessions.is_elsewhere(&cookies(headers)) {
                // Once, because anybody can send this request.
                if !self.has_warned_of_balancer.swap(true, Ordering::Relaxed) {
                    tracing::warn!("a console user had to sign in again: {SESSION_ELSEWHERE}");
                }
                response["problem"] = json!({ "code": "SIGN_IN", "message": SESSION_ELSEWHERE });
            }
            return json_response(StatusCode::OK, &response);
        };
        let info = self.host.info(client.peer);
        let addresses =
            info.bootstrap.iter().map(|(host, port)| host_and_port(host, i32::from(*port)));
        let user = (mode == LoginMode::Users).then(|| caller.principal().to_string());
        let response = json!({
            "user": user,
            "may_change": settings.may_change,
            "bootstrap": addresses.collect::<Vec<_>>().join(","),
            "node": info.node_id.0,
            "version": info.version,
            "cluster": info.cluster_id,
            "cluster_name": settings.cluster_name,
            "has_mirrors": info.has_mirrors,
        });
        json_response(StatusCode::OK, &response)
    }

    async fn log_in(
        &self,
        origin: &RequestOrigin<'_>,
        credentials: Credentials,
        client: HttpPeer,
    ) -> Result<HttpResponse, ConsoleError> {
        let reject = |message: String| ConsoleError::new(StatusCode::FORBIDDEN, "REFUSED", message);
        let caller = match (self.host.login_mode(), credentials.key) {
            (LoginMode::Open, Some(key)) => {
                let attempt = self.delay.wait(self.host.clock(), client.peer.ip(), "").await;
                if !self.sessions.redeem(&key) {
                    let address = client.peer.ip();
                    tracing::warn!(%address, "console sign-in failed: the key is wrong or was used");
                    let message = "this link was used already: the broker's log has the next one";
                    return Err(reject(message.to_owned()));
                }
                self.delay.succeeded(attempt);
                if let Some(next) = self.sessions.key() {
                    tracing::warn!("the console's next link ends with /console/#/?key={next}");
                }
                self.host.anonymous_caller(client.peer)
            }
            (LoginMode::Open, None) | (LoginMode::Closed, _) => {
                return Err(reject("this console has no password login".to_owned()));
            }
            (LoginMode::Users, _) => {
                if !origin.is_confidential(self.host.settings().url.as_deref()) {
                    return Err(plaintext_password_error());
                }
                self.authenticate(client.peer, credentials.name, credentials.secret)
                    .await
                    .map_err(reject)?
            }
        };
        self.begin_session(origin, caller, None, &json!({}))
    }

    /// Starts a session, and responds with its cookie.
    fn begin_session(
        &self,
        origin: &RequestOrigin<'_>,
        caller: Arc<dyn Caller>,
        refresh: Option<Refresh>,
        body: &Value,
    ) -> Result<HttpResponse, ConsoleError> {
        let begun = self.sessions.begin(caller, refresh, self.host.clock().now().mono);
        let (name, id) = begun.ok_or_else(|| {
            ConsoleError::new(StatusCode::FORBIDDEN, "REFUSED", "cannot generate a session id")
        })?;
        let mut response = json_response(StatusCode::OK, body);
        self.set_cookie(&mut response, origin, &format!("{name}={id}; HttpOnly; SameSite=Strict"));
        Ok(response)
    }

    /// Without `Path` a cookie applies to the directory of this URL, whatever prefix a proxy adds.
    fn set_cookie(&self, response: &mut HttpResponse, origin: &RequestOrigin<'_>, cookie: &str) {
        // Localhost and a login link may use plain HTTP, where browsers drop `Secure` cookies.
        let is_https = origin.is_tls
            || !origin.is_local() && origin.is_confidential(self.host.settings().url.as_deref());
        let secure = if is_https { "; Secure" } else { "" };
        if let Ok(cookie) = HeaderValue::from_str(&format!("{cookie}{secure}")) {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
    }

    /// Checks a password or a token, after the delay caused by earlier failures.
    async fn authenticate(
        &self,
        peer: SocketAddr,
        name: String,
        secret: String,
    ) -> Result<Arc<dyn Caller>, String> {
        let (address, user) = (peer.ip(), truncate_name(&name));
        let attempt = self.delay.wait(self.host.clock(), address, &name).await;
        let check = self.host.authenticate(peer, name, secret);
        // A task of its own logs the failure even if the client disconnects before the response.
        let check = tokio::spawn(async move {
            let log = |reason: &String| tracing::warn!(%address, ?user, %reason, "console sign-in failed");
            check.await.inspect_err(log)
        });
        let caller = check.await.map_err(|error| error.to_string())??;
        self.delay.succeeded(attempt);
        Ok(caller)
    }
}

/// The error for a password sent over plain HTTP. The password is not checked.
fn plaintext_password_error() -> ConsoleError {
    let message = "passwords are not accepted over plain HTTP: enable TLS on the HTTP port, or set \
         ottla.console.url to the https address of the proxy";
    ConsoleError::new(StatusCode::FORBIDDEN, "REFUSED", message)
}

fn request_origin(headers: &HeaderMap, client: HttpPeer) -> RequestOrigin<'_> {
    let header = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let proxies = ["x-forwarded-for", "x-forwarded-host", "x-real-ip", "via"];
    RequestOrigin {
        host: header(HOST),
        origin: header(ORIGIN),
        fetch_site: header(HeaderName::from_static("sec-fetch-site")),
        peer_is_loopback: client.peer.ip().to_canonical().is_loopback(),
        is_tls: client.is_tls,
        is_forwarded: headers.contains_key(FORWARDED)
            || proxies.into_iter().any(|name| headers.contains_key(name)),
    }
}

fn cookies(headers: &HeaderMap) -> String {
    joined(headers, "cookie", ";")
}

/// All lines of a header to which several parties add. One party's bytes that are no text must not hide the
/// others' values.
fn joined(headers: &HeaderMap, name: &str, separator: &str) -> String {
    let lines = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
    Vec::from_iter(lines).join(separator)
}

/// The path of the public `url` counts too, because a proxy may keep its prefix.
fn is_console_path(path: &str, url: Option<&str>) -> bool {
    let prefix = url.and_then(|url| url.splitn(4, '/').nth(3));
    path == "/"
        || path.ends_with("/console")
        || path.contains(BASE_PATH)
        || prefix.is_some_and(|prefix| prefix.trim_matches('/') == path.trim_matches('/'))
}

/// Leads to the page by a relative URL, which keeps any prefix.
fn redirect(path: &str) -> HttpResponse {
    let location = match path.rsplit('/').next() {
        None | Some("" | "console") => None,
        Some(last) => HeaderValue::from_str(&format!("./{last}/console/")).ok(),
    };
    let mut response = body_response(Bytes::new());
    *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    response
        .headers_mut()
        .insert(LOCATION, location.unwrap_or_else(|| HeaderValue::from_static("console/")));
    response
}

fn asset_response(name: &str, headers: &HeaderMap) -> Result<HttpResponse, ConsoleError> {
    let file =
        Asset::find(name).ok_or_else(|| ConsoleError::not_found("the page has no such file"))?;
    let tag =
        HeaderValue::from_str(&file.etag()).map_err(|_| ConsoleError::not_found("no such file"))?;
    let accepts_gzip = headers.get(ACCEPT_ENCODING).is_some_and(|value| {
        value.to_str().is_ok_and(|all| all.split(',').any(|one| one.trim().starts_with("gzip")))
    });
    let is_cached = headers.get(IF_NONE_MATCH) == Some(&tag);
    let mut response = match (is_cached, accepts_gzip) {
        (true, _) => body_response(Bytes::new()),
        (false, true) => body_response(file.gzipped()),
        (false, false) => body_response(file.decompressed()),
    };
    if is_cached {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = response.headers_mut();
    headers.insert(ETAG, tag);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(file.content_type()));
    if accepts_gzip && !is_cached {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

fn body_response(body: Bytes) -> HttpResponse {
    Response::new(Full::new(body).boxed_unsync())
}

fn json_response(status: StatusCode, value: &Value) -> HttpResponse {
    raw_json_response(status, value.to_string())
}

/// A response with JSON that is already serialized.
fn raw_json_response(status: StatusCode, json: String) -> HttpResponse {
    let mut response = body_response(json.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// A response with a record's bytes, marked so that no browser renders it.
fn download_response(bytes: Bytes) -> HttpResponse {
    let mut response = body_response(bytes);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

fn export_response(exported: export::Exported) -> HttpResponse {
    let mut response = download_response(exported.lines);
    let name = HeaderName::from_static("ottla-offsets-done");
    response.headers_mut().insert(name, exported.offsets_done.into());
    response
}

fn event_stream_response(live: LiveUpdates) -> HttpResponse {
    let mut response = Response::new(StreamBody::new(live.events()).boxed_unsync());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise nginx buffers a few KB before it forwards events.
    let unbuffered = HeaderName::from_static("x-accel-buffering");
    headers.insert(unbuffered, HeaderValue::from_static("no"));
    response
}

fn error_response(error: &ConsoleError) -> HttpResponse {
    json_response(error.status, &error.json())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_prefix_leads_to_the_page() {
        for path in ["/", "/console", "/a/b/console", "/console/", "/a/console/app.js"] {
            assert!(is_console_path(path, None), "{path}");
        }
        for path in ["/livez", "/metrics", "/a", "/consoles"] {
            assert!(!is_console_path(path, Some("https://kafka.example/a/b/")), "{path}");
        }
        for (path, location) in [("/a/b/", "console/"), ("/a/b", "./b/console/")] {
            assert!(is_console_path(path, Some("https://kafka.example/a/b/")), "{path}");
            assert_eq!(redirect(path).headers()[LOCATION], location);
        }
    }

    #[test]
    fn a_value_that_is_no_text_does_not_hide_the_others() {
        let mut headers = HeaderMap::new();
        for line in [&b"city=Z\xfcrich; a=1"[..], b"b=2"] {
            headers.append("cookie", HeaderValue::from_bytes(line).unwrap());
        }
        assert!(cookies(&headers).ends_with("; a=1;b=2"));
    }
}
