//! Reads the entries of an index file, one block at a time.
//!
//! Space that Kafka preallocated but never used is skipped. The entries are not validated.

use std::path::Path;

use super::{Finding, FindingKind, OfflineError};
use ottla_storage::fs::{FileSystem, OpenMode};
use ottla_storage::index::entries::IndexEntry;

/// The number of entries in one read.
const ENTRIES_PER_READ: usize = 1024;

/// Calls `each` with the number and value of every entry in an index file. Returns a finding if the file ends
/// with a partial entry.
///
/// # Errors
/// Returns an I/O error, or the error from `each`.
pub fn read_index<E: IndexEntry>(
    fs: &dyn FileSystem,
    path: &Path,
    mut each: impl FnMut(u64, E) -> Result<(), OfflineError>,
) -> Result<Option<Finding>, OfflineError> {
    let file = fs.open(path, OpenMode::Read).map_err(OfflineError::io(path))?;
    let mut number = 0;
    let mut position = 0;
    loop {
        let bytes = file
            .read_bytes_at(position, ENTRIES_PER_READ * E::WIDTH)
            .map_err(OfflineError::io(path))?;
        for (index, entry) in bytes.chunks(E::WIDTH).enumerate() {
            if entry.len() < E::WIDTH {
                let kind = FindingKind::IndexTail { bytes: entry.len() as u64 };
                return Ok(Some(Finding { path: path.to_owned(), kind }));
            }
            // A running Kafka's active indexes are zero-filled after the last entry, and may be all zeros.
            // Zeros that precede other entries are corruption.
            if is_zero(entry) && is_zero(&bytes[index * E::WIDTH..]) {
                return Ok(None);
            }
            each(number, E::decode(entry))?;
            number += 1;
        }
        if bytes.is_empty() {
            return Ok(None);
        }
        position += bytes.len() as u64;
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
