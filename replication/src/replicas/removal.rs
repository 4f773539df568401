//! Decides when a partition directory that was renamed to `-delete` is removed.
//!
//! The delay lets an operator copy the records of a topic that was deleted by mistake.

use std::path::PathBuf;
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use ottla_storage::log_dir::PartitionDirName;

/// A directory that waits for its removal.
#[derive(Debug)]
pub(super) struct Removal {
    pub(super) path: PathBuf,
    /// `None` if the topic's config is unknown, as after a restart.
    delay: Option<Duration>,
    first_checked: Option<MonoTime>,
}

impl Removal {
    pub(super) const fn after(path: PathBuf, delay: Option<Duration>) -> Self {
        Self { path, delay, first_checked: None }
    }

    /// For a log whose records are still in another directory or on other brokers.
    pub(super) const fn immediate(path: PathBuf) -> Self {
        Self::after(path, Some(Duration::ZERO))
    }

    /// The directory's name, if an earlier process left it.
    pub(super) fn leftover_name(&self) -> Option<PartitionDirName> {
        PartitionDirName::parse(self.path.file_name().filter(|_| self.delay.is_none())?.to_str()?)
    }

    /// Whether the delay is over. It starts with the first call.
    pub(super) fn poll_due(&mut self, now: MonoTime, default_delay: Duration) -> bool {
        let start = *self.first_checked.get_or_insert(now);
        now >= start.plus(self.delay.unwrap_or(default_delay))
    }
}
