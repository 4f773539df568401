//! Planted bugs, which the simulation enables to prove that it detects them.
//!
//! A bug can be enabled only with the feature `known-bugs`, which only `tests/simulation` uses. Without it
//! every check is a constant `false`.

/// A bug that similar systems have had.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum PlantedStorageBug {
    /// Appended records count as durable before the fsync.
    AckBeforeFsync = 1,
    /// A retried batch is appended twice.
    NoDedup = 2,
    /// Damage in synced data is truncated like a torn tail.
    TruncateOnBadChecksum = 3,
    /// The end of a transaction is acknowledged before it is durable.
    EarlyMarker = 4,
    /// A read omits the last aborted transaction of its range.
    ShortAbortedList = 5,
    /// Local retention deletes records that are not yet uploaded to tiered storage.
    EarlyEviction = 6,
    /// A restore does not abort the transactions that are open where the uploaded records end.
    RestoreLeavesOpen = 7,
    /// A restored partition continues right after the uploaded records.
    RestoreReusesOffsets = 8,
    /// A checkpoint frees entries of the write-ahead log without syncing their segments.
    WalSkipsSegmentSync = 9,
    /// The write-ahead log keeps the entries of a segment that is truncated, replaced or deleted.
    WalKeepsStaleEntries = 10,
}

impl PlantedStorageBug {
    /// All bugs, with their command-line names.
    pub const ALL: [(&'static str, Self); 10] = [
        ("ack-before-fsync", Self::AckBeforeFsync),
        ("no-dedup", Self::NoDedup),
        ("truncate-on-bad-checksum", Self::TruncateOnBadChecksum),
        ("early-marker", Self::EarlyMarker),
        ("short-aborted-list", Self::ShortAbortedList),
        ("early-eviction", Self::EarlyEviction),
        ("restore-leaves-open", Self::RestoreLeavesOpen),
        ("restore-reuses-offsets", Self::RestoreReusesOffsets),
        ("wal-skips-segment-sync", Self::WalSkipsSegmentSync),
        ("wal-keeps-stale-entries", Self::WalKeepsStaleEntries),
    ];

    /// Whether the bug is enabled in this process.
    #[must_use]
    #[inline]
    pub fn is_active(self) -> bool {
        #[cfg(feature = "known-bugs")]
        return switch::ACTIVE.load(std::sync::atomic::Ordering::Relaxed) == self as u8;
        #[cfg(not(feature = "known-bugs"))]
        false
    }
}

#[cfg(feature = "known-bugs")]
mod switch {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::PlantedStorageBug;

    pub(super) static ACTIVE: AtomicU8 = AtomicU8::new(0);

    impl PlantedStorageBug {
        /// The bug of this name.
        #[must_use]
        pub fn by_name(name: &str) -> Option<Self> {
            Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, bug)| *bug)
        }

        /// Enables the bug for the whole process.
        pub fn activate(self) {
            ACTIVE.store(self as u8, Ordering::Relaxed);
        }
    }
}

#[cfg(all(test, not(feature = "known-bugs")))]
mod tests {
    use super::PlantedStorageBug;

    #[test]
    fn no_bug_is_active_without_the_feature() {
        assert!(PlantedStorageBug::ALL.iter().all(|(_, bug)| !bug.is_active()));
    }
}
