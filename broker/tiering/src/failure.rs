//! Why a step came to nothing, in words for the log.
//!
//! Owns: whose fault it is, by which it is decided who waits. Never: tries anything again.

use ottla_objects::{StoreError, Trouble};
use ottla_platform::host::Unfinished;
use ottla_remote::list::OutOfOrder;
use ottla_remote::{FormatError, ManifestError};
use ottla_replication::partition::{PartitionError, RemoteMarkError};

/// What went wrong.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error(transparent)]
    Mark(#[from] RemoteMarkError),
    #[error("the object {name} cannot be used: {error}")]
    Object { name: String, error: FormatError },
    #[error("what the replicas know of the second tier cannot be used: {0}")]
    Note(FormatError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(
        "{name} has {found} bytes in the store, and {expected} were written; it is tried again"
    )]
    Length { name: String, expected: u64, found: u64 },
    #[error("{0} was written and is no longer in the store; the records are uploaded again")]
    Vanished(String),
    #[error("the list in the store and the partition's mark do not agree: {0}")]
    Order(#[from] OutOfOrder),
    #[error("the segment is too large for an index: {0}")]
    Size(#[from] std::num::TryFromIntError),
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
}

impl Failure {
    /// All partitions would fail now.
    #[must_use]
    pub const fn is_of_store(&self) -> bool {
        match self {
            Self::Store(error) => !matches!(error.trouble, Trouble::Absent | Trouble::Source),
            _ => false,
        }
    }

    /// The records could not be read here: another attempt begins anew.
    pub(crate) const fn is_of_source(&self) -> bool {
        matches!(self, Self::Store(StoreError { trouble: Trouble::Source, .. }))
    }

    /// Somebody else leads, or was faster: nothing is wrong.
    #[must_use]
    pub const fn is_usual(&self) -> bool {
        match self {
            Self::Mark(RemoteMarkError::Stale(_) | RemoteMarkError::Group(_)) => true,
            Self::Mark(RemoteMarkError::Partition(error)) | Self::Partition(error) => {
                matches!(error, PartitionError::NotLeader(_) | PartitionError::Deleted(_))
            }
            _ => false,
        }
    }
}
