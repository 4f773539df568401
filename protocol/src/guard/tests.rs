//! Unit tests of the guard. `tests/messages.rs` and `tests/malformed.rs` also decode the bodies that it
//! accepts.

use super::shape::{Kind, Struct};
use super::*;

/// The minimum encoded size of a struct.
fn min_size(shape: &Struct, version: i16, flexible: bool) -> usize {
    let fields: usize = shape
        .fields
        .iter()
        .filter(|field| field.tag < 0 && field.has(version))
        .map(|field| match &field.kind {
            Kind::Fixed(len) => usize::from(*len),
            Kind::Struct(_) if field.nullable(version) => 1,
            Kind::Struct(shape) => min_size(shape, version, flexible),
            _ if flexible => 1,
            Kind::Text => 2,
            Kind::Bytes | Kind::Array(_) => 4,
        })
        .sum();
    fields + usize::from(flexible)
}

fn assert_elements_not_empty(shape: &Struct, version: i16, flexible: bool, path: &str) {
    for field in shape.fields.iter().filter(|field| field.has(version)) {
        match &field.kind {
            Kind::Array(Kind::Struct(element)) => {
                assert!(min_size(element, version, flexible) > 0, "{path} v{version}");
                assert_elements_not_empty(element, version, flexible, path);
            }
            Kind::Struct(inner) => assert_elements_not_empty(inner, version, flexible, path),
            _ => {}
        }
    }
}

#[test]
fn a_count_is_bounded_by_the_bytes_left() {
    for request in requests().iter().chain(response_shapes::RESPONSES) {
        for version in request.from..=request.to {
            let flexible = request.is_flexible(version);
            assert_elements_not_empty(request.body, version, flexible, request.name);
        }
    }
}

#[test]
fn the_table_is_sorted_and_complete() {
    assert!(requests().windows(2).all(|pair| pair[0].key < pair[1].key));
    assert_eq!(shape(0).map(RequestShape::name), Some("Produce"));
    assert_eq!(shape(18).map(RequestShape::versions), Some((0, 5)));
    assert!(shape(7).is_none(), "ControlledShutdown has no version any more");
    assert!(requests().len() > 80);
}

#[test]
fn a_four_byte_metadata_body_is_rejected() {
    // This count makes kafka-protocol abort the process.
    assert_eq!(
        check(3, 0, &[0x7f, 0xff, 0xff, 0xff]),
        Err(GuardError::TooLong { at: 0, len: 0x7fff_ffff, left: 0 })
    );
    assert_eq!(check(3, 0, &[0xff; 4]), Err(GuardError::Null { at: 0 }));
    assert_eq!(check(3, 0, &[0xff, 0xff, 0xff]), Err(GuardError::Truncated { at: 0 }));
    assert_eq!(check(3, 1, &[0xff; 4]).map(|cost| cost.body_bytes), Ok(4));
    assert_eq!(
        check(3, 1, &[0xff, 0xff, 0xff, 0xfe]),
        Err(GuardError::Negative { at: 0, len: -2 })
    );
    let error = check(0, 1, &[]).unwrap_err();
    assert!(
        error.to_string().starts_with("version 1 of API key 0 is not supported, only 3 to "),
        "{error}"
    );
    assert_eq!(check(7, 0, &[]), Err(GuardError::UnknownApi(7)));
}

#[test]
fn strings_have_kafkas_length_limit_in_every_version() {
    // FindCoordinator v4: a type and an array of keys.
    let body = |len: usize| {
        let mut length = Vec::new();
        let mut left = len + 1;
        while left > 0x7f {
            length.push(u8::try_from(left & 0x7f).unwrap() | 0x80);
            left >>= 7;
        }
        length.push(u8::try_from(left).unwrap());
        [&[0, 2][..], &length, &vec![b'x'; len], &[0]].concat()
    };
    assert_eq!(check(10, 4, &body(32_767)).map(|cost| cost.trailing_bytes), Ok(0));
    let expected = GuardError::LongText { at: 2, len: 32_768, max: 32_767 };
    assert_eq!(check(10, 4, &body(32_768)), Err(expected));
}

#[test]
fn tagged_fields_are_checked() {
    // ApiVersions v3: name, version, tags.
    let body = |tags: &[u8]| [&[2, b'a', 2, b'1'][..], tags].concat();
    assert_eq!(check(18, 3, &body(&[0])).map(|cost| cost.trailing_bytes), Ok(0));
    assert_eq!(check(18, 3, &body(&[0, 9, 9])).map(|cost| cost.trailing_bytes), Ok(2));
    // Repeated and out-of-order tags, which Kafka accepts.
    let cost = check(18, 3, &body(&[3, 9, 1, 0, 7, 0, 9, 0])).expect("tolerated");
    assert_eq!(cost.trailing_bytes, 0);
    assert!(cost.decoded_bytes >= 3 * 512);
    assert_eq!(check(18, 3, &body(&[])), Err(GuardError::Truncated { at: 4 }));
    assert_eq!(
        check(18, 3, &body(&[0x80, 0x80, 0x80, 0x80, 0x08])),
        Err(GuardError::TooLong { at: 9, len: 0x8000_0000, left: 0 })
    );
    assert_eq!(
        check(18, 3, &body(&[1, 9, 5, 0])),
        Err(GuardError::TooLong { at: 7, len: 5, left: 1 })
    );
    assert_eq!(check(18, 3, &[0xff; 9]), Err(GuardError::Overlong { at: 0 }));
    let many: Vec<u8> = [0x81, 0x08].into_iter().chain((0..1_025).flat_map(|_| [99, 0])).collect();
    assert_eq!(check(18, 3, &body(&many)), Err(GuardError::Tags { max: 1_024 }));
}

#[test]
fn tags_of_another_version_are_rejected() {
    // Fetch v12 has tag 0 (cluster id) but not tag 1 (replica state, v15).
    let head =
        [&[0; 4][..], &[0; 4], &[0; 4], &[0; 4], &[0], &[0; 4], &[0; 4], &[1], &[1], &[1]].concat();
    let with = |tags: &[u8]| [&head[..], tags].concat();
    assert_eq!(check(1, 12, &with(&[0])).map(|cost| cost.trailing_bytes), Ok(0));
    assert_eq!(check(1, 12, &with(&[1, 0, 2, 2, b'c'])).map(|cost| cost.trailing_bytes), Ok(0));
    assert_eq!(
        check(1, 12, &with(&[1, 1, 1, 0])),
        Err(GuardError::Tag { at: head.len() + 1, tag: 1 })
    );
}

#[test]
fn decoded_memory_is_estimated() {
    // Metadata v1 with 1,000 empty names.
    let body = [&1_000i32.to_be_bytes()[..], &[0; 2_000]].concat();
    let cost = check(3, 1, &body).expect("well formed");
    assert!((50_000..200_000).contains(&cost.decoded_bytes), "{cost:?}");
}

#[test]
fn invalid_utf8_is_repaired_if_the_result_fits() {
    // Metadata v0: an array of names.
    let body = |name: &[u8]| {
        let length = u16::try_from(name.len()).unwrap().to_be_bytes();
        [&[0, 0, 0, 1][..], &length, name].concat()
    };
    let repaired = repair_utf8(3, 0, &body(b"caf\xe9s")).unwrap();
    assert_eq!(repaired, body("caf\u{fffd}s".as_bytes()));
    assert_eq!(repair_utf8(3, 0, &body(b"cafes")), None, "valid UTF-8 needs no repair");
    assert_eq!(
        repair_utf8(3, 0, &body(&[0xe9; 20_000])),
        None,
        "the repaired string would exceed the length limit"
    );
}

#[test]
fn a_response_cannot_take_far_more_memory_than_its_size() {
    let huge = GuardError::TooLong { at: 0, len: 0x7fff_ffff, left: 0 };
    assert_eq!(check_response(3, 0, &[0x7f, 0xff, 0xff, 0xff]), Err(huge));
    // ListGroups v3 with 16,383 groups, each with two empty strings and an empty unknown tag.
    let groups = [1, 1, 1, 9, 0].repeat(16_383);
    let body = [&[0; 6][..], &[0x80, 0x80, 1], &groups, &[0]].concat();
    assert!(matches!(check_response(16, 3, &body), Err(GuardError::Memory { .. })));
}

#[test]
fn a_tagged_field_of_a_response_has_its_declared_size() {
    // ApiVersions v3: an error code, no APIs, the throttle time, and the boolean with tag 3.
    let body = |size| [0, 0, 1, 0, 0, 0, 0, 1, 3, size, 1, 0];
    assert_eq!(check_response(18, 3, &body(1)), Ok(()));
    assert_eq!(check_response(18, 3, &body(2)), Err(GuardError::Tag { at: 8, tag: 3 }));
}
