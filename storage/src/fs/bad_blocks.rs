//! Turns blocks that a working disk cannot read into wrong bytes, which are repaired like flipped bits.
//!
//! This applies only to files whose readers verify them. Any other read error fails the log directory.

use std::io::{self, IoSlice};
use std::path::Path;

use rustix::io::Errno;

use super::{File, FileSystem, OpenMode};
use crate::file_name::{
    FileStage, LEADER_EPOCH_CHECKPOINT, META_PROPERTIES_FILE, SegmentFileName, WAL_FILE,
    WAL_MARKER_FILE,
};

/// The unit in which reads fail.
pub const BLOCK_BYTES: u64 = 4096;
/// An upper bound on the page size.
pub(super) const PAGE_BYTES_MAX: u64 = 64 << 10;
/// Not zero, which is what a lost write leaves.
pub(crate) const FILLER: u8 = 0xa5;

/// Whether a file has checksums, and can be rebuilt or copied from elsewhere.
#[must_use]
pub fn is_repairable(path: &Path) -> bool {
    path.file_name().and_then(|name| name.to_str()).is_some_and(|name| {
        name == LEADER_EPOCH_CHECKPOINT
            || name == WAL_FILE
            || name == WAL_MARKER_FILE
            || SegmentFileName::parse(name).is_some_and(|name| name.stage == FileStage::Live)
    })
}

/// The errors of a medium, and of a checksum below the file system.
#[must_use]
pub fn is_block_error(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::IO | Errno::NODATA | Errno::ILSEQ | Errno::BADMSG)
    )
}

/// Whether the disk itself still returns another file of the log directory `root`.
fn disk_works(fs: &dyn FileSystem, root: &Path) -> bool {
    let file = fs.open(&root.join(META_PROPERTIES_FILE), OpenMode::Read);
    file.and_then(|file| file.drop_page_cache(0).and_then(|()| file.read_at(&mut [0], 0))).is_ok()
}

/// Repeats a failed read block by block. Also returns whether a block was unreadable.
///
/// # Errors
/// The error is of another kind, or the whole disk of the log directory `root` has failed.
pub fn read_around(
    fs: &dyn FileSystem,
    root: &Path,
    file: &dyn File,
    position: u64,
    len: usize,
) -> io::Result<(Vec<u8>, bool)> {
    let end = file.len()?.min(position.saturating_add(len as u64));
    let (mut bytes, mut has_bad_block) = (vec![0; end.saturating_sub(position) as usize], false);
    let mut at = position;
    while at < end {
        let next = (at + 1).next_multiple_of(BLOCK_BYTES).min(end);
        let block = &mut bytes[(at - position) as usize..(next - position) as usize];
        match file.read_exact_at(block, at) {
            Err(error) if is_block_error(&error) && disk_works(fs, root) => {
                block.fill(FILLER);
                has_bad_block = true;
            }
            read => read?,
        }
        at = next;
    }
    Ok((bytes, has_bad_block))
}

/// Overwrites the start of damage that reaches to `damage_end`. The kernel reads a page before it changes a
/// part of it, so a write that ends in an unreadable one is repeated up to the page's end.
pub(crate) fn write_over(
    file: &dyn File,
    bytes: &[u8],
    position: u64,
    damage_end: u64,
) -> io::Result<()> {
    match file.write_all_at(&[IoSlice::new(bytes)], position) {
        Err(error) if is_block_error(&error) => {}
        written => return written,
    }
    let (len, end) = (file.len()?, position + bytes.len() as u64);
    let limit = if damage_end < len { damage_end } else { u64::MAX };
    let mut padded = bytes.to_vec();
    padded.resize((end.next_multiple_of(PAGE_BYTES_MAX).min(limit) - position) as usize, FILLER);
    file.write_all_at(&[IoSlice::new(&padded)], position)?;
    file.set_len(len.max(end))
}
