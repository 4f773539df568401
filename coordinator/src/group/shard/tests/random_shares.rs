//! A randomized test of share groups: members join, leave, time out and lose responses, while state
//! initializations are delayed, duplicated or lost.
//!
//! In addition to the checks of [`Fixture`], every step checks that members read only initialized partitions,
//! and that no partition is reinitialized while it is read. At the end, every partition must have a member
//! and every member a partition.
//!
//! A failure prints its seed; rerun it with `OTTLA_SEED=<seed> cargo test -p ottla-coordinator
//! lives_of_workers`.

use std::collections::{BTreeMap, BTreeSet};

use super::fixture::*;
use super::shares::{heartbeat, join};
use super::simulation::{PrintSeed, Random};
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::{GroupError, GroupRejection, ShareReply};
use crate::group::request::{ShareHeartbeat, ShareInput};
use crate::group::share::ShareStateInit;

const WORKERS: u64 = 5;

#[test]
fn random_lives_of_workers() {
    let given = std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds: Vec<u64> = given.map_or_else(|| (0..20).collect(), |seed| vec![seed]);
    for seed in seeds {
        let guard = PrintSeed(seed);
        World::new(seed).run(300);
        std::mem::forget(guard);
    }
}

#[derive(Clone, Debug)]
struct Member {
    id: String,
    epoch: i32,
    reads: Partitions,
}

struct World {
    random: Random,
    bench: Fixture,
    members: BTreeMap<u64, Member>,
    incarnations: u64,
    partitions: i32,
    /// Initializations in flight to the share coordinators.
    inits: Vec<ShareStateInit>,
    /// The state epochs stored at the share coordinators.
    state_epochs: BTreeMap<TopicIdPartition, i32>,
    /// The partitions that members have started to read, with the state epoch at that time.
    read: BTreeMap<TopicIdPartition, i32>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut fixture = Fixture::new();
        let topic = fixture.topic("t", 3);
        // For some seeds, a deleted group of the same name has left state behind.
        let left = (0..3).map(|partition| (TopicIdPartition { topic, partition }, 90));
        let stored = if seed.is_multiple_of(3) { left.collect() } else { BTreeMap::new() };
        Self {
            random: Random(seed),
            bench: fixture,
            members: BTreeMap::new(),
            incarnations: 0,
            partitions: 3,
            inits: Vec::new(),
            state_epochs: stored,
            read: BTreeMap::new(),
        }
    }

    fn run(mut self, steps: usize) {
        for _ in 0..steps {
            self.act();
        }
        for _ in 0..120 {
            self.bench.advance_ms(1_000);
            for worker in 0..WORKERS {
                self.heartbeat(worker, false);
                while let Some(init) = self.inits.pop() {
                    self.initialize(init);
                }
            }
        }
        let read: Partitions =
            self.members.values().flat_map(|entry| entry.reads.clone()).collect();
        assert_eq!(read.len(), usize::try_from(self.partitions).unwrap(), "{:#?}", self.members);
        assert!(self.members.values().all(|entry| !entry.reads.is_empty()), "{:#?}", self.members);
    }

    fn act(&mut self) {
        let worker = self.random.below(WORKERS);
        match self.random.below(24) {
            // The member crashes without leaving.
            0 => drop(self.members.remove(&worker)),
            1 => self.leave(worker),
            2 => self.bench.restart(),
            3 => {
                let millis = self.random.below(40_000);
                self.bench.advance_ms(millis);
            }
            4 | 5 => drop(self.bench.advance_ms(1_000)),
            6 if self.partitions < 8 => {
                self.partitions += 1;
                self.bench.topic("t", self.partitions);
            }
            7..12 => self.deliver(),
            _ => {
                let is_lost = self.random.below(5) == 0;
                self.heartbeat(worker, is_lost);
            }
        }
    }

    fn heartbeat(&mut self, worker: u64, is_lost: bool) {
        let request = match self.members.get(&worker) {
            Some(member) => heartbeat(&member.id, member.epoch),
            None => {
                self.incarnations += 1;
                join(&format!("w{worker}-{}", self.incarnations), &["t"])
            }
        };
        let id = request.member_id.to_string();
        match self.send(request) {
            Ok(reply) => {
                self.inits.extend(reply.to_initialize.clone());
                if !is_lost {
                    self.on_reply(worker, id, reply);
                }
            }
            Err(GroupRejection { error, .. }) => {
                let expected = [GroupError::UnknownMemberId, GroupError::FencedMemberEpoch];
                assert!(expected.contains(&error), "{error}");
                self.members.remove(&worker);
            }
        }
    }

    fn send(&mut self, request: ShareHeartbeat) -> Result<ShareReply, GroupRejection> {
        self.bench.share(request)
    }

    fn on_reply(&mut self, worker: u64, id: String, reply: ShareReply) {
        let member =
            self.members.entry(worker).or_insert(Member { id, epoch: 0, reads: Partitions::new() });
        member.epoch = reply.member_epoch;
        if let Some(reads) = reply.assignment {
            member.reads = reads;
        }
        for entry in &member.reads {
            let stored = self
                .state_epochs
                .get(entry)
                .unwrap_or_else(|| panic!("no state is stored for {entry:?}"));
            self.read.entry(*entry).or_insert(*stored);
        }
    }

    fn leave(&mut self, worker: u64) {
        if let Some(member) = self.members.remove(&worker) {
            // The member may already have timed out.
            let _left = self.send(heartbeat(&member.id, -1));
        }
    }

    /// Delivers a random initialization, which may be duplicated or lost.
    fn deliver(&mut self) {
        if self.inits.is_empty() {
            return;
        }
        let which = usize::try_from(self.random.below(self.inits.len() as u64)).unwrap();
        let init = match self.random.below(4) {
            0 => self.inits[which].clone(),
            _ => self.inits.swap_remove(which),
        };
        if self.random.below(6) > 0 {
            self.initialize(init);
        }
    }

    /// Runs an initialization as the broker does (`api/share_group_offsets`).
    fn initialize(&mut self, init: ShareStateInit) {
        let all = |init: &ShareStateInit| -> BTreeSet<TopicIdPartition> {
            let partitions = init.partitions.iter().flat_map(|(topic, _, entry)| {
                entry
                    .iter()
                    .map(|(partition, _)| TopicIdPartition { topic: *topic, partition: *partition })
            });
            partitions.collect()
        };
        // A state that has been read cannot be initialized again in the same epoch.
        let fences = |world: &Self, entry: &TopicIdPartition, epoch: i32| {
            let stored = world.state_epochs.get(entry).copied()?;
            (stored > epoch || (stored == epoch && world.read.contains_key(entry)))
                .then_some(stored)
        };
        let epoch = init.state_epoch;
        let known = all(&init).iter().filter_map(|entry| fences(self, entry, epoch)).max();
        let init = match known {
            None => init,
            Some(known) => {
                let bump = |token| ShareInput::BumpStateEpoch(token, GROUP.into(), init, known);
                let Ok(next) = self.bench.share_request(bump) else { return };
                next
            }
        };
        for entry in all(&init) {
            if fences(self, &entry, init.state_epoch).is_some() {
                return;
            }
            assert!(
                !self.read.contains_key(&entry),
                "{entry:?} is reinitialized while it is read: {init:?}"
            );
            self.state_epochs.insert(entry, init.state_epoch);
        }
        let _result =
            self.bench.share_request(|token| ShareInput::Initialized(token, GROUP.into(), init));
    }
}
