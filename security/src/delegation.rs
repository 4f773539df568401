//! Derives the secrets of delegation tokens (KIP-48).
//!
//! [`TokenKey`] computes a token's HMAC and SCRAM credential from its id. This module does not track which
//! tokens exist or when they expire.
//! Invariant: a token's secret is derived on demand and never appears in a record, log or error.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hmac;

use crate::sasl::scram::{ITERATIONS_MIN, SALT_LEN, ScramCredential, ScramHash};

/// The secret key that all brokers of a cluster share (`delegation.token.secret.key`).
pub struct TokenKey(hmac::Key);

/// The secret of one token, which its owner gets.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenHmac(pub Vec<u8>);

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey([hidden])")
    }
}

impl fmt::Debug for TokenHmac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHmac([hidden])")
    }
}

impl TokenKey {
    #[must_use]
    pub fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes()))
    }

    #[must_use]
    pub fn hmac(&self, token_id: &str) -> TokenHmac {
        TokenHmac(hmac::sign(&self.0, token_id.as_bytes()).as_ref().to_vec())
    }

    /// Whether this is the token's secret.
    #[must_use]
    pub fn verify(&self, hmac: &TokenHmac, token_id: &str) -> bool {
        hmac::verify(&self.0, token_id.as_bytes(), &hmac.0).is_ok()
    }

    /// The token's SCRAM credential. The token id is the user name, and the base64 HMAC is the password. The
    /// result is deterministic and the same on every broker.
    #[must_use]
    pub fn credential(&self, hash: ScramHash, token_id: &str) -> ScramCredential {
        // Token ids contain no spaces, so the salt cannot be another token's secret.
        let salt = self.hmac(&format!("salt of {token_id}")).0[..SALT_LEN].to_vec();
        let password = BASE64.encode(self.hmac(token_id).0);
        let iterations = NonZeroU32::new(ITERATIONS_MIN.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let salted = hash.salted_password(&password, &salt, iterations);
        ScramCredential::from_salted_password(hash, &salted, salt, ITERATIONS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kafka's `DelegationTokenManager.createHmac` computes HmacSHA512 of the id's bytes.
    #[test]
    fn the_hmac_matches_kafkas() {
        let hmac = TokenKey::new("key").hmac("The quick brown fox jumps over the lazy dog");
        let text: String = hmac.0.iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = "b42af09057bac1e2d41708e48a902e09b5ff7f12ab428a4fe86653c73dd248fb\
            82f948a549f7b791a5b41915ee4d1ec3935357e4e2317250d0372afa2ebeeb3a";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_secret_belongs_to_one_key_and_one_token() {
        let key = TokenKey::new("geheim");
        let hmac = key.hmac("a");
        assert!(key.verify(&hmac, "a"));
        assert!(!key.verify(&hmac, "b"));
        assert!(!TokenKey::new("anders").verify(&hmac, "a"));
        assert!(!key.verify(&TokenHmac(Vec::new()), "a"));
        let [one, other] = ["a", "b"].map(|id| key.credential(ScramHash::Sha256, id));
        assert!(one == key.credential(ScramHash::Sha256, "a") && one != other);
        assert!(one.salt != other.salt);
    }

    #[test]
    fn debug_output_hides_secrets() {
        let key = TokenKey::new("geheim");
        let text = format!("{key:?} {:?}", key.hmac("a"));
        assert_eq!(text, "TokenKey([hidden]) TokenHmac([hidden])");
    }
}
