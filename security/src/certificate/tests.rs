//! Tests of Java-compatible distinguished names and of corrupt certificates.

use proptest::prelude::*;

use super::*;

const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const VERSION: u8 = 0xa0;
const UID: &[u8] = &asn1_rs::oid!(raw 0.9.2342.19200300.100.1.1);

fn der_value(tag: u8, contents: &[u8]) -> Vec<u8> {
    let mut bytes = vec![tag];
    match u8::try_from(contents.len()) {
        Ok(len) if len < 128 => bytes.push(len),
        _ => {
            bytes.push(0x82);
            bytes.extend(u16::try_from(contents.len()).unwrap().to_be_bytes());
        }
    }
    bytes.extend(contents);
    bytes
}

fn attribute(id: &[u8], tag: u8, text: &str) -> Vec<u8> {
    der_value(SEQUENCE, &[der_value(OBJECT_ID, id), der_value(tag, text.as_bytes())].concat())
}

/// Builds a certificate without a real key or signature. `sets` are the subject's attribute sets.
fn certificate(sets: &[Vec<u8>], end: &[u8]) -> Vec<u8> {
    let algorithm = der_value(SEQUENCE, &der_value(OBJECT_ID, &[0x2b, 0x65, 0x70]));
    let signature = [algorithm.clone(), der_value(3, &[0, 0])].concat();
    let time = if end.len() > 13 { GENERALIZED_TIME } else { UTC_TIME };
    let validity = [der_value(UTC_TIME, b"200101000000Z"), der_value(time, end)].concat();
    let sets: Vec<u8> = sets.iter().flat_map(|set| der_value(SET, set)).collect();
    let signed = [
        der_value(VERSION, &der_value(2, &[2])),
        der_value(2, &[1]),
        algorithm,
        der_value(SEQUENCE, &[]),
        der_value(SEQUENCE, &validity),
        der_value(SEQUENCE, &sets),
        der_value(SEQUENCE, &signature),
    ];
    der_value(SEQUENCE, &[der_value(SEQUENCE, &signed.concat()), signature].concat())
}

/// The expected names come from `X500Principal.getName()` in OpenJDK 17.
#[test]
fn names_are_written_as_java_does() {
    let cn = |text| attribute(&[0x55, 4, 3], 0x0c, text);
    for (sets, name) in [
        (vec![cn("a=b#c")], r"CN=a\=b\#c"),
        (vec![cn("a<b>;c\"d\\e+f  g")], r#"CN=a\<b\>\;c\"d\\e\+f  g"#),
        (vec![attribute(&[0x55, 4, 10], 0x13, "Org"), cn("é,x")], r"CN=é\,x,O=Org"),
        (
            vec![attribute(&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1], 0x16, "a@b.c")],
            "1.2.840.113549.1.9.1=#16056140622e63",
        ),
        (vec![attribute(&[0x55, 4, 5], 0x13, "5")], "2.5.4.5=#130135"),
        (vec![[attribute(UID, 0x0c, "u"), cn("c")].concat()], "UID=u+CN=c"),
    ] {
        let read = Certificate::parse(&certificate(&sets, b"491231235959Z")).unwrap();
        assert_eq!(read.subject, name);
        assert_eq!(read.not_after, 2_524_607_999);
    }
}

#[test]
fn utc_time_and_generalized_time_are_parsed() {
    let end = |text: &[u8]| Certificate::parse(&certificate(&[], text)).map(|read| read.not_after);
    assert_eq!(end(b"700101000001Z"), Some(1));
    assert_eq!(end(b"20000229120000Z"), Some(951_825_600));
    assert_eq!(end(b"99991231235959Z"), Some(253_402_300_799));
    assert_eq!(end(b"70010100000xZ"), None);
}

#[test]
fn a_name_is_read_completely_or_not_at_all() {
    let subject =
        |sets: &[Vec<u8>]| Some(Certificate::parse(&certificate(sets, b"491231235959Z"))?.subject);
    let admin = attribute(&[0x55, 4, 3], 0x0c, "admin");
    for malformed in [der_value(2, &[1]), der_value(SEQUENCE, &[]), vec![SEQUENCE, 9]] {
        assert_eq!(subject(&[[&admin[..], &malformed].concat()]), None);
        assert_eq!(subject(&[admin.clone(), malformed]), None);
    }
    let large_arc = attribute(&[0x88, 0x37, 1], 0x13, "5");
    assert_eq!(subject(&[admin, large_arc]).unwrap(), "2.999.1=#130135,CN=admin");
}

proptest! {
    #[test]
    fn corrupt_input_does_not_panic(at in any::<prop::sample::Index>(), byte: u8, cut in any::<prop::sample::Index>()) {
        let cn = attribute(&[0x55, 4, 3], 0x0c, "ann");
        let mut der = certificate(&[cn], b"491231235959Z");
        let (at, cut) = (at.index(der.len()), cut.index(der.len()));
        der[at] = byte;
        let _ = Certificate::parse(&der);
        prop_assert_eq!(Certificate::parse(&der[..cut]), None);
    }
}
