//! Builds the markers that end open transactions after a loss of records.
//!
//! An unclean election, a restore, an accepted loss and a mirror all call [`end_transactions`]. Otherwise a
//! lost marker would block `read_committed` consumers, and the producer's next commit would commit the
//! earlier records too. The callers find the transactions and store the markers.
//!
//! Invariant: a transaction is aborted unless its commit is proven.

use bytes::Bytes;

use super::{BatchBuilder, BuildError, Compression, ControlType, EndTxnMarker};
use crate::model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};

/// A transaction with records in a log, and no marker there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub first_offset: Offset,
    /// That of the producer's last marker; negative if it is unknown or from another cluster.
    pub coordinator_epoch: i32,
    /// A transaction index proves that the lost marker was a commit.
    pub was_committed: bool,
}

impl OpenTransaction {
    /// One whose outcome and coordinator are unknown.
    #[must_use]
    pub const fn new(id: ProducerId, epoch: ProducerEpoch, first_offset: Offset) -> Self {
        Self {
            producer_id: id,
            producer_epoch: epoch,
            first_offset,
            coordinator_epoch: -1,
            was_committed: false,
        }
    }
}

/// One marker batch for each transaction, at consecutive offsets from `from`.
///
/// The markers raise neither the producer's epoch nor the coordinator's, so both can continue.
///
/// # Errors
/// None in practice: a marker has a fixed size.
pub fn end_transactions(
    open: &[OpenTransaction],
    from: Offset,
    epoch_at: impl Fn(Offset) -> LeaderEpoch,
    now: Timestamp,
) -> Result<Vec<Bytes>, BuildError> {
    let marker = |(txn, offset): (&OpenTransaction, Offset)| {
        let kind = if txn.was_committed { ControlType::Commit } else { ControlType::Abort };
        let builder = BatchBuilder::new(Compression::NONE)
            .with_base_offset(offset)
            .with_leader_epoch(epoch_at(offset));
        let marker = EndTxnMarker { kind, coordinator_epoch: txn.coordinator_epoch.max(0) };
        marker.build(builder, txn.producer_id, txn.producer_epoch, now)
    };
    open.iter().zip((0..).map(|index| from.plus(index))).map(marker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::{Batch, ControlRecord};

    #[test]
    fn a_transaction_is_aborted_unless_its_commit_is_proven() {
        let unknown = OpenTransaction::new(ProducerId(1), ProducerEpoch(3), Offset(2));
        let proven = OpenTransaction { coordinator_epoch: 7, was_committed: true, ..unknown };
        let epoch_at = |offset| LeaderEpoch(if offset < Offset(10) { 4 } else { 5 });
        let markers = end_transactions(&[unknown, proven], Offset(9), epoch_at, Timestamp(1));
        let found = markers.unwrap().into_iter().map(|bytes| {
            let batch = Batch::parse(&bytes).unwrap();
            batch.check_crc().unwrap();
            let (header, records) = (batch.header(), batch.records(100).unwrap());
            assert_eq!((header.producer_id.0, header.producer_epoch.0), (1, 3));
            let record = records.iter().next().unwrap().unwrap();
            let Ok(ControlRecord::EndTxn(marker)) = ControlRecord::decode(record.key, record.value)
            else {
                panic!("not a marker");
            };
            (header.base_offset.0, header.leader_epoch.0, marker.kind, marker.coordinator_epoch)
        });
        let expected = [(9, 4, ControlType::Abort, 0), (10, 5, ControlType::Commit, 7)];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
