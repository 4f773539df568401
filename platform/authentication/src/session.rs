//! The authenticated identity of a connection: its principal, expiry and re-authentication (KIP-368).
//!
//! It does not authorize requests.
//! Invariants: the user does not change while the connection is open, but its groups can. The response to a
//! failed re-authentication is the last on the connection.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_platform::clock::Clock;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use ottla_security::Principal;
use ottla_security::sasl::Mechanism;
use parking_lot::Mutex;

use crate::sasl::SaslServer;
use crate::sasl::failed_login::printable;
use crate::sasl::negotiation::{Negotiation, SaslIdentity};

/// One connection's identity.
#[derive(Debug)]
pub struct AuthSession {
    /// As of the first authentication.
    principal: Arc<Principal>,
    /// Set if the client authenticated with SASL.
    sasl: Option<SaslSession>,
    /// Without SASL: whether the client is authenticated well enough to manage delegation tokens.
    may_delegate: bool,
}

#[derive(Debug)]
struct SaslSession {
    state: Mutex<State>,
    /// Why re-authentication failed.
    failure: OnceLock<String>,
}

#[derive(Debug)]
struct State {
    identity: SaslIdentity,
    reauth: Option<Negotiation>,
}

impl AuthSession {
    /// A session for an anonymous client, or one identified by its certificate.
    #[must_use]
    pub fn new(principal: Principal) -> Self {
        let may_delegate = principal != Principal::anonymous();
        Self::forwarded(principal, may_delegate)
    }

    /// A session for a client whose request another broker forwarded. That broker supplies
    /// [`Self::may_delegate`].
    #[must_use]
    pub fn forwarded(principal: Principal, may_delegate: bool) -> Self {
        Self { principal: Arc::new(principal), sasl: None, may_delegate }
    }

    #[must_use]
    pub fn anonymous() -> Self {
        Self::new(Principal::anonymous())
    }

    /// A session for a console user whose ID token the console has validated. No connection has one.
    #[must_use]
    pub fn from_id_token(principal: Principal, expires: MonoTime) -> Self {
        let identity = SaslIdentity {
            principal: Arc::new(principal),
            mechanism: Mechanism::OAuthBearer,
            expires: Some(expires),
            is_delegated: false,
        };
        Self { may_delegate: false, ..Self::sasl(identity) }
    }

    pub(crate) fn sasl(identity: SaslIdentity) -> Self {
        let principal = Arc::clone(&identity.principal);
        let state = Mutex::new(State { identity, reauth: None });
        let sasl = Some(SaslSession { state, failure: OnceLock::new() });
        Self { principal, sasl, may_delegate: true }
    }

    /// The principal, with the groups of the latest authentication.
    #[must_use]
    pub fn principal(&self) -> Arc<Principal> {
        match &self.sasl {
            Some(sasl) => Arc::clone(&sasl.state.lock().identity.principal),
            None => Arc::clone(&self.principal),
        }
    }

    #[must_use]
    pub fn user_name(&self) -> &str {
        &self.principal.name
    }

    /// The name of the SASL mechanism, if the client authenticated with one.
    #[must_use]
    pub fn mechanism(&self) -> Option<&'static str> {
        Some(self.sasl.as_ref()?.state.lock().identity.mechanism.name())
    }

    /// Whether the client authenticated with a delegation token.
    #[must_use]
    pub fn is_delegated(&self) -> bool {
        self.sasl.as_ref().is_some_and(|sasl| sasl.state.lock().identity.is_delegated)
    }

    /// Whether the client may create, describe or change delegation tokens (KIP-48). Anonymous clients and
    /// clients that authenticated with such a token may not.
    #[must_use]
    pub fn may_delegate(&self) -> bool {
        self.may_delegate && !self.is_delegated()
    }

    /// Whether the session has expired. An expired session may only re-authenticate.
    #[must_use]
    pub fn is_expired(&self, now: MonoTime) -> bool {
        let expires = self.sasl.as_ref().and_then(|sasl| sasl.state.lock().identity.expires);
        expires.is_some_and(|end| now >= end)
    }

    /// The reason to close the connection once its pending responses are sent, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        self.sasl.as_ref()?.failure.get().map(String::as_str)
    }

    /// The failed re-authentication to log once the connection has closed. Unlike [`Self::failure`], this
    /// includes a rejected OAuth token whose error challenge the client never acknowledged.
    #[must_use]
    pub fn failure_at_close(&self) -> Option<String> {
        let sasl = self.sasl.as_ref()?;
        let rejection = sasl.state.lock().reauth.as_ref().and_then(Negotiation::token_rejection);
        sasl.failure.get().cloned().or(rejection)
    }

    /// Handles SaslHandshake on an authenticated connection. `rules` are the listener's current ones: the
    /// session keeps none, so that a user who was removed cannot re-authenticate.
    pub(crate) fn handshake(
        &self,
        mechanism: &str,
        rules: Option<Arc<SaslServer>>,
    ) -> SaslHandshakeResponse {
        let response = SaslHandshakeResponse::default();
        let (Some(sasl), Some(rules)) = (&self.sasl, rules) else {
            return response.with_error_code(ErrorCode::IllegalSaslState.code());
        };
        let mut state = sasl.state.lock();
        // A session that never expires cannot re-authenticate (KIP-368).
        if state.identity.expires.is_none() {
            return response.with_error_code(ErrorCode::IllegalSaslState.code());
        }
        // A client that restarts an unfinished exchange has already learned something, and could keep
        // guessing.
        if let Some(reauth) = &state.reauth {
            let error = "SaslHandshake received during an unfinished SASL exchange";
            sasl.fail(reauth.log_reason(error));
            return response.with_error_code(ErrorCode::IllegalSaslState.code());
        }
        let response = response.with_mechanisms(rules.mechanism_names());
        let mut reauth = Negotiation::new(rules, Some(state.identity.clone()));
        if !reauth.begin(mechanism) {
            sasl.fail(format!("Unsupported SASL mechanism {}", printable(mechanism)));
            return response.with_error_code(ErrorCode::UnsupportedSaslMechanism.code());
        }
        state.reauth = Some(reauth);
        response
    }

    /// Handles SaslAuthenticate on an authenticated connection.
    ///
    /// # Errors
    /// Re-authentication failed. The error is the response to send before closing the connection, if any.
    pub async fn authenticate(
        &self,
        message: &Bytes,
        clock: &Clock,
    ) -> Result<SaslAuthenticateResponse, Option<SaslAuthenticateResponse>> {
        let response = SaslAuthenticateResponse::default();
        let text = |text: String| Some(StrBytes::from_string(text));
        let reauth = self.sasl.as_ref().and_then(|sasl| sasl.state.lock().reauth.take());
        let (Some(sasl), Some(mut reauth)) = (&self.sasl, reauth) else {
            let message = "SaslAuthenticate request received after successful authentication";
            return Ok(response
                .with_error_code(ErrorCode::IllegalSaslState.code())
                .with_error_message(text(message.to_owned())));
        };
        match reauth.step(message, clock).await {
            Ok(reply) => {
                let mut state = sasl.state.lock();
                match reply.identity {
                    Some(identity) => state.identity = identity,
                    None => state.reauth = Some(reauth),
                }
                Ok(response
                    .with_auth_bytes(reply.bytes)
                    .with_session_lifetime_ms(reply.lifetime_ms))
            }
            Err(reason) => {
                sasl.fail(reauth.log_reason(&reason));
                let response = response
                    .with_error_code(ErrorCode::SaslAuthenticationFailed.code())
                    .with_error_message(text(reason));
                Err((!reauth.is_retriable()).then_some(response))
            }
        }
    }
}

impl SaslSession {
    fn fail(&self, reason: String) {
        // Only the first failure matters, because it closes the connection.
        let _first = self.failure.set(reason);
    }
}
