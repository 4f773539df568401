//! Rebuilds a segment's offset and time indexes from its batch headers, in steps.
//!
//! A rebuild starts after the sealed part of the segment if the indexes still have that part's entries.
//!
//! Invariant: appends between two steps are indexed too, because the scan ends at the current size.

use ottla_protocol::model::Timestamp;

use super::indexes::{Indexes, LookupRebuild, Trust};
use super::scan::{Frame, Gaps};
use super::{BatchBoundary, Segment};
use crate::error::LogError;
use crate::handles::PartitionDir;
use crate::index::offset::relative;
use crate::index::{IndexSpacing, TimeEntry};
use crate::lock_budget;
use crate::seal::{MaxTimestamp, Seal};

/// Bytes between two entries of a rebuilt index: Kafka's default for `index.interval.bytes`.
const INTERVAL: u64 = 4096;
/// Further rebuilds take no steps. If the files never read back, each step would start another.
const STEPWISE_REBUILDS_MAX: u8 = 8;
/// However small its segment is, a rebuild opens, truncates and writes two files.
const FIXED_COST: u64 = 8 * lock_budget::CALL_COST;

impl Segment {
    /// On success the indexes are trusted. After damage they have the batches before it.
    pub(super) fn rebuild(
        &self,
        indexes: &mut Indexes,
        dir: &PartitionDir,
    ) -> Result<(), LogError> {
        if let Some(at) = indexes.rebuild.failed_at {
            self.next_frame(
                &mut self.scan(dir, at.position)?.expecting(at.offset, Gaps::Allowed),
                dir,
            )?;
            indexes.rebuild.failed_at = None;
        }
        loop {
            let is_new = indexes.rebuild.unfinished.is_none();
            let mut rebuild = match indexes.rebuild.unfinished.take() {
                Some(unfinished) => unfinished,
                None => self.begin_rebuild(indexes, dir),
            };
            let mut scan = || {
                if is_new {
                    lock_budget::spend(FIXED_COST)?;
                }
                self.index_rest(&mut rebuild, dir)
            };
            let scanned = match indexes.rebuild.count > STEPWISE_REBUILDS_MAX {
                true => lock_budget::unbounded(scan),
                false => scan(),
            };
            if !matches!(scanned, Ok(()) | Err(LogError::Damaged(_))) {
                indexes.rebuild.unfinished = Some(rebuild);
                return scanned;
            }
            self.add_time_entry(&mut rebuild);
            indexes.install(dir, &rebuild).map_err(self.io_error("rebuild the indexes of", dir))?;
            if scanned.is_err() {
                // The remaining timestamps are unknown, so retention must not treat the segment as expired.
                (indexes.max_timestamp, indexes.rebuild.failed_at) = (None, Some(rebuild.at));
                return scanned;
            }
            indexes.check_lookup(dir)?;
            if indexes.trust == Trust::Trusted {
                return Ok(());
            }
        }
    }

    fn begin_rebuild(&self, indexes: &mut Indexes, dir: &PartitionDir) -> Box<LookupRebuild> {
        let sealed = self.sealed_part(indexes, dir);
        let at = sealed
            .map_or_else(|| BatchBoundary { position: 0, offset: self.base }, |seal| end_of(&seal));
        if sealed.is_none() {
            tracing::info!(file = %self.log_path(dir).display(), "rebuilding indexes");
        }
        indexes.distrust_lookup();
        indexes.rebuild.count = indexes.rebuild.count.saturating_add(1);
        Box::new(LookupRebuild {
            sealed,
            at,
            spacing: IndexSpacing::default(),
            max_timestamp: sealed.map_or(MaxTimestamp::NONE, |seal| seal.max_timestamp),
            offsets: Vec::new(),
            times: Vec::new(),
        })
    }

    /// The seal of the segment's first part, if the rest continues it without a gap.
    pub(crate) fn sealed_part(&self, indexes: &Indexes, dir: &PartitionDir) -> Option<Seal> {
        indexes.sealed.filter(|seal| {
            let scan = self.scan(dir, seal.log_bytes);
            scan.is_ok_and(|scan| {
                scan.expecting(seal.next_offset, Gaps::Rejected).advance().is_ok()
            })
        })
    }

    fn index_rest(&self, rebuild: &mut LookupRebuild, dir: &PartitionDir) -> Result<(), LogError> {
        let mut scan =
            self.scan(dir, rebuild.at.position)?.expecting(rebuild.at.offset, Gaps::Allowed);
        while let Some(frame @ Frame { position, header }) = self.next_frame(&mut scan, dir)? {
            lock_budget::spend(frame.scan_cost())?;
            let header = self.gap_offsets.corrected(self.base, position, header);
            rebuild.max_timestamp.include(&header);
            for entry in rebuild.spacing.entries(self.base, position, &header, INTERVAL) {
                rebuild.offsets.push(entry);
                self.add_time_entry(rebuild);
            }
            rebuild.at = BatchBoundary { position: frame.end(), offset: scan.expected() };
        }
        Ok(())
    }

    /// Adds the largest timestamp so far, if it is new.
    fn add_time_entry(&self, rebuild: &mut LookupRebuild) {
        let sealed = rebuild.sealed.map_or(Timestamp::NONE, |seal| seal.max_timestamp.timestamp);
        let MaxTimestamp { timestamp, offset } = rebuild.max_timestamp;
        if timestamp > rebuild.times.last().map_or(sealed, |entry| entry.timestamp) {
            let entry = |relative_offset| TimeEntry { timestamp, relative_offset };
            rebuild.times.extend(relative(self.base, offset).map(entry));
        }
    }
}

const fn end_of(seal: &Seal) -> BatchBoundary {
    BatchBoundary { position: seal.log_bytes, offset: seal.next_offset }
}
