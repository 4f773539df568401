//! Tells a torn write from corruption, for an invalid batch that is not known to have been synced.
//!
//! A crash cuts a file short, or leaves zeros in place of the sectors that it lost. A batch that is complete
//! and has no such sector was written whole, so it may have been acknowledged.

use std::io;
use std::ops::Range;

use ottla_protocol::model::Offset;
use ottla_protocol::records::{BatchHeader, CRC_START, HEADER};

use crate::fs::{File, bad_blocks};

const SECTOR_BYTES: u64 = 512;
/// More than a header has in a row. A lost write may begin within a sector.
const ZEROS_MIN: usize = 32;
/// Only the start of longer damage is looked at.
const READ_BYTES_MAX: u64 = 64 << 20;

/// Whether no crash explains the bytes of `invalid`, which should begin with offset `expected`. They end at
/// the next valid batch if `is_followed`, or else with the file.
pub(crate) fn is_corruption(
    file: &dyn File,
    invalid: Range<u64>,
    expected: Offset,
    is_followed: bool,
) -> io::Result<bool> {
    let len = invalid.end.saturating_sub(invalid.start).min(READ_BYTES_MAX);
    let bytes = file.read_bytes_at(invalid.start, len as usize)?;
    if bytes.starts_with(&[bad_blocks::FILLER; HEADER]) {
        return Ok(true);
    }
    let written = complete_batch(&bytes, expected).or_else(|| is_followed.then_some(&bytes[..]));
    Ok(written.is_some_and(|written| !has_lost_sector(written, invalid.start, expected)))
}

/// The first batch, if its header or its CRC shows that all of it is there.
fn complete_batch(bytes: &[u8], expected: Offset) -> Option<&[u8]> {
    let head = bytes.get(..HEADER)?;
    let has_crc = |batch: &[u8]| {
        crc32c::crc32c(&batch[CRC_START..]).to_be_bytes() == head[CRC_START - 4..CRC_START]
    };
    if has_crc(bytes) {
        return Some(bytes);
    }
    let header = BatchHeader::parse(head).ok()?;
    bytes.get(..header.size()).filter(|batch| header.base_offset == expected || has_crc(batch))
}

fn has_lost_sector(bytes: &[u8], position: u64, expected: Offset) -> bool {
    let in_first = (position.next_multiple_of(SECTOR_BYTES) - position) as usize;
    let (first, rest) = bytes.split_at(in_first.min(bytes.len()));
    // An intact offset begins with zeros too.
    let first = Some(first).filter(|first| !expected.get().to_be_bytes().starts_with(first));
    let mut sectors = first.into_iter().chain(rest.chunks(SECTOR_BYTES as usize));
    sectors.any(|sector| sector.iter().rev().take(ZEROS_MIN).all(|byte| *byte == 0))
}
