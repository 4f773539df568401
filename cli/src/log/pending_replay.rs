//! Tells `ottla log` that segments lack records which are still only in their write-ahead log.

use std::path::Path;

use ottla_storage::file_name::{WAL_FILE, WAL_MARKER_FILE};
use ottla_storage::fs::OsFileSystem;
use ottla_storage::wal::pending_segments;

use crate::failure::Failure;
use crate::units;

/// The failure to report beside whatever is read from a segment, partition or log directory.
pub(super) fn check(path: &Path) -> Option<Failure> {
    let real = path.canonicalize().ok()?;
    let has_wal =
        |dir: &&Path| [WAL_FILE, WAL_MARKER_FILE].iter().any(|name| dir.join(name).exists());
    let dir = real.ancestors().take(3).find(has_wal)?;
    let message = match pending_segments(&OsFileSystem::new(), dir) {
        Ok(pending) => match pending.iter().filter(|segment| segment.starts_with(&real)).count() {
            0 => return None,
            count => format!(
                "a replay is pending: {WAL_FILE} has records that are missing from {}. Start the \
                 broker on this directory first",
                units::count(count, "segment")
            ),
        },
        Err(error) => format!("the segments may be incomplete: {error}"),
    };
    Some(Failure::item(&*path.to_string_lossy(), "REPLAY_PENDING", message))
}
