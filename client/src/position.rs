//! Positions in a partition: a consumer's, and the targets of seeks and offset resets.
//!
//! Invariant: a resolved offset lies between the log's start and end.

/// A consumer's position: the next offset to read, and the leader epoch of the preceding record (-1 if
/// unknown).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPosition {
    pub offset: i64,
    pub epoch: i32,
}

impl FetchPosition {
    /// A position with an unknown leader epoch.
    #[must_use]
    pub const fn at(offset: i64) -> Self {
        Self { offset, epoch: -1 }
    }
}

/// A position in a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Position {
    Start,
    End,
    Offset(i64),
    /// `+N`: N offsets after the start.
    AfterStart(i64),
    /// `-N`: N offsets before the end.
    BeforeEnd(i64),
    /// `@TIME`: the first record at or after this timestamp, in epoch milliseconds.
    Time(i64),
}

/// A partition's start and end offsets, and the result of the timestamp lookup for [`Position::Time`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bounds {
    pub start: i64,
    pub end: i64,
    /// The offset at the requested time, or `None` if all records are older.
    pub at_time: Option<i64>,
}

impl Position {
    /// The offset in a partition with these bounds.
    #[must_use]
    pub fn resolve(self, bounds: Bounds) -> i64 {
        let offset = match self {
            Self::Start => bounds.start,
            Self::End => bounds.end,
            Self::Offset(offset) => offset,
            Self::AfterStart(count) => bounds.start.saturating_add(count),
            Self::BeforeEnd(count) => bounds.end.saturating_sub(count),
            Self::Time(_) => bounds.at_time.unwrap_or(bounds.end),
        };
        offset.clamp(bounds.start, bounds.end.max(bounds.start))
    }

    /// A committed offset moved by `count` records. Without one, they count from the start of the log.
    #[must_use]
    pub fn shifted(committed: Option<i64>, count: i64) -> Self {
        committed.map_or(Self::AfterStart(count), |at| Self::Offset(at.saturating_add(count)))
    }

    /// The timestamp that must be looked up before this position can be resolved.
    #[must_use]
    pub const fn time(self) -> Option<i64> {
        match self {
            Self::Time(timestamp) => Some(timestamp),
            _ => None,
        }
    }
}
