//! The `ottla.balance*` settings, and the waiting times that derive from them.

use serde::{Deserialize, Serialize};

use crate::cluster::Millis;

/// The bytes per second that the brokers' throttle gives each move at least.
pub const MOVE_RATE_MIN: u64 = 16 << 10;

/// `ottla.balance`. Brokers that are leaving or in maintenance are served in every mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Repairs, and evens out replicas and leaders.
    #[default]
    On,
    /// Only voters, missing replicas, racks and disks over the limit.
    Repair,
    Off,
    /// A mode of a later release, treated like `Off`.
    #[serde(other)]
    Unknown,
}

impl Mode {
    pub(crate) fn repairs(self) -> bool {
        matches!(self, Self::On | Self::Repair)
    }
}

/// The balancer's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub mode: Mode,
    /// `ottla.balance.absent.ms`: how long a broker is down before its replicas are replaced.
    pub absent_ms: Millis,
    /// `ottla.balance.disk.percent`
    pub disk_percent: u8,
    /// `ottla.balance.bytes.per.second`, into each broker. The caller enforces it.
    pub bytes_per_second: u64,
    /// `ottla.balance.interval.ms`. Planning more often, say whenever moves finish, is safe.
    pub interval_ms: Millis,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            mode: Mode::On,
            absent_ms: 15 * 60_000,
            disk_percent: 80,
            bytes_per_second: 50 << 20,
            interval_ms: 10_000,
        }
    }
}

impl Settings {
    /// How long the brokers and the controller must be unchanged before replicas move.
    #[must_use]
    pub const fn settle_ms(&self) -> Millis {
        self.interval_ms.saturating_mul(3)
    }

    /// How long after a move a partition is not moved again for bytes or traffic. An older
    /// [`moved_at`](crate::Partition::moved_at) can be forgotten.
    #[must_use]
    pub const fn cool_down_ms(&self) -> Millis {
        self.interval_ms.saturating_mul(60)
    }

    /// How long a partition may have no leader before balancing goes on without it.
    pub(crate) fn election_ms(&self) -> Millis {
        self.settle_ms().max(10_000)
    }

    /// How long a move may make no progress before it is reported as stalled.
    #[must_use]
    pub fn stall_ms(&self) -> Millis {
        self.interval_ms.saturating_mul(12).max(30_000)
    }
}
