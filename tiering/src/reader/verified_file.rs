//! Verifies every read of a cached block against checksums that were taken as it was downloaded.
//!
//! The checksums stay in memory, 1 MiB for each GiB, because the cache does not outlive the process.

use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::Bytes;
use ottla_storage::fs::File;

const PAGE_BYTES: usize = 4 << 10;

/// The checksum of each page of a file.
#[derive(Debug, Default)]
pub(super) struct PageChecksums {
    pages: Vec<u32>,
    bytes: usize,
}

impl PageChecksums {
    pub(super) fn append(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let used = self.bytes % PAGE_BYTES;
            let (part, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES - used));
            let before = self.pages.pop_if(|_| used > 0).unwrap_or(0);
            self.pages.push(crc32c::crc32c_append(before, part));
            self.bytes += part.len();
            bytes = rest;
        }
    }
}

/// A read-only file that returns the bytes that were written, or an error.
#[derive(Debug)]
pub(super) struct VerifiedFile {
    pub(super) file: Arc<dyn File>,
    pub(super) checksums: Arc<PageChecksums>,
}

impl File for VerifiedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let bytes = self.read_bytes_at(position, buf.len())?;
        buf[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    fn read_bytes_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let PageChecksums { pages, bytes: size } = &*self.checksums;
        let from = usize::try_from(position).unwrap_or(usize::MAX).min(*size);
        let to = from.saturating_add(len).min(*size);
        let (start, end) = (from - from % PAGE_BYTES, to.next_multiple_of(PAGE_BYTES).min(*size));
        let bytes = self.file.read_bytes_at(start as u64, end - start)?;
        if bytes.len() < end - start {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut both = bytes.chunks(PAGE_BYTES).zip(&pages[start / PAGE_BYTES..]);
        if both.any(|(page, expected)| crc32c::crc32c(page) != *expected) {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "a cached block is damaged"));
        }
        Ok(bytes.slice(from - start..to - start))
    }

    /// `sendfile` verifies nothing, so a range is read once before it is sent.
    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.file.os_file()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.checksums.bytes as u64)
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }
}
