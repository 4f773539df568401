//! Slows down password guessing.
//!
//! Counts failed logins by client address and by user name, and delays further attempts accordingly.
//!
//! An attempt is never rejected. Behind a proxy all clients share an address, and any client can send any
//! name, so a lockout would let an attacker keep a user out. Attempts wait in order of arrival instead, so
//! the right password waits a second, or for a slower check, for each connection that is guessing at its name
//! or address. A successful login adds no delay.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use crate::clock::Clock;
use crate::keyed_lock::KeyedLock;

/// Failures that cause no delay, to allow for typing mistakes.
const FREE_FAILURES: u32 = 5;
/// The time between two attempts doubles from the first value to the second.
const DELAY_MIN: Duration = Duration::from_millis(125);
const DELAY_MAX: Duration = Duration::from_secs(1);
const FAILURE_TTL: Duration = Duration::from_secs(15 * 60);
const SOURCES_MAX: usize = 10_000;
/// User names are truncated to this length before they are counted or logged.
const NAME_CHARS_MAX: usize = 200;

/// The key by which failures are counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Address(IpAddr),
    Name(String),
    /// An address's attempts with credentials that were rejected before.
    Repeats(IpAddr),
}

#[derive(Debug, Default)]
pub struct LoginDelay {
    /// The number of failures, and the time of the last one.
    failures: Mutex<BTreeMap<Source, (u32, MonoTime)>>,
    queues: KeyedLock<Source>,
}

/// An attempt that has waited. It counts as failed until [`LoginDelay::succeeded`] is called, so abandoned
/// attempts count too.
#[derive(Debug)]
pub struct Attempt {
    /// Each source, with the time of its previous failure.
    sources: Vec<(Source, MonoTime)>,
    /// The next attempt's delay depends on this one's result.
    _guards: Vec<OwnedMutexGuard<()>>,
}

pub fn truncate_name(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

/// One host usually has a whole /64 of IPv6 addresses.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

fn delay_after(failures: u32) -> Duration {
    let doublings = failures.checked_sub(FREE_FAILURES);
    doublings.map_or(Duration::ZERO, |count| Backoff::new(DELAY_MIN, DELAY_MAX).delay_after(count))
}

impl LoginDelay {
    /// Waits until this attempt may be checked. Tokens and keys have an empty name.
    pub async fn wait(&self, clock: &Clock, address: IpAddr, name: &str) -> Attempt {
        let mut sources = vec![Source::Address(network_of(address))];
        sources.extend((!name.is_empty()).then(|| Source::Name(truncate_name(name))));
        // Always lock the address first, so that two attempts cannot deadlock.
        self.wait_for(clock, sources).await
    }

    /// Like [`Self::wait`], for credentials that were already rejected. They are no new guess, so they have
    /// their own queue: clients that retry an outdated password delay only each other.
    pub async fn wait_to_repeat(&self, clock: &Clock, address: IpAddr) -> Attempt {
        self.wait_for(clock, vec![Source::Repeats(network_of(address))]).await
    }

    async fn wait_for(&self, clock: &Clock, sources: Vec<Source>) -> Attempt {
        let mut guards = Vec::new();
        for source in &sources {
            guards.push(self.queues.lock(source.clone()).await);
        }
        if let Some(earliest) = self.earliest(&sources).filter(|at| *at > clock.now().mono) {
            clock.sleep_until(earliest).await;
        }
        Attempt { sources: self.count_failure(&sources, clock.now().mono), _guards: guards }
    }

    fn earliest(&self, sources: &[Source]) -> Option<MonoTime> {
        let failures = self.failures.lock();
        let known = sources.iter().filter_map(|source| failures.get(source));
        known.map(|(count, last)| last.plus(delay_after(*count))).max()
    }

    fn count_failure(&self, sources: &[Source], now: MonoTime) -> Vec<(Source, MonoTime)> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (_, last)| now.since(*last) < FAILURE_TTL);
        let mut previous = Vec::new();
        for source in sources {
            let (count, last) = failures.entry(source.clone()).or_insert((0, now));
            previous.push((source.clone(), *last));
            (*count, *last) = (count.saturating_add(1), now);
        }
        while failures.len() > SOURCES_MAX {
            let least = failures.iter().min_by_key(|(_, failed)| **failed);
            let Some(least) = least.map(|(source, _)| source.clone()) else { break };
            failures.remove(&least);
        }
        previous
    }

    /// Removes only this attempt from the counts: logging in to a valid account must not reset the count of
    /// guesses at other accounts.
    pub fn succeeded(&self, attempt: Attempt) {
        let mut failures = self.failures.lock();
        for (source, previous) in attempt.sources {
            if let Some((count, last)) = failures.get_mut(&source) {
                (*count, *last) = (count.saturating_sub(1), previous);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::clock::ManualClock;

    fn clocks() -> (Arc<ManualClock>, Clock) {
        let manual = Arc::new(ManualClock::default());
        (Arc::clone(&manual), manual)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[tokio::test]
    async fn failures_are_counted_by_address_and_by_name_and_are_forgotten() {
        let ((manual, clock), delay) = (clocks(), LoginDelay::default());
        let at_once = |from, name| delay.wait(&clock, address(from), name).now_or_never();
        for _ in 0..3 * FREE_FAILURES {
            delay.succeeded(at_once("2001:db8::1", "ann").expect("no delay on success"));
        }
        for _ in 0..FREE_FAILURES {
            assert!(at_once("2001:db8::1", "ann").is_some());
        }
        assert!(at_once("192.0.2.1", "ann").is_none(), "the same name");
        assert!(at_once("2001:db8::2", "bob").is_none(), "the same network");
        assert!(at_once("192.0.2.1", "bob").is_some());
        manual.advance(FAILURE_TTL);
        assert!(at_once("2001:db8::1", "ann").is_some() && at_once("2001:db8::1", "ann").is_some());
    }

    #[tokio::test]
    async fn successful_logins_neither_delay_others_nor_keep_failures_from_expiring() {
        let ((manual, clock), delay) = (clocks(), LoginDelay::default());
        let attempt = || Box::pin(delay.wait(&clock, address("10.0.0.1"), "ann"));
        // The second round's failures are free only if the first round's have expired.
        for _ in 0..2 {
            for _ in 0..FREE_FAILURES {
                assert!(attempt().now_or_never().is_some());
            }
            manual.advance(FAILURE_TTL / 2);
            let (first, mut second) = (attempt().now_or_never().unwrap(), attempt());
            assert!(second.as_mut().now_or_never().is_none());
            delay.succeeded(first);
            delay.succeeded(second.now_or_never().expect("no delay after a success"));
            manual.advance(FAILURE_TTL / 2);
        }
    }

    #[tokio::test]
    async fn a_user_behind_the_attackers_proxy_is_not_locked_out() {
        let ((manual, clock), delay) = (clocks(), LoginDelay::default());
        let attempt = || Box::pin(delay.wait(&clock, address("10.0.0.1"), "ann"));
        let mut attacker: Vec<_> = (0..40).map(|_| attempt()).collect();
        let (mut user, mut guesses) = (attempt(), 0);
        for _ in 0..42 {
            for connection in &mut attacker {
                while connection.as_mut().now_or_never().is_some() {
                    guesses += 1;
                    assert!(guesses <= 50, "guesses are not slowed down");
                    *connection = attempt();
                }
            }
            if user.as_mut().now_or_never().is_some() {
                return;
            }
            manual.advance(DELAY_MAX);
            // Renews the task's budget of operations on tokio's locks.
            tokio::task::yield_now().await;
        }
        panic!("the user is locked out");
    }
}
