//! Example and property tests of the sticky assignor.

use proptest::prelude::*;

use super::*;

fn task(subtopology: &str, partition: i32) -> TaskId {
    TaskId::new(&subtopology.into(), partition)
}

fn task_spec(subtopologies: &[(&str, i32, bool)], standby_replicas: usize) -> TaskSpec {
    let all = subtopologies.iter();
    let subtopologies = all.map(|(id, count, state)| ((*id).into(), (*count, *state))).collect();
    TaskSpec { subtopologies, standby_replicas }
}

fn held(active: &[TaskId], standby: &[TaskId]) -> HeldTasks {
    HeldTasks {
        active: active.iter().map(|task| (task.clone(), 1)).collect(),
        standby: standby.iter().cloned().collect(),
        warmup: Tasks::new(),
    }
}

fn assign(spec: &TaskSpec, members: &[(&str, HeldTasks)]) -> Vec<TaskAssignment> {
    let offsets = &BTreeMap::new();
    let all = members.iter();
    let workers: Vec<MemberSpec<'_>> =
        all.map(|(process, previous)| MemberSpec { process, previous, offsets }).collect();
    TaskAssignor::Sticky.assign(spec, &workers)
}

#[test]
fn tasks_stay_unless_a_member_exceeds_its_quota() {
    let all: Vec<TaskId> = (0..4).map(|at| task("0", at)).collect();
    let spec = task_spec(&[("0", 4, true)], 0);
    let assigned = assign(&spec, &[("p", held(&all, &[])), ("q", held(&[], &[]))]);
    assert_eq!(assigned[0].active, Tasks::from([task("0", 0), task("0", 1)]));
    assert_eq!(assigned[1].active, Tasks::from([task("0", 2), task("0", 3)]));
}

#[test]
fn a_standby_takes_over_the_active_task() {
    let spec = task_spec(&[("0", 2, true)], 1);
    // A third member had both active tasks and has left. Each remaining member has one standby.
    let standbys = [task("0", 0), task("0", 1)];
    let assigned =
        assign(&spec, &[("p", held(&[], &standbys[1..])), ("q", held(&[], &standbys[..1]))]);
    assert_eq!(assigned[0].active, Tasks::from([task("0", 1)]));
    assert_eq!(assigned[1].active, Tasks::from([task("0", 0)]));
    // Each member now has the standby of the other's task.
    assert_eq!(assigned[0].standby, assigned[1].active);
    assert_eq!(assigned[1].standby, assigned[0].active);
}

#[test]
fn a_process_gets_no_standby_of_its_own_tasks() {
    let spec = task_spec(&[("0", 2, true), ("1", 2, false)], 2);
    let assigned = assign(&spec, &[("p", held(&[], &[])), ("p", held(&[], &[]))]);
    assert!(
        assigned.iter().all(|tasks| tasks.standby.is_empty() && tasks.active.len() == 2),
        "{assigned:?}"
    );
    assert_eq!(assign(&spec, &[]), []);
}

fn members() -> impl Strategy<Value = Vec<(usize, BTreeSet<i32>, BTreeSet<i32>)>> {
    let some = || prop::collection::btree_set(0..12_i32, 0..8);
    prop::collection::vec((0..4_usize, some(), some()), 1..9)
}

proptest! {
    #[test]
    fn every_task_has_one_owner_within_its_quota(
        members in members(),
        tasks in 0..12_i32,
        replicas in 0..3_usize,
    ) {
        const PROCESSES: [&str; 4] = ["p", "q", "r", "s"];
        let spec = task_spec(&[("0", tasks, true)], replicas);
        let mut taken = BTreeSet::new();
        let before: Vec<(&str, HeldTasks)> = members
            .iter()
            .map(|(process, active, standby)| {
                let own: Vec<TaskId> =
                    active.iter().filter(|at| taken.insert(**at)).map(|at| task("0", *at)).collect();
                let standbys: Vec<TaskId> = standby.iter().map(|at| task("0", *at)).collect();
                (PROCESSES[*process], held(&own, &standbys))
            })
            .collect();
        let assigned = assign(&spec, &before);
        let active: Vec<&TaskId> = assigned.iter().flat_map(|tasks| &tasks.active).collect();
        prop_assert_eq!(active.len(), usize::try_from(tasks).unwrap());
        prop_assert_eq!(active.iter().collect::<BTreeSet<_>>().len(), active.len());
        let processes: BTreeSet<&str> = before.iter().map(|(process, _)| *process).collect();
        for process in &processes {
            let own: Vec<&TaskId> = assigned
                .iter()
                .zip(&before)
                .filter(|(_, (owner, _))| owner == process)
                .flat_map(|(tasks, _)| tasks.all())
                .collect();
            prop_assert_eq!(own.iter().collect::<BTreeSet<_>>().len(), own.len(), "{:?}", own);
        }
        let standbys = assigned.iter().map(|tasks| tasks.standby.len()).sum::<usize>();
        prop_assert_eq!(standbys, active.len() * replicas.min(processes.len() - 1));
        if processes.len() == members.len() {
            let most = assigned.iter().map(|tasks| tasks.active.len()).max().unwrap();
            prop_assert!(most <= active.len().div_ceil(members.len()), "{:?}", assigned);
        }
    }
}
