//! A second copy of the offsets on both sides of a mirror's gaps, for the segment that is being written.
//!
//! Nothing else verifies them after a crash, because an offset index gets its checksum only with the seal.
//! An entry names its batch by position and CRC, so one that outlives a truncation matches nothing.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchHeader;

use super::scan::FrameFault;
use crate::index::OffsetEntry;

/// A segment with more entries is rolled, which bounds their memory.
const ENTRIES_MAX: usize = 16_000;
/// Position, relative last offset, the batch's CRC, and a CRC of the segment's base offset and these.
pub(crate) const ENTRY_BYTES: usize = 16;

/// Index entries with their batches' CRCs, in the order of positions.
#[derive(Clone, Debug, Default)]
pub(crate) struct GapOffsets(Option<Arc<Vec<(OffsetEntry, u32)>>>);

fn checksum(base: Offset, fields: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&base.0.to_be_bytes()), fields)
}

impl GapOffsets {
    /// Skips the entries that are damaged or belong to another segment.
    pub(crate) fn parse(base: Offset, file: &[u8]) -> Self {
        let mut all = Self::default();
        for bytes in file.as_chunks::<ENTRY_BYTES>().0 {
            let mut bytes = &bytes[..];
            let expected = checksum(base, &bytes[..ENTRY_BYTES - 4]);
            let entry = OffsetEntry { position: bytes.get_u32(), relative_offset: bytes.get_u32() };
            let crc = bytes.get_u32();
            if bytes.get_u32() == expected {
                all.push(entry, crc);
            }
        }
        all
    }

    fn push(&mut self, entry: OffsetEntry, crc: u32) {
        let entries = Arc::make_mut(self.0.get_or_insert_default());
        entries.truncate(entries.partition_point(|(known, _)| known.position < entry.position));
        entries.push((entry, crc));
    }

    /// Adds a batch unless it is known, and appends its entry for the file to `out`.
    pub(crate) fn add(
        &mut self,
        base: Offset,
        position: u64,
        header: &BatchHeader,
        out: &mut Vec<u8>,
    ) {
        let is_new = self.last_offset(base, position, header) != Some(header.last_offset());
        let Some(entry) = OffsetEntry::new(base, header.last_offset(), position).filter(|_| is_new)
        else {
            return;
        };
        self.push(entry, header.crc);
        let start = out.len();
        [entry.position, entry.relative_offset, header.crc]
            .into_iter()
            .for_each(|field| out.put_u32(field));
        out.put_u32(checksum(base, &out[start..]));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.0.as_ref().is_some_and(|entries| entries.len() >= ENTRIES_MAX)
    }

    fn last_offset(&self, base: Offset, position: u64, header: &BatchHeader) -> Option<Offset> {
        let entries = self.0.as_ref()?;
        let (entry, crc) = entries
            [entries.binary_search_by_key(&position, |(entry, _)| entry.position.into()).ok()?];
        (crc == header.crc).then(|| entry.offset(base))
    }

    pub(crate) fn check(
        &self,
        base: Offset,
        position: u64,
        header: &BatchHeader,
    ) -> Result<(), FrameFault> {
        let found = header.last_offset();
        let differing =
            self.last_offset(base, position, header).filter(|indexed| *indexed != found);
        differing.map_or(Ok(()), |indexed| Err(FrameFault::Indexed { found, indexed }))
    }

    /// The header with the offset that it was written with, so that a rebuilt index does not confirm damage.
    pub(crate) fn corrected(
        &self,
        base: Offset,
        position: u64,
        header: BatchHeader,
    ) -> BatchHeader {
        let shift = self
            .last_offset(base, position, &header)
            .map_or(0, |last| last.since(header.last_offset()));
        BatchHeader { base_offset: header.base_offset.plus(shift).max(base), ..header }
    }
}
