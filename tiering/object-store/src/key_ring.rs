//! Loads RSA key pairs, and wraps and unwraps segment data keys with them, compatibly with Aiven's plugin for
//! Kafka.
//!
//! It does not encrypt segment data, and never prints a key. Invariant: a pair whose public and private key
//! do not match is rejected before anything is written with it.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_config::tiered_storage::{EncryptionConfig, KeyPairConfig};
use ring::rand::{SecureRandom as _, SystemRandom};
use rsa::pkcs8::{DecodePrivateKey as _, DecodePublicKey as _};
use rsa::{PrivateKey, PublicKey};
use sha3::Sha3_512;

use crate::{StoreError, StoreErrorKind};

const KEY_BYTES: usize = 32;

/// All configured key pairs. Without any, encrypted segments cannot be read.
#[derive(Default)]
pub struct KeyRing {
    pairs: BTreeMap<String, KeyPair>,
    /// The pair that wraps new keys.
    active: Option<String>,
}

/// The private key, which has the public one in it.
struct KeyPair(PrivateKey);

impl std::fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<&String> = self.pairs.keys().collect();
        f.debug_struct("KeyRing").field("pairs", &names).field("active", &self.active).finish()
    }
}

/// A key for one segment.
pub struct NewKey {
    pub key: [u8; KEY_BYTES],
    /// The additional authenticated data of each chunk.
    pub aad: [u8; KEY_BYTES],
    /// The wrapped key, which is safe to store: `PAIR:BASE64`.
    pub wrapped: String,
}

impl std::fmt::Debug for NewKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewKey").field("wrapped", &self.wrapped).finish_non_exhaustive()
    }
}

impl KeyRing {
    /// Reads the configured key files.
    ///
    /// # Errors
    /// A file cannot be read, or contains no key.
    pub fn read(config: &EncryptionConfig) -> Result<Self, StoreError> {
        let pair = |config: &KeyPairConfig| Ok((config.name.clone(), KeyPair::read(config)?));
        let pairs = config.pairs.iter().map(pair).collect::<Result<_, StoreError>>()?;
        Ok(Self { pairs, active: config.active.clone() })
    }

    /// Unwraps the data key from a segment's manifest.
    ///
    /// # Errors
    /// The named pair is not configured, or is not the pair that wrapped the key.
    pub fn unwrap_key(&self, wrapped: &str) -> Result<Vec<u8>, StoreError> {
        let (name, key) = wrapped.split_once(':').unwrap_or((wrapped, ""));
        let Some(pair) = self.pairs.get(name) else {
            return Err(StoreError::new(
                StoreErrorKind::Credentials,
                format!(
                    "the segment is encrypted and needs the RSA key pair `{name}`, which is not \
                     configured"
                ),
                format!(
                    "name {name} in rsm.config.encryption.key.pairs, and its files in \
                     rsm.config.encryption.key.pairs.{name}.public.key.file and .private.key.file"
                ),
            ));
        };
        let key = BASE64.decode(key).ok();
        let key = key.and_then(|key| pair.0.oaep_decrypt::<Sha3_512>(&key).ok());
        key.ok_or_else(|| {
            let cause = format!(
                "the RSA key pair `{name}` is not the one that the segment was encrypted with"
            );
            StoreError::new(
                StoreErrorKind::Credentials,
                cause,
                "give each key pair a unique name, and keep the old pairs",
            )
        })
    }

    /// Generates the data key for a new segment; `None` if encryption is off.
    ///
    /// # Errors
    /// The system's random source fails.
    pub fn new_key(&self) -> Result<Option<NewKey>, StoreError> {
        let Some((name, pair)) =
            self.active.as_ref().and_then(|name| self.pairs.get_key_value(name))
        else {
            return Ok(None);
        };
        let failed = |cause: String| {
            StoreError::new(StoreErrorKind::InvalidConfig, cause, "use a longer RSA key")
        };
        let (mut key, mut aad) = ([0; KEY_BYTES], [0; KEY_BYTES]);
        let random = SystemRandom::new();
        let filled = random.fill(&mut key).and_then(|()| random.fill(&mut aad));
        filled.map_err(|_| failed("the system's random source failed".to_owned()))?;
        let public: &PublicKey = pair.0.as_ref();
        let wrapped = public.oaep_encrypt::<Sha3_512>(&key);
        let wrapped = wrapped.map_err(|error| {
            failed(format!("cannot wrap a data key with the pair `{name}`: {error}"))
        })?;
        Ok(Some(NewKey { key, aad, wrapped: format!("{name}:{}", BASE64.encode(wrapped)) }))
    }
}

impl KeyPair {
    fn read(config: &KeyPairConfig) -> Result<Self, StoreError> {
        let KeyPairConfig { name, public_key, private_key } = config;
        let private = key(private_key, |text| PrivateKey::from_pkcs8_pem(text).ok())?;
        let named = public_key.as_ref();
        let named = named.map(|path| key(path, |text| PublicKey::from_public_key_pem(text).ok()));
        if named.transpose()?.is_some_and(|public| private.as_ref() != &public) {
            let cause =
                format!("the public and private key of the RSA key pair `{name}` do not match");
            return Err(StoreError::new(
                StoreErrorKind::InvalidConfig,
                cause,
                "configure both files from the same key pair",
            ));
        }
        Ok(Self(private))
    }
}

fn key<K>(path: &Path, read: impl Fn(&str) -> Option<K>) -> Result<K, StoreError> {
    let invalid = |cause: String| {
        let hint = "create the private key with openssl genpkey -algorithm RSA, and the public key \
             with openssl pkey -pubout";
        StoreError::new(StoreErrorKind::InvalidConfig, format!("{}: {cause}", path.display()), hint)
    };
    let text = std::fs::read_to_string(path).map_err(|error| invalid(error.to_string()))?;
    read(&text).ok_or_else(|| invalid("it has no RSA key in PEM".to_owned()))
}

#[cfg(test)]
mod tests;
