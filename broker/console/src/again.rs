//! Whether a consumer reads the same record again and again, or has not come back from it.
//!
//! Owns: what the counts of a place mean. Never: watches by itself: the brokers that
//! serve a partition count, and only while somebody asks.

use std::collections::BTreeMap;

use crate::ask::User;
use crate::offsets::{Returns, returns_since};
use crate::sample::{Place, Sample};

/// A consumer that tries a record again does so within this time.
const WAIT_SECONDS: i32 = 10;
/// Once may have been a new member that took over.
const TIMES_MIN: i64 = 2;

/// What happens behind the place where a group stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Reading {
    /// It is watched for too short a time.
    #[default]
    Unknown,
    /// It begins at this offset again and again.
    Again(i64),
    /// Nobody has come back.
    Once,
}

impl Reading {
    const fn of(returns: Returns) -> Self {
        match returns {
            Returns { offset, times: TIMES_MIN.., .. } => Self::Again(offset),
            Returns { watched_seconds: WAIT_SECONDS.., .. } => Self::Once,
            _ => Self::Unknown,
        }
    }
}

/// How reading goes on at each of these places, as far as their brokers tell.
pub(crate) async fn readings(
    itself: &User,
    sample: &Sample,
    places: &[(Place, i64)],
) -> BTreeMap<Place, Reading> {
    let mut by_topic: BTreeMap<&str, Vec<(i32, i64)>> = BTreeMap::new();
    for ((topic, partition), at) in places {
        by_topic.entry(topic).or_default().push((*partition, *at));
    }
    let mut found = BTreeMap::new();
    for (name, asked) in by_topic {
        let Ok((name, _)) = sample.topic(name) else { continue };
        let Ok(returns) = returns_since(itself, sample, name, &asked).await else { continue };
        for (partition, returns) in returns {
            found.insert((name.clone(), partition), Reading::of(returns));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_has_some_time_to_come_back() {
        let of = |offset, times, watched_seconds| {
            Reading::of(Returns { offset, times, watched_seconds })
        };
        assert_eq!(of(-1, 0, 0), Reading::Unknown);
        assert_eq!(of(42, 1, 9), Reading::Unknown);
        assert_eq!(of(42, 1, 10), Reading::Once);
        assert_eq!(of(42, 2, 3), Reading::Again(42));
        assert_eq!(of(-1, -1, -1), Reading::Unknown, "the leader does not say since when");
    }
}
