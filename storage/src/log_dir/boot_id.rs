//! Stores the machine's boot id in a log directory, to detect that a reboot or a failed sync may have lost
//! unflushed blocks.
//!
//! After a process is killed, the page cache still has all its writes. After a power failure, any unflushed
//! block may be missing. Recovery treats an invalid batch differently in the two cases, and the caller makes
//! that decision.
//!
//! The file's content needs no sync, because no content that a power failure leaves can equal the next boot
//! id. A failed sync loses blocks in the same way, so it overwrites the id with an invalid one.

use std::io::{self, IoSlice};
use std::path::Path;

use crate::checkpoint;
use crate::fs::{FileSystem, OpenMode};

/// The file's name in the log directory.
pub const BOOT_ID_FILE: &str = "ottla-boot-id";

/// Whether the stored boot id differs from the current one. If the file is missing, as in a Kafka directory,
/// creates it and returns false. The caller syncs the directory.
pub(super) fn has_changed(fs: &dyn FileSystem, dir: &Path) -> io::Result<bool> {
    if fs.boot_id().is_some() && fs.exists(&dir.join(BOOT_ID_FILE))? {
        return Ok(!is_same_boot(fs, dir));
    }
    record(fs, dir).map(|()| false)
}

/// Whether the stored boot id is the current one, which means that no block was lost.
#[must_use]
pub fn is_same_boot(fs: &dyn FileSystem, dir: &Path) -> bool {
    let recorded = checkpoint::read_text(fs, &dir.join(BOOT_ID_FILE)).ok().flatten();
    recorded.is_some() && recorded == fs.boot_id()
}

/// Stores the current boot id. Call this only after recovery: if the process is killed during recovery, the
/// next one must still handle the power failure.
pub(super) fn record(fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
    match fs.boot_id() {
        Some(now) => write(fs, &dir.join(BOOT_ID_FILE), &now),
        None => Ok(()),
    }
}

/// Invalidates the stored id, so that the next start recovers as after a power failure.
pub(super) fn invalidate(fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
    write(fs, &dir.join(BOOT_ID_FILE), "a sync failed")
}

fn write(fs: &dyn FileSystem, path: &Path, boot: &str) -> io::Result<()> {
    let file = fs.open(path, OpenMode::Create)?;
    file.set_len(0)?;
    file.write_all_at(&[IoSlice::new(boot.as_bytes())], 0)
}
