//! Single sign-on: sends the requests of OpenID Connect to the provider, and refreshes sessions.
//!
//! ```text
//!   page ──sso-start──> broker: the pending cookie, and the provider's URL
//!   page ──> provider ──redirect with a code──> page
//!   page ──sso-finish──> broker ──code──> provider: tokens ──> the listener's OAUTHBEARER login
//! ```
//!
//! The ID token only proves that the code belongs to this browser's sign-in. The user and the groups come
//! from the access token, as for any client.
//!
//! Invariants: no token reaches the browser. A session never changes its user. Only a viewer's request starts
//! a refresh.

mod oidc;
mod pending;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Request, StatusCode};
use ottla_config::OidcConfig;
use ottla_protocol::model::MonoTime;
use ottla_security::sasl::oauth::Keys;
use tokio::sync::Mutex;

use crate::host::{Caller, Host};
use crate::sessions::{Refresh, RefreshToken, Sessions};
pub(crate) use oidc::{Callback, LoginError};
use oidc::{Discovery, Tokens};
pub(crate) use pending::PendingLogin;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a discovery document is used. Anybody can start a sign-in, so a failure is kept too.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The time between attempts while the provider fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

type Discovered = Result<Arc<Discovery>, LoginError>;

/// The console as the client of one provider.
#[derive(Debug)]
pub(crate) struct SingleSignOn {
    host: Arc<dyn Host>,
    config: OidcConfig,
    /// With its expiry. Locked during the request, so that sign-ins share it.
    discovery: Mutex<Option<(Discovered, MonoTime)>>,
}

impl SingleSignOn {
    pub(crate) fn new(host: Arc<dyn Host>, config: OidcConfig) -> Self {
        Self { host, config, discovery: Mutex::default() }
    }

    pub(crate) async fn authorization_url(
        &self,
        login: &PendingLogin,
    ) -> Result<String, LoginError> {
        Ok(self.discover().await?.authorization_url(&self.config, login))
    }

    /// Exchanges the callback's code for a user. Without a refresh token, the session ends with the access
    /// token.
    pub(crate) async fn finish(
        &self,
        login: &PendingLogin,
        callback: &Callback,
        peer: SocketAddr,
    ) -> Result<(Arc<dyn Caller>, Option<Refresh>), LoginError> {
        let provider = self.discover().await?;
        let verifier = login.code_verifier();
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", provider.code(callback).map_err(LoginError::Rejected)?),
            ("redirect_uri", login.redirect_uri()),
            ("code_verifier", &verifier),
        ];
        let tokens = self.request_tokens(&grant).await?;
        // Sign-ins are rare, so the keys are not cached and never outdated.
        let keys = Keys::parse(&String::from_utf8_lossy(&self.get(&provider.jwks_uri).await?))
            .map_err(|_| LoginError::Unavailable("its JWKS has no usable key".to_owned()))?;
        let now = self.host.clock().now();
        tokens
            .check_id_token(&self.config, keys, &login.nonce(), now.wall.get())
            .map_err(LoginError::Rejected)?;
        let caller = self.authenticate(&tokens, peer).await?;
        let due = now.mono.plus(tokens.refresh_after);
        let token =
            tokens.refresh.map(|secret| Arc::new(Mutex::new(RefreshToken { secret, peer })));
        Ok((caller, token.map(|token| Refresh { token, due })))
    }

    /// Refreshes the session of these cookies if that is due.
    pub(crate) async fn refresh(self: &Arc<Self>, sessions: &Arc<Sessions>, cookies: &str) {
        let now = || self.host.clock().now().mono;
        let Some((caller, token)) = sessions.due_refresh(cookies, now()) else { return };
        // A provider may treat a second use of a refresh token as theft, so one request refreshes at a time.
        // The others wait for it only if the access token has expired.
        let mut token = match Arc::clone(&token).try_lock_owned() {
            Ok(token) => token,
            Err(_) if caller.is_authenticated() => return,
            Err(_) => token.lock_owned().await,
        };
        if sessions.due_refresh(cookies, now()).is_none() {
            return;
        }
        let (this, sessions, cookies) =
            (Arc::clone(self), Arc::clone(sessions), cookies.to_owned());
        // A task of its own keeps the new refresh token even if the browser disconnects.
        let task = tokio::spawn(async move {
            let (result, user) = (this.redeem(&mut token, &*caller).await, caller.principal().name);
            let now = this.host.clock().now().mono;
            match result {
                Ok((caller, after)) => sessions.refreshed(&cookies, caller, now.plus(after)),
                Err(reason @ LoginError::Unavailable(_)) if caller.is_authenticated() => {
                    tracing::warn!(?user, %reason, "cannot refresh a console session; retrying");
                    sessions.refreshed(&cookies, caller, now.plus(RETRY_INTERVAL));
                }
                Err(reason) => {
                    tracing::warn!(?user, %reason, "a console session ended at its refresh");
                    sessions.end(&cookies);
                }
            }
        });
        // If the task fails, the session still ends with its access token.
        task.await.ok();
    }

    /// Returns the user with current groups, and the time until the next refresh.
    async fn redeem(
        &self,
        token: &mut RefreshToken,
        previous: &dyn Caller,
    ) -> Result<(Arc<dyn Caller>, Duration), LoginError> {
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token.secret.expose())];
        let mut tokens = self.request_tokens(&grant).await?;
        if let Some(next) = tokens.refresh.take() {
            token.secret = next;
        }
        let caller = self.authenticate(&tokens, token.peer).await?;
        if caller.principal().without_groups() != previous.principal().without_groups() {
            return Err(LoginError::Rejected("the new token is for another user".to_owned()));
        }
        Ok((caller, tokens.refresh_after))
    }

    async fn authenticate(
        &self,
        tokens: &Tokens,
        peer: SocketAddr,
    ) -> Result<Arc<dyn Caller>, LoginError> {
        let token = tokens.access.expose().to_owned();
        self.host.authenticate(peer, String::new(), token).await.map_err(|_| {
            let hint = tokens.rejection_hint();
            LoginError::Rejected(format!("the broker rejected the access token: {hint}"))
        })
    }

    async fn request_tokens(&self, grant: &[(&str, &str)]) -> Result<Tokens, LoginError> {
        let request = self.discover().await?.token_request(&self.config, grant);
        let (status, body) = self.send(request).await?;
        Tokens::parse(status, &body)
    }

    async fn discover(&self) -> Discovered {
        let mut cache = self.discovery.lock().await;
        let now = || self.host.clock().now().mono;
        if let Some((found, _)) = cache.as_ref().filter(|(_, expiry)| now() < *expiry) {
            return found.clone();
        }
        let found = self.get(&oidc::discovery_url(&self.config)).await.and_then(|body| {
            Discovery::parse(&body, &self.config).map(Arc::new).map_err(LoginError::Unavailable)
        });
        if let Err(reason) = &found {
            tracing::warn!(%reason, "console single sign-on is unavailable");
        }
        let lifetime = if found.is_ok() { DISCOVERY_LIFETIME } else { RETRY_INTERVAL };
        *cache = Some((found.clone(), now().plus(lifetime)));
        found
    }

    async fn get(&self, url: &str) -> Result<Bytes, LoginError> {
        match self.send(Request::get(url).body(Bytes::new())).await? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) => Err(LoginError::Unavailable(format!("{url} responded with {status}"))),
        }
    }

    async fn send(
        &self,
        request: hyper::http::Result<Request<Bytes>>,
    ) -> Result<(StatusCode, Bytes), LoginError> {
        let request = request.map_err(|error| LoginError::Unavailable(error.to_string()))?;
        let response = self.host.clock().timeout(REQUEST_TIMEOUT, self.host.call_provider(request));
        let response = response.await.unwrap_or_else(|| Err("it does not respond".to_owned()));
        response.map_err(LoginError::Unavailable)
    }
}
