//! The handles to a budget and its pools, and the reservations. `accounts` makes the decisions.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::accounts::{Accounts, BudgetUsage, Lifetime, PoolLimits, PoolUsage, Request};

/// The bytes that several pools share. Clones refer to the same budget.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Mutex<Accounts>>);

impl Budget {
    #[must_use]
    pub fn new(total: usize) -> Self {
        Self(Arc::new(Mutex::new(Accounts::new(total))))
    }

    #[must_use]
    pub fn add_pool(&self, limits: PoolLimits) -> Pool {
        let index = self.0.lock().add_pool(limits);
        Pool(Arc::new((self.clone(), index)))
    }

    #[must_use]
    pub fn usage(&self) -> BudgetUsage {
        self.0.lock().budget()
    }

    /// Whether other work needs the memory that a stalled client holds.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.0.lock().is_short()
    }
}

/// One use of a budget, with a FIFO queue of waiters. Clones refer to the same pool.
#[derive(Clone)]
pub struct Pool(Arc<(Budget, usize)>);

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pool").field(&self.index()).finish()
    }
}

impl Pool {
    /// A pool of a fixed size that shares nothing.
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        let limits =
            PoolLimits { lifetime: Lifetime::Transient, minimum: capacity, maximum: capacity };
        Budget::new(usize::MAX).add_pool(limits)
    }

    /// A pool that only counts, for tools and tests.
    #[must_use]
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    #[must_use]
    pub fn budget(&self) -> &Budget {
        &self.0.0
    }

    #[must_use]
    pub fn limits(&self) -> PoolLimits {
        self.accounts().pools[self.index()].limits
    }

    #[must_use]
    pub fn usage(&self) -> PoolUsage {
        self.accounts().usage(self.index())
    }

    /// What the pool may hold now.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.usage().capacity
    }

    #[must_use]
    pub fn free(&self) -> usize {
        self.accounts().free(self.index())
    }

    /// Whether only the part is free that a lasting pool keeps for the clients that it already has.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.accounts().is_nearly_full(self.index())
    }

    /// How many waiters have got their bytes. While this rises, the queue moves.
    #[must_use]
    pub fn granted_waits(&self) -> u64 {
        self.accounts().pools[self.index()].granted_waits
    }

    /// Gives the pool a fixed size. Existing reservations stay valid.
    pub fn set_capacity(&self, capacity: usize) {
        self.set_range(capacity, capacity);
    }

    /// Existing reservations stay valid.
    pub fn set_range(&self, minimum: usize, maximum: usize) {
        self.update(|accounts, pool| {
            let limits = &mut accounts.pools[pool].limits;
            (limits.minimum, limits.maximum) = (minimum, maximum);
        });
    }

    /// Reserves `bytes` if they are free and nothing waits.
    #[must_use]
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        self.try_take(bytes).then(|| Reservation { pool: self.clone(), bytes })
    }

    /// As [`Self::try_reserve`], unless the pool [is nearly full](Self::is_nearly_full).
    #[must_use]
    pub fn try_reserve_for_new_client(&self, bytes: usize) -> Option<Reservation> {
        if self.is_nearly_full() {
            self.accounts().pools[self.index()].shortages += 1;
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
        self.accounts().resize(self.index(), 0, bytes);
        Reservation { pool: self.clone(), bytes }
    }

    fn try_take(&self, bytes: usize) -> bool {
        self.accounts().try_take(self.index(), bytes)
    }

    fn index(&self) -> usize {
        self.0.1
    }

    fn accounts(&self) -> MutexGuard<'_, Accounts> {
        self.budget().0.lock()
    }

    /// Wakes without the lock, because a waker may run its task inline.
    fn update(&self, change: impl FnOnce(&mut Accounts, usize)) {
        let mut accounts = self.accounts();
        change(&mut accounts, self.index());
        let granted = accounts.grant_waiters();
        drop(accounts);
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
        let mut accounts = pool.accounts();
        if let Some(ticket) = *ticket {
            if let Some(waker) = accounts.waker_of(pool.index(), ticket) {
                // Dropping the old waker may drop its task, and release that task's reservations.
                let old = std::mem::replace(waker, context.waker().clone());
                drop(accounts);
                drop(old);
                return Poll::Pending;
            }
        } else if let Some(new) = accounts.take_or_wait(pool.index(), request, context.waker()) {
            *ticket = Some(new);
            return Poll::Pending;
        }
        drop(accounts);
        *ticket = None;
        Poll::Ready(Reservation { pool: pool.clone(), bytes: *bytes })
    }
}

impl Drop for Reserve {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut waker = None;
        self.pool.update(|accounts, pool| waker = accounts.cancel(pool, ticket, self.bytes));
        drop(waker);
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
            self.pool.update(|accounts, pool| accounts.resize(pool, before, bytes));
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
