//! Sends authenticated requests to an external catalog, each on a new connection.
//!
//! Invariants: a request is repeated only after the catalog has rejected its token. No error has a secret.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE};
use hyper::{Method, Request, Uri};
use ottla_authentication::HostEnv;
use ottla_authentication::http_client::{Endpoint, HttpConnection};
use ottla_authentication::tls::TlsClient;
use ottla_client_settings::tls::tls_client;
use ottla_client_settings::{TokenSource, Values};
use ottla_config::Secret;
use ottla_config::iceberg::{RestCatalogConfig, RestLogin};
use ottla_iceberg_model::status::Problem;
use ottla_replication::workers::computing;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::OnceCell;

const TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// Parsing a longer response would delay the thread's other tasks.
const INLINE_BYTES_MAX: usize = 64 << 10;
const MESSAGE_CHARS_MAX: usize = 400;
/// A prefix may have several segments, and may already be escaped.
const PREFIX_ESCAPES: &AsciiSet = &CONTROLS.add(b' ').add(b'?').add(b'#').add(b'|');
const CHECK_LOGIN: &str =
    "check ottla.iceberg.rest.token, or the ottla.iceberg.rest.client and .oauth settings";
const CHECK_ADDRESS: &str = "check ottla.iceberg.rest.uri and ottla.iceberg.rest.warehouse";

#[derive(Debug)]
pub(super) struct RestClient {
    config: RestCatalogConfig,
    host_env: HostEnv,
    server: OnceCell<Server>,
    /// Empty, or ends in a slash.
    prefix: Mutex<String>,
}

#[derive(Debug)]
struct Server {
    endpoint: Endpoint,
    tls: Option<TlsClient>,
    tokens: Option<TokenSource>,
}

pub(super) struct Reply {
    pub(super) status: u16,
    body: Value,
    /// The catalog's error message, without secrets.
    message: String,
}

impl Reply {
    pub(super) fn success(self, action: &str) -> Result<Value, Problem> {
        let Self { status, body, message } = self;
        let fix = match status {
            200..=299 => return Ok(body),
            300..=399 | 404 => CHECK_ADDRESS,
            401 | 419 => CHECK_LOGIN,
            403 => "grant the broker's account that right in the catalog",
            _ => "see the catalog's log; the broker will retry",
        };
        let detail = if message.is_empty() { message } else { format!(" ({message})") };
        Err(Problem::new(
            format!("cannot {action}: the catalog responded with {status}{detail}"),
            fix,
        ))
    }
}

struct CaFile(Option<String>);

impl Values for CaFile {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.as_deref().filter(|_| name == "ssl.ca.location")
    }

    fn read_text(&self, path: &Path) -> Result<String, String> {
        std::fs::read_to_string(path).map_err(|error| error.to_string())
    }
}

impl RestClient {
    pub(super) fn new(config: RestCatalogConfig, host_env: HostEnv) -> Self {
        Self { config, host_env, server: OnceCell::new(), prefix: Mutex::default() }
    }

    /// Fetches the prefix of all other paths. A `uri` in the response is ignored: it would get the token.
    pub(super) async fn configure(&self) -> Result<(), Problem> {
        let mut path = "config".to_owned();
        if let Some(warehouse) = &self.config.warehouse {
            path.push_str("?warehouse=");
            path.extend(form_urlencoded::byte_serialize(warehouse.as_bytes()));
        }
        let reply = self.call(Method::GET, path, Bytes::new()).await?;
        let config = reply.success("get the catalog's configuration")?;
        if !config.is_object() {
            return Err(Problem::new("the catalog's configuration is not JSON", CHECK_ADDRESS));
        }
        let prefix = config["overrides"]["prefix"]
            .as_str()
            .or_else(|| config["defaults"]["prefix"].as_str());
        *self.prefix.lock() = match prefix.unwrap_or_default().trim_matches('/') {
            "" => String::new(),
            prefix => format!("{}/", utf8_percent_encode(prefix, PREFIX_ESCAPES)),
        };
        Ok(())
    }

    pub(super) fn get(&self, path: &str) -> BoxFuture<'_, Result<Reply, Problem>> {
        Box::pin(self.call(Method::GET, self.prefixed(path), Bytes::new()))
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> BoxFuture<'_, Result<Reply, Problem>> {
        Box::pin(self.call(Method::POST, self.prefixed(path), body.to_string().into()))
    }

    fn prefixed(&self, path: &str) -> String {
        format!("{}{path}", self.prefix.lock())
    }

    async fn call(&self, method: Method, path: String, body: Bytes) -> Result<Reply, Problem> {
        let server = self.server.get_or_try_init(|| self.set_up()).await?;
        let mut renewable = server.tokens.as_ref();
        loop {
            let token = self.token(server).await?;
            let mut request = Request::builder()
                .method(method.clone())
                .uri(format!("{}/v1/{path}", self.config.uri))
                .header(ACCEPT, "application/json")
                .header(CONTENT_TYPE, "application/json")
                .header(CONNECTION, "close");
            if let Some(token) = &token {
                request = request.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
            }
            let request = request.body(Full::new(body.clone())).map_err(Problem::internal)?;
            let (status, response) = self.send(server, request).await?;
            match (status, renewable.take(), &token) {
                (401 | 419, Some(tokens), Some(rejected)) => tokens.discard(rejected).await,
                _ => return Ok(self.reply(status, &response, token.as_ref())),
            }
        }
    }

    async fn token(&self, server: &Server) -> Result<Option<Secret>, Problem> {
        match (&server.tokens, &self.config.login) {
            (Some(tokens), _) => tokens
                .current()
                .await
                .map(Some)
                .map_err(|failed| Problem::new(failed.cause, CHECK_LOGIN)),
            (None, Some(RestLogin::Token(token))) => Ok(Some(token.clone())),
            (None, _) => Ok(None),
        }
    }

    async fn send(
        &self,
        server: &Server,
        request: Request<Full<Bytes>>,
    ) -> Result<(u16, Bytes), Problem> {
        let HostEnv { clock, host } = &self.host_env;
        let exchange = Box::pin(async {
            let opened = HttpConnection::open(host, &server.endpoint, server.tls.as_ref()).await;
            let mut connection = opened.map_err(|failed| failed.error.to_string())?;
            let response = connection.send(request).await.map_err(|error| error.to_string())?;
            let (head, body) = response.into_parts();
            let body = connection.read_body(body, RESPONSE_BYTES_MAX).await;
            Ok::<_, String>((head.status.as_u16(), body.map_err(|error| error.to_string())?))
        });
        let timed_out = || Err(format!("no response within {} s", TIMEOUT.as_secs()));
        clock.timeout(TIMEOUT, exchange).await.unwrap_or_else(timed_out).map_err(|cause| {
            Problem::new(
                format!("a request to the catalog at {} failed: {cause}", server.endpoint.address),
                "check the catalog, ottla.iceberg.rest.uri and ottla.iceberg.rest.ca.file",
            )
        })
    }

    fn reply(&self, status: u16, body: &[u8], token: Option<&Secret>) -> Reply {
        let parse = || serde_json::from_slice::<Value>(body).unwrap_or_default();
        let body = if body.len() > INLINE_BYTES_MAX { computing(parse) } else { parse() };
        // A failed login's message may quote a part of the token.
        let message = body["error"]["message"].as_str().filter(|_| !matches!(status, 401 | 419));
        let mut message = message.unwrap_or_default().to_owned();
        let client_secret = match &self.config.login {
            Some(RestLogin::ClientCredentials { secret, .. }) => Some(secret),
            _ => None,
        };
        for secret in token.into_iter().chain(client_secret) {
            message = message.replace(secret.expose(), "[hidden]");
        }
        let message =
            message.replace(char::is_control, " ").chars().take(MESSAGE_CHARS_MAX).collect();
        Reply { status, body, message }
    }

    async fn set_up(&self) -> Result<Server, Problem> {
        let mut tokens = None;
        if let Some(RestLogin::ClientCredentials { id, secret, uri, scope }) = &self.config.login {
            let (endpoint, tls) = self.endpoint(uri.expose()).await?;
            // As Iceberg's own clients do. Servers disagree on how to decode a secret in a header.
            let form = [
                ("client_id", id.as_str()),
                ("client_secret", secret.expose()),
                ("scope", scope.as_str()),
            ];
            let host = self.host_env.host.clone();
            tokens = Some(TokenSource::with_form(host, endpoint, tls, uri.expose(), &form));
        }
        let (endpoint, tls) = self.endpoint(&self.config.uri).await?;
        Ok(Server { endpoint, tls, tokens })
    }

    async fn endpoint(&self, url: &str) -> Result<(Endpoint, Option<TlsClient>), Problem> {
        let Some(endpoint) = url.parse::<Uri>().ok().as_ref().and_then(Endpoint::from_uri) else {
            let fix = "check ottla.iceberg.rest.uri and ottla.iceberg.rest.oauth.uri";
            return Err(Problem::new("a URL of the catalog is invalid", fix));
        };
        if !endpoint.is_https {
            return Ok((endpoint, None));
        }
        let ca_file = CaFile(self.config.ca_file.clone());
        let tls = self.host_env.host.run_blocking(move || tls_client(&ca_file)).await;
        let tls =
            tls.map_err(|_| Problem::internal("cannot load the catalog's CA certificates"))?;
        let tls =
            tls.map_err(|error| Problem::new(error.message, "check ottla.iceberg.rest.ca.file"))?;
        Ok((endpoint, Some(tls)))
    }
}
