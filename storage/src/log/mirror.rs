//! The rules for the log of a mirror topic: who may append, and where offsets may be missing.
//!
//! Invariant: the gap limit is durable before a batch that follows a gap is written. So a gap above the limit
//! is corruption, as in any other log.

use std::io::IoSlice;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::BatchHeader;

use super::append::is_disk_full;
use super::{LeaderBatch, PartitionLog};
use crate::disk_fault::OfflineCause;
use crate::error::{AppendError, LogError};
use crate::file_name::GAP_OFFSETS;
use crate::fs::OpenMode;
use crate::seal::CompactedBounds;
use crate::segment::gap_offsets::{ENTRY_BYTES, GapOffsets};
use crate::settings::MirrorRole;

const GAP_OFFSETS_BYTES_MAX: u64 = 4 << 20;

impl PartitionLog {
    /// No batch that starts above this offset follows a gap.
    #[must_use]
    pub fn gap_limit(&self) -> Offset {
        if self.settings.mirror == MirrorRole::Never {
            return Offset::ZERO;
        }
        self.seals.compacted.within
    }

    /// Raises the gap limit for batches that will be appended next, with one sync for all of them.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn prepare_gaps(&mut self, batches: &[LeaderBatch]) -> Result<(), AppendError> {
        self.check_writable()?;
        let (mut end, mut limit) = (self.log_end, None);
        for LeaderBatch { header, .. } in batches {
            if header.base_offset > end && self.settings.mirror.covers(header.base_offset) {
                limit = Some(header.base_offset);
            }
            end = header.next_offset();
        }
        if limit.is_some() && self.seals.is_bloated(self.segments.len()) {
            self.drop_old_seals();
        }
        match limit.map(|limit| self.raise_gap_limit(limit)) {
            Some(Err(LogError::Io { source, .. })) if is_disk_full(&source) => {
                Err(AppendError::DiskFull(source))
            }
            raised => Ok(raised.unwrap_or(Ok(()))?),
        }
    }

    fn raise_gap_limit(&mut self, limit: Offset) -> Result<(), LogError> {
        if limit <= self.seals.synced_gap_limit {
            return Ok(());
        }
        let bounds = CompactedBounds { within: limit, ..CompactedBounds::default() };
        let file = self.seals.write_bounds(&self.dir, bounds);
        let file = file.map_err(LogError::io("write the seals of", &self.dir.root))?;
        if let Err(error) = file.sync_data() {
            // A later sync could succeed without these bytes.
            self.abort_change(
                is_disk_full(&error),
                OfflineCause::of("cannot sync the gap limit", &error),
            );
            return Err(LogError::io("sync the seals of", &self.dir.root)(error));
        }
        // An earlier process may have created the file.
        if self.seals.synced_gap_limit == Offset::ZERO {
            self.sync_dir()?;
        }
        self.seals.synced_gap_limit = limit;
        Ok(())
    }

    /// Records both sides of the gap before `next`. The flush of that batch makes the record durable.
    pub(super) fn index_gap(&mut self, next: &BatchHeader) -> Result<(), LogError> {
        let (dir, end) = (self.dir.clone(), self.log_end);
        self.active_mut().prepare_gap(&dir, end)?;
        if self.settings.mirror == MirrorRole::Never {
            return Ok(());
        }
        let is_first = self.active_mut().gap_offsets.is_empty();
        if is_first {
            self.segments
                .iter_mut()
                .for_each(|segment| segment.gap_offsets = GapOffsets::default());
            self.durability.add_dir(dir.root.to_path_buf());
        }
        let (entries, path) =
            (self.active_mut().add_gap_offsets(&dir, end, next)?, dir.root.join(GAP_OFFSETS));
        let mut write = || {
            let file = self.durability.gap_file(|| dir.fs.open(&path, OpenMode::Create))?;
            if is_first {
                file.set_len(0)?;
            }
            file.write_all_at(
                &[IoSlice::new(&entries)],
                file.len()?.next_multiple_of(ENTRY_BYTES as u64),
            )
        };
        write().map_err(LogError::io("write", &path))
    }

    /// A closed segment with a seal may have been compacted since, and its index is verified instead.
    fn load_gap_offsets(&mut self) {
        let Ok(Some(file)) =
            self.dir.read_small(&self.dir.root.join(GAP_OFFSETS), GAP_OFFSETS_BYTES_MAX)
        else {
            return;
        };
        for (age, segment) in self.segments.iter_mut().rev().take(2).enumerate() {
            if age == 0 || segment.seal().is_none() {
                segment.gap_offsets = GapOffsets::parse(segment.base(), &file);
            }
        }
    }

    /// Runs recovery. If the gap limit was lost with the seal file, the log's end becomes the new one.
    pub(super) fn recover_with_gaps(
        &mut self,
        recover: impl FnOnce(&mut Self) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        const NO_LIMIT: Offset = Offset(i64::MAX);
        if self.settings.mirror != MirrorRole::Never {
            self.load_gap_offsets();
        }
        // A truncation lowers the limit before it removes the batches above it.
        let is_lost = self.seals.was_invalid || self.truncated_at().is_some();
        if is_lost && self.settings.mirror != MirrorRole::Never && self.size_bytes() > 0 {
            self.raise_gap_limit(NO_LIMIT)?;
        }
        recover(self)?;
        // A damaged log continues beyond its end once it is repaired.
        if self.seals.compacted.within == NO_LIMIT && self.is_writable() {
            (self.seals.compacted.within, self.seals.synced_gap_limit) =
                (self.log_end, Offset::ZERO);
            self.raise_gap_limit(self.log_end)?;
        }
        Ok(())
    }

    /// Checks a mirror's batch, which was fetched to follow `expected`.
    pub(super) fn check_mirrored(
        &self,
        header: &BatchHeader,
        expected: Offset,
    ) -> Result<(), AppendError> {
        // A new segment would start at the log end, and its offsets are relative.
        let fits_segment = i32::try_from(header.last_offset().since(self.log_end)).is_ok();
        let continues = expected == self.log_end && header.base_offset >= expected;
        if self.settings.mirror == MirrorRole::Active && continues && fits_segment {
            return Ok(());
        }
        Err(AppendError::OffsetMismatch { first: expected, end: self.log_end })
    }

    /// Whether a failover may have lost this producer's latest batches.
    pub(super) fn may_skip_sequences(&self, id: ProducerId) -> bool {
        let MirrorRole::Ended { at, is_failover: true } = self.settings.mirror else {
            return false;
        };
        let last = self.producers.get(id).and_then(|entry| entry.last_batch());
        last.is_some_and(|batch| batch.last_offset < at)
    }
}
