//! The on-disk log of one partition, with a synchronous API over a [`fs::FileSystem`].
//!
//! The crate implements segments, indexes, producer state, recovery, retention, compaction and flushing. It
//! knows nothing of replication or a cluster's topics, and uses no async runtime, socket or clock.

pub mod activity;
pub mod checkpoint;
pub mod cleaner;
mod disk_fault;
pub mod disk_queue;
mod error;
mod error_codes;
pub mod file_name;
pub mod flush;
pub mod fs;
mod handles;
pub mod index;
pub mod leader_epoch;
pub mod lock_budget;
pub mod log;
pub mod log_dir;
pub mod parallel;
pub mod partition_metadata;
pub mod producer_state;
mod remote_state_file;
pub mod seal;
pub mod segment;
mod settings;
mod time_search;
pub mod wal;

pub use cleaner::merge::MergeError;
pub use disk_fault::{DiskFault, OfflineCause, is_disk_fault, is_shortage};
pub use error::{AppendError, Damage, DamageFault, LogError, ReadError};
pub use handles::HandleCache;
pub use index::AbortedTxn;
pub use log::snapshot_transfer::{
    IncomingLog, IncomingLogError, LogManifest, OutgoingLog, OutgoingPlan, OwnPrefix,
    ReplaceLogError, ReplacedDir, SnapshotOffer, StagingContext,
};
pub use log::{
    AffectedTransaction, AfterDamage, AppendInfo, BackupEnd, CloseStep, ClosedRange, CopyCheck,
    DamagedRange, DeletedSegment, DeletionReason, Inspection, IntactRead, IntactRequest,
    LeaderAppend, LeaderBatch, LocatedRead, LogHealth, LogRead, LogResources, LogSlice, LogVersion,
    MinOneBatch, OpenContext, OpenSegments, PartitionLog, Rebuild, RebuildError, RebuildOptions,
    RecoveryReport, Replacement, Shutdown, StatePools, TailBudget, TieredRange, TimestampedOffset,
    TornTail, TxnCheckOutcome, UnsyncedDamage, Verification,
};
pub use producer_state::{AppendOrigin, ProducerError, VerificationGuard, VerificationMode};
pub use remote_state_file::RemoteStateFile;
pub use settings::{CleanupPolicy, LogSettings, MirrorRole, Retention};
pub use time_search::SearchMemory;

/// The directory of sample files written by Apache Kafka.
#[cfg(test)]
pub(crate) fn kafka_samples_dir() -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/records")
}
