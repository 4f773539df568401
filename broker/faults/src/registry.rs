//! The registry of a test cluster's faults and recorded requests.
//!
//! Chooses the fault for each request, counts hits and wakes waiters. It does not execute requests.
//! Invariants: a request hits at most one fault, the oldest that applies. Waiters are notified of every
//! change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::fault::{End, Fault, InvalidFault, RequestFilter};
use crate::history::{RequestHistory, Seen};
use crate::inspection::inspect;
use crate::metadata;
use crate::raw_request::RawRequest;
use crate::readers::{Readers, has_assignment};
use crate::responses::first_error;

/// How the broker must handle a request.
#[derive(Clone, Debug)]
pub struct Intercepted {
    /// Identifies the request when its response is recorded.
    pub number: u64,
    /// `None` if the request is served normally.
    pub action: Option<FaultAction>,
}

/// The effect of a fault on one request.
#[derive(Clone, Debug)]
pub struct FaultAction {
    pub which: RequestFilter,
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
struct FaultState {
    fault: Fault,
    /// The number of matching requests, including skipped ones.
    matches: u64,
    hits: u64,
    /// The number of the last released hit.
    released: u64,
    is_removed: bool,
    /// Whether the test has read the number of hits, and so knows when there was none.
    is_inspected: bool,
    /// Whether the fault belongs to an earlier test on the same brokers.
    is_ended: bool,
}

#[derive(Debug, Default)]
struct State {
    faults: BTreeMap<u64, FaultState>,
    history: RequestHistory,
}

/// The faults and request history that a cluster's brokers share with the test.
#[derive(Debug)]
pub struct Faults {
    state: Mutex<State>,
    changed: watch::Sender<()>,
    /// Whether recording has started.
    is_recording: AtomicBool,
    /// Whether a request was served before recording started.
    has_missed: AtomicBool,
    /// Whether `ottla dev --apply` is still applying its files.
    is_applying: AtomicBool,
}

impl Default for Faults {
    fn default() -> Self {
        let changed = watch::Sender::new(());
        let (is_recording, has_missed) = (AtomicBool::new(false), AtomicBool::new(false));
        let is_applying = AtomicBool::new(false);
        Self { state: Mutex::default(), changed, is_recording, has_missed, is_applying }
    }
}

/// A handle to a fault that a test has added.
#[derive(Clone, Debug)]
pub struct FaultHandle {
    faults: Arc<Faults>,
    id: u64,
}

impl FaultState {
    /// Whether its test would pass without knowing that the fault did nothing.
    const fn is_untested(&self) -> bool {
        let is_withdrawn = self.is_removed && self.is_inspected;
        self.hits == 0 && !self.is_ended && !is_withdrawn
    }

    /// Counts a matching request. Returns the hit number if the fault fires.
    fn hit(&mut self) -> Option<u64> {
        if self.is_removed || self.fault.times.is_some_and(|times| self.hits >= times) {
            return None;
        }
        self.matches += 1;
        if self.matches <= self.fault.skip {
            return None;
        }
        self.hits += 1;
        Some(self.hits)
    }
}

impl State {
    fn action_for(&mut self, seen: &Seen) -> Option<FaultAction> {
        self.faults.iter_mut().filter(|(_, entry)| entry.fault.which.matches(seen)).find_map(
            |(id, entry)| {
                let hit = entry.hit()?;
                let fault = &entry.fault;
                Some(FaultAction {
                    which: fault.which.clone(),
                    delay: fault.delay,
                    hold: fault.hold.then_some(Hold { fault: *id, hit }),
                    end: fault.end,
                    after: fault.after,
                })
            },
        )
    }
}

impl Faults {
    /// Starts recording requests. The first fault or history query also starts it.
    pub fn start_recording(&self) {
        self.is_recording.store(true, Ordering::Relaxed);
    }

    /// Whether a broker is to pass the request that has just arrived to [`Self::intercept`].
    #[must_use]
    pub fn records_request(&self) -> bool {
        let is_recording = self.is_recording.load(Ordering::Relaxed);
        if !is_recording {
            self.has_missed.store(true, Ordering::Relaxed);
        }
        is_recording
    }

    /// While this is set, the brokers serve requests, but `/readyz` fails.
    pub fn set_applying(&self, is_applying: bool) {
        self.is_applying.store(is_applying, Ordering::Relaxed);
    }

    #[must_use]
    pub fn is_applying(&self) -> bool {
        self.is_applying.load(Ordering::Relaxed)
    }

    /// Whether requests were served before recording began. True only once, for one warning.
    #[must_use]
    pub fn take_missed_requests(&self) -> bool {
        self.has_missed.swap(false, Ordering::Relaxed)
    }

    /// Activates a fault.
    ///
    /// # Errors
    /// The fault can never be hit, or has no effect.
    pub fn add(self: &Arc<Self>, fault: Fault) -> Result<FaultHandle, InvalidFault> {
        fault.check()?;
        self.start_recording();
        let mut state = self.state.lock();
        let id = state.faults.last_key_value().map_or(1, |(last, _)| last + 1);
        let entry = FaultState {
            fault,
            matches: 0,
            hits: 0,
            released: 0,
            is_removed: false,
            is_inspected: false,
            is_ended: false,
        };
        state.faults.insert(id, entry);
        Ok(FaultHandle { faults: Arc::clone(self), id })
    }

    /// Looks up a fault by its [`FaultHandle::id`].
    #[must_use]
    pub fn find(self: &Arc<Self>, id: u64) -> Option<FaultHandle> {
        let exists = self.state.lock().faults.contains_key(&id);
        exists.then(|| FaultHandle { faults: Arc::clone(self), id })
    }

    /// The faults that were never hit, which fails their test. Exempt is one that the test has removed and
    /// whose hits it has read: that is how a test asserts that no such request is sent.
    #[must_use]
    pub fn never_hit(&self) -> Vec<String> {
        self.never_hit_from(0)
    }

    fn never_hit_from(&self, first: u64) -> Vec<String> {
        let state = self.state.lock();
        let own = state.faults.range(first..).map(|(_, entry)| entry);
        let mut unhit: Vec<_> = own.filter(|entry| entry.is_untested()).collect();
        unhit.sort_by_key(|entry| entry.is_removed);
        unhit.iter().map(|entry| entry.fault.to_string()).collect()
    }

    /// Removes all faults and resets [`Self::seen`], for the next test on the same brokers.
    pub fn end_test(&self) {
        self.end_subtest(0);
    }

    /// As [`Self::end_test`], but the faults with an id below `first` belong to a parent test, and stay.
    /// Returns the others that were never hit.
    pub fn end_subtest(&self, first: u64) -> Vec<String> {
        let never_hit = self.never_hit_from(first);
        let mut state = self.state.lock();
        for (_, entry) in state.faults.range_mut(first..) {
            (entry.is_removed, entry.is_ended) = (true, true);
        }
        state.history.end_test();
        drop(state);
        self.changed.send_replace(());
        never_hit
    }

    /// Records a request and decides whether it hits a fault. The broker reports the response later.
    #[must_use]
    pub fn intercept(&self, raw: &RawRequest<'_>) -> Intercepted {
        let (details, lists_all) = (inspect(raw), metadata::requests_all_topics(raw));
        let mut state = self.state.lock();
        let number = state.history.next_number();
        let seen = Seen {
            number,
            at_ms: raw.at_ms,
            api: raw.api,
            version: raw.version,
            broker: raw.broker,
            client: raw.client.cloned(),
            client_port: raw.client_port,
            names: details.names,
            acks: details.acks,
            session_ms: details.session_ms,
            topology: details.topology,
            batches: details.batches,
            answered: false,
            error: None,
            assigns: false,
            software: details.software,
            lists_all,
            listed: None,
        };
        let action = state.action_for(&seen);
        state.history.push(seen);
        drop(state);
        self.changed.send_replace(());
        Intercepted { number, action }
    }

    /// Records the response to a request: a whole frame, or `None` if it has no response.
    pub fn record_response(&self, number: u64, (key, version): (i16, i16), frame: Option<Bytes>) {
        let assigns = frame.clone().is_some_and(|frame| has_assignment(key, version, frame));
        let topics = frame.clone().and_then(|frame| metadata::topics_in(key, version, frame));
        let error = frame.and_then(|frame| first_error(key, version, frame));
        self.state.lock().history.record_response(number, error, assigns, topics);
        self.changed.send_replace(());
    }

    /// Completes when a held request is released.
    pub async fn released(&self, hold: Hold) {
        let is_released = |state: &State| {
            let entry = state.faults.get(&hold.fault);
            entry.is_none_or(|entry| entry.is_removed || entry.released >= hold.hit).then_some(())
        };
        self.wait_until(is_released).await;
    }

    /// The matching requests of this test so far, oldest first.
    ///
    /// # Errors
    /// The filter can never match a request.
    pub fn seen(&self, which: &RequestFilter) -> Result<Vec<Seen>, InvalidFault> {
        which.check()?;
        self.start_recording();
        let state = self.state.lock();
        Ok(state.history.current_test().filter(|seen| which.matches(seen)).cloned().collect())
    }

    /// The newest value that `pick` finds in matching requests, including those of earlier tests.
    pub fn latest<T>(
        &self,
        which: &RequestFilter,
        pick: impl FnMut(&Seen) -> Option<T>,
    ) -> Option<T> {
        self.start_recording();
        self.state.lock().history.iter().rev().filter(|seen| which.matches(seen)).find_map(pick)
    }

    /// The consumers that have fetched since a group's latest assignment.
    #[must_use]
    pub fn readers(&self, group: &str) -> Readers {
        Readers::from_history(group, self.state.lock().history.iter().rev())
    }

    /// Waits until `count` matching requests have completed, then returns all matching requests.
    ///
    /// # Errors
    /// The filter can never match a request.
    pub async fn wait_for(
        &self,
        which: &RequestFilter,
        count: usize,
    ) -> Result<Vec<Seen>, InvalidFault> {
        which.check()?;
        self.start_recording();
        let enough = |state: &State| {
            let found = || state.history.current_test().filter(|seen| which.matches(seen));
            let answered = found().filter(|seen| seen.answered).count();
            (answered >= count).then(|| found().cloned().collect())
        };
        Ok(self.wait_until(enough).await)
    }

    async fn wait_until<T>(&self, mut ready: impl FnMut(&State) -> Option<T>) -> T {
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

    fn update<T>(&self, id: u64, change: impl FnOnce(&mut FaultState) -> T) -> Option<T> {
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

    /// How many requests have hit the fault so far.
    #[must_use]
    pub fn hits(&self) -> u64 {
        self.faults.state.lock().faults.get_mut(&self.id).map_or(0, |entry| {
            entry.is_inspected = true;
            entry.hits
        })
    }

    /// The fault's description, if it is among [`Faults::never_hit`].
    #[must_use]
    pub fn never_hit(&self) -> Option<String> {
        let state = self.faults.state.lock();
        state
            .faults
            .get(&self.id)
            .filter(|entry| entry.is_untested())
            .map(|entry| entry.fault.to_string())
    }

    /// Waits until the fault has been hit `hits` times.
    pub async fn wait(&self, hits: u64) {
        let enough = |state: &State| {
            state.faults.get(&self.id).is_none_or(|entry| entry.hits >= hits).then_some(())
        };
        self.faults.wait_until(enough).await;
    }

    /// Releases the requests that the fault holds.
    pub fn release(&self) {
        self.faults.update(self.id, |entry| entry.released = entry.hits);
    }

    /// Removes the fault and releases its held requests. The hit count is kept.
    pub fn remove(&self) {
        self.faults.update(self.id, |entry| entry.is_removed = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::on;
    use crate::history::Seen;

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
            software: None,
            lists_all: false,
            listed: None,
        }
    }

    #[test]
    fn a_fault_respects_skip_and_times() {
        let faults = Arc::new(Faults::default());
        let wanted = on("Heartbeat").client("a").skip(1).times(2).disconnect();
        let fault = faults.add(wanted).expect("sound");
        let met = |client: &str| faults.state.lock().action_for(&heartbeat(1, client)).is_some();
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
        let met = || faults.state.lock().action_for(&heartbeat(1, "a")).map(|action| action.end);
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
        let all = RequestFilter::default();
        faults.add(on("Produce").silence()).expect("sound");
        faults.state.lock().history.push(Seen { answered: true, ..heartbeat(1, "a") });
        faults.end_test();
        assert!(faults.never_hit().is_empty());
        assert!(faults.seen(&all).expect("sound").is_empty());
        let waits = std::pin::pin!(faults.wait_for(&all, 1));
        assert!(futures_util::poll!(waits).is_pending());
        assert_eq!(faults.latest(&all, |seen| Some(seen.number)), Some(1));
    }

    #[tokio::test]
    async fn a_held_request_continues_when_released() {
        let faults = Arc::new(Faults::default());
        let fault = faults.add(on("Heartbeat").hold().times(2)).expect("sound");
        let hold =
            || faults.state.lock().action_for(&heartbeat(1, "a")).and_then(|action| action.hold);
        let first = hold().expect("held");
        fault.release();
        faults.released(first).await;
        let second = hold().expect("the next one is held too");
        let waits = std::pin::pin!(faults.released(second));
        assert!(futures_util::poll!(waits).is_pending());
        fault.remove();
        faults.released(second).await;
    }
}
