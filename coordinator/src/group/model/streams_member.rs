//! A streams group member's metadata and current tasks. A member is one thread of an application.
//!
//! Assignments are computed elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::tasks::{HeldTasks, TaskAssignment, TaskId};
use crate::heap_size::heap_size;

/// The address at which an instance serves interactive queries.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UserEndpoint {
    pub host: Arc<str>,
    pub port: u16,
}

heap_size!(UserEndpoint: host; port);

/// The metadata that a member sends in its heartbeats.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamsMetadata {
    pub instance_id: Option<Arc<str>>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// Threads with the same process id share a disk.
    pub process_id: Arc<str>,
    pub user_endpoint: Option<UserEndpoint>,
    pub client_tags: BTreeMap<Arc<str>, Arc<str>>,
}

heap_size!(StreamsMetadata: instance_id, rack_id, client_id, client_host, process_id, user_endpoint,
    client_tags; rebalance_timeout_ms, topology_epoch);

impl Default for StreamsMetadata {
    fn default() -> Self {
        Self {
            instance_id: None,
            rack_id: None,
            client_id: "".into(),
            client_host: "".into(),
            rebalance_timeout_ms: -1,
            topology_epoch: -1,
            process_id: "".into(),
            user_endpoint: None,
            client_tags: BTreeMap::new(),
        }
    }
}

/// A member's reconciliation state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StreamsMemberState {
    #[default]
    Stable,
    /// The member must revoke tasks before it can proceed.
    Unrevoked,
    /// The member waits for tasks that other members still hold.
    Unreleased,
    /// Written by a later version of Kafka.
    Unknown,
}

impl StreamsMemberState {
    pub(crate) const fn code(self) -> i8 {
        match self {
            Self::Stable => 1,
            Self::Unrevoked => 2,
            Self::Unreleased => 3,
            Self::Unknown => 127,
        }
    }

    pub(crate) const fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Stable,
            2 => Self::Unrevoked,
            3 => Self::Unreleased,
            _ => Self::Unknown,
        }
    }
}

/// A member's epochs and the tasks that it holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CurrentTasks {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub state: StreamsMemberState,
    pub assigned: HeldTasks,
    /// Tasks pending revocation.
    pub revoking: HeldTasks,
}

heap_size!(CurrentTasks: assigned, revoking; epoch, previous_epoch, state);

/// The offsets of the tasks' state, as the member last reported them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TaskOffsets {
    pub offsets: BTreeMap<TaskId, i64>,
    pub end_offsets: BTreeMap<TaskId, i64>,
}

heap_size!(TaskOffsets: offsets, end_offsets);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct StreamsMember {
    pub(crate) metadata: StreamsMetadata,
    pub(crate) current: CurrentTasks,
}

heap_size!(StreamsMember: metadata, current);

impl StreamsMember {
    pub(crate) fn is_reconciled_to(&self, epoch: i32) -> bool {
        self.current.state == StreamsMemberState::Stable && self.current.epoch == epoch
    }

    /// The member's tasks, including those pending revocation. A task appears once per role.
    pub(crate) fn held_tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.current.assigned.all().chain(self.current.revoking.all())
    }

    /// Whether all reported tasks are still reserved for the member. A standby or warm-up task may be active
    /// by now.
    pub(crate) fn still_holds(&self, owned: &TaskAssignment) -> bool {
        let CurrentTasks { assigned, revoking, .. } = &self.current;
        let is_active = |task: &TaskId| {
            assigned.active.contains_key(task) || revoking.active.contains_key(task)
        };
        let mut standbys = owned.standby.iter().chain(&owned.warmup);
        owned.active.iter().all(is_active)
            && standbys.all(|task| assigned.has(task) || revoking.has(task))
    }
}
