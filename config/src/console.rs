//! Web console configuration: its mode, public URL, trusted proxies and OpenID Connect provider.
//!
//! Console users are not configured here; they are the users of the Kafka listeners.

use std::net::IpAddr;

use crate::error::ConfigError;
use crate::groups_claim::groups_claim;
use crate::secret::{Secret, redacted, redacted_url};
use crate::typed::TypedValues;

const CLUSTER_NAME: &str = "ottla.console.cluster.name";
const URL: &str = "ottla.console.url";
const PROXIES: &str = "ottla.console.proxies";
const ISSUER: &str = "ottla.console.oidc.issuer.url";
const CLIENT_ID: &str = "ottla.console.oidc.client.id";
const PARAMETERS: &str = "ottla.console.oidc.parameters";
const REQUIRED_CLAIMS: &str = "ottla.console.oidc.required.claims";
pub(crate) const TOKEN: &str = "ottla.console.oidc.token";
pub(crate) const USER_CLAIM: &str = "ottla.console.oidc.user.claim";
/// The parameters of an authorization request that the console sets or relies on.
const RESERVED_PARAMETERS: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// Whether the console is disabled, read-only or fully enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleMode {
    Off,
    /// Read-only: the console shows everything but allows no changes.
    Read,
    On,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleConfig {
    pub mode: ConsoleMode,
    /// The cluster's name in the header. `None` shows its id.
    pub cluster_name: Option<String>,
    /// The public URL behind a reverse proxy, such as `https://kafka.example/ottla/`.
    pub url: Option<String>,
    /// The CIDR ranges, such as `10.0.0.7/32`, of proxies whose `X-Forwarded-For` header is trusted.
    pub proxies: Vec<String>,
    /// `None` disables single sign-on.
    pub oidc: Option<OidcConfig>,
}

/// The console's registration at an OpenID Connect provider.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OidcConfig {
    pub issuer: String,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<Secret>,
    /// The scopes other than `openid`.
    pub scopes: Vec<String>,
    /// Further parameters of the authorization request.
    pub parameters: Vec<(String, Secret)>,
    /// The names and values of claims that the ID token must have.
    pub required_claims: Vec<(String, String)>,
    /// Set if the ID token names the user. Otherwise a listener validates the access token.
    pub id_token: Option<IdTokenClaims>,
}

/// Where an ID token has the user's name and groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdTokenClaims {
    pub user: String,
    /// A JSON pointer.
    pub groups: Option<String>,
}

impl IdTokenClaims {
    fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        if typed.text(TOKEN)? != "id" {
            return Ok(None);
        }
        let user = typed.text(USER_CLAIM)?;
        if user.is_empty() {
            return Err(ConfigError::invalid(USER_CLAIM, user, "name a claim, such as sub"));
        }
        Ok(Some(Self { user, groups: groups_claim(typed)? }))
    }
}

/// The audience of the ID tokens with which users sign in, if they do.
pub(crate) fn id_token_audience(typed: TypedValues<'_>) -> Result<Option<String>, ConfigError> {
    let uses_id_token = typed.text(TOKEN)? == "id";
    Ok(Some(typed.text(CLIENT_ID)?).filter(|id| !id.is_empty() && uses_id_token))
}

fn required_claims(typed: TypedValues<'_>) -> Result<Vec<(String, String)>, ConfigError> {
    let claims = typed.list(REQUIRED_CLAIMS)?.into_iter().map(|text| {
        let pair = text.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
        let pair = pair.filter(|(name, value)| !name.is_empty() && !value.is_empty());
        let pair = pair.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let reason = "write NAME=VALUE, such as hd=example.com";
        pair.ok_or_else(|| ConfigError::invalid(REQUIRED_CLAIMS, text, reason))
    });
    claims.collect()
}

impl OidcConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        let (issuer, client_id) = (typed.text(ISSUER)?, typed.text(CLIENT_ID)?);
        if issuer.is_empty() && client_id.is_empty() {
            return Ok(None);
        }
        if !Self::is_secure_url(&issuer) || issuer.contains('?') {
            let reason = "single sign-on needs the provider's issuer, such as \
                 https://login.example/realms/main; http works only on localhost";
            return Err(ConfigError::invalid(ISSUER, redacted_url(&issuer), reason));
        }
        if client_id.is_empty() {
            let reason = "single sign-on needs the console's client id at the provider";
            return Err(ConfigError::invalid(CLIENT_ID, client_id, reason));
        }
        let parameters = typed.list(PARAMETERS)?.into_iter().map(|text| {
            let pair = text.split_once('=');
            let pair =
                pair.filter(|(name, _)| !name.is_empty() && !RESERVED_PARAMETERS.contains(name));
            let pair = pair.map(|(name, value)| (name.to_owned(), Secret::new(value)));
            let reason = "write NAME=VALUE, with a name that the console does not set itself";
            pair.ok_or_else(|| {
                ConfigError::invalid(PARAMETERS, redacted(PARAMETERS, &text), reason)
            })
        });
        let parameters = parameters.collect::<Result<_, _>>()?;
        let secret = typed.raw("ottla.console.oidc.client.secret").map(str::trim);
        let client_secret = secret.filter(|secret| !secret.is_empty()).map(Secret::new);
        let mut scopes = typed.list("ottla.console.oidc.scopes")?;
        scopes.retain(|scope| scope != "openid");
        Ok(Some(Self {
            issuer,
            client_id,
            client_secret,
            scopes,
            parameters,
            required_claims: required_claims(typed)?,
            id_token: IdTokenClaims::from_typed(typed)?,
        }))
    }

    /// Whether tokens and the client secret may be sent to a URL: it is HTTPS, or HTTP on this machine.
    #[must_use]
    pub fn is_secure_url(url: &str) -> bool {
        let Some((scheme, rest)) = url.split_once("://") else { return false };
        let authority = rest.split(['/', '?']).next().unwrap_or_default();
        let host = match authority.strip_prefix('[') {
            Some(bracketed) => bracketed.split(']').next(),
            None => authority.split(':').next(),
        };
        let host = host.unwrap_or_default();
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let is_plain = url.bytes().all(|byte| byte.is_ascii_graphic() && !b"#\\".contains(&byte));
        (scheme == "https" || scheme == "http" && is_local)
            && is_plain
            && !host.is_empty()
            && !authority.contains('@')
    }
}

impl ConsoleConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let mode = match typed.text("ottla.console")?.as_str() {
            "on" => ConsoleMode::On,
            "read" => ConsoleMode::Read,
            _ => ConsoleMode::Off,
        };
        let url = typed.text(URL)?;
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let has_host = rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with(['/', ':']));
        if !url.is_empty() && !has_host {
            let reason = "write it as a browser shows it, such as https://kafka.example/ottla/";
            return Err(ConfigError::invalid(URL, url, reason));
        }
        let proxies = typed.list(PROXIES)?.into_iter().map(|text| {
            let network = parse_cidr(&text);
            let reason = "write addresses or networks, such as 10.0.0.7 or 10.0.0.0/24";
            network.ok_or_else(|| ConfigError::invalid(PROXIES, text, reason))
        });
        let proxies = proxies.collect::<Result<_, _>>()?;
        let oidc = OidcConfig::from_typed(typed)?;
        let cluster_name = Some(typed.text(CLUSTER_NAME)?).filter(|name| !name.is_empty());
        Ok(Self { mode, cluster_name, url: Some(url).filter(|url| !url.is_empty()), proxies, oidc })
    }
}

/// Validates a CIDR range. A bare IP address becomes a range of that one address.
fn parse_cidr(text: &str) -> Option<String> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(ip, bits)| (ip, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let max_bits = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits
        .map_or(Some(max_bits), |bits| bits.parse::<u8>().ok().filter(|bits| *bits <= max_bits))?;
    Some(format!("{address}/{bits}"))
}
