//! Encodes and decodes producer snapshot files (`.snapshot`, Kafka's `ProducerSnapshot`, version 1). This
//! module does no I/O.
//!
//! Kafka stores one batch per producer. Ottla stores the others in an extension after Kafka's entries, under
//! the same CRC, and Kafka's reader ignores it. Without the extension a clean restart would lose four of the
//! five batches, and their retries would be rejected instead of deduplicated.

use std::time::Duration;

use ottla_protocol::model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use thiserror::Error;

use super::{ProducerEntry, ProducerState, RECENT_BATCHES, RecentBatch, is_expired};

const VERSION: i16 = 1;
const CRC_AT: usize = 2;
/// The position of the entries, where the CRC's coverage starts.
const ENTRIES_AT: usize = 6;
const ENTRY_BYTES: usize = 46;
const EXTENSION_MAGIC: [u8; 4] = *b"OTL1";
/// No producer has this id. In the extension it marks a transaction that is open where a sent log starts.
/// That entry has the size of one with a single batch, so 0.3.0 skips it like that of an expired producer.
const OPEN_AT_START: ProducerId = ProducerId(i64::MIN);

/// Why a snapshot is not used. The state is rebuilt from an older one or the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum SnapshotError {
    #[error("the snapshot is truncated")]
    Truncated,
    #[error("unsupported snapshot version {0}")]
    Version(i16),
    #[error("the snapshot is damaged: its CRC does not match")]
    Crc,
    #[error("the snapshot has invalid values")]
    Values,
}

/// The file's bytes for `state`.
#[must_use]
pub fn encode(state: &ProducerState) -> Vec<u8> {
    encode_for_transfer(state, &ProducerState::starting_at(Offset::ZERO))
}

/// As [`encode`], with the open transactions of the state `at_start` of a transferred log.
pub(crate) fn encode_for_transfer(state: &ProducerState, at_start: &ProducerState) -> Vec<u8> {
    let mut out = Vec::with_capacity(ENTRIES_AT + 4 + state.len() * ENTRY_BYTES);
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&u32::try_from(state.len()).unwrap_or(u32::MAX).to_be_bytes());
    for (id, entry) in state.iter() {
        let last = entry.last_batch();
        out.extend_from_slice(&id.get().to_be_bytes());
        out.extend_from_slice(&entry.epoch.get().to_be_bytes());
        out.extend_from_slice(&entry.last_sequence().to_be_bytes());
        let last_offset = last.map_or(Offset::NONE, |batch| batch.last_offset);
        out.extend_from_slice(&last_offset.get().to_be_bytes());
        out.extend_from_slice(&last.map_or(0, |batch| batch.offset_delta).to_be_bytes());
        out.extend_from_slice(&entry.last_timestamp.get().to_be_bytes());
        out.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
        out.extend_from_slice(&entry.txn_first.unwrap_or(Offset::NONE).get().to_be_bytes());
    }
    let entries_end = out.len();
    out.extend_from_slice(&EXTENSION_MAGIC);
    encode_extension(state, &mut out);
    encode_open_transactions(at_start, &mut out);
    if out.len() == entries_end + EXTENSION_MAGIC.len() {
        out.truncate(entries_end);
    }
    let crc = crc32c::crc32c(&out[ENTRIES_AT..]);
    out[CRC_AT..ENTRIES_AT].copy_from_slice(&crc.to_be_bytes());
    out
}

/// Encodes the batches of each producer that Kafka's entry does not fully describe.
fn encode_extension(state: &ProducerState, out: &mut Vec<u8>) {
    for (id, entry) in state.iter() {
        let count = entry.batches().count();
        let same_timestamp =
            entry.last_batch().is_none_or(|last| last.timestamp == entry.last_timestamp);
        if count <= 1 && same_timestamp {
            continue;
        }
        out.extend_from_slice(&id.get().to_be_bytes());
        out.push(count as u8);
        for batch in entry.batches() {
            out.extend_from_slice(&batch.last_sequence.to_be_bytes());
            out.extend_from_slice(&batch.last_offset.get().to_be_bytes());
            out.extend_from_slice(&batch.offset_delta.to_be_bytes());
            out.extend_from_slice(&batch.timestamp.get().to_be_bytes());
        }
    }
}

fn encode_open_transactions(at_start: &ProducerState, out: &mut Vec<u8>) {
    for (id, entry) in at_start.iter() {
        let Some(first) = entry.txn_first else { continue };
        out.extend_from_slice(&OPEN_AT_START.get().to_be_bytes());
        out.push(1);
        out.extend_from_slice(&id.get().to_be_bytes());
        out.extend_from_slice(&entry.epoch.get().to_be_bytes());
        out.extend_from_slice(&first.get().to_be_bytes());
        out.extend_from_slice(&[0; 6]);
    }
}

/// Which producers to load from a snapshot.
#[derive(Clone, Copy, Debug)]
pub enum Expiry {
    /// Only producers that have not expired at this time.
    At(Timestamp, Duration),
    Never,
}

/// Reads the bytes of the snapshot that was taken at `end`.
///
/// # Errors
///
/// The bytes are damaged in any way.
pub fn decode(bytes: &[u8], end: Offset, expiry: Expiry) -> Result<ProducerState, SnapshotError> {
    decode_with(bytes, end, expiry, &mut ProducerState::starting_at(Offset::ZERO))
}

/// The open transactions that [`encode_for_transfer`] has added, as the state at `start`.
pub(crate) fn decode_start(bytes: &[u8], start: Offset) -> Result<ProducerState, SnapshotError> {
    let mut at_start = ProducerState::starting_at(start);
    decode_with(bytes, start, Expiry::Never, &mut at_start)?;
    Ok(at_start)
}

fn decode_with(
    bytes: &[u8],
    end: Offset,
    expiry: Expiry,
    at_start: &mut ProducerState,
) -> Result<ProducerState, SnapshotError> {
    let mut input = Input(bytes);
    let version = i16::from_be_bytes(input.take()?);
    if version != VERSION {
        return Err(SnapshotError::Version(version));
    }
    let crc = u32::from_be_bytes(input.take()?);
    if crc32c::crc32c(&bytes[ENTRIES_AT..]) != crc {
        return Err(SnapshotError::Crc);
    }
    let count = i32::from_be_bytes(input.take()?);
    let mut state = ProducerState::starting_at(end);
    for _ in 0..count {
        let (id, entry) = decode_entry(&mut input)?;
        let expired = match expiry {
            Expiry::At(now, expiration) => is_expired(&entry, now, expiration),
            Expiry::Never => false,
        };
        if !expired {
            state.load(id, entry);
        }
    }
    if input.0.starts_with(&EXTENSION_MAGIC) {
        input.0 = &input.0[EXTENSION_MAGIC.len()..];
        decode_extension(&mut input, &mut state, at_start)?;
    }
    Ok(state)
}

fn decode_entry(input: &mut Input<'_>) -> Result<(ProducerId, ProducerEntry), SnapshotError> {
    let id = ProducerId(i64::from_be_bytes(input.take()?));
    let epoch = ProducerEpoch(i16::from_be_bytes(input.take()?));
    let last_sequence = i32::from_be_bytes(input.take()?);
    let last_offset = Offset(i64::from_be_bytes(input.take()?));
    let offset_delta = i32::from_be_bytes(input.take()?);
    let timestamp = Timestamp(i64::from_be_bytes(input.take()?));
    let coordinator_epoch = i32::from_be_bytes(input.take()?);
    let txn_first = Offset(i64::from_be_bytes(input.take()?));
    let mut entry = ProducerEntry {
        epoch,
        coordinator_epoch,
        last_timestamp: timestamp,
        txn_first: (txn_first >= Offset::ZERO).then_some(txn_first),
        batches: [None; RECENT_BATCHES],
    };
    if last_offset >= Offset::ZERO {
        if offset_delta < 0 || i64::from(offset_delta) > last_offset.get() {
            return Err(SnapshotError::Values);
        }
        entry.push_batch(RecentBatch { last_sequence, last_offset, offset_delta, timestamp });
    }
    Ok((id, entry))
}

fn decode_extension(
    input: &mut Input<'_>,
    state: &mut ProducerState,
    at_start: &mut ProducerState,
) -> Result<(), SnapshotError> {
    while !input.0.is_empty() {
        let id = ProducerId(i64::from_be_bytes(input.take()?));
        let [count] = input.take()?;
        if id == OPEN_AT_START {
            let id = ProducerId(i64::from_be_bytes(input.take()?));
            let epoch = ProducerEpoch(i16::from_be_bytes(input.take()?));
            let txn_first = Some(Offset(i64::from_be_bytes(input.take()?)));
            let _padding: [u8; 6] = input.take()?;
            at_start.load(id, ProducerEntry { epoch, txn_first, ..ProducerEntry::UNKNOWN });
            continue;
        }
        if usize::from(count) > RECENT_BATCHES {
            return Err(SnapshotError::Values);
        }
        let mut batches = [None; RECENT_BATCHES];
        for slot in batches.iter_mut().take(usize::from(count)) {
            *slot = Some(RecentBatch {
                last_sequence: i32::from_be_bytes(input.take()?),
                last_offset: Offset(i64::from_be_bytes(input.take()?)),
                offset_delta: i32::from_be_bytes(input.take()?),
                timestamp: Timestamp(i64::from_be_bytes(input.take()?)),
            });
        }
        // The entry is absent if the producer expired.
        if let Some(entry) = state.producers.get_mut(&id) {
            entry.batches = batches;
        }
    }
    Ok(())
}

struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let (head, rest) = self.0.split_first_chunk::<N>().ok_or(SnapshotError::Truncated)?;
        self.0 = rest;
        Ok(*head)
    }
}
