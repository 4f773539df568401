//! A randomized test of streams groups: threads join, leave, time out, lose responses and return as static
//! members.
//!
//! In addition to the checks of [`Fixture`], every step checks that no two threads believe that they run the
//! same task. At the end, the assignment must be balanced and complete.
//!
//! A failure prints its seed; rerun it with `OTTLA_SEED=<seed> cargo test -p ottla-coordinator
//! lives_of_threads`.

use std::collections::BTreeMap;

use super::fixture::*;
use super::simulation::{PrintSeed, Random};
use super::streams::{heartbeat, join, no_delay};
use crate::group::reply::{GroupError, GroupRejection};
use crate::group::streams::{StreamsGroupState, StreamsHeartbeat, StreamsReply, TaskAssignment};

const THREADS: u64 = 6;
const SESSION_MS: u64 = 45_000;

#[test]
fn random_lives_of_threads() {
    let given = std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds: Vec<u64> = given.map_or_else(|| (0..40).collect(), |seed| vec![seed]);
    for seed in seeds {
        let guard = PrintSeed(seed);
        World::new(seed).run(300);
        std::mem::forget(guard);
    }
}

#[derive(Clone, Debug, Default)]
struct Thread {
    /// Counts restarts: a restarted thread has a new member id.
    incarnation: u32,
    is_static: bool,
    member: Option<Member>,
}

#[derive(Clone, Debug, Default)]
struct Member {
    epoch: i32,
    runs: TaskAssignment,
    /// The last assignment that the member received.
    assigned: TaskAssignment,
    replied_at: u64,
    /// The last response was lost, so the next heartbeat reports all tasks.
    has_missed: bool,
}

struct World {
    random: Random,
    bench: Fixture,
    threads: BTreeMap<u64, Thread>,
    partitions: i32,
    now: u64,
    /// Whether responses can be lost.
    is_lossy: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut settings = no_delay();
        settings.streams.defaults.standby_replicas = u32::try_from(seed % 3).unwrap();
        let mut fixture = Fixture::with(settings);
        let partitions = 7;
        fixture.topic("t", partitions);
        fixture.topic("c", partitions);
        let thread = |id| (id, Thread { is_static: id % 3 == 0, ..Thread::default() });
        let threads = (0..THREADS).map(thread).collect();
        Self { random: Random(seed), bench: fixture, threads, partitions, now: 0, is_lossy: true }
    }

    fn run(mut self, steps: usize) {
        for _ in 0..steps {
            self.act();
            self.check();
        }
        self.is_lossy = false;
        // All remaining members send heartbeats until the group converges.
        for _ in 0..70 {
            self.advance(1_000);
            for id in 0..THREADS {
                if self.threads[&id].member.is_some() {
                    self.apply_assignment(id);
                    self.heartbeat(id, true);
                    self.check();
                }
            }
        }
        self.check_balance();
    }

    fn act(&mut self) {
        let id = self.random.below(THREADS);
        let is_member = self.threads[&id].member.is_some();
        match self.random.below(20) {
            _ if !is_member => self.join(id),
            0 => self.leave(id),
            1 => self.bench.restart(),
            2 => {
                let millis = self.random.below(30_000);
                self.advance(millis);
            }
            3 | 4 => self.advance(2_000),
            // The process crashes without leaving.
            5 => self.stop(id),
            6..10 => self.apply_assignment(id),
            10..13 => self.heartbeat(id, false),
            _ => self.heartbeat(id, true),
        }
    }

    fn advance(&mut self, millis: u64) {
        self.now += millis;
        self.bench.advance_ms(millis);
        // A member that gets no response for a session timeout stops by itself.
        let now = self.now;
        let is_late = |member: &Member| now - member.replied_at >= SESSION_MS;
        let late =
            self.threads.iter().filter(|(_, thread)| thread.member.as_ref().is_some_and(is_late));
        let late: Vec<u64> = late.map(|(id, _)| *id).collect();
        late.into_iter().for_each(|id| self.stop(id));
    }

    fn stop(&mut self, id: u64) {
        let thread = self.threads.get_mut(&id).unwrap();
        thread.member = None;
        thread.incarnation += 1;
    }

    /// Each process has two threads.
    fn request(&self, id: u64, request: StreamsHeartbeat) -> StreamsHeartbeat {
        let thread = &self.threads[&id];
        let process = format!("p{}", id / 2);
        StreamsHeartbeat {
            member_id: format!("t{id}-{}", thread.incarnation).into(),
            instance_id: thread.is_static.then(|| format!("i{id}").into()),
            process_id: request.is_join().then(|| process.into()),
            ..request
        }
    }

    fn join(&mut self, id: u64) {
        // No rebalance timeout: a thread that missed it would have to stop by itself.
        let request = StreamsHeartbeat { rebalance_timeout_ms: i32::MAX, ..join("x") };
        match self.bench.stream(self.request(id, request)) {
            Ok(reply) => {
                self.threads.get_mut(&id).unwrap().member = Some(Member::default());
                self.on_reply(id, reply);
            }
            // The previous incarnation is still in the group.
            Err(GroupRejection { error, .. }) => {
                assert_eq!(error, GroupError::UnreleasedInstanceId)
            }
        }
    }

    fn leave(&mut self, id: u64) {
        let is_temporary = self.threads[&id].is_static && self.random.below(2) == 0;
        let epoch = if is_temporary { -2 } else { -1 };
        match self.bench.stream(self.request(id, heartbeat("x", epoch, None))) {
            Ok(left) => assert_eq!(left.member_epoch, epoch),
            // The group may have removed the member after its rebalance timeout.
            Err(GroupRejection { error, .. }) => assert_eq!(error, GroupError::UnknownMemberId),
        }
        self.stop(id);
    }

    /// Makes the member run exactly its assignment.
    fn apply_assignment(&mut self, id: u64) {
        if let Some(member) = &mut self.threads.get_mut(&id).unwrap().member {
            member.runs.clone_from(&member.assigned);
        }
    }

    fn heartbeat(&mut self, id: u64, reports_owned: bool) {
        let member = self.threads[&id].member.as_ref().unwrap();
        let reports_owned = reports_owned || member.has_missed;
        let request = heartbeat("x", member.epoch, reports_owned.then_some(&member.runs));
        let is_lost = self.is_lossy && self.random.below(4) == 0;
        match self.bench.stream(self.request(id, request)) {
            Ok(_) if is_lost => {
                self.threads.get_mut(&id).unwrap().member.as_mut().unwrap().has_missed = true;
            }
            Ok(reply) => self.on_reply(id, reply),
            Err(GroupRejection { error, .. }) => {
                assert_eq!(error, GroupError::UnknownMemberId);
                self.stop(id);
            }
        }
    }

    fn on_reply(&mut self, id: u64, reply: StreamsReply) {
        let now = self.now;
        let member = self.threads.get_mut(&id).unwrap().member.as_mut().unwrap();
        member.replied_at = now;
        member.has_missed = false;
        member.epoch = reply.member_epoch;
        if let Some(tasks) = reply.tasks {
            // New tasks run at once; removed ones are revoked later.
            member.runs.active.extend(tasks.active.difference(&member.assigned.active).cloned());
            member.runs.standby.extend(tasks.standby.difference(&member.assigned.standby).cloned());
            member.assigned = tasks;
        }
    }

    fn check(&self) {
        let mut owners = BTreeMap::new();
        for (id, thread) in &self.threads {
            for task in thread.member.iter().flat_map(|member| &member.runs.active) {
                if let Some(other) = owners.insert(task, id) {
                    panic!("{other} and {id} run {task:?}");
                }
            }
        }
    }

    fn check_balance(&mut self) {
        let members: Vec<&Member> =
            self.threads.values().filter_map(|thread| thread.member.as_ref()).collect();
        if members.is_empty() {
            return;
        }
        let run: usize = members.iter().map(|member| member.runs.active.len()).sum();
        assert_eq!(run, usize::try_from(self.partitions).unwrap(), "{members:#?}");
        let most = members.iter().map(|member| member.runs.active.len()).max();
        assert!(most <= Some(run.div_ceil(members.len())), "{members:#?}");
        assert_eq!(self.bench.describe_streams().state, StreamsGroupState::Stable);
    }
}
