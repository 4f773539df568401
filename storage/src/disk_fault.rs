//! Decides which errors may fail a log directory.
//!
//! Taking a directory offline needs a [`DiskFault`], and only an error that the file system has reported
//! makes one. So an error that Ottla makes up, such as a refusal in an `io::Error`, cannot fail a healthy
//! disk.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use ottla_planted_bugs::PlantedBug;
use rustix::io::Errno;
use thiserror::Error;

/// An error from the file system after which nothing in its log directory can be relied on.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct DiskFault(Arc<str>);

impl DiskFault {
    /// `None` if only one file or the process has a problem. A full disk, a file that is too short and a lack
    /// of file descriptors are not disk faults. Apache Kafka takes a directory offline for each of these.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        let is_benign = matches!(
            error.kind(),
            ErrorKind::AlreadyExists | ErrorKind::Interrupted | ErrorKind::WouldBlock
        );
        Self::of_unfinished_change(error).filter(|_| !is_benign && !is_shortage(error))
    }

    /// For a change that stopped halfway and cannot be undone. Any error of the file system counts then.
    #[must_use]
    pub fn of_unfinished_change(error: &io::Error) -> Option<Self> {
        let is_planted =
            PlantedBug::RefusalFailsDisk.is_active() && error.kind() == ErrorKind::Other;
        (is_reported(error) || is_planted).then(|| Self(error.to_string().into()))
    }

    /// Puts the operation that failed in front of the message.
    #[must_use]
    pub fn context(&self, operation: impl Display) -> Self {
        Self(format!("{operation}: {self}").into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<DiskFault> for io::Error {
    fn from(fault: DiskFault) -> Self {
        Self::other(fault)
    }
}

/// Whether the process (`EMFILE`) or the machine (`ENFILE`) has no file descriptor left.
#[must_use]
pub fn is_out_of_descriptors(error: &io::Error) -> bool {
    matches!(errno(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Whether a call lacked space, memory or file descriptors, and may succeed later.
#[must_use]
pub fn is_shortage(error: &io::Error) -> bool {
    use ErrorKind::{OutOfMemory, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | OutOfMemory)
        || is_out_of_descriptors(error)
}

/// Whether [`DiskFault::of`] finds one.
#[must_use]
pub fn is_disk_fault(error: &io::Error) -> bool {
    DiskFault::of(error).is_some()
}

/// Why a log or a write-ahead log has stopped until the next start.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum OfflineCause {
    /// Its log directory fails too.
    #[error(transparent)]
    Disk(DiskFault),
    /// The disk is healthy, so the directory's other logs stay in service.
    #[error("{0}")]
    Internal(Arc<str>),
}

impl OfflineCause {
    /// The cause for an `operation` that stopped halfway.
    pub(crate) fn of(operation: impl Display, error: &io::Error) -> Self {
        match DiskFault::of_unfinished_change(error) {
            Some(fault) => Self::Disk(fault.context(operation)),
            None => Self::Internal(format!("{operation}: {error}").into()),
        }
    }

    #[must_use]
    pub const fn disk_fault(&self) -> Option<&DiskFault> {
        match self {
            Self::Disk(fault) => Some(fault),
            Self::Internal(_) => None,
        }
    }
}

impl From<OfflineCause> for io::Error {
    fn from(cause: OfflineCause) -> Self {
        match cause {
            OfflineCause::Disk(fault) => fault.into(),
            OfflineCause::Internal(_) => Self::other(cause),
        }
    }
}

/// An error that the file system has reported, with another message.
#[derive(Debug, Error)]
#[error("{message}")]
struct Reported {
    message: String,
    errno: Option<Errno>,
}

/// The file system's error number, which rewording keeps.
fn errno(error: &io::Error) -> Option<Errno> {
    Errno::from_io_error(error).or_else(|| error.get_ref()?.downcast_ref::<Reported>()?.errno)
}

fn is_reported(error: &io::Error) -> bool {
    error.raw_os_error().is_some()
        || error.get_ref().is_some_and(|inner| inner.is::<Reported>() || inner.is::<DiskFault>())
}

/// Gives `error` another message. It keeps its kind and number, and whether the file system has reported it.
pub(crate) fn reword(error: &io::Error, message: impl Into<String>) -> io::Error {
    let message = message.into();
    match is_reported(error) {
        true => io::Error::new(error.kind(), Reported { message, errno: errno(error) }),
        false => io::Error::new(error.kind(), message),
    }
}

pub(crate) fn clone_error(error: &io::Error) -> io::Error {
    error
        .raw_os_error()
        .map_or_else(|| reword(error, error.to_string()), io::Error::from_raw_os_error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_or_missing_disk_is_a_fault_and_a_shortage_is_not() {
        for errno in [Errno::IO, Errno::ROFS, Errno::NOENT, Errno::NXIO, Errno::STALE] {
            assert!(is_disk_fault(&errno.into()), "{errno:?}");
        }
        for errno in [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE, Errno::NOMEM] {
            assert!(!is_disk_fault(&errno.into()), "{errno:?}");
            let reworded = clone_error(&reword(&errno.into(), "other words"));
            assert!(!is_disk_fault(&reworded), "{errno:?}");
            assert!(DiskFault::of_unfinished_change(&errno.into()).is_some(), "{errno:?}");
        }
    }

    #[test]
    fn an_error_that_no_file_system_has_reported_is_never_a_fault() {
        let kinds = [ErrorKind::NotFound, ErrorKind::InvalidInput, ErrorKind::UnexpectedEof];
        for error in kinds.map(io::Error::from).into_iter().chain([io::Error::other("refused")]) {
            assert_eq!(DiskFault::of_unfinished_change(&error), None, "{error}");
            assert_eq!(DiskFault::of(&reword(&error, "other words")), None, "{error}");
            assert_eq!(DiskFault::of(&OfflineCause::of("a swap", &error).into()), None);
        }
    }

    #[test]
    fn a_fault_stays_one_when_it_is_reworded_copied_or_passed_on() {
        let reworded = reword(&Errno::ACCESS.into(), "owned by another user");
        assert_eq!(reworded.kind(), ErrorKind::PermissionDenied);
        let fault = DiskFault::of(&clone_error(&reworded)).unwrap().context("cannot open it");
        assert_eq!(fault.as_str(), "cannot open it: owned by another user");
        assert_eq!(DiskFault::of(&clone_error(&fault.clone().into())), Some(fault));
    }
}
