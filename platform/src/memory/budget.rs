//! Divides `ottla.memory.bytes` into shares, and each share into pools.
//!
//! No pool borrows from another, so that clients cannot take the memory that replication needs.

use std::sync::Arc;

use ottla_config::{BrokerConfig, ByteSize};
use ottla_memory::Pool;

const MIB: usize = 1 << 20;
/// The rest of the machine or container is for the program, the kernel's buffers and the page cache.
const DEFAULT_PERCENT: u64 = 70;
/// The budget where the machine's memory is unknown.
const FALLBACK_BYTES: u64 = 4 << 30;

/// The parts of the budget that operators see.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Share {
    State,
    Clients,
    Replication,
    Background,
}

impl Share {
    pub const ALL: [Self; 4] = [Self::State, Self::Clients, Self::Replication, Self::Background];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Clients => "clients",
            Self::Replication => "replication",
            Self::Background => "background",
        }
    }
}

/// What a pool is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    Replicas,
    Producers,
    Coordinators,

    Connections,
    Sessions,
    Requests,
    LargeRequests,
    Responses,
    Decompression,

    TailCache,
    PeerSend,
    PeerReceive,

    Compaction,
    Tables,
    Uploads,
    Downloads,
    RemoteCache,
    /// Backups, restores, repairs and moves between log directories.
    Recovery,
    Mirrors,
    Console,
    /// Of the schema registry and the Iceberg catalog.
    HttpBodies,
    SchemaCache,
}

/// One row of [`POOLS`].
#[derive(Debug)]
pub struct PoolSpec {
    pub purpose: Purpose,
    pub share: Share,
    /// The label in metrics and messages.
    pub name: &'static str,
    /// Of the whole budget.
    pub percent: usize,
    /// More would bring nothing, and is left to the page cache.
    bytes_max: usize,
}

const fn pool(purpose: Purpose, share: Share, name: &'static str, percent: usize) -> PoolSpec {
    PoolSpec { purpose, share, name, percent, bytes_max: usize::MAX }
}

impl PoolSpec {
    const fn at_most_mib(self, mib: usize) -> Self {
        Self { bytes_max: mib * MIB, ..self }
    }
}

/// Every pool, in the order of [`Purpose`].
pub const POOLS: &[PoolSpec] = &[
    pool(Purpose::Replicas, Share::State, "replicas", 30),
    pool(Purpose::Producers, Share::State, "producers", 4),
    pool(Purpose::Coordinators, Share::State, "coordinators", 6),
    // Clients.
    pool(Purpose::Connections, Share::Clients, "connections", 9),
    pool(Purpose::Sessions, Share::Clients, "sessions", 1),
    pool(Purpose::Requests, Share::Clients, "requests", 5).at_most_mib(512),
    pool(Purpose::LargeRequests, Share::Clients, "large_requests", 1).at_most_mib(256),
    pool(Purpose::Responses, Share::Clients, "responses", 5),
    pool(Purpose::Decompression, Share::Clients, "decompression", 4),
    // Replication.
    pool(Purpose::TailCache, Share::Replication, "tail_cache", 7).at_most_mib(64),
    pool(Purpose::PeerSend, Share::Replication, "peer_send", 4),
    pool(Purpose::PeerReceive, Share::Replication, "peer_receive", 4),
    // Background work. Each kind has its own pool, because any of them may wait long for another system.
    pool(Purpose::Compaction, Share::Background, "compaction", 2).at_most_mib(128),
    pool(Purpose::Tables, Share::Background, "tables", 6).at_most_mib(256),
    pool(Purpose::Uploads, Share::Background, "uploads", 2).at_most_mib(256),
    pool(Purpose::Downloads, Share::Background, "downloads", 2),
    pool(Purpose::RemoteCache, Share::Background, "remote_cache", 2).at_most_mib(128),
    pool(Purpose::Recovery, Share::Background, "recovery", 1),
    pool(Purpose::Mirrors, Share::Background, "mirrors", 2),
    pool(Purpose::Console, Share::Background, "console", 1).at_most_mib(256),
    pool(Purpose::HttpBodies, Share::Background, "http_bodies", 1).at_most_mib(128),
    pool(Purpose::SchemaCache, Share::Background, "schema_cache", 1).at_most_mib(64),
];

const _: () = {
    let (mut index, mut percent) = (0, 0);
    while index < POOLS.len() {
        assert!(POOLS[index].purpose as usize == index);
        percent += POOLS[index].percent;
        index += 1;
    }
    assert!(percent == 100);
};

/// One broker's pools. Clones refer to the same pools.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    total: usize,
    pools: Arc<[Pool]>,
}

impl Default for MemoryBudget {
    fn default() -> Self {
        Self::new(ByteSize(FALLBACK_BYTES).to_usize())
    }
}

impl MemoryBudget {
    #[must_use]
    pub fn new(total: usize) -> Self {
        let pool = |spec: &PoolSpec| Pool::new((total / 100 * spec.percent).min(spec.bytes_max));
        Self { total, pools: POOLS.iter().map(pool).collect() }
    }

    /// The budget of a broker whose machine or container has `usable` bytes. A key for one pool replaces that
    /// pool's size.
    #[must_use]
    pub fn from_config(config: &BrokerConfig, usable: Option<u64>) -> Self {
        let default = usable.map_or(FALLBACK_BYTES, |bytes| bytes / 100 * DEFAULT_PERCENT);
        let budget = Self::new(config.node.memory.unwrap_or(ByteSize(default)).to_usize());
        for (purpose, size) in [
            (Purpose::Requests, config.connections.queued_bytes_max),
            (Purpose::Compaction, config.log.cleaner.dedupe_buffer),
            (
                Purpose::LargeRequests,
                config.connections.queued_bytes_max.map(|size| ByteSize(size.0 / 5)),
            ),
            (Purpose::Tables, config.iceberg.memory),
        ] {
            if let Some(size) = size {
                budget.pool(purpose).set_capacity(size.to_usize());
            }
        }
        budget
    }

    #[must_use]
    pub const fn total(&self) -> usize {
        self.total
    }

    #[must_use]
    pub fn pool(&self, purpose: Purpose) -> &Pool {
        &self.pools[purpose as usize]
    }

    /// The part of the process's `resident` bytes that exceeds all reservations.
    #[must_use]
    pub fn unaccounted(&self, resident: u64) -> u64 {
        resident.saturating_sub(self.pools.iter().map(|pool| pool.usage().used as u64).sum())
    }

    pub fn pools(&self) -> impl Iterator<Item = (&'static PoolSpec, &Pool)> {
        POOLS.iter().zip(self.pools.iter())
    }
}
