//! The test fixture: a shard with a clock and a log, and request builders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::{MonoTime, Now, Timestamp, Uuid};

use crate::group::classic::{ClassicGroup, GroupState};
use crate::group::effects::Effects;
use crate::group::kind::Group;
use crate::group::record::{GroupValue, OffsetValue};
use crate::group::record_key::RecordKey;
use crate::group::reply::{GroupError, JoinReply, Reply, SyncReply};
use crate::group::request::{
    CommitPartition, CommitTopic, Event, FetchOffsetsRequest, FetchTopic, HeartbeatRequest, Input,
    JoinRequest, LeaveRequest, LeavingMember, MemberIdRule, MissingGroup, OffsetCommitRequest,
    Protocol, SkipAssignment, Stability, SyncRequest,
};
use crate::group::settings::GroupSettings;
use crate::group::shard::GroupShard;
use crate::metadata::MetadataImage;
use crate::shard::{ReplayRecord, Shard};
use crate::shard::{ReplyToken, ShardRecord};

pub(super) const GROUP: &str = "g";
pub(super) const WALL_START: i64 = 1_000_000;

/// Runs a shard. After each step, checks its invariants and that a replay gives the same state.
pub(super) struct Fixture {
    pub(super) shard: GroupShard,
    pub(super) settings: GroupSettings,
    pub(super) log: Vec<ShardRecord>,
    pub(super) replies: BTreeMap<ReplyToken, Reply>,
    pub(super) image: Arc<MetadataImage>,
    clock: Duration,
    next: u64,
}

impl Fixture {
    /// With the shortest initial delay, as most tests have no use for it.
    pub(super) fn new() -> Self {
        Self::with(GroupSettings {
            initial_rebalance_delay: Duration::from_millis(1),
            ..Default::default()
        })
    }

    pub(super) fn with(settings: GroupSettings) -> Self {
        let mut fixture = Self {
            shard: GroupShard::new(settings.clone()),
            settings,
            log: Vec::new(),
            replies: BTreeMap::new(),
            image: Arc::default(),
            clock: Duration::ZERO,
            next: 0,
        };
        let now = fixture.now();
        assert!(fixture.shard.finish_load(now).is_empty());
        fixture
    }

    pub(super) fn now(&self) -> Now {
        let wall = WALL_START + i64::try_from(self.clock.as_millis()).unwrap();
        Now { mono: MonoTime::from_start(self.clock), wall: Timestamp(wall) }
    }

    pub(super) fn token(&mut self) -> ReplyToken {
        self.next += 1;
        ReplyToken(self.next)
    }

    /// The UUID in the member id that is generated for the join with this token.
    pub(super) fn uuid(token: ReplyToken) -> Uuid {
        Uuid::from_u128(u128::from(token.0))
    }

    pub(super) fn step(&mut self, input: Input) -> Vec<ShardRecord> {
        let now = self.now();
        let event = Event { image: Arc::clone(&self.image), settings: None, input };
        let effects = self.shard.step(now, event);
        self.apply_effects(effects)
    }

    /// Advances the clock, firing each timer at its deadline.
    pub(super) fn advance(&mut self, span: Duration) -> Vec<ShardRecord> {
        let end = self.clock + span;
        let mut records = Vec::new();
        while let Some(at) = self.shard.deadline().filter(|at| at.since_start() <= end) {
            self.clock = self.clock.max(at.since_start());
            let now = self.now();
            let effects = self.shard.tick(now);
            records.extend(self.apply_effects(effects));
        }
        self.clock = end;
        records
    }

    pub(super) fn advance_ms(&mut self, millis: u64) -> Vec<ShardRecord> {
        self.advance(Duration::from_millis(millis))
    }

    /// Lets the first rebalance end: one delay for the first member, one for those after it.
    pub(super) fn end_initial_delay(&mut self) {
        self.advance_ms(2);
    }

    /// Drops the shard and replays it from its log.
    pub(super) fn restart(&mut self) {
        let fresh = self.replayed();
        let lost = std::mem::replace(&mut self.shard, fresh).unload();
        assert!(lost.records.is_empty());
        self.take_replies(lost.replies);
        let now = self.now();
        let effects = self.shard.finish_load(now);
        self.apply_effects(effects);
    }

    fn replayed(&self) -> GroupShard {
        let shard = GroupShard::new(self.settings.clone());
        let mut shard = shard.with_image(Arc::clone(&self.image));
        for record in &self.log {
            let (key, value) = (&record.key[..], record.value.as_deref());
            shard.replay(ReplayRecord { key, value, transaction: None }).unwrap();
        }
        shard
    }

    fn apply_effects(&mut self, effects: Effects) -> Vec<ShardRecord> {
        self.take_replies(effects.replies);
        self.log.extend(effects.records.clone());
        self.shard.validate().unwrap();
        if !effects.records.is_empty() {
            self.check_replay();
        }
        effects.records
    }

    fn take_replies(&mut self, replies: Vec<(ReplyToken, Reply)>) {
        for (token, reply) in replies {
            assert!(token.0 <= self.next, "{token:?} was never issued");
            let before = self.replies.insert(token, reply);
            assert_eq!(before, None, "{token:?} is answered twice");
        }
    }

    /// Checks that a replay gives the shard's state, except for rebalances in progress.
    fn check_replay(&self) {
        let replayed = self.replayed();
        let offsets = |shard: &GroupShard| -> Vec<(String, String, i32, OffsetValue)> {
            let owned = |(g, t, p, o): (&str, &str, i32, &super::super::CommittedOffset)| {
                (g.to_owned(), t.to_owned(), p, o.value.clone())
            };
            shard.committed().map(owned).collect()
        };
        assert_eq!(offsets(&replayed), offsets(&self.shard));
        let (lives, replays) = (self.shard.groups.iter(), replayed.groups.iter());
        assert_eq!(lives.count(), replays.count(), "groups differ");
        for (id, live) in self.shard.groups.iter() {
            match (live, replayed.groups.any(id)) {
                (Group::Classic(live), Some(Group::Classic(after))) => check_classic(live, after),
                (Group::Consumer(live), Some(Group::Consumer(after))) => {
                    assert_eq!(after.stored(), live.stored(), "group {id}");
                }
                (Group::Share(live), Some(Group::Share(after))) => {
                    assert_eq!(after.stored(), live.stored(), "group {id}");
                }
                (Group::Streams(live), Some(Group::Streams(after))) => {
                    assert_eq!(after.stored(), live.stored(), "group {id}");
                }
                (live, after) => panic!("{live:?} is read back as {after:?}"),
            }
        }
    }

    /// The group ids after a replay.
    pub(super) fn replayed_ids(&self) -> Vec<String> {
        let shard = self.replayed();
        shard.sizes().map(|(id, _)| id.to_owned()).collect()
    }

    // Requests.

    pub(super) fn join(&mut self, request: JoinRequest) -> ReplyToken {
        let token = self.token();
        let request = JoinRequest { fresh_uuid: Self::uuid(token), ..request };
        self.step(Input::Join(token, request));
        token
    }

    pub(super) fn sync(
        &mut self,
        member: &str,
        generation: i32,
        assignments: &[(&str, &'static [u8])],
    ) -> ReplyToken {
        let token = self.token();
        let assignments = assignments
            .iter()
            .map(|(id, bytes)| (Arc::from(*id), Bytes::from_static(bytes)))
            .collect();
        let request = SyncRequest {
            group_id: GROUP.into(),
            member_id: member.into(),
            instance_id: None,
            generation,
            protocol_type: None,
            protocol_name: None,
            assignments,
        };
        self.step(Input::Sync(token, request));
        token
    }

    pub(super) fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), GroupError> {
        let token = self.token();
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            member_id: member.into(),
            instance_id: None,
            generation,
        };
        self.step(Input::Heartbeat(token, request));
        match self.replies.get(&token) {
            Some(Reply::Heartbeat(result)) => *result,
            other => panic!("heartbeat answered {other:?}"),
        }
    }

    pub(super) fn leave(&mut self, members: &[(&str, Option<&str>)]) -> Vec<Option<GroupError>> {
        let token = self.token();
        let leaving = |(id, instance): &(&str, Option<&str>)| LeavingMember {
            member_id: Arc::from(*id),
            instance_id: instance.map(Arc::from),
            reason: None,
        };
        let request =
            LeaveRequest { group_id: GROUP.into(), members: members.iter().map(leaving).collect() };
        self.step(Input::Leave(token, request));
        match self.replies.get(&token) {
            Some(Reply::Leave(results)) => {
                let named = results.iter().map(|one| (&*one.member_id, one.instance_id.as_deref()));
                assert_eq!(Vec::from_iter(named), members, "clients find a result by these ids");
                results.iter().map(|result| result.error).collect()
            }
            other => panic!("leave answered {other:?}"),
        }
    }

    pub(super) fn commit(&mut self, request: OffsetCommitRequest) -> Result<(), GroupError> {
        let token = self.token();
        self.step(Input::CommitOffsets(token, request));
        match self.replies.get(&token) {
            Some(Reply::CommitOffsets(Err(error))) => Err(*error),
            Some(Reply::CommitOffsets(Ok(topics))) => {
                topics.iter().flat_map(|t| &t.partitions).try_for_each(|p| match p.error {
                    Some(error) => Err(error),
                    None => Ok(()),
                })
            }
            other => panic!("commit answered {other:?}"),
        }
    }

    /// The committed offset of a partition, as OffsetFetch returns it.
    pub(super) fn fetch(&mut self, topic: &str, partition: i32) -> i64 {
        let token = self.token();
        let topic =
            FetchTopic { topic: topic.into(), topic_id: Uuid::nil(), partitions: vec![partition] };
        self.step(Input::FetchOffsets(
            token,
            FetchOffsetsRequest {
                group_id: GROUP.into(),
                topics: Some(vec![topic]),
                stability: Stability::Any,
                member: None,
            },
        ));
        match self.replies.get(&token) {
            Some(Reply::FetchOffsets(Ok(topics))) => topics[0].partitions[0].offset,
            other => panic!("fetch answered {other:?}"),
        }
    }

    // Replies.

    pub(super) fn joined(&self, token: ReplyToken) -> &JoinReply {
        match self.replies.get(&token) {
            Some(Reply::Join(reply)) => reply,
            other => panic!("join {token:?} answered {other:?}"),
        }
    }

    pub(super) fn synced(&self, token: ReplyToken) -> &SyncReply {
        match self.replies.get(&token) {
            Some(Reply::Sync(reply)) => reply,
            other => panic!("sync {token:?} answered {other:?}"),
        }
    }

    pub(super) fn is_waiting(&self, token: ReplyToken) -> bool {
        !self.replies.contains_key(&token)
    }

    pub(super) fn classic(&self) -> &ClassicGroup {
        self.shard.groups.get(GROUP).expect("a classic group")
    }

    pub(super) fn state(&self) -> GroupState {
        self.classic().state
    }

    // Scenarios.

    /// Builds a stable group, without the member id round trip. Returns the ids, leader first.
    pub(super) fn stable(&mut self, clients: &[&str]) -> Vec<String> {
        let tokens: Vec<ReplyToken> =
            clients.iter().map(|client| self.join(old_join(client))).collect();
        self.end_initial_delay();
        self.sync_all(&tokens)
    }

    /// Sends SyncGroup for all joined members, with an assignment from the leader.
    pub(super) fn sync_all(&mut self, tokens: &[ReplyToken]) -> Vec<String> {
        let replies: Vec<JoinReply> = tokens.iter().map(|t| self.joined(*t).clone()).collect();
        let generation = replies[0].generation;
        let leader = replies[0].leader.to_string();
        let mut ids: Vec<String> = replies.iter().map(|r| r.member_id.to_string()).collect();
        ids.sort_by_key(|id| *id != leader);
        let assignments: Vec<(&str, &'static [u8])> =
            ids.iter().map(|id| (id.as_str(), b"work".as_slice())).collect();
        for id in &ids {
            let mine = if *id == leader { assignments.as_slice() } else { &[] };
            let token = self.sync(id, generation, mine);
            assert_eq!(self.synced(token).error, None);
        }
        assert_eq!(self.state(), GroupState::Stable);
        ids
    }
}

fn check_classic(live: &ClassicGroup, after: &ClassicGroup) {
    if matches!(live.state, GroupState::Empty | GroupState::Stable) {
        assert_eq!(after.to_value(), live.to_value(), "group {}", live.id);
        assert_eq!(after.state, live.state, "group {}", live.id);
        assert_eq!(after.subscribed, live.subscribed, "group {}", live.id);
    }
}

/// A JoinGroup v0-3 request of a consumer that subscribes to topic `t`.
pub(super) fn old_join(client: &str) -> JoinRequest {
    JoinRequest {
        group_id: GROUP.into(),
        member_id: "".into(),
        instance_id: None,
        client_id: client.into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol("range")],
        member_id_rule: MemberIdRule::Assigned,
        skip_assignment: SkipAssignment::Unsupported,
        fresh_uuid: Uuid::nil(),
        reason: None,
    }
}

pub(super) fn rejoin(client: &str, member_id: &str) -> JoinRequest {
    JoinRequest { member_id: member_id.into(), ..old_join(client) }
}

pub(super) fn static_join(client: &str, instance: &str) -> JoinRequest {
    JoinRequest {
        instance_id: Some(instance.into()),
        member_id_rule: MemberIdRule::Required,
        skip_assignment: SkipAssignment::Supported,
        ..old_join(client)
    }
}

pub(super) fn protocol(name: &str) -> Protocol {
    subscription(name, "t")
}

pub(super) fn subscription(name: &str, topic: &str) -> Protocol {
    let mut metadata = vec![0, 0, 0, 0, 0, 1, 0, u8::try_from(topic.len()).unwrap()];
    metadata.extend(topic.as_bytes());
    metadata.extend([255; 4]);
    Protocol { name: name.into(), metadata: metadata.into() }
}

/// A commit of `offset` for partition 0 of `topic`, without membership.
pub(super) fn simple_commit(topic: &str, offset: i64) -> OffsetCommitRequest {
    OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: "".into(),
        instance_id: None,
        generation: -1,
        retention_ms: None,
        missing_group: MissingGroup::GroupIdNotFound,
        topics: vec![CommitTopic {
            topic: topic.into(),
            topic_id: Uuid::nil(),
            partitions: vec![CommitPartition {
                partition: 0,
                offset,
                leader_epoch: -1,
                metadata: None,
            }],
        }],
    }
}

pub(super) fn member_commit(
    member: &str,
    generation: i32,
    topic: &str,
    offset: i64,
) -> OffsetCommitRequest {
    OffsetCommitRequest { member_id: member.into(), generation, ..simple_commit(topic, offset) }
}

/// The group that the last of these records stores.
pub(super) fn stored_group(records: &[ShardRecord]) -> Option<GroupValue> {
    let record = records.last().expect("a record");
    assert!(matches!(RecordKey::decode(&record.key), Ok(RecordKey::Group { .. })));
    record.value.as_ref().map(|value| GroupValue::decode(value).unwrap())
}
