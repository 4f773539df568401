//! Charges a shard's state to the coordinators' memory pool, and admits the requests that add to it.
//!
//! Loading a shard is never refused, so a failover can take the pool beyond its capacity. Consumers must
//! still be able to restart then, so the existing groups of each shard may grow a little without the pool.

use std::sync::Arc;

use ottla_coordinator::shard::{CoordinatorError, MemoryDemand};
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::memory::{Pool, Reservation};
use ottla_protocol::model::MonoTime;

/// While the pool is full, a shard may grow by an eighth, or by this much if that is more.
const OVERDRAFT_MIN: usize = 64 << 10;

/// What the shards of one runtime share.
#[derive(Debug)]
pub(super) struct CoordinatorMemory {
    topic: &'static str,
    pool: Pool,
    refusals: LogLimiter<()>,
}

impl CoordinatorMemory {
    pub(super) fn new(topic: &'static str, pool: Pool) -> Arc<Self> {
        Arc::new(Self { topic, pool, refusals: LogLimiter::default() })
    }
}

#[derive(Debug)]
pub(super) struct ShardMemory {
    shared: Arc<CoordinatorMemory>,
    charged: Reservation,
    /// The shard's size limit, from when it first found the pool full.
    bytes_max: Option<usize>,
}

impl ShardMemory {
    pub(super) fn new(shared: &Arc<CoordinatorMemory>) -> Self {
        Self { shared: Arc::clone(shared), charged: shared.pool.charge(0), bytes_max: None }
    }

    /// Sets the shard's size, which replaces the estimate of an admitted request.
    pub(super) fn set(&mut self, bytes: usize) {
        self.charged.resize(bytes);
    }

    /// Reserves a request's demand until the next [`Self::set`].
    pub(super) fn admit(
        &mut self,
        demand: MemoryDemand,
        now: MonoTime,
    ) -> Result<(), CoordinatorError> {
        let CoordinatorMemory { topic, pool, refusals } = &*self.shared;
        let size = self.charged.bytes();
        let granted = match demand {
            MemoryDemand::None => return Ok(()),
            MemoryDemand::New(bytes) => pool.try_reserve_for_new_client(bytes),
            MemoryDemand::Growth(bytes) if bytes <= pool.free() => {
                self.bytes_max = None;
                Some(pool.charge(bytes))
            }
            MemoryDemand::Growth(bytes) => {
                let max = *self.bytes_max.get_or_insert_with(|| size + OVERDRAFT_MIN.max(size / 8));
                if size + bytes <= max { Some(pool.charge(bytes)) } else { pool.try_reserve(bytes) }
            }
        };
        if let Some(granted) = granted {
            self.charged.resize(size + granted.bytes());
            return Ok(());
        }
        let error = CoordinatorError::MemoryFull;
        if let Some(suppressed) = refusals.record((), now) {
            tracing::warn!(topic, %error, suppressed, "refused new coordinator state");
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_groups_may_grow_a_little_after_a_failover_has_overfilled_the_pool() {
        const MIB: usize = 1 << 20;
        let shared = CoordinatorMemory::new("t", Pool::new(8 * MIB));
        let (mut own, mut loaded) = (ShardMemory::new(&shared), ShardMemory::new(&shared));
        let mut admits = |demand| own.admit(demand, MonoTime::default()).is_ok();
        assert!(admits(MemoryDemand::New(7 * MIB)));
        assert!(!admits(MemoryDemand::New(1)));
        assert!(admits(MemoryDemand::Growth(MIB)));
        loaded.set(8 * MIB);
        assert!(admits(MemoryDemand::Growth(MIB)));
        assert!(!admits(MemoryDemand::Growth(1)));
        assert!(admits(MemoryDemand::None));
        assert_eq!(shared.pool.usage().shortages, 2);
        drop(loaded);
        own.set(MIB);
        assert_eq!(own.admit(MemoryDemand::New(1), MonoTime::default()), Ok(()));
    }
}
