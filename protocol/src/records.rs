//! Record batches of magic 2 (KIP-98): headers, records, compression, building and validation.
//!
//! Keys and values are read without copying. This module does not choose offsets. Only [`legacy`] reads
//! magic 0 and 1, which Kafka 4 rejects from producers too (KIP-724).
//! Invariant: every length is checked against the remaining bytes before it is used.

pub mod attributes;
pub mod batch;
pub mod builder;
pub mod codec;
pub mod compress;
pub mod control;
mod cursor;
pub mod decompress;
pub mod header;
pub mod legacy;
pub mod open_transactions;
pub mod read_committed;
pub mod record;
pub mod search;
mod stream;
mod summary;
pub mod validate;

pub use attributes::{Attributes, TimestampType};
pub use batch::{Batch, BatchIter, Records};
pub use builder::{BatchBuilder, BuildError, NewRecord};
pub use codec::{Codec, Compression};
pub use control::{ControlRecord, ControlType, EndTxnMarker};
pub use header::{BatchError, BatchHeader};
pub use open_transactions::{OpenTransaction, end_transactions};
pub use read_committed::{ReadCommittedFilter, Visibility};
pub use record::{HeaderIter, MalformedRecord, Record, RecordIter};
pub use validate::{ValidatedBatch, ValidationError, ValidationRules, validate};

/// The size of the base offset and length fields, which a batch's length does not include.
pub const LOG_OVERHEAD: usize = 12;

/// The size of a batch header (Kafka's `RECORD_BATCH_OVERHEAD`).
pub const HEADER: usize = 61;

/// The position from which the CRC covers a batch: the attributes and all later bytes.
pub const CRC_START: usize = 21;

/// The only magic this broker stores.
pub const MAGIC: i8 = 2;

/// The `base_sequence` of a batch without sequence numbers.
pub const NO_SEQUENCE: i32 = -1;

/// Adds `increment` to `sequence`, wrapping from `i32::MAX` to 0 (KIP-98).
#[must_use]
pub const fn increment_sequence(sequence: i32, increment: i32) -> i32 {
    if sequence > i32::MAX - increment {
        increment - (i32::MAX - sequence) - 1
    } else {
        sequence + increment
    }
}

/// Subtracts `decrement` from `sequence`, wrapping from 0 to `i32::MAX`.
#[must_use]
pub const fn decrement_sequence(sequence: i32, decrement: i32) -> i32 {
    if sequence < decrement { i32::MAX - (decrement - sequence) + 1 } else { sequence - decrement }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(increment_sequence(5, 3), 8);
        assert_eq!(increment_sequence(i32::MAX, 1), 0);
        assert_eq!(increment_sequence(i32::MAX - 1, 3), 1);
        assert_eq!(decrement_sequence(1, 3), i32::MAX - 1);
        assert_eq!(decrement_sequence(8, 3), 5);
    }
}
