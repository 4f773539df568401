//! Log recovery: finds the log end offset, distinguishes a torn tail from damage, and rebuilds leader
//! epochs.
//!
//! Recovery scans the data past the recovery point. By default it never truncates data that may have been
//! acknowledged, only a tail past the recovery point with no valid batch after it.
//!
//! # Handling an invalid batch
//!
//! ```text
//!   below the recovery point                        damage
//!   past it, unreadable or written whole            damage
//!   past it, a valid batch follows                  damage; or, if the context allows, truncate
//!                                                   and save the removed bytes in a file
//!   past it, a complete batch with a wrong offset   the same: a torn write cannot cause this
//!   past it, nothing follows                        torn and never acknowledged: truncate
//! ```

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_protocol::records::HEADER;

use super::open_context::{OpenContext, Shutdown, UnsyncedDamage};
use super::{LogHealth, PartitionLog};
use crate::error::{Damage, DamageFault, LogError};
use crate::file_name::{FileKind, SegmentFileName, aside_file_name};
use crate::fs::OpenMode;
use crate::leader_epoch::LeaderEpochCache;
use crate::seal::{Seal, Seals};
use crate::segment::scan::{BatchScan, Frame, FrameFault, Gaps, ScanError, find_frame, verify_crc};
use crate::segment::{Segment, old_format, torn_write};
use crate::settings::MirrorRole;

/// A tail that recovery truncated, because a crash left it partly written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TornTail {
    pub file: PathBuf,
    pub position: u64,
    pub bytes: u64,
    /// The new log end offset.
    pub end: Offset,
    pub fault: DamageFault,
}

impl TornTail {
    /// Whether the file only ends within a batch, as it does if the process was killed during a write.
    #[must_use]
    pub const fn is_cut_short(&self) -> bool {
        self.bytes > 0
            && (self.bytes < HEADER as u64
                || matches!(self.fault, DamageFault::Frame(FrameFault::Cut { .. })))
    }
}

/// The findings and repairs of opening a log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryReport {
    pub segments: usize,
    /// Bytes of batches that were read and checked.
    pub scanned_bytes: u64,
    pub torn: Option<TornTail>,
    pub damage: Option<Damage>,
    /// Removed files: leftovers of deletion and compaction, and orphaned indexes.
    pub removed: Vec<String>,
    /// The files of compaction swaps that recovery finished.
    pub swapped: Vec<String>,
    /// The epoch checkpoint was missing or damaged.
    pub epochs_rebuilt: bool,
    /// The offset of the producer snapshot that was loaded.
    pub snapshot: Option<Offset>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lost {
    Yes,
    No,
}

/// The position where a scan found invalid or missing data.
#[derive(Debug)]
struct ScanFailure {
    index: usize,
    position: u64,
    expected: Offset,
    fault: DamageFault,
}

/// What is known of the batches below the recovery point. A scan would otherwise believe the fields that
/// their CRC does not cover.
struct DurablePrefix<'a> {
    end: Offset,
    epochs: &'a LeaderEpochCache,
    compacted: Offset,
    /// A mirror's log has no gap above `compacted`.
    is_mirrored: bool,
}

impl DurablePrefix<'_> {
    fn check(&self, frame: &Frame, expected: Offset) -> Result<(), ScanError> {
        let (header, position) = (&frame.header, frame.position);
        let (base, is_durable) = (header.base_offset, header.next_offset() <= self.end);
        let fault = match self.epochs.epoch_at(header.last_offset()) {
            Some(epoch) if is_durable && epoch != header.leader_epoch => {
                FrameFault::Epoch { found: header.leader_epoch, expected: epoch }
            }
            // A batch ends at the recovery point, unless compaction has removed it since.
            _ if !is_durable
                && base > expected
                && (self.compacted..self.end).contains(&expected) =>
            {
                FrameFault::OffsetOrder { base, expected }
            }
            _ if self.is_mirrored && base > expected.max(self.compacted) => {
                FrameFault::OffsetOrder { base, expected }
            }
            _ => return Ok(()),
        };
        Err(ScanError::Fault { position, fault })
    }
}

impl PartitionLog {
    /// Sets the log end offset, after verifying the data that is not known to be durable.
    pub(super) fn find_end(
        &mut self,
        ctx: &OpenContext,
        seals: &Seals,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        // Until the end is known, only the segment files bound a scan.
        self.log_end = Offset(i64::MAX);
        let last = self.segments.len() - 1;
        let from = match ctx.shutdown {
            Shutdown::Clean => last,
            Shutdown::Unclean => self.segment_index(ctx.recovery_point),
        };
        let closed = match ctx.shutdown {
            Shutdown::Clean => last + 1,
            Shutdown::Unclean => from,
        };
        let from_base = self.segments[from].base();
        let mut bad = self.check_sealed(closed, seals)?;
        let scan_from = bad.is_none().then(|| match ctx.shutdown {
            Shutdown::Clean => self.scan_to_end(last),
            Shutdown::Unclean => self.scan_from(from, (ctx, seals), report),
        });
        let mut end = Offset::ZERO;
        match scan_from.transpose()? {
            Some(Ok(found)) => end = found,
            Some(Err(failure)) => bad = Some(failure),
            None => {}
        }
        let synced = ctx.recovery_point;
        if bad.is_none() && end < synced {
            let position = self.segments[last].size();
            let fault = DamageFault::EndsEarly { synced, found: end };
            bad = Some(ScanFailure { index: last, position, expected: end, fault });
        }
        match bad {
            None => self.log_end = end,
            Some(bad) => self.truncate_or_report(bad, ctx, report)?,
        }
        if ctx.shutdown == Shutdown::Unclean {
            self.invalidate_stale_seals(seals, from_base)?;
            // A power failure may keep an index entry but lose its marker. The entry must not apply to later
            // appends.
            if let (LogHealth::Healthy, Some(last)) = (&self.health, self.segments.last_mut()) {
                let fail = last.io_error("truncate the transaction index of", &self.dir);
                last.truncate_txn_index(&self.dir, self.log_end).map_err(fail)?;
            }
        }
        self.durability.reset(match ctx.shutdown {
            Shutdown::Clean => self.log_end,
            Shutdown::Unclean => ctx.recovery_point.min(self.log_end),
        });
        Ok(())
    }

    /// Invalidates seals past the recovery point that do not match their segment. A seal can reach the disk
    /// before its segment, and would later make a rewritten segment look damaged. The seals of a damaged
    /// log's segments are kept.
    fn invalidate_stale_seals(&mut self, seals: &Seals, from: Offset) -> Result<(), LogError> {
        let healthy = self.health == LogHealth::Healthy;
        let all = self.segments.iter().chain(&self.detached);
        let segments: BTreeMap<Offset, &Segment> =
            all.map(|segment| (segment.base(), segment)).collect();
        let is_stale = |base: &Offset, seal: &Seal| {
            segments.get(base).is_none_or(|segment| {
                healthy
                    && segment.size() != seal.log_bytes
                    && segment.indexes().sealed != Some(*seal)
            })
        };
        let stale: Vec<Offset> = seals
            .by_base
            .range(from..)
            .filter(|(base, seal)| is_stale(base, seal))
            .map(|(base, _)| *base)
            .collect();
        if stale.is_empty() {
            return Ok(());
        }
        let dir = self.dir.root.to_path_buf();
        self.seals
            .invalidate(&self.dir, &stale)
            .map_err(LogError::io("invalidate the seals of", &dir))
    }

    /// Removes bytes that follow the last batch of a closed segment.
    pub(super) fn remove_trailing_bytes(&mut self, seals: &Seals) -> Result<(), LogError> {
        for index in 0..self.segments.len() - 1 {
            let (segment, next) = (&self.segments[index], self.segments[index + 1].base());
            let is_shorter =
                |seal: &&Seal| seal.next_offset == next && seal.log_bytes < segment.size();
            let Some(seal) = seals.by_base.get(&segment.base()).filter(is_shorter) else {
                continue;
            };
            if self
                .scan_tail(index)?
                .is_err_and(|bad| (bad.position, bad.expected) == (seal.log_bytes, next))
            {
                tracing::warn!(file = %segment.log_path(&self.dir).display(),
                    "removing bytes after the segment's last batch");
                segment
                    .file(&self.dir)
                    .and_then(|file| file.set_len(seal.log_bytes))
                    .map_err(segment.io_error("truncate", &self.dir))?;
                self.segments[index].end_at_damage(seal.log_bytes);
            }
        }
        Ok(())
    }

    /// Compares the lengths of the first `to` segments with their seals.
    fn check_sealed(&self, to: usize, seals: &Seals) -> Result<Option<ScanFailure>, LogError> {
        for (index, segment) in self.segments[..to].iter().enumerate() {
            let Some(seal) = seals.by_base.get(&segment.base()) else { continue };
            let next = self.segments.get(index + 1).map_or(seal.next_offset, Segment::base);
            let fault = if segment.size() < seal.log_bytes {
                DamageFault::Shortened { sealed: seal.log_bytes, found: segment.size() }
            } else if segment.size() == seal.log_bytes
                && self.gaps_in(segment) == Gaps::Rejected
                && seal.next_offset < next
                && !self.allows_gap_before(next)
            {
                DamageFault::EndsEarly { synced: next, found: seal.next_offset }
            } else {
                continue;
            };
            let expected = self.find_segment_end(index)?;
            let position = segment.size();
            return Ok(Some(ScanFailure { index, position, expected, fault }));
        }
        Ok(None)
    }

    /// The offset after a segment's last valid batch.
    pub(super) fn find_segment_end(&self, index: usize) -> Result<Offset, LogError> {
        Ok(self.scan_to_end(index)?.unwrap_or_else(|failure| failure.expected))
    }

    /// Finds the end of a trusted segment from its seal, or by scanning from its last indexed batch.
    fn scan_to_end(&self, index: usize) -> Result<Result<Offset, ScanFailure>, LogError> {
        match self.segments[index].seal() {
            Some(seal) => Ok(Ok(seal.next_offset)),
            None => self.scan_tail(index),
        }
    }

    /// Like [`Self::find_segment_end`], but ignores the seal.
    pub(super) fn read_segment_end(&self, index: usize) -> Result<Offset, LogError> {
        Ok(self.scan_tail(index)?.unwrap_or_else(|failure| failure.expected))
    }

    fn scan_tail(&self, index: usize) -> Result<Result<Offset, ScanFailure>, LogError> {
        let segment = &self.segments[index];
        let start = segment.recovery_scan_start(&self.dir, None)?;
        let mut scan = segment.scan(&self.dir, start)?;
        loop {
            match scan.advance() {
                Ok(Some(_)) => {}
                Ok(None) => return Ok(Ok(scan.expected())),
                Err(error) => {
                    return self.scan_failure(index, scan.expected(), error).map(Err);
                }
            }
        }
    }

    fn scan_failure(
        &self,
        index: usize,
        expected: Offset,
        error: ScanError,
    ) -> Result<ScanFailure, LogError> {
        match error {
            ScanError::Io(error) => Err(self.segments[index].io_error("read", &self.dir)(error)),
            ScanError::Fault { position, fault } => {
                Ok(ScanFailure { index, position, expected, fault: fault.into() })
            }
        }
    }

    /// Whether a segment's batches may leave gaps between offsets: the topic is compacted, or was.
    pub(super) fn gaps_in(&self, segment: &Segment) -> Gaps {
        let compacted = segment.base() < self.seals.compacted.within;
        if compacted || self.settings.cleanup.compacts() { Gaps::Allowed } else { Gaps::Rejected }
    }

    /// Verifies every batch from the recovery point on. Returns the log end offset.
    fn scan_from(
        &mut self,
        from: usize,
        (ctx, seals): (&OpenContext, &Seals),
        report: &mut RecoveryReport,
    ) -> Result<Result<Offset, ScanFailure>, LogError> {
        let mut expected = self.segments[from].base();
        let saved = self.epochs.clone();
        let durable = DurablePrefix {
            end: ctx.recovery_point,
            epochs: &saved,
            compacted: self.seals.compacted.within,
            is_mirrored: self.settings.mirror != MirrorRole::Never,
        };
        for index in from..self.segments.len() {
            let segment = &self.segments[index];
            let base = segment.base();
            // A gap between segments means data lost in a power failure.
            if index > from && (expected > base || expected < base && !self.allows_gap_before(base))
            {
                let fault = DamageFault::EndsEarly { synced: base, found: expected };
                let position = self.segments[index - 1].size();
                return Ok(Err(ScanFailure { index: index - 1, position, expected, fault }));
            }
            let position = if index == from {
                segment.recovery_scan_start(&self.dir, Some(ctx.recovery_point))?
            } else {
                0
            };
            if index == from {
                self.truncate_epochs(index, position)?;
                self.adopt_partial_seal(index, position, seals, ctx.recovery_point);
            }
            match self.scan_segment(index, position, &durable, report)? {
                Ok(end) => expected = end,
                Err(failure) => return Ok(Err(failure)),
            }
        }
        // Restore an epoch that was assigned but has no batch yet.
        if let Some(last) = saved.entries().last().filter(|last| last.start == expected)
            && self.epochs.latest().is_none_or(|latest| latest < last.epoch)
        {
            self.epochs.assign(last.epoch, last.start);
        }
        Ok(Ok(expected))
    }

    /// Drops the epochs from the start of the scan on. The scan rebuilds them from the batches, because the
    /// checkpoint may predate a truncation.
    fn truncate_epochs(&mut self, index: usize, position: u64) -> Result<(), LogError> {
        let segment = &self.segments[index];
        let start = match position {
            0 => segment.base(),
            _ => segment
                .frame_at(&self.dir, position)?
                .map_or_else(|| segment.base(), |frame| frame.header.base_offset),
        };
        self.change_epochs(start, |epochs| epochs.truncate_from_end(start));
        Ok(())
    }

    /// Verifies and reindexes one segment from `position` on.
    fn scan_segment(
        &mut self,
        index: usize,
        position: u64,
        durable: &DurablePrefix<'_>,
        report: &mut RecoveryReport,
    ) -> Result<Result<Offset, ScanFailure>, LogError> {
        let gaps = self.gaps_in(&self.segments[index]);
        let interval = self.settings.index_interval_bytes;
        let dir = self.dir.clone();
        let segment = &mut self.segments[index];
        let (base, size) = (segment.base(), segment.size());
        let path = segment.log_path(&dir);
        let file = segment.file(&dir).map_err(LogError::io("open", &path))?;
        // Read from the disk: the page cache may hold clean pages whose sync failed in an earlier process.
        // Dirty pages stay cached for the next flush.
        file.drop_page_cache(position).map_err(LogError::io("read", &path))?;
        // A scan from the middle of a segment starts at the offset of the batch there.
        let start = match position {
            0 => base,
            _ => segment.frame_at(&dir, position)?.map_or(base, |f| f.header.base_offset),
        };
        // The sealed index entries stay, although their last batches are verified.
        let sealed = segment.indexes().sealed.map(|seal| (seal.log_bytes, seal.next_offset));
        let indexed = sealed.filter(|end| end.0 > position).unwrap_or((position, start));
        segment.rewind(&dir, indexed.0, indexed.1).map_err(LogError::io("index", &path))?;
        let mut scan =
            BatchScan::new(Arc::clone(&file), position..size, base).expecting(start, gaps);
        loop {
            let expected = scan.expected();
            let next = scan.advance().and_then(|frame| match frame {
                Some(frame) => durable
                    .check(&frame, expected)
                    .and_then(|()| {
                        let checked =
                            segment.gap_offsets.check(base, frame.position, &frame.header);
                        checked
                            .map_err(|fault| ScanError::Fault { position: frame.position, fault })
                    })
                    .and_then(|()| verify_crc(&*file, &frame))
                    .map(|()| Some(frame)),
                None => Ok(None),
            });
            let frame = match next {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(Ok(expected)),
                Err(error) => return self.scan_failure(index, expected, error).map(Err),
            };
            report.scanned_bytes += frame.size();
            if frame.position >= indexed.0 {
                segment.index_batch(&dir, &frame.header, interval);
            }
            let (epoch, start) = (frame.header.leader_epoch, frame.header.base_offset);
            if self.epochs.latest().is_none_or(|latest| epoch > latest)
                && self.epochs.assign(epoch, start)
            {
                self.durability.epochs_changed(start);
            }
            // The data may be only in the page cache, so the next flush must sync it.
            if frame.end() == size {
                self.durability.add_file(Arc::clone(&file));
            }
        }
    }

    /// Classifies a scan failure as damage or a torn tail, and ends the log before it.
    fn truncate_or_report(
        &mut self,
        bad: ScanFailure,
        ctx: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        let ScanFailure { index, position, expected, mut fault } = bad;
        let path = self.segments[index].log_path(&self.dir);
        self.log_end = expected;
        let file_len = self.file_len(index)?;
        let next_valid = self.next_valid_batch(index, position, file_len, expected)?;
        let old = self.old_format_at(index, position, file_len)?;
        if let Some(magic) = old {
            fault = DamageFault::OldFormat(magic);
        }
        let always_truncate = PlantedBug::TruncateOnBadChecksum.is_active();
        let was_synced = ctx.shutdown == Shutdown::Clean || expected < ctx.recovery_point;
        let whole = self.is_valid_batch_at(index, position, file_len)?;
        let ambiguous = next_valid.is_some() || whole;
        let reported = ambiguous && ctx.unsynced_damage == UnsyncedDamage::Report;
        let is_damage = was_synced
            || reported
            || old.is_some()
            || self.is_corruption(index, position..file_len, expected)?;
        if is_damage && !always_truncate {
            let damage = Damage { file: path, position, from: expected, to: next_valid, fault };
            self.mark_damaged(index, position, damage.clone());
            report.damage = Some(damage);
            return Ok(());
        }
        let bytes = file_len.saturating_sub(position);
        if ambiguous {
            let kept = self.save_aside_file(index, position, file_len, expected)?;
            tracing::error!(file = %path.display(), position, %fault, kept = %kept.display(),
                "truncating at an invalid batch; the removed data was not known to be durable");
        } else {
            tracing::warn!(file = %path.display(), position, %fault, "truncating a partly written tail");
        }
        report.torn = Some(TornTail { file: path, position, bytes, end: expected, fault });
        self.truncate_at(index, position, expected)
    }

    /// Whether the invalid batch at the start of `rest` cannot be a torn write.
    fn is_corruption(
        &self,
        index: usize,
        rest: Range<u64>,
        expected: Offset,
    ) -> Result<bool, LogError> {
        let segment = &self.segments[index];
        let check = || {
            let file = segment.file(&self.dir)?;
            let next = find_frame(&*file, rest.start + 1..rest.end, segment.base(), expected)?;
            let invalid = rest.start..next.map_or(rest.end, |frame| frame.position);
            Ok(file.had_bad_blocks()
                || self.dir.fs.zeroes_lost_writes(&self.dir.root)
                    && torn_write::is_corruption(&*file, invalid, expected, next.is_some())?)
        };
        check().map_err(segment.io_error("read", &self.dir))
    }

    /// The magic byte of the message at `position`, if it is a valid message from before Kafka 0.11.
    fn old_format_at(
        &self,
        index: usize,
        position: u64,
        file_len: u64,
    ) -> Result<Option<i8>, LogError> {
        let segment = &self.segments[index];
        let found = segment
            .file(&self.dir)
            .and_then(|file| old_format::message_at(&*file, position..file_len));
        Ok(found.map_err(segment.io_error("read", &self.dir))?.map(|message| message.magic))
    }

    /// Copies all data from `position` on to an `.aside` file in the partition directory, for inspection.
    fn save_aside_file(
        &self,
        index: usize,
        position: u64,
        file_len: u64,
        end: Offset,
    ) -> Result<PathBuf, LogError> {
        const CHUNK: usize = 1 << 20;
        let path = self.unused_aside_path(end)?;
        let io = || LogError::io("save truncated data to", &path);
        let aside = self.dir.fs.open(&path, OpenMode::CreateNew).map_err(io())?;
        let mut to = 0;
        for (at, segment) in self.segments.iter().enumerate().skip(index) {
            let range = if at == index { position..file_len } else { 0..segment.size() };
            let file = segment.file(&self.dir).map_err(segment.io_error("open", &self.dir))?;
            for from in range.clone().step_by(CHUNK) {
                let len = usize::try_from(range.end - from).unwrap_or(CHUNK).min(CHUNK);
                let bytes =
                    file.read_bytes_at(from, len).map_err(segment.io_error("read", &self.dir))?;
                aside.write_all_at(&[IoSlice::new(&bytes)], to).map_err(io())?;
                to += bytes.len() as u64;
            }
        }
        aside.sync_data().map_err(io())?;
        self.dir.fs.sync_dir(&self.dir.root).map_err(io())?;
        Ok(path)
    }

    /// Picks an unused name. If a power failure interrupts the truncation, the next start finds less data and
    /// must not overwrite the first copy.
    pub(super) fn unused_aside_path(&self, end: Offset) -> Result<PathBuf, LogError> {
        let mut attempt = 0;
        loop {
            let path = self.dir.root.join(aside_file_name(end, attempt));
            if !self.dir.fs.exists(&path).map_err(LogError::io("look for", &path))? {
                return Ok(path);
            }
            attempt += 1;
        }
    }

    fn file_len(&self, index: usize) -> Result<u64, LogError> {
        let segment = &self.segments[index];
        let file = segment.file(&self.dir).map_err(segment.io_error("open", &self.dir))?;
        file.len().map_err(segment.io_error("read", &self.dir))
    }

    /// The base offset of the first valid batch after `position`.
    fn next_valid_batch(
        &self,
        index: usize,
        position: u64,
        file_len: u64,
        expected: Offset,
    ) -> Result<Option<Offset>, LogError> {
        for (at, segment) in self.segments.iter().enumerate().skip(index) {
            let range = if at == index { position + 1..file_len } else { 0..segment.size() };
            let file = segment.file(&self.dir).map_err(segment.io_error("open", &self.dir))?;
            let found = find_frame(&*file, range, segment.base(), expected)
                .map_err(segment.io_error("read", &self.dir))?;
            if let Some(frame) = found {
                return Ok(Some(frame.header.base_offset));
            }
        }
        Ok(None)
    }

    /// Whether a complete batch with a valid CRC is at the failed position. If so, its offset is wrong, which
    /// the CRC does not cover.
    fn is_valid_batch_at(
        &self,
        index: usize,
        position: u64,
        file_len: u64,
    ) -> Result<bool, LogError> {
        let segment = &self.segments[index];
        let file = segment.file(&self.dir).map_err(segment.io_error("open", &self.dir))?;
        crate::segment::scan::is_valid_batch(&*file, position, file_len)
            .map_err(segment.io_error("read", &self.dir))
    }

    /// Ends the log at the damage. Later data stays on disk but is not part of the log.
    pub(super) fn mark_damaged(&mut self, index: usize, position: u64, damage: Damage) {
        self.detached.extend(self.segments.drain(index + 1..));
        self.segments[index].end_at_damage(position);
        self.log_end = damage.from;
        self.log_start = self.log_start.min(self.log_end);
        self.durability.on_truncate(self.log_end);
        tracing::error!(%damage, "the log is damaged");
        self.health = LogHealth::Damaged(Box::new(damage));
    }

    /// Rebuilds the leader epochs from the batch headers.
    pub(super) fn rebuild_epochs(&mut self, report: &mut RecoveryReport) -> Result<(), LogError> {
        self.epochs.clear();
        self.forbid_partial_copies()?;
        let mut found: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for index in 0..self.segments.len() {
            // Damage may have shortened the list of segments.
            let Some(segment) = self.segments.get(index) else { break };
            let base = segment.base();
            let result = self
                .for_each_frame(index, base, |frame| {
                    let epoch = frame.header.leader_epoch;
                    if found.last().is_none_or(|(latest, _)| epoch > *latest) {
                        found.push((epoch, frame.header.base_offset));
                    }
                    ControlFlow::Continue(())
                })
                .map(drop);
            self.handle_damage(result, report)?;
        }
        for (epoch, start) in found {
            if start < self.log_end {
                self.change_epochs(start, |epochs| epochs.assign(epoch, start));
                report.epochs_rebuilt = true;
            }
        }
        Ok(())
    }

    /// If a scan found damage, ends the log there instead of failing the open.
    pub(super) fn handle_damage(
        &mut self,
        result: Result<(), LogError>,
        report: &mut RecoveryReport,
    ) -> Result<Lost, LogError> {
        let mut damage = match result {
            Ok(()) => return Ok(Lost::No),
            Err(LogError::Damaged(damage)) => *damage,
            Err(error) => return Err(error),
        };
        let base = damage
            .file
            .file_name()
            .and_then(|name| SegmentFileName::parse(name.to_str()?))
            .filter(|name| name.kind == FileKind::Log)
            .map_or(damage.from, |name| name.base);
        let index = self.segment_index(base);
        let position = damage.position;
        damage.to = self.next_valid_batch(index, position, self.file_len(index)?, damage.from)?;
        report.damage = Some(damage.clone());
        self.mark_damaged(index, position, damage);
        Ok(Lost::Yes)
    }
}
