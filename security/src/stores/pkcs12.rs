//! Reads PKCS#12 key stores (RFC 7292), as written by `keytool` and `openssl pkcs12`.
//!
//! Parses the bags and verifies the MAC. It does not write stores, or read content that is encrypted with a
//! public key. The `p12-keystore` crate does not fit, because it refuses a key with its own password, 128-bit
//! RC2 and padded lengths.

use asn1_rs::{Any, BerSequence, FromBer, Oid, SetOf, Tagged as _};

use super::cipher::{self, Algorithm, MacData};
use super::{KeyEntry, KeyFormat, KeyStore, Passwords, PrivateKey, StoreError, chain};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
/// The attribute that ties a key to its certificate.
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute with which Java marks a trusted certificate.
const TRUSTED: &str = "2.16.840.1.113894.746875.1.1";

const CORRUPT: StoreError = StoreError::Corrupt("its PKCS12 structure is malformed");

#[derive(BerSequence)]
struct Pfx<'a> {
    _version: u32,
    content: TypedValue<'a>,
    mac: Option<MacData<'a>>,
}

/// A `ContentInfo`, a `CertBag` or an attribute. The value is wrapped in an explicit tag or a set.
#[derive(BerSequence)]
struct TypedValue<'a> {
    kind: Oid<'a>,
    value: Any<'a>,
}

#[derive(BerSequence)]
struct SafeBag<'a> {
    kind: Oid<'a>,
    value: Any<'a>,
    attributes: Option<SetOf<TypedValue<'a>>>,
}

#[derive(BerSequence)]
struct EncryptedData<'a> {
    _version: u32,
    info: EncryptedContent<'a>,
}

#[derive(BerSequence)]
struct EncryptedContent<'a> {
    _kind: Oid<'a>,
    algorithm: Algorithm<'a>,
    content: Any<'a>,
}

fn parse<'a, T: FromBer<'a>>(bytes: &'a [u8]) -> Result<T, StoreError> {
    T::from_ber(bytes).map(|(_, value)| value).map_err(|_| CORRUPT)
}

/// The bytes of a string. One in several chunks is refused here, or it would look like a wrong password.
fn octets<'a>(string: &Any<'a>) -> Result<&'a [u8], StoreError> {
    string.header.is_primitive().then_some(string.data).ok_or(CORRUPT)
}

/// The keys and certificates found in the bags, each with its local key id.
#[derive(Default)]
struct Bags<'a> {
    keys: Vec<(Option<&'a [u8]>, Vec<u8>)>,
    certificates: Vec<(Option<&'a [u8]>, Vec<u8>)>,
    /// The certificates that Java trusts in a store that also has a key.
    trusted: Vec<Vec<u8>>,
}

pub(super) fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<KeyStore, StoreError> {
    let Pfx { content, mac, .. } = parse(bytes)?;
    let safes = octets(&parse(content.value.data)?)?;
    // Without this check, a wrong password could be reported as a corrupt file.
    if let (Some(mac), Some(password)) = (mac, passwords.store) {
        mac.verify(password, safes)?;
    }
    // The decrypted contents must outlive the bags that borrow from them.
    let mut contents = Vec::new();
    for safe in parse::<Vec<TypedValue<'_>>>(safes)? {
        contents.push(decrypt_content(&safe, passwords)?);
    }
    let mut bags = Bags::default();
    for content in &contents {
        bags.read(content, passwords)?;
    }
    Ok(bags.into_store())
}

/// Returns the bags of one `ContentInfo`, decrypted if necessary.
fn decrypt_content(safe: &TypedValue<'_>, passwords: Passwords<'_>) -> Result<Vec<u8>, StoreError> {
    match &*safe.kind.to_id_string() {
        DATA => octets(&parse(safe.value.data)?).map(<[u8]>::to_vec),
        ENCRYPTED_DATA => {
            let EncryptedData { info, .. } = parse(safe.value.data)?;
            let password = passwords.store.ok_or(StoreError::NoPassword)?;
            cipher::decrypt(&info.algorithm, password, octets(&info.content)?)
        }
        _ => Err(StoreError::UnsupportedCipher),
    }
}

impl<'a> Bags<'a> {
    fn read(&mut self, content: &'a [u8], passwords: Passwords<'_>) -> Result<(), StoreError> {
        for bag in parse::<Vec<SafeBag<'a>>>(content)? {
            let attribute = |wanted: &str| {
                bag.attributes.as_ref()?.iter().find(|found| found.kind.to_id_string() == wanted)
            };
            let id = attribute(LOCAL_KEY_ID).and_then(|id| parse(id.value.data).ok());
            let value = bag.value.data;
            match &*bag.kind.to_id_string() {
                KEY_BAG => self.keys.push((id, value.to_vec())),
                // Only the first key is used: another may have another password.
                ENCRYPTED_KEY_BAG if self.keys.is_empty() => {
                    self.keys.push((id, cipher::decrypt_key(value, passwords.key_password()?)?));
                }
                CERTIFICATE_BAG => {
                    let TypedValue { value, .. } = parse(value)?;
                    let der = parse::<&[u8]>(value.data)?.to_vec();
                    if attribute(TRUSTED).is_some() {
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
