//! Rate-limits log lines about errors that clients can repeat at will.
//!
//! Tracks when each key was last logged. The caller writes the line.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

/// At most one line per key is logged in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How many keys are tracked, and thus logged, per interval.
const ENTRIES_MAX: usize = 100;

/// When an error was last logged, and how often it has occurred since.
#[derive(Debug)]
struct LastLogged {
    at: MonoTime,
    suppressed: u64,
}

/// The recent errors, by key.
#[derive(Debug)]
pub struct LogLimiter<K>(Mutex<HashMap<K, LastLogged>>);

impl<K> Default for LogLimiter<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> LogLimiter<K> {
    /// Records an error. If it should be logged, returns how many were suppressed before it.
    pub fn record(&self, key: K, now: MonoTime) -> Option<u64> {
        let mut all = self.0.lock();
        let is_old = |logged: &LastLogged| logged.at.plus(LOG_INTERVAL) <= now;
        if let Some(logged) = all.get_mut(&key) {
            if !is_old(logged) {
                logged.suppressed += 1;
                return None;
            }
            let suppressed = std::mem::take(&mut logged.suppressed);
            logged.at = now;
            return Some(suppressed);
        }
        if all.len() >= ENTRIES_MAX {
            all.retain(|_, logged| !is_old(logged));
            if all.len() >= ENTRIES_MAX {
                return None;
            }
        }
        all.insert(key, LastLogged { at: now, suppressed: 0 });
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::error_code::ErrorCode;

    use super::*;

    #[test]
    fn an_error_is_logged_once_per_interval_with_the_suppressed_count() {
        let rejected = LogLimiter::default();
        let record = |code, seconds| {
            rejected.record(code, MonoTime::from_start(Duration::from_secs(seconds)))
        };
        assert_eq!(record(ErrorCode::InvalidRecord, 0), Some(0));
        assert_eq!(record(ErrorCode::InvalidRecord, 1), None);
        assert_eq!(record(ErrorCode::MessageTooLarge, 1), Some(0));
        assert_eq!(record(ErrorCode::InvalidRecord, 9), None);
        assert_eq!(record(ErrorCode::InvalidRecord, 10), Some(2));
        assert_eq!(record(ErrorCode::InvalidRecord, 21), Some(0));
    }

    #[test]
    fn many_topics_at_once_do_not_flood_the_log() {
        let rejected = LogLimiter::default();
        let logged = |seconds| {
            let now = MonoTime::from_start(Duration::from_secs(seconds));
            let topics = (0..1_000).map(|n| format!("{seconds}-{n}"));
            topics.filter_map(|t| rejected.record(t, now)).count()
        };
        assert_eq!((logged(0), logged(1), logged(10)), (ENTRIES_MAX, 0, ENTRIES_MAX));
    }
}
