//! A counting global allocator, for tests and benchmarks that check memory use.
//!
//! ```text
//! #[global_allocator]
//! static ALLOCATOR: CountingAllocator = CountingAllocator;
//! ```
//!
//! It counts bytes per thread, and bytes and calls per process. It enforces no limit.
//! Invariant: counting allocates nothing.

#![allow(unsafe_code, reason = "a counting allocator implements GlobalAlloc")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

static LIVE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);
static LARGEST: AtomicUsize = AtomicUsize::new(0);
static CALLS: AtomicU64 = AtomicU64::new(0);
static MEASURING: AtomicBool = AtomicBool::new(false);

thread_local! {
    static THREAD_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Wraps the system allocator and counts its allocations.
#[derive(Debug)]
pub struct CountingAllocator;

fn count_allocation(bytes: usize) {
    CALLS.fetch_add(1, Ordering::Relaxed);
    let _thread_ends = THREAD_BYTES.try_with(|sum| sum.set(sum.get().saturating_add(bytes)));
    let live = LIVE.fetch_add(bytes, Ordering::Relaxed) + bytes;
    if MEASURING.load(Ordering::Relaxed) {
        PEAK.fetch_max(live, Ordering::Relaxed);
        LARGEST.fetch_max(bytes, Ordering::Relaxed);
    }
}

// SAFETY: every call goes to the system's allocator unchanged; counting allocates nothing.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation(layout.size());
        // SAFETY: the arguments are forwarded unchanged.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the arguments are forwarded unchanged.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        LIVE.fetch_sub(layout.size(), Ordering::Relaxed);
        count_allocation(size);
        // SAFETY: the arguments are forwarded unchanged.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

/// Runs `f` and returns the bytes that this thread allocated meanwhile, including those already freed.
pub fn allocated<T>(f: impl FnOnce() -> T) -> (T, usize) {
    let before = THREAD_BYTES.get();
    let out = f();
    (out, THREAD_BYTES.get() - before)
}

/// The number of allocations in this process so far.
#[must_use]
pub fn calls() -> u64 {
    CALLS.load(Ordering::Relaxed)
}

/// Bytes that the process holds now.
#[must_use]
pub fn live_bytes() -> usize {
    LIVE.load(Ordering::Relaxed)
}

/// The memory use of all threads during a measurement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The peak growth of allocated memory, in bytes.
    pub grown: usize,
    /// The largest single allocation.
    pub largest: usize,
}

/// Runs `f` and returns the memory use of the whole process meanwhile. Calls must not overlap.
pub fn watch<T>(f: impl FnOnce() -> T) -> (T, Usage) {
    let before = LIVE.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    LARGEST.store(0, Ordering::Relaxed);
    MEASURING.store(true, Ordering::Relaxed);
    let out = f();
    MEASURING.store(false, Ordering::Relaxed);
    let grown = PEAK.load(Ordering::Relaxed).saturating_sub(before);
    (out, Usage { grown, largest: LARGEST.load(Ordering::Relaxed) })
}
