//! Authenticates the catalog's clients, and serves its OAuth token endpoint (RFC 6749 and 8693).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Response;
use ottla_protocol::model::Timestamp;
use ottla_registry_server::http::Client;
use ottla_registry_server::{Caller, Refusal};
use serde_json::json;

use super::response::json_response;
use super::token::{LIFETIME, PREFIX, Tokens};

const TOKEN_EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
const INVALID_TOKEN: &str = "the token has expired, or is from another broker or from before a restart: request a \
     new one, and give all brokers the same ottla.iceberg.catalog.token.secret";

/// The credentials of one request.
pub(super) struct Login<'a> {
    pub(super) client: Client<'a>,
    pub(super) authorization: Option<&'a [u8]>,
    pub(super) tokens: &'a Tokens,
    pub(super) now: Timestamp,
}

impl Login<'_> {
    pub(super) async fn authenticate(&self) -> Result<Caller, Refusal> {
        match self.header_value("bearer") {
            // PyIceberg sends this if it has no credentials.
            Some("None") => self.client.authenticate(None).await,
            Some(token) if token.starts_with(PREFIX) && self.client.are_credentials_checked() => {
                let credentials = self.open(token)?;
                self.client.authenticate(Some(&credentials)).await
            }
            _ => self.client.authenticate(self.authorization).await,
        }
    }

    pub(super) async fn grant(&self, form: &[u8]) -> Response<Bytes> {
        let grant = field(form, "grant_type");
        if !matches!(grant.as_deref(), Some("client_credentials" | TOKEN_EXCHANGE)) {
            return error(
                400,
                "unsupported_grant_type",
                "send a form with grant_type=client_credentials",
            );
        }
        let credentials = match self.verified_credentials(form).await {
            Ok(credentials) => credentials,
            Err(refusal) => return error(refusal.status(), "invalid_client", &refusal.message),
        };
        let Some(token) = self.tokens.issue(&credentials, self.now) else {
            return error(500, "server_error", "the broker's random number generator failed");
        };
        let body = json!({
            "access_token": token,
            "token_type": "bearer",
            "expires_in": LIFETIME.as_secs(),
            "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
        });
        json_response(200, body.to_string())
    }

    /// A password takes precedence over a token: Java sends both to replace a token that has expired.
    async fn verified_credentials(&self, form: &[u8]) -> Result<Vec<u8>, Refusal> {
        let in_form = field(form, "client_id").zip(field(form, "client_secret"));
        let basic = in_form.map(|(id, secret)| STANDARD.encode(format!("{id}:{secret}")));
        let basic = basic.as_deref().or_else(|| self.header_value("basic"));
        let credentials = match (basic, field(form, "subject_token")) {
            _ if !self.client.are_credentials_checked() => Vec::new(),
            (Some(basic), _) => format!("Basic {basic}").into_bytes(),
            (None, Some(token)) => self.open(&token)?,
            (None, None) => {
                let reason = "send a Kafka user's name and password as client_id and client_secret";
                return Err(self.client.reject(reason));
            }
        };
        self.client.authenticate(Some(&credentials)).await?;
        Ok(credentials)
    }

    fn open(&self, token: &str) -> Result<Vec<u8>, Refusal> {
        self.tokens.open(token, self.now).ok_or_else(|| self.client.reject(INVALID_TOKEN))
    }

    fn header_value(&self, scheme: &str) -> Option<&str> {
        let (found, value) = str::from_utf8(self.authorization?).ok()?.split_once(' ')?;
        found.eq_ignore_ascii_case(scheme).then(|| value.trim())
    }
}

fn field(form: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(form).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn error(status: u16, code: &str, description: &str) -> Response<Bytes> {
    json_response(status, json!({"error": code, "error_description": description}).to_string())
}
