//! Tracks the automatic creation of topics that clients name or need.
//!
//! Deduplicates creations in flight and remembers recent failures. It does not send the requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

/// How long a failed creation is not retried. It cannot succeed until something is changed.
const RETRY_BACKOFF: Duration = Duration::from_secs(10);
/// Failures beyond this number are not remembered.
const FAILURES_MAX: usize = 10_000;

/// The topics whose creation was requested from the controller.
#[derive(Debug, Default)]
pub struct AutoCreations {
    in_flight: Mutex<BTreeSet<String>>,
    /// The end of the backoff and the reason, by topic.
    failures: Mutex<BTreeMap<String, (MonoTime, String)>>,
}

impl AutoCreations {
    /// Marks `names` as in flight. Returns those that were not in flight already.
    pub fn begin(&self, names: &[String]) -> Vec<String> {
        let mut in_flight = self.in_flight.lock();
        names.iter().filter(|name| in_flight.insert((*name).clone())).cloned().collect()
    }

    /// Marks these creations as finished, whether or not they succeeded.
    pub fn end(&self, names: &[String]) {
        let mut in_flight = self.in_flight.lock();
        for name in names {
            in_flight.remove(name);
        }
    }

    /// Records failed creations with their reasons.
    pub fn record_failures(&self, failed: &[(String, String)], now: MonoTime) {
        let mut failures = self.failures.lock();
        failures.retain(|_, (until, _)| *until > now);
        for (name, reason) in failed {
            if failures.len() < FAILURES_MAX {
                failures.insert(name.clone(), (now.plus(RETRY_BACKOFF), reason.clone()));
            }
        }
    }

    /// The topics among `names` whose creation failed recently, with the reasons.
    pub fn failures(&self, names: &[String], now: MonoTime) -> Vec<(String, String)> {
        let failures = self.failures.lock();
        let reason = |name: &String| {
            let (_, reason) = failures.get(name).filter(|(until, _)| *until > now)?;
            Some((name.clone(), reason.clone()))
        };
        names.iter().filter_map(reason).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_creation_is_not_retried_at_once() {
        let creations = AutoCreations::default();
        let names = ["a".to_owned(), "b".to_owned()];
        assert_eq!(creations.begin(&names), names);
        assert!(creations.begin(&names).is_empty(), "creation is already in progress");
        let now = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let failed = [("b".to_owned(), "no room".to_owned())];
        creations.record_failures(&failed, now(5));
        creations.end(&names);
        assert_eq!(creations.failures(&names, now(14)), failed);
        assert!(creations.failures(&names, now(15)).is_empty());
        assert_eq!(creations.begin(&names), names);
    }
}
