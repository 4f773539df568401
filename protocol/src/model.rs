//! Newtypes for offsets, epochs, file positions, ids and times, so that mixing them up does not compile. Also
//! defines `TopicPartition`.
//!
//! This module has no I/O and no API-specific rules.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

pub use uuid::Uuid;

macro_rules! integer {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);

        impl $name {
            #[must_use]
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }

            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

integer! {
    /// The index of a record in its partition, assigned consecutively from 0. Negative values are protocol
    /// sentinels and never occur in a log.
    Offset(i64)
}
integer! {
    /// How often the leadership of a partition has changed; -1 is "unknown" on the wire.
    LeaderEpoch(i32)
}
integer! {
    /// A byte position in one segment file.
    Position(u64)
}
integer! {
    /// Identity of an idempotent or transactional producer; -1 is "none" on the wire.
    ProducerId(i64)
}
integer! {
    /// Fences older instances of one producer id; -1 is "none" on the wire.
    ProducerEpoch(i16)
}
integer! {
    /// Wall-clock milliseconds since 1970, as records carry them; -1 is "none".
    Timestamp(i64)
}
integer! {
    /// `node.id` of a broker.
    NodeId(i32)
}
integer! {
    /// The index of a partition in its topic, from 0.
    PartitionId(i32)
}

impl Offset {
    pub const ZERO: Self = Self(0);
    pub const NONE: Self = Self(-1);

    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    #[must_use]
    pub const fn plus(self, records: i64) -> Self {
        Self(self.0.saturating_add(records))
    }

    /// The number of offsets from `other` (inclusive) to `self` (exclusive).
    #[must_use]
    pub const fn since(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0)
    }
}

impl LeaderEpoch {
    pub const ZERO: Self = Self(0);
    pub const NONE: Self = Self(-1);
}

impl Position {
    pub const ZERO: Self = Self(0);

    #[must_use]
    pub const fn plus(self, bytes: u64) -> Self {
        Self(self.0.saturating_add(bytes))
    }
}

impl ProducerId {
    pub const NONE: Self = Self(-1);
}

impl ProducerEpoch {
    pub const NONE: Self = Self(-1);
}

impl Timestamp {
    pub const NONE: Self = Self(-1);

    #[must_use]
    pub fn plus(self, span: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX)))
    }

    /// Milliseconds from `earlier` to `self`. Negative if the clock was set back.
    #[must_use]
    pub const fn millis_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// An instant of the monotonic clock, for deadlines. It is unrelated to [`Timestamp`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct MonoTime(Duration);

impl MonoTime {
    /// The instant `since_start` after the clock's origin.
    #[must_use]
    pub const fn from_start(since_start: Duration) -> Self {
        Self(since_start)
    }

    #[must_use]
    pub const fn since_start(self) -> Duration {
        self.0
    }

    #[must_use]
    pub fn plus(self, span: Duration) -> Self {
        Self(self.0.saturating_add(span))
    }

    /// The time from `earlier` to `self`, zero when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

/// The monotonic and the wall-clock time, read once by the caller and passed down as an argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Now {
    pub mono: MonoTime,
    pub wall: Timestamp,
}

/// A reference-counted topic name, which is cheap to clone.
pub type TopicName = Arc<str>;

/// A partition by topic name and index.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: TopicName,
    pub partition: PartitionId,
}

impl TopicPartition {
    pub fn new(topic: impl Into<TopicName>, partition: i32) -> Self {
        Self { topic: topic.into(), partition: PartitionId(partition) }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Debug for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Writes a topic id or cluster id as Kafka does: 22 characters of URL-safe base64, no padding.
#[must_use]
pub fn kafka_uuid_text(id: Uuid) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(id)
}

/// Parses the format of [`kafka_uuid_text`]. Returns `None` for any other string.
#[must_use]
pub fn parse_kafka_uuid(text: &str) -> Option<Uuid> {
    Uuid::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uuid_text_is_kafkas() {
        // Kafka's Uuid.METADATA_TOPIC_ID (0, 1) and a sample topic id.
        assert_eq!(kafka_uuid_text(Uuid::from_u128(1)), "AAAAAAAAAAAAAAAAAAAAAQ");
        for value in [0, 1, u128::MAX, 0x0123_4567_89ab_cdef_0011_2233_4455_6677] {
            let id = Uuid::from_u128(value);
            assert_eq!(parse_kafka_uuid(&kafka_uuid_text(id)), Some(id));
        }
        assert_eq!(parse_kafka_uuid("AAAAAAAAAAAAAAAAAAAAAB"), None, "spare bits must be zero");
        assert_eq!(parse_kafka_uuid("short"), None);
    }

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Offset(i64::MAX).next(), Offset(i64::MAX));
        assert_eq!(Offset(7).since(Offset(3)), 4);
        assert_eq!(
            MonoTime::default().since(MonoTime::from_start(Duration::from_secs(1))),
            Duration::ZERO
        );
    }
}
