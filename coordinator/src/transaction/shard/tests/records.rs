//! Tests `__transaction_state` records: bytes written by Kafka, and malformed input.

use bytes::Bytes;

use super::fixture::*;
use crate::fields::RecordError;
use crate::shard::{ReplayRecord, Shard};
use crate::transaction::record::{decode, encode};
use crate::transaction::{TransactionSettings, TransactionShard, TransactionState};

fn hex(text: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digit).collect()
}

// Records that Kafka 4.4 wrote (`__transaction_state-7`).
const KEY_HEX: &str = "0000000a73616d706c652d74786e";
const EMPTY_HEX: &str = concat!(
    "0001000000000000000500000000ea600000000001a2959ec3efffffffffffffffff",
    "0100080000000000000005",
);
const ONGOING_HEX: &str = concat!(
    "0001000000000000000500000000ea6001020d7472616e73616374696f6e73020000000000",
    "000001a2959ec549000001a2959ec549020008000000000000000502020002",
);
const PREPARE_COMMIT_HEX: &str = concat!(
    "0001000000000000000500010000ea6002020d7472616e73616374696f6e73020000000000",
    "000001a2959ec639000001a2959ec549020008000000000000000502020002",
);
const COMPLETE_COMMIT_HEX: &str = concat!(
    "0001000000000000000500010000ea600401000001a2959ec66d000001a2959ec549",
    "020008000000000000000502020002",
);

#[test]
fn kafkas_records_are_read_and_written_back_byte_for_byte() {
    for (value, epoch, state) in [
        (EMPTY_HEX, 0, TransactionState::Empty),
        (ONGOING_HEX, 0, TransactionState::Ongoing),
        (PREPARE_COMMIT_HEX, 1, TransactionState::PrepareCommit),
        (COMPLETE_COMMIT_HEX, 1, TransactionState::CompleteCommit),
    ] {
        let transaction = decode(&hex(value)).unwrap();
        assert_eq!((transaction.producer, transaction.state), (producer(5, epoch), state));
        let record = encode("sample-txn", &transaction, 2);
        assert_eq!((record.key, record.value), (hex(KEY_HEX).into(), Some(hex(value).into())));
    }
}

#[test]
fn records_of_the_first_version_lack_only_tags() {
    let transaction = decode(&hex(ONGOING_HEX)).unwrap();
    let record = encode("sample-txn", &transaction, 0);
    let value = record.value.unwrap();
    assert_eq!(value[..2], [0, 0]);
    let read = decode(&value).unwrap();
    assert_eq!((read.partitions, read.producer), (transaction.partitions, transaction.producer));
    let empty = decode(&hex(EMPTY_HEX)).unwrap();
    let value = encode("sample-txn", &empty, 0).value.unwrap();
    assert_eq!(decode(&value).unwrap().state, TransactionState::Empty);
}

#[test]
fn corrupt_records_fail_without_a_panic() {
    for value in [EMPTY_HEX, ONGOING_HEX, COMPLETE_COMMIT_HEX] {
        let value = hex(value);
        for length in 0..value.len() {
            assert!(decode(&value[..length]).is_err(), "{length} bytes");
        }
    }
    let mut odd = hex(EMPTY_HEX);
    odd[16] = 9;
    let unknown = RecordError::Unknown { field: "state of a transaction", value: 9 };
    assert_eq!(decode(&odd), Err(unknown));
}

#[test]
fn records_of_later_kinds_are_skipped() {
    let mut shard = TransactionShard::new(TransactionSettings::default());
    let key = Bytes::from_static(&[0, 1, 7, 7]);
    shard.replay(ReplayRecord { key: &key, value: Some(&[1]), transaction: None }).unwrap();
    assert!(shard.transactions.is_empty());
}
