//! Lists the pools of `ottla.memory.bytes`, and the share that each belongs to.
//!
//! The pools borrow from one budget. Each share has a minimum, so that clients cannot starve replication. Its
//! pools have equal parts of that, so that work that waits for another system stops no other work.

use std::sync::Arc;

use ottla_config::{BrokerConfig, ByteSize};
use ottla_memory::{Budget, BudgetUsage, Lifetime, Pool, PoolLimits};

const MIB: usize = 1 << 20;
/// The rest of the machine or container is for the program, the kernel's buffers and the page cache.
const DEFAULT_PERCENT: u64 = 70;
/// The budget where the machine's memory is unknown.
const FALLBACK_BYTES: u64 = 4 << 30;
/// With the default budget, this is half of the machine or container.
const REPLICAS_PERCENT: usize = 72;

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

    /// The part of the budget that the share can always use.
    const fn minimum_percent(self) -> usize {
        match self {
            Self::State => 3,
            Self::Clients => 12,
            Self::Replication | Self::Background => 6,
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
    /// Of the schema registry, the Iceberg catalog and the REST API.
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
    pub lifetime: Lifetime,
    /// In percent of the budget and in MiB, for a cache or buffer that gains nothing from more.
    maximum: Option<(usize, usize)>,
}

const fn pool(purpose: Purpose, share: Share, name: &'static str, lifetime: Lifetime) -> PoolSpec {
    PoolSpec { purpose, share, name, lifetime, maximum: None }
}

const fn background(purpose: Purpose, name: &'static str) -> PoolSpec {
    pool(purpose, Share::Background, name, Lifetime::Reclaimable)
}

impl PoolSpec {
    const fn at_most(self, percent: usize, mib: usize) -> Self {
        Self { maximum: Some((percent, mib)), ..self }
    }

    fn limits(&self, total: usize) -> PoolLimits {
        let pools = POOLS.iter().filter(|other| other.share == self.share).count();
        let percent = |percent: usize| total / 100 * percent;
        let maximum = self.maximum.map_or(usize::MAX, |(part, mib)| percent(part).min(mib * MIB));
        let minimum = maximum.min(percent(self.share.minimum_percent()) / pools);
        PoolLimits { lifetime: self.lifetime, minimum, maximum }
    }
}

/// Every pool, in the order of [`Purpose`].
pub const POOLS: &[PoolSpec] = {
    use Lifetime::{Lasting, Reclaimable, Transient};
    use Share::{Background, Clients, Replication, State};
    &[
        pool(Purpose::Replicas, State, "replicas", Lasting),
        pool(Purpose::Producers, State, "producers", Lasting),
        pool(Purpose::Coordinators, State, "coordinators", Lasting),
        pool(Purpose::Connections, Clients, "connections", Lasting),
        pool(Purpose::Sessions, Clients, "sessions", Transient),
        pool(Purpose::Requests, Clients, "requests", Transient),
        pool(Purpose::LargeRequests, Clients, "large_requests", Transient),
        pool(Purpose::Responses, Clients, "responses", Transient),
        pool(Purpose::Decompression, Clients, "decompression", Transient),
        pool(Purpose::TailCache, Replication, "tail_cache", Reclaimable).at_most(7, 64),
        pool(Purpose::PeerSend, Replication, "peer_send", Transient).at_most(4, 2_048),
        pool(Purpose::PeerReceive, Replication, "peer_receive", Transient).at_most(4, 2_048),
        background(Purpose::Compaction, "compaction").at_most(25, 1_024),
        background(Purpose::Tables, "tables").at_most(10, 256),
        background(Purpose::Uploads, "uploads").at_most(10, 256),
        background(Purpose::Downloads, "downloads").at_most(10, 1_024),
        background(Purpose::RemoteCache, "remote_cache").at_most(10, 128),
        background(Purpose::Recovery, "recovery").at_most(10, 512),
        background(Purpose::Mirrors, "mirrors").at_most(10, 1_024),
        pool(Purpose::Console, Background, "console", Transient).at_most(25, 256),
        pool(Purpose::HttpBodies, Background, "http_bodies", Transient).at_most(25, 256),
        background(Purpose::SchemaCache, "schema_cache").at_most(10, 64),
    ]
};

const _: () = {
    let mut index = 0;
    while index < POOLS.len() {
        assert!(POOLS[index].purpose as usize == index);
        index += 1;
    }
};

/// The keys that give one pool a fixed size, with the sizes that are set.
pub(super) fn configured_sizes(config: &BrokerConfig) -> Vec<(&'static str, Purpose, usize)> {
    let sizes = [
        ("queued.max.request.bytes", Purpose::Requests, config.connections.queued_bytes_max),
        ("log.cleaner.dedupe.buffer.size", Purpose::Compaction, config.log.cleaner.dedupe_buffer),
        ("ottla.iceberg.memory.bytes", Purpose::Tables, config.iceberg.memory),
    ];
    let set =
        |(key, purpose, size): (_, _, Option<ByteSize>)| Some((key, purpose, size?.to_usize()));
    sizes.into_iter().filter_map(set).collect()
}

/// One broker's budget and pools. Clones refer to the same ones.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    total: usize,
    budget: Budget,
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
        let budget = Budget::new(total);
        let pools = POOLS.iter().map(|spec| budget.add_pool(spec.limits(total))).collect();
        Self { total, budget, pools }
    }

    /// The budget of a broker whose machine or container has `usable` bytes.
    #[must_use]
    pub fn from_config(config: &BrokerConfig, usable: Option<u64>) -> Self {
        let default = usable.map_or(FALLBACK_BYTES, |bytes| bytes / 100 * DEFAULT_PERCENT);
        let budget = Self::new(config.node.memory.unwrap_or(ByteSize(default)).to_usize());
        for (_, purpose, size) in configured_sizes(config) {
            budget.pool(purpose).set_capacity(size);
            if purpose == Purpose::Requests {
                budget.pool(Purpose::LargeRequests).set_capacity(size / 5);
            }
        }
        budget
    }

    #[must_use]
    pub const fn total(&self) -> usize {
        self.total
    }

    #[must_use]
    pub fn usage(&self) -> BudgetUsage {
        self.budget.usage()
    }

    /// The bytes up to which the controller gives this broker new partitions.
    #[must_use]
    pub const fn replicas_max(&self) -> usize {
        self.total / 100 * REPLICAS_PERCENT
    }

    /// As [`Self::replicas_max`], but only as far as producers, groups and connections leave room.
    #[must_use]
    pub fn replicas_allowed(&self) -> usize {
        let usage = self.usage();
        let others = usage.lasting.saturating_sub(self.pool(Purpose::Replicas).usage().used);
        self.replicas_max().min(usage.lasting_max().saturating_sub(others))
    }

    #[must_use]
    pub fn pool(&self, purpose: Purpose) -> &Pool {
        &self.pools[purpose as usize]
    }

    /// The part of the process's `resident` bytes that exceeds all reservations.
    #[must_use]
    pub fn unaccounted(&self, resident: u64) -> u64 {
        resident.saturating_sub(self.usage().used as u64)
    }

    pub fn pools(&self) -> impl Iterator<Item = (&'static PoolSpec, &Pool)> {
        POOLS.iter().zip(self.pools.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOTAL: usize = 100 * MIB;

    #[test]
    fn every_pool_gets_its_minimum_after_one_has_borrowed_everything() {
        for borrower in POOLS {
            let budget = MemoryBudget::new(TOTAL);
            let pool = budget.pool(borrower.purpose);
            let _borrowed = pool.charge(pool.capacity());
            let others = budget.pools().filter(|(spec, _)| spec.purpose != borrower.purpose);
            let minimums = others.map(|(_, pool)| pool.try_reserve(pool.limits().minimum).unwrap());
            let _minimums = Vec::from_iter(minimums);
            assert!(budget.usage().used <= TOTAL / 100 * 105, "{}", borrower.name);
        }
    }

    #[test]
    fn no_client_is_refused_below_seventy_percent() {
        let is_for_clients = |spec: &&PoolSpec| matches!(spec.share, Share::State | Share::Clients);
        for borrower in POOLS {
            for newcomer in POOLS.iter().filter(is_for_clients) {
                let budget = MemoryBudget::new(TOTAL);
                let _borrowed = budget.pool(borrower.purpose).charge(TOTAL / 100 * 70);
                let admitted = budget.pool(newcomer.purpose).try_reserve_for_new_client(MIB);
                assert!(admitted.is_some(), "{} after {}", newcomer.name, borrower.name);
            }
        }
    }
}
