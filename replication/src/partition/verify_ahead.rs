//! Decides which batches to verify ahead of a consumer that reads a backlog quickly, so that verification
//! overlaps with sending.
//!
//! It follows one sequence of large fetches per partition. Consumers that take turns form no sequence, and
//! cost nothing extra. `read` does the reading.
//!
//! Invariant: a fetch skips only batches that were verified during its own sequence, which any pause ends.

use std::ops::Range;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, Offset};

/// A smaller fetch is verified faster than a thread wakes up.
const FETCH_BYTES_MIN: u32 = 256 << 10;
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Verification starts when fewer than half of this many fetches are verified.
const FETCHES_AHEAD: i64 = 4;

#[derive(Debug, Default)]
pub(super) struct VerifyAhead {
    sequence: Option<Box<Sequence>>,
    /// Counts the sequences, so that a late result is not added to a newer one.
    number: u64,
    is_running: bool,
}

#[derive(Debug)]
struct Sequence {
    last: Fetched,
    /// It starts and ends between batches.
    verified: Range<Offset>,
}

/// A fetch that was served from segment files.
#[derive(Clone, Debug)]
pub(super) struct Fetched {
    pub(super) offsets: Range<Offset>,
    pub(super) bytes: u32,
    pub(super) at: MonoTime,
}

/// The next read of the verifying thread.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Step {
    pub(super) from: Offset,
    pub(super) bytes: u32,
    sequence: u64,
}

impl Sequence {
    fn continues(&self, from: Offset, now: MonoTime) -> bool {
        from == self.last.offsets.end && now.since(self.last.at) <= PAUSE_MAX
    }

    fn is_ahead_by(&self, fetches: i64) -> bool {
        let Range { start, end } = self.last.offsets;
        self.verified.end.0 - end.0 >= (end.0 - start.0).saturating_mul(fetches)
    }
}

impl VerifyAhead {
    pub(super) fn is_verified(&self, offsets: Range<Offset>, now: MonoTime) -> bool {
        self.sequence.as_ref().is_some_and(|sequence| {
            let verified = &sequence.verified;
            sequence.continues(offsets.start, now)
                && verified.start <= offsets.start
                && offsets.end <= verified.end
        })
    }

    /// Returns the first step, if a thread must start verifying.
    pub(super) fn on_fetch(&mut self, fetch: Fetched) -> Option<Step> {
        let end = fetch.offsets.end;
        let is_large = fetch.bytes >= FETCH_BYTES_MIN;
        let continues = |known: &&mut Box<Sequence>| known.continues(fetch.offsets.start, fetch.at);
        let Some(sequence) = self.sequence.as_mut().filter(continues).filter(|_| is_large) else {
            self.number += 1;
            self.sequence =
                is_large.then(|| Box::new(Sequence { last: fetch, verified: end..end }));
            return None;
        };
        sequence.last = fetch;
        if sequence.verified.end < end {
            sequence.verified = end..end;
        }
        if self.is_running || sequence.is_ahead_by(FETCHES_AHEAD / 2) {
            return None;
        }
        self.next_step()
    }

    /// Records that `step` found intact batches up to `end`. Returns the next step, unless the thread stops.
    pub(super) fn on_verified(&mut self, step: Step, end: Offset) -> Option<Step> {
        self.is_running = false;
        let is_useful = step.sequence == self.number && end > step.from;
        let verified = &mut self.sequence.as_mut().filter(|_| is_useful)?.verified;
        if step.from <= verified.end {
            verified.end = verified.end.max(end);
        }
        self.next_step()
    }

    fn next_step(&mut self) -> Option<Step> {
        let sequence = self.sequence.as_ref().filter(|known| !known.is_ahead_by(FETCHES_AHEAD))?;
        self.is_running = true;
        Some(Step {
            from: sequence.verified.end,
            bytes: sequence.last.bytes,
            sequence: self.number,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    /// A fetch of ten offsets.
    fn fetch(from: i64, millis: u64) -> Fetched {
        Fetched { offsets: Offset(from)..Offset(from + 10), bytes: 1 << 20, at: at(millis) }
    }

    /// The consumer has fetched up to offset 20, and the first step begins there.
    fn started() -> (VerifyAhead, Step) {
        let mut ahead = VerifyAhead::default();
        assert_eq!(ahead.on_fetch(fetch(0, 0)), None, "one fetch is no sequence");
        let step = ahead.on_fetch(fetch(10, 1)).unwrap();
        (ahead, step)
    }

    #[test]
    fn verification_stays_a_few_fetches_ahead() {
        let (mut ahead, first) = started();
        let next = |step: &Step| ahead.on_verified(*step, Offset(step.from.0 + 10));
        let starts = std::iter::successors(Some(first), next).map(|step| step.from.0);
        assert_eq!(Vec::from_iter(starts), [20, 30, 40, 50]);
        assert!(ahead.is_verified(Offset(20)..Offset(60), at(2)));
        assert!(!ahead.is_verified(Offset(20)..Offset(61), at(2)));
        let restarts =
            [20, 30, 40].map(|from| ahead.on_fetch(fetch(from, 2)).map(|step| step.from.0));
        assert_eq!(restarts, [None, None, Some(60)]);
    }

    #[test]
    fn nothing_is_skipped_after_a_pause_or_by_another_consumer() {
        let (mut ahead, step) = started();
        let late = ahead.on_verified(step, Offset(30)).unwrap();
        assert!(ahead.is_verified(Offset(20)..Offset(30), at(51)));
        assert!(!ahead.is_verified(Offset(20)..Offset(30), at(52)));
        assert!(!ahead.is_verified(Offset(21)..Offset(30), at(2)));
        assert_eq!(ahead.on_fetch(fetch(20, 52)), None);
        assert_eq!(ahead.on_verified(late, Offset(40)), None);
        assert!(!ahead.is_verified(Offset(30)..Offset(40), at(52)), "it was read before the pause");
    }

    #[test]
    fn verification_stops_at_damage_and_skips_what_the_consumer_has_passed() {
        let (mut ahead, step) = started();
        assert_eq!([20, 30].map(|from| ahead.on_fetch(fetch(from, 2))), [None; 2], "one thread");
        let next = ahead.on_verified(step, Offset(30)).unwrap();
        assert_eq!(next.from, Offset(40));
        assert_eq!(ahead.on_verified(next, Offset(40)), None);
        assert!(!ahead.is_verified(Offset(40)..Offset(41), at(2)));
    }

    #[test]
    fn small_fetches_and_consumers_that_take_turns_start_nothing() {
        let mut ahead = VerifyAhead::default();
        let small = [0, 10, 20].map(|from| Fetched { bytes: 1_000, ..fetch(from, 0) });
        for fetch in small.into_iter().chain([0, 500, 10, 510].map(|from| fetch(from, 0))) {
            assert_eq!(ahead.on_fetch(fetch), None);
        }
    }
}
