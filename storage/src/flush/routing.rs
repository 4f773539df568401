//! Decides whether a small append goes through the write-ahead log or syncs its segment. This module is pure.
//!
//! The write-ahead log saves disk operations, but writes each byte twice, and leaves the second write to a
//! checkpoint. So on a disk with concurrent commits, an append syncs its segment in three cases:
//!
//! | case | why |
//! |---|---|
//! | it has a few pages, and such appends are frequent | its second copy would cost more than the sync |
//! | its log has quickly gathered many unsynced bytes | a checkpoint would write them all at once |
//! | it has a few pages, and the next commit is a step long already | small commits would wait for it |
//!
//! A client that waits for each response keeps the write-ahead log, which is faster for one commit.

use std::time::Duration;

use ottla_protocol::model::MonoTime;

/// Rates are counted over this time, and decide during the next.
const WINDOW: Duration = Duration::from_millis(100);
/// A segment's sync rewrites a partial page and commits the file system's journal, which are about this much.
const MEDIUM_BYTES_MIN: u64 = 8 << 10;
/// Below about 1 MB/s, writing them twice costs no disk a noticeable share of its bandwidth.
const WINDOW_BYTES_MIN: u64 = 100 << 10;
/// A sync takes up to two disk writes, so this keeps them below 1,200 a second.
const WINDOW_SYNCS_MAX: u32 = 60;
/// These are kept for the logs with a backlog.
const BACKLOG_SYNCS: u32 = 6;
const BACKLOG_BYTES_MAX: u64 = 256 << 10;
/// A slower log is synced by checkpoints about as often.
const BACKLOG_TIME_MAX: Duration = Duration::from_secs(10);

/// What a log has put into the write-ahead log since its segment was last synced, as far as it is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Backlog {
    pub(super) bytes: u64,
    /// When it last reached the limit.
    since: MonoTime,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    has_overlap: bool,
    medium_bytes: u64,
    syncs: u32,
}

/// The recent load of one disk.
#[derive(Debug, Default)]
pub(super) struct Router {
    began: MonoTime,
    current: Window,
    previous: Window,
    /// The bytes of the appends with a few pages that the next commit has got.
    commit_bytes: u64,
}

impl Router {
    /// Whether an append of `bytes` should sync its segment. `overlaps` says that another commit is queued or
    /// running. Most appends are too small to need the time.
    pub(super) fn syncs_segment(
        &mut self,
        bytes: u64,
        backlog: &mut Backlog,
        overlaps: bool,
        now: impl FnOnce() -> MonoTime,
    ) -> bool {
        self.current.has_overlap |= overlaps;
        let (is_medium, is_full) = (bytes >= MEDIUM_BYTES_MIN, backlog.bytes >= BACKLOG_BYTES_MAX);
        if !is_medium && !is_full {
            return false;
        }
        let now = now();
        self.advance(now);
        self.current.medium_bytes += if is_medium { bytes } else { 0 };
        let syncs_max = if is_full && now.since(backlog.since) <= BACKLOG_TIME_MAX {
            WINDOW_SYNCS_MAX
        } else if is_medium && self.previous.medium_bytes >= WINDOW_BYTES_MIN {
            WINDOW_SYNCS_MAX - BACKLOG_SYNCS
        } else {
            0
        };
        let syncs = self.previous.has_overlap && self.current.syncs < syncs_max;
        self.current.syncs += u32::from(syncs);
        if is_full && (syncs || syncs_max < WINDOW_SYNCS_MAX) {
            *backlog = Backlog { bytes: 0, since: now };
        }
        syncs
    }

    /// Whether an append that would be logged has to leave the next commit, which may take `bytes_max`.
    pub(super) fn overflows_commit(&mut self, bytes: u64, bytes_max: impl FnOnce() -> u64) -> bool {
        if bytes < MEDIUM_BYTES_MIN {
            return false;
        }
        self.commit_bytes += bytes;
        self.commit_bytes > bytes && self.commit_bytes > bytes_max()
    }

    pub(super) const fn on_commit_begun(&mut self) {
        self.commit_bytes = 0;
    }

    fn advance(&mut self, now: MonoTime) {
        let age = now.since(self.began);
        if age >= WINDOW {
            self.previous = std::mem::take(&mut self.current);
            self.began = now;
            if age >= 2 * WINDOW {
                self.previous.medium_bytes = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends to `logs` logs in turn for a minute. Returns the syncs per second and the largest backlog of
    /// the last half.
    fn run(logs: usize, bytes: u64, per_second: u32, overlaps: bool) -> (u32, u64) {
        let (mut router, mut backlogs) = (Router::default(), vec![Backlog::default(); logs]);
        let (mut syncs, mut largest) = (0, 0);
        for number in 0..60 * per_second {
            let now = MonoTime::from_start(Duration::from_secs(number.into()) / per_second);
            let backlog = &mut backlogs[number as usize % logs];
            let is_synced = router.syncs_segment(bytes, backlog, overlaps, || now);
            backlog.bytes = if is_synced { 0 } else { backlog.bytes + bytes };
            if number >= 30 * per_second {
                syncs += u32::from(is_synced);
                largest = largest.max(backlog.bytes);
            }
        }
        (syncs / 30, largest)
    }

    #[test]
    fn frequent_default_batches_are_written_once() {
        assert_eq!(run(24, 16 << 10, 500, true), (500, 0));
    }

    #[test]
    fn syncs_stay_within_the_limit_at_any_rate() {
        for (logs, per_second) in [(24, 1_000), (24, 20_000), (2_000, 20_000)] {
            let (syncs, _) = run(logs, 16 << 10, per_second, true);
            assert!((500..=600).contains(&syncs), "{syncs} for {logs} logs at {per_second}");
        }
    }

    #[test]
    fn a_busy_log_with_small_appends_is_synced_in_small_steps() {
        let (syncs, largest) = run(4, 1 << 10, 4_000, true);
        assert_eq!((syncs, largest), (15, BACKLOG_BYTES_MAX));
    }

    #[test]
    fn a_wide_request_adds_one_step_to_a_commit_and_small_appends_always_fit() {
        let mut router = Router::default();
        for _commit in 0..2 {
            let mut logged =
                |bytes| (0..200).filter(|_| !router.overflows_commit(bytes, || 128 << 10)).count();
            assert_eq!([16 << 10, 1 << 10].map(&mut logged), [8, 200]);
            router.on_commit_begun();
        }
    }

    #[test]
    fn a_lone_client_a_light_load_and_many_slow_logs_keep_the_write_ahead_log() {
        assert_eq!(run(1, 16 << 10, 1_000, false).0, 0);
        assert_eq!(run(100, 16 << 10, 20, true).0, 0);
        assert_eq!(run(1_000, 1 << 10, 10_000, true).0, 0);
    }
}
