//! Divides the process's open file limit (`ulimit -n`) between log files and client connections.
//!
//! Callers enforce the shares.

use rustix::process::{Resource, getrlimit};

/// The maximum number of file descriptors for each use. The remainder is for peer links, listeners, HTTP,
/// object stores, and directories being listed or synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescriptorBudget {
    pub files: u32,
    pub connections: u32,
}

impl DescriptorBudget {
    /// Computes the shares from the process's current soft limit.
    #[must_use]
    pub fn for_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        let limit = limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
        // Files get the smaller share: reopening one takes microseconds, and a connection cannot be reopened.
        let files = limit / 4;
        let reserve = (limit / 8).clamp(32, 1_024);
        Self { files, connections: (limit - files).saturating_sub(reserve).max(1) }
    }
}
