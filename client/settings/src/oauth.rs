//! Fetches, caches and renews OAuth tokens with the client credentials grant (RFC 6749, KIP-768).
//!
//! Invariant: no error quotes the URL's path or the response, which may contain credentials.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE};
use hyper::{Request, StatusCode, Uri};
use ottla_authentication::SecurityProblem;
use ottla_authentication::http_client::{Endpoint, HttpConnection};
use ottla_authentication::tls::TlsClient;
use ottla_config::Secret;
use ottla_platform::host::Host;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::dialects::parse_bool;
use crate::strimzi;
use crate::tls::tls_client;
use crate::values::{SettingsError, Values};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const ID: &str = "sasl.oauthbearer.client.id";
pub(crate) const SECRET: &str = "sasl.oauthbearer.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
const CA: &str = "https.ca.location";

/// The default of `socket.connection.setup.timeout.ms`, within which a login must get its token.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between requests while the endpoint fails or a broker rejects its tokens.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Assumed if a response has no `expires_in`.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);
const LIFETIME_MAX: Duration = Duration::from_secs(86_400);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The error codes of RFC 6749, section 5.2.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

/// A token and its lifetime, or the reason why there is none.
type Fetched = Result<(Secret, Duration), String>;

/// One client's tokens from one endpoint.
#[derive(Debug)]
pub struct TokenSource {
    host: Host,
    server: Endpoint,
    url: Secret,
    tls: Option<TlsClient>,
    authorization: Option<Secret>,
    form: Secret,
    connect_timeout: Duration,
    /// Locked during a request, so that connections share it.
    cache: Mutex<Option<Cached>>,
}

#[derive(Clone, Debug)]
struct Cached {
    token: Result<Secret, String>,
    fetched_at: Instant,
    renew_at: Instant,
    expires_at: Instant,
}

impl Cached {
    /// A token that is still valid outlasts a failed renewal.
    fn after(previous: Option<Self>, fetched: Fetched, now: Instant) -> Self {
        let retry_at = now + RETRY_INTERVAL;
        let (token, renew_at, expires_at) = match (fetched, previous) {
            // Connections are replaced after four fifths of their session, and then need the next token.
            (Ok((token, lifetime)), _) => (Ok(token), now + lifetime / 2, now + lifetime),
            (Err(_), Some(old)) if now < old.expires_at => {
                (old.token, retry_at.min(old.expires_at), old.expires_at)
            }
            (Err(cause), _) => (Err(cause), retry_at, now),
        };
        Self { token, fetched_at: now, renew_at, expires_at }
    }
}

/// The endpoint has TLS settings of its own: Java's are JAAS options.
struct EndpointTls<'a>(&'a dyn Values, &'a BTreeMap<String, String>);

impl Values for EndpointTls<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        if name == "ssl.ca.location" {
            self.0.get(CA)
        } else {
            self.1.get(name).map(String::as_str)
        }
    }

    fn read_text(&self, path: &Path) -> Result<String, String> {
        self.0.read_text(path)
    }
}

impl TokenSource {
    pub(crate) fn new(
        settings: &dyn Values,
        jaas: &BTreeMap<String, String>,
        host: Host,
    ) -> Result<Self, SettingsError> {
        let value =
            |key, option| settings.get(key).or_else(|| jaas.get(option).map(String::as_str));
        let (Some(url), Some(id), Some(secret)) =
            (value(URL, strimzi::ENDPOINT), value(ID, "clientId"), value(SECRET, "clientSecret"))
        else {
            return Err(SettingsError::new(if jaas.keys().any(|key| key.starts_with("oauth.")) {
                let endpoint = strimzi::ENDPOINT;
                format!("the JAAS line needs {endpoint}, oauth.client.id and oauth.client.secret")
            } else {
                format!("OAUTHBEARER needs a token in sasl.password, or {URL}, {ID} and {SECRET}")
            }));
        };
        let uri = url.parse::<Uri>().ok().filter(|_| !url.contains('@'));
        let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
        let server = uri.as_ref().and_then(Endpoint::from_uri).ok_or_else(|| {
            let key = if settings.get(URL).is_some() { URL } else { strimzi::ENDPOINT };
            SettingsError::new(format!("{key} must be an HTTP or HTTPS URL without a password"))
        })?;
        let login = match settings.get("sasl.oauthbearer.header.urlencode").and_then(parse_bool) {
            Some(true) => format!("{}:{}", encode(id), encode(secret)),
            _ => format!("{id}:{secret}"),
        };
        let tls = server.is_https.then(|| tls_client(&EndpointTls(settings, jaas))).transpose()?;
        let audience = jaas.get(strimzi::AUDIENCE).map_or("", String::as_str);
        let fields = [("scope", value(SCOPE, "scope").unwrap_or_default()), ("audience", audience)];
        let authorization = Some(Secret::new(format!("Basic {}", BASE64.encode(login))));
        let millis =
            settings.get("socket.connection.setup.timeout.ms").and_then(|ms| ms.parse().ok());
        let connect_timeout = millis.map_or(CONNECT_TIMEOUT, Duration::from_millis);
        Ok(Self {
            authorization,
            connect_timeout,
            ..Self::with_form(host, server, tls, url, &fields)
        })
    }

    /// Sends the `fields` that are not empty, and no `Authorization` header.
    #[must_use]
    pub fn with_form(
        host: Host,
        server: Endpoint,
        tls: Option<TlsClient>,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Self {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials");
        form.extend_pairs(fields.iter().filter(|(_, value)| !value.is_empty()));
        Self {
            host,
            tls,
            server,
            url: Secret::new(url),
            authorization: None,
            form: Secret::new(form.finish()),
            connect_timeout: CONNECT_TIMEOUT,
            cache: Mutex::default(),
        }
    }

    /// # Errors
    /// The endpoint fails, and no earlier token is still valid.
    pub async fn current(&self) -> Result<Secret, SecurityProblem> {
        let mut cache = self.cache.lock().await;
        let token = match cache.clone() {
            Some(cached) if Instant::now() < cached.renew_at => cached.token,
            previous => {
                // A little less, so that the error names the endpoint and not the broker.
                let fetched = timeout(self.connect_timeout / 10 * 9, Box::pin(self.fetch())).await;
                let fetched = fetched.unwrap_or_else(|_| Err("it does not respond".to_owned()));
                cache.insert(Cached::after(previous, fetched, Instant::now())).token.clone()
            }
        };
        token.map_err(|cause| SecurityProblem {
            cause: format!("cannot get an OAuth token from {}: {cause}", self.server.address),
            hint: format!("check {URL}, the client's id, secret and scope, and {CA}"),
        })
    }

    /// Call this after a failed login: the token may have been revoked.
    pub(crate) async fn renew_early(&self) {
        if let Some(cached) = &mut *self.cache.lock().await {
            cached.renew_at = cached.renew_at.min(cached.fetched_at + RETRY_INTERVAL);
        }
    }

    /// Forgets a token that a server has rejected, unless it was already replaced.
    pub async fn discard(&self, rejected: &Secret) {
        self.cache.lock().await.take_if(|cached| cached.token.as_ref() == Ok(rejected));
    }

    async fn fetch(&self) -> Fetched {
        let mut request = Request::post(self.url.expose());
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization.expose());
        }
        let request = request
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json")
            .header(CONNECTION, "close")
            .body(Full::new(Bytes::from(self.form.expose().to_owned())))
            .map_err(|error| error.to_string())?;
        let opened = HttpConnection::open(&self.host, &self.server, self.tls.as_ref()).await;
        let mut connection = opened.map_err(|failed| failed.error.to_string())?;
        let response = connection.send(request).await.map_err(|error| error.to_string())?;
        let (head, body) = response.into_parts();
        let body = connection.read_body(body, RESPONSE_BYTES_MAX).await;
        parse_response(head.status, &body.map_err(|error| error.to_string())?)
    }
}

fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn parse_response(status: StatusCode, body: &[u8]) -> Fetched {
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    if !status.is_success() {
        let code = ERROR_CODES.iter().find(|code| json["error"] == **code);
        let code = code.map(|code| format!(" ({code})")).unwrap_or_default();
        return Err(format!("it responded with {status}{code}"));
    }
    let token = json["access_token"].as_str().unwrap_or_default();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("its response has no valid access_token".to_owned());
    }
    // Some providers send the number as a string.
    let seconds = json["expires_in"].as_u64().or_else(|| json["expires_in"].as_str()?.parse().ok());
    let lifetime = seconds.map_or(DEFAULT_LIFETIME, Duration::from_secs);
    Ok((Secret::new(token), lifetime.min(LIFETIME_MAX)))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn connections_share_one_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let jaas = BTreeMap::from([("clientSecret".to_owned(), "geheim".to_owned())]);
        let settings = vec![(URL, &*url), (ID, "ann"), (SCOPE, "a b")];
        let source = TokenSource::new(&settings, &jaas, Host::System).unwrap();
        let serve_once = async {
            let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            while !request.ends_with(b"grant_type=client_credentials&scope=a+b") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n{\"access_token\":\"t0ken\"}").await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let (request, first, second) = tokio::join!(serve_once, source.current(), source.current());
        let login = BASE64.encode("ann:geheim");
        assert!(request.starts_with("POST /token ") && request.contains(&login), "{request}");
        assert_eq!([first.unwrap().expose(), second.unwrap().expose()], ["t0ken"; 2]);
        let debug = format!("{source:?}");
        assert!(!debug.contains(&login) && !debug.contains("t0ken"), "{debug}");
        source.renew_early().await;
        assert!(source.cache.into_inner().unwrap().renew_at <= Instant::now() + RETRY_INTERVAL);
    }

    #[test]
    fn a_token_outlasts_failed_renewals_until_it_expires() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let fetched = parse_response(StatusCode::OK, br#"{"access_token":"t","expires_in":"100"}"#);
        let mut cached = Cached::after(None, fetched, start);
        assert_eq!(cached.renew_at, at(50));
        for (now, has_token, renew_at) in [(50, true, 55), (98, true, 100), (100, false, 105)] {
            cached = Cached::after(Some(cached), Err("down".to_owned()), at(now));
            assert_eq!((cached.token.is_ok(), cached.renew_at), (has_token, at(renew_at)));
        }
    }

    #[test]
    fn errors_quote_only_a_standard_code() {
        let error = |body: &[u8]| parse_response(StatusCode::UNAUTHORIZED, body).unwrap_err();
        assert!(error(br#"{"error":"invalid_client"}"#).ends_with("(invalid_client)"));
        assert_eq!(error(br#"{"error":"geheim"}"#), "it responded with 401 Unauthorized");
        for body in ["<html>", "[]", r#"{"access_token":"a\u0001b"}"#] {
            assert!(parse_response(StatusCode::OK, body.as_bytes()).is_err(), "{body}");
        }
    }
}
