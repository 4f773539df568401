//! Adds the keys and signatures of private CAs that Java accepts and ring's TLS provider lacks: the curve
//! P-521, ECDSA with SHA-512, and CAs with an RSASSA-PSS key.
//!
//! The cryptography is RustCrypto's and ring's, and webpki still validates every path.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use p521::pkcs8::DecodePrivateKey as _;
use ring::digest::{self, SHA256, SHA384, SHA512};
use ring::signature::{self, RsaParameters, UnparsedPublicKey};
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// An RSASSA-PSS key without restrictions: the OID 1.2.840.113549.1.1.10.
const PSS_KEY: AlgorithmIdentifier =
    AlgorithmIdentifier::from_slice(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a");

static P521_SHA512: Ecdsa = Ecdsa(Curve::P521, &SHA512, alg_id::ECDSA_SHA512);
static ADDED: [Algorithm; 11] = [
    &Ecdsa(Curve::P256, &SHA512, alg_id::ECDSA_SHA512),
    &Ecdsa(Curve::P384, &SHA512, alg_id::ECDSA_SHA512),
    &Ecdsa(Curve::P521, &SHA256, alg_id::ECDSA_SHA256),
    &Ecdsa(Curve::P521, &SHA384, alg_id::ECDSA_SHA384),
    &P521_SHA512,
    &Pss(PSS_KEY, &signature::RSA_PSS_2048_8192_SHA256, alg_id::RSA_PSS_SHA256),
    &Pss(PSS_KEY, &signature::RSA_PSS_2048_8192_SHA384, alg_id::RSA_PSS_SHA384),
    &Pss(PSS_KEY, &signature::RSA_PSS_2048_8192_SHA512, alg_id::RSA_PSS_SHA512),
    // A key that is restricted to one hash has the identifier of its signatures.
    &Pss(alg_id::RSA_PSS_SHA256, &signature::RSA_PSS_2048_8192_SHA256, alg_id::RSA_PSS_SHA256),
    &Pss(alg_id::RSA_PSS_SHA384, &signature::RSA_PSS_2048_8192_SHA384, alg_id::RSA_PSS_SHA384),
    &Pss(alg_id::RSA_PSS_SHA512, &signature::RSA_PSS_2048_8192_SHA512, alg_id::RSA_PSS_SHA512),
];
/// TLS 1.3 uses only the first. In TLS 1.2, the scheme names the hash and not the curve.
static HANDSHAKE_SHA512: [Algorithm; 3] = [&P521_SHA512, ADDED[0], ADDED[1]];

static ALL: LazyLock<Vec<Algorithm>> =
    LazyLock::new(|| [ring().signature_verification_algorithms.all, &ADDED].concat());
static HANDSHAKES: LazyLock<Vec<(SignatureScheme, &[Algorithm])>> = LazyLock::new(|| {
    let added = (SignatureScheme::ECDSA_NISTP521_SHA512, &HANDSHAKE_SHA512[..]);
    [ring().signature_verification_algorithms.mapping, &[added]].concat()
});

#[allow(deprecated, reason = "the replacement adds post-quantum key exchange, which ring lacks")]
fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

pub(super) fn provider() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: WebPkiSupportedAlgorithms {
            all: &ALL,
            mapping: &HANDSHAKES,
        },
        key_provider: &Keys,
        ..ring()
    }
}

/// Whether a certificate's signature of this kind can be verified.
pub(super) fn is_supported_signature(id: &[u8]) -> bool {
    ALL.iter().any(|algorithm| *algorithm.signature_alg_id() == *id)
}

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
struct Ecdsa(Curve, &'static digest::Algorithm, AlgorithmIdentifier);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.1, message);
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(public_key).and_then(|key| {
                    key.verify_prehash(
                        hash.as_ref(),
                        &$curve::ecdsa::Signature::from_der(signature)?,
                    )
                })
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.2
    }
}

#[derive(Debug)]
struct Pss(AlgorithmIdentifier, &'static RsaParameters, AlgorithmIdentifier);

impl SignatureVerificationAlgorithm for Pss {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = UnparsedPublicKey::new(self.1, public_key);
        key.verify(message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.2
    }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let p521 = match &der {
            PrivateKeyDer::Pkcs8(key) => {
                p521::SecretKey::from_pkcs8_der(key.secret_pkcs8_der()).ok()
            }
            PrivateKeyDer::Sec1(key) => p521::SecretKey::from_sec1_der(key.secret_sec1_der()).ok(),
            _ => None,
        };
        // ring is asked first, because a SEC1 key need not name its curve.
        ring().key_provider.load_private_key(der).or_else(|error| match p521 {
            Some(key) => Ok(Arc::new(P521Key(key.into())) as _),
            None => Err(error),
        })
    }
}

/// Its `Debug` output omits the key.
#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
