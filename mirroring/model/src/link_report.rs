//! Says what the link to a source means for the first copy and for a reversal.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::admin::TopicStatus;
use crate::entries::name_some;
use crate::long_link::CONNECTIONS_MAX;

/// A shorter round trip limits nothing that an operator would notice.
pub const NOTABLE_ROUND_TRIP: Duration = Duration::from_millis(20);
/// A connection with a higher limit is not worth a restart of the source.
const AMPLE_BYTES_PER_SECOND: f64 = 50e6;
const LATE_SECONDS: u64 = 10;

/// What some fetches from one source broker achieved.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    pub broker: i32,
    pub connections: usize,
    pub bytes_per_second: f64,
}

fn rate(bytes_per_second: f64) -> String {
    format!("{:.1} MB/s", bytes_per_second / 1e6)
}

fn span(seconds: f64) -> String {
    match seconds.ceil() as u64 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// `throttle` is the mirror's own limit.
#[must_use]
pub fn estimate(round_trip: Duration, sample: Sample, bytes: u64, throttle: Option<u64>) -> String {
    let Sample { broker, connections, bytes_per_second } = sample;
    let (limit, which) = match throttle.map(|limit| limit as f64) {
        Some(limit) if limit < bytes_per_second => (limit, "the throttle's"),
        _ => (bytes_per_second, "that"),
    };
    format!(
        "the link has a round trip of {} ms, and {connections} connections to broker {broker} read {}; \
         at {which} rate the first copy takes about {}",
        round_trip.as_millis(),
        rate(bytes_per_second),
        span(bytes as f64 / limit.max(1.0))
    )
}

/// The settings of a source broker that limit a copy over this link.
#[must_use]
pub fn limiting_settings(round_trip: Duration, configs: &BTreeMap<String, String>) -> Vec<String> {
    let get = |key: &str| configs.get(key)?.parse::<u64>().ok();
    let buffer = get("socket.send.buffer.bytes").and_then(|bytes| {
        // Linux doubles the size that a program sets.
        let limit = 2.0 * bytes as f64 / round_trip.as_secs_f64();
        (limit < AMPLE_BYTES_PER_SECOND).then(|| {
            format!(
                "socket.send.buffer.bytes={bytes} limits a connection to about {} at a round trip of {} ms; \
                 the mirror opens up to {CONNECTIONS_MAX} to each broker, and the value -1 lifts the limit",
                rate(limit),
                round_trip.as_millis()
            )
        })
    });
    let connections =
        get("max.connections.per.ip").filter(|limit| *limit < 2 * CONNECTIONS_MAX as u64);
    let fetch = get("fetch.max.bytes").filter(|limit| *limit < 1 << 20);
    let all = [
        buffer,
        connections.map(|limit| {
            format!("max.connections.per.ip={limit} allows fewer connections than this link needs")
        }),
        fetch.map(|limit| format!("fetch.max.bytes={limit} limits what one round trip copies")),
    ];
    let notes = all.into_iter().flatten().filter(|_| round_trip >= NOTABLE_ROUND_TRIP);
    notes.map(|note| format!("the source's {note}")).collect()
}

/// The quota that Kafka applies to this user and client id is the first of its precedence that has the key.
/// An entity lacks a part, has the default one (`Some(None)`), or has a name.
#[must_use]
pub fn quota_note<'a>(
    quotas: impl IntoIterator<Item = ([Option<Option<&'a str>>; 2], f64)>,
    own: [&str; 2],
) -> Option<String> {
    let rank = |part: Option<Option<&str>>, own: &str| match part {
        Some(Some(name)) => (name == own).then_some(0),
        Some(None) => Some(1),
        None => Some(2),
    };
    let ranked = quotas.into_iter().filter_map(|([user, client], limit)| {
        Some(((rank(user, own[0])?, rank(client, own[1])?), limit))
    });
    let (_, limit) = ranked.min_by_key(|(rank, _)| *rank)?;
    Some(format!(
        "the source's quota consumer_byte_rate={limit} limits the mirror to {} from each broker",
        rate(limit)
    ))
}

/// A partition writes a transaction's records and then its marker, and waits for each.
#[must_use]
pub fn reversal_note(topics: &[TopicStatus], round_trip: Duration) -> Option<String> {
    let late = name_some(topics.iter().filter_map(|topic| {
        let is_late = topic.partitions.iter().any(|one| one.lag_seconds >= Some(LATE_SECONDS));
        (topic.phase.writes_back() && is_late).then_some(&topic.name)
    }));
    (round_trip >= NOTABLE_ROUND_TRIP && !late.is_empty()).then(|| {
        format!(
            "the reversal of {late} is behind: at a round trip of {} ms, a partition writes back at most \
             {:.1} transactions a second; let applications commit less often (commit.interval.ms in Kafka \
             Streams), or stop them until it has caught up",
            round_trip.as_millis(),
            0.5 / round_trip.as_secs_f64()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{PartitionStatus, Phase};

    const FAR: Duration = Duration::from_millis(150);

    #[test]
    fn the_estimate_uses_the_lower_of_the_link_and_the_throttle() {
        let sample = Sample { broker: 1, connections: 32, bytes_per_second: 20e6 };
        let terabyte = |throttle| estimate(FAR, sample, 1_000_000_000_000, throttle);
        assert!(
            terabyte(Some(1 << 30))
                .ends_with("read 20.0 MB/s; at that rate the first copy takes about 13 h")
        );
        assert!(
            terabyte(Some(1_000_000))
                .ends_with("at the throttle's rate the first copy takes about 11 days")
        );
    }

    #[test]
    fn a_send_buffer_is_named_only_on_a_long_link() {
        let notes = |round_trip, bytes: &str| {
            limiting_settings(
                round_trip,
                &[("socket.send.buffer.bytes".to_owned(), bytes.to_owned())].into(),
            )
        };
        assert!(notes(FAR, "102400")[0].contains("=102400 limits a connection to about 1.4 MB/s"));
        assert!(notes(FAR, "-1").is_empty() && notes(FAR / 10, "102400").is_empty());
    }

    #[test]
    fn the_most_specific_quota_is_named() {
        let quotas = [
            ([None, Some(None)], 1e6),
            ([Some(Some("ann")), None], 2e6),
            ([Some(Some("bob")), None], 3e6),
        ];
        let note = |user| quota_note(quotas, [user, "mirror"]).unwrap();
        assert!(note("ann").contains("2.0 MB/s") && note("eve").contains("1.0 MB/s"));
        assert_eq!(quota_note(quotas[1..].to_vec(), ["eve", "mirror"]), None);
    }

    #[test]
    fn a_late_reversal_names_its_limit() {
        let topics = |phase, lag_seconds| {
            let partitions = vec![PartitionStatus { lag_seconds, ..PartitionStatus::default() }];
            [TopicStatus { name: "t".to_owned(), phase, waiting_for: None, partitions }]
        };
        assert!(
            reversal_note(&topics(Phase::Reversing, Some(30)), FAR)
                .unwrap()
                .contains("3.3 transactions")
        );
        assert_eq!(reversal_note(&topics(Phase::Reversing, Some(1)), FAR), None);
        assert_eq!(reversal_note(&topics(Phase::Mirroring, Some(30)), FAR), None);
    }
}
