//! Encodes and decodes producer snapshot files (`.snapshot`, Kafka's `ProducerSnapshot`, version 1). This
//! module does no I/O.
//!
//! Kafka stores one batch per producer. Ottla stores the others in an extension after Kafka's entries, under
//! the same CRC, and Kafka's reader ignores it. Without the extension a clean restart would lose four of the
//! five batches, and their retries would be rejected instead of deduplicated.

use std::time::Duration;

use bytes::{Buf as _, TryGetError};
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

impl From<TryGetError> for SnapshotError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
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
    let mut input = bytes;
    let version = input.try_get_i16()?;
    if version != VERSION {
        return Err(SnapshotError::Version(version));
    }
    let crc = input.try_get_u32()?;
    if crc32c::crc32c(&bytes[ENTRIES_AT..]) != crc {
        return Err(SnapshotError::Crc);
    }
    let count = input.try_get_i32()?;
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
    if let Some(mut extension) = input.strip_prefix(&EXTENSION_MAGIC) {
        decode_extension(&mut extension, &mut state, at_start)?;
    }
    Ok(state)
}

fn decode_entry(input: &mut &[u8]) -> Result<(ProducerId, ProducerEntry), SnapshotError> {
    let id = ProducerId(input.try_get_i64()?);
    let epoch = ProducerEpoch(input.try_get_i16()?);
    let last_sequence = input.try_get_i32()?;
    let last_offset = Offset(input.try_get_i64()?);
    let offset_delta = input.try_get_i32()?;
    let timestamp = Timestamp(input.try_get_i64()?);
    let coordinator_epoch = input.try_get_i32()?;
    let txn_first = Offset(input.try_get_i64()?);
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
    input: &mut &[u8],
    state: &mut ProducerState,
    at_start: &mut ProducerState,
) -> Result<(), SnapshotError> {
    while !input.is_empty() {
        let id = ProducerId(input.try_get_i64()?);
        let count = input.try_get_u8()?;
        if id == OPEN_AT_START {
            let id = ProducerId(input.try_get_i64()?);
            let epoch = ProducerEpoch(input.try_get_i16()?);
            let txn_first = Some(Offset(input.try_get_i64()?));
            let _padding = input.try_get_uint(6)?;
            at_start.load(id, ProducerEntry { epoch, txn_first, ..ProducerEntry::UNKNOWN });
            continue;
        }
        if usize::from(count) > RECENT_BATCHES {
            return Err(SnapshotError::Values);
        }
        let mut batches = [None; RECENT_BATCHES];
        for slot in batches.iter_mut().take(usize::from(count)) {
            *slot = Some(RecentBatch {
                last_sequence: input.try_get_i32()?,
                last_offset: Offset(input.try_get_i64()?),
                offset_delta: input.try_get_i32()?,
                timestamp: Timestamp(input.try_get_i64()?),
            });
        }
        // The entry is absent if the producer expired.
        if let Some(entry) = state.producers.get_mut(&id) {
            entry.batches = batches;
        }
    }
    Ok(())
}
