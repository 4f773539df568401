//! Decides from the file system type and kernel release whether `syncfs` can replace per-file syncs.
//!
//! This module makes no system calls.
//!
//! `syncfs` guarantees less than `fdatasync`, and reports fewer errors:
//!
//! - FUSE does not forward it, except for some virtiofs setups. It succeeds although the server has written
//!   nothing.
//! - Overlayfs forwards it but loses the underlying disk's errors. Network file systems vary.
//! - Before Linux 5.8 it does not report data write errors on any file system.
//! - Before Linux 5.17 it does not report journal write errors, but any later sync of a file or directory on
//!   that disk fails.
//! - It can succeed on a file system that has failed, which [`crate::flush::DiskSync`] detects.

use std::fmt;

/// The guarantee that `syncfs` gives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SyncfsSupport {
    /// Equivalent to syncing every file.
    Reliable,
    /// Reliable once a directory sync confirms that the file system's journal was written.
    NeedsDirSync,
    /// Files must be synced individually.
    Unreliable(Reason),
}

/// Why `syncfs` is unreliable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    FileSystem(u32),
    Kernel,
}

/// Also ext2 and ext3.
pub(super) const EXT4: u32 = 0xef53;
pub(super) const XFS: u32 = 0x5846_5342;
pub(super) const TMPFS: u32 = 0x0102_1994;
pub(super) const OVERLAYFS: u32 = 0x794c_7630;

/// Local and in-memory file systems whose `syncfs` writes everything.
const RELIABLE_FILE_SYSTEMS: [u32; 6] = [
    EXT4,
    XFS,
    0x9123_683e, // Btrfs
    0xf2f5_2010, // F2FS
    TMPFS,
    0x8584_58f6, // ramfs
];

/// The names of other common file systems, for log messages.
const FILE_SYSTEM_NAMES: [(u32, &str); 11] = [
    (0x6573_5546, "FUSE"),
    (OVERLAYFS, "overlayfs"),
    (0x6969, "NFS"),
    (0xff53_4d42, "CIFS"),
    (0xfe53_4d42, "SMB"),
    (0x517b, "SMB"),
    (0x0102_1997, "9P"),
    (0x00c3_6400, "Ceph"),
    (0x2fc1_2fc1, "ZFS"),
    (0x0bd0_0bd0, "Lustre"),
    (0xf15f, "eCryptfs"),
];

/// The first kernel whose `syncfs` reports data write errors.
const REPORTS_DATA_ERRORS: (u32, u32) = (5, 8);
/// The first kernel whose `syncfs` reports errors writing the file system's own metadata.
const REPORTS_JOURNAL_ERRORS: (u32, u32) = (5, 17);

/// `file_system` is the type returned by `statfs`, and `release` is the output of `uname -r`.
pub(super) fn syncfs_support(file_system: u32, release: &str) -> SyncfsSupport {
    if !RELIABLE_FILE_SYSTEMS.contains(&file_system) {
        return SyncfsSupport::Unreliable(Reason::FileSystem(file_system));
    }
    match kernel_version(release) {
        Some(version) if version >= REPORTS_JOURNAL_ERRORS => SyncfsSupport::Reliable,
        Some(version) if version >= REPORTS_DATA_ERRORS => SyncfsSupport::NeedsDirSync,
        _ => SyncfsSupport::Unreliable(Reason::Kernel),
    }
}

/// Whether it is a well-known local file system, or an overlay, which is on one.
pub(super) fn is_local(file_system: u32) -> bool {
    RELIABLE_FILE_SYSTEMS.contains(&file_system)
        || ["overlayfs", "ZFS"].iter().any(|name| FILE_SYSTEM_NAMES.contains(&(file_system, name)))
}

fn kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kernel => f.write_str("this kernel does not report all syncfs errors"),
            Self::FileSystem(found) => match FILE_SYSTEM_NAMES.iter().find(|(id, _)| id == found) {
                Some((_, name)) => write!(f, "syncfs is not reliable on {name}"),
                None => {
                    write!(f, "syncfs is not known to be reliable on file system type {found:#x}")
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syncfs_is_used_only_where_it_is_reliable() {
        let other = |id| SyncfsSupport::Unreliable(Reason::FileSystem(id));
        let old = SyncfsSupport::Unreliable(Reason::Kernel);
        for (file_system, release, expected) in [
            (0xef53, "6.18.44-fc-v3296", SyncfsSupport::Reliable),
            (0xef53, "5.17.0", SyncfsSupport::Reliable),
            (0x5846_5342, "10.0", SyncfsSupport::Reliable),
            (0x9123_683e, "6.1.0-31-amd64", SyncfsSupport::Reliable),
            (0xf2f5_2010, "6.1", SyncfsSupport::Reliable),
            (0x0102_1994, "6.1", SyncfsSupport::Reliable),
            (0xef53, "5.15.0-91-generic", SyncfsSupport::NeedsDirSync),
            (0x5846_5342, "5.14.0-503.el9.x86_64", SyncfsSupport::NeedsDirSync),
            (0xef53, "5.8", SyncfsSupport::NeedsDirSync),
            (0xef53, "5.4.0-150-generic", old),
            (0xef53, "4.18.0-553.el8_10.x86_64", old),
            (0x5846_5342, "4.14.355-276.639.amzn2.x86_64", old),
            (0xef53, "", old),
            (0xef53, "six", old),
            (0x6573_5546, "6.18.0", other(0x6573_5546)),
            (0x794c_7630, "6.18.0", other(0x794c_7630)),
            (0x6969, "6.18.0", other(0x6969)),
            (0xff53_4d42, "6.18.0", other(0xff53_4d42)),
            (0x0102_1997, "6.18.0", other(0x0102_1997)),
            (0x2fc1_2fc1, "6.18.0", other(0x2fc1_2fc1)),
            (0, "6.18.0", other(0)),
        ] {
            assert_eq!(
                syncfs_support(file_system, release),
                expected,
                "{file_system:#x} {release}"
            );
        }
    }

    #[test]
    fn the_reason_names_the_file_system() {
        assert!(Reason::FileSystem(0x6573_5546).to_string().contains("FUSE"));
        assert!(Reason::FileSystem(0x1234).to_string().contains("0x1234"));
    }
}
