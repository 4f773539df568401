//! A small watch channel for openraft. Of several changes in a row, a receiver may see only the last.
//!
//! tokio's watch channel has eight waiter lists and is 300 bytes larger, which pays off with hundreds of
//! waiters. openraft creates 13 channels per instance, each with one or two waiters. Its tasks poll them at
//! every step, and most never change. So a receiver stays registered between its waits, and such a poll
//! takes no lock.
//!
//! Invariant: a receiver that registered at some version is in the list until the version changes.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use openraft::rt::watch::{RecvError, SendError};
use openraft::rt::{OptionalSend, OptionalSync, Watch, WatchReceiver, WatchSender};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

/// The lowest bit of a version says that the last sender is gone.
const CLOSED: u64 = 1;
const CHANGE: u64 = 2;

/// The channel.
#[derive(Debug)]
pub struct SmallWatch;

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    /// It changes while `waiters` is locked, and for a new value while `value` is locked too.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    waiters: Mutex<Waiters>,
}

#[derive(Debug, Default)]
struct Waiters {
    list: Vec<(u64, Waker)>,
    last_id: u64,
}

impl Waiters {
    fn remove(&mut self, registration: &Registration) {
        self.list.retain(|(id, _)| *id != registration.id);
    }

    /// A wake-up only marks a task as runnable, so it is safe under the lock.
    fn wake_all(&mut self) {
        self.list.drain(..).for_each(|(_, waker)| waker.wake());
    }
}

/// A receiver's last entry in [`Waiters`].
#[derive(Debug)]
struct Registration {
    id: u64,
    version: u64,
    waker: Waker,
}

#[derive(Debug)]
pub struct SmallWatchSender<T>(Arc<Shared<T>>);

#[derive(Debug)]
pub struct SmallWatchReceiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
    registration: Option<Registration>,
}

impl<T> SmallWatchReceiver<T> {
    fn new(shared: &Arc<Shared<T>>, seen: u64) -> Self {
        shared.receivers.fetch_add(1, Ordering::Relaxed);
        Self { shared: Arc::clone(shared), seen: seen & !CLOSED, registration: None }
    }

    fn poll_changed(&mut self, cx: &Context<'_>) -> Poll<Result<(), RecvError>> {
        loop {
            let version = self.shared.version.load(Ordering::Acquire);
            if version & !CLOSED != self.seen {
                self.seen = version & !CLOSED;
                return Poll::Ready(Ok(()));
            }
            if version & CLOSED != 0 {
                return Poll::Ready(Err(RecvError(())));
            }
            if self.register(version, cx.waker()) {
                return Poll::Pending;
            }
        }
    }

    /// Returns false if the version has changed meanwhile.
    fn register(&mut self, version: u64, waker: &Waker) -> bool {
        let current = self.registration.as_ref().filter(|known| known.version == version);
        if current.is_some_and(|known| known.waker.will_wake(waker)) {
            return true;
        }
        let mut waiters = self.shared.waiters.lock();
        if self.shared.version.load(Ordering::Acquire) != version {
            return false;
        }
        current.inspect(|known| waiters.remove(known));
        waiters.last_id += 1;
        let id = waiters.last_id;
        waiters.list.push((id, waker.clone()));
        drop(waiters);
        self.registration = Some(Registration { id, version, waker: waker.clone() });
        true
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
            let mut waiters = self.0.waiters.lock();
            self.0.version.fetch_or(CLOSED, Ordering::Release);
            waiters.wake_all();
        }
    }
}

impl<T> Drop for SmallWatchReceiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::AcqRel);
        self.registration.as_ref().inspect(|own| self.shared.waiters.lock().remove(own));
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
            waiters: Mutex::default(),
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
        let mut value = self.0.value.write();
        if !modify(&mut value) {
            return false;
        }
        let mut waiters = self.0.waiters.lock();
        self.0.version.fetch_add(CHANGE, Ordering::Release);
        drop(value);
        waiters.wake_all();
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
        poll_fn(|cx| self.poll_changed(cx)).await
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        let value = self.shared.value.read();
        self.seen = self.shared.version.load(Ordering::Acquire) & !CLOSED;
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

    #[test]
    fn a_receiver_has_one_entry_with_its_latest_waker_until_it_is_dropped() {
        struct Task;
        #[allow(clippy::manual_noop_waker, reason = "the wakers must differ")]
        impl std::task::Wake for Task {
            fn wake(self: Arc<Self>) {}
        }
        let (sender, mut receiver) = SmallWatch::channel(0);
        for waker in [(); 3].map(|()| Waker::from(Arc::new(Task))) {
            assert!(receiver.poll_changed(&Context::from_waker(&waker)).is_pending());
            let waiters = sender.0.waiters.lock();
            assert!(matches!(&waiters.list[..], [(_, only)] if only.will_wake(&waker)));
        }
        drop(receiver);
        assert!(sender.0.waiters.lock().list.is_empty());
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
