//! Charges a log's segments and producers to the broker's memory pools, and admits new producers.
//!
//! Charging never fails, so recovery and replication are never refused. `idle_producers` makes room.

use ottla_memory::{Pool, Reservation};
use ottla_protocol::model::ProducerId;

use super::PartitionLog;
use crate::error::AppendError;
use crate::producer_state::ProducerEntry;
use crate::segment::Segment;

/// An open partition with its active segment, its metadata and its metrics.
pub const LOG_BYTES: usize = 12 << 10;
/// A closed segment, with its index checksums and the spare capacity of the segment list.
const SEGMENT_BYTES: usize = 2 << 10;
/// One producer's entry in one log, and its slot in a half-full B-tree node.
pub const PRODUCER_BYTES: usize = 256;

const _: () = assert!(2 * size_of::<Segment>() < SEGMENT_BYTES);
const _: () = assert!(size_of::<ProducerEntry>() + 48 <= PRODUCER_BYTES);

/// The pools for the state of all logs. By default they only count.
#[derive(Clone, Debug)]
pub struct StatePools {
    pub replicas: Pool,
    pub producers: Pool,
}

impl Default for StatePools {
    fn default() -> Self {
        Self { replicas: Pool::unlimited(), producers: Pool::unlimited() }
    }
}

#[derive(Debug)]
pub(super) struct LogMemory {
    segments: Reservation,
    producers: Reservation,
}

impl LogMemory {
    pub(super) fn new(pools: &StatePools) -> Self {
        Self { segments: pools.replicas.charge(LOG_BYTES), producers: pools.producers.charge(0) }
    }
}

impl PartitionLog {
    #[must_use]
    pub fn state_pools(&self) -> StatePools {
        let LogMemory { segments, producers } = &self.memory;
        StatePools { replicas: segments.pool().clone(), producers: producers.pool().clone() }
    }

    /// Checks that a client's batch may be submitted. The append itself charges the memory.
    ///
    /// # Errors
    /// The log does not know the producer, and the pool is full.
    pub fn admit_producer(&self, id: ProducerId) -> Result<(), AppendError> {
        let has_room = || self.memory.producers.pool().try_reserve(PRODUCER_BYTES).is_some();
        if self.producers.get(id).is_some() || self.verifications.contains(id) || has_room() {
            Ok(())
        } else {
            Err(AppendError::ProducerMemoryFull)
        }
    }

    /// Updates the charges. It locks a pool only if a count has changed.
    pub(super) fn charge_memory(&mut self) {
        let closed = (self.segments.len() + self.detached.len()).saturating_sub(1);
        self.memory.segments.resize(LOG_BYTES + closed * SEGMENT_BYTES);
        let producers = self.producers.len() + self.verifications.len();
        self.memory.producers.resize(producers * PRODUCER_BYTES);
    }
}
