//! Pure state machines for share partitions (KIP-932): which member gets which record, and which state is
//! persisted.
//!
//! [`partition`] is the state at the partition's leader. [`state`] is the share coordinator, which stores it
//! in `__share_group_state`. This crate does no I/O, reads no clock and does not track group membership.
//!
//! ```text
//!   member ── acquire, acknowledge ──> SharePartition ── Update ──> StateShard ── records ──> log
//!                                      (partition's leader)         (share coordinator)
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::extensions::SHARE_DUE_TIME;
use ottla_protocol::model::Timestamp;

pub mod partition;
mod range_map;
pub mod state;

pub use range_map::RangeMap;

/// The persisted state of a range of records, with Kafka's state codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateBatch {
    pub first: i64,
    pub last: i64,
    /// One of [`delivery`].
    pub state: i8,
    /// The delivery count.
    pub deliveries: i16,
    /// When the backoff of available records ends.
    pub due: Option<Timestamp>,
}

impl StateBatch {
    /// The batch's tagged fields between a leader and its share coordinator.
    #[must_use]
    pub fn tagged_fields(&self) -> BTreeMap<i32, Bytes> {
        let Some(due) = self.due else { return BTreeMap::new() };
        BTreeMap::from([(SHARE_DUE_TIME.tag(), Bytes::copy_from_slice(&due.get().to_be_bytes()))])
    }

    /// The inverse of [`Self::tagged_fields`].
    #[must_use]
    pub fn due_in(fields: &BTreeMap<i32, Bytes>) -> Option<Timestamp> {
        Some(Timestamp(i64::from_be_bytes(*fields.get(&SHARE_DUE_TIME.tag())?.first_chunk()?)))
    }
}

/// The persisted delivery states.
pub mod delivery {
    pub const AVAILABLE: i8 = 0;
    pub const ACKNOWLEDGED: i8 = 2;
    /// Waiting to be written to the dead letter topic.
    pub const ARCHIVING: i8 = 3;
    pub const ARCHIVED: i8 = 4;

    /// The state and delivery count that are stored for every done record, however it ended. Nothing reads
    /// the difference, and with one form the done records between two unfinished ones are a single range.
    pub(crate) const DONE: (i8, i16) = (ACKNOWLEDGED, 1);

    /// Whether the state is terminal.
    #[must_use]
    pub const fn is_final(state: i8) -> bool {
        matches!(state, ACKNOWLEDGED | ARCHIVED)
    }
}
