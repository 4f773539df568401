//! Names the property of a certificate that Java accepts and rustls does not, and the fix.
//!
//! It only explains and warns: whether a certificate is accepted is decided in `trust`.

use ottla_security::certificate::properties::{KeyType, Properties};

use super::algorithms;
use crate::diagnosis::UnsupportedCertificate;

const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
/// P-256, P-384 and P-521.
const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];
const ED25519: &str = "1.3.101.112";
/// The extensions that webpki knows, and so accepts as critical.
const KNOWN_EXTENSIONS: [&str; 6] =
    ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30", "2.5.29.31", "2.5.29.37"];
const NAMES: [(&str, &str); 13] = [
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.10045.4.1", "SHA-1"),
    ("1.2.840.10045.4.3.1", "SHA-224"),
    ("1.2.840.113549.1.1.4", "MD5"),
    ("1.2.840.113549.1.1.5", "SHA-1"),
    ("1.2.840.113549.1.1.10", "RSASSA-PSS, with a salt that is not as long as its SHA-2 hash"),
    ("1.2.840.113549.1.1.14", "SHA-224"),
    ("1.3.101.113", "Ed448"),
    ("1.3.132.0.10", "secp256k1"),
    ("2.5.29.32", "certificatePolicies"),
    ("2.5.29.36", "policyConstraints"),
    ("2.5.29.54", "inhibitAnyPolicy"),
    ("2.16.840.1.101.3.4.3.2", "DSA"),
];

pub(crate) const KEY_TYPES: &str =
    "RSA of 2,048 to 8,192 bits, EC on P-256, P-384 or P-521, or Ed25519";
/// Kafka's documentation described version 1 until 2.5.
const ADD_EXTENSIONS: &str = "sign it again with extensions to get version 3: openssl x509 -req … -extfile \
    FILE, where FILE has the line subjectAltName=DNS:HOST";

/// Where a certificate stands in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    Leaf,
    Intermediate,
    /// In the trust store, where only its name and key are used.
    Anchor,
}

fn name(oid: &str) -> &str {
    NAMES.iter().find(|(known, _)| *known == oid).map_or(oid, |(_, name)| name)
}

impl UnsupportedCertificate {
    pub(super) fn find(certificate: &Properties, position: Position) -> Option<Self> {
        let (property, fix) = key_problem(&certificate.key, position)
            .or_else(|| content_problem(certificate, position))?;
        // A peer chooses its subject, and the text is logged.
        let subject: String =
            certificate.subject.chars().filter(|c| !c.is_control()).take(200).collect();
        Some(Self { cause: format!("the certificate {subject} {property}"), fix })
    }

    /// The first problem in a chain that begins with its leaf. A self-signed certificate is meant for a trust
    /// store.
    pub(super) fn in_own_chain(chain: &[Vec<u8>]) -> Option<Self> {
        let parsed = chain.iter().filter_map(|der| Properties::parse(der));
        parsed.enumerate().find_map(|(index, certificate)| {
            let position = match index {
                _ if certificate.subject == certificate.issuer => Position::Anchor,
                0 => Position::Leaf,
                _ => Position::Intermediate,
            };
            Self::find(&certificate, position)
        })
    }
}

fn key_problem(key: &KeyType, position: Position) -> Option<(String, String)> {
    let kind = match key {
        KeyType::Rsa { bits } if !RSA_BITS.contains(bits) => format!("RSA with {bits} bits"),
        KeyType::RsaPss if position == Position::Leaf => "RSASSA-PSS".to_owned(),
        KeyType::Ec(curve) if !CURVES.contains(&&**curve) => format!("EC on {}", name(curve)),
        KeyType::Other(algorithm) if algorithm != ED25519 => name(algorithm).to_owned(),
        _ => return None,
    };
    Some((format!("has a key of the type {kind}"), format!("issue it for a new key: {KEY_TYPES}")))
}

fn content_problem(certificate: &Properties, position: Position) -> Option<(String, String)> {
    let critical = certificate.critical_extensions.iter();
    let mut unknown = critical.filter(|oid| !KNOWN_EXTENSIONS.contains(&&***oid));
    let (property, fix) = if position == Position::Anchor {
        return None;
    } else if !certificate.is_version_3 {
        ("is X.509 version 1".to_owned(), ADD_EXTENSIONS)
    } else if !algorithms::is_supported_signature(&certificate.signature_id) {
        let property = format!("is signed with {}", name(&certificate.signature));
        (property, "sign it again with SHA-256, or add this certificate itself to the trust store")
    } else if let Some(oid) = unknown.next() {
        let property = format!("marks its extension {} as critical", name(oid));
        (
            property,
            "issue it again without that mark; a CA's certificate can go in the trust store instead",
        )
    } else if certificate.is_ca && position == Position::Leaf {
        let property = "is a CA's certificate (CA:TRUE)".to_owned();
        (
            property,
            "issue it again with CA:FALSE, or add this certificate itself to the trust store",
        )
    } else if certificate.needs_any_usage {
        let property = "has only anyExtendedKeyUsage".to_owned();
        (
            property,
            "issue it again with clientAuth and serverAuth, or without an extended key usage",
        )
    } else {
        return None;
    };
    Some((property, fix.to_owned()))
}
