//! How the process's limit on open files (`ulimit -n`) is divided.
//!
//! Owns: the shares of log files and client connections. Never: enforces them.

use rustix::process::{Resource, getrlimit};

/// The most file descriptors that each use may take. The remainder is for links between brokers, listeners,
/// HTTP, object stores, and folders while they are listed or synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescriptorBudget {
    pub files: u32,
    pub connections: u32,
}

impl DescriptorBudget {
    /// For this process's soft limit, as it is now.
    #[must_use]
    pub fn here() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        let limit = limit.and_then(|limit| u32::try_from(limit).ok()).unwrap_or(u32::MAX);
        // Files get the smaller share: reopening one takes microseconds, and a connection cannot be reopened.
        let files = limit / 4;
        let reserve = (limit / 8).clamp(32, 1_024);
        Self { files, connections: (limit - files).saturating_sub(reserve).max(1) }
    }
}
