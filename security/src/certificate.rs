//! Parses the subject, issuer, host names and validity period of an X.509 certificate.
//!
//! Distinguished names are formatted as Java's `X500Principal` does (RFC 2253), because ACLs and mapping
//! rules use that form. This module does not verify certificates.
//! Invariant: malformed input returns `None` and never panics.

use std::fmt::Write as _;
use std::net::IpAddr;

use crate::calendar::days_since_1970;
use crate::der::{OBJECT_ID, OCTET_STRING, Reader, SEQUENCE, SET};

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The explicit tag of the version, which old certificates lack.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// The OID of the subject alternative name extension. The tags of the two name types that are read follow.
const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 0x11];
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The attribute types that have RFC 2253 keywords, by encoded OID.
const KEYWORDS: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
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
        let mut outer = Reader(der);
        let mut certificate = Reader(outer.expect(SEQUENCE)?);
        let mut signed = Reader(certificate.expect(SEQUENCE)?);
        if signed.0.first() == Some(&VERSION) {
            signed.next()?;
        }
        // Skip the serial number and the signature algorithm.
        for _ in 0..2 {
            signed.next()?;
        }
        let issuer = distinguished_name(signed.expect(SEQUENCE)?)?;
        let mut validity = Reader(signed.expect(SEQUENCE)?);
        let (begins, ends) = (validity.next()?, validity.next()?);
        let subject = distinguished_name(signed.expect(SEQUENCE)?)?;
        let (not_before, not_after) =
            (parse_time(begins.0, begins.1)?, parse_time(ends.0, ends.1)?);
        let hosts = hosts(signed).unwrap_or_default();
        Some(Self { subject, issuer, hosts, not_before, not_after })
    }
}

/// Reads the subject alternative names from the fields after the subject.
fn hosts(mut rest: Reader<'_>) -> Option<Vec<String>> {
    let extensions = find_tag(&mut rest, EXTENSIONS)?;
    let mut extensions = Reader(Reader(extensions).expect(SEQUENCE)?);
    loop {
        let mut extension = Reader(extensions.expect(SEQUENCE)?);
        if extension.expect(OBJECT_ID)? != SUBJECT_ALT_NAME {
            continue;
        }
        // The optional `critical` flag may precede the value.
        let value = find_tag(&mut extension, OCTET_STRING)?;
        let mut names = Reader(Reader(value).expect(SEQUENCE)?);
        return Some(std::iter::from_fn(|| names.next()).filter_map(parse_alt_name).collect());
    }
}

/// The next value with this tag.
fn find_tag<'a>(values: &mut Reader<'a>, wanted: u8) -> Option<&'a [u8]> {
    loop {
        let (tag, value) = values.next()?;
        if tag == wanted {
            return Some(value);
        }
    }
}

fn parse_alt_name((tag, value): (u8, &[u8])) -> Option<String> {
    match tag {
        DNS_NAME => std::str::from_utf8(value).ok().map(str::to_owned),
        IP_ADDRESS => {
            let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(value).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Formats a distinguished name with the most specific component first, which reverses the certificate's
/// order.
fn distinguished_name(sequence: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    let mut sets = Reader(sequence);
    while !sets.0.is_empty() {
        let mut set = Reader(sets.expect(SET)?);
        let mut attributes = Vec::new();
        while !set.0.is_empty() {
            let mut attribute = Reader(set.expect(SEQUENCE)?);
            let id = attribute.expect(OBJECT_ID)?;
            let encoded = attribute.0;
            let (tag, value) = attribute.next()?;
            attributes.push(attribute_text(id, tag, value, encoded)?);
        }
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute_text(id: &[u8], tag: u8, value: &[u8], encoded: &[u8]) -> Option<String> {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == id).map(|(_, keyword)| *keyword);
    match (keyword, decode_string(tag, value)) {
        (Some(keyword), Some(text)) => Some(format!("{keyword}={}", escape(&text))),
        (keyword, _) => {
            let mut text = match keyword {
                Some(keyword) => keyword.to_owned(),
                None => dotted_oid(id)?,
            };
            text.push_str("=#");
            for byte in encoded {
                write!(text, "{byte:02x}").ok()?;
            }
            Some(text)
        }
    }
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

fn dotted_oid(id: &[u8]) -> Option<String> {
    let mut numbers = Vec::new();
    let mut number: u64 = 0;
    for byte in id {
        number = number.checked_mul(128)? | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            if numbers.is_empty() {
                let first = (number / 40).min(2);
                numbers.push(first);
                number -= first * 40;
            }
            numbers.push(number);
            number = 0;
        }
    }
    Some(numbers.iter().map(u64::to_string).collect::<Vec<_>>().join("."))
}

/// Parses `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ` into Unix seconds.
fn parse_time(kind: u8, text: &[u8]) -> Option<i64> {
    let digits = text.strip_suffix(b"Z")?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = |part: &[u8]| part.iter().fold(0, |n, digit| n * 10 + i64::from(digit - b'0'));
    let (year, rest) = match kind {
        UTC_TIME => {
            let (year, rest) = digits.split_at_checked(2)?;
            let year = number(year);
            (if year < 50 { year + 2000 } else { year + 1900 }, rest)
        }
        GENERALIZED_TIME => digits.split_at_checked(4).map(|(year, rest)| (number(year), rest))?,
        _ => return None,
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    let [month, day, hour, minute, second] = pairs else { return None };
    let days = days_since_1970(year, number(month), number(day));
    Some(days * 86_400 + number(hour) * 3_600 + number(minute) * 60 + number(second))
}

#[cfg(test)]
mod tests;
