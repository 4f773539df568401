//! The client side of SASL, used by the command-line tools and by brokers.
//!
//! Builds the PLAIN, SCRAM and OAUTHBEARER messages but does not send them.
//! Invariant: a SCRAM exchange succeeds only after the server's signature is verified.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::scram::{ITERATIONS_MAX, ScramHash};
use super::{Mechanism, constant_time_eq};

/// A client's credentials: a user name and password, or a token.
#[derive(Clone)]
pub struct Login {
    pub mechanism: Mechanism,
    /// Empty for OAUTHBEARER, where the token names the user.
    pub user: String,
    pub secret: String,
    /// For SCRAM: `user` is a delegation token's id, and `secret` is its base64 HMAC (KIP-48).
    pub is_delegated: bool,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Why the server's response failed the exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    #[error("the server's SCRAM message is malformed")]
    Malformed,
    #[error("the server requests {0} SCRAM iterations, which exceeds the maximum")]
    Iterations(u32),
    #[error(
        "the server's SCRAM signature is invalid: it does not know the password and may be an \
         impostor"
    )]
    Server,
    #[error("the token was rejected")]
    Token,
}

/// The client state of an exchange in progress.
pub struct LoginExchange(State);

enum State {
    /// The client has sent everything. The server only has to accept or reject it.
    AwaitingResult,
    Scram {
        hash: ScramHash,
        password: String,
        bare: String,
        nonce: String,
    },
    /// The signature expected in the server's final message.
    AwaitingSignature(Vec<u8>),
}

impl fmt::Debug for LoginExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginExchange")
    }
}

impl LoginExchange {
    /// Starts an exchange and returns the first message. `nonce` must be printable, contain no comma and
    /// never be reused.
    #[must_use]
    pub fn begin(login: &Login, nonce: String) -> (Self, Vec<u8>) {
        let Login { mechanism, user, secret, is_delegated } = login;
        match mechanism {
            Mechanism::Plain => {
                (Self(State::AwaitingResult), format!("\0{user}\0{secret}").into_bytes())
            }
            Mechanism::Gssapi => (Self(State::AwaitingResult), Vec::new()),
            Mechanism::OAuthBearer => {
                let message = format!("n,,\x01auth=Bearer {secret}\x01\x01");
                (Self(State::AwaitingResult), message.into_bytes())
            }
            Mechanism::Scram(hash) => {
                let user = user.replace('=', "=3D").replace(',', "=2C");
                let extension = if *is_delegated { ",tokenauth=true" } else { "" };
                let bare = format!("n={user},r={nonce}{extension}");
                let message = format!("n,,{bare}").into_bytes();
                let (hash, password) = (*hash, secret.clone());
                (Self(State::Scram { hash, password, bare, nonce }), message)
            }
        }
    }

    /// Processes the server's response and returns the next message, if any.
    ///
    /// # Errors
    /// The response is malformed, fails verification, or rejects the token.
    pub fn step(&mut self, response: &[u8]) -> Result<Option<Vec<u8>>, ClientError> {
        match std::mem::replace(&mut self.0, State::AwaitingResult) {
            // A non-empty response is the reason why the token was rejected.
            State::AwaitingResult if response.is_empty() => Ok(None),
            State::AwaitingResult => Err(ClientError::Token),
            State::Scram { hash, password, bare, nonce } => {
                let (message, expected) =
                    client_final_message(hash, &password, (&bare, &nonce), response)?;
                self.0 = State::AwaitingSignature(expected);
                Ok(Some(message))
            }
            State::AwaitingSignature(expected) => {
                let text = std::str::from_utf8(response).map_err(|_| ClientError::Malformed)?;
                let proof = text.strip_prefix("v=").and_then(|proof| BASE64.decode(proof).ok());
                let proof = proof.ok_or(ClientError::Malformed)?;
                constant_time_eq(&proof, &expected).then_some(None).ok_or(ClientError::Server)
            }
        }
    }
}

/// Returns the client's final SCRAM message and the expected server signature.
fn client_final_message(
    hash: ScramHash,
    password: &str,
    (bare, nonce): (&str, &str),
    server_first: &[u8],
) -> Result<(Vec<u8>, Vec<u8>), ClientError> {
    let server_first = std::str::from_utf8(server_first).map_err(|_| ClientError::Malformed)?;
    let read = || {
        let mut fields = server_first.split(',');
        let full_nonce = fields.next()?.strip_prefix("r=")?;
        let salt = BASE64.decode(fields.next()?.strip_prefix("s=")?).ok()?;
        let iterations: NonZeroU32 = fields.next()?.strip_prefix("i=")?.parse().ok()?;
        full_nonce.starts_with(nonce).then_some((full_nonce, salt, iterations))
    };
    let (full_nonce, salt, iterations) = read().ok_or(ClientError::Malformed)?;
    if iterations.get() > ITERATIONS_MAX.unsigned_abs() {
        return Err(ClientError::Iterations(iterations.get()));
    }
    let salted = hash.salted_password(password, &salt, iterations);
    let without_proof = format!("c=biws,r={full_nonce}");
    let auth_message = format!("{bare},{server_first},{without_proof}");
    let (proof, signature) = hash.proof(&salted, auth_message.as_bytes());
    Ok((format!("{without_proof},p={}", BASE64.encode(proof)).into_bytes(), signature))
}

#[cfg(test)]
mod tests {
    use super::super::scram::ScramCredential;
    use super::super::testing::MockCredentials;
    use super::super::{Exchange, Identity, SaslError, Step, TokenCredential};
    use super::*;

    fn accounts(hash: ScramHash, password: &str) -> MockCredentials {
        let salted = hash.salted_password(password, b"salt", NonZeroU32::new(4096).unwrap());
        let credential =
            ScramCredential::from_salted_password(hash, &salted, b"salt".to_vec(), 4096);
        MockCredentials {
            passwords: vec![("a=,b", "geheim")],
            credentials: vec![(hash, "a=,b", credential)],
            ..MockCredentials::default()
        }
    }

    /// Runs client and server until the exchange succeeds or fails.
    fn run_exchange(mechanism: Mechanism, accounts: &MockCredentials) -> Result<String, String> {
        let (user, secret) = ("a=,b".to_owned(), "geheim".to_owned());
        let login = Login { mechanism, user, secret, is_delegated: false };
        let (mut client, mut message) = LoginExchange::begin(&login, "abc".to_owned());
        let mut server = Exchange::begin(mechanism, "def".to_owned());
        loop {
            match server.step(&message, accounts, 0).map_err(|error| error.to_string())? {
                Step::Continue(response) => {
                    let next = client.step(&response).map_err(|error| error.to_string())?;
                    message = next.ok_or("the client sent no message")?;
                }
                Step::Done(response, identity) => {
                    let next = client.step(&response).map_err(|error| error.to_string())?;
                    assert_eq!(next, None);
                    return Ok(identity.user);
                }
            }
        }
    }

    #[test]
    fn client_and_server_interoperate() {
        for hash in ScramHash::ALL {
            let right = accounts(hash, "geheim");
            for mechanism in [Mechanism::Plain, Mechanism::Scram(hash)] {
                assert_eq!(run_exchange(mechanism, &right), Ok("a=,b".to_owned()));
            }
            assert!(run_exchange(Mechanism::Scram(hash), &accounts(hash, "falsch")).is_err());
        }
    }

    #[test]
    fn a_delegation_token_authenticates_its_owner_until_it_expires() {
        let hash = ScramHash::Sha512;
        let mut accounts = accounts(hash, "geheim");
        let (_, _, credential) = accounts.credentials.remove(0);
        let token = TokenCredential { owner: "ann".to_owned(), expires_ms: 1_000, credential };
        accounts.delegated = vec![("id", token)];
        let enter = |is_delegated: bool, now_ms: i64| {
            let mechanism = Mechanism::Scram(hash);
            let (user, secret) = ("id".to_owned(), "geheim".to_owned());
            let login = Login { mechanism, user, secret, is_delegated };
            let (mut client, first) = LoginExchange::begin(&login, "abc".to_owned());
            let mut server = Exchange::begin(mechanism, "def".to_owned());
            let Step::Continue(response) = server.step(&first, &accounts, now_ms)? else {
                panic!("expected a challenge");
            };
            let last = client.step(&response).unwrap().unwrap();
            match server.step(&last, &accounts, now_ms)? {
                Step::Done(_, identity) => Ok(identity),
                Step::Continue(_) => panic!("expected the exchange to end"),
            }
        };
        let ann = Identity {
            expires_ms: Some(1_000),
            is_delegated: true,
            ..Identity::without_expiry("ann")
        };
        assert_eq!(enter(true, 1_000), Ok(ann));
        let refused = Err(SaslError::Proof("SCRAM-SHA-512"));
        assert_eq!(enter(true, 1_001), refused, "the token has expired");
        assert_eq!(enter(false, 0), refused, "a token id is not a user name");
    }

    #[test]
    fn a_server_that_does_not_know_the_password_is_rejected() {
        let (mechanism, secret) = (Mechanism::Scram(ScramHash::Sha256), "geheim".to_owned());
        let login = Login { mechanism, user: "ann".to_owned(), secret, is_delegated: false };
        let begin = || LoginExchange::begin(&login, "abc".to_owned()).0;
        let mut client = begin();
        assert!(client.step(b"r=abcdef,s=c2FsdA==,i=4096").unwrap().is_some());
        assert_eq!(client.step(b"v=AAAA"), Err(ClientError::Server));
        assert_eq!(begin().step(b"r=xyz,s=c2FsdA==,i=4096"), Err(ClientError::Malformed));
        let many = begin().step(b"r=abcdef,s=c2FsdA==,i=99999999");
        assert_eq!(many, Err(ClientError::Iterations(99_999_999)));
        assert!(!format!("{login:?}").contains("geheim"));
    }
}
