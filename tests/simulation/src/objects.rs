//! The object store of a run: one bucket for all brokers, which fails by the seed.
//!
//! Owns: which client a broker gets, and what goes wrong with the store when. Never: judges, or knows what an
//! object is.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_objects::memory::{Faults, MemoryStore};
use parking_lot::Mutex;

use crate::history::History;
use crate::random::Random;
use crate::world::WorldClock;

/// The store; clones are the same.
#[derive(Clone, Debug)]
pub struct Bucket(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// For whoever looks into it without a request.
    all: MemoryStore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    random: Random,
    faults: Faults,
    /// The client of each broker that is up.
    clients: BTreeMap<i32, Arc<MemoryStore>>,
    /// When its manner changes next, in milliseconds.
    changes_at: u64,
}

/// For how long the store has its new manner, by the brokers' clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Lasts {
    AWhile,
    /// They jump by a day, and what waits for a day to pass has waited.
    ADay,
}

impl Bucket {
    #[must_use]
    pub fn new(random: &mut Random) -> Self {
        let all = MemoryStore::new(Arc::new(WorldClock), random.next());
        let state = State {
            random: random.split(),
            faults: Faults::default(),
            clients: BTreeMap::new(),
            changes_at: 0,
        };
        Self(Arc::new(Shared { all, state: Mutex::new(state) }))
    }

    /// For a broker that begins. What it had asked for before has either happened or never will.
    #[must_use]
    pub fn client(&self, node: i32) -> Arc<MemoryStore> {
        let mut state = self.0.state.lock();
        let client = Arc::new(self.0.all.another(state.random.next()));
        client.set_faults(state.faults.clone());
        state.clients.insert(node, Arc::clone(&client));
        client
    }

    /// What is in it.
    #[must_use]
    pub fn all(&self) -> &MemoryStore {
        &self.0.all
    }

    /// One millisecond; says so when the store has a new manner.
    pub fn step(&self, now: u64, history: &History) -> Option<Lasts> {
        let mut state = self.0.state.lock();
        if now < state.changes_at {
            return None;
        }
        let (what, faults) = next(&mut state.random);
        state.changes_at = now + state.random.between(200..1_800);
        let lasts = if faults.away && state.random.one_in(2) { Lasts::ADay } else { Lasts::AWhile };
        history.note(format!("the object store {what}: {lasts:?}"));
        state.set(faults);
        Some(lasts)
    }

    /// One broker cannot reach the store, or can again.
    pub fn cut_off(&self, node: i32, away: bool) {
        let state = self.0.state.lock();
        if let Some(client) = state.clients.get(&node) {
            client.set_faults(Faults { away, ..state.faults.clone() });
        }
    }

    /// Nothing goes wrong any more.
    pub fn heal(&self) {
        self.0.state.lock().set(Faults::default());
    }
}

impl State {
    fn set(&mut self, faults: Faults) {
        self.clients.values().for_each(|client| client.set_faults(faults.clone()));
        self.faults = faults;
    }
}

/// What the store is like next, mostly well.
fn next(random: &mut Random) -> (&'static str, Faults) {
    let quick = Duration::from_millis(1)..Duration::from_millis(20);
    let well = Faults { takes: quick, ..Faults::default() };
    match random.below(12) {
        0 => ("is away", Faults { away: true, ..well }),
        1 => ("is full", Faults { full: true, ..well }),
        2 => {
            let takes = Duration::from_millis(100)..random.millis(200..1_500);
            ("is slow", Faults { takes, ..well })
        }
        3 => ("shows changes late", Faults { late: random.millis(100..2_000), ..well }),
        4 => ("asks to slow down", Faults { busy: 400, ..well }),
        5 => ("does what it tells as failed", Faults { lost: 300, ..well }),
        6 => ("cuts and garbles answers", Faults { cut: 200, garbled: 200, ..well }),
        7 => ("keeps parts of objects", Faults { torn: 300, ..well }),
        _ => ("is well", well),
    }
}
