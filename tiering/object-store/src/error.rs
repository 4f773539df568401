//! Defines [`StoreError`]: the kind and cause of a failed object store request, with a hint for the operator.
//!
//! An error never contains a secret. Callers decide whether to retry.

use std::io;

/// The category of a store error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The object does not exist, or is not yet visible in an eventually consistent store.
    NotFound,
    /// The store is throttling or overloaded.
    Busy,
    /// The store does not respond, or not in time.
    Unavailable,
    /// The response is truncated or malformed.
    BadResponse,
    /// The store is out of space.
    Full,
    /// The key is missing or not accepted.
    Credentials,
    /// The credentials lack the permission.
    AccessDenied,
    /// The clocks of broker and store differ too much for request signatures.
    ClockSkew,
    /// The bucket is in another region.
    WrongRegion,
    /// There is no such bucket.
    NoSuchBucket,
    /// It is not the store that the cluster uses, such as an empty mount point.
    WrongStore,
    /// A setting is wrong.
    InvalidConfig,
    /// The local data to upload could not be read.
    Source,
    Other,
}

/// Why a store request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}; {hint}")]
pub struct StoreError {
    pub kind: StoreErrorKind,
    pub cause: String,
    /// What the operator can do about the error.
    pub hint: String,
}

impl StoreError {
    pub fn new(kind: StoreErrorKind, cause: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), hint: hint.into() }
    }

    /// Whether the error may go away without intervention.
    #[must_use]
    pub const fn is_temporary(&self) -> bool {
        matches!(
            self.kind,
            StoreErrorKind::Busy | StoreErrorKind::Unavailable | StoreErrorKind::BadResponse
        )
    }

    /// Whether the store works but rejects this request, as a write-once bucket rejects overwrites and
    /// deletes.
    #[must_use]
    pub const fn is_rejected(&self) -> bool {
        matches!(self.kind, StoreErrorKind::AccessDenied | StoreErrorKind::Other)
    }

    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        matches!(self.kind, StoreErrorKind::NotFound)
    }

    pub(crate) fn not_found(name: &str) -> Self {
        let hint = "another client deleted it, or it is not visible yet; do not let other clients \
             change the bucket";
        Self::new(StoreErrorKind::NotFound, format!("there is no object {name}"), hint)
    }

    /// The data to upload cannot be read.
    #[must_use]
    pub fn unreadable_source(name: &str, error: &io::Error) -> Self {
        let cause = format!("cannot read the data to upload as {name}: {error}");
        Self::new(StoreErrorKind::Source, cause, "check this broker's disk")
    }

    /// The upload source supplied a different length than it declared.
    pub(crate) fn length_mismatch(name: &str, expected: u64, actual: u64) -> Self {
        let cause = format!("expected {expected} bytes to upload as {name}, but read {actual}");
        Self::new(StoreErrorKind::Source, cause, "nothing was written; the broker will retry")
    }

    pub(crate) fn too_long(name: &str, bytes: u64) -> Self {
        let cause = format!("{name} has {bytes} bytes, too many for one read");
        Self::new(
            StoreErrorKind::Other,
            cause,
            "Ottla did not write this object; do not let other clients change the bucket",
        )
    }
}
