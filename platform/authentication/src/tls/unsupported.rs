//! Names the property of a certificate that Java accepts and rustls does not, and the fix.
//!
//! It only explains and warns: whether a certificate is accepted is decided in `trust`.

use ottla_security::certificate::properties::{KeyType, NameKind, Properties};

use super::algorithms;
use crate::diagnosis::UnsupportedCertificate;

const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
/// P-256, P-384 and P-521.
const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];
const ED25519: &str = "1.3.101.112";
/// The extensions that webpki knows, and so accepts as critical.
const KNOWN_EXTENSIONS: [&str; 6] =
    ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30", "2.5.29.31", "2.5.29.37"];
const RSA_PSS: &str = "1.2.840.113549.1.1.10";
/// webpki refuses every name of these kinds below a CA that constrains the kind. It has no option for that.
const UNCHECKED_NAMES: [(NameKind, &str); 4] = [
    (NameKind::Directory, "dirName"),
    (NameKind::Email, "email"),
    (NameKind::Uri, "URI"),
    (NameKind::OtherName, "otherName"),
];
/// webpki's limit, which has no option either.
const INTERMEDIATES_MAX: usize = 6;
const NAMES: [(&str, &str); 13] = [
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.10045.4.1", "SHA-1"),
    ("1.2.840.10045.4.3.1", "SHA-224"),
    ("1.2.840.113549.1.1.4", "MD5"),
    ("1.2.840.113549.1.1.5", "SHA-1"),
    (RSA_PSS, "RSASSA-PSS, with a salt length or an MGF1 hash that does not match its SHA-2 hash"),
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

/// OpenSSL 3.0 uses the longest possible salt by default, whatever the hash.
const SHORTEN_SALT: &str = "sign it again with openssl's options -sha256 -sigopt rsa_padding_mode:pss \
    -sigopt rsa_pss_saltlen:digest, or add this certificate itself to the trust store";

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

/// A peer chooses its subject, and the text is logged.
fn subject(certificate: &Properties) -> String {
    certificate.subject.chars().filter(|c| !c.is_control()).take(200).collect()
}

impl UnsupportedCertificate {
    pub(super) fn find(certificate: &Properties, position: Position) -> Option<Self> {
        let (property, fix) = key_problem(&certificate.key, position)
            .or_else(|| content_problem(certificate, position))?;
        Some(Self { cause: format!("the certificate {} {property}", subject(certificate)), fix })
    }

    /// The first problem in a chain that begins with its leaf.
    pub(super) fn in_chain(chain: &[(Properties, Position)]) -> Option<Self> {
        // A trusted issuer comes first, because a new signature would not help against its key.
        let (anchors, sent): (Vec<_>, Vec<_>) =
            chain.iter().partition(|(_, position)| *position == Position::Anchor);
        let mut all = anchors.into_iter().chain(sent);
        let problem = all.find_map(|(one, position)| Self::find(one, *position));
        problem.or_else(|| Self::in_length(chain)).or_else(|| {
            let ((leaf, _), cas) = chain.split_first()?;
            // Every certificate has a directory name: its subject.
            let is_used =
                |kind: NameKind| kind == NameKind::Directory || leaf.alt_names.contains(&kind);
            cas.iter().find_map(|(ca, _)| Self::in_name_constraints(ca, is_used))
        })
    }

    fn in_length(chain: &[(Properties, Position)]) -> Option<Self> {
        let ((leaf, _), cas) = chain.split_first()?;
        let intermediate_of = |one: &&Properties| {
            let (ca, position) = cas.iter().rfind(|(ca, _)| ca.subject == one.issuer)?;
            (*position == Position::Intermediate && ca.subject != ca.issuer).then_some(ca)
        };
        std::iter::successors(Some(leaf), intermediate_of).nth(INTERMEDIATES_MAX + 1)?;
        Some(Self {
            cause: format!(
                "the certificate {} is below more than {INTERMEDIATES_MAX} intermediate CAs",
                subject(leaf)
            ),
            fix: "add one of those CAs to the trust store".to_owned(),
        })
    }

    /// A CA's constraint that webpki cannot check, on a kind of name that `is_used` below the CA.
    pub(super) fn in_name_constraints(
        ca: &Properties,
        is_used: impl Fn(NameKind) -> bool,
    ) -> Option<Self> {
        let constrained = ca.name_constraints.as_ref()?;
        let (kind, name) = UNCHECKED_NAMES
            .into_iter()
            .find(|(kind, _)| constrained.contains(kind) && is_used(*kind))?;
        let (refused, fix) = if kind == NameKind::Directory {
            let fix = "use a CA without dirName constraints";
            ("every certificate below that CA".to_owned(), fix.to_owned())
        } else {
            (
                format!("a certificate with any {name} in its subjectAltName"),
                format!("issue the certificate again without its {name}"),
            )
        };
        Some(Self {
            cause: format!(
                "the CA {} has name constraints on {name}, which Ottla cannot check, so it refuses \
                 {refused}",
                subject(ca)
            ),
            fix: format!(
                "{fix}, or add the client's or broker's own certificate to the trust store"
            ),
        })
    }

    /// Explains a violation of constraints that webpki can check. Java refuses such a chain too.
    pub(super) fn outside_name_constraints(chain: &[(Properties, Position)]) -> Option<Self> {
        let (leaf, ca) = leaf_and_constrained_ca(chain)?;
        Some(Self {
            cause: format!(
                "the certificate {} has a name that the name constraints of the CA {} do not allow",
                subject(leaf),
                subject(ca)
            ),
            fix:
                "issue it again with only the names that the CA permits; `openssl x509 -noout -ext \
                  nameConstraints -in CA_FILE` lists them"
                    .to_owned(),
        })
    }

    /// A server's CN does not count below a CA with name constraints, which webpki does not apply to it.
    pub(super) fn constrained_common_name(chain: &[(Properties, Position)]) -> Option<Self> {
        let (leaf, ca) = leaf_and_constrained_ca(chain)?;
        leaf.relies_on_common_name().then(|| Self {
            cause: format!(
                "the certificate {} has no host in a subjectAltName, and its CN does not count as one \
                 under the name constraints of the CA {}",
                subject(leaf),
                subject(ca)
            ),
            fix: "issue it again with subjectAltName=DNS:HOST".to_owned(),
        })
    }
}

fn leaf_and_constrained_ca(chain: &[(Properties, Position)]) -> Option<(&Properties, &Properties)> {
    let ((leaf, _), cas) = chain.split_first()?;
    let (ca, _) = cas.iter().find(|(ca, _)| ca.name_constraints.is_some())?;
    Some((leaf, ca))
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
        let usual = "sign it again with SHA-256, or add this certificate itself to the trust store";
        (property, if certificate.signature == RSA_PSS { SHORTEN_SALT } else { usual })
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
