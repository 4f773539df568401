//! The catalog's access tokens: a client's credentials and an expiry time, encrypted and authenticated.
//!
//! The broker stores no token. Each request logs in with the credentials inside, so a token ends with its
//! user or password, whichever SASL mechanism has that user.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_config::Secret;
use ottla_protocol::model::Timestamp;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::rand::{SecureRandom as _, SystemRandom};

/// Tells these tokens from an identity provider's.
pub(super) const PREFIX: &str = "ottla_";
pub(super) const LIFETIME: Duration = Duration::from_secs(3_600);
const RANDOM_BYTES: usize = 32;
/// Hides the length of the password.
const PADDING_BYTES: usize = 128;

pub(super) struct Tokens(Prk);

fn random() -> Option<[u8; RANDOM_BYTES]> {
    let mut bytes = [0; RANDOM_BYTES];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(bytes)
}

impl Tokens {
    /// `None` if the system has no random numbers.
    pub(super) fn new(secret: Option<&Secret>) -> Option<Self> {
        let salt = Salt::new(HKDF_SHA256, b"ottla iceberg catalog token 1");
        Some(Self(match secret {
            Some(secret) => salt.extract(secret.expose().as_bytes()),
            None => salt.extract(&random()?),
        }))
    }

    /// Each token has a key of its own, so the nonce can be constant.
    fn key(&self, id: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let key = UnboundKey::from(self.0.expand(&[id], &CHACHA20_POLY1305).ok()?);
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN])))
    }

    /// `authorization` is the value of an `Authorization` header.
    pub(super) fn issue(&self, authorization: &[u8], now: Timestamp) -> Option<String> {
        let expires = now.0.saturating_add(LIFETIME.as_millis().try_into().ok()?);
        let mut sealed = [&expires.to_be_bytes()[..], authorization].concat();
        sealed.resize(sealed.len().next_multiple_of(PADDING_BYTES), b' ');
        let id = random()?;
        let (key, nonce) = self.key(&id)?;
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed).ok()?;
        Some(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([&id[..], &sealed[..]].concat())))
    }

    /// The `Authorization` header for which a token was issued, if the token is genuine and has not expired.
    pub(super) fn open(&self, token: &str, now: Timestamp) -> Option<Vec<u8>> {
        let mut bytes = URL_SAFE_NO_PAD.decode(token.strip_prefix(PREFIX)?).ok()?;
        let (id, sealed) = bytes.split_at_mut_checked(RANDOM_BYTES)?;
        let (key, nonce) = self.key(id)?;
        let plain = key.open_in_place(nonce, Aad::empty(), sealed).ok()?;
        let (expires, authorization) = plain.split_first_chunk()?;
        (now.0 < i64::from_be_bytes(*expires)).then(|| authorization.trim_ascii_end().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(0);

    #[test]
    fn a_token_lasts_an_hour_on_brokers_with_the_same_secret() {
        let broker = |secret: Option<&str>| Tokens::new(secret.map(Secret::new).as_ref()).unwrap();
        let token = broker(Some("a")).issue(b"Basic x", NOW).unwrap();
        assert_eq!(broker(Some("a")).open(&token, Timestamp(3_599_999)).unwrap(), b"Basic x");
        assert_eq!(broker(Some("a")).open(&token, Timestamp(3_600_000)), None);
        assert_eq!(broker(Some("b")).open(&token, NOW), None);
        assert_eq!(broker(None).open(&broker(None).issue(b"Basic x", NOW).unwrap(), NOW), None);
    }

    #[test]
    fn a_changed_or_truncated_token_is_invalid() {
        let tokens = Tokens::new(None).unwrap();
        let token = tokens.issue(b"Basic x", NOW).unwrap();
        for (at, letter) in token.char_indices() {
            let mut changed = token.clone();
            changed.replace_range(at..=at, if letter == 'A' { "B" } else { "A" });
            assert_eq!(
                [tokens.open(&changed, NOW), tokens.open(&token[..at], NOW)],
                [None, None],
                "{at}"
            );
        }
    }
}
