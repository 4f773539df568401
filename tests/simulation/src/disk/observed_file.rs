//! A simulated file that shows each write to an observer.

use std::fmt;
use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_storage::fs::File;

/// Gets the bytes of a write before it happens, because a write that fails may still reach the disk.
pub(crate) type WriteObserver = Box<dyn Fn(&[u8]) + Send + Sync>;

pub(super) struct ObservedFile {
    pub file: Arc<dyn File>,
    pub observer: WriteObserver,
}

impl fmt::Debug for ObservedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(f)
    }
}

/// A simulated file has the trait's defaults for all other methods.
impl File for ObservedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        (self.observer)(&Vec::from_iter(parts.iter().map(|part| &**part)).concat());
        self.file.write_all_at(parts, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        self.file.drop_page_cache(position)
    }
}
