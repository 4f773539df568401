//! SASL/SCRAM (RFC 5802, RFC 7677): password authentication that neither sends nor stores the password.
//!
//! Defines the credentials and the server's two responses. With `tokenauth=true` a client names a delegation
//! token instead of a user, and proves the token's secret (KIP-48).
//! Invariants: the final nonce equals the client nonce followed by the server nonce. An unknown user gets a
//! normal challenge and fails at the same step as a wrong password.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::{digest, hmac, pbkdf2};

use super::{
    CredentialStore, Identity, LoginName, SaslError, Step, TokenCredential, constant_time_eq,
};

/// Kafka's bounds. More iterations slow down password guessing, but also every connecting client.
pub const ITERATIONS_MIN: i32 = 4096;
pub const ITERATIONS_MAX: i32 = 16_384;
/// The length of every salt generated here. Different lengths would reveal a credential's origin, or that the
/// user does not exist.
pub const SALT_LEN: usize = 24;

/// The hash function of a SCRAM mechanism. The ids are the wire values (`ScramMechanism`).
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum ScramHash {
    Sha256,
    Sha512,
}

impl ScramHash {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    #[must_use]
    pub const fn id(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    #[must_use]
    pub fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.id() == id)
    }

    #[must_use]
    pub const fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn digest(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        }
    }

    fn hmac(self, key: &[u8], message: &[u8]) -> hmac::Tag {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message)
    }

    fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    /// Computes the client proof and the server signature.
    #[must_use]
    pub fn proof(self, salted: &[u8], message: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let client_key = self.hmac(salted, b"Client Key");
        let stored_key = digest::digest(self.digest(), client_key.as_ref());
        let signature = self.hmac(stored_key.as_ref(), message);
        let proof = client_key.as_ref().iter().zip(signature.as_ref());
        let server_key = self.hmac(salted, b"Server Key");
        let response = self.hmac(server_key.as_ref(), message);
        (proof.map(|(key, sign)| key ^ sign).collect(), response.as_ref().to_vec())
    }

    /// Computes `SaltedPassword` with PBKDF2. Clients send this value to set a password.
    #[must_use]
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: NonZeroU32) -> Vec<u8> {
        let mut salted = vec![0; self.digest().output_len()];
        pbkdf2::derive(self.pbkdf2(), iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

/// The values that the server stores instead of a password.
#[derive(Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScramCredential {
    #[serde(with = "base64_text")]
    pub salt: Vec<u8>,
    #[serde(with = "base64_text")]
    pub stored_key: Vec<u8>,
    #[serde(with = "base64_text")]
    pub server_key: Vec<u8>,
    pub iterations: i32,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScramCredential([hidden])")
    }
}

impl ScramCredential {
    #[must_use]
    pub fn from_salted_password(
        hash: ScramHash,
        salted: &[u8],
        salt: Vec<u8>,
        iterations: i32,
    ) -> Self {
        let client_key = hash.hmac(salted, b"Client Key");
        Self {
            salt,
            stored_key: digest::digest(hash.digest(), client_key.as_ref()).as_ref().to_vec(),
            server_key: hash.hmac(salted, b"Server Key").as_ref().to_vec(),
            iterations,
        }
    }

    /// A dummy credential for an unknown user. It is deterministic and matches no password.
    fn dummy(hash: ScramHash, user: &str, secret: &[u8]) -> Self {
        let salt = hash.hmac(secret, user.as_bytes()).as_ref()[..SALT_LEN].to_vec();
        let key = vec![0; hash.digest().output_len()];
        Self { salt, stored_key: key.clone(), server_key: key, iterations: ITERATIONS_MIN }
    }
}

/// Serializes bytes as a base64 string.
mod base64_text {
    use base64::Engine as _;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    use super::BASE64;

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        // The error omits the text, which may be part of a credential.
        let text = String::deserialize(from)?;
        BASE64.decode(text).map_err(|_| D::Error::custom("not base64"))
    }
}

/// The server's side of one exchange.
pub(super) struct Server {
    hash: ScramHash,
    nonce: String,
    challenge: Option<Challenge>,
}

/// The state between the server's challenge and the client's proof.
struct Challenge {
    /// The identity that a valid proof establishes. `None` for an unknown user.
    identity: Option<Identity>,
    credential: ScramCredential,
    nonce: String,
    /// The client's and the server's first messages, which the proof covers.
    messages: String,
}

impl Server {
    pub(super) fn new(hash: ScramHash, nonce: String) -> Self {
        Self { hash, nonce, challenge: None }
    }

    pub(super) fn step(
        &mut self,
        message: &[u8],
        accounts: &dyn CredentialStore,
        now_ms: i64,
    ) -> Result<Step, SaslError> {
        let text = std::str::from_utf8(message)
            .map_err(|_| SaslError::Malformed("the SCRAM message is not UTF-8"))?;
        match self.challenge.take() {
            None => self.handle_client_first(text, accounts, now_ms),
            Some(challenge) => self.handle_client_final(text, &challenge),
        }
    }

    fn handle_client_first(
        &mut self,
        text: &str,
        accounts: &dyn CredentialStore,
        now_ms: i64,
    ) -> Result<Step, SaslError> {
        const MALFORMED: SaslError =
            SaslError::Malformed("Invalid SCRAM client first message format");
        let rest = text.strip_prefix("n,").ok_or(MALFORMED)?;
        let (authorization, bare) = rest.split_once(',').ok_or(MALFORMED)?;
        let mut fields = bare.split(',');
        let (name, client_nonce) = (fields.next(), fields.next());
        let user =
            name.and_then(|name| name.strip_prefix("n=")).and_then(unescape).ok_or(MALFORMED)?;
        let client_nonce =
            client_nonce.and_then(|nonce| nonce.strip_prefix("r=")).ok_or(MALFORMED)?;
        if user.is_empty() || client_nonce.is_empty() {
            return Err(MALFORMED);
        }
        let is_token = fields.any(is_token_extension);
        if !authorization.is_empty() {
            let authorization =
                authorization.strip_prefix("a=").and_then(unescape).ok_or(MALFORMED)?;
            if authorization != user {
                return Err(SaslError::AuthorizationId);
            }
        }
        let known = if is_token {
            let token = accounts.delegation_token(self.hash, &user);
            token.filter(|token| token.expires_ms >= now_ms).map(TokenCredential::into_parts)
        } else {
            let credential = accounts.scram_credential(self.hash, &user);
            credential.map(|credential| (Identity::without_expiry(user.as_str()), credential))
        };
        let (identity, credential) = match known {
            Some((identity, credential)) => (Some(identity), credential),
            None => (None, ScramCredential::dummy(self.hash, &user, accounts.dummy_salt_key())),
        };
        let nonce = format!("{client_nonce}{}", self.nonce);
        let salt = BASE64.encode(&credential.salt);
        let response = format!("r={nonce},s={salt},i={}", credential.iterations);
        let messages = format!("{bare},{response}");
        self.challenge = Some(Challenge { identity, credential, nonce, messages });
        Ok(Step::Continue(response.into_bytes()))
    }

    /// Recognizes old librdkafka, which sends its own nonce again before the combined one.
    fn nonce_error(&self, received: &str, expected: &str) -> SaslError {
        let client_nonce = expected.strip_suffix(self.nonce.as_str()).unwrap_or_default();
        if received.strip_prefix(client_nonce) == Some(expected) {
            return SaslError::Malformed(
                "Invalid client nonce in the final client message: the client sent its nonce \
                 twice, as librdkafka before 2.6.1 does; upgrade librdkafka, or use PLAIN over TLS",
            );
        }
        SaslError::Malformed("Invalid client nonce in the final client message")
    }

    fn handle_client_final(&self, text: &str, challenge: &Challenge) -> Result<Step, SaslError> {
        const MALFORMED: SaslError =
            SaslError::Malformed("Invalid SCRAM client final message format");
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(MALFORMED)?;
        let proof = BASE64.decode(proof).map_err(|_| MALFORMED)?;
        let mut fields = without_proof.split(',');
        let (binding, nonce) = (fields.next(), fields.next());
        // This field repeats the first message's GS2 header, which must specify no channel binding.
        let binding = binding.and_then(|binding| binding.strip_prefix("c=")).ok_or(MALFORMED)?;
        let binding = BASE64.decode(binding).map_err(|_| MALFORMED)?;
        if !binding.starts_with(b"n,") {
            return Err(MALFORMED);
        }
        let nonce = nonce.and_then(|nonce| nonce.strip_prefix("r=")).unwrap_or_default();
        if nonce != challenge.nonce {
            return Err(self.nonce_error(nonce, &challenge.nonce));
        }
        let message = format!("{},{without_proof}", challenge.messages);
        let rejected = SaslError::Proof(self.hash.mechanism());
        let credential = &challenge.credential;
        let signature = self.hash.hmac(&credential.stored_key, message.as_bytes());
        if proof.len() != signature.as_ref().len() {
            return Err(rejected);
        }
        let client_key: Vec<u8> =
            proof.iter().zip(signature.as_ref()).map(|(proof, sign)| proof ^ sign).collect();
        let stored_key = digest::digest(self.hash.digest(), &client_key);
        let is_valid = constant_time_eq(stored_key.as_ref(), &credential.stored_key);
        let identity = challenge.identity.as_ref().filter(|_| is_valid).ok_or(rejected)?;
        let signature = self.hash.hmac(&credential.server_key, message.as_bytes());
        let response = format!("v={}", BASE64.encode(signature.as_ref()));
        Ok(Step::Done(response.into_bytes(), identity.clone()))
    }
}

impl TokenCredential {
    /// Returns the owner's identity, which expires with the token, and the credential.
    fn into_parts(self) -> (Identity, ScramCredential) {
        let Self { owner, expires_ms, credential } = self;
        (
            Identity {
                expires_ms: Some(expires_ms),
                is_delegated: true,
                ..Identity::without_expiry(owner)
            },
            credential,
        )
    }
}

pub(super) fn login_name(hash: ScramHash, client_first: &str) -> Option<LoginName> {
    // The name follows the two fields of the GS2 header.
    let mut fields = client_first.split(',');
    let name = unescape(fields.nth(2)?.strip_prefix("n=")?)?;
    let is_token = fields.any(is_token_extension);
    Some(if is_token { LoginName::DelegationToken(hash, name) } else { LoginName::User(name) })
}

fn is_token_extension(field: &str) -> bool {
    field.strip_prefix("tokenauth=").is_some_and(|is| is.eq_ignore_ascii_case("true"))
}

/// Decodes a SCRAM name, in which `=2C` is a comma and `=3D` an equals sign.
fn unescape(name: &str) -> Option<String> {
    let mut text = String::with_capacity(name.len());
    let mut parts = name.split('=');
    text.push_str(parts.next()?);
    for part in parts {
        let (c, rest) = match part.get(..2)? {
            "2C" => (',', &part[2..]),
            "3D" => ('=', &part[2..]),
            _ => return None,
        };
        text.push(c);
        text.push_str(rest);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::super::testing::MockCredentials;
    use super::super::{Exchange, Mechanism};
    use super::*;

    fn credential(hash: ScramHash, password: &str, salt: &str) -> ScramCredential {
        let salt = BASE64.decode(salt).unwrap();
        let salted = hash.salted_password(password, &salt, NonZeroU32::new(4096).unwrap());
        ScramCredential::from_salted_password(hash, &salted, salt, 4096)
    }

    /// The exchange of RFC 7677, section 3.
    fn rfc_7677() -> (MockCredentials, Exchange) {
        let hash = ScramHash::Sha256;
        let pencil = credential(hash, "pencil", "W22ZaJ0SNY7soEsUEjb6gQ==");
        let accounts = MockCredentials {
            credentials: vec![(hash, "user", pencil)],
            ..MockCredentials::default()
        };
        let nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".to_owned();
        (accounts, Exchange::begin(Mechanism::Scram(hash), nonce))
    }

    const FIRST: &[u8] = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
        p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    #[test]
    fn the_example_of_the_rfc() {
        let (accounts, mut exchange) = rfc_7677();
        let mut step = |message: &[u8]| exchange.step(message, &accounts, 0);
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
            s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        assert_eq!(step(FIRST), Ok(Step::Continue(challenge.as_bytes().to_vec())));
        let proven = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_vec();
        assert_eq!(step(LAST.as_bytes()), Ok(Step::Done(proven, Identity::without_expiry("user"))));
        assert!(step(LAST.as_bytes()).is_err(), "the exchange has ended");
    }

    #[test]
    fn a_wrong_proof_or_nonce_is_rejected() {
        for (from, to) in [("dHz", "dHy"), ("biws", "eSws"), ("k0,", "k0x,"), ("r=rO", "r=O")] {
            let (accounts, mut exchange) = rfc_7677();
            exchange.step(FIRST, &accounts, 0).unwrap();
            let last = LAST.replace(from, to);
            assert!(exchange.step(last.as_bytes(), &accounts, 0).is_err(), "{to}");
        }
    }

    #[test]
    fn an_unknown_user_gets_a_normal_challenge() {
        let ask = || {
            let (accounts, mut exchange) = rfc_7677();
            let step = exchange.step(b"n,,n=nobody=2C=3D,r=abc", &accounts, 0).unwrap();
            let Step::Continue(response) = step else { panic!("{step:?}") };
            let last = LAST.replace("rOprNGfwEbeRWgbNEkqO", "abc");
            assert_eq!(
                exchange.step(last.as_bytes(), &accounts, 0),
                Err(SaslError::Proof("SCRAM-SHA-256"))
            );
            String::from_utf8(response).unwrap()
        };
        assert_eq!(ask(), ask());
        let salt = ask().split(",s=").nth(1).unwrap().split(',').next().unwrap().to_owned();
        assert_eq!(BASE64.decode(salt).unwrap().len(), SALT_LEN, "same length as a real salt");
        assert!(ask().ends_with(",i=4096"));
    }

    #[test]
    fn malformed_first_messages_are_rejected() {
        for text in ["", "n,,", "y,,n=a,r=b", "n,,n=a", "n,,n=,r=b", "n,,n=a=2,r=b", "p=x,,n=a,r=b"]
        {
            let (accounts, mut exchange) = rfc_7677();
            assert!(exchange.step(text.as_bytes(), &accounts, 0).is_err(), "{text}");
        }
        let (accounts, mut exchange) = rfc_7677();
        let other = exchange.step(b"n,a=bob,n=user,r=b", &accounts, 0);
        assert_eq!(other, Err(SaslError::AuthorizationId));
    }

    #[test]
    fn a_wrong_nonce_is_rejected_and_only_a_repeated_one_names_librdkafka() {
        for (prefix, is_named) in [(",r=rOprNGfwEbeRWgbNEkqO", true), (",r=rOpr", false)] {
            let (accounts, mut exchange) = rfc_7677();
            exchange.step(FIRST, &accounts, 0).unwrap();
            let last = LAST.replace(",r=", prefix);
            let error = exchange.step(last.as_bytes(), &accounts, 0).unwrap_err().to_string();
            assert!(error.contains("Invalid client nonce"), "{error}");
            assert_eq!(error.contains("librdkafka before 2.6.1"), is_named, "{error}");
        }
    }
}
