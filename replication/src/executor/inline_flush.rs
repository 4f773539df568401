//! Lets a request sync an unreplicated log on its own thread, after its last append.
//!
//! On an idle broker this saves two thread wake-ups, and the response is ready when the handler returns.
//! [`DeferredFlush`] decides whether the disk is fast and idle enough.
//!
//! Invariant: outside [`after`], where the caller may hold locks, every flush goes to the flush thread.

use std::cell::Cell;

use ottla_storage::flush::DeferredFlush;

thread_local! {
    static IS_COLLECTING: Cell<bool> = const { Cell::new(false) };
    static HELD: Cell<Option<DeferredFlush>> = const { Cell::new(None) };
}

#[derive(Default)]
pub(super) struct ThreadState {
    is_collecting: bool,
    held: Option<DeferredFlush>,
}

impl ThreadState {
    pub(super) fn swap(&mut self) {
        self.is_collecting = IS_COLLECTING.replace(self.is_collecting);
        self.held = HELD.replace(self.held.take());
    }
}

/// Runs `appends`, and then the flush that they need. Must be called with no lock held.
#[inline]
pub fn after<T>(appends: impl FnOnce() -> T) -> T {
    IS_COLLECTING.set(true);
    let _guard = FlushOnDrop;
    appends()
}

/// Holds `flush` until the end of [`after`], or passes it to the flush thread.
pub(crate) fn offer(flush: DeferredFlush) {
    if !IS_COLLECTING.get() {
        flush.hand_off();
    } else if let Some(earlier) = HELD.replace(Some(flush)) {
        // Two logs now need a flush, which is work for the flush thread.
        earlier.hand_off();
    }
}

/// Passes a held flush to the flush thread, because this thread is about to block.
pub(crate) fn hand_off() {
    if let Some(flush) = HELD.take() {
        flush.hand_off();
    }
}

/// Also flushes after a panic, because no other thread would.
struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        IS_COLLECTING.set(false);
        if let Some(flush) = HELD.take() {
            flush.flush();
        }
    }
}
