//! From an HTTP request to its answer.
//!
//! Owns: the paths, the order of questions (is it for us, who is it, may anything change), headers that keep
//! other pages out, and cookies. Never: what an answer says. Invariant: whatever changes something has a path
//! below `api/change/`, and there is no other way to a change.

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
    CONTENT_TYPE, COOKIE, ETAG, FORWARDED, HOST, HeaderName, HeaderValue, IF_NONE_MATCH, LOCATION,
    ORIGIN, REFERRER_POLICY, SET_COOKIE, VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::ask::User;
use crate::asking::{Asking, Shared};
use crate::files::File;
use crate::host::{Caller, Entry, Host};
use crate::live::{Live, StillKnown};
use crate::manners::{Came, sender};
use crate::problem::Problem;
use crate::questions::{self, args};
use crate::sessions::Sessions;
use crate::sign_in_delay::{SignInDelay, shortened};
use crate::{export, records};

/// The folder of the page. What a proxy puts before it does not matter: every address in the page is
/// relative.
const FOLDER: &str = "/console/";
/// Nothing comes from elsewhere, nothing stands in the page itself, and nobody frames it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// A request with a record, and any other one.
const RECORD_BYTES_MAX: usize = 48 * 1024 * 1024;
const BYTES_MAX: usize = 1024 * 1024;
/// How long one may take to come: its connection is one of few.
const WITHIN: Duration = Duration::from_secs(60);

/// Of an answer: all at once, or what is new as long as somebody listens.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
type Answer = Response<Body>;

/// How a request came.
#[derive(Clone, Copy, Debug)]
pub struct Reached {
    pub peer: SocketAddr,
    /// Through TLS that ends here.
    pub is_secure: bool,
}

/// The console of one broker.
#[derive(Debug)]
pub struct Console {
    host: Arc<dyn Host>,
    sessions: Arc<Sessions>,
    shared: Arc<Shared>,
    delay: SignInDelay,
    /// See [`Self::allow_local_access`].
    allows_local: AtomicBool,
}

#[derive(Deserialize)]
struct Proof {
    #[serde(default)]
    name: String,
    #[serde(default)]
    secret: String,
    /// From a link in the log.
    key: Option<String>,
}

impl Console {
    #[must_use]
    pub fn new(host: Arc<dyn Host>) -> Self {
        let shared = Shared::new(Arc::clone(&host));
        let (delay, allows_local) = Default::default();
        Self { host, sessions: Arc::new(Sessions::new()), shared, delay, allows_local }
    }

    /// Lets viewers on this machine in without a key, where there are no users. Only for development and
    /// tests: a client that comes through a proxy on this machine can look exactly like a local one.
    pub fn allow_local_access(&self) {
        self.allows_local.store(true, Ordering::Relaxed);
    }

    /// Whether a viewer on this machine needs no key.
    #[must_use]
    pub fn allows_local_access(&self) -> bool {
        self.allows_local.load(Ordering::Relaxed) && self.host.terms().url.is_none()
    }

    /// Whether a path is the console's.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        path == "/" || path.ends_with("/console") || path.contains(FOLDER)
    }

    /// What stands behind the page's address in a link that lets somebody in without a name, once.
    #[must_use]
    pub fn key(&self) -> Option<String> {
        self.sessions.key().filter(|_| self.host.entry() == Entry::Open)
    }

    /// Answers a request for one of the paths that it [`serves`](Self::serves).
    pub async fn answer(&self, request: Request<Incoming>, reached: Reached) -> Answer {
        let path = request.uri().path().to_owned();
        let mut answer = match path.rsplit_once(FOLDER) {
            None => redirect(),
            Some((_, rest)) => match self.within(rest, request, reached).await {
                Ok(answer) => answer,
                Err(problem) => refused(&problem),
            },
        };
        let headers = answer.headers_mut();
        for (name, value) in [
            (CONTENT_SECURITY_POLICY, POLICY),
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (REFERRER_POLICY, "no-referrer"),
            (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        answer
    }

    async fn within(
        &self,
        rest: &str,
        request: Request<Incoming>,
        reached: Reached,
    ) -> Result<Answer, Problem> {
        let (head, body) = request.into_parts();
        let terms = self.host.terms();
        let came = came(&head.headers, reached);
        let url = terms.url.as_deref();
        if !came.is_for_us(url) {
            let host = came.host.unwrap_or("no name");
            return Err(Problem::new(
                StatusCode::MISDIRECTED_REQUEST,
                "FOREIGN_HOST",
                format!(
                    "this console is not known as {host}: open it by an address or localhost, or set \
                     ottla.console.url to the address that people use"
                ),
            ));
        }
        let Some(name) = rest.strip_prefix("api/") else { return file(rest, &head.headers) };
        // Whom ACLs and the audit log mean; who is at this machine is told by the connection itself.
        let told = head.headers.get_all("x-forwarded-for").iter().filter_map(|of| of.to_str().ok());
        let address = sender(reached.peer.ip(), told, &terms.proxies);
        let reached = Reached { peer: SocketAddr::new(address, reached.peer.port()), ..reached };
        if !came.is_from_our_page(url) {
            return Err(Problem::new(
                StatusCode::FORBIDDEN,
                "FOREIGN_ORIGIN",
                "only the console's own page may ask this; where a proxy stands before it, have it pass \
                 on Host, or set ottla.console.url",
            ));
        }
        self.api(name, (&head, body), (&came, reached)).await
    }

    async fn api(
        &self,
        name: &str,
        (head, body): (&Parts, Incoming),
        (came, reached): (&Came<'_>, Reached),
    ) -> Result<Answer, Problem> {
        let is_json = head.headers.get(CONTENT_TYPE).is_some_and(|kind| {
            kind.as_bytes().to_ascii_lowercase().starts_with(b"application/json")
        });
        if head.method != Method::POST || !is_json {
            return Err(Problem::invalid("ask with POST and JSON"));
        }
        // Nobody fills the memory before it is known who it is.
        let caller = self.who(came, &head.headers, reached);
        let is_record = name == "change/produce" && caller.is_ok();
        let bytes_max = if is_record { RECORD_BYTES_MAX } else { BYTES_MAX };
        let told = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = told.map_or(bytes_max, |bytes| bytes.min(bytes_max));
        // Kept until the record is stored.
        let _share = is_record.then(|| self.shared.room.share(bytes)).transpose()?;
        let body = self.whole(body, bytes_max).await;
        match name {
            "session" => return Ok(self.session(came, &head.headers, reached)),
            "sign-in" => return self.sign_in(came, args(&body?)?, reached).await,
            "sign-out" => {
                self.sessions.end(cookies(&head.headers));
                return Ok(of_json(StatusCode::OK, &json!({})));
            }
            _ => {}
        }
        let ((caller, session), body) = (caller?, body?);
        let user = User::new(caller, self.host.clock());
        let asking = Asking::new(user, session, &self.shared);
        match name {
            "value" => return Ok(of_bytes(records::bytes(&asking, args(&body)?).await?)),
            "export" => return Ok(of_export(export::lines(&asking, args(&body)?).await?)),
            "live" => {
                let live = Live::new(asking, args(&body)?, self.is_known(&head.headers, session))?;
                return Ok(of_events(live));
            }
            _ => {}
        }
        let Some(name) = name.strip_prefix("change/") else {
            let args =
                str::from_utf8(&body).map_err(|error| Problem::invalid(error.to_string()))?;
            let answer = questions::answer(&asking, name, args).await?;
            return Ok(of_text(StatusCode::OK, answer.to_string()));
        };
        if !self.host.terms().may_change {
            let sentence = "this console changes nothing: ottla.console is set to read";
            return Err(Problem::new(StatusCode::FORBIDDEN, "READ_ONLY", sentence));
        }
        if questions::has_password(name) && !came.is_private(self.host.terms().url.as_deref()) {
            return Err(in_clear());
        }
        // Whoever was refused has changed nothing.
        let answer = questions::change(&asking, name, &body).await?;
        // What pages show next has to have it.
        let sampler = &self.shared.sampler;
        if name == "produce" {
            // A record is read from its log, and may be one of many.
            tokio::spawn(Arc::clone(sampler).changed());
        } else {
            sampler.show_change().await;
        }
        Ok(of_json(StatusCode::OK, &answer))
    }

    /// All of a request's body.
    async fn whole(&self, body: Incoming, bytes_max: usize) -> Result<Bytes, Problem> {
        let clock = self.host.clock();
        let end = clock.now().mono.plus(WITHIN);
        tokio::select! {
            biased;
            body = Limited::new(body, bytes_max).collect() => match body {
                Ok(body) => Ok(body.to_bytes()),
                Err(_) => {
                    let sentence = format!("a request of more than {bytes_max} bytes is not taken");
                    Err(Problem::invalid(sentence))
                }
            },
            () = clock.sleep_until(end) => {
                Err(Problem::invalid(format!("the request did not come within {WITHIN:?}")))
            }
        }
    }

    /// Whether whoever asks is still let in while an answer goes on.
    fn is_known(&self, headers: &HeaderMap, session: Option<u64>) -> StillKnown {
        let (sessions, host) = (Arc::clone(&self.sessions), Arc::clone(&self.host));
        let cookies = cookies(headers).to_owned();
        match session {
            Some(_) => Box::new(move || sessions.of(&cookies, host.clock().now().mono).is_some()),
            None => Box::new(move || host.entry() == Entry::Open),
        }
    }

    /// Who asks, and the number of the session where there is one.
    fn who(
        &self,
        came: &Came<'_>,
        headers: &HeaderMap,
        reached: Reached,
    ) -> Result<(Arc<dyn Caller>, Option<u64>), Problem> {
        let now = self.host.clock().now().mono;
        if let Some((caller, session)) = self.sessions.of(cookies(headers), now) {
            return Ok((caller, Some(session)));
        }
        if self.host.entry() == Entry::Open && came.is_local() && self.allows_local_access() {
            return Ok((self.host.guest(reached.peer), None));
        }
        Err(Problem::new(StatusCode::UNAUTHORIZED, "SIGN_IN", "sign in first"))
    }

    /// What the page has to know before anything else.
    fn session(&self, came: &Came<'_>, headers: &HeaderMap, reached: Reached) -> Answer {
        let terms = self.host.terms();
        let entry = self.host.entry();
        let Ok((caller, _)) = self.who(came, headers, reached) else {
            let asks = match entry {
                Entry::Open => "key",
                Entry::Users if came.is_private(terms.url.as_deref()) => "password",
                Entry::Users => "tls",
                Entry::Closed => "nothing",
            };
            return of_json(StatusCode::OK, &json!({ "asks": asks }));
        };
        let facts = self.host.facts();
        let user = (entry == Entry::Users).then(|| caller.principal().to_string());
        let answer = json!({
            "user": user,
            "may_change": terms.may_change,
            "bootstrap": facts.bootstrap,
            "node": facts.node_id.0,
            "version": facts.version,
            "cluster": facts.cluster_id,
        });
        of_json(StatusCode::OK, &answer)
    }

    async fn sign_in(
        &self,
        came: &Came<'_>,
        proof: Proof,
        reached: Reached,
    ) -> Result<Answer, Problem> {
        let refuse = |sentence: String| Problem::new(StatusCode::FORBIDDEN, "REFUSED", sentence);
        let caller = match (self.host.entry(), proof.key) {
            (Entry::Open, Some(key)) => {
                let attempt = self.delay.wait(self.host.clock(), reached.peer.ip(), "").await;
                if !self.sessions.redeem(&key) {
                    let address = reached.peer.ip();
                    tracing::warn!(%address, "console sign-in failed: the key is wrong or was used");
                    let sentence = "this link was used already: the broker's log has the next one";
                    return Err(refuse(sentence.to_owned()));
                }
                self.delay.succeeded(attempt);
                if let Some(next) = self.sessions.key() {
                    tracing::warn!("the console's next link ends with /console/#/?key={next}");
                }
                self.host.guest(reached.peer)
            }
            (Entry::Open, None) | (Entry::Closed, _) => {
                return Err(refuse("there are no users here".to_owned()));
            }
            (Entry::Users, _) => {
                if !came.is_private(self.host.terms().url.as_deref()) {
                    return Err(in_clear());
                }
                self.authenticate(reached.peer, proof.name, proof.secret).await.map_err(refuse)?
            }
        };
        let now = self.host.clock().now().mono;
        let begun = self.sessions.begin(caller, now);
        let (name, id) = begun.ok_or_else(|| refuse("no random number is to be had".to_owned()))?;
        let secure = if came.is_local() && !came.is_secure { "" } else { "; Secure" };
        // Without a path it is for the folder of this very address, whatever a proxy calls it. A link with a
        // key may go through plain HTTP, where browsers drop cookies that say otherwise.
        let secure = if came.is_private(self.host.terms().url.as_deref()) { secure } else { "" };
        let cookie = format!("{name}={id}; HttpOnly; SameSite=Strict{secure}");
        let mut answer = of_json(StatusCode::OK, &json!({}));
        if let Ok(cookie) = HeaderValue::from_str(&cookie) {
            answer.headers_mut().insert(SET_COOKIE, cookie);
        }
        Ok(answer)
    }

    /// Checks a password or a token after the delay that earlier failures have earned.
    async fn authenticate(
        &self,
        peer: SocketAddr,
        name: String,
        secret: String,
    ) -> Result<Arc<dyn Caller>, String> {
        let (address, user) = (peer.ip(), shortened(&name));
        let attempt = self.delay.wait(self.host.clock(), address, &name).await;
        let check = self.host.sign_in(peer, name, secret);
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

/// Why a password is not even looked at.
fn in_clear() -> Problem {
    let sentence = "a password is not taken over plain HTTP: give the HTTP port TLS, or set \
                    ottla.console.url to the https address of the proxy before it";
    Problem::new(StatusCode::FORBIDDEN, "REFUSED", sentence)
}

fn came(headers: &HeaderMap, reached: Reached) -> Came<'_> {
    let of = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    let proxies = ["x-forwarded-for", "x-forwarded-host", "x-real-ip", "via"];
    Came {
        host: of(HOST),
        origin: of(ORIGIN),
        site: of(HeaderName::from_static("sec-fetch-site")),
        peer_is_loopback: reached.peer.ip().to_canonical().is_loopback(),
        is_secure: reached.is_secure,
        is_forwarded: headers.contains_key(FORWARDED)
            || proxies.into_iter().any(|name| headers.contains_key(name)),
    }
}

fn cookies(headers: &HeaderMap) -> &str {
    headers.get(COOKIE).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn redirect() -> Answer {
    let mut answer = response(Bytes::new());
    *answer.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    answer.headers_mut().insert(LOCATION, HeaderValue::from_static("console/"));
    answer
}

fn file(name: &str, headers: &HeaderMap) -> Result<Answer, Problem> {
    let file = File::find(name).ok_or_else(|| Problem::absent("the page has no such file"))?;
    let tag = HeaderValue::from_str(&file.tag()).map_err(|_| Problem::absent("no such file"))?;
    let takes_gzip = headers.get(ACCEPT_ENCODING).is_some_and(|value| {
        value.to_str().is_ok_and(|all| all.split(',').any(|one| one.trim().starts_with("gzip")))
    });
    let is_known = headers.get(IF_NONE_MATCH) == Some(&tag);
    let mut answer = match (is_known, takes_gzip) {
        (true, _) => response(Bytes::new()),
        (false, true) => response(file.gzipped()),
        (false, false) => response(file.plain()),
    };
    if is_known {
        *answer.status_mut() = StatusCode::NOT_MODIFIED;
    }
    let headers = answer.headers_mut();
    headers.insert(ETAG, tag);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(file.content_type()));
    if takes_gzip && !is_known {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(answer)
}

fn response(body: Bytes) -> Answer {
    Response::new(Full::new(body).boxed_unsync())
}

fn of_json(status: StatusCode, value: &Value) -> Answer {
    of_text(status, value.to_string())
}

/// JSON that is written already.
fn of_text(status: StatusCode, json: String) -> Answer {
    let mut answer = response(json.into());
    *answer.status_mut() = status;
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

/// Bytes of a record, which no browser shows as a page.
fn of_bytes(bytes: Bytes) -> Answer {
    let mut answer = response(bytes);
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    answer
}

fn of_export(exported: export::Exported) -> Answer {
    let mut answer = of_bytes(exported.lines);
    let name = HeaderName::from_static("ottla-offsets-done");
    answer.headers_mut().insert(name, exported.offsets_done.into());
    answer
}

fn of_events(live: Live) -> Answer {
    let mut answer = Response::new(StreamBody::new(live.events()).boxed_unsync());
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // nginx would collect some KB first.
    let unbuffered = HeaderName::from_static("x-accel-buffering");
    headers.insert(unbuffered, HeaderValue::from_static("no"));
    answer
}

fn refused(problem: &Problem) -> Answer {
    of_json(problem.status, &problem.json())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_prefix_leads_to_the_page() {
        for path in ["/", "/console", "/a/b/console", "/console/", "/a/console/app.js"] {
            assert!(Console::serves(path), "{path}");
        }
        for path in ["/livez", "/metrics", "/a", "/consoles"] {
            assert!(!Console::serves(path), "{path}");
        }
    }
}
