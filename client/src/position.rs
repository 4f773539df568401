//! A consumer's position in a partition.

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
