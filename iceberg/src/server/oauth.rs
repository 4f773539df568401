//! Authenticates the catalog's clients, and serves its OAuth token endpoint (RFC 6749 and 8693).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Response;
use ottla_http::Client;
use ottla_protocol::model::Timestamp;
use ottla_registry_server::{Caller, Refusal};
use serde_json::json;

use super::response::json_response;
use super::token::{PREFIX, Session, Tokens};

const TOKEN_EXCHANGE: &str = "urn:ietf:params:oauth:grant-type:token-exchange";
const INVALID_TOKEN: &str = "the token has expired, or is from another broker or from before a restart or a \
     password change: request a new one, and give all brokers the same \
     ottla.iceberg.catalog.token.secret";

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
                Ok(self.client.accept(&self.verify(token)?.user))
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
        let session = match self.session(form).await {
            Ok(session) => session,
            Err(refusal) => return error(refusal.status(), "invalid_client", &refusal.message),
        };
        let (token, expires) = self.tokens.issue(&session, self.now);
        let body = json!({
            "access_token": token,
            "token_type": "bearer",
            "expires_in": (expires.0 - self.now.0) / 1_000,
            "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
        });
        json_response(200, body.to_string())
    }

    /// A password takes precedence over a token: Java sends both to replace a token that has expired.
    async fn session(&self, form: &[u8]) -> Result<Session, Refusal> {
        let in_form = field(form, "client_id").zip(field(form, "client_secret"));
        let basic = in_form.map(|(id, secret)| STANDARD.encode(format!("{id}:{secret}")));
        let basic = basic.as_deref().or_else(|| self.header_value("basic"));
        match (basic, field(form, "subject_token")) {
            _ if !self.client.are_credentials_checked() => self.log_in("").await,
            (Some(basic), _) => self.log_in(basic).await,
            (None, Some(token)) => {
                let session = self.verify(&token)?;
                let _audited = self.client.accept(&session.user);
                Ok(session)
            }
            (None, None) => {
                let reason = "send a Kafka user's name and password as client_id and client_secret";
                Err(self.client.reject(reason))
            }
        }
    }

    async fn log_in(&self, basic: &str) -> Result<Session, Refusal> {
        let decoded = STANDARD.decode(basic).unwrap_or_default();
        let user =
            String::from_utf8_lossy(&decoded).split(':').next().unwrap_or_default().to_owned();
        // Taken first, so that an old password never gets a token for the new one.
        let fingerprint = self.client.credential_fingerprint(&user).unwrap_or_default();
        self.client.authenticate(Some(format!("Basic {basic}").as_bytes())).await?;
        Ok(Session { user, fingerprint, began: self.now })
    }

    fn verify(&self, token: &str) -> Result<Session, Refusal> {
        let session =
            self.tokens.verify(token, self.now, |user| self.client.credential_fingerprint(user));
        session.ok_or_else(|| self.client.reject(INVALID_TOKEN))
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
