//! Reads certificates and private keys from PEM, PKCS#12 and JKS key stores and trust stores.
//!
//! ```text
//!   file ──read(passwords)──> identity (key and certificate chain) + trusted certificates
//! ```
//!
//! Parses and decrypts the three formats. It does not open files or verify certificates.
//! Invariants: malformed input returns an error and never panics. No error contains a key or a password.

use std::fmt;

use p256::pkcs8::{DecodePrivateKey as _, EncodePrivateKey as _};

use crate::certificate::Certificate;

mod cipher;
mod jks;
mod pem;
mod pkcs12;

/// The contents of a key store or trust store.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KeyStore {
    /// The first private key, if any.
    pub identity: Option<KeyEntry>,
    /// The standalone certificates. In a store with a key, only those that Java would trust.
    pub certificates: Vec<Vec<u8>>,
}

/// A private key and its certificate chain, leaf first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEntry {
    pub key: PrivateKey,
    pub chain: Vec<Vec<u8>>,
}

/// A private key as DER.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey {
    pub format: KeyFormat,
    pub der: Vec<u8>,
}

impl PrivateKey {
    /// Adds the public point to an EC key. `keytool` omits it, and ring needs it.
    #[must_use]
    pub fn with_public_point(self) -> Self {
        let complete = p256::SecretKey::from_pkcs8_der(&self.der)
            .and_then(|key| key.to_pkcs8_der())
            .or_else(|_| p384::SecretKey::from_pkcs8_der(&self.der)?.to_pkcs8_der());
        complete.map_or(self, |der| Self { format: KeyFormat::Pkcs8, der: der.as_bytes().to_vec() })
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey([hidden])")
    }
}

/// The encoding of a private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyFormat {
    Pkcs8,
    /// `RSA PRIVATE KEY`
    Pkcs1,
    /// `EC PRIVATE KEY`
    Sec1,
}

/// Why a store cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the password is wrong, or the contents are corrupt")]
    WrongPassword,
    #[error("it is encrypted, and no password is set for it")]
    NoPassword,
    #[error("it is neither PEM nor PKCS12 nor JKS")]
    UnknownFormat,
    #[error("it is corrupt: {0}")]
    Corrupt(&'static str),
    #[error(
        "its encryption scheme is not supported; convert it with `keytool -importkeystore`, or a \
         PEM key with `openssl pkcs8 -topk8`"
    )]
    UnsupportedCipher,
}

/// The passwords of a store.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    pub store: Option<&'a str>,
    /// The key's password. Defaults to the store's.
    pub key: Option<&'a str>,
}

impl fmt::Debug for Passwords<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passwords([hidden])")
    }
}

impl<'a> Passwords<'a> {
    fn key_password(self) -> Result<&'a str, StoreError> {
        self.key.or(self.store).ok_or(StoreError::NoPassword)
    }
}

impl KeyStore {
    /// Reads a store, detecting the format from its first bytes.
    ///
    /// # Errors
    /// The store is malformed or unsupported, or a password is missing or wrong.
    pub fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Self, StoreError> {
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::read(bytes, passwords),
            // An empty setting counts as unset.
            [0x30, ..] => pkcs12::read(bytes, passwords).or_else(|error| match error {
                StoreError::NoPassword => {
                    pkcs12::read(bytes, Passwords { store: Some(""), ..passwords }).or(Err(error))
                }
                _ => Err(error),
            }),
            _ => pem::read(
                std::str::from_utf8(bytes).map_err(|_| StoreError::UnknownFormat)?,
                passwords,
            ),
        }
    }
}

/// Builds the chain from `first` in which each certificate is followed by its issuer. Unrelated certificates
/// are dropped.
fn chain(first: Vec<u8>, mut others: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut chain = vec![first];
    while let Some(last) = chain.last().and_then(|last| Certificate::parse(last)) {
        let is_next = |der: &Vec<u8>| {
            last.issuer != last.subject
                && Certificate::parse(der).is_some_and(|next| next.subject == last.issuer)
        };
        let Some(at) = others.iter().position(is_next) else { break };
        chain.push(others.remove(at));
    }
    chain
}

#[cfg(test)]
mod tests;
