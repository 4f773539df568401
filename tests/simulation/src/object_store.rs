//! The simulated object store: one bucket for all brokers, with faults chosen by the seed.
//!
//! Each broker gets a separate client. This module neither interprets nor checks the objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_object_store::memory::{Faults, MemoryStore};
use parking_lot::Mutex;

use crate::clock::GlobalClock;
use crate::history::History;
use crate::random::Random;

/// The store. Clones share the state.
#[derive(Clone, Debug)]
pub struct Bucket(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Direct access to the objects, without requests or faults.
    contents: MemoryStore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    random: Random,
    faults: Faults,
    /// The client of each broker that is up.
    clients: BTreeMap<i32, Arc<MemoryStore>>,
    /// The time at which the faults change next, in milliseconds.
    changes_at: u64,
}

/// How long the store's new faults last, by the brokers' clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultDuration {
    Short,
    /// The clocks jump by a day, so that one-day timeouts expire.
    Day,
}

impl Bucket {
    #[must_use]
    pub fn new(random: &mut Random) -> Self {
        let contents = MemoryStore::new(Arc::new(GlobalClock), random.next());
        let state = State {
            random: random.split(),
            faults: Faults::default(),
            clients: BTreeMap::new(),
            changes_at: 0,
        };
        Self(Arc::new(Shared { contents, state: Mutex::new(state) }))
    }

    /// A client for a starting broker. The broker's earlier requests have either completed or never will.
    #[must_use]
    pub fn client(&self, node: i32) -> Arc<MemoryStore> {
        let mut state = self.0.state.lock();
        let client = Arc::new(self.0.contents.new_client(state.random.next()));
        client.set_faults(state.faults.clone());
        state.clients.insert(node, Arc::clone(&client));
        client
    }

    /// The client that the broker got at its last start.
    #[must_use]
    pub fn current_client(&self, node: i32) -> Option<Arc<MemoryStore>> {
        self.0.state.lock().clients.get(&node).cloned()
    }

    /// The bucket's contents.
    #[must_use]
    pub fn contents(&self) -> &MemoryStore {
        &self.0.contents
    }

    /// Runs one millisecond. Returns `Some` if the faults have changed.
    pub fn step(&self, now: u64, history: &History) -> Option<FaultDuration> {
        let mut state = self.0.state.lock();
        if now < state.changes_at {
            return None;
        }
        let (description, faults) = random_faults(&mut state.random);
        state.changes_at = now + state.random.between(200..1_800);
        let duration = if faults.unavailable && state.random.one_in(2) {
            FaultDuration::Day
        } else {
            FaultDuration::Short
        };
        history.note(format!("the object store {description}: {duration:?}"));
        state.set(faults);
        Some(duration)
    }

    /// Disconnects one broker from the store, or reconnects it.
    pub fn set_unreachable(&self, node: i32, unavailable: bool) {
        let state = self.0.state.lock();
        if let Some(client) = state.clients.get(&node) {
            client.set_faults(Faults { unavailable, ..state.faults.clone() });
        }
    }

    /// Replaces the faults of all clients.
    pub fn set_faults(&self, faults: Faults) {
        self.0.state.lock().set(faults);
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.set_faults(Faults::default());
    }
}

impl State {
    fn set(&mut self, faults: Faults) {
        self.clients.values().for_each(|client| client.set_faults(faults.clone()));
        self.faults = faults;
    }
}

/// Chooses the store's next faults. A healthy store is the most likely choice.
fn random_faults(random: &mut Random) -> (&'static str, Faults) {
    let quick = Duration::from_millis(1)..Duration::from_millis(20);
    let healthy = Faults { latency: quick, ..Faults::default() };
    match random.below(12) {
        0 => ("is away", Faults { unavailable: true, ..healthy }),
        1 => ("is full", Faults { full: true, ..healthy }),
        2 => {
            let latency = Duration::from_millis(100)..random.millis(200..1_500);
            ("is slow", Faults { latency, ..healthy })
        }
        3 => (
            "shows changes late",
            Faults { visibility_delay: random.millis(100..2_000), ..healthy },
        ),
        4 => ("throttles requests", Faults { busy: 400, ..healthy }),
        5 => ("applies requests but reports failure", Faults { lost: 300, ..healthy }),
        6 => (
            "truncates and corrupts responses",
            Faults { truncated: 200, corrupted: 200, ..healthy },
        ),
        7 => ("stores partial objects", Faults { torn: 300, ..healthy }),
        _ => ("is well", healthy),
    }
}
