//! Identifies one load of a shard, so that the result of an action reaches only the load that issued it.
//!
//! The leader epoch cannot do that. A shard is also reloaded within an epoch: after a failed append, and when
//! a paused leader resumes.

/// One load of one partition's shard. Only [`LoadIds`] makes one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoadId {
    partition: i32,
    number: u64,
}

impl LoadId {
    /// The index of the shard's partition.
    #[must_use]
    pub const fn partition(self) -> i32 {
        self.partition
    }

    /// Whether this is a later load of the same partition.
    #[must_use]
    pub const fn replaces(self, other: Self) -> bool {
        self.partition == other.partition && self.number > other.number
    }
}

/// Issues the ids of one runtime's loads.
#[derive(Debug, Default)]
pub struct LoadIds {
    issued: u64,
}

impl LoadIds {
    /// An id that replaces all earlier ones of the partition.
    pub const fn issue(&mut self, partition: i32) -> LoadId {
        self.issued += 1;
        LoadId { partition, number: self.issued }
    }
}
