//! What the executor keeps for each thread. The simulation swaps it, because its threads share a real one.

use std::sync::Arc;

use ottla_storage::lock_budget;

use crate::executor::task_group::{self, TaskGroup};
use crate::executor::{inline_flush, inline_scope};

/// The state of a thread that is not running. The default is that of a new thread.
#[derive(Default)]
pub struct ThreadState {
    scope: Option<inline_scope::Scope>,
    flush: inline_flush::ThreadState,
    group: Option<Arc<TaskGroup>>,
    budget: lock_budget::ThreadState,
}

impl std::fmt::Debug for ThreadState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ThreadState").finish_non_exhaustive()
    }
}

impl ThreadState {
    /// Exchanges this state with that of the calling thread.
    pub fn swap(&mut self) {
        inline_scope::swap(&mut self.scope);
        self.flush.swap();
        task_group::swap_current(&mut self.group);
        self.budget.swap();
    }
}
