//! Determines whether a transactional record is committed, aborted or still open, from the marker that
//! follows it.
//!
//! The caller decides how to handle the record.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_storage::file_name::FileKind;
use ottla_storage::fs::FileSystem;
use ottla_storage::producer_state::snapshot::{self, Expiry};

use super::decode::{Control, for_each_record, to_owned_record};
use super::paths::read_small_file;
use super::{OfflineError, PartitionFiles, ScanItem, SegmentScanner};

/// The outcome of a record's transaction, which decides whether a `read_committed` consumer sees the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnOutcome {
    /// The record was committed, or is not transactional.
    Committed,
    Aborted,
    /// The record's transaction has no marker on this disk.
    Open,
}

/// The commit and abort markers of one partition.
#[derive(Debug, Default)]
pub(crate) struct TxnMarkers {
    /// Each producer's markers in order, as (offset, whether it is an abort).
    markers: BTreeMap<ProducerId, Vec<(Offset, bool)>>,
    /// The offset of the latest valid producer snapshot. Up to here, the snapshot shows which transactions
    /// are open. A missing marker does not, because compaction eventually removes markers.
    snapshot_offset: Offset,
    open_at_snapshot: BTreeMap<ProducerId, Offset>,
}

impl TxnMarkers {
    /// Reads the markers in a partition directory. Corrupt snapshots and batches are ignored.
    pub(crate) fn read(fs: &dyn FileSystem, dir: &Path) -> Result<Self, OfflineError> {
        let files = PartitionFiles::list(fs, dir)?;
        let mut txns = Self::default();
        let snapshots = files.segments.iter().rev();
        for (base, _) in
            snapshots.filter(|(_, kinds)| kinds.contains_key(&FileKind::ProducerSnapshot))
        {
            let bytes = read_small_file(fs, &files.path(*base, FileKind::ProducerSnapshot))?;
            let Ok(state) = snapshot::decode(&bytes, *base, Expiry::Never) else { continue };
            let open = state.iter().filter_map(|(id, entry)| Some((id, entry.txn_first?)));
            (txns.snapshot_offset, txns.open_at_snapshot) = (*base, open.collect());
            break;
        }
        for (base, _) in files.logs() {
            let path = files.path(base, FileKind::Log);
            for scanned in SegmentScanner::open(fs, &path)? {
                let ScanItem::Batch(batch) = scanned else { continue };
                if !batch.header.attributes.is_control() {
                    continue;
                }
                for_each_record(&path, &batch, |record| {
                    let aborted = match to_owned_record(&batch.header, record).control {
                        Some(Control::Abort(_)) => true,
                        Some(Control::Commit(_)) => false,
                        _ => return Ok(()),
                    };
                    let markers = txns.markers.entry(batch.header.producer_id).or_default();
                    markers.push((record.offset, aborted));
                    Ok(())
                })?;
            }
        }
        Ok(txns)
    }

    /// The outcome of the transactional record that `producer` wrote at `offset`.
    pub(crate) fn outcome(&self, producer: ProducerId, offset: Offset) -> TxnOutcome {
        let markers = self.markers.get(&producer).map(Vec::as_slice).unwrap_or_default();
        match markers.get(markers.partition_point(|(at, _)| *at < offset)) {
            Some((_, true)) => TxnOutcome::Aborted,
            Some((_, false)) => TxnOutcome::Committed,
            None if offset >= self.snapshot_offset => TxnOutcome::Open,
            None if self.open_at_snapshot.get(&producer).is_some_and(|first| *first <= offset) => {
                TxnOutcome::Open
            }
            None => TxnOutcome::Committed,
        }
    }
}
