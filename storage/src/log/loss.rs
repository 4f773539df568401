//! Gives up a damaged range that has no intact copy, once an operator has accepted the loss.
//!
//! Empty batches take the range's offsets, as after compaction, so none is used again. A transaction whose
//! marker may have been in the range gets a new one, as does one that is open where a log has lost its end.
//!
//! Invariant: no aborted record becomes committed. A transaction whose outcome is unknown is aborted.

use std::io::{self, IoSlice};
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Now, Offset, ProducerId};
use ottla_protocol::records::{BatchIter, HEADER, OpenTransaction, end_transactions};

use super::append::parse_end_marker;
use super::snapshot_transfer::empty_batch;
use super::{DamagedRange, PartitionLog};
use crate::error::{AppendError, LogError};
use crate::file_name::{FileKind, FileStage, SegmentFileName};
use crate::fs::{File, OpenMode};
use crate::index::AbortedTxn;
use crate::index::entries::IndexEntry as _;
use crate::producer_state::snapshot::Expiry;
use crate::producer_state::{ProducerState, StagedBatch, TxnOutcome};
use crate::segment::Segment;
use crate::settings::MirrorRole;

const COPY_BYTES: u64 = 1 << 20;

/// A transaction that was open where a damaged range begins, so it may have records in the range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AffectedTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    /// Its outcome is unknown, so accepting the loss aborts its records before the range.
    pub loses_outcome: bool,
    /// Set if it needs a new marker.
    to_end: Option<OpenTransaction>,
}

impl PartitionLog {
    /// The transactions that [`Self::abort_open_transactions`] would abort. An active mirror has none,
    /// because it copies the lost markers from its source again.
    #[must_use]
    pub fn abortable_transactions(&self) -> Vec<OpenTransaction> {
        match self.settings.mirror {
            MirrorRole::Active => Vec::new(),
            _ => self.producers.open_transactions(),
        }
    }

    /// For a log that has lost its end: appends an abort marker in `epoch` for each open transaction.
    ///
    /// # Errors
    /// The log cannot be written. Some of the markers may have been appended.
    pub fn abort_open_transactions(
        &mut self,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<(), AppendError> {
        let open = self.abortable_transactions();
        let markers = end_transactions(&open, self.log_end, |_| epoch, now.wall)
            .map_err(|error| LogError::io("append to", &self.dir.root)(io::Error::other(error)))?;
        // One at a time, because an index entry needs the last stable offset right after its marker.
        markers.iter().try_for_each(|marker| self.append_as_follower(marker, now).map(drop))
    }

    /// # Errors
    /// The disk fails, or the batches before the range are damaged too.
    pub fn affected_transactions(
        &self,
        range: &DamagedRange,
    ) -> Result<Vec<AffectedTransaction>, LogError> {
        let Range { start, end } = range.lost_offsets();
        if start >= end {
            return Ok(Vec::new());
        }
        let next = self
            .segments
            .iter()
            .chain(&self.detached)
            .map(Segment::base)
            .filter(|base| *base >= end)
            .min();
        let snapshot =
            next.map(|next| self.read_snapshot(next, Expiry::Never)).transpose()?.flatten();
        let at_segment_end = snapshot
            .as_ref()
            .or_else(|| (next.is_none() && self.is_writable()).then_some(&self.producers));
        let (aborted, may_have_markers) =
            (self.aborted_in_segment(range), !self.is_one_data_batch(range));
        let before = self.producers_before_loss(range)?;
        let open = before.open_transactions().into_iter().map(|txn| {
            let OpenTransaction { producer_id, first_offset, .. } = txn;
            let is_open = |state: &ProducerState| {
                state.iter().any(|(id, later)| {
                    id == producer_id && later.txn_first.is_some_and(|first| first <= first_offset)
                })
            };
            let was_aborted = aborted.as_ref().map(|all| {
                all.iter().any(|txn| {
                    txn.producer_id == producer_id
                        && txn.first_offset <= first_offset
                        && txn.last_offset >= start
                })
            });
            let was_committed = was_aborted == Some(false);
            let outcome = if was_committed { TxnOutcome::Committed } else { TxnOutcome::Aborted };
            let needs_marker = may_have_markers
                && !at_segment_end.is_some_and(is_open)
                && range.next_markers.get(&producer_id) != Some(&outcome);
            AffectedTransaction {
                producer_id,
                first_offset,
                loses_outcome: needs_marker && was_aborted.is_none(),
                to_end: needs_marker.then_some(OpenTransaction { was_committed, ..txn }),
            }
        });
        Ok(open.collect())
    }

    fn producers_before_loss(&self, range: &DamagedRange) -> Result<ProducerState, LogError> {
        let mut state = self.producers_below(range.offsets().start)?;
        for batch in BatchIter::new(range.salvaged()).map_while(Result::ok) {
            let header = batch.header();
            if header.has_producer_id() {
                let marker = parse_end_marker(header, &batch.bytes()[HEADER..]);
                let _completed =
                    state.replay(StagedBatch { header, first_offset: header.base_offset, marker });
            }
        }
        Ok(state)
    }

    /// The transaction index of the range's segment, if it is known to be intact.
    fn aborted_in_segment(&self, range: &DamagedRange) -> Option<Vec<AbortedTxn>> {
        let (base, index) = (range.expected.base, self.segment_index(range.expected.base));
        // Later appends may have aborted more transactions.
        let has_grown = self.is_writable() && base == self.active_base();
        if let Some((_, aborted)) =
            self.aborted_before_loss.as_deref().filter(|(of, _)| *of == base && !has_grown)
        {
            return Some(aborted.clone());
        }
        if self.is_writable() && self.segments[index].base() == base {
            return self.aborted_entries(index, base).ok();
        }
        // The log ends at the damage, so only the files know what follows.
        let seal = *self.seals.read(&self.dir).ok()?.by_base.get(&base)?;
        let path = self.dir.path(SegmentFileName::live(base, FileKind::TransactionIndex));
        let bytes = self.dir.read_small(&path, u64::MAX).ok()?.unwrap_or_default();
        let is_closed =
            self.segments.iter().chain(&self.detached).any(|segment| segment.base() > base);
        (is_closed
            && seal.next_offset >= range.offsets().end
            && crc32c::crc32c(&bytes) == seal.transaction_index.crc)
            .then(|| {
                bytes
                    .as_chunks::<{ AbortedTxn::WIDTH }>()
                    .0
                    .iter()
                    .map(|raw| AbortedTxn::decode(raw))
                    .collect()
            })
    }

    /// Whether a header at the range's start has exactly its size and offsets, and is no marker's.
    fn is_one_data_batch(&self, range: &DamagedRange) -> bool {
        self.header_at(&range.damage.file, range.from.position).is_some_and(|header| {
            range.from.position + header.size() as u64 == range.expected.end.position
                && (header.base_offset..header.next_offset()) == range.offsets()
                && !header.attributes.is_control()
                && header.size() != super::lookup::MARKER_BYTES
        })
    }

    /// The batches that stand for the records of `range`: the salvaged ones, then markers and empty ones.
    ///
    /// # Errors
    /// As [`Self::affected_transactions`], or the range has too few offsets for the markers.
    pub fn batches_for_loss(&self, range: &DamagedRange, now: Now) -> Result<Bytes, LogError> {
        let invalid = |text: String| {
            LogError::io("accept the loss in", &range.damage.file)(io::Error::new(
                io::ErrorKind::InvalidData,
                text,
            ))
        };
        let (Range { start: mut next, end }, epochs) =
            (range.lost_offsets(), &range.expected.epochs);
        let first = epochs.entries().first().map_or(LeaderEpoch::ZERO, |entry| entry.epoch);
        let epoch_at = |offset| epochs.epoch_at(offset).unwrap_or(first);
        let affected = self.affected_transactions(range)?;
        let open: Vec<_> = affected.iter().filter_map(|txn| txn.to_end).collect();
        let markers = end_transactions(&open, next, epoch_at, now.wall)
            .map_err(|error| invalid(error.to_string()))?;
        let mut out = range.salvaged().to_vec();
        for marker in markers {
            if next >= end {
                return Err(invalid(
                    "it is unknown which transactions ended in the range".to_owned(),
                ));
            }
            out.extend(marker);
            next = next.next();
        }
        while next < end {
            let later = epochs.entries().iter().find(|entry| entry.start > next);
            let to = later.map_or(end, |entry| entry.start.min(end));
            let epoch = Some(epoch_at(next));
            out.extend(empty_batch(next, to, epoch).map_err(|error| invalid(error.to_string()))?);
            next = to;
        }
        Ok(out.into())
    }

    /// Rewrites the range's segment with `batches` in its place, and returns the log that replaces this one.
    /// The damaged bytes are kept in an `.aside` file.
    ///
    /// # Errors
    /// The disk fails or is full, or the segment has changed.
    pub fn replace_range(
        &mut self,
        range: &DamagedRange,
        batches: &[u8],
        now: Now,
    ) -> Result<Self, LogError> {
        let name = SegmentFileName::live(range.expected.base, FileKind::Log);
        let (path, staged) =
            (self.dir.path(name), self.dir.path(name.with_stage(FileStage::Cleaned)));
        let failed = || LogError::io("rewrite", &path);
        if !self.has_range(range) {
            return Err(failed()(io::Error::new(
                io::ErrorKind::InvalidData,
                "the segment has changed",
            )));
        }
        self.flush_now()?;
        let aborted = self.aborted_in_segment(range).map(|all| Box::new((name.base, all)));
        let aside = self.unused_aside_path(range.from.offset)?;
        let write = || {
            let old = match self.dir.fs.open(&path, OpenMode::Read) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                opened => Some(opened?),
            };
            let (from, to) = (range.from.position, range.expected.end.position);
            let new = self.dir.write_small(&staged, &[])?;
            new.write_all_at(&[IoSlice::new(batches)], from)?;
            if let Some(old) = old {
                let kept = self.dir.write_small(&aside, &[])?;
                copy(&*old, from..to, &*kept, 0)?;
                kept.sync_data()?;
                copy(&*old, 0..from, &*new, 0)?;
                copy(&*old, to..u64::MAX, &*new, from + batches.len() as u64)?;
            }
            new.sync_data()
        };
        write().inspect_err(|_| drop(self.dir.remove(&staged))).map_err(failed())?;
        let reopened = self.install_rewritten(name).map_err(failed()).and_then(|()| {
            match self.reopen_repaired(now)? {
                Some(log) => Ok(log),
                None => self.reopen(now),
            }
        });
        let mut log = reopened.inspect_err(|error| {
            self.abort_change(!error.is_disk_fault(), error.offline_cause("cannot give up a range"))
        })?;
        log.aborted_before_loss =
            aborted.filter(|_| log.segment_check.damaged.contains(&name.base));
        Ok(log)
    }

    /// The seal and the indexes go first, because they describe the old file.
    fn install_rewritten(&mut self, name: SegmentFileName) -> io::Result<()> {
        self.seals.append(&self.dir, &crate::seal::encode_unsealed(name.base))?.sync_data()?;
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex] {
            self.dir.remove(&self.dir.path(SegmentFileName { kind, ..name }))?;
        }
        self.dir.fs.sync_dir(&self.dir.root)?;
        self.dir
            .fs
            .rename(&self.dir.path(name.with_stage(FileStage::Cleaned)), &self.dir.path(name))?;
        self.segments.iter_mut().for_each(|segment| segment.close_handles(&self.dir));
        self.dir.fs.sync_dir(&self.dir.root)
    }
}

/// Copies as much of `range` as `source` has.
pub(super) fn copy(
    source: &dyn File,
    range: Range<u64>,
    target: &dyn File,
    position: u64,
) -> io::Result<()> {
    let end = range.end.min(source.len()?);
    for at in (range.start..end).step_by(COPY_BYTES as usize) {
        let bytes = source.read_bytes_at(at, COPY_BYTES.min(end - at) as usize)?;
        target.write_all_at(&[IoSlice::new(&bytes)], position + at - range.start)?;
    }
    Ok(())
}
