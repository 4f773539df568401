//! Creates a new log or opens an existing one.
//!
//! Opening cleans up the directory, finds the log end offset, and then loads the derived state. It does not
//! scan data below the recovery point, so a terabyte opens as fast as a megabyte.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::model::{Offset, Uuid};

use super::append::is_disk_full;
use super::durability::Durability;
use super::idle_producers::WriteTimes;
use super::open_context::{OpenContext, Shutdown};
use super::orphans::{self, Listing};
use super::recovery::{Lost, RecoveryReport};
use super::seal_file::SealFile;
use super::tail_cache::TailCache;
use super::{LogHealth, PartitionLog};
use crate::error::LogError;
use crate::file_name::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::fs::FileSystem;
use crate::handles::{PageCacheTrust, PartitionDir};
use crate::leader_epoch::LeaderEpochCache;
use crate::partition_metadata;
use crate::producer_state::{ProducerState, Verifications};
use crate::seal::{CompactedBounds, Seals};
use crate::segment::Segment;
use crate::settings::{LogSettings, MirrorRole};

/// Where the file system ignores case, as a Mac's does, the folder may be that of another topic.
fn already_exists(fs: &dyn FileSystem, dir: &Path) -> std::io::Error {
    let kind = std::io::ErrorKind::AlreadyExists;
    let name = dir.file_name().unwrap_or_default().to_string_lossy();
    let siblings = dir.parent().and_then(|parent| fs.list(parent).ok()).unwrap_or_default();
    match siblings.iter().find(|one| one.name != name && one.name.eq_ignore_ascii_case(&name)) {
        Some(other) => std::io::Error::new(
            kind,
            format!(
                "this file system ignores case, and has the folder {} already; delete the newer of \
                 the two topics",
                other.name
            ),
        ),
        None => kind.into(),
    }
}

impl PartitionLog {
    /// Creates the log of a new partition. Nothing is durable before the first flush.
    ///
    /// # Errors
    ///
    /// The directory already contains a log, or cannot be written.
    pub fn create(
        fs: Arc<dyn FileSystem>,
        dir: PathBuf,
        settings: LogSettings,
        ctx: &OpenContext,
    ) -> Result<Self, LogError> {
        fs.create_dir_all(&dir).map_err(LogError::io("create", &dir))?;
        let entries = fs.list(&dir).map_err(LogError::io("list", &dir))?;
        if entries.iter().any(|entry| entry.name.ends_with(".log")) {
            return Err(LogError::io("create a log in", &dir)(already_exists(&*fs, &dir)));
        }
        let opened = Self::open(Arc::clone(&fs), dir.clone(), settings, ctx);
        let (mut log, _) = opened.inspect_err(|error| {
            if entries.is_empty() && !error.is_disk_fault() {
                // The disk is probably full. Remove the partial log, which would block a retry.
                let _best_effort = fs.remove_dir_all(&dir);
            }
        })?;
        if let Some(parent) = log.dir.root.parent() {
            log.durability.add_dir(parent.to_path_buf());
        }
        Ok(log)
    }

    /// Opens a log written by Ottla or Kafka. An empty directory becomes an empty log. Damage is not an error
    /// here: the report and [`health`](Self::health) show it. After an unclean shutdown the log may need a
    /// flush to become fully durable.
    ///
    /// # Errors
    ///
    /// The files cannot be read or written, or belong to another topic.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        dir: PathBuf,
        settings: LogSettings,
        ctx: &OpenContext,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let handles = Arc::clone(&ctx.resources.handles);
        let cache = match ctx.shutdown {
            Shutdown::Clean => PageCacheTrust::Trusted,
            Shutdown::Unclean => PageCacheTrust::Untrusted,
        };
        let folder = PartitionDir { cache, fs, root: dir.into(), handles };
        let trusts_seals = !settings.cleanup.compacts();
        Self::open_dir(folder, settings, ctx, trusts_seals)
    }

    /// With `trusts_seals`, a short or missing closed segment does not end the log, unless opening needs it.
    fn open_dir(
        folder: PartitionDir,
        settings: LogSettings,
        ctx: &OpenContext,
        trusts_seals: bool,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let mut report = RecoveryReport::default();
        let is_mirrored = settings.mirror != MirrorRole::Never;
        let (mut seal_file, seals) = SealFile::load(&folder, is_mirrored)
            .map_err(LogError::io("read the seals of", &folder.root))?;
        // A recovery point that was checkpointed before a truncation is too high.
        let recovery_point = seals.truncated_at.map_or(ctx.recovery_point, |cut| {
            seal_file.track_truncation(cut, ctx.recovery_point);
            cut.min(ctx.recovery_point)
        });
        let durable =
            if ctx.shutdown == Shutdown::Clean { Offset(i64::MAX) } else { recovery_point };
        let trusted = trusts_seals.then_some(seal_file.compacted.within..durable);
        let listing = orphans::clean_up(&folder, &seals, trusted, &mut report)?;
        let adopted = adopt_kafka_log(&folder, &listing, &mut seal_file, ctx)?;
        let (segments, created) = load_segments(&folder, &listing, &seals, ctx)?;
        let mut log = Self {
            settings,
            topic_id: Uuid::nil(),
            segments: super::segment_list::SegmentList::new(segments),
            detached: Vec::new(),
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            epochs: LeaderEpochCache::default(),
            producers: ProducerState::default(),
            verifications: Verifications::default(),
            write_times: WriteTimes::new(ctx.now.mono),
            extra_snapshots: listing.snapshots.clone(),
            snapshots: listing.snapshots,
            memory: super::memory::LogMemory::new(&ctx.resources.state),
            tail: TailCache::new(Arc::clone(&ctx.resources.tail)),
            durability: Durability::new(Offset::ZERO),
            seals: seal_file,
            segment_check: listing.segment_check,
            pending_deletes: Vec::new(),
            truncations: super::version::Truncations::default(),
            unindexed_aborts: None,
            contradicted_txn: None,
            swaps: 0,
            cleaned_end: Offset::ZERO,
            incomplete_indexes: BTreeMap::new(),
            txn_rebuilds: parking_lot::Mutex::default(),
            tiered_range: ctx.tiered_range,
            health: LogHealth::Healthy,
            opened_with: None,
            aborted_before_loss: None,
            dir: folder,
        };
        log.check_topic_id(ctx.topic_id)?;
        let epochs_lost = log.load_epochs(&seals, recovery_point)?;
        log.durability.raise_max_recovery_point(ctx.recovery_point);
        listing.incomplete.iter().for_each(|base| log.set_damage_marker(*base, true));
        let lowered = OpenContext { recovery_point, ..ctx.clone() };
        let recovered =
            log.recover_with_gaps(|log| log.recover(&lowered, &seals, epochs_lost, &mut report));
        if !listing.incomplete.is_empty() && (recovered.is_err() || !log.is_writable()) {
            return Self::open_dir(log.dir.clone(), log.settings.clone(), ctx, false);
        }
        recovered?;
        log.finish_opening(created || adopted || ctx.shutdown == Shutdown::Unclean, &mut report);
        Ok((log, report))
    }

    fn finish_opening(&mut self, has_new_files: bool, report: &mut RecoveryReport) {
        // An earlier process may have created or renamed files without syncing the directory.
        if has_new_files || !report.removed.is_empty() || !report.swapped.is_empty() {
            self.durability.add_dir(self.dir.root.to_path_buf());
        }
        // The page cache was trusted only for a fast start. Later reads must not rely on a snapshot whose
        // sync failed.
        self.dir.cache = PageCacheTrust::Untrusted;
        report.segments = self.segments.len();
        self.finish_change();
    }

    /// Finds the log's offsets, and loads the state that follows from its batches.
    fn recover(
        &mut self,
        ctx: &OpenContext,
        seals: &Seals,
        epochs_lost: Lost,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        self.remove_failed_rolls(report)?;
        self.remove_trailing_bytes(seals)?;
        self.find_end(ctx, seals, report)?;
        self.init_log_start(ctx)?;
        if epochs_lost == Lost::Yes || self.lacks_first_epoch()? {
            self.rebuild_epochs(report)?;
        }
        self.load_producers(ctx, report)?;
        self.retain_extra_snapshots();
        self.trim_epochs();
        self.find_missing_segments(ctx)?;
        self.load_damage_markers();
        if !self.is_writable() || self.missing_segments().is_some() {
            self.opened_with = Some(Box::new(ctx.clone()));
            self.dir.handles.count_damage();
        }
        Ok(())
    }

    /// Compares the stored topic id with the expected one, and writes it if it is missing or damaged.
    fn check_topic_id(&mut self, expected: Uuid) -> Result<(), LogError> {
        let path = self.path_of(PARTITION_METADATA);
        let bytes = self.dir.read_small(&path, 4096).map_err(LogError::io("read", &path))?;
        let found = bytes
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .and_then(|text| partition_metadata::parse(&text))
            .filter(|found| !partition_metadata::is_damaged_copy(*found, expected));
        self.topic_id = match found {
            Some(found) if expected.is_nil() || found == expected => found,
            Some(found) => {
                let dir = self.dir.root.to_path_buf();
                return Err(LogError::TopicId { dir, found, expected });
            }
            None => {
                if !expected.is_nil() {
                    let text = partition_metadata::to_text(expected);
                    let file = self
                        .dir
                        .write_small(&path, text.as_bytes())
                        .map_err(LogError::io("write", &path))?;
                    self.durability.add_file(file);
                    let dir = self.dir.root.to_path_buf();
                    self.durability.add_dir(dir);
                }
                expected
            }
        };
        Ok(())
    }

    /// Reads the epoch checkpoint. Returns whether it was missing or damaged.
    fn load_epochs(&mut self, seals: &Seals, recovery_point: Offset) -> Result<Lost, LogError> {
        let path = self.path_of(LEADER_EPOCH_CHECKPOINT);
        let bytes = self.dir.read_small(&path, 64 << 20).map_err(LogError::io("read", &path))?;
        let Some(bytes) = bytes else { return Ok(Lost::Yes) };
        let crc = crc32c::crc32c(&bytes);
        let known = seals.is_valid_epoch_crc(crc, recovery_point);
        let text = String::from_utf8(bytes).ok().filter(|_| known);
        match text.map(|text| LeaderEpochCache::parse(&text)) {
            Some(Ok(epochs)) => {
                self.epochs = epochs;
                self.seals.epoch_crcs[0] = Some(crc);
                Ok(Lost::No)
            }
            _ => {
                tracing::warn!(file = %path.display(), "the leader epoch checkpoint is damaged; rebuilding it from the log");
                Ok(Lost::Yes)
            }
        }
    }

    /// Whether the log has batches before its first epoch. This happens if a crash restores a deleted segment
    /// but not its epochs. It is false if compaction removed the first batches.
    fn lacks_first_epoch(&self) -> Result<bool, LogError> {
        let first = self.epochs.entries().first().map_or(self.log_end, |entry| entry.start);
        if first <= self.log_start {
            return Ok(false);
        }
        let non_empty = self.segments.iter().find(|segment| segment.size() > 0);
        let batch = non_empty.map(|segment| segment.frame_at(&self.dir, 0)).transpose();
        match batch {
            Ok(frame) => Ok(frame.flatten().is_some_and(|frame| frame.header.base_offset < first)),
            // The rebuild's scan will report the damage.
            Err(LogError::Damaged(_)) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Drops epochs that are outside both the local log and tiered storage.
    pub(super) fn trim_epochs(&mut self) {
        let (start, end) = (self.tiered_start(), self.log_end);
        self.change_epochs(self.log_start, |epochs| {
            // An epoch that begins at the end was assigned and has no records yet.
            let cut = epochs.truncate_from_end(end.next());
            epochs.truncate_from_start(start) || cut
        });
    }

    /// Sets the log start offset from the checkpoint, but not below the first segment.
    fn init_log_start(&mut self, ctx: &OpenContext) -> Result<(), LogError> {
        let first = self.segments.first().map_or(Offset::ZERO, Segment::base);
        self.log_start = ctx.log_start.map_or(first, |start| start.max(first));
        if self.log_start > self.log_end && self.health == LogHealth::Healthy {
            // Like Kafka, restart there: the earlier records were deleted, and the later ones are lost.
            let start = self.log_start;
            self.log_start = first;
            self.restart_at(start, ctx.now)?;
        }
        self.log_start = self.log_start.min(self.log_end);
        Ok(())
    }
}

/// Closed segments without a seal file were written by Apache Kafka, which may have compacted them. Records
/// this immediately, because a seal file will exist from now on. Returns whether the log was adopted.
fn adopt_kafka_log(
    dir: &PartitionDir,
    listing: &Listing,
    seals: &mut SealFile,
    ctx: &OpenContext,
) -> Result<bool, LogError> {
    let Some((active, _)) = listing.segments.last_key_value() else { return Ok(false) };
    if seals.exists || listing.segments.len() == 1 {
        return Ok(false);
    }
    // A log that has a start marker, or that the caller knows, has only lost its seals. A gap between its
    // segments is a missing file.
    let unmarked = if ctx.may_be_from_kafka { *active } else { Offset::ZERO };
    let between = listing.segment_check.marker.unwrap_or(unmarked).min(*active);
    let bounds = CompactedBounds { within: *active, between };
    // Sync, because a power failure could leave the file empty.
    match seals
        .record_compaction(dir, bounds)
        .and_then(|file| file.map_or(Ok(()), |file| file.sync_data()))
    {
        Ok(()) => {}
        // The disk is full, so keep the bounds in memory only.
        Err(error) if is_disk_full(&error) => seals.compacted = bounds,
        Err(error) => return Err(LogError::io("write the seals of", &dir.root)(error)),
    }
    Ok(true)
}

/// Loads the listed segments, or creates the first one. Also returns whether one was created.
fn load_segments(
    dir: &PartitionDir,
    listing: &Listing,
    seals: &Seals,
    ctx: &OpenContext,
) -> Result<(Vec<Segment>, bool), LogError> {
    let now = ctx.now.wall;
    if listing.segments.is_empty() {
        let base = ctx.log_start.unwrap_or(Offset::ZERO);
        let segment = Segment::create(dir, base, now)
            .map_err(LogError::io("create a segment in", &dir.root))?;
        return Ok((vec![segment], true));
    }
    let segments = listing.segments.iter().map(|(base, lengths)| {
        Segment::load(dir, *base, *lengths, seals.by_base.get(base).copied(), now)
    });
    Ok((segments.collect(), false))
}
