//! Tests of a pool's order, limits and accounting.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Like a task, it is polled again only after it was woken.
struct Waiter(Reserve, Arc<Woken>);

impl Waiter {
    fn new(pool: &Pool, bytes: usize) -> Self {
        Self(pool.reserve(bytes), Arc::new(Woken(AtomicBool::new(true))))
    }

    fn poll(&mut self) -> Option<Reservation> {
        self.1.0.swap(false, Ordering::Relaxed).then_some(())?;
        let waker = Waker::from(Arc::clone(&self.1));
        match Pin::new(&mut self.0).poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(reservation) => Some(reservation),
            Poll::Pending => None,
        }
    }
}

#[test]
fn a_small_request_does_not_overtake_a_waiter_until_that_is_cancelled() {
    let pool = Pool::new(100);
    let _held = pool.try_reserve(80).unwrap();
    let (mut large, mut small) = (Waiter::new(&pool, 40), Waiter::new(&pool, 1));
    assert!(large.poll().is_none() && small.poll().is_none() && pool.try_reserve(1).is_none());
    assert_eq!(pool.usage(), PoolUsage { capacity: 100, used: 80, waiters: 2, shortages: 3 });
    drop(large);
    assert!(small.poll().is_some());
}

#[test]
fn oversized_requests_are_served_one_at_a_time_beside_a_lasting_reservation() {
    let pool = Pool::new(100);
    let _lasting = pool.charge(40);
    let (mut first, mut second) = (Waiter::new(&pool, 500), Waiter::new(&pool, 500));
    let held = first.poll().unwrap();
    assert!(second.poll().is_none());
    assert_eq!(pool.usage().used, 540);
    drop(held);
    assert!(second.poll().is_some());
}

#[test]
fn attached_bytes_are_released_with_their_last_slice() {
    let pool = Pool::new(100);
    let slice = pool.try_reserve(60).unwrap().attach(vec![7; 60]).slice(..1);
    assert_eq!((pool.free(), &slice[..]), (40, &[7][..]));
    drop(slice);
    assert_eq!(pool.free(), 100);
}

/// A pool of each lifetime, with a minimum of 2 % of a budget of 1,000.
fn shared() -> (Budget, [Pool; 3]) {
    let budget = Budget::new(1_000);
    let pools = [Lifetime::Lasting, Lifetime::Transient, Lifetime::Reclaimable]
        .map(|lifetime| budget.add_pool(PoolLimits { lifetime, minimum: 20, maximum: usize::MAX }));
    (budget, pools)
}

#[test]
fn any_pool_borrows_seventy_percent_and_leaves_the_others_their_minimums() {
    for borrower in 0..3 {
        let (budget, pools) = shared();
        let admitted = std::iter::from_fn(|| pools[borrower].try_reserve_for_new_client(1));
        let mut held = Vec::from_iter(admitted);
        assert!(borrower == 2 || held.len() >= 700, "pool {borrower} admits {}", held.len());
        held.extend(std::iter::from_fn(|| pools[borrower].try_reserve(1)));
        assert!(held.len() >= 700, "pool {borrower} gets {}", held.len());
        for other in (0..3).filter(|other| *other != borrower) {
            held.push(pools[other].try_reserve(20).unwrap());
        }
        assert!(budget.is_short() && budget.usage().used <= 1_000);
    }
}

#[test]
fn caches_give_way_to_requests_and_requests_to_state() {
    let (budget, [state, requests, cache]) = shared();
    let mut cached = cache.try_reserve(700).unwrap();
    let _first = requests.try_reserve(100).unwrap();
    assert_eq!(cache.capacity(), 600);
    let mut second = Waiter::new(&requests, 90);
    assert!(second.poll().is_none());
    cached.resize(cache.capacity());
    let _second = second.poll().unwrap();
    assert_eq!(state.capacity(), 210, "the budget is a bound");
    cached.resize(0);
    let _state = state.try_reserve(780).unwrap();
    assert_eq!([&requests, &cache].map(Pool::capacity), [20, 20]);
    assert_eq!(budget.usage(), BudgetUsage { total: 1_000, used: 970, lasting: 780 });
}

#[test]
fn an_oversized_request_does_not_keep_its_producer_from_being_admitted() {
    let (_, [state, requests, _]) = shared();
    let _known = state.charge(100);
    let _request = Waiter::new(&requests, 5_000).poll().unwrap();
    assert!(state.try_reserve_for_new_client(1).is_some());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_byte_and_no_wake_up_is_lost(
        steps in prop::collection::vec((0..9, 0..3_usize, 0..600_usize), 0..80),
    ) {
        let (budget, pools) = shared();
        let (mut held, mut waiters) = (Vec::<Reservation>::new(), Vec::<Waiter>::new());
        for (step, pool, size) in steps {
            let pool = &pools[pool];
            match (step, held.last_mut()) {
                (0, _) => held.extend(pool.try_reserve(size)),
                (1, _) => waiters.push(Waiter::new(pool, size)),
                (2, _) if !waiters.is_empty() => drop(waiters.remove(size % waiters.len())),
                (3, Some(_)) => drop(held.remove(size % held.len())),
                (4, Some(last)) => last.resize(size),
                (5, Some(last)) => drop(last.split(size)),
                (6, Some(last)) => _ = last.try_grow(size),
                (7, _) => pool.set_range(size / 8, size),
                _ => {
                    waiters.retain_mut(|waiter| waiter.poll().map(|new| held.push(new)).is_none());
                    let used = held.iter().map(Reservation::bytes).sum::<usize>();
                    prop_assert_eq!(budget.usage().used, used);
                    prop_assert_eq!(pools.iter().map(|pool| pool.usage().used).sum::<usize>(), used);
                    prop_assert_eq!(budget.usage().lasting, pools[0].usage().used);
                    prop_assert!(pool.accounts().grant_waiters().is_empty(), "a waiter fits");
                }
            }
        }
        held.clear();
        for _ in 0..=waiters.len() {
            waiters.retain_mut(|waiter| waiter.poll().is_none());
        }
        prop_assert_eq!((waiters.len(), budget.usage().used), (0, 0));
    }
}
