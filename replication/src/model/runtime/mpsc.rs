//! A bounded channel for openraft: a queue under one lock.
//!
//! Both ends usually run in one task group, so the lock is free. tokio's lock-free channel touches several
//! cache lines per message, and with many groups those are cold. Messages are boxed, so that an idle channel
//! keeps little memory.
//!
//! Invariant: messages arrive in the order in which their sends were first polled, also if the channel is
//! full.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use openraft::rt::{
    Mpsc, MpscReceiver, MpscSender, MpscWeakSender, OptionalSend, SendError, TryRecvError,
};
use parking_lot::Mutex;

/// An empty queue keeps room for this many messages.
const IDLE_CAPACITY: usize = 32;

/// The channel.
#[derive(Debug)]
pub struct SmallMpsc;

#[derive(Debug)]
struct State<T> {
    queue: VecDeque<Box<T>>,
    capacity: usize,
    /// The sends that wait for room, in the order of their ids.
    blocked: VecDeque<BlockedMessage<T>>,
    last_id: u64,
    senders: usize,
    is_closed: bool,
    receiver: Option<Waker>,
}

#[derive(Debug)]
struct BlockedMessage<T> {
    id: u64,
    message: Box<T>,
    sender: Waker,
}

type Shared<T> = Arc<Mutex<State<T>>>;

#[derive(Debug)]
pub struct SmallSender<T>(Shared<T>);

#[derive(Debug)]
pub struct SmallReceiver<T>(Shared<T>);

#[derive(Debug)]
pub struct SmallWeakSender<T>(Shared<T>);

impl Mpsc for SmallMpsc {
    type Sender<T: OptionalSend> = SmallSender<T>;
    type Receiver<T: OptionalSend> = SmallReceiver<T>;
    type WeakSender<T: OptionalSend> = SmallWeakSender<T>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Self::Sender<T>, Self::Receiver<T>) {
        assert!(capacity > 0, "a channel needs room for a message");
        let shared = Arc::new(Mutex::new(State {
            queue: VecDeque::new(),
            capacity,
            blocked: VecDeque::new(),
            last_id: 0,
            senders: 1,
            is_closed: false,
            receiver: None,
        }));
        (SmallSender(Arc::clone(&shared)), SmallReceiver(shared))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=usize::MAX
    }
}

impl<T> State<T> {
    fn pop(&mut self) -> Result<Box<T>, TryRecvError> {
        let Some(message) = self.queue.pop_front() else {
            self.queue.shrink_to(IDLE_CAPACITY);
            return Err(match self.senders {
                0 => TryRecvError::Disconnected,
                _ => TryRecvError::Empty,
            });
        };
        if let Some(next) = self.blocked.pop_front() {
            self.queue.push_back(next.message);
            next.sender.wake();
        }
        Ok(message)
    }

    fn blocked_position(&self, id: u64) -> Option<usize> {
        self.blocked.binary_search_by_key(&id, |blocked| blocked.id).ok()
    }
}

/// A send in progress. Dropping it withdraws a message that still waits for room.
struct Sending<'a, T> {
    shared: &'a Shared<T>,
    /// Until the first poll.
    message: Option<Box<T>>,
    blocked_as: Option<u64>,
}

impl<T> Sending<'_, T> {
    fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<(), Box<T>>> {
        let Some(message) = self.message.take() else { return self.poll_blocked(cx) };
        let mut state = self.shared.lock();
        if state.is_closed {
            return Poll::Ready(Err(message));
        }
        if state.queue.len() == state.capacity {
            state.last_id += 1;
            let id = *self.blocked_as.insert(state.last_id);
            state.blocked.push_back(BlockedMessage { id, message, sender: cx.waker().clone() });
            return Poll::Pending;
        }
        state.queue.push_back(message);
        let receiver = state.receiver.take();
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }

    #[cold]
    fn poll_blocked(&self, cx: &Context<'_>) -> Poll<Result<(), Box<T>>> {
        let mut state = self.shared.lock();
        let Some(position) = self.blocked_as.and_then(|id| state.blocked_position(id)) else {
            return Poll::Ready(Ok(()));
        };
        if state.is_closed {
            return Poll::Ready(
                state.blocked.remove(position).map_or(Ok(()), |own| Err(own.message)),
            );
        }
        state.blocked[position].sender.clone_from(cx.waker());
        Poll::Pending
    }
}

impl<T> Drop for Sending<'_, T> {
    fn drop(&mut self) {
        let Some(id) = self.blocked_as else { return };
        let mut state = self.shared.lock();
        let withdrawn = state.blocked_position(id).and_then(|at| state.blocked.remove(at));
        // A message may hold a sender of this channel.
        drop(state);
        drop(withdrawn);
    }
}

impl<T: OptionalSend> MpscSender<SmallMpsc, T> for SmallSender<T> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + OptionalSend {
        let message = Some(Box::new(message));
        let mut sending = Sending { shared: &self.0, message, blocked_as: None };
        poll_fn(move |cx| sending.poll(cx).map_err(|message| SendError(*message)))
    }

    fn downgrade(&self) -> SmallWeakSender<T> {
        SmallWeakSender(Arc::clone(&self.0))
    }
}

impl<T> Clone for SmallSender<T> {
    fn clone(&self) -> Self {
        self.0.lock().senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for SmallSender<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.senders -= 1;
        let receiver = if state.senders == 0 { state.receiver.take() } else { None };
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
    }
}

impl<T> Clone for SmallWeakSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: OptionalSend> MpscWeakSender<SmallMpsc, T> for SmallWeakSender<T> {
    fn upgrade(&self) -> Option<SmallSender<T>> {
        let mut state = self.0.lock();
        (state.senders > 0).then(|| {
            state.senders += 1;
            SmallSender(Arc::clone(&self.0))
        })
    }
}

impl<T: OptionalSend> MpscReceiver<T> for SmallReceiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + OptionalSend {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            match state.pop() {
                Ok(message) => Poll::Ready(Some(*message)),
                Err(TryRecvError::Disconnected) => Poll::Ready(None),
                Err(TryRecvError::Empty) => {
                    if !state.receiver.as_ref().is_some_and(|known| known.will_wake(cx.waker())) {
                        state.receiver = Some(cx.waker().clone());
                    }
                    Poll::Pending
                }
            }
        })
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.lock().pop().map(|message| *message)
    }
}

impl<T> Drop for SmallReceiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        state.blocked.iter().for_each(|blocked| blocked.sender.wake_by_ref());
        let unread = (std::mem::take(&mut state.queue), state.receiver.take());
        drop(state);
        drop(unread);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, poll};

    use super::*;

    #[tokio::test]
    async fn blocked_sends_keep_their_order_and_a_dropped_one_is_withdrawn() {
        let (sender, mut receiver) = SmallMpsc::channel(1);
        let mut sends = Vec::from_iter((0..4).map(|number| Box::pin(sender.send(number))));
        for (number, send) in sends.iter_mut().enumerate() {
            assert_eq!(poll!(send).is_ready(), number == 0);
        }
        drop(sends.remove(2));
        assert_eq!(receiver.try_recv(), Ok(0));
        let mut late = Box::pin(sender.send(4));
        assert!(poll!(&mut late).is_pending(), "the free slot belongs to the first blocked send");
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| receiver.try_recv().ok())), [1, 3, 4]);
        assert!(late.await.is_ok());
    }

    #[tokio::test]
    async fn a_dropped_receiver_frees_its_messages_and_returns_the_blocked_ones() {
        let ((sender, receiver), queued) = (SmallMpsc::channel(1), Arc::new(1));
        assert!(sender.send(Arc::clone(&queued)).await.is_ok());
        let blocked = tokio::spawn(async move { sender.send(Arc::new(2)).await });
        tokio::task::yield_now().await;
        drop(receiver);
        assert_eq!(Arc::strong_count(&queued), 1);
        tokio::task::yield_now().await;
        let returned = blocked.now_or_never().expect("the sender was woken").unwrap();
        assert_eq!(returned.map_err(|error| *error.0), Err(2));
    }

    /// A missed wake-up hangs the test.
    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn concurrent_senders_lose_no_message() {
        const MESSAGES: u32 = 10_000;
        let (sender, mut receiver) = SmallMpsc::channel(2);
        for (index, sender) in [sender.clone(), sender].into_iter().enumerate() {
            tokio::spawn(async move {
                for number in 0..MESSAGES {
                    assert!(sender.send((index, number)).await.is_ok());
                }
            });
        }
        let mut next = [0, 0];
        while let Some((index, number)) = receiver.recv().await {
            assert_eq!(number, next[index]);
            next[index] += 1;
        }
        assert_eq!(next, [MESSAGES; 2]);
    }
}
