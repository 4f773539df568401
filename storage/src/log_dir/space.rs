//! Rejects writes when a log directory's disk is nearly full, to keep the last free bytes for metadata.
//!
//! Producers are rejected first, then followers and new logs, and replicas of internal topics last. A reserve
//! file provides space if another program fills the disk. This module never deletes data.
//!
//! Invariants: far from the limit, a write costs one atomic subtraction. Free space is measured again before
//! writes can use up the last measured amount.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU64};

use parking_lot::Mutex;

use crate::fs::{DiskSpace, FileSystem, OpenMode};

/// A file that only reserves disk space.
pub(super) const RESERVE_FILE: &str = "ottla-reserve";
/// The reserve's size while there is plenty of space, and near the limit.
const RESERVE_BYTES: (u64, u64) = (1 << 20, 32 << 20);
/// The reserve is released in steps, because the program that filled the disk may consume each step at once.
const RELEASE_BYTES: u64 = 128 << 10;
const BLOCK_BYTES: usize = 16 << 10;
const DEFAULT_MIN_FREE: u64 = 256 << 20;
/// A sentinel: derive the limit from the disk's size.
const AUTOMATIC: u64 = u64::MAX;

/// How much space is left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpaceLevel {
    Enough = 0,
    Low = 1,
    /// Producers are rejected.
    Full = 2,
}

impl SpaceLevel {
    /// The inverse of `as u8`.
    #[must_use]
    pub const fn from_code(code: u8) -> Self {
        match code {
            0 => Self::Enough,
            1 => Self::Low,
            _ => Self::Full,
        }
    }

    /// A level ends an eighth above its limit, so that it does not flap.
    fn next(self, space: DiskSpace, min_free: u64) -> Self {
        let is_below = |limit: u64, was: bool| {
            space.available <= limit.saturating_add(if was { limit / 8 } else { 0 })
        };
        if is_below(min_free, self == Self::Full) {
            Self::Full
        } else if is_below(
            min_free.saturating_mul(2).max(space.capacity() / 20),
            self != Self::Enough,
        ) {
            Self::Low
        } else {
            Self::Enough
        }
    }
}

/// The kinds of writers, in the order in which they are rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriterKind {
    Producer,
    /// A follower or a new log. It has a lower limit, so that records the leader accepted can be committed.
    Replica,
    /// A replica of an internal topic. It has the lowest limit, so that consumers can still commit offsets.
    InternalReplica,
}

impl WriterKind {
    #[must_use]
    pub fn replica_of(topic: &str) -> Self {
        if topic.starts_with("__") { Self::InternalReplica } else { Self::Replica }
    }
}

/// The free space of one log directory.
#[derive(Debug)]
pub struct SpaceGuard {
    /// `None` admits everything.
    disk: Option<(Arc<dyn FileSystem>, PathBuf)>,
    min_free: AtomicU64,
    /// Bytes that may be written before the next measurement.
    budget: AtomicI64,
    level: AtomicU8,
    /// Held while the reserve file changes.
    reserve: Mutex<()>,
}

impl SpaceGuard {
    pub(super) const fn new(disk: Option<(Arc<dyn FileSystem>, PathBuf)>) -> Self {
        Self {
            disk,
            min_free: AtomicU64::new(AUTOMATIC),
            budget: AtomicI64::new(0),
            level: AtomicU8::new(0),
            reserve: Mutex::new(()),
        }
    }

    /// Sets `ottla.log.dir.min.free.bytes`; `None` derives it from the disk's size.
    pub fn set_min_free(&self, bytes: Option<u64>) {
        let bytes = bytes.unwrap_or(AUTOMATIC);
        if self.min_free.swap(bytes, Relaxed) != bytes {
            self.budget.store(0, Relaxed);
        }
    }

    /// As of the last measurement.
    pub fn level(&self) -> SpaceLevel {
        SpaceLevel::from_code(self.level.load(Relaxed))
    }

    /// Accounts for a write.
    ///
    /// # Errors
    /// `StorageFull`: too little is free for this writer.
    #[inline]
    pub fn admit(&self, writer: WriterKind, bytes: usize) -> io::Result<()> {
        let charged = i64::try_from(bytes).unwrap_or(i64::MAX);
        if self.budget.fetch_sub(charged, Relaxed) > charged {
            return Ok(());
        }
        self.admit_measured(writer, bytes as u64)
    }

    #[cold]
    fn admit_measured(&self, writer: WriterKind, bytes: u64) -> io::Result<()> {
        let Some((free, min_free)) = self.measure() else { return Ok(()) };
        let needed = bytes
            .saturating_add(min_free / if writer == WriterKind::InternalReplica { 4 } else { 2 });
        if free >= needed && (writer != WriterKind::Producer || self.level() != SpaceLevel::Full) {
            return Ok(());
        }
        let text = format!("{free} bytes are free, and ottla.log.dir.min.free.bytes is {min_free}");
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }

    /// Returns the free bytes and the minimum to keep free, or `None` if the file system does not report
    /// them.
    fn measure(&self) -> Option<(u64, u64)> {
        let measured = self.disk.as_ref().and_then(|(fs, dir)| Some((fs.space(dir).ok()?, dir)));
        let Some((space, dir)) = measured.filter(|(space, _)| space.total > 0) else {
            self.budget.store(DEFAULT_MIN_FREE.cast_signed(), Relaxed);
            return None;
        };
        let min_free = match self.min_free.load(Relaxed) {
            AUTOMATIC => DEFAULT_MIN_FREE.min(space.total / 10),
            bytes => bytes,
        };
        let level = self.level().next(space, min_free);
        // A quarter, because indexes and other log directories take from the same disk.
        let budget = if level == SpaceLevel::Full { 0 } else { (space.available - min_free) / 4 };
        self.budget.store(budget.cast_signed(), Relaxed);
        if self.level.swap(level as u8, Relaxed) != level as u8 {
            log_level_change(level, dir, space.available, min_free);
        }
        Some((space.available, min_free))
    }

    /// Measures the disk, and grows the reserve if there is space for it. To be called periodically.
    pub fn refresh(&self) {
        let Some((free, min_free)) = self.measure() else { return };
        if self.level() == SpaceLevel::Full
            || self.disk.as_ref().is_some_and(|(fs, _)| fs.is_volatile())
        {
            return;
        }
        let most = if free / 4 < min_free { RESERVE_BYTES.1 } else { RESERVE_BYTES.0 };
        let (wanted, spare) = (most.min(min_free / 4), free.saturating_sub(min_free) / 2);
        if let Err(error) = self.resize_reserve(|len| wanted.min(len + spare).max(len)) {
            tracing::debug!(%error, "cannot write the reserve file");
        }
    }

    /// Releases part of the reserve if a write for metadata, startup or a deletion would not fit. Returns
    /// whether the write fits now.
    pub fn ensure_space(&self, bytes: usize) -> bool {
        let Some((fs, dir)) = &self.disk else { return true };
        let needed = bytes as u64 + RELEASE_BYTES / 2;
        let fits = || !fs.space(dir).is_ok_and(|space| space.total > 0 && space.available < needed);
        if fits() {
            return true;
        }
        let release = |bytes| self.resize_reserve(|len| len.saturating_sub(bytes)).is_ok();
        if release(needed + RELEASE_BYTES / 2) && fits() {
            return true;
        }
        // Try a write, because root may use blocks that are not reported as free.
        let trial = (bytes + BLOCK_BYTES) as u64;
        self.resize_reserve(|len| len + trial).is_ok() && release(trial)
    }

    /// Releases the whole reserve, for a step of unknown size that the broker cannot start without.
    ///
    /// # Errors
    /// The disk fails.
    pub fn release_reserve(&self) -> io::Result<()> {
        self.resize_reserve(|_| 0)
    }

    fn resize_reserve(&self, to: impl FnOnce(u64) -> u64) -> io::Result<()> {
        let Some((fs, dir)) = &self.disk else { return Ok(()) };
        let _one_writer = self.reserve.lock();
        let file = fs.open(&dir.join(RESERVE_FILE), OpenMode::Create)?;
        let before = file.len()?;
        let after = to(before);
        if after < before {
            // Some file systems reuse freed blocks only after a commit.
            return file.set_len(after).and_then(|()| file.sync_data());
        }
        for position in (before..after).step_by(BLOCK_BYTES) {
            let mut block = incompressible_block(position);
            block.truncate(usize::try_from(after - position).unwrap_or(BLOCK_BYTES));
            if let Err(error) = file.write_all_at(&[IoSlice::new(&block)], position) {
                return file.set_len(before).and(Err(error));
            }
        }
        Ok(())
    }
}

/// A block that uses its full size even on a compressing file system.
fn incompressible_block(seed: u64) -> Vec<u8> {
    let (mut block, mut state) = (Vec::with_capacity(BLOCK_BYTES), seed);
    while block.len() < BLOCK_BYTES {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        block.extend_from_slice(&state.to_le_bytes());
    }
    block
}

fn log_level_change(level: SpaceLevel, dir: &Path, free_bytes: u64, min_free_bytes: u64) {
    let path = dir.display();
    match level {
        SpaceLevel::Enough => {
            tracing::info!(%path, free_bytes, "the disk has enough free space again")
        }
        SpaceLevel::Low => tracing::warn!(%path, free_bytes, min_free_bytes,
            "the disk is nearly full; producers will be rejected below \
             ottla.log.dir.min.free.bytes"),
        SpaceLevel::Full => tracing::error!(%path, free_bytes, min_free_bytes,
            "the disk is full and producers are rejected; delete topics, lower retention or \
             enlarge it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{SimFileSystem, SimOptions};

    #[test]
    fn a_big_disk_with_gigabytes_free_only_warns() {
        let level = |before: SpaceLevel, mib: u64| {
            before.next(
                DiskSpace { total: 500 << 30, available: mib << 20, reserved: 0 },
                DEFAULT_MIN_FREE,
            )
        };
        assert_eq!(level(SpaceLevel::Enough, 2_000), SpaceLevel::Low);
        assert_eq!(level(SpaceLevel::Low, 260), SpaceLevel::Low);
        assert_eq!(level(SpaceLevel::Full, 260), SpaceLevel::Full);
    }

    #[test]
    fn writers_are_rejected_in_order_and_the_reserve_is_left_for_the_metadata() {
        let (fs, dir) = (SimFileSystem::new(1, SimOptions::default()), PathBuf::from("/d"));
        fs.set_capacity(8 << 20);
        fs.create_dir_all(&dir).unwrap();
        let guard = SpaceGuard::new(Some((Arc::new(fs.clone()), dir.clone())));
        guard.refresh();
        let (file, block) =
            (fs.open(&dir.join("log"), OpenMode::Create).unwrap(), incompressible_block(0));
        let write = || file.write_all_at(&[IoSlice::new(&block)], file.len().unwrap());
        let mut levels = Vec::new();
        for writer in [WriterKind::Producer, WriterKind::Replica, WriterKind::InternalReplica] {
            guard.admit(writer, block.len()).unwrap();
            while guard.admit(writer, block.len()).is_ok() {
                write().unwrap();
                levels.push(guard.level());
            }
        }
        levels.dedup();
        assert_eq!(levels, [SpaceLevel::Enough, SpaceLevel::Low, SpaceLevel::Full]);
        // Another program repeatedly consumes all free space.
        for has_space in [true, true, false] {
            while write().is_ok() {}
            assert_eq!((guard.ensure_space(block.len()), write().is_ok()), (has_space, has_space));
        }
    }

    #[test]
    fn reserved_blocks_do_not_count_as_used() {
        let space = DiskSpace { total: 500 << 30, available: 20 << 30, reserved: 400 << 30 };
        assert_eq!((space.used(), space.capacity()), (80 << 30, 100 << 30));
        assert_eq!(SpaceLevel::Enough.next(space, DEFAULT_MIN_FREE), SpaceLevel::Enough);
    }
}
