//! Encodes and decodes the records of `__transaction_state`.
//!
//! Writes `TransactionLogKey/Value` as Kafka 4.4 does, with two tagged fields that Kafka ignores, and reads
//! every version that Kafka reads. It does not apply them.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_protocol::model::{ProducerEpoch, ProducerId, Timestamp};

use super::state::{EndVersion, Partitions, Transaction, TransactionState};
use crate::fields::{FieldReader, RecordError, put_text, put_varint};
use crate::shard::{Producer, ShardRecord};

const KEY: i16 = 0;
/// The only version that Kafka before 3.8 reads. Written while `transaction.version` is 0.
const VALUE_PLAIN: i16 = 0;
const VALUE_FLEXIBLE: i16 = 1;

const PREVIOUS_ID_TAG: usize = 0;
const NEXT_ID_TAG: usize = 1;
const VERSION_TAG: usize = 2;
/// An Ottla-specific tag: the epoch before a producer's recovery from an error, so that its retry is
/// recognised after a failover too. Kafka skips unknown tags, and fences such a producer.
const LAST_EPOCH_TAG: usize = 10_000;
/// Another one, so that a new coordinator knows whether an unclean election came after the transaction began.
/// If it is missing, every election counts as later.
const LOSSY_ELECTIONS_TAG: usize = 10_001;

pub(super) fn tombstone(id: &str) -> ShardRecord {
    ShardRecord { key: encode_key(id), value: None }
}

/// The record of an id, for a cluster at this `transaction.version`.
pub(super) fn encode(id: &str, transaction: &Transaction, version: i16) -> ShardRecord {
    let flexible = version >= 1;
    let mut out = BytesMut::with_capacity(128);
    out.put_i16(if flexible { VALUE_FLEXIBLE } else { VALUE_PLAIN });
    out.put_i64(transaction.producer.id.get());
    out.put_i16(transaction.producer.epoch.get());
    out.put_i32(transaction.timeout_ms);
    out.put_i8(state_id(transaction.state));
    put_partitions(&mut out, transaction, flexible);
    out.put_i64(transaction.updated.get());
    out.put_i64(transaction.started.get());
    if flexible {
        put_tags(&mut out, transaction);
    }
    ShardRecord { key: encode_key(id), value: Some(out.freeze()) }
}

/// Decodes the transactional id; `None` for an unknown key type.
pub(super) fn decode_key(bytes: &[u8]) -> Result<Option<Arc<str>>, RecordError> {
    let mut fields = FieldReader::plain(bytes);
    match fields.i16("key type")? {
        KEY => fields.text("transactional id").map(Some),
        _ => Ok(None),
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<Transaction, RecordError> {
    let mut fields = FieldReader::versioned(bytes, "transaction", VALUE_FLEXIBLE, VALUE_FLEXIBLE)?;
    let id = ProducerId(fields.i64("producer id")?);
    let producer = Producer { id, epoch: ProducerEpoch(fields.i16("producer epoch")?) };
    let timeout_ms = fields.i32("timeout")?;
    let state = state_of(fields.i8("state")?)?;
    let partitions = read_partitions(&mut fields)?;
    let updated = Timestamp(fields.i64("time of the last update")?);
    let started = Timestamp(fields.i64("start")?);
    let mut transaction = Transaction {
        producer,
        previous_id: ProducerId::NONE,
        next_id: ProducerId::NONE,
        last_epoch: ProducerEpoch::NONE,
        timeout_ms,
        state,
        partitions,
        updated,
        started,
        version: EndVersion::SameEpoch,
        lossy_elections: 0,
    };
    fields.tags(|tag, field| {
        let long = <[u8; 8]>::try_from(field).map(i64::from_be_bytes);
        let short = <[u8; 2]>::try_from(field).map(i16::from_be_bytes);
        match (usize::try_from(tag), long, short) {
            (Ok(PREVIOUS_ID_TAG), Ok(id), _) => transaction.previous_id = ProducerId(id),
            (Ok(NEXT_ID_TAG), Ok(id), _) => transaction.next_id = ProducerId(id),
            (Ok(VERSION_TAG), _, Ok(2..)) => transaction.version = EndVersion::NewEpoch,
            (Ok(LAST_EPOCH_TAG), _, Ok(epoch)) => transaction.last_epoch = ProducerEpoch(epoch),
            (Ok(LOSSY_ELECTIONS_TAG), Ok(count), _) => {
                transaction.lossy_elections = count.cast_unsigned()
            }
            _ => {}
        }
    })?;
    Ok(transaction)
}

fn encode_key(id: &str) -> Bytes {
    let mut out = BytesMut::with_capacity(4 + id.len());
    out.put_i16(KEY);
    put_text(&mut out, id);
    out.freeze()
}

/// In state Empty the partition list is null, which differs from an empty list.
fn put_partitions(out: &mut BytesMut, transaction: &Transaction, flexible: bool) {
    let count = |out: &mut BytesMut, count: usize| {
        if flexible {
            put_varint(out, count + 1);
        } else {
            out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
        }
    };
    if transaction.state == TransactionState::Empty {
        if flexible {
            put_varint(out, 0);
        } else {
            out.put_i32(-1);
        }
        return;
    }
    count(out, transaction.partitions.len());
    for (topic, partitions) in &transaction.partitions {
        if flexible {
            put_varint(out, topic.len() + 1);
            out.put_slice(topic.as_bytes());
        } else {
            put_text(out, topic);
        }
        count(out, partitions.len());
        for partition in partitions {
            out.put_i32(*partition);
        }
        if flexible {
            put_varint(out, 0);
        }
    }
}

fn read_partitions(fields: &mut FieldReader<'_>) -> Result<Partitions, RecordError> {
    let mut partitions = Partitions::new();
    for _ in 0..fields.optional_count_of("partitions", 3)?.unwrap_or(0) {
        let topic = fields.text("topic")?;
        let indexes = partitions.entry(topic).or_default();
        for _ in 0..fields.count_of("partition ids", 4)? {
            indexes.insert(fields.i32("partition id")?);
        }
        fields.tags(|_, _| {})?;
    }
    Ok(partitions)
}

fn put_tags(out: &mut BytesMut, transaction: &Transaction) {
    let long = |tag, id: ProducerId| {
        (id != ProducerId::NONE).then(|| (tag, Bytes::copy_from_slice(&id.get().to_be_bytes())))
    };
    let short = |tag, value: i16| (tag, Bytes::copy_from_slice(&value.to_be_bytes()));
    let new_epoch = transaction.version == EndVersion::NewEpoch;
    let has_last_epoch = transaction.state == TransactionState::Empty
        && transaction.last_epoch != ProducerEpoch::NONE;
    let tags = [
        long(PREVIOUS_ID_TAG, transaction.previous_id),
        long(NEXT_ID_TAG, transaction.next_id),
        new_epoch.then(|| short(VERSION_TAG, 2)),
        has_last_epoch.then(|| short(LAST_EPOCH_TAG, transaction.last_epoch.get())),
        (transaction.lossy_elections > 0).then(|| {
            (
                LOSSY_ELECTIONS_TAG,
                Bytes::copy_from_slice(&transaction.lossy_elections.to_be_bytes()),
            )
        }),
    ];
    put_varint(out, tags.iter().flatten().count());
    for (tag, field) in tags.into_iter().flatten() {
        put_varint(out, tag);
        put_varint(out, field.len());
        out.put_slice(&field);
    }
}

const fn state_id(state: TransactionState) -> i8 {
    match state {
        TransactionState::Empty => 0,
        TransactionState::Ongoing => 1,
        TransactionState::PrepareCommit => 2,
        TransactionState::PrepareAbort => 3,
        TransactionState::CompleteCommit => 4,
        TransactionState::CompleteAbort => 5,
    }
}

fn state_of(id: i8) -> Result<TransactionState, RecordError> {
    let found = TransactionState::ALL.into_iter().find(|state| state_id(*state) == id);
    found.ok_or_else(|| RecordError::Unknown {
        field: "state of a transaction",
        value: i64::from(id),
    })
}
