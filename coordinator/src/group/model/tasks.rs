//! Kafka Streams task ids, and sets of active, standby and warm-up tasks. Assignments are computed elsewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::heap_size::heap_size;

/// A task: one partition of a subtopology.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TaskId {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

heap_size!(TaskId: subtopology; partition);

impl TaskId {
    #[must_use]
    pub fn new(subtopology: &Arc<str>, partition: i32) -> Self {
        Self { subtopology: Arc::clone(subtopology), partition }
    }
}

pub type Tasks = BTreeSet<TaskId>;

/// A member's target tasks, or the tasks that it reports.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskAssignment {
    pub active: Tasks,
    /// Tasks that replicate the state of active tasks on other members.
    pub standby: Tasks,
    /// Tasks that become active once their state has caught up.
    pub warmup: Tasks,
}

heap_size!(TaskAssignment: active, standby, warmup);

impl TaskAssignment {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    pub fn all(&self) -> impl Iterator<Item = &TaskId> {
        self.active.iter().chain(&self.standby).chain(&self.warmup)
    }
}

/// The tasks that a member holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HeldTasks {
    /// Each task with the epoch in which it was assigned.
    pub active: BTreeMap<TaskId, i32>,
    pub standby: Tasks,
    pub warmup: Tasks,
}

heap_size!(HeldTasks: active, standby, warmup);

impl HeldTasks {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    pub fn all(&self) -> impl Iterator<Item = &TaskId> {
        self.active.keys().chain(&self.standby).chain(&self.warmup)
    }

    #[must_use]
    pub fn to_assignment(&self) -> TaskAssignment {
        TaskAssignment {
            active: self.active.keys().cloned().collect(),
            standby: self.standby.clone(),
            warmup: self.warmup.clone(),
        }
    }

    /// Whether both sets have a task in common, in the same role.
    pub(crate) fn overlaps(&self, owned: &TaskAssignment) -> bool {
        owned.active.iter().any(|task| self.active.contains_key(task))
            || !owned.standby.is_disjoint(&self.standby)
            || !owned.warmup.is_disjoint(&self.warmup)
    }

    /// Whether a task is among these in some role.
    pub(crate) fn has(&self, task: &TaskId) -> bool {
        self.active.contains_key(task) || self.standby.contains(task) || self.warmup.contains(task)
    }
}

/// Groups partitions by subtopology, as in records and on the wire.
#[must_use]
pub fn by_subtopology<'a>(
    tasks: impl IntoIterator<Item = &'a TaskId>,
) -> BTreeMap<&'a Arc<str>, Vec<i32>> {
    let mut partitions: BTreeMap<&Arc<str>, Vec<i32>> = BTreeMap::new();
    for task in tasks {
        partitions.entry(&task.subtopology).or_default().push(task.partition);
    }
    partitions
}
