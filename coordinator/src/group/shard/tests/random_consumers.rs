//! A randomized test of consumer groups: members join, leave, time out, lag, lose responses and change
//! subscriptions.
//!
//! In addition to the checks of [`Fixture`], every step checks that no partition has two consumers. At the
//! end, the assignment must be balanced and complete.
//!
//! A failure prints its seed; rerun it with `OTTLA_SEED=<seed> cargo test -p ottla-coordinator
//! lives_of_consumers`.

use std::collections::BTreeMap;

use super::consumers::{joining, minimal};
use super::fixture::*;
use super::simulation::{PrintSeed, Random};
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::{ConsumerReply, GroupError, GroupRejection};
use crate::group::request::ConsumerHeartbeat;

const CONSUMERS: u64 = 6;
const TOPICS: [&str; 3] = ["t", "u", "v"];
const SESSION_MS: u64 = 45_000;

#[test]
fn random_lives_of_consumers() {
    let given = std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds: Vec<u64> = given.map_or_else(|| (0..40).collect(), |seed| vec![seed]);
    for seed in seeds {
        let guard = PrintSeed(seed);
        World::new(seed).run(300);
        std::mem::forget(guard);
    }
}

#[derive(Clone, Debug, Default)]
struct Consumer {
    /// Counts restarts: a restarted process has a new member id.
    incarnation: u32,
    is_static: bool,
    member: Option<Member>,
}

#[derive(Clone, Debug, Default)]
struct Member {
    epoch: i32,
    topics: Vec<&'static str>,
    consumes: Partitions,
    /// The last assignment that the member received.
    assigned: Partitions,
    replied_at: u64,
}

struct World {
    random: Random,
    bench: Fixture,
    consumers: BTreeMap<u64, Consumer>,
    now: u64,
    /// Whether responses can be lost.
    is_lossy: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut fixture = Fixture::new();
        for topic in TOPICS {
            fixture.topic(topic, 4);
        }
        let consumer = |id| (id, Consumer { is_static: id % 3 == 0, ..Consumer::default() });
        let consumers = (0..CONSUMERS).map(consumer).collect();
        Self { random: Random(seed), bench: fixture, consumers, now: 0, is_lossy: true }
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
            for id in 0..CONSUMERS {
                if self.consumers[&id].member.is_some() {
                    self.apply_assignment(id);
                    self.heartbeat(id, true);
                    self.check();
                }
            }
        }
        self.check_balance();
    }

    fn act(&mut self) {
        let id = self.random.below(CONSUMERS);
        let is_member = self.consumers[&id].member.is_some();
        match self.random.below(20) {
            _ if !is_member => self.join(id),
            0 => self.leave(id),
            1 => self.change_topics(id),
            2 => self.bench.restart(),
            3 => {
                let more = 4 + i32::try_from(self.random.below(4)).unwrap();
                let topic = TOPICS[self.random.below(3) as usize];
                let known = self.bench.image.topic(topic).unwrap().partitions.len();
                self.bench.topic(topic, more.max(i32::try_from(known).unwrap()));
            }
            4 => {
                let millis = self.random.below(30_000);
                self.advance(millis);
            }
            5 => self.advance(2_000),
            // The process crashes without leaving.
            6 => self.stop(id),
            7..10 => self.apply_assignment(id),
            10..13 => self.heartbeat(id, false),
            _ => self.heartbeat(id, true),
        }
    }

    fn advance(&mut self, millis: u64) {
        self.now += millis;
        self.bench.advance_ms(millis);
        // A member that gets no response for a session timeout stops by itself.
        let now = self.now;
        let late: Vec<u64> = self
            .consumers
            .iter()
            .filter(|(_, entry)| {
                entry.member.as_ref().is_some_and(|entry| now - entry.replied_at >= SESSION_MS)
            })
            .map(|(id, _)| *id)
            .collect();
        late.into_iter().for_each(|id| self.stop(id));
    }

    fn stop(&mut self, id: u64) {
        let consumer = self.consumers.get_mut(&id).unwrap();
        consumer.member = None;
        consumer.incarnation += 1;
    }

    fn request(&self, id: u64, request: ConsumerHeartbeat) -> ConsumerHeartbeat {
        let consumer = &self.consumers[&id];
        let instance_id = consumer.is_static.then(|| format!("i{id}").into());
        let member_id = format!("c{id}-{}", consumer.incarnation).into();
        ConsumerHeartbeat { member_id, instance_id, ..request }
    }

    fn some_topics(&mut self) -> Vec<&'static str> {
        let bits = 1 + self.random.below(7);
        (0..3).filter(|at| bits & (1 << at) != 0).map(|at| TOPICS[at]).collect()
    }

    fn loses_response(&mut self) -> bool {
        self.is_lossy && self.random.below(8) == 0
    }

    fn join(&mut self, id: u64) {
        let topics = self.some_topics();
        let request = ConsumerHeartbeat { rebalance_timeout_ms: 100_000, ..joining("", &topics) };
        match self.bench.send(self.request(id, request)) {
            Ok(_) if self.loses_response() => {}
            Ok(reply) => {
                let member = Member { topics, ..Member::default() };
                self.consumers.get_mut(&id).unwrap().member = Some(member);
                self.on_reply(id, reply);
            }
            // The previous incarnation is still in the group.
            Err(GroupRejection { error, .. }) => {
                assert_eq!(error, GroupError::UnreleasedInstanceId)
            }
        }
    }

    fn leave(&mut self, id: u64) {
        let is_temporary = self.consumers[&id].is_static && self.random.below(2) == 0;
        let epoch = if is_temporary { -2 } else { -1 };
        let left = self.bench.send(self.request(id, minimal("", epoch)));
        assert!(left.is_ok_and(|left| left.member_epoch == epoch) || self.is_unknown(id));
        self.stop(id);
    }

    /// Whether the group has removed the member, as it may after the rebalance timeout.
    fn is_unknown(&mut self, id: u64) -> bool {
        let name = self.request(id, minimal("", 0)).member_id;
        self.bench.describe().members.iter().all(|entry| entry.member_id != name)
    }

    fn change_topics(&mut self, id: u64) {
        let topics = self.some_topics();
        let member = self.consumers.get_mut(&id).unwrap().member.as_mut().unwrap();
        member.topics.clone_from(&topics);
        let epoch = member.epoch;
        let request =
            ConsumerHeartbeat { topics: joining("", &topics).topics, ..minimal("", epoch) };
        self.send(id, request);
    }

    /// Makes the member consume exactly its assignment.
    fn apply_assignment(&mut self, id: u64) {
        if let Some(member) = &mut self.consumers.get_mut(&id).unwrap().member {
            member.consumes.clone_from(&member.assigned);
        }
    }

    fn heartbeat(&mut self, id: u64, reports_owned: bool) {
        let member = self.consumers[&id].member.as_ref().unwrap();
        let owned = reports_owned.then(|| member.consumes.clone());
        self.send(id, ConsumerHeartbeat { owned, ..minimal("", member.epoch) });
    }

    fn send(&mut self, id: u64, request: ConsumerHeartbeat) {
        match self.bench.send(self.request(id, request)) {
            Ok(_) if self.loses_response() => {}
            Ok(reply) => self.on_reply(id, reply),
            Err(GroupRejection { error, .. }) => {
                let expected = [GroupError::UnknownMemberId, GroupError::GroupIdNotFound];
                assert!(expected.contains(&error), "{error:?}");
                self.stop(id);
            }
        }
    }

    fn on_reply(&mut self, id: u64, reply: ConsumerReply) {
        let now = self.now;
        let member = self.consumers.get_mut(&id).unwrap().member.as_mut().unwrap();
        member.replied_at = now;
        member.epoch = reply.member_epoch;
        if let Some(assignment) = reply.assignment {
            // New partitions are consumed at once; removed ones are revoked later.
            let new: Vec<TopicIdPartition> =
                assignment.difference(&member.assigned).copied().collect();
            member.consumes.extend(new);
            member.assigned = assignment;
        }
    }

    fn check(&self) {
        let mut owners = BTreeMap::new();
        for (id, consumer) in &self.consumers {
            for partition in consumer.member.iter().flat_map(|member| &member.consumes) {
                if let Some(other) = owners.insert(*partition, id) {
                    panic!("{other} and {id} consume {partition:?}");
                }
            }
        }
    }

    fn check_balance(&mut self) {
        let members: Vec<&Member> =
            self.consumers.values().filter_map(|consumer| consumer.member.as_ref()).collect();
        for topic in TOPICS {
            let image = self.bench.image.topic(topic).unwrap();
            let consumed: usize = members
                .iter()
                .map(|member| {
                    member.consumes.iter().filter(|entry| entry.topic == image.id).count()
                })
                .sum();
            let is_wanted = members.iter().any(|member| member.topics.contains(&topic));
            let expected = if is_wanted { image.partitions.len() } else { 0 };
            assert_eq!(consumed, expected, "{topic}: {members:#?}");
        }
        for one in &members {
            for other in members.iter().filter(|other| other.topics == one.topics) {
                assert!(one.consumes.len().abs_diff(other.consumes.len()) <= 1, "{members:#?}");
            }
        }
        if !members.is_empty() {
            assert_eq!(self.bench.describe().state.name(), "Stable");
        }
    }
}
