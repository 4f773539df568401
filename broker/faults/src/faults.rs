//! The faults of a cluster under test, and what its brokers have seen.
//!
//! Owns: whose turn it is, hits, and who waits for them. Never: carries a request out. Invariants: one
//! request hits one fault, the oldest that is for it; whoever waits hears of every change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::asked::Asked;
use crate::fault::{End, Fault, Unsound, Which};
use crate::looking::look;
use crate::readers::{Readers, has_assignment};
use crate::refusal::first_error;
use crate::seen::{Journal, Seen};

/// What a broker is to do with a request.
#[derive(Clone, Debug)]
pub struct Met {
    /// To tell the answer by.
    pub number: u64,
    /// `None`: it is served.
    pub step: Option<Step>,
}

/// How a request goes wrong.
#[derive(Clone, Debug)]
pub struct Step {
    pub which: Which,
    pub delay: Duration,
    pub hold: Option<Hold>,
    pub end: End,
    pub after: bool,
}

/// A request that waits for its release.
#[derive(Clone, Copy, Debug)]
pub struct Hold {
    fault: u64,
    hit: u64,
}

#[derive(Debug)]
struct Standing {
    fault: Fault,
    /// Requests that it was for, with those that were skipped.
    met: u64,
    hits: u64,
    /// The last hit that is not held any more.
    released: u64,
    is_removed: bool,
    /// Whether the test has read the number of hits, and so knows when there was none.
    is_inspected: bool,
    /// Whether it belongs to an earlier test on the same brokers.
    is_ended: bool,
}

#[derive(Debug, Default)]
struct State {
    faults: BTreeMap<u64, Standing>,
    journal: Journal,
}

/// Shared by the brokers of one cluster, and by whoever tests it.
#[derive(Debug)]
pub struct Faults {
    state: Mutex<State>,
    changed: watch::Sender<()>,
    /// Whether anybody has asked for anything yet.
    is_used: AtomicBool,
    /// Whether a request was served before that, without being recorded.
    has_missed: AtomicBool,
}

impl Default for Faults {
    fn default() -> Self {
        let changed = watch::Sender::new(());
        let (is_used, has_missed) = (AtomicBool::new(false), AtomicBool::new(false));
        Self { state: Mutex::default(), changed, is_used, has_missed }
    }
}

/// A fault that a test has made.
#[derive(Clone, Debug)]
pub struct FaultHandle {
    faults: Arc<Faults>,
    id: u64,
}

impl Standing {
    /// Whether its test would pass without knowing that the fault did nothing.
    const fn is_untested(&self) -> bool {
        let is_withdrawn = self.is_removed && self.is_inspected;
        self.hits == 0 && !self.is_ended && !is_withdrawn
    }

    /// Counts a request that the fault is for; the number of the hit, where it is one.
    fn hit(&mut self) -> Option<u64> {
        if self.is_removed || self.fault.times.is_some_and(|times| self.hits >= times) {
            return None;
        }
        self.met += 1;
        if self.met <= self.fault.skip {
            return None;
        }
        self.hits += 1;
        Some(self.hits)
    }
}

impl State {
    fn step(&mut self, seen: &Seen) -> Option<Step> {
        self.faults.iter_mut().filter(|(_, of)| of.fault.which.takes(seen)).find_map(|(id, of)| {
            let hit = of.hit()?;
            let fault = &of.fault;
            Some(Step {
                which: fault.which.clone(),
                delay: fault.delay,
                hold: fault.hold.then_some(Hold { fault: *id, hit }),
                end: fault.end,
                after: fault.after,
            })
        })
    }
}

impl Faults {
    /// Has brokers show their requests from now on; the first fault and the first look do so, too.
    pub fn begin(&self) {
        self.is_used.store(true, Ordering::Relaxed);
    }

    /// Whether a broker is to pass the request that has just arrived to [`Self::meet`].
    #[must_use]
    pub fn records_request(&self) -> bool {
        let is_used = self.is_used.load(Ordering::Relaxed);
        if !is_used {
            self.has_missed.store(true, Ordering::Relaxed);
        }
        is_used
    }

    /// Whether requests were served before recording began. True only once, for one warning.
    #[must_use]
    pub fn take_missed(&self) -> bool {
        self.has_missed.swap(false, Ordering::Relaxed)
    }

    /// From now on, requests go wrong in this way.
    ///
    /// # Errors
    /// None ever would.
    pub fn add(self: &Arc<Self>, fault: Fault) -> Result<FaultHandle, Unsound> {
        fault.check()?;
        self.begin();
        let mut state = self.state.lock();
        let id = state.faults.last_key_value().map_or(1, |(last, _)| last + 1);
        let standing = Standing {
            fault,
            met: 0,
            hits: 0,
            released: 0,
            is_removed: false,
            is_inspected: false,
            is_ended: false,
        };
        state.faults.insert(id, standing);
        Ok(FaultHandle { faults: Arc::clone(self), id })
    }

    /// The fault of a number that [`FaultHandle::id`] gave.
    #[must_use]
    pub fn find(self: &Arc<Self>, id: u64) -> Option<FaultHandle> {
        let is_there = self.state.lock().faults.contains_key(&id);
        is_there.then(|| FaultHandle { faults: Arc::clone(self), id })
    }

    /// The faults that were never hit, which fails their test. Exempt is one that the test has removed and
    /// whose hits it has read: that is how a test asserts that no such request is sent.
    #[must_use]
    pub fn never_hit(&self) -> Vec<String> {
        let state = self.state.lock();
        let mut unhit: Vec<_> = state.faults.values().filter(|of| of.is_untested()).collect();
        unhit.sort_by_key(|of| of.is_removed);
        unhit.iter().map(|of| of.fault.to_string()).collect()
    }

    /// Removes all faults and starts [`Self::seen`] anew, for the next test on the same brokers.
    pub fn end_test(&self) {
        let mut state = self.state.lock();
        state.faults.values_mut().for_each(|of| (of.is_removed, of.is_ended) = (true, true));
        state.journal.end_test();
        drop(state);
        self.changed.send_replace(());
    }

    /// A request came: what becomes of it. The broker tells of the answer later.
    #[must_use]
    pub fn meet(&self, asked: &Asked<'_>) -> Met {
        let looked = look(asked);
        let mut state = self.state.lock();
        let number = state.journal.next_number();
        let seen = Seen {
            number,
            at_ms: asked.at_ms,
            api: asked.api,
            version: asked.version,
            broker: asked.broker,
            client: asked.client.cloned(),
            client_port: asked.client_port,
            names: looked.names,
            acks: looked.acks,
            session_ms: looked.session_ms,
            topology: looked.topology,
            batches: looked.batches,
            answered: false,
            error: None,
            assigns: false,
        };
        let step = state.step(&seen);
        state.journal.note(seen);
        drop(state);
        self.changed.send_replace(());
        Met { number, step }
    }

    /// What a request was answered with: a whole frame, or nothing.
    pub fn answered(&self, number: u64, (key, version): (i16, i16), frame: Option<Bytes>) {
        let assigns = frame.clone().is_some_and(|frame| has_assignment(key, version, frame));
        let error = frame.and_then(|frame| first_error(key, version, frame));
        self.state.lock().journal.answer(number, error, assigns);
        self.changed.send_replace(());
    }

    /// Completes once a request may go on.
    pub async fn released(&self, hold: Hold) {
        let is_free = |state: &State| {
            let of = state.faults.get(&hold.fault);
            of.is_none_or(|of| of.is_removed || of.released >= hold.hit).then_some(())
        };
        self.until(is_free).await;
    }

    /// The requests of this test so far, oldest first.
    ///
    /// # Errors
    /// No request is like that.
    pub fn seen(&self, which: &Which) -> Result<Vec<Seen>, Unsound> {
        which.check()?;
        self.begin();
        let state = self.state.lock();
        Ok(state.journal.of_this_test().filter(|seen| which.takes(seen)).cloned().collect())
    }

    /// The newest value that `pick` finds in such requests, including those of earlier tests.
    pub fn latest<T>(&self, which: &Which, pick: impl FnMut(&Seen) -> Option<T>) -> Option<T> {
        self.begin();
        self.state.lock().journal.iter().rev().filter(|seen| which.takes(seen)).find_map(pick)
    }

    /// The consumers that have fetched since a group's latest assignment.
    #[must_use]
    pub fn readers(&self, group: &str) -> Readers {
        Readers::of(group, self.state.lock().journal.iter().rev())
    }

    /// Completes once so many of them are answered, with all of them.
    ///
    /// # Errors
    /// No request is like that.
    pub async fn wait_for(&self, which: &Which, count: usize) -> Result<Vec<Seen>, Unsound> {
        which.check()?;
        self.begin();
        let enough = |state: &State| {
            let found = || state.journal.of_this_test().filter(|seen| which.takes(seen));
            let answered = found().filter(|seen| seen.answered).count();
            (answered >= count).then(|| found().cloned().collect())
        };
        Ok(self.until(enough).await)
    }

    async fn until<T>(&self, mut ready: impl FnMut(&State) -> Option<T>) -> T {
        let mut changed = self.changed.subscribe();
        loop {
            let found = ready(&self.state.lock());
            if let Some(found) = found {
                return found;
            }
            // The sender lives as long as `self`.
            let _changed = changed.changed().await;
        }
    }

    fn change<T>(&self, id: u64, change: impl FnOnce(&mut Standing) -> T) -> Option<T> {
        let changed = self.state.lock().faults.get_mut(&id).map(change);
        self.changed.send_replace(());
        changed
    }
}

impl FaultHandle {
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// How many requests went wrong so far.
    #[must_use]
    pub fn hits(&self) -> u64 {
        self.faults.state.lock().faults.get_mut(&self.id).map_or(0, |of| {
            of.is_inspected = true;
            of.hits
        })
    }

    /// Its description, if it is among [`Faults::never_hit`].
    #[must_use]
    pub fn never_hit(&self) -> Option<String> {
        let state = self.faults.state.lock();
        state.faults.get(&self.id).filter(|of| of.is_untested()).map(|of| of.fault.to_string())
    }

    /// Completes once it was hit so many times.
    pub async fn wait(&self, hits: u64) {
        let enough = |state: &State| {
            state.faults.get(&self.id).is_none_or(|of| of.hits >= hits).then_some(())
        };
        self.faults.until(enough).await;
    }

    /// Lets go of the requests that it holds.
    pub fn release(&self) {
        self.faults.change(self.id, |of| of.released = of.hits);
    }

    /// Ends it, and lets go of what it holds. Its hits stay.
    pub fn remove(&self) {
        self.faults.change(self.id, |of| of.is_removed = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::on;
    use crate::seen::Seen;

    fn heartbeat(number: u64, client: &str) -> Seen {
        Seen {
            number,
            at_ms: 0,
            api: "Heartbeat",
            version: 4,
            broker: 1,
            client: Some(client.into()),
            client_port: 0,
            names: crate::Names::default(),
            acks: None,
            session_ms: None,
            topology: None,
            batches: Vec::new(),
            answered: false,
            error: None,
            assigns: false,
        }
    }

    #[test]
    fn a_fault_begins_after_those_it_skips_and_ends_with_its_times() {
        let faults = Arc::new(Faults::default());
        let wanted = on("Heartbeat").client("a").skip(1).times(2).disconnect();
        let fault = faults.add(wanted).expect("sound");
        let met = |client: &str| faults.state.lock().step(&heartbeat(1, client)).is_some();
        let hits: Vec<bool> = ["a", "b", "a", "b", "a", "a"].into_iter().map(met).collect();
        assert_eq!(hits, [false, false, true, false, true, false]);
        assert_eq!(fault.hits(), 2);
        assert_eq!(faults.never_hit(), Vec::<String>::new());
    }

    #[test]
    fn the_oldest_fault_goes_first_and_a_removed_one_never() {
        let faults = Arc::new(Faults::default());
        let first = faults.add(on("Heartbeat").always().disconnect()).expect("sound");
        let second = faults.add(on("heartbeat").silence()).expect("sound");
        let met = || faults.state.lock().step(&heartbeat(1, "a")).map(|step| step.end);
        assert_eq!(met(), Some(End::Disconnect));
        assert_eq!(faults.never_hit(), ["heartbeat: silence"]);
        first.remove();
        assert_eq!((met(), met()), (Some(End::Silence), None));
        assert_eq!((first.hits(), second.hits()), (1, 1));
    }

    #[test]
    fn removing_a_fault_does_not_hide_that_it_was_never_hit() {
        let faults = Arc::new(Faults::default());
        let fault = faults.add(on("Produce").topic("tpyo").silence()).expect("sound");
        fault.remove();
        assert_eq!(faults.never_hit(), ["Produce, topic tpyo: silence"]);
        assert_eq!(fault.hits(), 0);
        assert!(faults.never_hit().is_empty(), "the test has read the hits itself");
    }

    #[tokio::test]
    async fn the_next_test_has_neither_the_faults_nor_the_requests_of_the_last() {
        let faults = Arc::new(Faults::default());
        let all = Which::default();
        faults.add(on("Produce").silence()).expect("sound");
        faults.state.lock().journal.note(Seen { answered: true, ..heartbeat(1, "a") });
        faults.end_test();
        assert!(faults.never_hit().is_empty());
        assert!(faults.seen(&all).expect("sound").is_empty());
        let waits = std::pin::pin!(faults.wait_for(&all, 1));
        assert!(futures_util::poll!(waits).is_pending());
        assert_eq!(faults.latest(&all, |seen| Some(seen.number)), Some(1));
    }

    #[tokio::test]
    async fn what_is_held_goes_on_when_it_is_released() {
        let faults = Arc::new(Faults::default());
        let fault = faults.add(on("Heartbeat").hold().times(2)).expect("sound");
        let hold = || faults.state.lock().step(&heartbeat(1, "a")).and_then(|step| step.hold);
        let first = hold().expect("held");
        fault.release();
        faults.released(first).await;
        let second = hold().expect("the next one is held anew");
        let waits = std::pin::pin!(faults.released(second));
        assert!(futures_util::poll!(waits).is_pending());
        fault.remove();
        faults.released(second).await;
    }
}
