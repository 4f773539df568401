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

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_byte_and_no_wake_up_is_lost(steps in prop::collection::vec((0..9, 0..150_usize), 0..80)) {
        let pool = Pool::new(100);
        let (mut held, mut waiters) = (Vec::<Reservation>::new(), Vec::<Waiter>::new());
        for (step, size) in steps {
            match (step, held.last_mut()) {
                (0, _) => held.extend(pool.try_reserve(size)),
                (1, _) => waiters.push(Waiter::new(&pool, size)),
                (2, _) if !waiters.is_empty() => drop(waiters.remove(size % waiters.len())),
                (3, Some(_)) => drop(held.remove(size % held.len())),
                (4, Some(last)) => last.resize(size),
                (5, Some(last)) => drop(last.split(size)),
                (6, Some(last)) => _ = last.try_grow(size),
                (7, _) => pool.set_capacity(size),
                _ => {
                    waiters.retain_mut(|waiter| waiter.poll().map(|new| held.push(new)).is_none());
                    prop_assert_eq!(pool.usage().used, held.iter().map(Reservation::bytes).sum::<usize>());
                }
            }
        }
        held.clear();
        for _ in 0..=waiters.len() {
            waiters.retain_mut(|waiter| waiter.poll().is_none());
        }
        prop_assert_eq!((waiters.len(), pool.usage().used), (0, 0));
    }
}
