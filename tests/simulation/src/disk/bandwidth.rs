//! Limits how fast a simulated disk writes: at a constant rate, or as a token bucket that saves unused time.
//!
//! Write-backs and syncs take the time of their bytes. Reads come from the page cache, and take
//! only the reader's own time.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_storage::fs::File;
use parking_lot::Mutex;

use crate::clock;
use crate::delays::threads::try_sleep;

/// What a sync takes besides its bytes.
const SYNC_LATENCY: Duration = Duration::from_millis(1);

/// A large read takes this long, so that a reader cannot do all its work in one idle instant of the disk.
const READ_TIME: Duration = Duration::from_millis(1);
const LARGE_READ_BYTES: usize = 32 << 10;

/// A disk's write rate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bandwidth {
    pub bytes_per_second: u64,
    /// How much unused time the disk saves. It is zero for a constant rate.
    pub burst: Duration,
}

#[derive(Debug, Default)]
struct State {
    bandwidth: Option<Bandwidth>,
    /// When the disk will have paid for all writes so far. It lies in the past while the disk has credit.
    paid_at: Duration,
    /// The bytes of all files that only the page cache has.
    dirty_bytes: u64,
    /// How often all files were synced at once.
    disk_syncs: u64,
}

/// The device of one disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Device(Arc<Mutex<State>>);

impl Device {
    pub(super) fn set(&self, bandwidth: Option<Bandwidth>) {
        self.0.lock().bandwidth = bandwidth;
    }

    pub(super) fn is_limited(&self) -> bool {
        self.0.lock().bandwidth.is_some()
    }

    /// Queues a write, and returns when it ends.
    fn submit(&self, bytes: u64) -> Duration {
        let mut state = self.0.lock();
        state.dirty_bytes = state.dirty_bytes.saturating_sub(bytes);
        let Some(Bandwidth { bytes_per_second, burst }) = state.bandwidth else {
            return Duration::ZERO;
        };
        let begins = state.paid_at.max(clock::elapsed().saturating_sub(burst));
        state.paid_at = begins + Duration::from_micros(bytes * 1_000_000 / bytes_per_second);
        state.paid_at.max(clock::elapsed() + SYNC_LATENCY)
    }

    pub(super) fn sync_all(&self) {
        let bytes = {
            let mut state = self.0.lock();
            state.disk_syncs += 1;
            state.dirty_bytes
        };
        wait_until(self.submit(bytes));
    }
}

fn wait_until(end: Duration) {
    if let Some(left) = end.checked_sub(clock::elapsed()).filter(|left| !left.is_zero()) {
        try_sleep(left);
    }
}

#[derive(Debug, Default)]
struct Dirty {
    range: Range<u64>,
    /// The device's count when the range began.
    disk_syncs: u64,
    /// When the started write-backs end.
    written_at: Duration,
}

/// A file on a [`Device`].
#[derive(Debug)]
pub(super) struct TimedFile {
    file: Arc<dyn File>,
    device: Device,
    dirty: Mutex<Dirty>,
}

impl TimedFile {
    pub(super) fn new(file: Arc<dyn File>, device: Device) -> Self {
        Self { file, device, dirty: Mutex::default() }
    }
}

impl File for TimedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if buf.len() >= LARGE_READ_BYTES && self.device.is_limited() {
            try_sleep(READ_TIME);
        }
        self.file.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        if self.device.is_limited() {
            let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
            let before = self.unwritten();
            let mut device = self.device.0.lock();
            let mut dirty = self.dirty.lock();
            // Only the amount matters for writes that are no appends.
            let start = if before.is_empty() { position } else { before.start };
            dirty.range = start..start + (before.end - before.start) + bytes;
            dirty.disk_syncs = device.disk_syncs;
            device.dirty_bytes += bytes;
        }
        self.file.write_all_at(parts, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        // Writes during the wait are not covered in time, but they are in the result, which is allowed.
        let unwritten = self.unwritten();
        if self.start_write_back(unwritten.clone()) {
            self.await_write_back(unwritten);
        }
        self.file.sync_data()
    }

    fn unwritten(&self) -> Range<u64> {
        let device = self.device.0.lock();
        let dirty = self.dirty.lock();
        let is_current = device.bandwidth.is_some() && dirty.disk_syncs == device.disk_syncs;
        if is_current { dirty.range.clone() } else { 0..0 }
    }

    fn start_write_back(&self, range: Range<u64>) -> bool {
        if !self.device.is_limited() {
            return false;
        }
        let written_at = self.device.submit(range.end - range.start);
        let mut dirty = self.dirty.lock();
        if range.start == dirty.range.start {
            dirty.range.start = range.end.min(dirty.range.end);
        }
        dirty.written_at = written_at;
        true
    }

    fn await_write_back(&self, _: Range<u64>) {
        let end = self.dirty.lock().written_at;
        wait_until(end);
    }

    fn drop_page_cache(&self, position: u64) -> io::Result<()> {
        self.file.drop_page_cache(position)
    }
}
