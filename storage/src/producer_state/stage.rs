//! Validates producer epochs, sequences and markers, and stages the resulting changes until the batches are
//! written (Kafka's `ProducerAppendInfo`).
//!
//! This module does not change the producer state itself.

use ottla_protocol::model::{Offset, ProducerEpoch, ProducerId};
use ottla_protocol::records::{BatchHeader, NO_SEQUENCE};

use super::{
    AppendOrigin, CompletedTxn, EndMarker, ProducerEntry, ProducerError, RecentBatch, StagedBatch,
};

/// The producer state changes of one append. Dropping the value discards them.
#[derive(Debug, Default)]
pub struct StagedChanges {
    pub(super) producers: Vec<(ProducerId, ProducerEntry)>,
    pub(super) started: Vec<(Offset, ProducerId)>,
    pub(super) completed: Vec<CompletedTxn>,
}

impl StagedChanges {
    pub(super) fn append(
        &mut self,
        known: &ProducerEntry,
        batch: StagedBatch<'_>,
        origin: AppendOrigin,
    ) -> Result<(), ProducerError> {
        let header = batch.header;
        let id = header.producer_id;
        let index = match self.producers.iter().position(|(staged, _)| *staged == id) {
            Some(index) => index,
            None => {
                self.producers.push((id, known.clone()));
                self.producers.len() - 1
            }
        };
        let entry = &mut self.producers[index].1;
        check_epoch(entry, header, origin)?;
        if header.attributes.is_control() {
            if let Some(marker) = batch.marker
                && let Some(done) =
                    end_transaction(entry, header, batch.first_offset, marker, origin)?
            {
                self.completed.push(done);
            }
            return Ok(());
        }
        if origin.is_client() {
            check_sequence(entry, known.epoch, header)?;
        }
        entry.enter_epoch(header.producer_epoch);
        entry.push_batch(RecentBatch {
            last_sequence: header.last_sequence(),
            last_offset: batch.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        });
        entry.last_timestamp = header.max_timestamp;
        match (entry.txn_first, header.attributes.is_transactional()) {
            (Some(_), false) if origin != AppendOrigin::Replication => {
                return Err(ProducerError::NotTransactional { producer_id: id });
            }
            (None, true) => {
                entry.txn_first = Some(batch.first_offset);
                self.started.push((batch.first_offset, id));
            }
            _ => {}
        }
        Ok(())
    }
}

fn check_epoch(
    entry: &ProducerEntry,
    header: &BatchHeader,
    origin: AppendOrigin,
) -> Result<(), ProducerError> {
    let (epoch, current) = (header.producer_epoch, entry.epoch);
    let is_old = match origin {
        AppendOrigin::Replication => false,
        // A retried marker has the current epoch, but finds no open transaction.
        AppendOrigin::BumpedEpochMarker if entry.txn_first.is_some() => epoch <= current,
        _ => epoch < current,
    };
    if is_old {
        return Err(ProducerError::InvalidEpoch {
            producer_id: header.producer_id,
            epoch,
            current,
        });
    }
    Ok(())
}

fn check_sequence(
    entry: &ProducerEntry,
    known_epoch: ProducerEpoch,
    header: &BatchHeader,
) -> Result<(), ProducerError> {
    let first = header.base_sequence;
    let reject = |expected_after| {
        Err(ProducerError::OutOfOrderSequence {
            producer_id: header.producer_id,
            sequence: first,
            expected_after,
        })
    };
    if header.producer_epoch != entry.epoch {
        // A new epoch begins at 0, unless nothing is known of this producer: its records may have
        // been deleted (KIP-360).
        return if first == 0 || entry.epoch == ProducerEpoch::NONE {
            Ok(())
        } else {
            reject(NO_SEQUENCE)
        };
    }
    let last = entry.last_sequence();
    let follows = i64::from(first) == i64::from(last) + 1 || (first == 0 && last == i32::MAX);
    if follows || known_epoch == ProducerEpoch::NONE { Ok(()) } else { reject(last) }
}

fn end_transaction(
    entry: &mut ProducerEntry,
    header: &BatchHeader,
    offset: Offset,
    marker: EndMarker,
    origin: AppendOrigin,
) -> Result<Option<CompletedTxn>, ProducerError> {
    if entry.coordinator_epoch > marker.coordinator_epoch && origin != AppendOrigin::Replication {
        return Err(ProducerError::CoordinatorFenced {
            producer_id: header.producer_id,
            epoch: marker.coordinator_epoch,
            current: entry.coordinator_epoch,
        });
    }
    let completed = entry.txn_first.take().map(|first_offset| CompletedTxn {
        producer_id: header.producer_id,
        first_offset,
        last_offset: offset,
        outcome: marker.outcome,
    });
    entry.enter_epoch(header.producer_epoch);
    entry.coordinator_epoch = marker.coordinator_epoch;
    entry.last_timestamp = marker.timestamp;
    Ok(completed)
}
