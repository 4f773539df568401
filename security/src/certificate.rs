//! Parses the subject, issuer, host names and validity period of an X.509 certificate.
//!
//! Distinguished names are formatted as Java's `X500Principal` does (RFC 2253), because ACLs and mapping
//! rules use that form. This module does not verify certificates.
//! Invariant: malformed input returns `None` and never panics.

use std::net::IpAddr;

use asn1_rs::{Any, BerSequence, FromBer as _, Oid, SetOf, Tagged as _, ToDer as _};
use x509_parser::prelude::{GeneralName, X509Name, parse_x509_certificate};

pub mod properties;

/// The attribute types that have RFC 2253 keywords.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The parsed fields of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// Such as `CN=ann,OU=sales,O=Example`.
    pub subject: String,
    /// The distinguished name of the signer.
    pub issuer: String,
    /// The DNS names and IP addresses among the subject alternative names.
    pub hosts: Vec<String>,
    /// Seconds since 1970.
    pub not_before: i64,
    pub not_after: i64,
}

impl Certificate {
    /// Parses a DER-encoded certificate.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = parse_x509_certificate(der).ok()?;
        let alt_names = certificate.subject_alternative_name().ok().flatten();
        let alt_names = alt_names.iter().flat_map(|names| &names.value.general_names);
        Some(Self {
            subject: distinguished_name(certificate.subject())?,
            issuer: distinguished_name(certificate.issuer())?,
            hosts: alt_names.filter_map(host).collect(),
            not_before: certificate.validity().not_before.timestamp(),
            not_after: certificate.validity().not_after.timestamp(),
        })
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(value) => {
            let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(value).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

#[derive(BerSequence)]
struct Attribute<'a> {
    id: Oid<'a>,
    value: Any<'a>,
}

/// Formats a distinguished name with the most specific component first, which reverses the certificate's
/// order.
fn distinguished_name(name: &X509Name<'_>) -> Option<String> {
    // `X509Name` silently ends at a malformed component, and the shorter name could be another user's.
    let (_, sets) = Vec::<SetOf<Attribute<'_>>>::from_ber(name.as_raw()).ok()?;
    let parts = sets
        .iter()
        .rev()
        .map(|set| Some(set.iter().map(attribute_text).collect::<Option<Vec<_>>>()?.join("+")));
    Some(parts.collect::<Option<Vec<_>>>()?.join(","))
}

fn attribute_text(Attribute { id, value }: &Attribute<'_>) -> Option<String> {
    let (id, encoded) = (dotted_oid(id)?, value.to_der_vec().ok()?);
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, decode_string(*encoded.first()?, value.data)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}=#{hex}", keyword.unwrap_or(&id)))
}

fn decode_string(tag: u8, value: &[u8]) -> Option<String> {
    match tag {
        // UTF8String, PrintableString, IA5String.
        0x0c | 0x13 | 0x16 => String::from_utf8(value.to_vec()).ok(),
        // TeletexString, read as Latin-1 by convention.
        0x14 => Some(value.iter().map(|byte| char::from(*byte)).collect()),
        // BMPString.
        0x1e if value.len().is_multiple_of(2) => {
            let (pairs, _) = value.as_chunks::<2>();
            let units: Vec<u16> = pairs.iter().map(|pair| u16::from_be_bytes(*pair)).collect();
            String::from_utf16(&units).ok()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    let last = text.chars().count().saturating_sub(1);
    for (at, c) in text.chars().enumerate() {
        if ",=+<>#;\"\\".contains(c) || (c == ' ' && (at == 0 || at == last)) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// The first encoded number holds two arcs, which `Oid`'s own formatting splits wrongly from 2.40 on.
fn dotted_oid(id: &Oid<'_>) -> Option<String> {
    let encoded = Oid::new_relative(id.as_bytes().into());
    let mut numbers = encoded.iter_bigint();
    let both = u64::try_from(numbers.next()?).ok()?;
    let first = (both / 40).min(2);
    let arcs = [first, both - first * 40].map(Into::into).into_iter().chain(numbers);
    Some(arcs.map(|arc| arc.to_string()).collect::<Vec<_>>().join("."))
}

#[cfg(test)]
mod tests;
