//! The file that says which WAL the segments of a log directory depend on, if any.
//!
//! Without it, a deleted WAL would pass for a clean stop, and one that an earlier copy of the directory left
//! behind would overwrite newer records. It is overwritten in place, which needs no free space.
//!
//! ```text
//!   is open u8 | salt u64 | crc32c u32
//! ```

use std::io::{self, IoSlice};
use std::path::Path;

use bytes::{Buf as _, BufMut as _};

use crate::file_name::WAL_MARKER_FILE;
use crate::fs::{FileSystem, OpenMode};

const BYTES: usize = 13;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Marker {
    /// The segments are complete.
    Closed,
    Open {
        salt: u64,
    },
}

impl Marker {
    /// `None` if the file is missing or damaged.
    pub(super) fn read(fs: &dyn FileSystem, dir: &Path) -> io::Result<Option<Self>> {
        let path = dir.join(WAL_MARKER_FILE);
        if !fs.exists(&path)? {
            return Ok(None);
        }
        let bytes = fs.open(&path, OpenMode::Read)?.read_bytes_at(0, BYTES)?;
        let salt = bytes.get(1..).and_then(|mut rest| rest.try_get_u64().ok()).unwrap_or_default();
        Ok([Self::Closed, Self::Open { salt }].into_iter().find(|marker| marker.encode() == bytes))
    }

    /// The caller syncs the directory if the file is new.
    pub(super) fn write(self, fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
        let file = fs.open(&dir.join(WAL_MARKER_FILE), OpenMode::Create)?;
        file.write_all_at(&[IoSlice::new(&self.encode())], 0)?;
        file.sync_data()
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = vec![u8::from(self != Self::Closed)];
        bytes.put_u64(if let Self::Open { salt } = self { salt } else { 0 });
        bytes.put_u32(crc32c::crc32c(&bytes));
        bytes
    }
}
