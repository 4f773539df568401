//! Remembers that the object store has a newer segment list than the partition's remote state, and refuses
//! producers until the state has caught up.
//!
//! `ottla-tiering` lists the store. A follower catches up through Raft, and a leader whose log has the
//! uploaded records adopts the list.
//! Invariant: while the remote state is behind, no producer gets an offset, which the store may have already.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_protocol::model::{Offset, Uuid};

use super::{Partition, State};

/// A segment list in the object store that a later remote state named.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewerList {
    pub generation: u64,
    pub id: Uuid,
    /// The end of its records, if this log was found to lack some of them.
    pub missing_up_to: Option<Offset>,
}

/// Whether a starting broker has yet to compare its replicas with the store. Clones share their state.
///
/// Its replicas are elected, and answer other brokers, before it accepts clients. Until the comparison, any
/// of them may lack uploaded records.
#[derive(Clone, Debug, Default)]
pub struct StartupCheck(Arc<AtomicBool>);

impl StartupCheck {
    /// Makes all replicas refuse producers until [`Self::end`].
    pub fn begin(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// To be called once each replica is compared, or has its own wait.
    pub fn end(&self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

impl Partition {
    pub(crate) fn set_startup_check(&self, check: &StartupCheck) {
        self.startup_check.get_or_init(|| check.clone());
    }

    pub(super) fn awaits_startup_check(&self) -> bool {
        self.startup_check.get().is_some_and(|check| check.0.load(Ordering::SeqCst))
    }

    /// Records the result of a comparison with the store.
    pub fn set_newer_list(&self, list: Option<NewerList>) {
        self.state.lock().newer_list = list;
    }

    /// Refuses producers while it is unknown whether there is a newer list.
    pub fn set_awaits_store(&self, awaits_store: bool) {
        self.state.lock().awaits_store = awaits_store;
    }

    /// Whether [`Self::set_awaits_store`] is in effect; `None` while the disk hangs, and during the
    /// [`StartupCheck`].
    #[must_use]
    pub fn awaits_store(&self) -> Option<bool> {
        let state = self.lock_unless_suspended().ok()?;
        (!self.awaits_startup_check()).then_some(state.awaits_store)
    }

    /// The list that the remote state has not caught up with; `None` also while the disk hangs.
    #[must_use]
    pub fn newer_list(&self) -> Option<NewerList> {
        self.lock_unless_suspended().ok()?.newer_list()
    }

    /// Whether the store has, or may have, a newer list. It is true while that is unknown.
    #[must_use]
    pub fn may_be_behind_store(&self) -> bool {
        // In this order, because a wait ends after a newer list has been recorded.
        self.awaits_store() != Some(false) || self.newer_list().is_some()
    }
}

impl State {
    pub(super) fn newer_list(&self) -> Option<NewerList> {
        let known = || self.remote.as_ref().map_or(0, |remote| remote.generation);
        self.newer_list.filter(|list| list.generation > known())
    }
}
