//! Fetches a container's AWS credentials with a token from the environment, or without a token.
//!
//! `object_store` does that only with a token file. Invariant: no error quotes the URI, the token or the
//! response.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use async_trait::async_trait;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Request, Uri};
use object_store::aws::AwsCredential;
use object_store::client::{HttpClient, HttpConnector as _, HttpError, HttpRequestBody};
use object_store::{ClientOptions, CredentialProvider, Error, Result};
use ottla_platform::clock::Clock;
use serde_json::Value;
use tokio::sync::Mutex;

use super::UnusableCredentials;
use crate::http::HttpTransport;

/// The agents of ECS and EKS. Amazon's SDKs use plain HTTP only with these and with loopback.
const AGENTS: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 2)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
];
/// Credentials are renewed this long before they expire.
const RENEWAL_MARGIN_MS: i64 = 5 * 60 * 1_000;
/// The pause between attempts to renew credentials that are still valid.
const RETRY_MS: i64 = 10_000;

#[derive(Debug)]
pub(super) struct ContainerCredentials {
    uri: Uri,
    /// Marked as sensitive, which hides it from `Debug`.
    token: Option<HeaderValue>,
    client: HttpClient,
    clock: Clock,
    /// Locked during a request.
    cached: Mutex<Option<Cached>>,
}

/// Its times are Unix milliseconds.
#[derive(Debug)]
struct Cached {
    credential: Arc<AwsCredential>,
    expires_ms: i64,
    fetched_ms: i64,
}

fn is_allowed(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host.eq_ignore_ascii_case("localhost")
        || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || AGENTS.contains(&ip));
    uri.scheme_str() == Some("https") || uri.scheme_str() == Some("http") && is_local
}

impl ContainerCredentials {
    pub(super) fn new(
        uri: &str,
        token: Option<String>,
        transport: &HttpTransport,
        clock: &Clock,
    ) -> Result<Self, &'static str> {
        let uri = uri.parse().ok().filter(is_allowed).ok_or(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI needs https, or the address of loopback or of the \
             container's agent",
        )?;
        let mut token = (token.map(HeaderValue::try_from).transpose())
            .map_err(|_| "AWS_CONTAINER_AUTHORIZATION_TOKEN has a control character")?;
        token.iter_mut().for_each(|token| token.set_sensitive(true));
        // By this option, the transport knows a client that needs `role=machine`.
        let client = transport.connect(&ClientOptions::new().with_allow_http(true));
        let client = client.map_err(|_| "cannot create an HTTP client")?;
        Ok(Self { uri, token, client, clock: Arc::clone(clock), cached: Mutex::default() })
    }

    async fn fetch(&self, now_ms: i64) -> Result<Cached> {
        let failed = |error: HttpError| Error::Generic { store: "S3", source: Box::new(error) };
        let mut request = Request::new(HttpRequestBody::empty());
        *request.uri_mut() = self.uri.clone();
        request.headers_mut().extend(self.token.clone().map(|token| (AUTHORIZATION, token)));
        let response = self.client.execute(request).await.map_err(failed)?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(failed)?;
        parse(&body, now_ms).filter(|_| status.is_success()).ok_or_else(|| {
            let cause =
                format!("the container's endpoint responded with {status} and no credentials");
            UnusableCredentials(cause).into()
        })
    }
}

fn parse(body: &[u8], fetched_ms: i64) -> Option<Cached> {
    let json: Value = serde_json::from_slice(body).ok()?;
    // The library panics on a key id or token that is no header value.
    let text = |name: &str| {
        json[name].as_str().filter(|text| !text.contains(char::is_control)).map(str::to_owned)
    };
    let expiry: jiff::Timestamp = text("Expiration")?.parse().ok()?;
    let (key_id, secret_key) = (text("AccessKeyId")?, text("SecretAccessKey")?);
    let credential = Arc::new(AwsCredential { key_id, secret_key, token: text("Token") });
    Some(Cached { credential, expires_ms: expiry.as_millisecond(), fetched_ms })
}

#[async_trait]
impl CredentialProvider for ContainerCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        let now_ms = self.clock.now().wall.0;
        let Some(valid) = cached.as_mut().filter(|old| now_ms < old.expires_ms) else {
            return Ok(Arc::clone(&cached.insert(self.fetch(now_ms).await?).credential));
        };
        if now_ms >= (valid.expires_ms - RENEWAL_MARGIN_MS).max(valid.fetched_ms + RETRY_MS) {
            valid.fetched_ms = now_ms;
            match self.fetch(now_ms).await {
                Ok(fresh) => *valid = fresh,
                Err(error) => tracing::warn!(%error, "cannot renew the container's credentials"),
            }
        }
        Ok(Arc::clone(&valid.credential))
    }
}
