//! Password-based decryption for key stores.
//!
//! Implements PBES2 (RFC 8018) and the legacy PKCS#12 schemes that Java wrote until 2021, with their key
//! derivation. It does not encrypt.

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use cbc::Decryptor;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use des::TdesEde3;
use rc2::Rc2;
use ring::{digest, hmac, pbkdf2};

use super::StoreError;
use crate::der::{OBJECT_ID, OCTET_STRING, Reader, SEQUENCE};

/// 1.2.840.113549.1.5: PBKDF2 and PBES2.
const PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 12];
const PBES2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 13];
/// 1.2.840.113549.1.12.1: the OID prefix of the PKCS#12 schemes.
const PKCS12: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1];
/// 1.2.840.113549.2: the OID prefix of the HMAC algorithms.
const HMAC: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2];
/// 1.2.840.113549.3.7
const DES_EDE3_CBC: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 3, 7];
/// 2.16.840.1.101.3.4: the NIST OID prefix, with AES under 1 and hashes under 2.
const NIST: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 3, 4];
const SHA1: &[u8] = &[0x2b, 0x0e, 3, 2, 0x1a];

const CORRUPT: StoreError = StoreError::Corrupt("invalid encryption parameters");
/// Bounds the time for key derivation. A file that specifies more iterations is assumed to be corrupt.
const ITERATIONS_MAX: u32 = 2_000_000;

/// The hash functions for MACs and key derivation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Digest {
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

impl Digest {
    pub(super) fn from_hash_oid(id: &[u8]) -> Option<Self> {
        match id.strip_prefix(NIST) {
            None => (id == SHA1).then_some(Self::Sha1),
            Some([2, 1]) => Some(Self::Sha256),
            Some([2, 2]) => Some(Self::Sha384),
            Some([2, 3]) => Some(Self::Sha512),
            Some(_) => None,
        }
    }

    fn from_hmac_oid(id: &[u8]) -> Option<Self> {
        match id.strip_prefix(HMAC)? {
            [7] => Some(Self::Sha1),
            [9] => Some(Self::Sha256),
            [10] => Some(Self::Sha384),
            [11] => Some(Self::Sha512),
            _ => None,
        }
    }

    fn algorithm(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => &digest::SHA256,
            Self::Sha384 => &digest::SHA384,
            Self::Sha512 => &digest::SHA512,
        }
    }

    pub(super) fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha384 => hmac::HMAC_SHA384,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Self::Sha1 => pbkdf2::PBKDF2_HMAC_SHA1,
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha384 => pbkdf2::PBKDF2_HMAC_SHA384,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    pub(super) fn len(self) -> usize {
        self.algorithm().output_len()
    }
}

/// The purpose of derived bytes, with the ids from PKCS#12.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// Decrypts with the scheme that an `AlgorithmIdentifier` describes.
pub(super) fn decrypt(
    algorithm: &[u8],
    password: &str,
    encrypted: &[u8],
) -> Result<Vec<u8>, StoreError> {
    let mut algorithm = Reader(algorithm);
    let id = algorithm.expect(OBJECT_ID).ok_or(CORRUPT)?;
    let parameters = algorithm.expect(SEQUENCE).ok_or(CORRUPT)?;
    if id == PBES2 {
        return decrypt_pbes2(parameters, password, encrypted);
    }
    let Some([scheme]) = id.strip_prefix(PKCS12) else { return Err(StoreError::UnsupportedCipher) };
    let mut parameters = Reader(parameters);
    let (salt, iterations) = (parameters.expect(OCTET_STRING), parameters.read_u32());
    let (salt, iterations) = salt.zip(iterations).ok_or(CORRUPT)?;
    let derive = |purpose, len| derive_key(Digest::Sha1, purpose, password, salt, iterations, len);
    let iv = derive(Purpose::Iv, 8);
    match scheme {
        3 => cbc::<TdesEde3>(&derive(Purpose::Key, 24), &iv, encrypted),
        5 => cbc::<Rc2>(&derive(Purpose::Key, 16), &iv, encrypted),
        6 => cbc::<Rc2>(&derive(Purpose::Key, 5), &iv, encrypted),
        _ => Err(StoreError::UnsupportedCipher),
    }
}

fn decrypt_pbes2(
    parameters: &[u8],
    password: &str,
    encrypted: &[u8],
) -> Result<Vec<u8>, StoreError> {
    let read = || {
        let mut parameters = Reader(parameters);
        let mut derivation = Reader(parameters.expect(SEQUENCE)?);
        let mut scheme = Reader(parameters.expect(SEQUENCE)?);
        let derivation_id = derivation.expect(OBJECT_ID)?;
        let mut derivation = Reader(derivation.expect(SEQUENCE)?);
        let (salt, iterations) = (derivation.expect(OCTET_STRING)?, derivation.read_u32()?);
        // An optional key length may precede the pseudorandom function.
        let mut lookahead = derivation;
        if lookahead.read_u32().is_some() {
            derivation = lookahead;
        }
        let prf = derivation.expect(SEQUENCE).and_then(|bytes| Reader(bytes).expect(OBJECT_ID));
        let (cipher, iv) = (scheme.expect(OBJECT_ID)?, scheme.expect(OCTET_STRING)?);
        Some((derivation_id, salt, iterations, prf, cipher, iv))
    };
    let (derivation, salt, iterations, prf, cipher, iv) = read().ok_or(CORRUPT)?;
    let digest = prf.map_or(Some(Digest::Sha1), Digest::from_hmac_oid);
    let Some(digest) = digest.filter(|_| derivation == PBKDF2) else {
        return Err(StoreError::UnsupportedCipher);
    };
    let iterations = NonZeroU32::new(iterations.min(ITERATIONS_MAX)).ok_or(CORRUPT)?;
    let key = |len: usize| {
        let mut key = vec![0; len];
        pbkdf2::derive(digest.pbkdf2(), iterations, salt, password.as_bytes(), &mut key);
        key
    };
    match cipher.strip_prefix(NIST) {
        Some([1, 2]) => cbc::<Aes128>(&key(16), iv, encrypted),
        Some([1, 22]) => cbc::<Aes192>(&key(24), iv, encrypted),
        Some([1, 42]) => cbc::<Aes256>(&key(32), iv, encrypted),
        _ if cipher == DES_EDE3_CBC => cbc::<TdesEde3>(&key(24), iv, encrypted),
        _ => Err(StoreError::UnsupportedCipher),
    }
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

/// The PKCS#12 key derivation function (RFC 7292, appendix B).
pub(super) fn derive_key(
    digest: Digest,
    purpose: Purpose,
    password: &str,
    salt: &[u8],
    iterations: u32,
    len: usize,
) -> Vec<u8> {
    let block = digest.algorithm().block_len();
    let utf16 = password.encode_utf16().chain([0]).flat_map(u16::to_be_bytes).collect::<Vec<u8>>();
    let fill = |bytes: &[u8]| {
        let padded_len = bytes.len().div_ceil(block) * block;
        bytes.iter().copied().cycle().take(padded_len).collect::<Vec<u8>>()
    };
    let mut input = [fill(salt), fill(&utf16)].concat();
    let mut key = Vec::with_capacity(len + digest.len());
    while key.len() < len {
        let mut context = digest::Context::new(digest.algorithm());
        context.update(&vec![purpose as u8; block]);
        context.update(&input);
        let mut hash = context.finish();
        for _ in 1..iterations.min(ITERATIONS_MAX) {
            hash = digest::digest(digest.algorithm(), hash.as_ref());
        }
        key.extend(hash.as_ref());
        let addend: Vec<u8> = hash.as_ref().iter().copied().cycle().take(block).collect();
        for part in input.chunks_mut(block) {
            add(part, &addend);
        }
    }
    key.truncate(len);
    key
}

/// Sets `part` to `part + addend + 1`, as big-endian integers of that width.
fn add(part: &mut [u8], addend: &[u8]) {
    let mut carry = 1;
    for (byte, more) in part.iter_mut().zip(addend).rev() {
        let sum = u16::from(*byte) + u16::from(*more) + carry;
        *byte = sum.to_be_bytes()[1];
        carry = sum >> 8;
    }
}
