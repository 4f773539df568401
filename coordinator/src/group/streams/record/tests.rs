//! Tests streams group records: bytes written by Kafka's classes, and malformed input.

use super::*;
use crate::group::record_key::RecordKey;

fn hex(text: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digit).collect()
}

/// Values as the classes of Kafka 4.4.0 write them, with the type of the key that they belong to.
const KAFKA_RECORDS: [(i16, &str); 8] = [
    (
        17,
        concat!(
            "000000000003010203040506070802000400000000011902156e756d2e7374616e6462792e7265706c6963",
            "6173023100"
        ),
    ),
    (17, "0000000000020000000000000000020204000000040304fffffffe"),
    (
        19,
        concat!(
            "00000002720f6170702d312d636f6e73756d65720b2f3132372e302e302e31000493e00000000003703101",
            "02689c400002057a6f6e6502610000"
        ),
    ),
    (19, "000002690002630b2f3132372e302e302e31000493e000000000037031ff0100"),
    (20, "0000000000030100080000018bcfe56800"),
    (21, "0000020230030000000000000002000202310200000001000100"),
    (
        22,
        concat!(
            "000000000003000000020202023003000000000000000201000903000000020000000302023102000000",
            "01000102023002000000010100050200000002010100"
        ),
    ),
    (
        23,
        concat!(
            "0000000000000202300203696e0102146170702d636f756e742d6368616e67656c6f67000000000001020f",
            "636c65616e75702e706f6c69637908636f6d70616374000002126170702d722d7265706172746974696f6e",
            "01020200000101000000"
        ),
    ),
];

fn key(key_type: i16) -> StreamsKey {
    let mut bytes = key_type.to_be_bytes().to_vec();
    for text in ["g", "m"] {
        bytes.extend([0, 1]);
        bytes.extend(text.as_bytes());
    }
    match RecordKey::decode(&bytes) {
        Ok(RecordKey::Streams { group, key }) if &*group == "g" => key,
        other => panic!("{other:?}"),
    }
}

#[test]
fn kafkas_records_are_read_and_written_back_byte_for_byte() {
    for (key_type, value) in KAFKA_RECORDS {
        let change = StreamsChange::decode(key(key_type), Some(&hex(value))).unwrap();
        let again = change.record("g");
        assert_eq!(again.key[..2], key_type.to_be_bytes());
        assert_eq!(again.value.as_deref(), Some(&hex(value)[..]), "{change:?}");
    }
    let StreamsChange::Current(_, Some(current)) =
        StreamsChange::decode(key(22), Some(&hex(KAFKA_RECORDS[6].1))).unwrap()
    else {
        panic!()
    };
    let task = |partition| TaskId::new(&"0".into(), partition);
    assert_eq!(current.assigned.active, BTreeMap::from([(task(0), 2), (task(2), 3)]));
    assert_eq!(current.revoking.active, BTreeMap::from([(task(1), 2)]));
}

#[test]
fn truncated_records_are_errors() {
    for (key_type, value) in KAFKA_RECORDS {
        let whole = hex(value);
        for end in 0..whole.len() {
            StreamsChange::decode(key(key_type), Some(&whole[..end])).unwrap_err();
        }
        assert!(StreamsChange::decode(key(key_type), None).unwrap().is_tombstone());
    }
}
