//! Decides how much of a budget each of its pools may use, and which waiters get their bytes.
//!
//! A pool can always use its minimum. Beyond that it borrows, until the budget's use reaches the limit of the
//! pool's [`Lifetime`]. The others can then still take their minimums, and the borrower waits or shrinks.
//!
//! Invariants: a pool's used bytes are the sum of its reservations, and of the grants that its waiters have
//! not yet taken. No pool's first waiter fits. An empty pool serves a request of any size, so a task may wait
//! for one pool while it holds another.

use std::collections::BTreeMap;
use std::task::Waker;

/// Reclaimable memory borrows while less than this part of the budget is in use, and transient memory a
/// little longer. The difference lets requests grow while caches shrink.
const RECLAIMABLE_PERCENT: usize = 70;
const TRANSIENT_PERCENT: usize = 80;
/// The most that all lasting memory takes together.
const LASTING_PERCENT: usize = 78;
/// New clients leave this much of the budget to those that are running.
const RUNNING_CLIENTS_PERCENT: usize = 3;

/// How long a pool's memory is held, which decides who gives way to whom.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// Until a client or an operator ends it. Only other lasting memory keeps it from growing.
    Lasting,
    /// Until a request or a transfer ends.
    Transient,
    /// Caches, and work that can go on with less.
    Reclaimable,
}

/// How a pool shares the budget.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PoolLimits {
    pub lifetime: Lifetime,
    pub minimum: usize,
    pub maximum: usize,
}

/// A pool's counters at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PoolUsage {
    /// What the pool may hold now. It shrinks as other pools grow.
    pub capacity: usize,
    /// Can exceed the capacity: see [`crate::Pool::reserve`] and [`crate::Pool::charge`].
    pub used: usize,
    pub waiters: usize,
    /// How many reservations have had to wait or were refused.
    pub shortages: u64,
}

/// A budget's counters at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BudgetUsage {
    pub total: usize,
    pub used: usize,
    /// The part of `used` with [`Lifetime::Lasting`].
    pub lasting: usize,
}

impl BudgetUsage {
    /// This part of the budget, in bytes.
    #[must_use]
    pub const fn percent(&self, percent: usize) -> usize {
        self.total / 100 * percent
    }

    /// The lasting bytes from which new clients are refused.
    #[must_use]
    pub const fn lasting_max(&self) -> usize {
        self.percent(LASTING_PERCENT - RUNNING_CLIENTS_PERCENT)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) bytes: usize,
    pub(crate) is_strict: bool,
}

#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) limits: PoolLimits,
    used: usize,
    pub(crate) shortages: u64,
    pub(crate) granted_waits: u64,
    /// By ticket. A waiter is removed when its bytes are granted.
    waiters: BTreeMap<u64, (Request, Waker)>,
}

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    budget: BudgetUsage,
    pub(crate) pools: Vec<Account>,
    /// Of all pools.
    waiters: usize,
    next_ticket: u64,
}

impl Accounts {
    pub(crate) fn new(total: usize) -> Self {
        Self { budget: BudgetUsage { total, used: 0, lasting: 0 }, ..Self::default() }
    }

    /// Returns the new pool's index.
    pub(crate) fn add_pool(&mut self, limits: PoolLimits) -> usize {
        let waiters = BTreeMap::new();
        self.pools.push(Account { limits, used: 0, shortages: 0, granted_waits: 0, waiters });
        self.pools.len() - 1
    }

    pub(crate) const fn budget(&self) -> BudgetUsage {
        self.budget
    }

    pub(crate) fn usage(&self, pool: usize) -> PoolUsage {
        let Account { used, shortages, ref waiters, .. } = self.pools[pool];
        PoolUsage { capacity: self.capacity(pool), used, waiters: waiters.len(), shortages }
    }

    fn capacity(&self, pool: usize) -> usize {
        let (budget, Account { limits, used, .. }) = (&self.budget, &self.pools[pool]);
        let borrowable = match limits.lifetime {
            Lifetime::Lasting => {
                // What exceeds the transient limit is one oversized request, which ends soon.
                let others = (budget.used - budget.lasting).min(budget.percent(TRANSIENT_PERCENT));
                let all_lasting = budget.percent(LASTING_PERCENT).min(budget.total - others);
                all_lasting.saturating_sub(budget.lasting - used)
            }
            Lifetime::Transient => {
                budget.percent(TRANSIENT_PERCENT).saturating_sub(budget.used - used)
            }
            Lifetime::Reclaimable => {
                budget.percent(RECLAIMABLE_PERCENT).saturating_sub(budget.used - used)
            }
        };
        borrowable.max(limits.minimum).min(limits.maximum)
    }

    pub(crate) fn free(&self, pool: usize) -> usize {
        self.capacity(pool).saturating_sub(self.pools[pool].used)
    }

    pub(crate) fn is_nearly_full(&self, pool: usize) -> bool {
        let kept = (self.capacity(pool) / 8).min(self.budget.percent(RUNNING_CLIENTS_PERCENT));
        self.free(pool) <= kept
    }

    pub(crate) fn is_short(&self) -> bool {
        let keeps_waiting = |pool: &Account| {
            pool.limits.lifetime == Lifetime::Transient && !pool.waiters.is_empty()
        };
        self.budget.used > self.budget.percent(RECLAIMABLE_PERCENT)
            || self.waiters > 0 && self.pools.iter().any(keeps_waiting)
    }

    /// Changes a reservation's size, whatever the capacity.
    pub(crate) fn resize(&mut self, pool: usize, before: usize, after: usize) {
        let account = &mut self.pools[pool];
        account.used = account.used - before + after;
        self.budget.used = self.budget.used - before + after;
        if account.limits.lifetime == Lifetime::Lasting {
            self.budget.lasting = self.budget.lasting - before + after;
        }
    }

    /// Takes `bytes` if they are free and nothing waits for this pool.
    pub(crate) fn try_take(&mut self, pool: usize, bytes: usize) -> bool {
        let fits = bytes == 0 || (self.pools[pool].waiters.is_empty() && bytes <= self.free(pool));
        if fits {
            self.resize(pool, 0, bytes);
        } else {
            self.pools[pool].shortages += 1;
        }
        fits
    }

    /// Grants the request, or queues it and returns its ticket.
    pub(crate) fn take_or_wait(
        &mut self,
        pool: usize,
        request: Request,
        waker: &Waker,
    ) -> Option<u64> {
        let is_first = self.pools[pool].waiters.is_empty();
        if request.bytes == 0 || (is_first && self.can_grant(pool, request)) {
            self.resize(pool, 0, request.bytes);
            return None;
        }
        self.next_ticket += 1;
        self.waiters += 1;
        self.pools[pool].shortages += 1;
        self.pools[pool].waiters.insert(self.next_ticket, (request, waker.clone()));
        Some(self.next_ticket)
    }

    /// `None` once the waiter's bytes are granted.
    pub(crate) fn waker_of(&mut self, pool: usize, ticket: u64) -> Option<&mut Waker> {
        self.pools[pool].waiters.get_mut(&ticket).map(|(_, waker)| waker)
    }

    /// Removes a waiter and returns its waker, or releases the `bytes` that it was granted.
    pub(crate) fn cancel(&mut self, pool: usize, ticket: u64, bytes: usize) -> Option<Waker> {
        let removed = self.pools[pool].waiters.remove(&ticket);
        match removed {
            Some(_) => self.waiters -= 1,
            None => self.resize(pool, bytes, 0),
        }
        removed.map(|(_, waker)| waker)
    }

    /// A request for more than half of the capacity needs only half to be free. A pool that is never empty
    /// would otherwise never serve it, nor those behind it.
    fn can_grant(&self, pool: usize, Request { bytes, is_strict }: Request) -> bool {
        let needed = if is_strict { bytes } else { bytes.min(self.capacity(pool) / 2 + 1) };
        needed <= self.free(pool) || self.pools[pool].used == 0
    }

    /// Memory that one pool releases may serve the waiters of any.
    pub(crate) fn grant_waiters(&mut self) -> Vec<Waker> {
        let mut granted = Vec::new();
        if self.waiters == 0 {
            return granted;
        }
        for pool in 0..self.pools.len() {
            while let Some((_, (first, _))) = self.pools[pool].waiters.first_key_value()
                && self.can_grant(pool, *first)
                && let Some((_, (request, waker))) = self.pools[pool].waiters.pop_first()
            {
                self.resize(pool, 0, request.bytes);
                self.waiters -= 1;
                self.pools[pool].granted_waits += 1;
                granted.push(waker);
            }
        }
        granted
    }
}
