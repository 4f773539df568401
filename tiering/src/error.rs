//! The errors of upload and deletion steps.
//!
//! An error's origin decides whether one partition backs off or all do. This module does not retry.

use ottla_object_store::{StoreError, StoreErrorKind};
use ottla_platform::host::BlockingTaskFailed;
use ottla_protocol::model::Offset;
use ottla_replication::partition::{PartitionError, RemoteStateError};
use ottla_tiering_model::segment_list::OutOfOrder;
use ottla_tiering_model::{FormatError, ManifestError};

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum TieringError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    RemoteState(#[from] RemoteStateError),
    #[error("the object {name} cannot be used: {error}")]
    Object { name: String, error: FormatError },
    #[error("cannot decode the partition's upload state: {0}")]
    UploadState(FormatError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(
        "{name} has {found} bytes in the store, but {expected} were written; the broker will \
         retry"
    )]
    Length { name: String, expected: u64, found: u64 },
    #[error("{0} was written and is no longer in the store; the records are uploaded again")]
    Vanished(String),
    #[error("the segment list does not match the partition's remote state: {0}")]
    Order(#[from] OutOfOrder),
    #[error(
        "the object store has records up to offset {0} that this log lacks, as after a restore of its \
         disks; writes would reuse their offsets"
    )]
    BehindStore(Offset),
    #[error("the segment is too large for an index: {0}")]
    Size(#[from] std::num::TryFromIntError),
    #[error(transparent)]
    Unfinished(#[from] BlockingTaskFailed),
}

impl TieringError {
    /// Whether the store itself fails, so that all partitions are affected.
    #[must_use]
    pub const fn is_store_outage(&self) -> bool {
        match self {
            Self::Store(error) => {
                !matches!(error.kind, StoreErrorKind::NotFound | StoreErrorKind::Source)
            }
            _ => false,
        }
    }

    /// Whether the local records could not be read. The next attempt then starts over.
    pub(crate) const fn is_source_error(&self) -> bool {
        matches!(self, Self::Store(StoreError { kind: StoreErrorKind::Source, .. }))
    }

    /// Whether this is a normal result of a leader change, a deletion or a lost race.
    #[must_use]
    pub const fn is_expected(&self) -> bool {
        match self {
            Self::RemoteState(RemoteStateError::Stale(_) | RemoteStateError::Group(_)) => true,
            Self::RemoteState(RemoteStateError::Partition(error)) | Self::Partition(error) => {
                matches!(error, PartitionError::NotLeader(_) | PartitionError::Deleted(_))
            }
            _ => false,
        }
    }
}
