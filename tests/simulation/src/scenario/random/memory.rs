//! The brokers' memory budgets. None depends on the machine that runs the simulation.
//!
//! Simulated records are too small to exhaust even the smallest budget, so its pools are shrunk further, and a
//! fault borrows the rest.

use std::cell::{Cell, RefCell};

use ottla_platform::memory::{MemoryBudget, Purpose, Reservation};

use crate::random::Random;

/// Work waits for these pools, or evicts from them. Most others refuse, which would be an outage.
const SHRUNK: [Purpose; 9] = [
    Purpose::Requests,
    Purpose::Decompression,
    Purpose::TailCache,
    Purpose::PeerSend,
    Purpose::PeerReceive,
    Purpose::Uploads,
    Purpose::Downloads,
    Purpose::Recovery,
    Purpose::Mirrors,
];
/// One pool of each share, for [`Pools::borrow`].
const BORROWERS: [Purpose; 4] =
    [Purpose::Replicas, Purpose::Sessions, Purpose::PeerSend, Purpose::Console];
/// The index of the share whose memory lasts.
pub(super) const STATE_SHARE: usize = 0;
/// From about one batch to a few segments.
const CAPACITIES: [usize; 4] = [1 << 10, 4 << 10, 16 << 10, 64 << 10];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Budget {
    Ample,
    Small,
}

impl Budget {
    pub(super) fn setting(self) -> String {
        format!("ottla.memory.bytes={}", if self == Self::Small { 32 << 20 } else { 1 << 30 })
    }
}

/// The pools of one machine's processes.
#[derive(Default)]
pub(super) struct Pools {
    latest: RefCell<Option<MemoryBudget>>,
    earlier_shortages: Cell<u64>,
    borrowed: RefCell<Option<Reservation>>,
}

impl Pools {
    pub(super) fn on_start(&self, memory: &MemoryBudget, budget: Budget, mut random: Random) {
        self.earlier_shortages.set(self.shortages());
        self.latest.replace(Some(memory.clone()));
        for purpose in SHRUNK.into_iter().filter(|_| budget == Budget::Small) {
            if let Some(capacity) = random.pick(&CAPACITIES) {
                let pool = memory.pool(purpose);
                let maximum = if random.one_in(2) { *capacity } else { pool.limits().maximum };
                pool.set_range(*capacity, maximum);
            }
        }
    }

    /// Lets the share with this index borrow all that it can, or ends that.
    pub(super) fn borrow(&self, share: Option<usize>) {
        let latest = self.latest.borrow();
        let borrowed = latest.as_ref().zip(share).map(|(memory, share)| {
            // So much state lets idle producers expire. A little more would refuse new clients: an outage.
            let percent = if share == STATE_SHARE { 71 } else { 80 };
            memory.pool(BORROWERS[share]).charge(memory.usage().percent(percent))
        });
        self.borrowed.replace(borrowed);
    }

    /// How many reservations had to wait or were refused.
    pub(super) fn shortages(&self) -> u64 {
        let latest = self.latest.borrow();
        let pools = latest.iter().flat_map(MemoryBudget::pools);
        self.earlier_shortages.get() + pools.map(|(_, pool)| pool.usage().shortages).sum::<u64>()
    }

    /// Describes the pools of the latest process that were ever short.
    pub(super) fn describe(&self) -> Vec<String> {
        let latest = self.latest.borrow();
        let pools = latest.iter().flat_map(MemoryBudget::pools);
        let short = pools.filter(|(_, pool)| pool.usage().shortages > 0);
        short.map(|(spec, pool)| format!("{} {:?}", spec.name, pool.usage())).collect()
    }
}
