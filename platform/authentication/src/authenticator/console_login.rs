//! Authenticates a web console user, who has no Kafka connection.
//!
//! The browser has no SASL client, so this module runs the client side of the exchange. It adds no rules: the
//! listener's mechanisms check the messages as if a client had sent them.
//! Invariant: a failed login is delayed, as on the listener.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::security::ListenerSecurity;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::{Login, LoginExchange};

use super::{AuthError, Authenticator};
use crate::sasl::negotiation::{Negotiation, SaslIdentity, nonce};
use crate::sasl::{SaslServer, failed_login};
use crate::session::AuthSession;

/// More steps than any mechanism needs.
const STEPS_MAX: usize = 4;

impl Authenticator {
    /// Authenticates a user name and password. If the name is empty, the secret is an OAuth token.
    ///
    /// # Errors
    /// No mechanism of the listener accepts the credentials.
    pub async fn authenticate_user(
        &self,
        security: &ListenerSecurity,
        failure_delay: Duration,
        (name, secret): (String, String),
    ) -> Result<Arc<AuthSession>, AuthError> {
        let rules = security.sasl.as_ref().and_then(|sasl| self.rules(sasl));
        let rules = rules.ok_or_else(|| AuthError::Sasl("the listener has no users".to_owned()))?;
        let mut rejection = None;
        for mechanism in Mechanism::BUILT_IN {
            if name.is_empty() != (mechanism == Mechanism::OAuthBearer) {
                continue;
            }
            let login = Login {
                mechanism,
                user: name.clone(),
                secret: secret.clone(),
                is_delegated: false,
            };
            match self.run_exchange(&rules, &login).await {
                Ok(identity) => return Ok(Arc::new(AuthSession::sasl(identity))),
                Err(reason) => rejection = reason,
            }
        }
        self.count_failure();
        let clock = &self.host_env.clock;
        clock.sleep_until(clock.now().mono.plus(failure_delay)).await;
        // A Kafka client is told why its token was rejected too. A password's reason could reveal users.
        let reason = match &rejection {
            _ if !name.is_empty() => "wrong name or password",
            Some(reason) => reason.strip_prefix("Authentication failed: ").unwrap_or(reason),
            None => "the token was rejected",
        };
        Err(AuthError::Sasl(reason.to_owned()))
    }

    /// The account of a failed login; `None` for a token. It reveals which users exist, so it is only for
    /// logs.
    pub fn describe_account(&self, security: &ListenerSecurity, name: &str) -> Option<String> {
        let rules = self.rules(security.sasl.as_ref()?)?;
        (!name.is_empty()).then(|| failed_login::describe_account(&rules, name))
    }

    /// Changes with the user's password; `None` for an unknown user. It must not leave the broker.
    pub fn credential_fingerprint(
        &self,
        security: &ListenerSecurity,
        name: &str,
    ) -> Option<Vec<u8>> {
        self.rules(security.sasl.as_ref()?)?.credential_fingerprint(name)
    }

    /// Runs both sides of one SASL exchange. The error is the server's reason, if it has one.
    async fn run_exchange(
        &self,
        rules: &Arc<SaslServer>,
        login: &Login,
    ) -> Result<SaslIdentity, Option<String>> {
        let mut negotiation = Negotiation::new(Arc::clone(rules), None);
        if !negotiation.begin(login.mechanism.name()) {
            return Err(None);
        }
        let (mut exchange, mut message) = LoginExchange::begin(login, nonce().ok_or(None)?);
        for _ in 0..STEPS_MAX {
            let reply = negotiation.step(&message, &self.host_env.clock).await.map_err(Some)?;
            if let Some(identity) = reply.identity {
                return Ok(identity);
            }
            let next = exchange.step(&reply.bytes).ok().flatten();
            message = next.ok_or_else(|| negotiation.token_rejection())?;
        }
        Err(None)
    }
}
