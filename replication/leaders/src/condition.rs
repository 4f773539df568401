//! What a node measures about itself and sends in its heartbeats, and how two such reports compare.
//!
//! `fitness` draws the conclusions. A delay that was not measured is `None`, and is neither good nor bad.

use std::fmt;
use std::time::Duration;

/// One delay is clearly worse than another if it is this many times as long.
const RATIO: u32 = 4;
/// Below this write rate, its load does not explain a disk's latency.
pub const BUSY_BYTES_PER_SECOND: u64 = 1 << 20;

/// What can make a node slow. A busy CPU also delays the others, so it comes first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource {
    Cpu,
    Disk,
    Network,
}

impl Resource {
    pub const ALL: [Self; 3] = [Self::Cpu, Self::Disk, Self::Network];

    /// The name in metric labels.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cpu => "cpu",
            Self::Disk => "disk",
            Self::Network => "network",
        }
    }

    /// Clients hardly notice a shorter delay, however fast the peers are.
    const fn slow_from(self) -> Duration {
        Duration::from_millis(match self {
            Self::Cpu | Self::Network => 20,
            Self::Disk => 100,
        })
    }

    /// From this delay on a node has more work than it can do, whatever its peers' delays are.
    #[must_use]
    pub const fn overloaded_from(self) -> Duration {
        Duration::from_millis(match self {
            Self::Cpu => 100,
            Self::Disk => 250,
            Self::Network => 200,
        })
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Cpu { "CPU" } else { self.name() })
    }
}

/// A node's report about itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Condition {
    /// It has replicated partitions. A node is compared only with its kind: a dedicated controller is idle.
    pub has_partitions: bool,
    /// How long a task that is ready waits for a thread.
    pub cpu: Option<Duration>,
    /// How much longer than its shortest a round trip takes, on the node's best link.
    pub network: Option<Duration>,
    /// The latency of its slowest disk.
    pub disk: Option<Duration>,
    /// The write rate of that disk.
    pub disk_bytes_per_second: u64,
    /// The longest operation of the last seconds, on the disk where that is shortest.
    pub stall: Duration,
    /// One of its disks hangs.
    pub disk_hangs: bool,
    /// It has found itself much slower than its peers.
    pub slow: Option<Resource>,
    /// It is as slow, but that came with its leaders, so it keeps them. At most one of the two is set.
    pub busy: Option<Resource>,
}

/// How large a difference a comparison requires.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Margin {
    Full,
    /// For a node that is slow already, so that it does not alternate at the limit.
    Half,
}

impl Condition {
    #[must_use]
    pub const fn delay(&self, resource: Resource) -> Option<Duration> {
        match resource {
            Resource::Cpu => self.cpu,
            Resource::Disk => self.disk,
            Resource::Network => self.network,
        }
    }

    /// The time that one step of an election takes here.
    pub(crate) fn total_delay(&self) -> Duration {
        let delays = Resource::ALL.into_iter().filter_map(|resource| self.delay(resource));
        delays.fold(Duration::ZERO, Duration::saturating_add)
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        let is_late = |one: Resource| self.delay(one) >= Some(one.overloaded_from());
        self.busy.is_some() || Resource::ALL.into_iter().any(is_late)
    }

    /// What makes it much slower than its peers, whether or not it gives up its leaders.
    pub(crate) fn worse_in(&self) -> Option<Resource> {
        self.slow.or(self.busy)
    }

    /// Whether this node would serve clients clearly better than `other`, whose `resource` is in question.
    pub(crate) fn is_better_than(&self, other: &Self, resource: Resource, margin: Margin) -> bool {
        let (Some(own), Some(theirs)) = (self.delay(resource), other.delay(resource)) else {
            return false;
        };
        let theirs = if margin == Margin::Half { theirs.saturating_mul(2) } else { theirs };
        // A disk that is late because it writes much more is saturated, not slow.
        let has_less_work = resource == Resource::Disk
            && other.disk_bytes_per_second >= BUSY_BYTES_PER_SECOND
            && self.disk_bytes_per_second < other.disk_bytes_per_second / 2;
        theirs >= resource.slow_from().max(own.saturating_mul(RATIO))
            && !(has_less_work || self.is_overloaded() || self.disk_hangs)
    }

    /// Whether this node has a disk that clearly does not share a stall of this length.
    pub(crate) fn escapes_stall(&self, stall: Duration) -> bool {
        self.stall.saturating_mul(RATIO) <= stall
    }
}
