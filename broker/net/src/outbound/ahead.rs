//! Reading ahead of a client that reads cold files in order.
//!
//! Owns: which files a connection has found cold, how far it is in each, and having the page cache filled
//! before it comes. Never: bytes, or errors: whoever needs a range meets them. Invariant: one thread at a
//! time reads for a connection, and no more than twice what the client has read.
//!
//! The kernel reads ahead by itself, but less than one fetch takes, and a fetch looks at its end first.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use ottla_storage::fs::File;
use tokio::task::JoinHandle;

/// Of one file, and of all files of a connection.
const FILE_BYTES_MAX: u64 = 32 << 20;
const BYTES_MAX: u64 = 128 << 20;
const TRAILS_MAX: usize = 1024;

/// A client's way through one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Trail {
    /// Where it began to read in order, and where it goes on.
    began: u64,
    next: u64,
    /// How far the file was read for it.
    fetched: u64,
}

impl Trail {
    const fn at(range: &Range<u64>) -> Self {
        Self { began: range.start, next: range.end, fetched: range.end }
    }

    /// The client gets `range`; false where it does not go on where it was.
    const fn follow(&mut self, range: &Range<u64>) -> bool {
        let is_next = range.start == self.next;
        self.next = range.end;
        is_next
    }

    /// What is to be read now, with at most `most` ahead: nothing until half of that is used up.
    fn due(&mut self, most: u64) -> Option<Range<u64>> {
        let ahead = most.min(2 * (self.next - self.began));
        if self.fetched > self.next + ahead / 2 {
            return None;
        }
        let from = self.fetched.max(self.next);
        self.fetched = self.next + ahead;
        Some(from..self.fetched)
    }
}

/// The cold files of one connection.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// By the address of the file's handle, which stays its own while it is referred to here.
    trails: HashMap<usize, (Weak<dyn File>, Trail)>,
    pub(super) reading: Option<JoinHandle<()>>,
}

/// A range of a file that is to be in the page cache.
pub(super) type Wanted = (Arc<dyn File>, Range<u64>);

fn address(file: &Arc<dyn File>) -> usize {
    Arc::as_ptr(file).addr()
}

impl ReadAhead {
    /// What is left of a range had to come from the disk.
    pub(super) fn found_cold(&mut self, file: &Arc<dyn File>, range: &Range<u64>) {
        if self.trails.contains_key(&address(file)) {
            return;
        }
        self.trails.retain(|_, (file, _)| file.strong_count() > 0);
        if self.trails.len() < TRAILS_MAX {
            self.trails.insert(address(file), (Arc::downgrade(file), Trail::at(range)));
        }
    }

    /// The client gets a range; says what is to be read for it.
    pub(super) fn follow(&mut self, file: &Arc<dyn File>, range: &Range<u64>) -> Option<Wanted> {
        let most = FILE_BYTES_MAX.min(BYTES_MAX / self.trails.len().max(1) as u64);
        let (_, trail) = self.trails.get_mut(&address(file))?;
        if !trail.follow(range) {
            self.trails.remove(&address(file));
            return None;
        }
        if self.reading.as_ref().is_some_and(|reading| !reading.is_finished()) {
            return None;
        }
        Some((Arc::clone(file), trail.due(most)?))
    }

    /// Reads off this thread.
    pub(super) fn begin(&mut self, wanted: Vec<Wanted>) {
        if !wanted.is_empty() {
            self.reading = Some(tokio::task::spawn_blocking(move || {
                ottla_replication::workers::outside(|| fill_cache(wanted))
            }));
        }
    }
}

/// Sends the ranges to nowhere, which copies nothing. `POSIX_FADV_WILLNEED` would take six times the
/// processor: it gets its memory page by page.
#[cfg(target_os = "linux")]
fn fill_cache(wanted: Vec<Wanted>) {
    let Ok(nowhere) = std::fs::File::options().write(true).open("/dev/null") else { return };
    for (file, Range { start: mut position, end }) in wanted {
        let Some(file) = file.os_file() else { continue };
        while let Ok(left @ 1..) = usize::try_from(end - position)
            && let Ok(1..) = rustix::fs::sendfile(&nowhere, &*file, Some(&mut position), left)
        {
        }
    }
}

/// No file is found cold there.
#[cfg(not(target_os = "linux"))]
fn fill_cache(_: Vec<Wanted>) {}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_storage::fs::{FileSystem as _, MemoryFileSystem, OpenMode};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn file() -> Arc<dyn File> {
        MemoryFileSystem::new().open(Path::new("log"), OpenMode::CreateNew).unwrap()
    }

    /// What is read, in MiB, when the client gets this one.
    fn gets(ahead: &mut ReadAhead, file: &Arc<dyn File>, mib: u64) -> Option<Range<u64>> {
        let (_, wanted) = ahead.follow(file, &(mib * MIB..(mib + 1) * MIB))?;
        Some(wanted.start / MIB..wanted.end / MIB)
    }

    #[test]
    fn more_is_read_ahead_the_longer_a_client_goes_on() {
        let (mut ahead, file) = (ReadAhead::default(), file());
        assert_eq!(gets(&mut ahead, &file, 0), None, "nothing was cold");
        ahead.found_cold(&file, &(0..MIB));
        let read: Vec<_> = (1..50).filter_map(|mib| gets(&mut ahead, &file, mib)).collect();
        assert_eq!(read, [2..6, 6..9, 9..15, 15..24, 24..36, 36..52, 52..68]);
        assert_eq!(gets(&mut ahead, &file, 200), None, "it has jumped");
        assert_eq!(gets(&mut ahead, &file, 201), None, "and nothing was cold since");
    }

    #[test]
    fn many_files_share_what_one_connection_may_have() {
        let (mut ahead, files) = (ReadAhead::default(), [(); 64].map(|()| file()));
        for file in &files {
            ahead.found_cold(file, &(0..MIB));
        }
        assert_eq!(gets(&mut ahead, &files[0], 1), Some(2..4));
        drop(files);
        ahead.found_cold(&file(), &(0..MIB));
        assert_eq!(ahead.trails.len(), 1, "files that are closed are forgotten");
    }
}
