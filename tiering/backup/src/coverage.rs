//! Which partitions of `__consumer_offsets` a node backup has in full, and which of two backups is newer.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use ottla_coordinator::shard::partition_for;
use serde::{Deserialize, Serialize};

/// In which leader epoch, and at what time, a coordinator's offsets were read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct ReadStamp {
    pub epoch: i32,
    pub at: i64,
}

/// Empty in the backups of earlier releases.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Coverage {
    pub partition_count: u32,
    pub partitions: BTreeMap<i32, ReadStamp>,
}

impl Coverage {
    pub(crate) fn partition_of(&self, group: &str) -> Option<i32> {
        NonZeroU32::new(self.partition_count).map(|count| partition_for(group, count).0)
    }

    pub(crate) fn read_stamp_of(&self, group: &str) -> Option<ReadStamp> {
        self.partitions.get(&self.partition_of(group)?).copied()
    }

    /// Epoch and time must agree: clocks differ, and epochs start again if the topic is recreated.
    pub(crate) fn supersedes(&self, older: &Self, partition: i32) -> bool {
        let both = self.partitions.get(&partition).zip(older.partitions.get(&partition));
        self.partition_count == older.partition_count
            && both.is_some_and(|(new, old)| new.epoch > old.epoch && new.at > old.at)
    }
}
