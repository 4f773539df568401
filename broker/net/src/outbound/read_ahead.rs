//! Page cache read-ahead for a connection that reads uncached files sequentially.
//!
//! Tracks the connection's position in each file, and prefetches the following range unless it is cached. A
//! response itself is no sign of a cache miss, because its verification has just read it. This module returns
//! no data and ignores errors, which the real read will hit.
//! Invariant: at most one thread prefetches for a connection, and at most twice as much as the client has
//! read.
//!
//! The kernel's read-ahead is not enough: it is smaller than one fetch, and a fetch reads its end first.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use ottla_storage::fs::File;
use tokio::task::JoinHandle;

/// The read-ahead limits per file and per connection.
const FILE_BYTES_MAX: u64 = 32 << 20;
const BYTES_MAX: u64 = 128 << 20;
const FILES_MAX: usize = 1024;
/// A file is forgotten after this many responses without it, so that it keeps no share of the window.
const UNUSED_RESPONSES_MAX: u32 = 64;
/// A consumer that reads less of a file at a time has usually reached its end.
pub(super) const READ_BYTES_MIN: u32 = 32 << 10;

/// A client's position in one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ReadCursor {
    /// Where the sequential read started, and its next expected position.
    start: u64,
    next: u64,
    /// The end of the prefetched range.
    prefetched: u64,
    responses_since_read: u32,
}

impl ReadCursor {
    const fn new(range: &Range<u64>) -> Self {
        Self { start: range.start, next: range.end, prefetched: range.end, responses_since_read: 0 }
    }

    /// Records a read of `range`. Returns false if it is not sequential.
    const fn advance(&mut self, range: &Range<u64>) -> bool {
        let is_next = range.start == self.next;
        (self.next, self.responses_since_read) = (range.end, 0);
        is_next
    }

    /// The range to prefetch now, with a window of at most `max` bytes. `None` until half of the window is
    /// consumed.
    fn next_prefetch(&mut self, max: u64) -> Option<Range<u64>> {
        let ahead = max.min(2 * (self.next - self.start));
        if self.prefetched > self.next + ahead / 2 {
            return None;
        }
        let from = self.prefetched.max(self.next);
        self.prefetched = self.next + ahead;
        Some(from..self.prefetched)
    }
}

/// The read-ahead state of one connection.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// Keyed by the address of the file handle. The weak reference prevents reuse of that address.
    cursors: HashMap<usize, (Weak<dyn File>, ReadCursor)>,
    pub(super) task: Option<JoinHandle<()>>,
}

/// A file range to load into the page cache.
type PrefetchRange = (Arc<dyn File>, Range<u64>);

fn address(file: &Arc<dyn File>) -> usize {
    Arc::as_ptr(file).addr()
}

impl ReadAhead {
    /// Records the file ranges of a response, and prefetches what follows them on a blocking thread.
    pub(super) fn on_response<'a>(
        &mut self,
        ranges: impl Iterator<Item = (&'a Arc<dyn File>, Range<u64>)>,
    ) {
        self.cursors.retain(|_, (file, cursor)| {
            cursor.responses_since_read += 1;
            file.strong_count() > 0 && cursor.responses_since_read <= UNUSED_RESPONSES_MAX
        });
        let wanted = ranges.filter_map(|(file, range)| self.advance(file, &range));
        let uncached: Vec<_> = wanted.filter(is_uncached).collect();
        if !uncached.is_empty() {
            self.task = Some(tokio::task::spawn_blocking(move || {
                ottla_platform::threads::off_worker(|| fill_cache(uncached))
            }));
        }
    }

    /// Records that the client reads `range`. Returns the range to prefetch, if any.
    fn advance(&mut self, file: &Arc<dyn File>, range: &Range<u64>) -> Option<PrefetchRange> {
        let max = FILE_BYTES_MAX.min(BYTES_MAX / self.cursors.len().max(1) as u64);
        let Some((_, cursor)) = self.cursors.get_mut(&address(file)) else {
            if self.cursors.len() < FILES_MAX {
                self.cursors.insert(address(file), (Arc::downgrade(file), ReadCursor::new(range)));
            }
            return None;
        };
        if !cursor.advance(range) {
            *cursor = ReadCursor::new(range);
            return None;
        }
        if self.task.as_ref().is_some_and(|task| !task.is_finished()) {
            return None;
        }
        Some((Arc::clone(file), cursor.next_prefetch(max)?))
    }
}

/// Checks only the last existing byte of the range, because the kernel's own read-ahead caches the first.
fn is_uncached((file, range): &PrefetchRange) -> bool {
    let Some(os_file) = file.os_file() else { return false };
    let end = os_file.metadata().map_or(0, |metadata| metadata.len()).min(range.end);
    end > range.start && !super::is_cached(&os_file, end - 1)
}

/// Sends the ranges to `/dev/null`, which copies nothing. `POSIX_FADV_WILLNEED` would take six times the CPU
/// time, because it allocates page by page.
#[cfg(target_os = "linux")]
fn fill_cache(ranges: Vec<PrefetchRange>) {
    let Ok(dev_null) = std::fs::File::options().write(true).open("/dev/null") else { return };
    for (file, Range { start: mut position, end }) in ranges {
        let Some(file) = file.os_file() else { continue };
        while let Ok(left @ 1..) = usize::try_from(end - position)
            && let Ok(1..) = rustix::fs::sendfile(&dev_null, &*file, Some(&mut position), left)
        {
        }
    }
}

/// Cache misses are not detected on other systems.
#[cfg(not(target_os = "linux"))]
fn fill_cache(_: Vec<PrefetchRange>) {}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_storage::fs::{FileSystem as _, MemoryFileSystem, OpenMode};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn file() -> Arc<dyn File> {
        MemoryFileSystem::new().open(Path::new("log"), OpenMode::CreateNew).unwrap()
    }

    /// The range prefetched, in MiB, when the client reads the MiB at this position.
    fn read_mib(ahead: &mut ReadAhead, file: &Arc<dyn File>, mib: u64) -> Option<Range<u64>> {
        let (_, range) = ahead.advance(file, &(mib * MIB..(mib + 1) * MIB))?;
        Some(range.start / MIB..range.end / MIB)
    }

    #[test]
    fn read_ahead_grows_with_sequential_reads() {
        let (mut ahead, file) = (ReadAhead::default(), file());
        assert_eq!(read_mib(&mut ahead, &file, 0), None, "one read is no sequence");
        let read: Vec<_> = (1..50).filter_map(|mib| read_mib(&mut ahead, &file, mib)).collect();
        assert_eq!(read, [2..6, 6..9, 9..15, 15..24, 24..36, 36..52, 52..68]);
        assert_eq!(read_mib(&mut ahead, &file, 200), None, "the read is not sequential");
        assert_eq!(read_mib(&mut ahead, &file, 201), Some(202..206), "the window starts over");
    }

    #[test]
    fn a_file_that_is_no_longer_read_is_forgotten() {
        let (mut ahead, finished, current) = (ReadAhead::default(), file(), file());
        read_mib(&mut ahead, &finished, 0);
        for mib in 0..=u64::from(UNUSED_RESPONSES_MAX) {
            assert!(ahead.cursors.contains_key(&address(&finished)));
            ahead.on_response([(&current, mib * MIB..(mib + 1) * MIB)].into_iter());
        }
        assert_eq!(Vec::from_iter(ahead.cursors.into_keys()), [address(&current)]);
    }

    #[test]
    fn files_share_the_read_ahead_budget_of_a_connection() {
        let (mut ahead, files) = (ReadAhead::default(), [(); 64].map(|()| file()));
        for file in &files {
            read_mib(&mut ahead, file, 0);
        }
        assert_eq!(read_mib(&mut ahead, &files[0], 1), Some(2..4));
        drop(files);
        ahead.on_response([(&file(), 0..MIB)].into_iter());
        assert_eq!(ahead.cursors.len(), 1, "cursors of closed files are removed");
    }
}
