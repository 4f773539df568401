//! Reads certificates and keys from PEM blocks. Text between the blocks is ignored.
//!
//! The parser of rustls does not fit, because it skips encrypted keys and refuses a block on one line, as
//! Kafka's properties files have them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::{KeyEntry, KeyFormat, KeyStore, Passwords, PrivateKey, StoreError, cipher};

pub(super) fn read(text: &str, passwords: Passwords<'_>) -> Result<KeyStore, StoreError> {
    let (mut key, mut certificates) = (None, Vec::new());
    let mut rest = text;
    while let Some((_, block)) = rest.split_once("-----BEGIN ") {
        let (label, body) =
            block.split_once("-----").ok_or(StoreError::Corrupt("a PEM header is malformed"))?;
        let end = format!("-----END {label}-----");
        let (body, tail) =
            body.split_once(&end).ok_or(StoreError::Corrupt("a PEM block has no END line"))?;
        rest = tail;
        let format = match label {
            "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE" => {
                certificates.push(decode(body)?);
                continue;
            }
            "PRIVATE KEY" | "ENCRYPTED PRIVATE KEY" => KeyFormat::Pkcs8,
            "RSA PRIVATE KEY" => KeyFormat::Pkcs1,
            "EC PRIVATE KEY" => KeyFormat::Sec1,
            _ => continue,
        };
        // This header marks legacy PEM encryption, which is not supported.
        if body.contains("Proc-Type:") {
            return Err(StoreError::UnsupportedCipher);
        }
        let mut der = decode(body)?;
        if label == "ENCRYPTED PRIVATE KEY" {
            der = cipher::decrypt_key(&der, passwords.key_password()?)?;
        }
        key.get_or_insert(PrivateKey { format, der });
    }
    if key.is_none() && certificates.is_empty() {
        return Err(StoreError::UnknownFormat);
    }
    let Some(key) = key else { return Ok(KeyStore { identity: None, certificates }) };
    if certificates.is_empty() {
        return Err(StoreError::Corrupt("the key has no certificate"));
    }
    Ok(KeyStore { identity: Some(KeyEntry { key, chain: certificates }), certificates: Vec::new() })
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    let text: String = body.split_whitespace().collect();
    BASE64.decode(text).map_err(|_| StoreError::Corrupt("a PEM block is not valid base64"))
}
