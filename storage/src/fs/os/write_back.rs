//! Starts the write-back of a file's range, and waits for it, with Linux's `sync_file_range`.
//!
//! That call writes no metadata and flushes no cache, so it is never a sync. Waiting takes the file's error
//! from the kernel, which the caller must then keep for the next sync.

use std::ops::Range;
use std::{fs, io};

pub(super) const IS_SUPPORTED: bool = cfg!(target_os = "linux");

/// Takes no error from the kernel, so a failure only means that the call is unavailable.
pub(super) fn start(file: &fs::File, range: &Range<u64>) -> io::Result<()> {
    call(file, range, false)
}

pub(super) fn wait(file: &fs::File, range: &Range<u64>) -> io::Result<()> {
    call(file, range, true)
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "rustix has no wrapper for this call")]
fn call(file: &fs::File, range: &Range<u64>, waits: bool) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;
    let flags = if waits { libc::SYNC_FILE_RANGE_WAIT_AFTER } else { libc::SYNC_FILE_RANGE_WRITE };
    let (start, len) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
    // SAFETY: the call takes no pointer, and `file` keeps the descriptor open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), start, len, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(not(target_os = "linux"))]
fn call(_: &fs::File, _: &Range<u64>, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
