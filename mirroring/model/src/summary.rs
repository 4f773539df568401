//! Sums up the status of a topic or a mirror, for commands, health, metrics and the console.
//!
//! Invariant: a lag is unknown if a part of it is.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::admin::{MirrorStatus, PartitionStatus, Phase, Problem, TopicStatus};

/// A lag of this many seconds is worth a warning.
pub const LONG_LAG_SECONDS: u64 = 300;

/// The lag of some partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Lag {
    /// Their sum.
    pub records: Option<i64>,
    /// Their maximum.
    pub seconds: Option<u64>,
}

impl Lag {
    pub fn of<'a>(partitions: impl IntoIterator<Item = &'a PartitionStatus>) -> Self {
        partitions.into_iter().fold(Self { records: Some(0), seconds: Some(0) }, |all, one| Self {
            records: all.records.zip(one.lag_records).map(|(a, b)| a.saturating_add(b)),
            seconds: all.seconds.zip(one.lag_seconds).map(|(a, b)| a.max(b)),
        })
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let records = self.records.map(|n| format!("{n} record{}", if n == 1 { "" } else { "s" }));
        match (records, self.seconds) {
            (Some(records), Some(seconds)) => write!(f, "{records}, {seconds} s"),
            (Some(records), None) => write!(f, "{records}, time unknown"),
            (None, Some(seconds)) => write!(f, "{seconds} s, records unknown"),
            (None, None) => f.write_str("unknown"),
        }
    }
}

impl PartitionStatus {
    #[must_use]
    pub const fn has_unknown_lag(&self) -> bool {
        self.lag_records.is_none() || self.lag_seconds.is_none()
    }

    /// A partition that waits for its first batch lags by an unknown time, which may be long.
    #[must_use]
    pub fn has_long_lag(&self) -> bool {
        self.lag_seconds
            .map_or_else(|| self.lag_records > Some(0), |seconds| seconds >= LONG_LAG_SECONDS)
    }
}

impl TopicStatus {
    #[must_use]
    pub fn lag(&self) -> Lag {
        Lag::of(&self.partitions)
    }

    /// Whether records should be flowing, in either direction.
    #[must_use]
    pub const fn is_copying(&self) -> bool {
        self.phase.follows_source() || self.phase.writes_back()
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.phase == Phase::Paused
    }
}

/// The partitions that share a problem, as all do when the source is down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedProblem<'a> {
    pub problem: &'a Problem,
    pub is_failed: bool,
    pub partitions: Vec<(&'a str, i32)>,
}

impl MirrorStatus {
    /// The topics that are not promoted. Only they have a lag.
    pub fn dependent_topics(&self) -> impl Iterator<Item = &TopicStatus> {
        self.topics.iter().filter(|topic| !topic.phase.is_independent())
    }

    #[must_use]
    pub fn lag(&self) -> Lag {
        Lag::of(self.dependent_topics().flat_map(|topic| &topic.partitions))
    }
}

/// The problems of these topics' partitions, those that need an operator first.
pub fn shared_problems<'a>(
    topics: impl IntoIterator<Item = &'a TopicStatus>,
) -> Vec<SharedProblem<'a>> {
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for topic in topics {
        for one in &topic.partitions {
            let Some(problem) = &one.problem else { continue };
            found.entry((!one.is_failed, problem)).or_default().push((&*topic.name, one.partition));
        }
    }
    let shared = found.into_iter().map(|((is_retried, problem), partitions)| SharedProblem {
        problem,
        is_failed: !is_retried,
        partitions,
    });
    shared.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_is_unknown_if_a_part_is() {
        let partition = |lag_records, lag_seconds| PartitionStatus {
            lag_records,
            lag_seconds,
            ..PartitionStatus::default()
        };
        for (other, expected) in [
            (partition(Some(4), Some(2)), "7 records, 9 s"),
            (partition(None, Some(20)), "20 s, records unknown"),
            (partition(Some(0), None), "3 records, time unknown"),
            (partition(None, None), "unknown"),
        ] {
            assert_eq!(Lag::of([&partition(Some(3), Some(9)), &other]).to_string(), expected);
        }
    }
}
