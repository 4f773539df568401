//! A pool of bytes with a FIFO queue of waiters, and its reservations.
//!
//! Invariants: the used bytes are the sum of all reservations and of the grants that waiters have not yet
//! taken. The first waiter does not fit.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

/// A number of bytes that several users share. Clones refer to the same pool.
#[derive(Clone, Debug)]
pub struct Pool(Arc<Mutex<State>>);

/// A pool's counters at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PoolUsage {
    pub capacity: usize,
    /// Can exceed the capacity: see [`Pool::reserve`] and [`Pool::charge`].
    pub used: usize,
    pub waiters: usize,
    /// How many reservations have had to wait or were refused.
    pub shortages: u64,
}

impl PoolUsage {
    /// Whether at most an eighth is free. A pool of state keeps that for the clients that it already has.
    #[must_use]
    pub const fn is_nearly_full(&self) -> bool {
        self.used >= self.capacity - self.capacity / 8
    }
}

#[derive(Debug, Default)]
struct State {
    capacity: usize,
    used: usize,
    shortages: u64,
    granted_waits: u64,
    next_ticket: u64,
    /// By ticket. A waiter is removed when its bytes are granted.
    waiters: BTreeMap<u64, (Request, Waker)>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    bytes: usize,
    is_strict: bool,
}

impl State {
    fn free(&self) -> usize {
        self.capacity.saturating_sub(self.used)
    }

    /// A request for more than half of the pool needs only half to be free. A pool that is never empty would
    /// otherwise never serve it, nor those behind it.
    fn can_grant(&self, Request { bytes, is_strict }: Request) -> bool {
        let needed = if is_strict { bytes } else { bytes.min(self.capacity / 2 + 1) };
        needed <= self.free() || self.used == 0
    }

    fn grant_waiters(&mut self) -> Vec<Waker> {
        let mut granted = Vec::new();
        while self.waiters.first_key_value().is_some_and(|(_, (first, _))| self.can_grant(*first))
            && let Some((_, (Request { bytes, .. }, waker))) = self.waiters.pop_first()
        {
            self.used += bytes;
            self.granted_waits += 1;
            granted.push(waker);
        }
        granted
    }
}

impl Pool {
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Self(Arc::new(Mutex::new(State { capacity, ..State::default() })))
    }

    /// A pool that only counts, for tools and tests.
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    #[must_use]
    pub fn usage(&self) -> PoolUsage {
        let State { capacity, used, shortages, ref waiters, .. } = *self.0.lock();
        PoolUsage { capacity, used, waiters: waiters.len(), shortages }
    }

    #[must_use]
    pub fn capacity(&self) -> usize {
        self.0.lock().capacity
    }

    #[must_use]
    pub fn free(&self) -> usize {
        self.0.lock().free()
    }

    /// How many waiters have got their bytes. While this rises, the queue moves.
    #[must_use]
    pub fn granted_waits(&self) -> u64 {
        self.0.lock().granted_waits
    }

    /// Existing reservations stay valid.
    pub fn set_capacity(&self, capacity: usize) {
        self.update(|state| state.capacity = capacity);
    }

    /// Reserves `bytes` if they are free and nothing waits.
    #[must_use]
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        self.try_take(bytes).then(|| Reservation { pool: self.clone(), bytes })
    }

    /// As [`Self::try_reserve`], unless the pool [is nearly full](PoolUsage::is_nearly_full).
    #[must_use]
    pub fn try_reserve_for_new_client(&self, bytes: usize) -> Option<Reservation> {
        if self.usage().is_nearly_full() {
            self.0.lock().shortages += 1;
            return None;
        }
        self.try_reserve(bytes)
    }

    /// Waits for `bytes`, in FIFO order. Dropping the future leaves the queue.
    ///
    /// One request at a time for more than half of the capacity may exceed the capacity. A task that waits
    /// while it holds a reservation of the same pool can deadlock, so a reservation cannot wait to grow.
    pub fn reserve(&self, bytes: usize) -> Reserve {
        Reserve { pool: self.clone(), bytes, is_strict: false, ticket: None }
    }

    /// Like [`Self::reserve`], but exceeds the capacity only when the pool is empty. It suits a pool whose
    /// reservations all end soon.
    pub fn reserve_strictly(&self, bytes: usize) -> Reserve {
        Reserve { pool: self.clone(), bytes, is_strict: true, ticket: None }
    }

    /// Counts memory that cannot be refused, such as replayed state, even beyond the capacity.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Reservation {
        self.0.lock().used += bytes;
        Reservation { pool: self.clone(), bytes }
    }

    fn try_take(&self, bytes: usize) -> bool {
        let mut state = self.0.lock();
        let fits = bytes == 0 || (state.waiters.is_empty() && bytes <= state.free());
        if fits {
            state.used += bytes;
        } else {
            state.shortages += 1;
        }
        fits
    }

    /// Wakes without the lock, because a waker may run its task inline.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        let granted = state.grant_waiters();
        drop(state);
        granted.into_iter().for_each(Waker::wake);
    }
}

/// The future of [`Pool::reserve`].
#[derive(Debug)]
#[must_use = "nothing is reserved until it is polled"]
pub struct Reserve {
    pool: Pool,
    bytes: usize,
    is_strict: bool,
    ticket: Option<u64>,
}

impl Future for Reserve {
    type Output = Reservation;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Reservation> {
        let Self { pool, bytes, is_strict, ticket } = self.get_mut();
        let request = Request { bytes: *bytes, is_strict: *is_strict };
        let mut state = pool.0.lock();
        if let Some(ticket) = *ticket {
            if let Some((_, waker)) = state.waiters.get_mut(&ticket) {
                waker.clone_from(context.waker());
                return Poll::Pending;
            }
        } else if *bytes == 0 || (state.waiters.is_empty() && state.can_grant(request)) {
            state.used += *bytes;
        } else {
            let next = *ticket.insert(state.next_ticket);
            state.next_ticket += 1;
            state.shortages += 1;
            state.waiters.insert(next, (request, context.waker().clone()));
            return Poll::Pending;
        }
        *ticket = None;
        Poll::Ready(Reservation { pool: pool.clone(), bytes: *bytes })
    }
}

impl Drop for Reserve {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        self.pool.update(|state| {
            if state.waiters.remove(&ticket).is_none() {
                state.used -= self.bytes;
            }
        });
    }
}

/// Bytes of a [`Pool`], which are released when this is dropped.
#[derive(Debug)]
pub struct Reservation {
    pool: Pool,
    bytes: usize,
}

impl Reservation {
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    #[must_use]
    pub const fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Adds `bytes`, under the conditions of [`Pool::try_reserve`].
    #[must_use]
    pub fn try_grow(&mut self, bytes: usize) -> bool {
        let is_granted = self.pool.try_take(bytes);
        if is_granted {
            self.bytes += bytes;
        }
        is_granted
    }

    /// Sets the size once it is known. Growth is counted as by [`Pool::charge`].
    pub fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            self.pool.update(|state| state.used = state.used - before + bytes);
        }
    }

    /// Moves up to `bytes` into a new reservation.
    #[must_use]
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { pool: self.pool.clone(), bytes }
    }

    /// Returns `buffer` as bytes that hold this reservation until their last clone or slice is dropped.
    #[must_use]
    pub fn attach(self, buffer: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(ReservedBuffer { buffer, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Fields are dropped in order, so the memory is freed before it is released.
struct ReservedBuffer<B> {
    buffer: B,
    _reservation: Reservation,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for ReservedBuffer<B> {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

#[cfg(test)]
mod tests;
