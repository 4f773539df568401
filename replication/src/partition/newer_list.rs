//! Remembers that the object store has a newer segment list than the partition's remote state, and refuses
//! producers until the state has caught up.
//!
//! `ottla-tiering` lists the store. A follower catches up through Raft, and a leader whose log has the
//! uploaded records adopts the list.
//! Invariant: while the remote state is behind, no producer gets an offset, which the store may have already.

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

impl Partition {
    /// Records the result of a comparison with the store.
    pub fn set_newer_list(&self, list: Option<NewerList>) {
        self.state.lock().newer_list = list;
    }

    /// Refuses producers while it is unknown whether there is a newer list.
    pub fn set_awaits_store(&self, awaits_store: bool) {
        self.state.lock().awaits_store = awaits_store;
    }

    /// Whether [`Self::set_awaits_store`] is in effect; `None` while the disk hangs.
    #[must_use]
    pub fn awaits_store(&self) -> Option<bool> {
        Some(self.lock_unless_suspended().ok()?.awaits_store)
    }

    /// The list that the remote state has not caught up with; `None` also while the disk hangs.
    #[must_use]
    pub fn newer_list(&self) -> Option<NewerList> {
        self.lock_unless_suspended().ok()?.newer_list()
    }
}

impl State {
    pub(super) fn newer_list(&self) -> Option<NewerList> {
        let known = || self.remote.as_ref().map_or(0, |remote| remote.generation);
        self.newer_list.filter(|list| list.generation > known())
    }
}
