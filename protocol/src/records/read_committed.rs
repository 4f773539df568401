//! The `read_committed` filter (KIP-98): which batches of a read belong to aborted transactions.
//!
//! It needs only batch headers. The caller ends the read at the last stable offset.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::BatchHeader;
use crate::model::{Offset, ProducerId};

/// What a batch is to a `read_committed` consumer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Visibility {
    /// Its transaction was committed, or it is in none.
    Visible,
    Aborted,
    Control,
}

/// Follows the aborted transactions of one read through its batches.
#[derive(Clone, Debug)]
pub struct ReadCommittedFilter {
    /// Those that the read has not reached, the earliest last.
    upcoming: Vec<(ProducerId, Offset)>,
    aborting: BTreeSet<ProducerId>,
}

impl ReadCommittedFilter {
    /// Takes the producer and first offset of each aborted transaction of the read, in any order.
    pub fn new(aborted: impl IntoIterator<Item = (ProducerId, Offset)>) -> Self {
        let mut upcoming = Vec::from_iter(aborted);
        upcoming.sort_unstable_by_key(|(_, first)| Reverse(*first));
        Self { upcoming, aborting: BTreeSet::new() }
    }

    /// Call it for every batch of the read in order, including empty ones and control batches.
    pub fn classify(&mut self, header: &BatchHeader) -> Visibility {
        let last = header.last_offset();
        while let Some((producer, _)) = self.upcoming.pop_if(|(_, first)| *first <= last) {
            self.aborting.insert(producer);
        }
        if header.attributes.is_control() {
            // A producer has one transaction at a time, so this is the abort marker, even if compaction has
            // emptied it.
            self.aborting.remove(&header.producer_id);
            Visibility::Control
        } else if header.attributes.is_transactional()
            && self.aborting.contains(&header.producer_id)
        {
            Visibility::Aborted
        } else {
            Visibility::Visible
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Visibility::{Aborted, Control, Visible};
    use super::*;
    use crate::model::ProducerEpoch;
    use crate::records::{BatchBuilder, Compression};

    #[test]
    fn only_the_batches_of_aborted_transactions_are_hidden() {
        let plain = |producer| {
            let builder = BatchBuilder::new(Compression::NONE);
            builder.with_producer(ProducerId(producer), ProducerEpoch(0), 0)
        };
        let data = |producer| plain(producer).with_transactional();
        let marker = |producer| data(producer).with_control();
        let aborted = [(1, 7), (3, 2), (1, 12)].map(|(id, first)| (ProducerId(id), Offset(first)));
        let mut filter = ReadCommittedFilter::new(aborted);
        for (offset, batch, expected) in [
            // This transaction began before the read.
            (4, data(3), Aborted),
            (5, data(1), Visible),
            (6, marker(1), Control),
            (7, data(1), Aborted),
            (8, data(2), Visible),
            (9, plain(1), Visible),
            (10, marker(1), Control),
            (11, data(3), Aborted),
            // Compaction has removed the transaction's first batch.
            (13, data(1), Aborted),
            (14, marker(1), Control),
            (15, data(1), Visible),
        ] {
            let mut batch = batch.with_base_offset(Offset(offset));
            batch.set_last_offset_delta(0);
            let header = BatchHeader::parse(&batch.build().unwrap()).unwrap();
            assert_eq!(filter.classify(&header), expected, "offset {offset}");
        }
    }
}
