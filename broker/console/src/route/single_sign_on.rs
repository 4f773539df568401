//! The two routes of single sign-on, and their cookies. `sso` has the protocol.
//!
//! The provider redirects to the page, which passes the parameters on. So both routes are same-origin POSTs,
//! like all others.

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::{Console, HttpPeer, HttpResponse, json_response};
use crate::error::ConsoleError;
use crate::host::LoginMode;
use crate::origin::RequestOrigin;
use crate::sessions::random_secret;
use crate::sso::{Callback, LoginError, PendingLogin, SingleSignOn};

#[derive(Deserialize)]
pub(super) struct StartArgs {
    /// The page's URL.
    return_to: String,
}

impl Console {
    /// Responds with the provider's URL, which the page then opens.
    pub(super) async fn start_sso(
        &self,
        origin: &RequestOrigin<'_>,
        cookies: &str,
        args: StartArgs,
    ) -> Result<HttpResponse, ConsoleError> {
        let (sso, root) = self.sso_for(origin)?;
        let secret = random_secret().ok_or_else(|| refused("cannot generate a secret"))?;
        let login = PendingLogin::new(secret, &args.return_to, &root).map_err(refused)?;
        let url = sso.authorization_url(&login).await.map_err(to_console_error)?;
        let mut response = json_response(StatusCode::OK, &json!({ "url": url }));
        for cookie in login.store(cookies) {
            self.set_cookie(&mut response, origin, &cookie);
        }
        Ok(response)
    }

    /// Starts the session. Even a failure responds with the page to show, so that a retry keeps it.
    pub(super) async fn finish_sso(
        &self,
        (origin, client): (&RequestOrigin<'_>, HttpPeer),
        cookies: &str,
        callback: Callback,
    ) -> Result<HttpResponse, ConsoleError> {
        let (sso, root) = self.sso_for(origin)?;
        let address = client.peer.ip();
        let attempt = self.delay.wait(self.host.clock(), address, "").await;
        let failed = |error: ConsoleError| {
            tracing::warn!(%address, reason = %error.message, "console sign-in failed");
            error
        };
        let login = PendingLogin::find(cookies, &callback.state, &root).ok_or_else(|| {
            failed(refused("this browser has no pending sign-in with this state: sign in again"))
        })?;
        let mut response = match Box::pin(sso.finish(&login, &callback, client.peer)).await {
            Ok((caller, refresh)) => {
                self.delay.succeeded(attempt);
                self.sessions.end(cookies);
                self.begin_session(origin, caller, refresh, &json!({ "page": login.fragment() }))?
            }
            Err(error) => {
                let error = failed(to_console_error(error));
                let mut body = error.json();
                body["error"]["page"] = login.fragment().into();
                json_response(error.status, &body)
            }
        };
        self.set_cookie(&mut response, origin, &login.remove());
        Ok(response)
    }

    /// Single sign-on if this request may use it, and the URL below which the console is.
    fn sso_for(&self, origin: &RequestOrigin<'_>) -> Result<(&SingleSignOn, String), ConsoleError> {
        let sso = self.sso.as_deref().filter(|_| self.host.login_mode() == LoginMode::Users);
        let sso = sso.ok_or_else(|| refused("this console has no single sign-on"))?;
        let url = self.host.settings().url;
        if !origin.is_confidential(url.as_deref()) {
            return Err(refused(
                "single sign-on needs https: enable TLS on the HTTP port, or set ottla.console.url \
                 to the https address of the proxy",
            ));
        }
        let scheme = if origin.is_tls { "https" } else { "http" };
        Ok((sso, url.unwrap_or_else(|| format!("{scheme}://{}", origin.host.unwrap_or_default()))))
    }
}

fn refused(message: impl Into<String>) -> ConsoleError {
    ConsoleError::new(StatusCode::FORBIDDEN, "REFUSED", message)
}

fn to_console_error(error: LoginError) -> ConsoleError {
    match error {
        LoginError::Rejected(message) => refused(message),
        error @ LoginError::Unavailable(_) => ConsoleError::unavailable(error.to_string()),
    }
}
