//! What health and the metrics show of a WAL.

use std::fmt;

/// Why small appends sync their segments although the WAL is in use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FallbackCause {
    LogFull,
    DiskFull,
    WriteFailed,
}

impl FallbackCause {
    pub const ALL: [Self; 3] = [Self::LogFull, Self::DiskFull, Self::WriteFailed];

    /// The value of a metric's label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::LogFull => "log_full",
            Self::DiskFull => "disk_full",
            Self::WriteFailed => "write_failed",
        }
    }
}

impl fmt::Display for FallbackCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LogFull => "it is full, because the disk is too slow for its checkpoints",
            Self::DiskFull => "it cannot grow, because the disk is full",
            Self::WriteFailed => "a write to it failed",
        })
    }
}

/// The state of a WAL after its last commit or checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WalStatus {
    /// The size limit; 0 while the WAL is not in use.
    pub bytes_max: u64,
    /// The bytes that the next checkpoint frees.
    pub live_bytes: u64,
    /// How many segments depend on the WAL. A sync of the whole disk would write all of them.
    pub unsynced_segments: u64,
    fallback_appends: [u64; FallbackCause::ALL.len()],
    /// The cause of the last fallback that has not been reported.
    pub(super) unreported: Option<FallbackCause>,
}

impl WalStatus {
    /// Whether a checkpoint is due. Half of the space is left for the appends during it.
    #[must_use]
    pub const fn is_filling(&self) -> bool {
        self.live_bytes > self.bytes_max / 2
    }

    /// How many appends have synced their segments for this cause, since the broker started.
    #[must_use]
    pub const fn fallback_appends(&self, cause: FallbackCause) -> u64 {
        self.fallback_appends[cause as usize]
    }

    pub(super) const fn count_fallback(&mut self, cause: FallbackCause, appends: usize) {
        self.fallback_appends[cause as usize] += appends as u64;
        self.unreported = Some(cause);
    }
}
