//! Tests of Java-compatible distinguished names and of corrupt certificates.

use proptest::prelude::*;

use super::*;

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

/// Builds a certificate with only the fields that the parser reads. `sets` are the subject's attribute sets.
fn certificate(sets: &[Vec<u8>], end: &[u8]) -> Vec<u8> {
    let validity = [der_value(UTC_TIME, b"200101000000Z"), der_value(UTC_TIME, end)].concat();
    let sets: Vec<u8> = sets.iter().flat_map(|set| der_value(SET, set)).collect();
    let signed = [
        der_value(VERSION, &der_value(2, &[2])),
        der_value(2, &[1]),
        der_value(SEQUENCE, &[]),
        der_value(SEQUENCE, &[]),
        der_value(SEQUENCE, &validity),
        der_value(SEQUENCE, &sets),
    ];
    der_value(SEQUENCE, &der_value(SEQUENCE, &signed.concat()))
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
        (vec![[attribute(KEYWORDS[8].0, 0x0c, "u"), cn("c")].concat()], "UID=u+CN=c"),
    ] {
        let read = Certificate::parse(&certificate(&sets, b"491231235959Z")).unwrap();
        assert_eq!(read.subject, name);
        assert_eq!(read.not_after, 2_524_607_999);
    }
}

#[test]
fn utc_time_and_generalized_time_are_parsed() {
    assert_eq!(parse_time(UTC_TIME, b"700101000001Z"), Some(1));
    assert_eq!(parse_time(GENERALIZED_TIME, b"20000229120000Z"), Some(951_825_600));
    assert_eq!(parse_time(GENERALIZED_TIME, b"2000022912Z"), None);
    assert_eq!(parse_time(UTC_TIME, b"70010100000xZ"), None);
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
