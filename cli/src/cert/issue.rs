//! Generates keys and signs certificates that Java, OpenSSL and rustls accept.
//!
//! This module does no file I/O.
//! Invariant: a CA's name is derived from its key, so a certificate is never attributed to the wrong CA.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use ring::digest::{SHA256, digest};

use super::files::Identity;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::record::base64;

const DAY_SECS: u64 = 86_400;
const CA_VALIDITY_DAYS: u64 = 3_650;
/// The longest validity that Apple's systems accept for a server certificate.
const LEAF_VALIDITY_DAYS: u64 = 825;
/// Certificates are backdated by this much, for clients whose clocks are behind.
const BACKDATED_SECS: i64 = 3_600;

/// Signs certificates.
pub(super) struct CertificateAuthority {
    key: KeyPair,
    params: CertificateParams,
    name: String,
}

impl CertificateAuthority {
    /// Creates a CA with this PKCS#8 key, or with a new key.
    pub(super) fn new(key: Option<&[u8]>) -> Result<Self, Failure> {
        let key =
            key.map_or_else(KeyPair::generate, KeyPair::try_from).map_err(certificate_failure)?;
        let fingerprint = digest(&SHA256, key.public_key_raw());
        let fingerprint = base64::hex(&fingerprint.as_ref()[..4]);
        let name = format!("Ottla development authority {fingerprint}");
        let mut params = subject_params(&name, Vec::new())?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(Self { key, params, name: format!("CN={name}") })
    }

    /// The issuer name in the certificates that this CA signs.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The CA's self-signed certificate.
    pub(super) fn self_signed(&self, now: i64) -> Result<Identity, Failure> {
        let params = with_validity(self.params.clone(), now, CA_VALIDITY_DAYS);
        let certificate = params.self_signed(&self.key).map_err(certificate_failure)?;
        Identity::new(self.key.serialized_der(), certificate.der())
    }

    /// Generates a key and a certificate for client authentication. With `hosts`, it is also a server
    /// certificate.
    pub(super) fn sign(
        &self,
        name: &str,
        hosts: Vec<String>,
        now: i64,
    ) -> Result<Identity, Failure> {
        // Brokers are clients of each other.
        let server = (!hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth);
        let mut params = with_validity(subject_params(name, hosts)?, now, LEAF_VALIDITY_DAYS);
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            server.into_iter().chain([ExtendedKeyUsagePurpose::ClientAuth]).collect();
        let key = KeyPair::generate().map_err(certificate_failure)?;
        let issuer = Issuer::from_params(&self.params, &self.key);
        let certificate = params.signed_by(&key, &issuer).map_err(certificate_failure)?;
        Identity::new(key.serialized_der(), certificate.der())
    }
}

fn subject_params(name: &str, hosts: Vec<String>) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(hosts).map_err(certificate_failure)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

fn with_validity(mut params: CertificateParams, now: i64, days: u64) -> CertificateParams {
    let begins = Duration::from_secs((now - BACKDATED_SECS).max(0).unsigned_abs());
    params.not_before = date_time_ymd(1970, 1, 1) + begins;
    params.not_after = params.not_before + Duration::from_secs(days * DAY_SECS);
    params
}

fn certificate_failure(error: Error) -> Failure {
    Failure::new("CERTIFICATE", format!("cannot create a certificate: {error}"), Exit::ItemFailed)
}
