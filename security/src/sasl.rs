//! The server side of SASL authentication: a state machine from client messages to an identity.
//!
//! ```text
//!   Exchange::begin(mechanism) ──step(message)──> Continue(response) ──> ... ──> Done(response, identity)
//!                                      └────────> SaslError: sent to the client, then the connection closes
//! ```
//!
//! Implements the mechanisms and their message order. It does not store credentials or frame messages.
//! Invariants: a failed or finished exchange accepts no more messages. No error reveals whether the user name
//! or the secret was wrong.

use std::collections::BTreeSet;
use std::fmt;

use subtle::ConstantTimeEq as _;

pub mod client;
pub mod oauth;
mod plain;
pub mod scram;

use oauth::TokenRules;
use scram::{ScramCredential, ScramHash};

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    Plain,
    Scram(ScramHash),
    OAuthBearer,
    /// Kerberos. It needs a system library, so the exchanges of this crate fail with it.
    Gssapi,
}

impl Mechanism {
    /// The mechanisms that this crate implements.
    pub const BUILT_IN: [Self; 4] = [
        Self::Plain,
        Self::Scram(ScramHash::Sha256),
        Self::Scram(ScramHash::Sha512),
        Self::OAuthBearer,
    ];

    /// The registered mechanism name, which Kafka's settings also use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(hash) => hash.mechanism(),
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::BUILT_IN.into_iter().chain([Self::Gssapi]).find(|mechanism| mechanism.name() == name)
    }

    /// The account that a client's first message names. `None` for a token, a ticket or a malformed message.
    #[must_use]
    pub fn login_name(self, first_message: &[u8]) -> Option<LoginName> {
        let text = std::str::from_utf8(first_message).ok()?;
        match self {
            Self::Plain => plain::login_name(text),
            Self::Scram(hash) => scram::login_name(hash, text),
            Self::OAuthBearer | Self::Gssapi => None,
        }
    }
}

/// The account as which a client tries to log in. It is unverified, so use it only to explain a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginName {
    User(String),
    DelegationToken(ScramHash, String),
}

/// The credential lookups that a SASL exchange needs.
pub trait CredentialStore {
    /// Whether this is the user's password.
    fn verify_password(&self, user: &str, password: &str) -> bool;

    fn scram_credential(&self, hash: ScramHash, user: &str) -> Option<ScramCredential>;

    /// The delegation token with this id (KIP-48).
    fn delegation_token(&self, hash: ScramHash, token_id: &str) -> Option<TokenCredential>;

    /// The validation rules for OAUTHBEARER tokens. If `None`, every token is rejected.
    fn oauth_rules(&self) -> Option<&TokenRules>;

    /// A secret that makes the SCRAM challenge for an unknown user repeatable but unpredictable.
    fn dummy_salt_key(&self) -> &[u8];
}

/// The parts of a delegation token that a SCRAM exchange needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenCredential {
    /// The user that the token authenticates as.
    pub owner: String,
    /// The last Unix millisecond in which the token is valid.
    pub expires_ms: i64,
    pub credential: ScramCredential,
}

/// The result of a successful authentication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub user: String,
    pub groups: BTreeSet<String>,
    /// When the credential expires, in Unix milliseconds. `None` means never.
    pub expires_ms: Option<i64>,
    /// Whether the client used a delegation token instead of the user's own credentials.
    pub is_delegated: bool,
}

impl Identity {
    pub fn without_expiry(user: impl Into<String>) -> Self {
        Self { user: user.into(), groups: BTreeSet::new(), expires_ms: None, is_delegated: false }
    }
}

/// The result of processing one client message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Continue(Vec<u8>),
    Done(Vec<u8>, Identity),
}

/// Why authentication failed. The message is sent to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    #[error("Authentication failed: Invalid username or password")]
    Credentials,
    #[error(
        "Authentication failed: Client requested an authorization id that is different from username"
    )]
    AuthorizationId,
    #[error(
        "Authentication failed during authentication due to invalid credentials with SASL mechanism {0}"
    )]
    Proof(&'static str),
    #[error("Authentication failed: {0}")]
    Malformed(&'static str),
    #[error("Authentication failed: the token was rejected ({0})")]
    Token(oauth::TokenError),
}

/// The server state of one client's authentication.
pub struct Exchange(State);

enum State {
    Plain,
    Scram(Box<scram::Server>),
    Token(oauth::Server),
    Finished,
}

impl fmt::Debug for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Exchange")
    }
}

impl Exchange {
    /// Starts an exchange. `nonce` must be printable, contain no comma and never be reused.
    #[must_use]
    pub fn begin(mechanism: Mechanism, nonce: String) -> Self {
        Self(match mechanism {
            Mechanism::Plain => State::Plain,
            Mechanism::Scram(hash) => State::Scram(Box::new(scram::Server::new(hash, nonce))),
            Mechanism::OAuthBearer => State::Token(oauth::Server::default()),
            Mechanism::Gssapi => State::Finished,
        })
    }

    /// Why the token was rejected, while the client has not acknowledged the error challenge.
    #[must_use]
    pub const fn pending_error(&self) -> Option<&SaslError> {
        match &self.0 {
            State::Token(server) => server.pending_error(),
            State::Plain | State::Scram(_) | State::Finished => None,
        }
    }

    /// Processes the client's next message. `now_ms` is Unix time.
    ///
    /// # Errors
    /// The credentials are invalid, or the message is malformed.
    pub fn step(
        &mut self,
        message: &[u8],
        accounts: &dyn CredentialStore,
        now_ms: i64,
    ) -> Result<Step, SaslError> {
        let (next, step) = match std::mem::replace(&mut self.0, State::Finished) {
            State::Plain => (State::Finished, plain::verify(message, accounts)?),
            State::Scram(mut server) => {
                let step = server.step(message, accounts, now_ms)?;
                (State::Scram(server), step)
            }
            State::Token(mut server) => {
                let step = server.step(message, accounts, now_ms)?;
                (State::Token(server), step)
            }
            State::Finished => {
                return Err(SaslError::Malformed("the SASL exchange has already ended"));
            }
        };
        if matches!(step, Step::Continue(_)) {
            self.0 = next;
        }
        Ok(step)
    }
}

/// Compares secrets in constant time, so that timing does not reveal where they differ.
#[must_use]
pub fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.ct_eq(b).into()
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// Fixed credentials for tests.
    #[derive(Debug, Default)]
    pub(crate) struct MockCredentials {
        pub(crate) passwords: Vec<(&'static str, &'static str)>,
        pub(crate) credentials: Vec<(ScramHash, &'static str, ScramCredential)>,
        pub(crate) delegated: Vec<(&'static str, TokenCredential)>,
        pub(crate) tokens: Option<TokenRules>,
    }

    impl CredentialStore for MockCredentials {
        fn verify_password(&self, user: &str, password: &str) -> bool {
            self.passwords.contains(&(user, password))
        }

        fn scram_credential(&self, hash: ScramHash, user: &str) -> Option<ScramCredential> {
            let found =
                self.credentials.iter().find(|(stored, name, _)| (*stored, *name) == (hash, user));
            found.map(|(_, _, credential)| credential.clone())
        }

        fn delegation_token(&self, _hash: ScramHash, token_id: &str) -> Option<TokenCredential> {
            let found = self.delegated.iter().find(|(id, _)| *id == token_id);
            found.map(|(_, token)| token.clone())
        }

        fn oauth_rules(&self) -> Option<&TokenRules> {
            self.tokens.as_ref()
        }

        fn dummy_salt_key(&self) -> &[u8] {
            b"secret"
        }
    }
}
