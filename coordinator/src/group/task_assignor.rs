//! The `sticky` task assignor for streams groups, which follows Kafka's `StickyTaskAssignor`.
//!
//! Tasks stay with their state as long as no member exceeds its quota. The assignor computes only the target;
//! members reconcile towards it step by step. The order of preference is:
//!
//! ```text
//!   active tasks:   previous owner ──> member with the task's state ──> least loaded process
//!   standby tasks:  previous owner ──> member with the task's state ──> least loaded process without it
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::model::tasks::{HeldTasks, TaskAssignment, TaskId, Tasks};

/// An assignment strategy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum TaskAssignor {
    #[default]
    Sticky,
}

impl TaskAssignor {
    /// Looks up an assignor by Kafka's short name or class name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        let class = "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor";
        (name == Self::Sticky.name() || name == class).then_some(Self::Sticky)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sticky => "sticky",
        }
    }

    /// Computes each member's target assignment, in input order.
    pub(super) fn assign(self, spec: &TaskSpec, members: &[MemberSpec<'_>]) -> Vec<TaskAssignment> {
        match self {
            Self::Sticky => sticky(spec, members),
        }
    }
}

/// A member, as input to an assignor.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberSpec<'a> {
    /// Members with the same process id share a disk.
    pub(super) process: &'a str,
    pub(super) previous: &'a HeldTasks,
    /// The offset of the member's local state for each task.
    pub(super) offsets: &'a BTreeMap<TaskId, i64>,
}

/// The tasks to assign.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskSpec {
    /// How many tasks each subtopology has, and whether they have state.
    pub(super) subtopologies: BTreeMap<Arc<str>, (i32, bool)>,
    pub(super) standby_replicas: usize,
}

impl TaskSpec {
    fn tasks(&self, wanted: impl Fn(bool) -> bool) -> Vec<TaskId> {
        let wanted = self.subtopologies.iter().filter(|(_, (_, has_state))| wanted(*has_state));
        wanted
            .flat_map(|(id, (count, _))| (0..*count).map(|index| TaskId::new(id, index)))
            .collect()
    }
}

/// The number of tasks that a member may have in a balanced assignment. A member that reaches it is removed
/// from the calculation.
struct Quota {
    tasks: usize,
    members: usize,
    per_member: usize,
}

impl Quota {
    fn new(tasks: usize, members: usize) -> Self {
        Self { tasks, members, per_member: tasks.div_ceil(members.max(1)) }
    }

    fn record_count(&mut self, count: usize) {
        if count == self.per_member {
            self.members = self.members.saturating_sub(1);
            self.tasks = self.tasks.saturating_sub(count);
            self.per_member = if self.members == 0 { 0 } else { self.tasks.div_ceil(self.members) };
        }
    }
}

#[derive(Default)]
struct Process {
    members: Vec<usize>,
    tasks: Tasks,
    count: usize,
}

impl Process {
    /// Tasks per member, in millionths.
    fn load(&self) -> usize {
        self.count * 1_000_000 / self.members.len().max(1)
    }
}

struct Plan {
    assigned: Vec<TaskAssignment>,
    counts: Vec<usize>,
    process_of: Vec<usize>,
    processes: Vec<Process>,
    /// Processes by their load.
    by_load: BTreeSet<(usize, usize)>,
    total: Quota,
}

#[derive(Clone, Copy)]
enum Role {
    Active,
    Standby,
}

impl Plan {
    fn new(members: &[MemberSpec<'_>], tasks: usize) -> Self {
        let (mut processes, mut positions) = (Vec::<Process>::new(), BTreeMap::new());
        let mut process_of = Vec::with_capacity(members.len());
        for (index, member) in members.iter().enumerate() {
            let position = *positions.entry(member.process).or_insert_with(|| {
                processes.push(Process::default());
                processes.len() - 1
            });
            processes[position].members.push(index);
            process_of.push(position);
        }
        Self {
            assigned: vec![TaskAssignment::default(); members.len()],
            counts: vec![0; members.len()],
            process_of,
            by_load: (0..processes.len()).map(|position| (0, position)).collect(),
            processes,
            total: Quota::new(tasks, members.len()),
        }
    }

    fn assign(&mut self, member: usize, task: TaskId, role: Role) -> usize {
        let position = self.process_of[member];
        let process = &mut self.processes[position];
        self.by_load.remove(&(process.load(), position));
        process.count += 1;
        process.tasks.insert(task.clone());
        self.by_load.insert((process.load(), position));
        match role {
            Role::Active => self.assigned[member].active.insert(task),
            Role::Standby => self.assigned[member].standby.insert(task),
        };
        self.counts[member] += 1;
        self.total.record_count(self.counts[member]);
        self.counts[member]
    }

    fn has(&self, member: usize, task: &TaskId) -> bool {
        self.processes[self.process_of[member]].tasks.contains(task)
    }

    /// The least loaded member of the least loaded process that does not have the task.
    fn least_loaded_without(&self, task: &TaskId) -> Option<usize> {
        let positions = self.by_load.iter().map(|(_, position)| &self.processes[*position]);
        let process = positions.into_iter().find(|process| !process.tasks.contains(task))?;
        process.members.iter().copied().min_by_key(|member| self.counts[*member])
    }

    fn least_loaded(&self, members: impl Iterator<Item = usize>) -> Option<usize> {
        members.min_by_key(|index| {
            (self.processes[self.process_of[*index]].load(), self.counts[*index])
        })
    }
}

fn sticky(spec: &TaskSpec, members: &[MemberSpec<'_>]) -> Vec<TaskAssignment> {
    if members.is_empty() {
        return Vec::new();
    }
    let mut active = spec.tasks(|_| true);
    let mut standby = spec.tasks(|has_state| has_state && spec.standby_replicas > 0);
    let mut plan = Plan::new(members, active.len() + standby.len() * spec.standby_replicas);
    let mut owners: BTreeMap<&TaskId, usize> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        owners.extend(member.previous.active.keys().map(|task| (task, index)));
    }
    let holders = state_holders(members);
    let mut quota = Quota::new(active.len(), members.len());
    active.sort_by(|a, b| (a.partition, &a.subtopology).cmp(&(b.partition, &b.subtopology)));
    let mut try_assign = |plan: &mut Plan, member: usize, task: &TaskId, always: bool| {
        let fits = always || plan.counts[member] < quota.per_member;
        if fits {
            quota.record_count(plan.assign(member, task.clone(), Role::Active));
        }
        fits
    };
    active.retain(|task| {
        !owners.get(task).is_some_and(|index| try_assign(&mut plan, *index, task, false))
    });
    active.retain(|task| {
        let with_state = holders.get(task).map_or(&[][..], Vec::as_slice);
        let best = plan.least_loaded(with_state.iter().copied());
        !best.is_some_and(|index| try_assign(&mut plan, index, task, false))
    });
    active.sort();
    for task in &active {
        if let Some(member) = plan.least_loaded_without(task) {
            try_assign(&mut plan, member, task, true);
        }
    }
    standby.sort_by_key(|task| Reverse((task.partition, Arc::clone(&task.subtopology))));
    assign_standby(spec, &mut plan, &standby, (&owners, &holders));
    plan.assigned
}

/// The sort key of a task's local state: whether it is stale, its offset, and the member's index.
type StateRank = (bool, Reverse<i64>, usize);

/// The members with local state for each task: standbys first, then by descending offset.
fn state_holders<'a>(members: &[MemberSpec<'a>]) -> BTreeMap<&'a TaskId, Vec<usize>> {
    let mut ranked: BTreeMap<&TaskId, BTreeSet<StateRank>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let standby = &member.previous.standby;
        for task in standby {
            let offset = member.offsets.get(task).copied().unwrap_or(0);
            ranked.entry(task).or_default().insert((false, Reverse(offset), index));
        }
        for (task, offset) in member.offsets.iter().filter(|(task, _)| !standby.contains(*task)) {
            ranked.entry(task).or_default().insert((true, Reverse(*offset), index));
        }
    }
    let ordered = |all: BTreeSet<StateRank>| all.into_iter().map(|(_, _, member)| member).collect();
    ranked.into_iter().map(|(task, all)| (task, ordered(all))).collect()
}

type PreviousOwners<'a> = (&'a BTreeMap<&'a TaskId, usize>, &'a BTreeMap<&'a TaskId, Vec<usize>>);

fn assign_standby(
    spec: &TaskSpec,
    plan: &mut Plan,
    tasks: &[TaskId],
    (owners, holders): PreviousOwners<'_>,
) {
    let mut rest = Vec::new();
    for task in tasks {
        for placed in 0..spec.standby_replicas {
            let fits = |plan: &Plan, index: &usize| {
                !plan.has(*index, task) && plan.counts[*index] < plan.total.per_member
            };
            let former = owners.get(task).copied().filter(|index| fits(plan, index));
            let with_state = holders.get(task).map_or(&[][..], Vec::as_slice).iter().copied();
            let best = former.or_else(|| {
                let free = with_state.filter(|index| !plan.has(*index, task));
                plan.least_loaded(free).filter(|index| fits(plan, index))
            });
            match best {
                Some(member) => plan.assign(member, task.clone(), Role::Standby),
                None => {
                    rest.push((task, spec.standby_replicas - placed));
                    break;
                }
            };
        }
    }
    rest.sort_by(|a, b| b.0.cmp(a.0));
    for (task, missing) in rest {
        for _ in 0..missing {
            let Some(member) = plan.least_loaded_without(task) else {
                tracing::debug!(?task, "there are too few processes for all standby replicas");
                break;
            };
            plan.assign(member, task.clone(), Role::Standby);
        }
    }
}

#[cfg(test)]
mod tests;
