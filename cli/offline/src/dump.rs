//! Decodes every kind of log file into an ordered sequence of items, for `ottla log dump`.
//!
//! This module formats no text. It reports only the findings that prevent decoding a file.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ottla_protocol::model::{Offset, ProducerId, Timestamp, TopicPartition, Uuid};
use ottla_protocol::records::BatchHeader;

use super::decode::{OwnedRecord, for_each_record, to_owned_record};
use super::paths::read_small_file;
use super::{
    Finding, FindingKind, OfflineError, PartitionFiles, PathKind, Progress, ScanItem, SegmentBatch,
    SegmentScanner, classify, data_dir_files, io_error_to_finding, partition_dirs, partition_of,
    read_index, report_progress,
};
use ottla_storage::checkpoint::{self, CheckpointKind, MetaProperties};
use ottla_storage::file_name::{FileKind, SEGMENT_SEALS, SegmentFileName};
use ottla_storage::fs::FileSystem;
use ottla_storage::index::{AbortedTxn, OffsetEntry, TimeEntry};
use ottla_storage::leader_epoch::{EpochEntry, LeaderEpochCache};
use ottla_storage::log_dir::BOOT_ID_FILE;
use ottla_storage::producer_state::ProducerEntry;
use ottla_storage::producer_state::snapshot::{self, Expiry};
use ottla_storage::seal::{self, Seal};

/// The level of detail in a segment dump.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Depth {
    Batches,
    /// Batches, each followed by its records.
    Records,
}

/// One item of a dump.
#[derive(Debug)]
pub enum Item {
    /// The following items belong to this partition directory.
    Partition {
        path: PathBuf,
        partition: Option<TopicPartition>,
    },
    /// The following items belong to this file.
    File(PathBuf),
    Batch {
        position: u64,
        header: BatchHeader,
        crc: CrcState,
    },
    Record(OwnedRecord),
    OffsetEntry {
        offset: Offset,
        position: u32,
    },
    TimeEntry {
        timestamp: Timestamp,
        offset: Offset,
    },
    AbortedTransaction(AbortedTxn),
    Producer {
        id: ProducerId,
        entry: ProducerEntry,
    },
    Epoch(EpochEntry),
    TopicId(Uuid),
    Seal(Seal),
    Checkpoint {
        kind: CheckpointKind,
        partition: TopicPartition,
        offset: Offset,
    },
    MetaProperties(MetaProperties),
    CleanShutdown {
        broker_epoch: Option<i64>,
    },
    Finding(Finding),
}

/// Whether a batch matches its CRC.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CrcState {
    Good,
    Bad,
}

/// A callback that receives the items, and may stop the scan.
pub type ItemSink<'a> = &'a mut dyn FnMut(Item) -> ControlFlow<()>;

/// Decodes everything at `path` and passes the items to `sink`.
///
/// # Errors
/// Returns an I/O error, `Unknown` if the path is not part of a log, or `Stopped`.
pub fn dump(
    fs: &dyn FileSystem,
    path: &Path,
    depth: Depth,
    sink: ItemSink<'_>,
    progress: Progress<'_>,
) -> Result<(), OfflineError> {
    Dumper { fs, depth, sink, progress }.dump_path(path)
}

struct Dumper<'a> {
    fs: &'a dyn FileSystem,
    depth: Depth,
    sink: ItemSink<'a>,
    progress: Progress<'a>,
}

impl Dumper<'_> {
    fn emit(&mut self, item: Item) -> Result<(), OfflineError> {
        match (self.sink)(item) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(OfflineError::Stopped),
        }
    }

    /// Emits an I/O error on one directory entry as a finding, so that the dump continues.
    fn report_io_error(&mut self, result: Result<(), OfflineError>) -> Result<(), OfflineError> {
        io_error_to_finding(result)?.map_or(Ok(()), |finding| self.emit(Item::Finding(finding)))
    }

    fn dump_path(&mut self, path: &Path) -> Result<(), OfflineError> {
        match classify(self.fs, path)? {
            PathKind::Partition => self.dump_partition(path),
            PathKind::DataDirectory => {
                for (path, path_kind) in data_dir_files(self.fs, path)? {
                    let result = self.dump_file(&path, path_kind);
                    self.report_io_error(result)?;
                }
                for dir in partition_dirs(self.fs, path)? {
                    let result = self.dump_partition(&dir);
                    self.report_io_error(result)?;
                }
                Ok(())
            }
            path_kind => self.dump_file(path, path_kind),
        }
    }

    fn dump_partition(&mut self, dir: &Path) -> Result<(), OfflineError> {
        self.emit(Item::Partition { path: dir.to_owned(), partition: partition_of(dir) })?;
        let files = PartitionFiles::list(self.fs, dir)?;
        let mut all = files.metadata_files.clone();
        for (base, kinds) in &files.segments {
            let path_kind = |kind| PathKind::SegmentFile(SegmentFileName::live(*base, kind));
            all.extend(kinds.keys().map(|kind| (files.path(*base, *kind), path_kind(*kind))));
        }
        for (path, path_kind) in all {
            let result = self.dump_file(&path, path_kind);
            self.report_io_error(result)?;
        }
        Ok(())
    }

    fn dump_file(&mut self, path: &Path, path_kind: PathKind) -> Result<(), OfflineError> {
        self.emit(Item::File(path.to_owned()))?;
        match path_kind {
            PathKind::SegmentFile(name) => self.dump_segment_file(path, name),
            PathKind::CutOff(_) => self.dump_log(path),
            _ => match decode_metadata_file(self.fs, path, path_kind)? {
                Ok(items) => items.into_iter().try_for_each(|item| self.emit(item)),
                Err(kind) => self.emit(Item::Finding(Finding { path: path.to_owned(), kind })),
            },
        }
    }

    fn dump_segment_file(
        &mut self,
        path: &Path,
        name: SegmentFileName,
    ) -> Result<(), OfflineError> {
        let (fs, base) = (self.fs, name.base);
        let finding = match name.kind {
            FileKind::Log => return self.dump_log(path),
            FileKind::OffsetIndex => read_index(fs, path, |_, entry: OffsetEntry| {
                let (offset, position) = (entry.offset(base), entry.position);
                self.emit(Item::OffsetEntry { offset, position })
            })?,
            FileKind::TimeIndex => read_index(fs, path, |_, entry: TimeEntry| {
                let (timestamp, offset) = (entry.timestamp, entry.offset(base));
                self.emit(Item::TimeEntry { timestamp, offset })
            })?,
            FileKind::TransactionIndex => read_index(fs, path, |_, entry: AbortedTxn| {
                self.emit(Item::AbortedTransaction(entry))
            })?,
            FileKind::ProducerSnapshot => {
                let state = snapshot::decode(&read_small_file(fs, path)?, base, Expiry::Never);
                for (id, entry) in state.iter().flat_map(|state| state.iter()) {
                    self.emit(Item::Producer { id, entry: entry.clone() })?;
                }
                let kind = state.err().map(FindingKind::Snapshot);
                kind.map(|kind| Finding { path: path.to_owned(), kind })
            }
        };
        finding.map_or(Ok(()), |finding| self.emit(Item::Finding(finding)))
    }

    fn dump_log(&mut self, path: &Path) -> Result<(), OfflineError> {
        for scanned in SegmentScanner::open(self.fs, path)? {
            match scanned {
                ScanItem::Finding(finding) => self.emit(Item::Finding(finding))?,
                ScanItem::Batch(batch) => {
                    report_progress(self.progress, batch.stored_bytes)?;
                    self.dump_batch(path, &batch)?;
                }
            }
        }
        Ok(())
    }

    fn dump_batch(&mut self, path: &Path, batch: &SegmentBatch) -> Result<(), OfflineError> {
        let bytes = batch.read().map_err(OfflineError::io(path))?;
        let is_valid = SegmentBatch::crc_matches(&bytes);
        let crc = if is_valid { CrcState::Good } else { CrcState::Bad };
        self.emit(Item::Batch { position: batch.position, header: batch.header, crc })?;
        if self.depth == Depth::Batches {
            return Ok(());
        }
        let finding = for_each_record(path, batch, |record| {
            self.emit(Item::Record(to_owned_record(&batch.header, record)))
        })?;
        finding.map_or(Ok(()), |finding| self.emit(Item::Finding(finding)))
    }
}

/// Decodes a checkpoint or another small metadata file. The inner error describes invalid content.
pub(super) fn decode_metadata_file(
    fs: &dyn FileSystem,
    path: &Path,
    path_kind: PathKind,
) -> Result<Result<Vec<Item>, FindingKind>, OfflineError> {
    let bytes = read_small_file(fs, path)?;
    let has_sibling = |name| fs.exists(&path.with_file_name(name)).unwrap_or(false);
    if bytes.is_empty()
        && matches!(path_kind, PathKind::Checkpoint(_) | PathKind::LeaderEpochs)
        && ![BOOT_ID_FILE, SEGMENT_SEALS].into_iter().any(has_sibling)
    {
        // Apache Kafka creates these files empty and writes to them later.
        return Ok(Ok(Vec::new()));
    }
    if path_kind == PathKind::SegmentSeals {
        let items = seal::parse(&bytes).by_base.into_values().map(Item::Seal).collect();
        let rest = bytes.len().saturating_sub(seal::valid_bytes(&bytes)) as u64;
        return Ok(if rest == 0 { Ok(items) } else { Err(FindingKind::IndexTail { bytes: rest }) });
    }
    let Ok(text) = std::str::from_utf8(&bytes) else { return Ok(Err(FindingKind::NotText)) };
    let checkpoint = |error: checkpoint::TextError| FindingKind::Checkpoint(error.with_path(path));
    Ok(match path_kind {
        PathKind::LeaderEpochs => match LeaderEpochCache::parse(text) {
            Ok(epochs) => Ok(epochs.entries().iter().copied().map(Item::Epoch).collect()),
            Err(error) => Err(FindingKind::Epochs(error)),
        },
        PathKind::PartitionMetadata => match ottla_storage::partition_metadata::parse(text) {
            Some(id) => Ok(vec![Item::TopicId(id)]),
            None => Err(FindingKind::TopicId),
        },
        PathKind::Checkpoint(kind) => checkpoint::parse_offsets(text)
            .map(|offsets| {
                let item = |(partition, offset)| Item::Checkpoint { kind, partition, offset };
                offsets.into_iter().map(item).collect()
            })
            .map_err(checkpoint),
        PathKind::MetaProperties => MetaProperties::parse(text)
            .map(|meta| vec![Item::MetaProperties(meta)])
            .map_err(checkpoint),
        PathKind::CleanShutdown => {
            Ok(vec![Item::CleanShutdown { broker_epoch: checkpoint::parse_clean_shutdown(text) }])
        }
        _ => Ok(Vec::new()),
    })
}
