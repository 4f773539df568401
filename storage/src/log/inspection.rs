//! Verifies a whole segment without the log's lock, and finds the exact ranges that are damaged.
//!
//! The scrubber inspects every segment in turn. A repair inspects the segments in which a reader met damage.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use ottla_protocol::model::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, HEADER};

use super::append::parse_end_marker;
use super::{LogHealth, PartitionLog};
use crate::error::{Damage, DamageFault, LogError};
use crate::file_name::{FileKind, LEADER_EPOCH_CHECKPOINT, SegmentFileName, damage_marker_name};
use crate::fs::OpenMode;
use crate::leader_epoch::LeaderEpochCache;
use crate::producer_state::TxnOutcome;
use crate::seal::{Seal, Seals};
use crate::segment::gap_offsets::GapOffsets;
use crate::segment::scan::Gaps;
use crate::segment::{BatchBoundary, Expected, Segment, SegmentReader, SharedDamage};

/// The size of a segment whose file and seal are both incomplete. No position is larger.
pub(super) const UNKNOWN_SIZE: u64 = i32::MAX as u64;
pub(super) const UNKNOWN_END: Offset = Offset(i64::MAX);

/// Consecutive batches of one segment that are damaged or missing.
#[derive(Clone, Debug)]
pub struct DamagedRange {
    pub(super) from: BatchBoundary,
    /// Its `end` is that of the range.
    pub(super) expected: Expected,
    /// The range is valid while a segment of the log has this.
    pub(super) version: SharedDamage,
    pub(super) damage: Damage,
    /// Each producer's first marker in the rest of the segment.
    pub(super) next_markers: BTreeMap<ProducerId, TxnOutcome>,
    /// Other sources' batches for the start of the range, which are not written yet, and where they end.
    pub(super) salvaged: Option<(Vec<u8>, BatchBoundary)>,
}

impl DamagedRange {
    #[must_use]
    pub const fn offsets(&self) -> std::ops::Range<Offset> {
        self.from.offset..self.expected.end.offset
    }

    #[must_use]
    pub const fn damage(&self) -> &Damage {
        &self.damage
    }
}

/// The verification of one segment.
#[derive(Debug)]
#[must_use = "pass it to `PartitionLog::finish_inspection`"]
pub struct Inspection {
    /// `None` if the file is missing.
    reader: Option<SegmentReader>,
    expected: Expected,
    version: SharedDamage,
    /// The segment's known damage when the inspection began.
    known: Option<Damage>,
    found: Vec<DamagedRange>,
    /// If the log was opened with damage in its last segment: that damage, and how far the log was durable.
    damaged_tail: Option<(Damage, Offset)>,
    is_closed: bool,
    is_done: bool,
}

impl Inspection {
    /// Where the next segment begins.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.expected.end.offset
    }

    #[must_use]
    pub const fn is_done(&self) -> bool {
        self.is_done
    }

    #[must_use]
    pub const fn was_damaged(&self) -> bool {
        self.known.is_some()
    }

    /// Verifies about `bytes` more, and returns how many it passed.
    ///
    /// # Errors
    /// The disk fails.
    pub fn advance(&mut self, bytes: u64) -> Result<u64, LogError> {
        let mut passed = 0;
        while let Some(reader) = self.reader.as_mut().filter(|_| !self.is_done && passed < bytes) {
            let from = reader.at();
            match reader.next_batch() {
                Ok(Some((frame, batch))) => {
                    passed += frame.size();
                    let Some(marker) = parse_end_marker(&frame.header, &batch[HEADER..]) else {
                        continue;
                    };
                    for range in &mut self.found {
                        range
                            .next_markers
                            .entry(frame.header.producer_id)
                            .or_insert(marker.outcome);
                    }
                }
                Ok(None) => {
                    self.is_done = true;
                    if let Some((damage, _)) =
                        self.damaged_tail.clone().filter(|(_, end)| from.offset < *end)
                    {
                        self.add_range(from, None, damage);
                    }
                }
                Err(LogError::Damaged(damage)) => {
                    reader.skip_damage()?;
                    let end = (!reader.is_at_end()).then(|| reader.at());
                    self.add_range(from, end, *damage);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(passed)
    }

    /// Without an `end`, the range has the rest of the segment.
    fn add_range(&mut self, from: BatchBoundary, end: Option<BatchBoundary>, damage: Damage) {
        let mut end = end.unwrap_or(self.expected.end);
        if end.position <= from.position {
            end.position = UNKNOWN_SIZE;
        }
        if end.offset == UNKNOWN_END {
            end.offset = self
                .damaged_tail
                .as_ref()
                .map_or(Offset::ZERO, |(_, end)| *end)
                .max(from.offset.next());
        }
        self.found.push(DamagedRange {
            from,
            expected: Expected { end, ..self.expected.clone() },
            version: self.version.clone(),
            damage: Damage { to: Some(end.offset), ..damage },
            next_markers: BTreeMap::new(),
            salvaged: None,
        });
    }

    /// Evicts a closed segment from the page cache. Before the inspection this makes it read the disk, and
    /// afterwards it leaves the cache to recent records.
    pub fn drop_page_cache(&self) {
        if let Some(reader) = self.reader.as_ref().filter(|_| self.is_closed) {
            let _only_a_hint = reader.file.drop_page_cache(0);
        }
    }
}

impl PartitionLog {
    /// The first known damage of each segment, in offset order.
    #[must_use]
    pub fn known_damage(&self) -> Vec<Damage> {
        let mut all: Vec<Damage> =
            self.segments.iter().filter_map(|segment| segment.damage.get()).collect();

        if let LogHealth::Damaged(damage) = &self.health
            && all.iter().all(|known| known.file != damage.file)
        {
            all.push(Damage::clone(damage));
        }
        all.extend(
            self.missing_segments().map(|missing| self.missing_file(missing.start, missing.end)),
        );
        all.sort_by_key(|damage| damage.from);
        all.dedup_by_key(|damage| damage.from);
        all
    }

    /// An offset for [`Self::inspect`] in each segment with known damage.
    #[must_use]
    pub fn offsets_to_inspect(&self) -> Vec<Offset> {
        let damaged =
            self.segments.iter().filter(|segment| segment.damage.is_set()).map(Segment::base);
        let at_open = match &self.health {
            LogHealth::Damaged(damage) if matches!(damage.fault, DamageFault::OldFormat(_)) => {
                return Vec::new();
            }
            LogHealth::Damaged(damage) => Some(damage.from),
            _ => None,
        };
        damaged.chain(at_open).chain(self.missing_segments().map(|missing| missing.start)).collect()
    }

    /// Whether the end of each segment's first damage is known.
    #[must_use]
    pub fn is_inspected(&self) -> bool {
        self.segments
            .iter()
            .filter_map(|segment| segment.damage.get())
            .all(|damage| damage.to.is_some())
    }

    /// Treats the segments that had damage before the restart as damaged, until they are inspected.
    pub(super) fn load_damage_markers(&mut self) {
        for base in self.segment_check.damaged.clone() {
            match self.segments.iter().find(|segment| segment.base() == base) {
                Some(segment) => {
                    let damage = Damage {
                        to: None,
                        fault: DamageFault::Recorded,
                        ..self.missing_file(base, base)
                    };
                    segment.damage.record(&self.dir, Box::new(damage).into());
                }
                None if self.is_writable() => self.set_damage_marker(base, false),
                None => {}
            }
        }
    }

    /// Without its marker, a restart forgets damage until it is read again.
    pub(super) fn set_damage_marker(&mut self, base: Offset, is_damaged: bool) {
        let (path, marked) =
            (self.path_of(&damage_marker_name(base)), &mut self.segment_check.damaged);
        let changed = match is_damaged {
            true if marked.insert(base) => self.dir.fs.open(&path, OpenMode::Create).map(drop),
            false if marked.remove(&base) => self.dir.remove(&path),
            _ => return,
        };
        if let Err(error) = changed {
            tracing::warn!(file = %path.display(), %error, "cannot record whether a segment is damaged");
        }
    }

    /// The damage with which the log was opened, and the offset up to which its last segment was durable.
    fn damaged_tail(&self) -> Option<(Damage, Offset)> {
        let LogHealth::Damaged(damage) = &self.health else { return None };
        let sealed = self
            .seals
            .read(&self.dir)
            .ok()?
            .by_base
            .get(&self.active_base())
            .map(|seal| seal.next_offset);
        let synced = self.opened_with.as_ref().map(|context| context.recovery_point);
        // Past the recovery point only the damaged batch knows its end. Two of its fields must agree on it.
        let own = self
            .header_at(&damage.file, damage.position)
            .filter(|header| {
                i64::from(header.records_count) == i64::from(header.last_offset_delta) + 1
            })
            .map(|header| damage.from.plus(header.records_count.into()));
        Some((
            Damage::clone(damage),
            sealed.max(synced).filter(|end| *end > damage.from).or(own).or(synced)?,
        ))
    }

    /// The unverified header at a position of a file.
    pub(super) fn header_at(&self, path: &Path, position: u64) -> Option<BatchHeader> {
        let file = self.dir.fs.open(path, OpenMode::Read).ok()?;
        BatchHeader::parse(&file.read_bytes_at(position, HEADER).ok()?).ok()
    }

    pub(super) fn missing_file(&self, from: Offset, to: Offset) -> Damage {
        let file = self.dir.path(SegmentFileName::live(from, FileKind::Log));
        Damage { file, position: 0, from, to: Some(to), fault: DamageFault::Missing }
    }

    /// Starts to inspect the segment that has `offset`, or that should have it.
    ///
    /// # Errors
    /// The disk fails.
    pub fn inspect(&self, offset: Offset) -> Result<Inspection, LogError> {
        if self.health.needs_reopen() {
            self.check_writable()?;
        }
        let index = self.segment_index(offset);
        let segment = &self.segments[index];
        let is_complete = self.is_writable() && self.missing_segments().is_none();
        let expected =
            if is_complete { self.expected(index) } else { self.expected_from_files(offset)? };
        let (base, end) = (expected.base, expected.end);
        let from = BatchBoundary { position: 0, offset: base };
        let (version, known) = (segment.damage.clone(), segment.damage.get());
        let damaged_tail = self.damaged_tail().filter(|_| end.offset == UNKNOWN_END);
        let is_closed = base != self.active_base();
        let mut inspection = Inspection {
            reader: None,
            damaged_tail,
            is_closed,
            expected,
            version,
            known,
            found: Vec::new(),
            is_done: false,
        };
        // By path, because an open handle outlives a deleted file.
        let path = self.dir.path(SegmentFileName::live(base, FileKind::Log));
        match self.dir.fs.open(&path, OpenMode::Read) {
            Ok(file) => {
                let mut readable = inspection.expected.clone();
                if end.position == UNKNOWN_SIZE {
                    readable.end.position = file.len().map_err(LogError::io("read", &path))?;
                }
                let index = self.gap_index(segment, 0).filter(|_| base == segment.base());
                let reader =
                    SegmentReader::new(file, self.dir.clone(), SharedDamage::default(), readable);
                inspection.reader = Some(reader.starting_at(from, index));
            }
            // Appends to a deleted active segment are lost, so that is a disk failure.
            Err(error) if error.kind() == ErrorKind::NotFound && is_closed => {
                inspection.add_range(from, None, self.missing_file(base, end.offset));
                inspection.is_done = true;
            }
            Err(error) => return Err(LogError::io("open", &path)(error)),
        }
        Ok(inspection)
    }

    /// A log that was opened with damage knows only the part before it. The seals and the epoch checkpoint
    /// describe the rest.
    fn expected_from_files(&self, offset: Offset) -> Result<Expected, LogError> {
        let seals = self
            .seals
            .read(&self.dir)
            .map_err(LogError::io("read the seals of", &self.dir.root))?;
        let index = self.segment_index(offset);
        let segment = &self.segments[index];
        let next = self
            .segments
            .iter()
            .chain(&self.detached)
            .map(Segment::base)
            .filter(|base| *base > offset)
            .min();
        let is_own = |seal: &&Seal| {
            seal.next_offset > offset && next.is_none_or(|next| seal.next_offset <= next)
        };
        let base = match seals.by_base.get(&segment.base()) {
            _ if offset < segment.base() => {
                let before = seals.by_base.range(..=offset).map(|(_, seal)| seal).rfind(is_own);
                before.map_or(offset, |seal| seal.base)
            }
            Some(seal)
                if next.is_some()
                    && (seal.next_offset, seal.log_bytes) == (offset, segment.size()) =>
            {
                offset
            }
            _ => segment.base(),
        };
        // The last segment may have grown since it was sealed.
        let seal = seals.by_base.get(&base).filter(is_own).filter(|_| next.is_some());
        let end = match (seal, next) {
            (Some(seal), _) => BatchBoundary { position: seal.log_bytes, offset: seal.next_offset },
            (None, next) => {
                BatchBoundary { position: UNKNOWN_SIZE, offset: next.unwrap_or(UNKNOWN_END) }
            }
        };
        let gaps = if base < self.seals.compacted.within { Gaps::Allowed } else { Gaps::Rejected };
        let gap_at_end = if next.is_some() { gaps } else { Gaps::Allowed };
        let epochs = self.checkpointed_epochs(&seals).unwrap_or_else(|| self.epochs.clone());
        let gap_offsets = if base == segment.base() {
            segment.gap_offsets.clone()
        } else {
            GapOffsets::default()
        };
        Ok(Expected { base, end, gaps, gap_at_end, epochs, gap_offsets })
    }

    pub(super) fn checkpointed_epochs(&self, seals: &Seals) -> Option<LeaderEpochCache> {
        let bytes =
            self.dir.read_small(&self.path_of(LEADER_EPOCH_CHECKPOINT), 64 << 20).ok()??;
        let is_valid = seals.is_valid_epoch_crc(crc32c::crc32c(&bytes), self.flushed());
        LeaderEpochCache::parse(std::str::from_utf8(&bytes).ok().filter(|_| is_valid)?).ok()
    }

    /// Records the result of a completed inspection, and returns its damaged ranges. An intact segment gets
    /// new indexes if they are damaged or incomplete.
    ///
    /// # Errors
    /// The disk fails.
    pub fn finish_inspection(
        &mut self,
        inspection: Inspection,
    ) -> Result<Vec<DamagedRange>, LogError> {
        let Inspection { reader, expected, version, known, found, is_done, .. } = inspection;
        let index = self.segments.iter().position(|segment| segment.damage.is_same(&version));
        let Some(index) = index.filter(|_| is_done) else { return Ok(Vec::new()) };
        let segment = &mut self.segments[index];
        if segment.base() != expected.base {
            return Ok(found);
        }
        // A reader may have met new damage behind the inspection.
        if !found.is_empty() || version.get() == known {
            version.set(found.first().map(|range| range.damage.clone()));
        }
        segment.after_damage = found.iter().map(|range| range.expected.end).collect();
        self.set_damage_marker(expected.base, version.is_set());
        if known.is_none() && !found.is_empty() {
            self.dir.handles.count_damage();
        }
        if let Some(reader) = reader.filter(|_| !version.is_set() && self.is_writable()) {
            self.aborted_before_loss.take_if(|kept| kept.0 == expected.base);
            self.refresh_indexes(index, &reader, known.is_some())?;
        }
        Ok(found)
    }

    /// Rebuilds and seals the indexes of a segment that `reader` found intact, where they need it.
    fn refresh_indexes(
        &mut self,
        index: usize,
        reader: &SegmentReader,
        was_damaged: bool,
    ) -> Result<(), LogError> {
        let (end, segment) = (self.segment_end(index), &self.segments[index]);
        let mut indexes = segment.indexes();
        indexes.require_check(&self.dir);
        // An index that was built while the batches were damaged has their errors.
        if was_damaged || reader.has_unindexed_gap() {
            indexes.forget_from(0);
            indexes.distrust_lookup();
        }
        drop(indexes);
        self.incomplete_indexes.insert(segment.base(), reader.at().offset == end);
        self.complete_indexes()
    }
}
