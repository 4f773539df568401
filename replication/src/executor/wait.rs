//! Primitives for waiting on partitions without a task per wait.
//!
//! An acks=all produce waits on a [`Countdown`], and a fetch on a [`Watch`]. They carry no result and no
//! deadline: the caller races these futures against its clock.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

/// Completes when everything that was added to it is done: one per request, shared by all the
/// partitions that the request appended to.
#[derive(Debug)]
pub struct Countdown {
    remaining: AtomicI64,
    waker: Mutex<Option<Waker>>,
}

impl Countdown {
    /// Starts with one hold, which the creator releases by [`Self::done`] when all is registered.
    #[must_use]
    pub fn held() -> Arc<Self> {
        Arc::new(Self { remaining: AtomicI64::new(1), waker: Mutex::new(None) })
    }

    pub fn add(&self) {
        self.remaining.fetch_add(1, Ordering::Relaxed);
    }

    /// Marks one awaited operation as finished, successfully or not.
    pub fn done(&self) {
        if self.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.wake();
        }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.remaining.load(Ordering::Acquire) <= 0
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.lock().take() {
            waker.wake();
        }
    }
}

/// Fires when enough bytes became readable on any of the partitions that it is registered with.
///
/// A fetch session uses one watch for all its requests: [`Self::restart`] before a read, and
/// [`Self::require`] before a wait.
#[derive(Debug)]
pub struct Watch {
    /// Bytes still missing; fired at zero and below.
    missing: AtomicI64,
    waker: Mutex<Option<Waker>>,
    /// The positions in the session of the partitions that changed in any way.
    changed: Mutex<Vec<usize>>,
}

/// The missing bytes of a restarted watch, until [`Watch::require`] sets the real number.
const UNKNOWN_BYTES: i64 = 1 << 60;

impl Watch {
    /// Fires after `bytes` (at least one) more bytes became readable.
    #[must_use]
    pub fn for_bytes(bytes: u64) -> Arc<Self> {
        let missing = i64::try_from(bytes.max(1)).unwrap_or(i64::MAX);
        let (waker, changed) = Default::default();
        Arc::new(Self { missing: AtomicI64::new(missing), waker, changed })
    }

    /// Counts bytes from now on, and returns the positions that changed since the last call.
    pub fn restart(&self) -> Vec<usize> {
        self.missing.store(UNKNOWN_BYTES, Ordering::Release);
        std::mem::take(&mut self.changed.lock())
    }

    /// Fires once `bytes` (at least one) became readable since [`Self::restart`].
    pub fn require(&self, bytes: u32) {
        self.credit(UNKNOWN_BYTES.unsigned_abs() - u64::from(bytes.max(1)));
    }

    pub(crate) fn record_change(&self, position: usize) {
        self.changed.lock().push(position);
    }

    /// Counts `bytes`. Returns true once the watch has fired and needs no further updates.
    pub fn credit(&self, bytes: u64) -> bool {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let before = self.missing.fetch_sub(bytes, Ordering::AcqRel);
        if before > bytes {
            return false;
        }
        self.wake();
        true
    }

    /// Fires whatever the count: the partition changed in another way.
    pub fn fire(&self) {
        self.missing.store(0, Ordering::Release);
        self.wake();
    }

    #[must_use]
    pub fn has_fired(&self) -> bool {
        self.missing.load(Ordering::Acquire) <= 0
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.lock().take() {
            waker.wake();
        }
    }
}

/// The future of a [`Countdown`] or a [`Watch`].
#[derive(Debug)]
pub struct Waiting<T>(pub Arc<T>);

macro_rules! impl_waiting {
    ($type:ty, $ready:ident) => {
        impl Future for Waiting<$type> {
            type Output = ();

            fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
                if self.0.$ready() {
                    return Poll::Ready(());
                }
                *self.0.waker.lock() = Some(cx.waker().clone());
                // Check again: it may have become ready before the waker was registered.
                if self.0.$ready() { Poll::Ready(()) } else { Poll::Pending }
            }
        }
    };
}

impl_waiting!(Countdown, is_done);
impl_waiting!(Watch, has_fired);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_countdown_waits_for_all() {
        let countdown = Countdown::held();
        countdown.add();
        countdown.done();
        assert!(!countdown.is_done(), "one completion is outstanding");
        countdown.done();
        assert!(countdown.is_done());
    }

    #[test]
    fn a_watch_fires_at_its_bytes() {
        let watch = Watch::for_bytes(100);
        assert!(!watch.credit(99));
        assert!(!watch.has_fired());
        assert!(watch.credit(1));
        assert!(watch.has_fired());
    }

    #[test]
    fn a_restarted_watch_counts_the_bytes_that_arrive_during_the_read() {
        let watch = Watch::for_bytes(1);
        watch.record_change(7);
        watch.fire();
        assert_eq!((watch.restart(), watch.restart()), (vec![7], vec![]));
        assert!(!watch.credit(60));
        watch.require(100);
        assert!(!watch.credit(39));
        assert!(watch.credit(1));
        watch.restart();
        watch.fire();
        watch.require(100);
        assert!(watch.has_fired(), "the partition lost its leader during the read");
    }

    #[tokio::test]
    async fn waiting_ends_when_another_thread_completes_it() {
        let countdown = Countdown::held();
        let other = Arc::clone(&countdown);
        let thread = std::thread::spawn(move || other.done());
        Waiting(countdown).await;
        thread.join().expect("thread ends");
    }
}
