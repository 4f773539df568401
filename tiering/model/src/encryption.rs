//! Encrypts and decrypts segment chunks with AES-256-GCM, in the format of Aiven's plugin for Kafka.
//!
//! Keys are managed elsewhere: an RSA key pair wraps them, and [`crate::Encryption`] holds the wrapped key.
//! Invariant: a key encrypts only one segment. So the chunk number is a unique nonce, and a retried upload
//! has the same bytes.
//!
//! ```text
//!   chunk   [nonce, 12 bytes][ciphertext, as long as the plaintext][tag, 16 bytes]
//! ```

use bytes::{Bytes, BytesMut};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

/// The bytes that encryption adds to each chunk and each index.
pub const ENCRYPTION_OVERHEAD: u32 = (NONCE_BYTES + TAG_BYTES) as u32;

const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
/// Indexes use a separate nonce range from log chunks.
const INDEX_NONCE_DOMAIN: u32 = 1;

/// The data is corrupt, or was encrypted with another key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it is damaged, or encrypted with a different key from the one in its manifest")]
pub struct CryptoError;

/// The key that encrypts and decrypts one segment.
pub struct DataKey {
    key: LessSafeKey,
    aad: Vec<u8>,
}

impl std::fmt::Debug for DataKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DataKey")
    }
}

impl DataKey {
    /// `None` for a key that is not 32 bytes long.
    #[must_use]
    pub fn new(key: &[u8], aad: Vec<u8>) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM, key).ok()?;
        Some(Self { key: LessSafeKey::new(key), aad })
    }

    /// Decrypts a chunk.
    ///
    /// # Errors
    /// The chunk is corrupt, or the key is wrong.
    pub fn decrypt(&self, chunk: Bytes) -> Result<Bytes, CryptoError> {
        // Decrypt in place if the buffer is not shared.
        let mut chunk = chunk.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&*shared));
        let nonce = chunk.first_chunk::<NONCE_BYTES>().ok_or(CryptoError)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let decrypted =
            self.key.open_within(nonce, Aad::from(&*self.aad), &mut chunk, NONCE_BYTES..);
        let bytes = decrypted.map_err(|_| CryptoError)?.len();
        chunk.truncate(bytes);
        Ok(chunk.freeze())
    }

    /// Encrypts chunk `number` of the segment's log.
    ///
    /// # Errors
    /// The chunk is larger than 64 GiB.
    pub fn encrypt(&self, number: u32, chunk: &[u8]) -> Result<Vec<u8>, CryptoError> {
        self.encrypt_in_domain(0, number, chunk)
    }

    /// Encrypts an index. An empty index stays empty.
    ///
    /// # Errors
    /// As [`Self::encrypt`].
    pub fn encrypt_index(&self, number: u32, index: &[u8]) -> Result<Vec<u8>, CryptoError> {
        if index.is_empty() {
            Ok(Vec::new())
        } else {
            self.encrypt_in_domain(INDEX_NONCE_DOMAIN, number, index)
        }
    }

    /// Decrypts an index.
    ///
    /// # Errors
    /// As [`Self::decrypt`].
    pub fn decrypt_index(&self, index: Bytes) -> Result<Bytes, CryptoError> {
        if index.is_empty() { Ok(index) } else { self.decrypt(index) }
    }

    fn encrypt_in_domain(
        &self,
        domain: u32,
        number: u32,
        plain: &[u8],
    ) -> Result<Vec<u8>, CryptoError> {
        let number = u128::from(domain) << 32 | u128::from(number);
        let mut nonce = [0; NONCE_BYTES];
        nonce.copy_from_slice(&number.to_be_bytes()[size_of::<u128>() - NONCE_BYTES..]);
        let mut output = Vec::with_capacity(plain.len() + NONCE_BYTES + TAG_BYTES);
        output.extend_from_slice(&nonce);
        output.extend_from_slice(plain);
        let number = Nonce::assume_unique_for_key(nonce);
        let encrypted = &mut output[NONCE_BYTES..];
        let tag = self.key.seal_in_place_separate_tag(number, Aad::from(&*self.aad), encrypted);
        output.extend_from_slice(tag.map_err(|_| CryptoError)?.as_ref());
        Ok(output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(first: u8) -> DataKey {
        let mut key = [7; 32];
        key[0] = first;
        DataKey::new(&key, vec![1, 2, 3]).unwrap()
    }

    #[test]
    fn only_the_same_key_decrypts_a_chunk() {
        let chunk = b"records of a segment".repeat(100);
        let output = key(1).encrypt(3, &chunk).unwrap();
        assert_eq!(output.len(), chunk.len() + ENCRYPTION_OVERHEAD as usize);
        assert_eq!(output, key(1).encrypt(3, &chunk).unwrap(), "a retry gives the same ciphertext");
        assert_eq!(key(1).decrypt(output.clone().into()).as_deref(), Ok(&*chunk));
        let kept = Bytes::from(output.clone());
        assert_eq!(key(1).decrypt(kept.clone()).as_deref(), Ok(&*chunk), "the buffer is shared");
        assert_eq!(kept, output);
        assert_eq!(key(2).decrypt(kept), Err(CryptoError));
        for at in [0, 20, output.len() - 1] {
            let mut wrong = output.clone();
            wrong[at] ^= 1;
            assert_eq!(key(1).decrypt(wrong.into()), Err(CryptoError), "byte {at}");
        }
        assert_eq!(key(1).decrypt(output[..NONCE_BYTES + 3].to_vec().into()), Err(CryptoError));
        assert!(DataKey::new(&[0; 16], Vec::new()).is_none());
    }

    #[test]
    fn nonces_are_unique_within_a_segment() {
        let nonces =
            [key(1).encrypt(0, b"a"), key(1).encrypt(1, b"a"), key(1).encrypt_index(0, b"a")];
        let nonces: std::collections::BTreeSet<_> =
            nonces.into_iter().map(|chunk| chunk.unwrap()[..NONCE_BYTES].to_vec()).collect();
        assert_eq!(nonces.len(), 3);
        assert_eq!(key(1).encrypt_index(4, b""), Ok(Vec::new()));
        assert_eq!(key(1).decrypt_index(Bytes::new()), Ok(Bytes::new()));
    }
}
