//! A small watch channel for openraft. Of several changes in a row, a receiver may see only the last.
//!
//! tokio's watch channel has eight waiter lists and is 300 bytes larger, which pays off with hundreds of
//! waiters. openraft creates 13 channels per instance, each with one or two waiters.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use openraft::rt::watch::{RecvError, SendError};
use openraft::rt::{OptionalSend, OptionalSync, Watch, WatchReceiver, WatchSender};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// The channel.
#[derive(Debug)]
pub struct SmallWatch;

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// Counts the changes; it changes while `value` is locked.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    changed: Notify,
}

#[derive(Debug)]
pub struct SmallWatchSender<T>(Arc<Shared<T>>);

#[derive(Debug)]
pub struct SmallWatchReceiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl<T> SmallWatchReceiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(shared), seen }
    }
}

impl<T> Clone for SmallWatchSender<T> {
    fn clone(&self) -> Self {
        self.0.senders.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(&self.0))
    }
}

impl<T> Clone for SmallWatchReceiver<T> {
    fn clone(&self) -> Self {
        Self::new(&self.shared, self.seen)
    }
}

impl<T> Drop for SmallWatchSender<T> {
    fn drop(&mut self) {
        if self.0.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Drop for SmallWatchReceiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Watch for SmallWatch {
    type Sender<T: OptionalSend + OptionalSync> = SmallWatchSender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = SmallWatchReceiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Self::Sender<T>, Self::Receiver<T>) {
        let shared = Arc::new(Shared {
            value: RwLock::new(init),
            version: AtomicU64::new(0),
            senders: AtomicUsize::new(1),
            receivers: AtomicUsize::new(0),
            changed: Notify::new(),
        });
        let receiver = SmallWatchReceiver::new(&shared, 0);
        (SmallWatchSender(shared), receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<SmallWatch, T> for SmallWatchSender<T> {
    fn send(&self, mut value: T) -> Result<(), SendError<T>> {
        if self.0.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        self.send_if_modified(|now| {
            std::mem::swap(now, &mut value);
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        {
            let mut value = self.0.value.write();
            if !modify(&mut value) {
                return false;
            }
            self.0.version.fetch_add(1, Ordering::Release);
        }
        self.0.changed.notify_waiters();
        true
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    fn subscribe(&self) -> SmallWatchReceiver<T> {
        SmallWatchReceiver::new(&self.0, self.0.version.load(Ordering::Acquire))
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<SmallWatch, T> for SmallWatchReceiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Register before checking, so that no change is missed between the check and the wait. Check for
            // closure before reading the version, because the last change precedes the last sender's drop.
            let notified = self.shared.changed.notified();
            let ended = self.shared.senders.load(Ordering::Acquire) == 0;
            let version = self.shared.version.load(Ordering::Acquire);
            if version != self.seen {
                self.seen = version;
                return Ok(());
            }
            if ended {
                return Err(RecvError(()));
            }
            notified.await;
        }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_receiver_sees_the_last_value_and_then_the_close() {
        let (sender, mut waiting) = SmallWatch::channel(0);
        let other = sender.clone();
        let task = tokio::spawn(async move {
            let mut last = 0;
            while waiting.changed().await.is_ok() {
                last = *waiting.borrow_and_update();
            }
            last
        });
        tokio::task::yield_now().await;
        drop(sender);
        other.send(7).unwrap();
        drop(other);
        assert_eq!(task.await.unwrap(), 7);
    }

    /// Each side waits for the other's latest value, so a missed change hangs the test.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_change_is_missed_between_the_check_and_the_wait() {
        const ROUNDS: u32 = 20_000;
        let ((ping, mut pinged), (pong, mut ponged)) =
            (SmallWatch::channel(0), SmallWatch::channel(0));
        let responder = tokio::spawn(async move {
            for round in 1..=ROUNDS {
                pinged.wait_until_ge(&round).await.unwrap();
                pong.send(round).unwrap();
            }
        });
        for round in 1..=ROUNDS {
            ping.send(round).unwrap();
            ponged.wait_until_ge(&round).await.unwrap();
        }
        responder.await.unwrap();
    }
}
