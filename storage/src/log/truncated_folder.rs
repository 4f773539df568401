//! The folders in which a damaged replica keeps the records that it truncated, until it has them again.
//!
//! They are stray folders, so earlier releases leave them alone. A marker file's name describes the log.
//!
//! Invariant: a segment is deleted only when the replica's log has its offsets durably, in the same history.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId, Uuid};
use ottla_protocol::records::{BatchHeader, HEADER};

use super::intact::{IntactRead, IntactRequest, LocatedIntact};
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::fs::{FileSystem, OpenMode};
use crate::index::OffsetEntry;
use crate::index::entries::{EntryCursor, IndexEntry as _};
use crate::leader_epoch::LeaderEpochCache;
use crate::log_dir::{LogDir, LogDirError, SetAsideCause};
use crate::segment::{BatchBoundary, SegmentReader};

const MARKER_PREFIX: &str = "truncated-";

/// A replica at the time of its truncation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TruncatedReplica {
    pub topic_id: Uuid,
    /// The latest epoch that it knew. A record of a later one is not a copy of any that it had.
    pub epoch: LeaderEpoch,
    /// It knew that the records below this offset were committed.
    pub committed: Offset,
}

impl TruncatedReplica {
    pub(crate) fn marker(self) -> String {
        let Self { topic_id, epoch, committed } = self;
        format!("{MARKER_PREFIX}{:032x}-{}-{committed}", topic_id.as_u128(), epoch.get())
    }

    fn parse(marker: &str) -> Option<Self> {
        let mut words = marker.strip_prefix(MARKER_PREFIX)?.split('-');
        Some(Self {
            topic_id: Uuid::from_u128(u128::from_str_radix(words.next()?, 16).ok()?),
            epoch: LeaderEpoch(words.next()?.parse().ok()?),
            committed: Offset(words.next()?.parse().ok()?),
        })
    }
}

/// How far a truncated replica has copied its log again.
#[derive(Clone, Debug)]
pub struct CatchUp {
    /// The records below this offset are durable and committed.
    pub durable: Offset,
    pub epochs: LeaderEpochCache,
    /// Whether those include every committed record that the partition had at the truncation, and still has.
    pub is_complete: bool,
    pub is_compacted: bool,
}

/// What to do with a [`TruncatedFolder`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FolderCleanup {
    /// Deletes so many of the first segments, so that the disk needs no room for two logs.
    DeleteSegments(usize),
    Delete,
    /// The partition may have lost these records, so only an operator removes them.
    SetAside,
}

/// The segments that one truncation removed from a log. The first may begin with the damaged bytes.
#[derive(Clone, Debug)]
pub struct TruncatedFolder {
    pub replica: TruncatedReplica,
    pub partition: PartitionId,
    pub path: PathBuf,
    /// The segments' base offsets, in order.
    bases: Vec<Offset>,
    fs: Arc<dyn FileSystem>,
}

impl TruncatedFolder {
    /// Decides from the state of the replica's log.
    #[must_use]
    pub fn cleanup_after(&self, log: &CatchUp) -> FolderCleanup {
        let is_replaced = |end: &Offset| {
            *end <= log.durable && log.epochs.epoch_at(end.plus(-1)) <= Some(self.replica.epoch)
        };
        match (log.is_complete, is_replaced(&self.replica.committed)) {
            (true, true) => FolderCleanup::Delete,
            (true, false) => FolderCleanup::SetAside,
            // Only its first segments can show a rebuild that a later gap held no tombstone.
            (false, _) if log.is_compacted => FolderCleanup::DeleteSegments(0),
            (false, _) => {
                let ends = self.bases.iter().skip(1).copied();
                FolderCleanup::DeleteSegments(ends.take_while(is_replaced).count())
            }
        }
    }

    /// # Errors
    /// An I/O error.
    pub fn clean_up(&self, cleanup: FolderCleanup) -> io::Result<()> {
        let delete = |count| {
            let mut bases = self.bases.iter().take(count);
            bases.try_for_each(|base| self.fs.remove_file(&self.file_path(*base, FileKind::Log)))
        };
        match cleanup {
            FolderCleanup::DeleteSegments(count) => delete(count),
            FolderCleanup::SetAside if !self.bases.is_empty() => {
                SetAsideCause::UncleanElection.mark(&*self.fs, &self.path)?;
                self.fs.remove_file(&self.path.join(self.replica.marker()))?;
                self.fs.sync_dir(&self.path)
            }
            FolderCleanup::Delete | FolderCleanup::SetAside => {
                // Segments without the marker would stay forever.
                delete(usize::MAX)?;
                self.fs.sync_dir(&self.path)?;
                self.fs.remove_dir_all(&self.path)
            }
        }
    }

    /// Where its first segment starts.
    #[must_use]
    pub fn start(&self) -> Option<Offset> {
        self.bases.first().copied()
    }

    /// Reads for the repair of another replica. Without epochs in the request, the caller checks them.
    ///
    /// # Errors
    /// The disk fails.
    pub fn read_intact(&self, request: &IntactRequest) -> Result<IntactRead, LogError> {
        let Range { start: from, end } = request.offsets;
        let count = self.bases.partition_point(|base| *base <= from);
        let next = self.bases.get(count).copied().unwrap_or(Offset(i64::MAX));
        let version = crc32c::crc32c(self.path.as_os_str().as_encoded_bytes());
        let skipped = IntactRead { version, ..IntactRead::empty(next.min(end)..next.min(end)) };
        let Some(&base) = self.bases[..count].last() else { return Ok(skipped) };
        let mut reader = self.reader(base..next, from).map_err(LogError::io("read", &self.path))?;
        reader.expected.epochs = request.epochs.clone().unwrap_or_default();
        LocatedIntact::of_reader(reader, from, skipped).read()
    }

    /// Starts at or before `from`. Nothing verifies the index, so it counts only where a batch agrees.
    fn reader(&self, segment: Range<Offset>, from: Offset) -> io::Result<SegmentReader> {
        let base = segment.start;
        let open = |kind| self.fs.open(&self.file_path(base, kind), OpenMode::Read);
        let file = open(FileKind::Log)?;
        let index = open(FileKind::OffsetIndex)
            .and_then(|index| index.read_bytes_at(0, index.len()? as usize))
            .unwrap_or_default();
        let (index, _) = index.as_chunks::<{ OffsetEntry::WIDTH }>();
        let index = Vec::from_iter(index.iter().map(|raw| OffsetEntry::decode(raw)));
        let indexed = index.iter().rfind(|entry| entry.offset(base) < from).and_then(|entry| {
            let position = entry.position.into();
            let header = BatchHeader::parse(&file.read_bytes_at(position, HEADER).ok()?).ok()?;
            let start = BatchBoundary { position, offset: header.base_offset };
            (header.last_offset() == entry.offset(base)).then_some(start)
        });
        let at = indexed.unwrap_or(BatchBoundary { position: 0, offset: base });
        let end = BatchBoundary { position: file.len()?, offset: segment.end };
        let reader = SegmentReader::of_file(file, base, end).rejecting_unindexed_gaps();
        Ok(reader.starting_at(at, Some(EntryCursor::of_entries(index))))
    }

    fn file_path(&self, base: Offset, kind: FileKind) -> PathBuf {
        self.path.join(SegmentFileName::live(base, kind).text())
    }

    /// `None` if this is another kind of stray folder.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        path: PathBuf,
        partition: PartitionId,
    ) -> io::Result<Option<Self>> {
        let entries = fs.list(&path)?;
        let names = || entries.iter().map(|entry| &*entry.name);
        let files = names().filter_map(SegmentFileName::parse);
        let mut bases: Vec<_> =
            files.filter(|name| name.kind == FileKind::Log).map(|name| name.base).collect();
        bases.sort_unstable();
        let replica = names().find_map(TruncatedReplica::parse);
        Ok(replica.map(|replica| Self { replica, partition, path, bases, fs }))
    }
}

impl LogDir {
    /// Reads the disk only if there may be such a folder.
    ///
    /// # Errors
    /// An I/O error.
    pub fn truncated_folders(&self) -> Result<Vec<TruncatedFolder>, LogDirError> {
        let opened = self.stray_dirs()?.into_iter().filter_map(|(name, path)| {
            TruncatedFolder::open(Arc::clone(&self.fs), path.clone(), name.partition)
                .map_err(|source| LogDirError::Io { path, source })
                .transpose()
        });
        opened.collect()
    }
}
