//! Password-based decryption and integrity checks for key stores: maps a file's parameters to the ciphers.
//!
//! Covers PBES2 (RFC 8018) and the legacy PKCS#12 schemes that Java wrote until 2021. The `pkcs5` crate does
//! not fit, because it refuses salts of more than 32 bytes.

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use asn1_rs::{Any, BerSequence, FromBer as _, Oid, Tagged as _};
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::TdesEde3;
use pkcs12::kdf::{Pkcs12KeyType, derive_key};
use rc2::Rc2;
use ring::{hmac, pbkdf2};
use sha1::Sha1;
use sha2::{Sha256, Sha384, Sha512};

use super::StoreError;

const PBKDF2: &str = "1.2.840.113549.1.5.12";
const PBES2: &str = "1.2.840.113549.1.5.13";

const CORRUPT: StoreError = StoreError::Corrupt("invalid encryption parameters");
/// Java's limit, which bounds the time for key derivation. A file with more iterations is taken as corrupt.
const ITERATIONS_MAX: u32 = 5_000_000;

#[derive(BerSequence)]
pub(super) struct Algorithm<'a> {
    id: Oid<'a>,
    parameters: Option<Any<'a>>,
}

impl<'a> Algorithm<'a> {
    fn parameters<T: TryFrom<Any<'a>>>(&self) -> Result<T, StoreError> {
        self.parameters.clone().and_then(|any| any.try_into().ok()).ok_or(CORRUPT)
    }
}

/// An algorithm and its output: an `EncryptedPrivateKeyInfo` or a `DigestInfo`.
#[derive(BerSequence)]
pub(super) struct AlgorithmOutput<'a> {
    algorithm: Algorithm<'a>,
    pub(super) bytes: &'a [u8],
}

#[derive(BerSequence)]
struct Pbes2<'a> {
    derivation: Algorithm<'a>,
    cipher: Algorithm<'a>,
}

/// The parameters of PBKDF2. The PKCS#12 schemes have only the first two.
#[derive(BerSequence)]
struct Derivation<'a> {
    salt: &'a [u8],
    iterations: u32,
    _key_len: Option<u32>,
    prf: Option<Algorithm<'a>>,
}

#[derive(BerSequence)]
pub(super) struct MacData<'a> {
    mac: AlgorithmOutput<'a>,
    salt: &'a [u8],
    iterations: Option<u32>,
}

impl MacData<'_> {
    pub(super) fn verify(&self, password: &str, content: &[u8]) -> Result<(), StoreError> {
        let (derive, algorithm): (fn(_, _, _, _, _) -> _, _) =
            match &*self.mac.algorithm.id.to_id_string() {
                "1.3.14.3.2.26" => (derive_key::<Sha1>, hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
                "2.16.840.1.101.3.4.2.1" => (derive_key::<Sha256>, hmac::HMAC_SHA256),
                "2.16.840.1.101.3.4.2.2" => (derive_key::<Sha384>, hmac::HMAC_SHA384),
                "2.16.840.1.101.3.4.2.3" => (derive_key::<Sha512>, hmac::HMAC_SHA512),
                _ => return Err(StoreError::UnsupportedCipher),
            };
        let (password, rounds) = pkcs12_inputs(password, self.iterations.unwrap_or(1));
        let len = algorithm.digest_algorithm().output_len();
        let key = derive(&password, self.salt, Pkcs12KeyType::Mac, rounds, len);
        let key = hmac::Key::new(algorithm, &key.map_err(|_| CORRUPT)?);
        hmac::verify(&key, content, self.mac.bytes).map_err(|_| StoreError::WrongPassword)
    }
}

/// The password and rounds for the PKCS#12 key derivation. Its own conversion refuses surrogate pairs.
fn pkcs12_inputs(password: &str, iterations: u32) -> (Vec<u8>, i32) {
    let utf16 = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes);
    (utf16.collect(), iterations.clamp(1, ITERATIONS_MAX).cast_signed())
}

/// Decrypts an `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_key(der: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let malformed = StoreError::Corrupt("an encrypted key is malformed");
    let (_, key) = AlgorithmOutput::from_ber(der).map_err(|_| malformed)?;
    decrypt(&key.algorithm, password, key.bytes)
}

pub(super) fn decrypt(
    scheme: &Algorithm<'_>,
    password: &str,
    data: &[u8],
) -> Result<Vec<u8>, StoreError> {
    let (decrypt, key_len): (fn(_, _, _) -> _, _) = match &*scheme.id.to_id_string() {
        PBES2 => return decrypt_pbes2(&scheme.parameters()?, password, data),
        "1.2.840.113549.1.12.1.3" => (cbc::<TdesEde3>, 24),
        "1.2.840.113549.1.12.1.5" => (cbc::<Rc2>, 16),
        "1.2.840.113549.1.12.1.6" => (cbc::<Rc2>, 5),
        _ => return Err(StoreError::UnsupportedCipher),
    };
    let Derivation { salt, iterations, .. } = scheme.parameters()?;
    let (password, rounds) = pkcs12_inputs(password, iterations);
    let derive = |id, len| derive_key::<Sha1>(&password, salt, id, rounds, len).or(Err(CORRUPT));
    decrypt(&derive(Pkcs12KeyType::EncryptionKey, key_len)?, &derive(Pkcs12KeyType::Iv, 8)?, data)
}

fn decrypt_pbes2(scheme: &Pbes2<'_>, password: &str, data: &[u8]) -> Result<Vec<u8>, StoreError> {
    if scheme.derivation.id.to_id_string() != PBKDF2 {
        return Err(StoreError::UnsupportedCipher);
    }
    let Derivation { salt, iterations, prf, .. } = scheme.derivation.parameters()?;
    let prf = match prf.map(|prf| prf.id.to_id_string()).as_deref() {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return Err(StoreError::UnsupportedCipher),
    };
    let (decrypt, key_len): (fn(_, _, _) -> _, _) = match &*scheme.cipher.id.to_id_string() {
        "2.16.840.1.101.3.4.1.2" => (cbc::<Aes128>, 16),
        "2.16.840.1.101.3.4.1.22" => (cbc::<Aes192>, 24),
        "2.16.840.1.101.3.4.1.42" => (cbc::<Aes256>, 32),
        "1.2.840.113549.3.7" => (cbc::<TdesEde3>, 24),
        _ => return Err(StoreError::UnsupportedCipher),
    };
    let iterations = NonZeroU32::new(iterations.min(ITERATIONS_MAX)).ok_or(CORRUPT)?;
    let mut key = vec![0; key_len];
    pbkdf2::derive(prf, iterations, salt, password.as_bytes(), &mut key);
    decrypt(&key, scheme.cipher.parameters::<&[u8]>()?, data)
}

/// Decrypts in CBC mode. Invalid padding indicates a wrong password.
fn cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    encrypted: &[u8],
) -> Result<Vec<u8>, StoreError> {
    let cipher = Decryptor::<C>::new_from_slices(key, iv).map_err(|_| CORRUPT)?;
    cipher.decrypt_padded_vec::<Pkcs7>(encrypted).map_err(|_| StoreError::WrongPassword)
}
