//! Paces background work by its result. This module is pure.
//!
//! **The problem.** Compaction, catch-up, moves and retention must keep up with producers that fill the disk.
//! How much of the disk they need depends on the page cache, the keys and the other broker's disk.
//!
//! **The rule.** Each kind of work reports how many bytes it has removed from its backlog, and how many were
//! added. Every two seconds, its share of the disk rises by a tenth if the backlog has not fallen enough, and
//! falls by a tenth if it has fallen twice as much. While the share is above its minimum, the heavy producers
//! that cause the backlog keep only the rest of the bytes a second that they had before. A limit that does
//! not help ends, and is tried again only after a wait that doubles.
//!
//! **A rejected alternative** is to leave part of the disk's time unused. A cloud volume or a cgroup saves
//! that time as credit, and the producers then write as many bytes as before. Only a limit on bytes holds
//! there.
//!
//! **An example.** Producers write 12 MB/s, and a returning follower copies 12 MB/s. A copy must gain half of
//! what the disk takes from producers.
//!
//! ```text
//!   second   share   producers   gain   goal   next step
//!   0 to 2    0.2     12 MB/s     0      6     raise
//!   2 to 4    0.3     8.4         3.6    4.2   raise
//!   4 on      0.4     7.2         4.8    3.6   hold: 100 MB take 21 s
//! ```
//!
//! A follower that copies 2.5 MB/s could not stay in sync anyway. It slows no producer, and leaves the ISR.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::{MonoTime, NodeId};
use ottla_protocol::token_bucket::TokenBucket;

/// A period ends with the first progress after this time, because a follower acknowledges large appends in
/// bursts that may be seconds apart.
const PERIOD: Duration = Duration::from_secs(2);
/// Work without progress for this long is stuck, and no limit on producers would help it.
const PERIOD_MAX: Duration = Duration::from_secs(8);
/// Work that has not reported for this long has ended.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Work that returns sooner goes on with its share, as the cleaner does after its backoff.
const SHARE_TIMEOUT: Duration = Duration::from_secs(30);
/// A share is a number of tenths of the disk.
const WHOLE_DISK: u32 = 10;
const SHARE_MIN: u32 = 2;
/// A limit ends after so many periods in a row in which it has not helped.
const USELESS_PERIODS_MAX: u32 = 3;
/// From this age on, a limit must also be worth what it costs. A follower's gain shrinks as its partitions
/// catch up one after another, so the last seconds of a catch-up would not pass that test.
const TRIAL: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_mins(16));
/// Waiting writes check their limit every 100 ms, so unused rate must be kept for longer.
const BURST: Duration = Duration::from_millis(250);

/// A kind of background work.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Work {
    /// A leader's reads for followers that are behind.
    CatchUp,
    /// A move between log directories, or what a replica receives as a snapshot, or before it votes.
    Copy,
    Compaction,
    Retention,
    /// Work without a backlog, such as the scrubber. It keeps the minimum share.
    Other,
}

impl Work {
    pub(super) const COUNT: usize = Self::Other as usize + 1;

    const fn share_max(self) -> u32 {
        match self {
            // The cleaner reads twice what producers write once.
            Self::Compaction => 8,
            Self::CatchUp | Self::Copy | Self::Retention => 5,
            Self::Other => SHARE_MIN,
        }
    }

    /// Whether work with this progress can end its backlog, which grew by `growth` before any limit.
    fn can_keep_up(self, progress: f64, growth: f64) -> bool {
        match self {
            // A slower follower would fall behind again after each limit, and so set the producers' rate.
            Self::CatchUp => progress >= 0.75 * growth,
            _ => progress >= rest(self.share_max()) * growth,
        }
    }
}

/// The part of the disk that a share leaves.
fn rest(share: u32) -> f64 {
    f64::from(WHOLE_DISK - share) / f64::from(WHOLE_DISK)
}

/// Identifies a backlog. Each follower has its own, so that a slow one does not decide for the others.
pub(super) type Key = (Work, Option<NodeId>);

/// A disk's running totals.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    /// The flushed bytes of all appends.
    pub(super) flushed: u64,
    /// The bytes of heavy producers, and the part of those that is for compacted logs.
    pub(super) produced: u64,
    pub(super) produced_compacted: u64,
    /// How many writes have had to wait.
    pub(super) waits: u64,
    /// The duration of the heavy flushes.
    pub(super) busy: Duration,
}

/// The heavy producers that have used up a limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Held {
    None,
    Compacted,
    All,
}

/// What has happened in one period, in bytes a second.
#[derive(Clone, Copy, Debug, Default)]
struct Rates {
    progress: f64,
    growth: f64,
    flushed: f64,
    /// The bytes of the heavy producers that a limit would concern.
    produced: f64,
}

impl Rates {
    /// How fast the backlog has fallen.
    fn gain(self) -> f64 {
        self.progress - self.growth
    }
}

#[derive(Debug)]
struct Limit {
    /// The rates before the limit.
    before: Rates,
    began: MonoTime,
    bucket: TokenBucket,
    useless_periods: u32,
}

/// The counts of the running period.
#[derive(Clone, Copy, Debug, Default)]
struct Period {
    began: MonoTime,
    totals: Totals,
    progress: u64,
    growth: u64,
}

#[derive(Debug)]
struct Backlog {
    work: Work,
    period: Period,
    reported_at: MonoTime,
    share: u32,
    /// The producers' recent rate without a limit. It falls slowly, because a rising share lowers it too.
    unlimited_rate: f64,
    limit: Option<Limit>,
    /// How many limits in a row have not helped, and when the next may begin.
    failures: u32,
    retry_at: MonoTime,
}

impl Backlog {
    fn new(work: Work, period: Period) -> Self {
        Self {
            work,
            period,
            reported_at: period.began,
            share: SHARE_MIN,
            unlimited_rate: 0.0,
            limit: None,
            failures: 0,
            retry_at: MonoTime::default(),
        }
    }

    fn rates(&self, totals: Totals, now: MonoTime) -> Rates {
        let Period { began, totals: first, progress, growth } = self.period;
        let rate = |bytes: u64| bytes as f64 / now.since(began).as_secs_f64();
        let produced = match self.work {
            Work::Compaction => totals.produced_compacted - first.produced_compacted,
            _ => totals.produced - first.produced,
        };
        Rates {
            progress: rate(progress),
            growth: rate(growth),
            flushed: rate(totals.flushed - first.flushed),
            produced: rate(produced),
        }
    }

    fn end_period(&mut self, totals: Totals, now: MonoTime) {
        let rates = self.rates(totals, now);
        let goal = match self.work {
            // A copy has to end, and other work only has to keep up.
            Work::CatchUp | Work::Copy => rates.flushed / 2.0,
            _ => rates.growth / 4.0,
        };
        if !PlantedBug::SlowFollowerHoldsWrites.is_active() {
            self.check_limit(rates, now);
        }
        // Producers that wait for their acknowledgements can fill a disk without reaching its limit.
        let busy = totals.busy.saturating_sub(self.period.totals.busy);
        let is_saturated =
            totals.waits > self.period.totals.waits || busy > now.since(self.period.began) * 2 / 3;
        if !is_saturated || rates.gain() >= 2.0 * goal {
            self.share = SHARE_MIN.max(self.share - 1);
        } else if rates.gain() < goal && rates.progress > 0.0 {
            self.share = self.work.share_max().min(self.share + 1);
        }
        if self.work == Work::Compaction && PlantedBug::FixedCompactionShare.is_active() {
            self.share = SHARE_MIN;
        }
        if self.share == SHARE_MIN || rates.progress == 0.0 {
            self.limit = None;
        }
        if self.limit.is_none() {
            self.consider_limit(rates, now);
        }
        tracing::debug!(work = ?self.work, ?rates, share = self.share,
            is_limited = self.limit.is_some(), "measured a backlog");
    }

    fn consider_limit(&mut self, rates: Rates, now: MonoTime) {
        self.unlimited_rate = rates.produced.max(0.75 * self.unlimited_rate);
        // A disk that is full of other leaders' appends would gain little from its own producers.
        let are_the_cause = rates.produced > rates.flushed / 8.0;
        let may_help = (rates.progress > 0.0
            && self.work.can_keep_up(rates.progress, rates.growth))
            || PlantedBug::SlowFollowerHoldsWrites.is_active();
        let is_skipped = self.work == Work::CatchUp && PlantedBug::NoLimitForCatchUp.is_active();
        if self.share > SHARE_MIN
            && now >= self.retry_at
            && are_the_cause
            && may_help
            && !is_skipped
        {
            let before = Rates { produced: self.unlimited_rate, ..rates };
            self.limit = Some(Limit {
                before,
                began: now,
                bucket: TokenBucket::empty(now),
                useless_periods: 0,
            });
        }
    }

    /// Ends a limit that does not help. One below the largest share may only be too weak so far.
    fn check_limit(&mut self, rates: Rates, now: MonoTime) {
        let Some(limit) = &mut self.limit else { return };
        let given_up = limit.before.produced - rates.produced;
        let has_paid = rates.gain() - limit.before.gain() >= given_up / 4.0;
        let is_useless = (rates.gain() <= 0.0 && self.share == self.work.share_max())
            || (!has_paid && now.since(limit.began) >= TRIAL);
        limit.useless_periods = if is_useless { limit.useless_periods + 1 } else { 0 };
        if limit.useless_periods >= USELESS_PERIODS_MAX {
            self.limit = None;
            self.retry_at = now.plus(RETRY_BACKOFF.delay_after(self.failures));
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// Whether producers have used up the limit.
    fn holds(&mut self, now: MonoTime) -> bool {
        self.limit.take_if(|_| now.since(self.reported_at) > REPORT_TIMEOUT);
        let Some(Limit { before, bucket, .. }) = &mut self.limit else { return false };
        let mut rate = before.produced * rest(self.share);
        if PlantedBug::SlowFollowerHoldsWrites.is_active() {
            rate = rate.min(before.progress / 2.0);
        }
        !bucket.delay(Some(rate), BURST, now).is_zero()
    }
}

/// The backlogs of one disk.
#[derive(Debug, Default)]
pub(super) struct Backlogs(BTreeMap<Key, Backlog>);

impl Backlogs {
    /// Takes the bytes that have left and joined a backlog since its last report.
    pub(super) fn report(
        &mut self,
        key: Key,
        (progress, growth): (u64, u64),
        totals: Totals,
        now: MonoTime,
    ) {
        let next = Period { began: now, totals, ..Period::default() };
        let is_remembered = |backlog: &Backlog| {
            now.since(backlog.reported_at.max(backlog.retry_at)) <= SHARE_TIMEOUT
        };
        self.0.retain(|_, backlog| is_remembered(backlog));
        let backlog = self.0.entry(key).or_insert_with(|| Backlog::new(key.0, next));
        if now.since(backlog.reported_at) > REPORT_TIMEOUT {
            backlog.period = next;
            backlog.limit = None;
        }
        backlog.reported_at = now;
        let age = now.since(backlog.period.began);
        backlog.period.progress += progress;
        backlog.period.growth += growth;
        if age >= if progress > 0 { PERIOD } else { PERIOD_MAX } {
            backlog.end_period(totals, now);
            backlog.period = next;
        }
    }

    /// How long `work` leaves a busy disk to the appends, after it has used it for `time`.
    pub(super) fn pause_after(&self, work: Work, time: Duration) -> Duration {
        let own = self.0.values().filter(|backlog| backlog.work == work);
        let share = own.map(|backlog| backlog.share).max().unwrap_or(SHARE_MIN);
        time.saturating_mul(WHOLE_DISK - share) / share
    }

    pub(super) fn has_limit(&self) -> bool {
        self.0.values().any(|backlog| backlog.limit.is_some())
    }

    pub(super) fn held(&mut self, now: MonoTime) -> Held {
        let held = self.0.values_mut().map(|backlog| match backlog.holds(now) {
            false => Held::None,
            true if backlog.work == Work::Compaction => Held::Compacted,
            true => Held::All,
        });
        held.max().unwrap_or(Held::None)
    }

    /// Counts an admitted write of a heavy producer against the limits.
    pub(super) fn charge(&mut self, bytes: u64, compacted_bytes: u64) {
        for Backlog { work, limit, .. } in self.0.values_mut() {
            let bytes = if *work == Work::Compaction { compacted_bytes } else { bytes };
            limit.iter_mut().for_each(|limit| limit.bucket.charge(bytes as f64));
        }
    }
}
