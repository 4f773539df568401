//! Reads JKS key stores, Java's default format until Java 9.
//!
//! Parses the entries, verifies the checksum and decrypts keys (`sun.security.provider.KeyProtector`). It
//! does not write stores. The `jks` crate does not fit, because it refuses passwords that are not ASCII.

use crate::sasl::constant_time_eq;
use asn1_rs::FromBer as _;
use bytes::Buf as _;
use ring::digest;

use super::cipher::AlgorithmOutput;
use super::{KeyEntry, KeyFormat, KeyStore, Passwords, PrivateKey, StoreError};

/// The fixed salt of the JKS checksum.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";
const SHA1_LEN: usize = 20;
const KEY_ENTRY: u32 = 1;
const TRUNCATED: StoreError = StoreError::Corrupt("a JKS entry is truncated");

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<KeyStore, StoreError> {
    let body = bytes.len().checked_sub(SHA1_LEN).ok_or(TRUNCATED)?;
    let (body, checksum) = bytes.split_at(body);
    let (mut store, first_key) = read_entries(body).ok_or(TRUNCATED)?;
    // The checksum cannot tell a truncated file from a wrong password, so the entries are parsed first.
    if let Some(password) = passwords.store {
        let computed = sha1(&[&utf16_bytes(password), CHECKSUM_SALT, body]);
        if !constant_time_eq(&computed, checksum) {
            return Err(StoreError::WrongPassword);
        }
    }
    if let Some((protected, chain)) = first_key {
        let der = decrypt_key(protected, passwords.key_password()?)?;
        let key = PrivateKey { format: KeyFormat::Pkcs8, der };
        store.identity = Some(KeyEntry { key, chain });
    }
    Ok(store)
}

/// An encrypted key and its certificate chain.
type ProtectedKey<'a> = (&'a [u8], Vec<Vec<u8>>);

/// Returns the trusted certificates and the first key, or `None` if the store is truncated.
fn read_entries(mut body: &[u8]) -> Option<(KeyStore, Option<ProtectedKey<'_>>)> {
    let input = &mut body;
    let (_magic, version) = (input.try_get_u32().ok()?, input.try_get_u32().ok()?);
    let (mut store, mut first_key) = (KeyStore::default(), None);
    for _ in 0..input.try_get_u32().ok()? {
        let kind = input.try_get_u32().ok()?;
        let (_alias, _created) = (read_block(input, 2)?, input.try_get_u64().ok()?);
        if kind != KEY_ENTRY {
            store.certificates.push(read_certificate(input, version)?);
            continue;
        }
        let (protected, chain_len) = (read_block(input, 4)?, input.try_get_u32().ok()?);
        let chain = (0..chain_len).map(|_| read_certificate(input, version));
        first_key.get_or_insert((protected, chain.collect::<Option<_>>()?));
    }
    Some((store, first_key))
}

/// Reads bytes that follow their length, which takes `width` bytes.
fn read_block<'a>(input: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let len = usize::try_from(input.try_get_uint(width).ok()?).ok()?;
    input.split_off(..len)
}

fn read_certificate(input: &mut &[u8], version: u32) -> Option<Vec<u8>> {
    // From version 2, the certificate type comes first. It is always X.509.
    if version >= 2 {
        read_block(input, 2)?;
    }
    read_block(input, 4).map(<[u8]>::to_vec)
}

/// Encodes a password as Java does, in big-endian UTF-16.
fn utf16_bytes(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Vec<u8> {
    let mut context = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

/// Decrypts a key by XOR with a chain of password hashes. The layout is the salt, the encrypted key, and a
/// hash of the password and plain key.
fn decrypt_key(protected: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let read = || {
        let encrypted = AlgorithmOutput::from_ber(protected).ok()?.1.bytes;
        let (salt, rest) = encrypted.split_at_checked(SHA1_LEN)?;
        let (encrypted, check) = rest.split_at_checked(rest.len().checked_sub(SHA1_LEN)?)?;
        Some((salt, encrypted, check))
    };
    let (salt, encrypted, check) = read().ok_or(StoreError::Corrupt("a JKS key is malformed"))?;
    let (password, mut stream) = (utf16_bytes(password), salt.to_vec());
    let mut key = Vec::with_capacity(encrypted.len());
    for block in encrypted.chunks(SHA1_LEN) {
        stream = sha1(&[&password, &stream]);
        key.extend(block.iter().zip(&stream).map(|(byte, mask)| byte ^ mask));
    }
    let is_valid = constant_time_eq(&sha1(&[&password, &key]), check);
    is_valid.then_some(key).ok_or(StoreError::WrongPassword)
}
