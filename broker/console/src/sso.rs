//! Single sign-on: sends the requests of OpenID Connect to the provider, and refreshes sessions.
//!
//! ```text
//!   page ──sso-start──> broker: the pending cookie, and the provider's URL
//!   page ──> provider ──redirect with a code──> page
//!   page ──sso-finish──> broker ──code──> provider: tokens ──> the listener's OAUTHBEARER login
//! ```
//!
//! The ID token proves that the code belongs to this browser's sign-in. The user and the groups come from the
//! access token, as for any client, or with `ottla.console.oidc.token=id` from the ID token. The userinfo
//! endpoint supplies the claims that the ID token lacks. If it fails, so does the sign-in or the refresh.
//!
//! Invariants: no token reaches the browser, and no ID token a listener. A session never changes its user.
//! Only a viewer's request starts a refresh.

mod claims;
mod oidc;
mod pending;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Request, StatusCode};
use ottla_config::{OidcConfig, Secret};
use ottla_protocol::model::MonoTime;
use ottla_security::sasl::Identity;
use ottla_security::sasl::oauth::Keys;
use tokio::sync::Mutex;

use crate::host::{Caller, Host};
use crate::sessions::{Refresh, RefreshToken, Sessions};
use claims::Claims;
pub(crate) use oidc::{Callback, LoginError};
use oidc::{Discovery, Refusal, Tokens};
pub(crate) use pending::PendingLogin;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a discovery document is used. Anybody can start a sign-in, so a failure is kept too.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The time between attempts while the provider fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a request waits for a refresh while its token is still valid. Without any wait, a disabled user
/// who has been idle would get one more response.
const REFRESH_WAIT: Duration = Duration::from_secs(1);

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

    /// Exchanges the callback's code for a user. Without a refresh token, the session ends with the token
    /// that names the user.
    pub(crate) async fn finish(
        &self,
        login: &PendingLogin,
        callback: &Callback,
        peer: SocketAddr,
    ) -> Result<(Arc<dyn Caller>, Option<Refresh>), LoginError> {
        let provider = self.discover().await?;
        if let Some(description) = &callback.error_description {
            let description = oidc::loggable(description, std::iter::empty());
            tracing::warn!(?description, "the OpenID Connect provider refused a console sign-in");
        }
        let verifier = login.code_verifier();
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", provider.code(callback).map_err(LoginError::Rejected)?),
            ("redirect_uri", login.redirect_uri()),
            ("code_verifier", &verifier),
        ];
        let tokens = self.request_tokens(&grant).await?;
        let claims = self.check_id_token(&tokens, Some(&login.nonce())).await?;
        let identity = self.identify(&claims, &tokens).await?;
        let (caller, after) = self.authenticate(&tokens, Some(identity), peer).await?;
        let due = self.host.clock().now().mono.plus(after);
        let token = tokens.refresh.map(|secret| RefreshToken { secret, peer, claims: claims.0 });
        Ok((caller, token.map(|token| Refresh { token: Arc::new(Mutex::new(token)), due })))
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
        let is_optional = caller.is_authenticated();
        // A task of its own keeps the new refresh token even if the browser disconnects.
        let task = tokio::spawn(async move {
            let (result, user) = (this.redeem(&mut token, &caller).await, caller.principal().name);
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
        if is_optional {
            self.host.clock().timeout(REFRESH_WAIT, task).await;
        } else {
            task.await.ok();
        }
    }

    /// Returns the user with current groups, and the time until the next refresh.
    async fn redeem(
        &self,
        token: &mut RefreshToken,
        previous: &Arc<dyn Caller>,
    ) -> Result<(Arc<dyn Caller>, Duration), LoginError> {
        let grant = [("grant_type", "refresh_token"), ("refresh_token", token.secret.expose())];
        let mut tokens = self.request_tokens(&grant).await?;
        if let Some(next) = tokens.refresh.take() {
            token.secret = next;
        }
        let uses_id = self.config.id_token.is_some();
        let last = Claims(token.claims.clone());
        let identity = match &tokens.id {
            Some(_) if uses_id || !self.config.required_claims.is_empty() => {
                let claims = self.check_id_token(&tokens, None).await?;
                let identity = self.identify(&claims, &tokens).await?;
                token.claims = claims.0;
                Some(identity)
            }
            // A refresh need not bring an ID token. The session then ends with the one that it has.
            None if uses_id && !previous.is_authenticated() => None,
            None if last.first_missing(&self.config).is_some() => {
                Some(self.identify(&last, &tokens).await?)
            }
            None if uses_id => return Ok((Arc::clone(previous), tokens.refresh_after)),
            _ => None,
        };
        let (caller, after) = self.authenticate(&tokens, identity, token.peer).await?;
        if caller.principal().without_groups() != previous.principal().without_groups() {
            return Err(LoginError::Rejected("the new token is for another user".to_owned()));
        }
        Ok((caller, after))
    }

    async fn check_id_token(
        &self,
        tokens: &Tokens,
        nonce: Option<&str>,
    ) -> Result<Claims, LoginError> {
        // Sign-ins and refreshes are rare, so the keys are not cached and never outdated.
        let keys = self.get(&self.discover().await?.jwks_uri).await?;
        let keys = Keys::parse(&String::from_utf8_lossy(&keys))
            .map_err(|_| LoginError::Unavailable("its JWKS has no usable key".to_owned()))?;
        let now_ms = self.host.clock().now().wall.get();
        tokens.check_id_token(&self.config, keys, nonce, now_ms).map_err(LoginError::Rejected)
    }

    /// The user of an ID token. Missing groups count as none only if the userinfo endpoint has none either,
    /// because a user without groups escapes their DENY ACLs.
    async fn identify(&self, claims: &Claims, tokens: &Tokens) -> Result<Identity, LoginError> {
        let identity =
            |claims: &Claims| claims.identity(&self.config).map_err(LoginError::Rejected);
        let Some(name) = claims.first_missing(&self.config) else { return identity(claims) };
        let request = self.discover().await?.userinfo_request(tokens);
        let Some(request) = request.map_err(LoginError::Unavailable)? else {
            return identity(claims);
        };
        let (status, body) = self.send(Ok(request)).await?;
        if status != StatusCode::OK {
            let reason = format!(
                "the ID token has no claim {name}, and the userinfo endpoint responded with {status}"
            );
            return Err(match oidc::is_refusal(status) {
                true => LoginError::Rejected(reason),
                false => LoginError::Unavailable(reason),
            });
        }
        identity(&claims.with_userinfo(&self.config, &body).map_err(LoginError::Rejected)?)
    }

    /// Returns the user, and the time until the next refresh. `identity` is that of the checked ID token.
    async fn authenticate(
        &self,
        tokens: &Tokens,
        identity: Option<Identity>,
        peer: SocketAddr,
    ) -> Result<(Arc<dyn Caller>, Duration), LoginError> {
        if self.config.id_token.is_none() {
            let token = tokens.access.expose().to_owned();
            let caller = self.host.authenticate(peer, String::new(), token).await;
            let caller =
                caller.map_err(|reason| LoginError::Rejected(tokens.rejection(&reason)))?;
            return Ok((caller, tokens.refresh_after));
        }
        let identity = identity
            .ok_or_else(|| LoginError::Rejected("the provider sent no ID token".to_owned()))?;
        let now = self.host.clock().now();
        let left_ms = identity.expires_ms.unwrap_or_default().saturating_sub(now.wall.get());
        let left = Duration::from_millis(left_ms.max(0).unsigned_abs());
        let caller = self.host.admit(peer, identity, now.mono.plus(left));
        let after = tokens.refresh_after.min((left / 2).max(RETRY_INTERVAL));
        Ok((caller.map_err(LoginError::Rejected)?, after))
    }

    /// Entra ID chooses the audience by `scope` in every request. Other providers refuse a scope that they
    /// left out when they granted the others, so that refusal is retried without it.
    async fn request_tokens(&self, grant: &[(&str, &str)]) -> Result<Tokens, LoginError> {
        let (provider, scope) = (self.discover().await?, oidc::scope(&self.config));
        let mut fields = grant.to_vec();
        if !self.config.scopes.is_empty() {
            fields.push(("scope", &scope));
        }
        loop {
            let (status, body) = self.send(provider.token_request(&self.config, &fields)).await?;
            let refusal = serde_json::from_slice::<Refusal>(&body).ok();
            if refusal.as_ref().is_some_and(|refusal| refusal.error == "invalid_scope")
                && fields.pop_if(|(name, _)| *name == "scope").is_some()
            {
                continue;
            }
            if let Some(description) = refusal.and_then(|refusal| refusal.error_description) {
                self.log_refusal(&description, grant);
            }
            return Tokens::parse(status, &body);
        }
    }

    fn log_refusal(&self, description: &str, grant: &[(&str, &str)]) {
        let secrets =
            grant.iter().filter(|(name, _)| !["grant_type", "redirect_uri"].contains(name));
        let own = self.config.client_secret.as_ref().map(Secret::expose);
        let description = oidc::loggable(description, secrets.map(|(_, value)| *value).chain(own));
        tracing::warn!(?description, "the OpenID Connect provider refused a token request");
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
