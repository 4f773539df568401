//! The messages and checks of OpenID Connect's authorization code flow. This module is pure.
//!
//! Invariants: codes, tokens and the client secret go only to secure URLs that the configured issuer has
//! published. No error quotes a token, or any text of the provider except an error code. The provider's
//! description of an error is only for the log.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD as BASE64};
use bytes::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use hyper::{Request, StatusCode};
use ottla_config::{OidcConfig, Secret};
use ottla_security::sasl::oauth::{Keys, TokenRules};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;

use super::claims::Claims;
use super::pending::PendingLogin;

/// The default of `sasl.oauthbearer.clock.skew.seconds`.
const SKEW_MS: i64 = 30_000;
/// Assumed if a response has no `expires_in`.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum is how long a disabled user keeps access, however long the provider's tokens last.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(5 * 60);
/// The parameters with which providers let a client choose the audience, besides `scope`.
const AUDIENCE_PARAMETERS: [&str; 2] = ["audience", "resource"];
const DESCRIPTION_CHARS_MAX: usize = 500;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The provider's discovery document.
#[derive(Debug, Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    pub(super) jwks_uri: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
    #[serde(default)]
    authorization_response_iss_parameter_supported: bool,
}

/// The parameters with which the provider sends the browser back.
#[derive(Deserialize)]
pub(crate) struct Callback {
    pub(crate) state: String,
    pub(super) code: Option<String>,
    pub(super) iss: Option<String>,
    pub(super) error: Option<String>,
    pub(super) error_description: Option<String>,
}

/// The body of a token endpoint's error response.
#[derive(Deserialize)]
pub(super) struct Refusal {
    pub(super) error: String,
    pub(super) error_description: Option<String>,
}

#[derive(Debug)]
pub(super) struct Tokens {
    pub(super) access: Secret,
    pub(super) id: Option<Secret>,
    pub(super) refresh: Option<Secret>,
    pub(super) refresh_after: Duration,
}

/// Why the provider has issued no usable token.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("{0}")]
    Rejected(String),
    /// A later attempt may succeed.
    #[error("cannot use the OpenID Connect provider: {0}")]
    Unavailable(String),
}

pub(super) fn discovery_url(config: &OidcConfig) -> String {
    format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'))
}

/// Whether a retry would get the same response.
pub(super) fn is_refusal(status: StatusCode) -> bool {
    status.is_client_error()
        && ![StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status)
}

pub(super) fn scope(config: &OidcConfig) -> String {
    config.scopes.iter().fold("openid".to_owned(), |all, one| all + " " + one)
}

/// A provider's description of an error, short enough to log and without the `secrets` that it was sent.
pub(super) fn loggable<'a>(description: &str, secrets: impl Iterator<Item = &'a str>) -> String {
    let secrets = secrets.filter(|secret| !secret.is_empty());
    let text = secrets.fold(description.to_owned(), |text, secret| {
        text.replace(secret, "[hidden]").replace(&encode(secret), "[hidden]")
    });
    text.chars().take(DESCRIPTION_CHARS_MAX).collect()
}

impl Discovery {
    pub(super) fn parse(body: &[u8], config: &OidcConfig) -> Result<Self, String> {
        let found: Self = serde_json::from_slice(body)
            .map_err(|_| format!("{} is no discovery document", discovery_url(config)))?;
        if found.issuer != config.issuer {
            return Err(format!(
                "its issuer is not exactly {}: set ottla.console.oidc.issuer.url to the issuer in {}",
                config.issuer,
                discovery_url(config)
            ));
        }
        let urls = [&found.authorization_endpoint, &found.token_endpoint, &found.jwks_uri];
        urls.into_iter().try_for_each(|url| found.check_endpoint(url))?;
        Ok(found)
    }

    fn check_endpoint(&self, url: &str) -> Result<(), String> {
        // Only a provider on this machine may name a plain HTTP port of this machine.
        let is_local = self.issuer.starts_with("http:");
        if OidcConfig::is_secure_url(url) && (is_local || url.starts_with("https:")) {
            return Ok(());
        }
        Err("its discovery document names an endpoint without https".to_owned())
    }

    /// `None` if the provider has no userinfo endpoint. Its URL is checked only here, because most sign-ins
    /// do not need it.
    pub(super) fn userinfo_request(
        &self,
        tokens: &Tokens,
    ) -> Result<Option<Request<Bytes>>, String> {
        let Some(url) = &self.userinfo_endpoint else { return Ok(None) };
        self.check_endpoint(url)?;
        let request = Request::get(url)
            .header(ACCEPT, "application/json")
            .header(AUTHORIZATION, format!("Bearer {}", tokens.access.expose()));
        request.body(Bytes::new()).map(Some).map_err(|error| error.to_string())
    }

    pub(super) fn authorization_url(&self, config: &OidcConfig, login: &PendingLogin) -> String {
        let scope = scope(config);
        let (state, nonce, challenge) = (login.state(), login.nonce(), login.code_challenge());
        let mut fields = vec![
            ("response_type", "code"),
            ("client_id", &config.client_id),
            ("redirect_uri", login.redirect_uri()),
            ("scope", &scope),
            ("state", &state),
            ("nonce", &nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ];
        fields.extend(config.parameters.iter().map(|(name, value)| (&**name, value.expose())));
        let separator = if self.authorization_endpoint.contains('?') { '&' } else { '?' };
        format!("{}{separator}{}", self.authorization_endpoint, form(&fields))
    }

    /// Returns the code of a callback that this provider has sent (RFC 9207).
    pub(super) fn code<'a>(&self, callback: &'a Callback) -> Result<&'a str, String> {
        if let Some(error) = &callback.error {
            return Err(format!("the provider refused the sign-in ({})", error_code(error)));
        }
        let may_omit = !self.authorization_response_iss_parameter_supported;
        if !callback.iss.as_ref().map_or(may_omit, |issuer| *issuer == self.issuer) {
            return Err("the response is from another issuer".to_owned());
        }
        callback.code.as_deref().ok_or_else(|| "the provider sent no code".to_owned())
    }

    /// A request for tokens, with the fields of a grant, the audience and the client's credentials.
    pub(super) fn token_request(
        &self,
        config: &OidcConfig,
        grant: &[(&str, &str)],
    ) -> hyper::http::Result<Request<Bytes>> {
        let mut request = Request::post(&self.token_endpoint)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json");
        let (id, mut fields) = (config.client_id.as_str(), grant.to_vec());
        let parameters = config.parameters.iter().map(|(name, value)| (&**name, value.expose()));
        fields.extend(parameters.filter(|(name, _)| AUDIENCE_PARAMETERS.contains(name)));
        let offers =
            |method| self.token_endpoint_auth_methods_supported.iter().any(|one| one == method);
        match config.client_secret.as_ref().map(Secret::expose) {
            None => fields.push(("client_id", id)),
            Some(secret) if offers("client_secret_post") && !offers("client_secret_basic") => {
                fields.extend([("client_id", id), ("client_secret", secret)]);
            }
            Some(secret) => {
                let login = STANDARD.encode(format!("{}:{}", encode(id), encode(secret)));
                request = request.header(AUTHORIZATION, format!("Basic {login}"));
            }
        }
        request.body(form(&fields).into())
    }
}

impl Tokens {
    pub(super) fn parse(status: StatusCode, body: &[u8]) -> Result<Self, LoginError> {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        let secret = |name| json[name].as_str().filter(|text| !text.is_empty()).map(Secret::new);
        if is_refusal(status) {
            let code = json["error"].as_str().map_or(status.as_str(), error_code);
            return Err(LoginError::Rejected(format!("the provider issued no token ({code})")));
        }
        let access = secret("access_token").filter(|_| status.is_success()).ok_or_else(|| {
            LoginError::Unavailable(format!("it responded with {status} and no access token"))
        })?;
        // Some providers send the number as a string.
        let seconds = &json["expires_in"];
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        let half = seconds.map_or(DEFAULT_LIFETIME, Duration::from_secs) / 2;
        let refresh_after = half.clamp(REFRESH_INTERVAL_MIN, REFRESH_INTERVAL_MAX);
        Ok(Self { access, id: secret("id_token"), refresh: secret("refresh_token"), refresh_after })
    }

    /// Checks that the provider has issued the ID token to this console, and returns its claims. A sign-in
    /// has a `nonce`, and a refresh has none.
    pub(super) fn check_id_token(
        &self,
        config: &OidcConfig,
        keys: Keys,
        nonce: Option<&str>,
        now_ms: i64,
    ) -> Result<Claims, String> {
        let token = self.id.as_ref().ok_or("the provider sent no ID token")?.expose();
        let rules = TokenRules {
            keys,
            audiences: vec![config.client_id.clone()],
            any_audience: false,
            excluded_audience: None,
            issuer: Some(config.issuer.clone()),
            subject_claim: "sub".to_owned(),
            groups_claim: None,
            skew_ms: SKEW_MS,
        };
        let invalid = |reason: &str| format!("the ID token is invalid: {reason}");
        rules.verify(token, now_ms).map_err(|error| invalid(&error.to_string()))?;
        let claims = unverified_claims(token).unwrap_or_default();
        let is_only_audience = claims["aud"].as_array().is_none_or(|all| all.len() == 1);
        if !claims.get("azp").map_or(is_only_audience, |party| *party == config.client_id) {
            return Err(invalid("it was issued to another client"));
        }
        if nonce.is_some_and(|nonce| claims["nonce"] != nonce) {
            return Err(invalid("its nonce is from another sign-in"));
        }
        Ok(Claims(claims))
    }

    /// Words the listener's `reason` for rejecting the access token.
    pub(super) fn rejection(&self, reason: &str) -> String {
        let reason = if unverified_claims(self.access.expose()).is_none() {
            "it is no JWT. Set ottla.console.oidc.token=id, or let the provider issue JWTs for \
             this cluster's audience"
        } else {
            let cause = reason.strip_prefix("the token was rejected (");
            cause.and_then(|cause| cause.strip_suffix(')')).unwrap_or(reason)
        };
        format!("the broker rejected the access token: {reason}")
    }
}

fn unverified_claims(token: &str) -> Option<Value> {
    serde_json::from_slice(&BASE64.decode(token.split('.').nth(1)?).ok()?).ok()
}

/// The text if it looks like an error code, and so is safe to show and to log.
fn error_code(text: &str) -> &str {
    let is_code = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    if is_code && text.len() <= 40 { text } else { "unknown error" }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn config(secret: Option<&str>) -> OidcConfig {
        OidcConfig {
            issuer: "https://id.example".to_owned(),
            client_id: "my-console".to_owned(),
            client_secret: secret.map(Secret::new),
            scopes: Vec::new(),
            parameters: Vec::new(),
            required_claims: Vec::new(),
            id_token: None,
        }
    }

    fn discover(field: &str, value: Value) -> Result<Discovery, String> {
        let url = "https://id.example";
        let mut document = json!({
            "issuer": url, "authorization_endpoint": url, "token_endpoint": url, "jwks_uri": url,
        });
        document[field] = value;
        Discovery::parse(document.to_string().as_bytes(), &config(None))
    }

    #[test]
    fn discovery_needs_the_configured_issuer_and_secure_endpoints() {
        assert!(discover("issuer", json!("https://id.example/")).unwrap_err().contains("exactly"));
        for field in ["authorization_endpoint", "token_endpoint", "jwks_uri"] {
            assert!(discover(field, json!("https://other.example/a?b")).is_ok());
            for url in
                ["http://id.example", "http://localhost/", "javascript://localhost/", "/relative"]
            {
                assert!(discover(field, json!(url)).unwrap_err().contains("without https"));
            }
        }
    }

    #[test]
    fn the_access_token_goes_only_to_a_secure_userinfo_endpoint() {
        let tokens = Tokens::parse(StatusCode::OK, br#"{"access_token": "t"}"#).unwrap();
        let request = |url| discover("userinfo_endpoint", url).unwrap().userinfo_request(&tokens);
        assert!(request(json!("http://id.example")).unwrap_err().contains("without https"));
        assert!(request(Value::Null).unwrap().is_none());
        let sent = request(json!("https://id.example")).unwrap().unwrap();
        assert_eq!(sent.headers()[AUTHORIZATION], "Bearer t");
    }

    #[test]
    fn the_client_authenticates_with_one_method_that_the_provider_offers() {
        let request = |methods: Value, secret| {
            let provider = discover("token_endpoint_auth_methods_supported", methods).unwrap();
            let request = provider.token_request(&config(secret), &[("code", "a&b")]).unwrap();
            (request.headers().get(AUTHORIZATION).cloned(), request.into_body())
        };
        let (header, body) = request(json!([]), Some("x:y"));
        assert_eq!(header.unwrap(), format!("Basic {}", STANDARD.encode("my-console:x%3Ay")));
        assert_eq!(body, "code=a%26b");
        let posted = "code=a%26b&client_id=my-console&client_secret=x";
        assert_eq!(request(json!(["client_secret_post"]), Some("x")), (None, posted.into()));
        assert_eq!(request(json!([]), None), (None, "code=a%26b&client_id=my-console".into()));
    }

    #[test]
    fn only_a_refusal_is_final_and_long_tokens_are_refreshed_early() {
        let parse = |status, body: Value| {
            Tokens::parse(StatusCode::from_u16(status).unwrap(), body.to_string().as_bytes())
        };
        let rejected =
            |code| LoginError::Rejected(format!("the provider issued no token ({code})"));
        let error = |text| parse(400, json!({"error": text})).unwrap_err();
        assert_eq!(error("invalid_grant"), rejected("invalid_grant"));
        assert_eq!(error("a\nforged log line"), rejected("unknown error"));
        for status in [302, 429, 503] {
            let result = parse(status, json!({"access_token": "t"}));
            assert!(matches!(result, Err(LoginError::Unavailable(_))), "{status}");
        }
        for (lifetime, seconds) in [(json!("100"), 50), (json!(u64::MAX), 300), (json!(0), 1)] {
            let tokens = parse(200, json!({"access_token": "t", "expires_in": lifetime})).unwrap();
            assert_eq!(tokens.refresh_after, Duration::from_secs(seconds));
        }
    }
}
