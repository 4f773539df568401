//! A test fixture with one log on a simulated disk.
//!
//! It does the broker's work around the log: checkpoints, time and reopening. The tests choose the steps.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, MonoTime, Now, Offset, Timestamp, TopicPartition};
use ottla_protocol::records::{Batch, BatchBuilder, Compression, HEADER, NewRecord};
use ottla_storage::checkpoint::{CheckpointKind, read_offsets, write_offsets};
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{CleanError, CleanRun, OffsetMapOptions, Unlimited};
use ottla_storage::fs::sim::SimOptions;
use ottla_storage::fs::{FileSystem, SimFileSystem};
use ottla_storage::log::LeaderBatch;
use ottla_storage::{
    AppendError, AppendInfo, AppendOrigin, LeaderAppend, LogError, LogResources, LogSettings,
    OpenContext, PartitionLog, RecoveryReport, Shutdown, UnsyncedDamage,
};

use super::model::Record;

pub(crate) const DISK: &str = "/data";

/// A disk, the settings of the one log on it, and the clock.
pub(crate) struct Fixture {
    pub(crate) sim: SimFileSystem,
    pub(crate) settings: LogSettings,
    pub(crate) compaction: CompactionSettings,
    pub(crate) unsynced_damage: UnsyncedDamage,
    pub(crate) millis: i64,
}

impl Fixture {
    pub(crate) fn new(seed: u64, options: SimOptions, settings: LogSettings) -> Self {
        let sim = SimFileSystem::new(seed, options);
        sim.create_dir_all(Path::new(DISK)).expect("create");
        sim.sync_disk(Path::new(DISK)).expect("sync");
        Self {
            sim,
            settings,
            compaction: CompactionSettings {
                delete_retention: Duration::from_millis(500),
                ..CompactionSettings::default()
            },
            unsynced_damage: UnsyncedDamage::Truncate,
            millis: 1_000_000,
        }
    }

    pub(crate) fn fs(&self) -> Arc<dyn FileSystem> {
        Arc::new(self.sim.clone())
    }

    pub(crate) fn dir() -> PathBuf {
        Path::new(DISK).join("topic-0")
    }

    pub(crate) fn now(&self) -> Now {
        let mono = MonoTime::from_start(Duration::from_millis(self.millis as u64));
        Now { mono, wall: Timestamp(self.millis) }
    }

    pub(crate) fn partition() -> TopicPartition {
        TopicPartition::new("topic", 0)
    }

    fn checkpointed(&self, kind: CheckpointKind) -> Option<Offset> {
        let offsets =
            read_offsets(&self.sim, Path::new(DISK), kind).expect("checkpoints are whole");
        offsets.get(&Self::partition()).copied()
    }

    /// The log of a new partition.
    pub(crate) fn create(&self) -> PartitionLog {
        let ctx = OpenContext::new(self.now(), LogResources::new(16, 1 << 16));
        PartitionLog::create(self.fs(), Self::dir(), self.settings.clone(), &ctx).expect("create")
    }

    /// Opens the log with the checkpointed offsets.
    pub(crate) fn open(
        &self,
        shutdown: Shutdown,
    ) -> Result<(PartitionLog, RecoveryReport), LogError> {
        // Sync as `LogDir::open` does, because a killed process may have created the directory.
        self.sim.sync_dir(Path::new(DISK)).expect("sync");
        if !self.sim.exists(&Self::dir()).expect("exists") {
            // A crash lost the directory before its first flush. Recreate it, as the broker does.
            return Ok((self.create(), RecoveryReport::default()));
        }
        let recovery_point = self.checkpointed(CheckpointKind::RecoveryPoint);
        let ctx = OpenContext {
            recovery_point: recovery_point.unwrap_or(Offset::ZERO),
            log_start: self.checkpointed(CheckpointKind::LogStart),
            shutdown,
            unsynced_damage: self.unsynced_damage,
            ..OpenContext::new(self.now(), LogResources::new(16, 1 << 16))
        };
        PartitionLog::open(self.fs(), Self::dir(), self.settings.clone(), &ctx).inspect(
            |(log, _)| assert_eq!(log.missing_segments(), None, "no file was deleted by hand"),
        )
    }

    pub(crate) fn checkpoint(
        &self,
        kind: CheckpointKind,
        offset: Offset,
    ) -> Result<(), ottla_storage::checkpoint::CheckpointError> {
        let offsets = [(Self::partition(), offset)].into();
        write_offsets(&self.sim, Path::new(DISK), kind, &offsets)
    }

    pub(crate) fn append(
        &self,
        log: &mut PartitionLog,
        builder: BatchBuilder,
        records: &[Record],
    ) -> Result<AppendInfo, AppendError> {
        let bytes = build(builder, records);
        let header = *Batch::parse(&bytes).expect("built").header();
        let batch = LeaderBatch { header, payload: bytes.slice(HEADER..) };
        let append = LeaderAppend {
            batches: &[batch],
            origin: AppendOrigin::Coordinator,
            frame_bytes: bytes.len(),
        };
        let epoch = log.latest_epoch().unwrap_or(LeaderEpoch(0));
        log.append_as_leader(&append, epoch, self.now())
    }

    /// Runs a full cleaning with `from` as the cleaner checkpoint. Returns the new checkpoint.
    pub(crate) fn clean(
        &self,
        log: &mut PartitionLog,
        from: Offset,
    ) -> Result<Option<Offset>, CleanError> {
        let failed = |error: LogError| match error {
            LogError::Io { source, .. } => CleanError::Io { base: Offset::ZERO, source },
            _ => CleanError::Changed,
        };
        let last_stable = log.last_stable(log.log_end());
        let now = self.now();
        let range = log
            .cleanable_range(Some(from), last_stable, &self.compaction, now.wall)
            .map_err(failed)?;
        if range.dirty_bytes == 0 {
            return Ok(None);
        }
        let plan = log.clean_plan(&range, &self.compaction).map_err(failed)?;
        let memory = OffsetMapOptions { bytes: 1 << 12, seeds: [1, 2] };
        let mut run = CleanRun::start(plan, memory, now.wall, &mut Unlimited)?;
        while let Some(group) = run.next_group(&mut Unlimited)? {
            log.swap_in(group, now)?;
        }
        Ok(Some(run.report().cleaned_up_to))
    }
}

pub(crate) fn build(mut builder: BatchBuilder, records: &[Record]) -> Bytes {
    for record in records {
        let new = NewRecord {
            key: Some(&record.key),
            value: record.value.as_deref(),
            ..NewRecord::at(Timestamp(record.timestamp))
        };
        builder.push(new).expect("fits");
    }
    builder.build().expect("built")
}

pub(crate) fn plain() -> BatchBuilder {
    BatchBuilder::new(Compression::NONE)
}
