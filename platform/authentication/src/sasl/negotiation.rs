//! The server-side state of one SASL exchange, over Kafka requests or raw tokens.
//!
//! Enforces the order (SaslHandshake, then SaslAuthenticate until done) and computes the session lifetime. It
//! does not handle frames or sockets.
//! Invariants: re-authentication must use the same mechanism and user. A failure is final.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_platform::clock::Clock;
use ottla_protocol::model::MonoTime;
use ottla_security::Principal;
use ottla_security::sasl::{Exchange, LoginName, Mechanism, SaslError, Step};

use super::accounts::CurrentAccounts;
use super::{SaslServer, failed_login, random_bytes};
use crate::kerberos::ServerExchange;

/// The result of authentication: the principal, the mechanism and the expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SaslIdentity {
    pub(crate) principal: Arc<Principal>,
    pub(crate) mechanism: Mechanism,
    pub(crate) expires: Option<MonoTime>,
    /// Whether the client used a delegation token.
    pub(crate) is_delegated: bool,
}

/// The server's reply to one client message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SaslReply {
    pub(crate) bytes: Bytes,
    /// Set when the exchange is complete.
    pub(crate) identity: Option<SaslIdentity>,
    /// The session lifetime; 0 if the session does not expire.
    pub(crate) lifetime_ms: i64,
}

#[derive(Debug)]
pub(crate) struct Negotiation {
    rules: Arc<SaslServer>,
    exchange: Option<(Mechanism, Exchange)>,
    /// During re-authentication, the identity being renewed.
    previous: Option<SaslIdentity>,
    /// The account that the client's first message named.
    login: Option<(Mechanism, LoginName)>,
    kerberos: ServerExchange,
    token_rejection: Option<String>,
    is_retriable: bool,
}

impl Negotiation {
    pub(crate) fn new(rules: Arc<SaslServer>, previous: Option<SaslIdentity>) -> Self {
        Self {
            rules,
            exchange: None,
            previous,
            login: None,
            kerberos: ServerExchange::default(),
            token_rejection: None,
            is_retriable: false,
        }
    }

    pub(crate) fn rules(&self) -> &SaslServer {
        &self.rules
    }

    /// Starts an exchange. Returns false if the mechanism is not enabled.
    pub(crate) fn begin(&mut self, mechanism: &str) -> bool {
        let found = self.rules.find_by_name(mechanism).map(|rule| rule.mechanism);
        let Some((mechanism, nonce)) = found.zip(nonce()) else { return false };
        self.exchange = Some((mechanism, Exchange::begin(mechanism, nonce)));
        true
    }

    /// Whether the exchange failed on a Kerberos token that is not valid yet, or looks like a replay, as a
    /// client's concurrent logins can. It retries after a closed connection, but not after an error response.
    pub(crate) const fn is_retriable(&self) -> bool {
        self.is_retriable
    }

    /// Why the client's OAuth token or Kerberos ticket was rejected, if it was.
    pub(crate) fn token_rejection(&self) -> Option<String> {
        self.token_rejection.clone()
    }

    /// The reason to log for an exchange that ended with `error`. It must not be sent to the client.
    pub(crate) fn log_reason(&self, error: &str) -> String {
        let cause = self.token_rejection.as_deref().unwrap_or(error);
        let Some((mechanism, name)) = &self.login else { return cause.to_owned() };
        format!("{cause} ({})", failed_login::describe(&self.rules, *mechanism, name))
    }

    /// Processes the client's next message.
    ///
    /// # Errors
    /// Authentication failed. The error is the message for the client.
    pub(crate) async fn step(
        &mut self,
        message: &[u8],
        clock: &Clock,
    ) -> Result<SaslReply, String> {
        let Some((mechanism, mut exchange)) = self.exchange.take() else {
            return Err("SaslAuthenticate came before SaslHandshake".to_owned());
        };
        if self.login.is_none() {
            self.login = mechanism.login_name(message).map(|name| (mechanism, name));
        }
        if let Some(previous) =
            self.previous.as_ref().filter(|previous| previous.mechanism != mechanism)
        {
            return Err(format!(
                "SASL mechanism '{}' requested by client is not supported for re-authentication of \
                 mechanism '{}'",
                mechanism.name(),
                previous.mechanism.name()
            ));
        }
        let Some(rule) = self.rules.find(mechanism) else {
            return Err("no such mechanism".to_owned());
        };
        if mechanism == Mechanism::OAuthBearer {
            self.rules.tokens.wait_for_key(message).await;
        }
        let now = clock.now();
        let step = match self.rules.kerberos.as_ref().filter(|_| mechanism == Mechanism::Gssapi) {
            Some(server) => {
                Box::pin(server.step(&mut self.kerberos, message)).await.map_err(|error| {
                    self.token_rejection = Some(format!("Kerberos: {error}"));
                    self.is_retriable = error.is_retriable();
                    SaslError::Proof(mechanism.name())
                })
            }
            None => exchange.step(
                message,
                &CurrentAccounts::new(&self.rules, rule, now.mono),
                now.wall.get(),
            ),
        };
        match step.map_err(|error| error.to_string())? {
            Step::Continue(bytes) => {
                self.token_rejection = exchange.pending_error().map(ToString::to_string);
                self.exchange = Some((mechanism, exchange));
                Ok(SaslReply { bytes: bytes.into(), identity: None, lifetime_ms: 0 })
            }
            Step::Done(bytes, identity) => {
                let is_delegated = identity.is_delegated;
                let principal =
                    Arc::new(Principal::user(identity.user).with_groups(identity.groups));
                self.check_same_principal(&principal)?;
                let token = identity.expires_ms.map(|end| (end - now.wall.get()).max(0));
                let token = token.map(|left| Duration::from_millis(left.unsigned_abs()));
                let valid_for = token.into_iter().chain(rule.session_max).min();
                let expires = valid_for.map(|valid_for| now.mono.plus(valid_for));
                let lifetime = valid_for.map_or(0, |valid_for| valid_for.as_millis());
                Ok(SaslReply {
                    bytes: bytes.into(),
                    identity: Some(SaslIdentity { principal, mechanism, expires, is_delegated }),
                    lifetime_ms: i64::try_from(lifetime).unwrap_or(i64::MAX),
                })
            }
        }
    }

    fn check_same_principal(&self, principal: &Principal) -> Result<(), String> {
        let Some(previous) = self.previous.as_ref().map(|previous| &previous.principal) else {
            return Ok(());
        };
        if previous.without_groups() == principal.without_groups() {
            return Ok(());
        }
        Err(format!(
            "Cannot change principals during re-authentication from {}.{}: {}.{}",
            previous.kind, previous.name, principal.kind, principal.name
        ))
    }
}

/// A random, printable nonce.
pub(crate) fn nonce() -> Option<String> {
    let bytes = random_bytes::<24>().ok()?;
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        write!(text, "{byte:02x}").ok()?;
    }
    Some(text)
}
