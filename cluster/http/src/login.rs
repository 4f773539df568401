//! Authenticates HTTP clients as the broker's users: by certificate, Basic credentials or a Bearer token.
//!
//! A Kafka listener's SASL mechanisms check the credentials. Clients send them with every request, so a login
//! is cached briefly. Only new credentials count as guesses: behind a proxy, all clients share that queue.
//! Invariant: a cached login ends as soon as its password changes or its token expires.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_authentication::{ApiVersionsFn, AuthError, AuthSession, Authenticator, Stream};
use ottla_config::http_service::HttpService;
use ottla_config::security::ListenerSecurity;
use ottla_platform::keyed_lock::KeyedLock;
use ottla_platform::live_config::Configuration;
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::login_delay::{Attempt, LoginDelay};
use ottla_protocol::model::MonoTime;
use ottla_security::Principal;
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use crate::parts::ListenerParts;

const CACHE_TTL: Duration = Duration::from_secs(60);
/// How long the result of a check decides the queue for the same credentials.
const LAST_CHECK_TTL: Duration = Duration::from_secs(15 * 60);
const CACHE_ENTRIES_MAX: usize = 4_096;

/// The client's address, so that the audit log has each one, and a hash of its `Authorization` header.
type LoginKey = (IpAddr, Vec<u8>);

struct CachedLogin {
    session: Arc<AuthSession>,
    at: MonoTime,
    user: String,
    scram: [Option<ScramCredential>; 2],
    /// Holds the passwords of PLAIN users.
    config: Arc<Configuration>,
}

/// Ordered by eviction: rejected credentials go first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LastCheck {
    was_accepted: bool,
    at: MonoTime,
}

pub(crate) struct Logins {
    parts: Arc<ListenerParts>,
    service: HttpService,
    cache: Mutex<BTreeMap<LoginKey, CachedLogin>>,
    in_progress: KeyedLock<LoginKey>,
    delay: LoginDelay,
    last_checks: Mutex<BTreeMap<LoginKey, LastCheck>>,
    failed_handshakes: LogLimiter<IpAddr>,
}

impl Logins {
    pub(crate) fn new(parts: &Arc<ListenerParts>) -> Self {
        let (cache, in_progress, delay, last_checks, failed_handshakes) = Default::default();
        Self {
            parts: Arc::clone(parts),
            service: parts.settings.service,
            cache,
            in_progress,
            delay,
            last_checks,
            failed_handshakes,
        }
    }

    fn listener<'a>(
        &'a self,
        config: &'a Configuration,
        name: &str,
    ) -> Option<(&'a Arc<Authenticator>, &'a ListenerSecurity)> {
        self.parts.authenticators.get(name).zip(config.broker.security.listener(name))
    }

    /// Runs the TLS handshake, if there is one. Returns the stream and the client certificate's principal.
    pub(crate) async fn handshake(
        &self,
        stream: Stream,
        address: IpAddr,
    ) -> Option<(Stream, Option<Principal>)> {
        if !self.parts.settings.is_tls {
            return Some((stream, None));
        }
        let config = self.parts.config.get();
        let (authenticator, security) = self.listener(&config, self.service.listener_name)?;
        let versions = |_: Bytes| Err("this port speaks HTTP".to_owned());
        let context = (&self.parts.clock, &versions as ApiVersionsFn<'_>);
        let result = authenticator.authenticate(security, Duration::ZERO, stream, context).await;
        let client = result.inspect_err(|error| self.record_refusal(address, error)).ok()?;
        let principal = Principal::clone(&client.session.principal());
        if principal == Principal::anonymous() {
            return Some((client.stream, None));
        }
        self.parts.audit.record_login(address, self.service.listener_name, Ok(&principal));
        Some((client.stream, Some(principal)))
    }

    fn record_refusal(&self, address: IpAddr, error: &AuthError) {
        tracing::debug!(%address, %error, "{} connection refused", self.service.name);
        // A TCP health check closes its connection without a handshake.
        if matches!(error, AuthError::Tls(cause) if cause.kind() == std::io::ErrorKind::InvalidData)
        {
            self.parts.audit.record_login(
                address,
                self.service.listener_name,
                Err(error.to_string()),
            );
            if let Some(suppressed) =
                self.failed_handshakes.record(address, self.parts.clock.now().mono)
            {
                tracing::warn!(peer = %address, reason = %error, suppressed, "{} login failed", self.service.name);
            }
        }
    }

    /// Credentials take precedence over a certificate. A broker without SASL ignores them, so that an
    /// application's production settings work against `ottla dev`.
    pub(crate) async fn authenticate(
        &self,
        address: IpAddr,
        authorization: Option<&[u8]>,
        certificate: Option<&Principal>,
    ) -> Result<Principal, String> {
        let message = match (authorization, &self.parts.settings.sasl_listener, certificate) {
            (Some(header), Some(listener), _) => {
                return self.log_in(address, header, listener).await;
            }
            (_, _, Some(principal)) => return Ok(principal.clone()),
            _ if !self.parts.settings.requires_login => return Ok(Principal::anonymous()),
            (_, Some(_), None) => {
                "send a Kafka user's name and password (Basic) or token (Bearer)".to_owned()
            }
            (_, None, None) => format!(
                "send a client certificate; the broker needs an https:// {name} listener and \
                 listener.name.{name}.ssl.client.auth=required",
                name = self.service.listener_name.to_lowercase()
            ),
        };
        Err(format!("authentication is required: {message}"))
    }

    async fn log_in(
        &self,
        address: IpAddr,
        header: &[u8],
        listener: &str,
    ) -> Result<Principal, String> {
        let key = (address, digest(&SHA256, header).as_ref().to_vec());
        if let Some(principal) = self.cached(&key) {
            return Ok(principal);
        }
        let (user, secret) = parse_authorization(header)
            .ok_or("the Authorization header is neither Basic credentials nor a Bearer token")?;
        // A client that opens many connections at once makes only one attempt.
        let _guard = self.in_progress.lock(key.clone()).await;
        if let Some(principal) = self.cached(&key) {
            return Ok(principal);
        }
        let attempt = self.wait(&key, &user).await;
        let (config, scram) = (self.parts.config.get(), self.scram_credentials(&user));
        let (authenticator, security) =
            self.listener(&config, listener).ok_or("there are no users")?;
        let checking =
            authenticator.authenticate_user(security, Duration::ZERO, (user.clone(), secret));
        let result = Box::pin(checking).await.map_err(|error| match error {
            AuthError::Sasl(message) => message,
            other => other.to_string(),
        });
        let principal = result.as_ref().map(|session| session.principal());
        let outcome = principal.as_deref().map_err(|&cause| {
            let account = authenticator.describe_account(security, &user);
            let reason =
                account.map_or_else(|| cause.clone(), |account| format!("{cause} ({account})"));
            tracing::warn!(peer = %address, %reason, "{} login failed", self.service.name);
            reason
        });
        self.parts.audit.record_login(address, self.service.listener_name, outcome);
        let check = LastCheck { was_accepted: result.is_ok(), at: self.parts.clock.now().mono };
        self.record_check(key.clone(), check);
        let session = result?;
        if let Some(attempt) = attempt {
            self.delay.succeeded(attempt);
        }
        let principal = Principal::clone(&session.principal());
        self.remember(
            key,
            CachedLogin { session, at: self.parts.clock.now().mono, user, scram, config },
        );
        Ok(principal)
    }

    pub(crate) fn credential_fingerprint(&self, user: &str) -> Option<Vec<u8>> {
        let config = self.parts.config.get();
        let (authenticator, security) =
            self.listener(&config, self.parts.settings.sasl_listener.as_ref()?)?;
        authenticator.credential_fingerprint(security, user)
    }

    /// Audits a login that the service has checked, as often as one that is cached here.
    pub(crate) fn record_accepted(&self, address: IpAddr, principal: &Principal) {
        let (key, at) = ((address, principal.to_string().into_bytes()), self.parts.clock.mono());
        let last = self.last_checks.lock().get(&key).copied();
        if last.is_none_or(|last| at.since(last.at) >= CACHE_TTL) {
            self.record_check(key, LastCheck { was_accepted: true, at });
            self.parts.audit.record_login(address, self.service.listener_name, Ok(principal));
        }
    }

    /// Waits until the credentials may be checked. The renewal of a login does not wait, and is no attempt.
    async fn wait(&self, key: &LoginKey, user: &str) -> Option<Attempt> {
        let (clock, address) = (&self.parts.clock, key.0);
        let last = self.last_checks.lock().get(key).copied();
        match last.filter(|last| clock.now().mono.since(last.at) < LAST_CHECK_TTL) {
            Some(last) if last.was_accepted => None,
            Some(_) => Some(self.delay.wait_to_repeat(clock, address).await),
            None => Some(self.delay.wait(clock, address, user).await),
        }
    }

    fn record_check(&self, key: LoginKey, check: LastCheck) {
        let mut checks = self.last_checks.lock();
        checks.retain(|_, other| other.at.plus(LAST_CHECK_TTL) > check.at);
        if checks.len() >= CACHE_ENTRIES_MAX
            && let Some(least) = checks.values().min().copied()
        {
            checks.retain(|_, other| *other != least);
        }
        checks.insert(key, check);
    }

    fn cached(&self, key: &LoginKey) -> Option<Principal> {
        let (now, cache) = (self.parts.clock.now().mono, self.cache.lock());
        let login = cache.get(key)?;
        let is_valid = now.since(login.at) < CACHE_TTL
            && !login.session.is_expired(now)
            && Arc::ptr_eq(&login.config, &self.parts.config.get())
            && login.scram == self.scram_credentials(&login.user);
        is_valid.then(|| Principal::clone(&login.session.principal()))
    }

    fn remember(&self, key: LoginKey, login: CachedLogin) {
        let mut cache = self.cache.lock();
        cache.retain(|_, other| other.at.plus(CACHE_TTL) > login.at);
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.pop_first();
        }
        cache.insert(key, login);
    }

    fn scram_credentials(&self, user: &str) -> [Option<ScramCredential>; 2] {
        let image = self.parts.metadata.image();
        [ScramHash::Sha256, ScramHash::Sha512]
            .map(|hash| image.security().credential(user, hash).cloned())
    }
}

/// Returns the user name, which is empty for a token, and the secret.
fn parse_authorization(header: &[u8]) -> Option<(String, String)> {
    let (scheme, value) = std::str::from_utf8(header).ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some((String::new(), value.trim().to_owned()));
    }
    let decoded = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    let is_basic = scheme.eq_ignore_ascii_case("basic") && !user.is_empty();
    is_basic.then(|| (user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn basic_and_bearer_headers_are_parsed() {
        let parse = |header: &str| parse_authorization(header.as_bytes());
        let encoded = STANDARD.encode("ann:a:b");
        assert_eq!(parse(&format!("basic {encoded}")), Some(("ann".into(), "a:b".into())));
        assert_eq!(parse("Bearer a.b.c"), Some((String::new(), "a.b.c".into())));
        for invalid in ["Basic", "Basic !", "Basic Og==", &format!("Digest {encoded}")] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
