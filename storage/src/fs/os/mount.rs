//! Identifies a mount of a file system on Linux.
//!
//! A restored volume snapshot has the same inodes as its original, but it needs a new mount. A container's
//! restart only repeats a bind mount, which keeps the id.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{major, minor, statfs};

use super::syncfs_support::{EXT4, OVERLAYFS, TMPFS, XFS};

/// Unique within one boot. `None` if the file system may have been rolled back while mounted, as ZFS can be.
pub(super) fn id(path: &Path, device: u64) -> Option<u64> {
    let driver = match statfs(path).ok()?.f_type as u32 {
        EXT4 => "/sys/fs/ext4",
        XFS => "/sys/fs/xfs",
        // These have no volume snapshots.
        TMPFS | OVERLAYFS => return Some(0),
        _ => return None,
    };
    let disk = fs::read_link(format!("/sys/dev/block/{}:{}", major(device), minor(device))).ok()?;
    // The driver creates this directory when it mounts the disk, and sysfs does not reuse inode numbers.
    Some(fs::metadata(Path::new(driver).join(disk.file_name()?)).ok()?.ino())
}
