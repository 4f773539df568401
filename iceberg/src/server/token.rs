//! The catalog's access tokens: a user's name and two times, with a signature.
//!
//! The broker stores no token. The signature also covers the fingerprint of the user's stored credentials,
//! which the token does not contain. So a token ends with its user or password, and the secret alone is not
//! enough to make one.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_config::Secret;
use ottla_protocol::model::Timestamp;
use ring::digest::SHA256_OUTPUT_LEN;
use ring::hmac::{self, HMAC_SHA256, Key};
use ring::rand::SystemRandom;

/// Tells these tokens from an identity provider's.
pub(super) const PREFIX: &str = "ottla_";
const LIFETIME: Duration = Duration::from_secs(3_600);
/// How long after a login its token can be exchanged for new ones.
const SESSION_MAX: Duration = Duration::from_secs(24 * 3_600);

/// A login with a password, which all tokens that are exchanged for each other share.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) user: String,
    pub(super) fingerprint: Vec<u8>,
    pub(super) began: Timestamp,
}

pub(super) struct Tokens(Key);

impl Tokens {
    /// `None` if the system has no random numbers.
    pub(super) fn new(secret: Option<&Secret>) -> Option<Self> {
        Some(Self(match secret {
            Some(secret) => Key::new(HMAC_SHA256, secret.expose().as_bytes()),
            None => Key::generate(HMAC_SHA256, &SystemRandom::new()).ok()?,
        }))
    }

    fn key(&self, fingerprint: &[u8]) -> Key {
        Key::new(HMAC_SHA256, hmac::sign(&self.0, fingerprint).as_ref())
    }

    /// Returns the token and its expiry.
    pub(super) fn issue(&self, session: &Session, now: Timestamp) -> (String, Timestamp) {
        let Session { user, fingerprint, began } = session;
        let expires = now.plus(LIFETIME).min(began.plus(SESSION_MAX));
        let mut bytes =
            [&expires.0.to_be_bytes()[..], &began.0.to_be_bytes(), user.as_bytes()].concat();
        let signature = hmac::sign(&self.key(fingerprint), &bytes);
        bytes.extend(signature.as_ref());
        (format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)), expires)
    }

    /// `None` unless the token is genuine, has not expired, and its user has the same credentials.
    pub(super) fn verify(
        &self,
        token: &str,
        now: Timestamp,
        fingerprint_of: impl FnOnce(&str) -> Option<Vec<u8>>,
    ) -> Option<Session> {
        let bytes = URL_SAFE_NO_PAD.decode(token.strip_prefix(PREFIX)?).ok()?;
        let (claims, signature) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
        let (expires, rest) = claims.split_first_chunk()?;
        let (began, user) = rest.split_first_chunk()?;
        let user = str::from_utf8(user).ok()?.to_owned();
        let fingerprint = fingerprint_of(&user);
        // An unknown user's token is verified too, so that it takes as long.
        let key = self.key(fingerprint.as_deref().unwrap_or_default());
        hmac::verify(&key, claims, signature).ok()?;
        let began = Timestamp(i64::from_be_bytes(*began));
        (now.0 < i64::from_be_bytes(*expires)).then_some(Session {
            user,
            fingerprint: fingerprint?,
            began,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(0);

    fn ann() -> Session {
        Session { user: "ann".to_owned(), fingerprint: b"stored".to_vec(), began: NOW }
    }

    fn verify(tokens: &Tokens, token: &str, now: i64) -> Option<Session> {
        tokens.verify(token, Timestamp(now), |_| Some(ann().fingerprint))
    }

    #[test]
    fn a_token_lasts_an_hour_on_brokers_with_the_same_secret() {
        let broker = |secret: Option<&str>| Tokens::new(secret.map(Secret::new).as_ref()).unwrap();
        let (token, _) = broker(Some("a")).issue(&ann(), NOW);
        assert!(verify(&broker(Some("a")), &token, 3_599_999) == Some(ann()));
        assert!(verify(&broker(Some("a")), &token, 3_600_000).is_none());
        assert!(verify(&broker(Some("b")), &token, 0).is_none());
        assert!(verify(&broker(None), &broker(None).issue(&ann(), NOW).0, 0).is_none());
    }

    #[test]
    fn exchanges_end_a_day_after_the_login() {
        let tokens = Tokens::new(None).unwrap();
        let (mut token, _) = tokens.issue(&ann(), NOW);
        for now in (0..86_400_000).step_by(1_800_000) {
            token = tokens.issue(&verify(&tokens, &token, now).unwrap(), Timestamp(now)).0;
        }
        assert!(verify(&tokens, &token, 86_400_000).is_none());
    }

    #[test]
    fn a_token_needs_its_users_credentials() {
        let tokens = Tokens::new(None).unwrap();
        let (token, _) = tokens.issue(&Session { fingerprint: Vec::new(), ..ann() }, NOW);
        assert!(verify(&tokens, &token, 0).is_none());
        assert!(tokens.verify(&token, NOW, |_| None).is_none());
    }

    #[test]
    fn a_changed_or_truncated_token_is_invalid() {
        let tokens = Tokens::new(None).unwrap();
        let (token, _) = tokens.issue(&ann(), NOW);
        for (at, letter) in token.char_indices() {
            let mut changed = token.clone();
            changed.replace_range(at..=at, if letter == 'A' { "B" } else { "A" });
            assert!(verify(&tokens, &changed, 0).is_none(), "{at}");
            assert!(verify(&tokens, &token[..at], 0).is_none(), "{at}");
        }
    }
}
