//! Reads the properties of an X.509 certificate in which TLS libraries differ. It verifies nothing.

use std::net::IpAddr;

use asn1_rs::{Any, FromDer as _, Oid};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Version, parse_x509_certificate};
use x509_parser::public_key::{PublicKey, RSAPublicKey};

use super::{decode_string, distinguished_name};

/// What decides whether a TLS library accepts a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Properties {
    pub subject: String,
    pub issuer: String,
    pub is_version_3: bool,
    pub is_ca: bool,
    pub key: KeyType,
    /// The dotted OID of the issuer's signature.
    pub signature: String,
    /// The contents of that signature's `AlgorithmIdentifier`, with its parameters.
    pub signature_id: Vec<u8>,
    /// As dotted OIDs.
    pub critical_extensions: Vec<String>,
    /// The kinds of names that a CA permits or excludes. `None` without name constraints.
    pub name_constraints: Option<Vec<NameKind>>,
    /// The kinds of its subject alternative names.
    pub alt_names: Vec<NameKind>,
    /// It relies on `anyExtendedKeyUsage` for a TLS client or server.
    pub needs_any_usage: bool,
    /// Its extended key usage allows no TLS server.
    pub excludes_servers: bool,
    /// The most specific CN, unless a subject alternative name is a DNS name.
    host_in_subject: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyType {
    Rsa {
        bits: usize,
    },
    RsaPss,
    /// With the curve's dotted OID.
    Ec(String),
    /// With the algorithm's dotted OID.
    Other(String),
}

/// The form of a subject alternative name or a name constraint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    Dns,
    Ip,
    Directory,
    Email,
    Uri,
    /// `otherName`, such as Active Directory's user principal name.
    OtherName,
    Unknown,
}

const RSA_PSS: &str = "1.2.840.113549.1.1.10";

impl Properties {
    /// Parses a DER-encoded certificate.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let critical = certificate.extensions().iter().filter(|extension| extension.critical);
        let usage = certificate.extended_key_usage().ok().flatten().map(|usage| usage.value);
        let alt_names = certificate.subject_alternative_name().ok().flatten();
        let alt_names = alt_names.iter().flat_map(|names| &names.value.general_names);
        Some(Self {
            subject: distinguished_name(certificate.subject())?,
            issuer: distinguished_name(certificate.issuer())?,
            is_version_3: certificate.version() == X509Version::V3,
            is_ca: certificate.is_ca(),
            key: key_type(&certificate),
            signature: certificate.signature_algorithm.algorithm.to_id_string(),
            signature_id: signature_id(der)?.to_vec(),
            critical_extensions: critical.map(|extension| extension.oid.to_id_string()).collect(),
            name_constraints: name_constraints(&certificate),
            alt_names: alt_names.map(name_kind).collect(),
            needs_any_usage: usage
                .is_some_and(|one| one.any && !one.client_auth && !one.server_auth),
            excludes_servers: usage.is_some_and(|one| !one.any && !one.server_auth),
            host_in_subject: host_in_subject(&certificate),
        })
    }

    /// Whether only the CN can name a host.
    #[must_use]
    pub fn relies_on_common_name(&self) -> bool {
        self.host_in_subject.is_some() && !self.alt_names.contains(&NameKind::Ip)
    }

    /// Whether the subject names this host. Java and OpenSSL look there if a certificate has no DNS name.
    #[must_use]
    pub fn has_host_in_subject(&self, host: &str) -> bool {
        let Some(name) = self.host_in_subject.as_ref().filter(|_| host.parse::<IpAddr>().is_err())
        else {
            return false;
        };
        match (name.strip_prefix("*."), host.split_once('.')) {
            (Some(domain), Some((_, rest))) => {
                domain.contains('.') && domain.eq_ignore_ascii_case(rest)
            }
            _ => name.eq_ignore_ascii_case(host),
        }
    }
}

fn name_kind(name: &GeneralName<'_>) -> NameKind {
    match name {
        GeneralName::DNSName(_) => NameKind::Dns,
        GeneralName::IPAddress(_) => NameKind::Ip,
        GeneralName::DirectoryName(_) => NameKind::Directory,
        GeneralName::RFC822Name(_) => NameKind::Email,
        GeneralName::URI(_) => NameKind::Uri,
        GeneralName::OtherName(..) => NameKind::OtherName,
        _ => NameKind::Unknown,
    }
}

fn name_constraints(certificate: &X509Certificate<'_>) -> Option<Vec<NameKind>> {
    // Malformed constraints must not pass for none.
    let Ok(extension) = certificate.name_constraints() else { return Some(Vec::new()) };
    let constraints = extension?.value;
    let subtrees = constraints.permitted_subtrees.iter().chain(&constraints.excluded_subtrees);
    Some(subtrees.flatten().map(|subtree| name_kind(&subtree.base)).collect())
}

fn key_type(certificate: &X509Certificate<'_>) -> KeyType {
    let key = certificate.public_key();
    let algorithm = key.algorithm.algorithm.to_id_string();
    let curve = key.algorithm.parameters.as_ref().and_then(|any| Oid::try_from(any).ok());
    match (key.parsed(), curve) {
        _ if algorithm == RSA_PSS => KeyType::RsaPss,
        (Ok(PublicKey::RSA(key)), _) => KeyType::Rsa { bits: modulus_bits(&key) },
        (Ok(PublicKey::EC(_)), Some(curve)) => KeyType::Ec(curve.to_id_string()),
        _ => KeyType::Other(algorithm),
    }
}

fn modulus_bits(key: &RSAPublicKey<'_>) -> usize {
    8 * key.modulus.iter().skip_while(|byte| **byte == 0).count()
}

/// The second field of the certificate's sequence.
fn signature_id(der: &[u8]) -> Option<&[u8]> {
    let (_, certificate) = Any::from_der(der).ok()?;
    let (rest, _signed_part) = Any::from_der(certificate.data).ok()?;
    Some(Any::from_der(rest).ok()?.1.data)
}

fn host_in_subject(certificate: &X509Certificate<'_>) -> Option<String> {
    let names = certificate.subject_alternative_name().ok()?;
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    if names.any(|name| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..))) {
        return None;
    }
    let value = certificate.subject().iter_common_name().last()?.attr_value();
    decode_string(u8::try_from(value.tag().0).ok()?, value.data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::{KeyStore, Passwords};

    #[test]
    fn a_common_name_matches_one_host_or_one_label_and_no_address() {
        let store = KeyStore::read(include_bytes!("../stores/files/ca.pem"), Passwords::default());
        let parsed = Properties::parse(&store.unwrap().certificates[0]).unwrap();
        for (name, host, matches) in [
            ("Kafka1.example.com", "kafka1.EXAMPLE.com", true),
            ("kafka1.example.com", "kafka2.example.com", false),
            ("*.example.com", "kafka1.example.com", true),
            ("*.example.com", "a.kafka1.example.com", false),
            ("*.example.com", "example.com", false),
            ("*.com", "example.com", false),
            ("10.0.0.1", "10.0.0.1", false),
        ] {
            let named = Properties { host_in_subject: Some(name.to_owned()), ..parsed.clone() };
            assert_eq!(named.has_host_in_subject(host), matches, "{name} for {host}");
        }
    }
}
