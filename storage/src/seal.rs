//! The format of `segment-seals`, an Ottla-specific file with a summary (seal) of each closed segment. This
//! module does no I/O.
//!
//! Kafka's indexes have no checksums, so a flipped bit could return a wrong offset for a timestamp. An index
//! is verified against its seal on first use. An index without a seal, as in a Kafka directory, is
//! rebuilt from the log. The active segment has a seal for its durable part, so after a crash only the rest
//! is indexed again.
//!
//! Records are appended, and the last record for a base offset wins.

use std::collections::BTreeMap;

use ottla_protocol::model::{Offset, Timestamp};
use ottla_protocol::records::BatchHeader;

/// A segment's largest timestamp, and the last offset of the batch that has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MaxTimestamp {
    pub timestamp: Timestamp,
    pub offset: Offset,
}

impl MaxTimestamp {
    /// No batch has a timestamp.
    pub const NONE: Self = Self { timestamp: Timestamp::NONE, offset: Offset::NONE };

    /// Includes the next batch. One that compaction has emptied does not count.
    pub(crate) fn include(&mut self, header: &BatchHeader) {
        if header.records_count > 0 && header.max_timestamp > self.timestamp {
            *self = Self { timestamp: header.max_timestamp, offset: header.last_offset() };
        }
    }
}

/// How many entries an index has, and their CRC32C.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IndexSeal {
    pub entries: u32,
    pub crc: u32,
}

/// The summary of a closed segment, or of the active one up to `log_bytes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Seal {
    pub base: Offset,
    pub next_offset: Offset,
    pub log_bytes: u64,
    pub max_timestamp: MaxTimestamp,
    pub offset_index: IndexSeal,
    pub time_index: IndexSeal,
    pub transaction_index: IndexSeal,
}

const MAGIC: [u8; 8] = *b"OTLSEAL1";
pub(crate) const RECORD_BYTES: usize = 68;
/// The `log_bytes` of a record that invalidates a seal before its segment is truncated.
const INVALIDATED: u64 = u64::MAX;

/// The magic bytes at the start of the file.
#[must_use]
pub fn file_header() -> [u8; 8] {
    MAGIC
}

/// Encodes a seal as a record.
#[must_use]
pub fn encode(seal: &Seal) -> [u8; RECORD_BYTES] {
    let mut words = Vec::with_capacity(RECORD_BYTES);
    for word in [
        seal.base.get() as u64,
        seal.next_offset.get() as u64,
        seal.log_bytes,
        seal.max_timestamp.timestamp.get() as u64,
        seal.max_timestamp.offset.get() as u64,
    ] {
        words.extend_from_slice(&word.to_be_bytes());
    }
    for index in [seal.offset_index, seal.time_index, seal.transaction_index] {
        words.extend_from_slice(&index.entries.to_be_bytes());
        words.extend_from_slice(&index.crc.to_be_bytes());
    }
    let mut record = [0; RECORD_BYTES];
    record[..RECORD_BYTES - 4].copy_from_slice(&words);
    record[RECORD_BYTES - 4..].copy_from_slice(&crc32c::crc32c(&words).to_be_bytes());
    record
}

/// Encodes a record that invalidates the seal at `base`, before the log is truncated to the given offset.
#[must_use]
pub fn encode_truncation(base: Offset, cut: Offset) -> [u8; RECORD_BYTES] {
    encode(&Seal { next_offset: cut, log_bytes: INVALIDATED, ..tagged_record(base, Offset::NONE) })
}

/// Encodes a seal that matches no segment, before the one at `base` is rewritten.
pub(crate) fn encode_unsealed(base: Offset) -> [u8; RECORD_BYTES] {
    encode(&tagged_record(base, Offset::NONE))
}

/// Encodes a record that ends all earlier truncations: the log is durable up to its old recovery point again.
#[must_use]
pub fn encode_truncation_end() -> [u8; RECORD_BYTES] {
    encode(&tagged_record(TAG_TRUNCATION_END, Offset::NONE))
}

/// Encodes the CRC32Cs of the current epoch checkpoint and its replacement. `from` is the first offset whose
/// epoch differs between them, or `Offset::NONE` if unknown.
#[must_use]
pub fn encode_epochs(crcs: [Option<u32>; 2], from: Offset) -> [u8; RECORD_BYTES] {
    let [offset_index, time_index] = crcs
        .map(|crc| IndexSeal { entries: u32::from(crc.is_some()), crc: crc.unwrap_or_default() });
    encode(&Seal { offset_index, time_index, ..tagged_record(TAG_EPOCHS, from) })
}

/// Where compaction may have left offset gaps, regardless of the current cleanup policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactedBounds {
    /// Segments that start below this offset may contain gaps.
    pub within: Offset,
    /// A gap may also precede a segment that starts at or below this offset, because Apache Kafka's cleaner
    /// does not keep a segment's last batch.
    pub between: Offset,
}

impl CompactedBounds {
    /// Lowers the bounds after a truncation to `end`. New appends have no gaps.
    pub fn truncate(&mut self, end: Offset) {
        self.within = self.within.min(end);
        self.between = self.between.min(end);
    }
}

/// What a log remembers for its cleaner. It shares the record of the [`CompactedBounds`], in fields that
/// earlier releases leave empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CleanerState {
    /// No tombstone or transaction marker from this offset on has expired. `None` if that is unknown.
    pub deletions_from: Option<Offset>,
    /// This log has replaced another one, which the cleaner's checkpoint may still describe.
    pub is_replacement: bool,
    /// The transactions of the compacted part agree with its batches. An earlier release clears this whenever
    /// it compacts or copies the log.
    pub has_checked_txns: bool,
}

/// Encodes a record with the compacted bounds.
#[must_use]
pub fn encode_compacted(bounds: CompactedBounds, cleaner: CleanerState) -> [u8; RECORD_BYTES] {
    let from = cleaner.deletions_from.map_or(0, |from| from.get() as u64 + 1);
    encode(&Seal {
        next_offset: bounds.within,
        offset_index: IndexSeal { entries: (from >> 32) as u32, crc: from as u32 },
        time_index: IndexSeal {
            entries: cleaner.is_replacement.into(),
            crc: cleaner.has_checked_txns.into(),
        },
        ..tagged_record(TAG_COMPACTED, bounds.between)
    })
}

fn decode_cleaner_state(record: &Seal) -> CleanerState {
    let from = u64::from(record.offset_index.entries) << 32 | u64::from(record.offset_index.crc);
    CleanerState {
        deletions_from: from.checked_sub(1).map(|from| Offset(from as i64)),
        is_replacement: record.time_index.entries > 0,
        has_checked_txns: record.time_index.crc > 0,
    }
}

/// Log-wide records use a negative base offset as their tag.
const TAG_TRUNCATION_END: Offset = Offset(-1);
const TAG_EPOCHS: Offset = Offset(-2);
/// The base for [`encode_truncation`] that records a truncation without naming a segment.
pub(crate) const TAG_TRUNCATION: Offset = Offset(-3);
const TAG_COMPACTED: Offset = Offset(-4);

const fn tagged_record(kind: Offset, offset: Offset) -> Seal {
    let empty = IndexSeal { entries: 0, crc: 0 };
    Seal {
        base: kind,
        next_offset: kind,
        log_bytes: 0,
        max_timestamp: MaxTimestamp { timestamp: Timestamp::NONE, offset },
        offset_index: empty,
        time_index: empty,
        transaction_index: empty,
    }
}

/// The parsed content of a seal file.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Seals {
    pub by_base: BTreeMap<Offset, Seal>,
    /// The lowest offset of a deliberate truncation, until the log is durable up to its old recovery point
    /// again. A recovery point above this offset is invalid.
    pub truncated_at: Option<Offset>,
    /// The checksums of the current epoch checkpoint and its replacement. A crash may leave either.
    pub epoch_crcs: [Option<u32>; 2],
    /// The first offset at which the two checkpoints differ.
    pub epochs_from: Option<Offset>,
    pub compacted: CompactedBounds,
    pub cleaner: CleanerState,
}

impl Seals {
    /// Whether an epoch checkpoint with this checksum is valid. The old checksum is invalid once the recovery
    /// point has passed the first difference, which happens only after the new checkpoint is durable. A match
    /// is then corruption: one flipped bit can turn the new epoch into the old one.
    #[must_use]
    pub fn is_valid_epoch_crc(&self, crc: u32, recovery_point: Offset) -> bool {
        let [before, last] = self.epoch_crcs;
        match (before, last) {
            (None, None) => true,
            (_, last) if last == Some(crc) => true,
            (before, _) => {
                before == Some(crc) && self.epochs_from.is_none_or(|from| recovery_point <= from)
            }
        }
    }
}

/// Parses a seal file up to its first damaged record.
#[must_use]
pub fn parse(bytes: &[u8]) -> Seals {
    let mut seals = Seals::default();
    let Some(records) = bytes.strip_prefix(&MAGIC) else { return seals };
    for record in records.as_chunks::<RECORD_BYTES>().0 {
        let Some(seal) = decode(record) else { break };
        if seal.base == TAG_TRUNCATION_END {
            seals.truncated_at = None;
        } else if seal.base == TAG_EPOCHS {
            seals.epoch_crcs = [seal.offset_index, seal.time_index]
                .map(|text| (text.entries > 0).then_some(text.crc));
            seals.epochs_from =
                Some(seal.max_timestamp.offset).filter(|from| *from >= Offset::ZERO);
        } else if seal.base == TAG_COMPACTED {
            let (within, between) = (seal.next_offset, seal.max_timestamp.offset);
            seals.compacted = CompactedBounds { within, between };
            seals.cleaner = decode_cleaner_state(&seal);
        } else if seal.log_bytes == INVALIDATED {
            seals.compacted.truncate(seal.next_offset);
            seals.by_base.remove(&seal.base);
            seals.truncated_at =
                Some(seals.truncated_at.map_or(seal.next_offset, |cut| cut.min(seal.next_offset)));
        } else {
            seals.by_base.insert(seal.base, seal);
        }
    }
    seals
}

/// The length of the file's valid prefix, where the next record is appended.
#[must_use]
pub fn valid_bytes(bytes: &[u8]) -> usize {
    let Some(records) = bytes.strip_prefix(&MAGIC) else { return 0 };
    let (records, _) = records.as_chunks::<RECORD_BYTES>();
    let good = records.iter().take_while(|record| decode(*record).is_some());
    MAGIC.len() + good.count() * RECORD_BYTES
}

fn decode(record: &[u8]) -> Option<Seal> {
    let (words, crc) = record.split_last_chunk::<4>()?;
    if crc32c::crc32c(words) != u32::from_be_bytes(*crc) {
        return None;
    }
    let long = |at: usize| words.get(at..)?.first_chunk().map(|b| u64::from_be_bytes(*b));
    let int = |at: usize| words.get(at..)?.first_chunk().map(|b| u32::from_be_bytes(*b));
    let index = |at| Some(IndexSeal { entries: int(at)?, crc: int(at + 4)? });
    Some(Seal {
        base: Offset(long(0)? as i64),
        next_offset: Offset(long(8)? as i64),
        log_bytes: long(16)?,
        max_timestamp: MaxTimestamp {
            timestamp: Timestamp(long(24)? as i64),
            offset: Offset(long(32)? as i64),
        },
        offset_index: index(40)?,
        time_index: index(48)?,
        transaction_index: index(56)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(base: i64) -> Seal {
        Seal {
            base: Offset(base),
            next_offset: Offset(base + 10),
            log_bytes: 1234,
            max_timestamp: MaxTimestamp { timestamp: Timestamp(99), offset: Offset(base + 3) },
            offset_index: IndexSeal { entries: 1, crc: 2 },
            time_index: IndexSeal { entries: 3, crc: 4 },
            transaction_index: IndexSeal { entries: 5, crc: 6 },
        }
    }

    #[test]
    fn the_old_epoch_checkpoint_is_valid_only_below_the_first_change() {
        let mut bytes = file_header().to_vec();
        assert!(parse(&bytes).is_valid_epoch_crc(9, Offset(50)), "nothing is known");
        bytes.extend_from_slice(&encode_epochs([None, Some(1)], Offset(0)));
        bytes.extend_from_slice(&encode_epochs([Some(1), Some(2)], Offset(10)));
        let seals = parse(&bytes);
        for point in [Offset(10), Offset(11)] {
            assert!(seals.is_valid_epoch_crc(2, point) && !seals.is_valid_epoch_crc(9, point));
            assert_eq!(seals.is_valid_epoch_crc(1, point), point == Offset(10));
        }
        bytes.extend_from_slice(&encode_epochs([Some(2), Some(3)], Offset::NONE));
        assert!(parse(&bytes).is_valid_epoch_crc(2, Offset(99)), "the divergence is unknown");
    }

    #[test]
    fn the_last_record_counts_and_damage_ends_the_file() {
        let mut bytes = file_header().to_vec();
        bytes.extend_from_slice(&encode(&seal(0)));
        bytes.extend_from_slice(&encode(&seal(10)));
        bytes.extend_from_slice(&encode_truncation(Offset(0), Offset(4)));
        let seals = parse(&bytes);
        assert_eq!(seals.by_base.into_values().collect::<Vec<_>>(), [seal(10)]);
        assert_eq!(seals.truncated_at, Some(Offset(4)));
        assert_eq!(valid_bytes(&bytes), bytes.len());
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x40;
            for found in parse(&flipped).by_base.into_values() {
                assert_eq!(found, seal(found.base.get()), "flipped at {at}");
            }
            assert!(parse(&bytes[..at]).by_base.len() <= 2);
        }
    }
}
