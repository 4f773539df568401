//! Reads PKCS#12 key stores (RFC 7292), as written by `keytool` and `openssl pkcs12`.
//!
//! Parses the bags and verifies the MAC. It does not write stores, or read content that is encrypted with a
//! public key.

use ring::hmac;

use super::cipher::{self, Digest, Purpose};
use super::{KeyEntry, KeyFormat, KeyStore, Passwords, PrivateKey, StoreError, chain, pem};
use crate::der::{OBJECT_ID, OCTET_STRING, Reader, SEQUENCE, SET};

/// Context tag 0: explicit, and implicit for an octet string.
const EXPLICIT: u8 = 0xa0;
const IMPLICIT: u8 = 0x80;

/// 1.2.840.113549.1.7: `data` and `encryptedData`.
const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
const ENCRYPTED_DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 6];
/// 1.2.840.113549.1.12.10.1: the OID prefix of the bag types.
const BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1];
/// 1.2.840.113549.1.9.21, which ties a key to its certificate.
const LOCAL_KEY_ID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 21];

/// 2.16.840.1.113894.746875.1.1: the attribute with which Java marks a trusted certificate.
const TRUSTED: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x86, 0xf9, 0x66, 0xad, 0xca, 0x7b, 0x01, 0x01];

const CORRUPT: StoreError = StoreError::Corrupt("its PKCS12 structure is malformed");

/// The keys and certificates found in the bags, each with its local key id.
#[derive(Default)]
struct Bags<'a> {
    keys: Vec<(Option<&'a [u8]>, Vec<u8>)>,
    certificates: Vec<(Option<&'a [u8]>, Vec<u8>)>,
    /// The certificates that Java trusts in a store that also has a key.
    trusted: Vec<Vec<u8>>,
}

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<KeyStore, StoreError> {
    let parts = || {
        let mut file = Reader(Reader(bytes).expect(SEQUENCE)?);
        file.read_u32()?;
        let mut content = Reader(file.expect(SEQUENCE)?);
        (content.expect(OBJECT_ID)? == DATA).then_some(())?;
        let safe = Reader(content.expect(EXPLICIT)?).expect(OCTET_STRING)?;
        Some((safe, file.expect(SEQUENCE)))
    };
    let (safe, mac_data) = parts().ok_or(CORRUPT)?;
    if let (Some(mac_data), Some(password)) = (mac_data, passwords.store) {
        verify_mac(mac_data, password, safe)?;
    }
    // The decrypted contents must outlive the bags that borrow from them.
    let mut contents = Vec::new();
    let mut safes = Reader(Reader(safe).expect(SEQUENCE).ok_or(CORRUPT)?);
    while !safes.0.is_empty() {
        contents.push(decrypt_content(safes.expect(SEQUENCE).ok_or(CORRUPT)?, passwords)?);
    }
    let mut bags = Bags::default();
    for content in &contents {
        bags.read(content, passwords)?;
    }
    Ok(bags.into_store())
}

/// Returns the bags of one `ContentInfo`, decrypted if necessary.
fn decrypt_content(content: &[u8], passwords: Passwords<'_>) -> Result<Vec<u8>, StoreError> {
    let mut content = Reader(content);
    let kind = content.expect(OBJECT_ID).ok_or(CORRUPT)?;
    let inner = content.expect(EXPLICIT).ok_or(CORRUPT)?;
    if kind == DATA {
        return Reader(inner).expect(OCTET_STRING).map(<[u8]>::to_vec).ok_or(CORRUPT);
    }
    if kind != ENCRYPTED_DATA {
        return Err(StoreError::UnsupportedCipher);
    }
    let read = || {
        let mut data = Reader(Reader(inner).expect(SEQUENCE)?);
        data.read_u32()?;
        let mut info = Reader(data.expect(SEQUENCE)?);
        info.expect(OBJECT_ID)?;
        Some((info.expect(SEQUENCE)?, info.expect(IMPLICIT)?))
    };
    let (algorithm, encrypted) = read().ok_or(CORRUPT)?;
    cipher::decrypt(algorithm, passwords.store.ok_or(StoreError::NoPassword)?, encrypted)
}

impl<'a> Bags<'a> {
    fn read(&mut self, content: &'a [u8], passwords: Passwords<'_>) -> Result<(), StoreError> {
        let mut bags = Reader(Reader(content).expect(SEQUENCE).ok_or(CORRUPT)?);
        while !bags.0.is_empty() {
            let mut bag = Reader(bags.expect(SEQUENCE).ok_or(CORRUPT)?);
            let kind = bag.expect(OBJECT_ID).ok_or(CORRUPT)?;
            let value = bag.expect(EXPLICIT).ok_or(CORRUPT)?;
            let attributes = bag.expect(SET).unwrap_or_default();
            let id =
                attribute(attributes, LOCAL_KEY_ID).and_then(|id| Reader(id).expect(OCTET_STRING));
            match kind.strip_prefix(BAG) {
                Some([1]) => self.keys.push((id, value.to_vec())),
                // Only the first key is used: another may have another password.
                Some([2]) if self.keys.is_empty() => {
                    self.keys.push((id, pem::decrypt_key(value, passwords.key_password()?)?));
                }
                Some([3]) => {
                    let read = || {
                        let mut bag = Reader(Reader(value).expect(SEQUENCE)?);
                        bag.expect(OBJECT_ID)?;
                        Reader(bag.expect(EXPLICIT)?).expect(OCTET_STRING)
                    };
                    let der = read().ok_or(CORRUPT)?.to_vec();
                    if attribute(attributes, TRUSTED).is_some() {
                        self.trusted.push(der.clone());
                    }
                    self.certificates.push((id, der));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn into_store(self) -> KeyStore {
        let mut certificates = self.certificates;
        let Some((id, der)) = self.keys.into_iter().next() else {
            let certificates = certificates.into_iter().map(|(_, der)| der).collect();
            return KeyStore { identity: None, certificates };
        };
        let leaf =
            certificates.iter().position(|(key_id, _)| id.is_some() && *key_id == id).unwrap_or(0);
        let key = PrivateKey { format: KeyFormat::Pkcs8, der };
        if certificates.is_empty() {
            return KeyStore {
                identity: Some(KeyEntry { key, chain: Vec::new() }),
                certificates: vec![],
            };
        }
        let (_, first) = certificates.remove(leaf);
        let others = certificates.into_iter().map(|(_, der)| der).collect();
        let chain = chain(first, others);
        KeyStore { identity: Some(KeyEntry { key, chain }), certificates: self.trusted }
    }
}

/// The values of a bag's attribute.
fn attribute<'a>(attributes: &'a [u8], wanted: &[u8]) -> Option<&'a [u8]> {
    let mut attributes = Reader(attributes);
    while !attributes.0.is_empty() {
        let mut attribute = Reader(attributes.expect(SEQUENCE)?);
        if attribute.expect(OBJECT_ID)? == wanted {
            return attribute.expect(SET);
        }
    }
    None
}

/// Verifies the content's MAC with a key derived from the password, so that a wrong password is not reported
/// as a corrupt file.
fn verify_mac(mac_data: &[u8], password: &str, content: &[u8]) -> Result<(), StoreError> {
    let read = || {
        let mut mac_data = Reader(mac_data);
        let mut info = Reader(mac_data.expect(SEQUENCE)?);
        let algorithm = Reader(info.expect(SEQUENCE)?).expect(OBJECT_ID)?;
        let (mac, salt) = (info.expect(OCTET_STRING)?, mac_data.expect(OCTET_STRING)?);
        Some((algorithm, mac, salt, mac_data.read_u32().unwrap_or(1)))
    };
    let (algorithm, mac, salt, iterations) = read().ok_or(CORRUPT)?;
    let Some(digest) = Digest::from_hash_oid(algorithm) else {
        return Err(StoreError::UnsupportedCipher);
    };
    let key = cipher::derive_key(digest, Purpose::Mac, password, salt, iterations, digest.len());
    let key = hmac::Key::new(digest.hmac(), &key);
    hmac::verify(&key, content, mac).map_err(|_| StoreError::WrongPassword)
}
