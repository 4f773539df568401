//! The bytes of the WAL's file. This module does no I/O.
//!
//! ```text
//!   file:   header page | header page | chunk | chunk | ...
//!   header: "OWL1" | salt u64 | live_from u64 | durable_below u64 | crc32c u32
//!   frame:  salt u64 | sequence u64 | durable_below u64 | table length u32 | previous table length u32 |
//!           table | previous table | crc32c u32 | data
//!   entry:  position u64 | length u32 | crc32c u32 | name length u16 | name
//! ```
//!
//! Numbers are big-endian. A frame starts on a page, so a torn write harms no earlier one, and lies within
//! one chunk. It repeats the table of the frame before it, so that a lost page does not hide which segments
//! it concerned. An entry of length 0 revokes the earlier entries with its name.

use bytes::{Buf as _, BufMut as _};

use super::Appended;
use crate::file_name::{FileKind, FileStage, SegmentFileName};
use crate::log_dir::{DirStage, PartitionDirName};

const MAGIC: &[u8] = b"OWL1";
pub(super) const PAGE_BYTES: usize = 4096;
/// The unit in which the file grows and is reused.
pub(super) const CHUNK_BYTES: usize = 256 << 10;
pub(super) const HEADER_POSITIONS: [u64; 2] = [0, PAGE_BYTES as u64];
/// Tools read the metadata log of a stopped node, so its segments are always complete.
const METADATA_DIR: &str = "__cluster_metadata-0";

pub(super) const fn chunk_position(chunk: usize) -> u64 {
    (2 * PAGE_BYTES + chunk * CHUNK_BYTES) as u64
}

/// The parts of a path within the log directory, if the WAL may hold entries for it.
pub(super) fn parse_segment(name: &str) -> Option<(PartitionDirName, SegmentFileName)> {
    let (dir, file) = name.split_once('/').filter(|(dir, _)| *dir != METADATA_DIR)?;
    let dir = PartitionDirName::parse(dir).filter(|dir| dir.stage == DirStage::Live)?;
    let file = SegmentFileName::parse(file)?;
    (file.kind == FileKind::Log && file.stage == FileStage::Live).then_some((dir, file))
}

pub(super) fn is_segment(name: &str) -> bool {
    parse_segment(name).is_some()
}

/// Of two headers of one file, the greater is the newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Header {
    pub(super) salt: u64,
    /// Earlier frames are not replayed.
    pub(super) live_from: u64,
    /// An invalid frame before this one is damaged, not torn.
    pub(super) durable_below: u64,
}

impl Header {
    pub(super) fn encode(self) -> Vec<u8> {
        let mut page = MAGIC.to_vec();
        [self.salt, self.live_from, self.durable_below].into_iter().for_each(|n| page.put_u64(n));
        page.put_u32(crc32c::crc32c(&page));
        page.resize(PAGE_BYTES, 0);
        page
    }

    pub(super) fn decode(page: &[u8]) -> Option<Self> {
        let mut rest = page.strip_prefix(MAGIC)?;
        let mut next = || rest.try_get_u64().ok();
        let header = Self { salt: next()?, live_from: next()?, durable_below: next()? };
        take_crc(page, &mut rest).map(|()| header)
    }
}

/// A frame up to its data.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) sequence: u64,
    pub(super) durable_below: u64,
    pub(super) table: &'a [u8],
    pub(super) previous_table: &'a [u8],
}

impl<'a> Frame<'a> {
    pub(super) fn encode(self, salt: u64, out: &mut Vec<u8>) {
        out.clear();
        [salt, self.sequence, self.durable_below].into_iter().for_each(|n| out.put_u64(n));
        out.put_u32(self.table.len() as u32);
        out.put_u32(self.previous_table.len() as u32);
        out.put_slice(self.table);
        out.put_slice(self.previous_table);
        out.put_u32(crc32c::crc32c(out));
    }

    /// Also returns the bytes from its data on.
    pub(super) fn decode(bytes: &'a [u8], salt: u64) -> Option<(Self, &'a [u8])> {
        let mut rest = bytes.strip_prefix(&salt.to_be_bytes())?;
        let (sequence, durable_below) = (rest.try_get_u64().ok()?, rest.try_get_u64().ok()?);
        let (len, previous_len) = (rest.try_get_u32().ok()?, rest.try_get_u32().ok()?);
        let table = rest.split_off(..len as usize)?;
        let previous_table = rest.split_off(..previous_len as usize)?;
        take_crc(bytes, &mut rest)?;
        Some((Self { sequence, durable_below, table, previous_table }, rest))
    }
}

/// Verifies the checksum at the start of `rest`, which covers the part of `whole` before it.
fn take_crc(whole: &[u8], rest: &mut &[u8]) -> Option<()> {
    let expected = crc32c::crc32c(&whole[..whole.len() - rest.len()]);
    (rest.try_get_u32().ok()? == expected).then_some(())
}

pub(super) fn push_entry(table: &mut Vec<u8>, name: &str, range: Appended) {
    table.put_u64(range.position);
    table.put_u32(range.len);
    table.put_u32(range.crc);
    table.put_u16(name.len() as u16);
    table.put_slice(name.as_bytes());
}

pub(super) fn entries(mut table: &[u8]) -> impl Iterator<Item = (&str, Appended)> {
    std::iter::from_fn(move || {
        let position = table.try_get_u64().ok()?;
        let (len, crc) = (table.try_get_u32().ok()?, table.try_get_u32().ok()?);
        let name_len = usize::from(table.try_get_u16().ok()?);
        let name = std::str::from_utf8(table.split_off(..name_len)?).ok()?;
        (len as usize <= CHUNK_BYTES).then_some((name, Appended { position, len, crc }))
    })
}
