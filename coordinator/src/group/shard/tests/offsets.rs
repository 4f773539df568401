//! Committing, fetching, deleting and expiring offsets.

use std::time::Duration;

use ottla_protocol::model::{ProducerEpoch, ProducerId, Uuid};

use super::fixture::*;
use crate::group::classic::GroupState;
use crate::group::record::{OffsetValue, group_tombstone, offset_record, offset_tombstone};
use crate::group::reply::{FetchedOffset, FetchedTopic, GroupError, Reply, TopicOutcome};
use crate::group::request::{
    DeleteOffsetsRequest, DeleteTopic, DeletedTopic, FetchOffsetsRequest, FetchTopic, Input,
    JoinRequest, MissingGroup, OffsetCommitRequest, Stability,
};
use crate::group::settings::GroupSettings;
use crate::group::shard::GroupShard;
use crate::shard::{Producer, ReplayRecord, Shard, TransactionMarker, TransactionResult};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn delete(fixture: &mut Fixture, topic: &str) -> Result<Vec<TopicOutcome>, GroupError> {
    let token = fixture.token();
    let topics = vec![DeleteTopic { topic: topic.into(), partitions: vec![0, 1] }];
    let request = DeleteOffsetsRequest { group_id: GROUP.into(), topics };
    fixture.step(Input::DeleteOffsets(token, request));
    match &fixture.replies[&token] {
        Reply::DeleteOffsets(result) => result.clone(),
        other => panic!("answered {other:?}"),
    }
}

fn fetch_all(fixture: &mut Fixture) -> Vec<FetchedTopic> {
    let token = fixture.token();
    let (topics, stability) = (None, Stability::Any);
    let request = FetchOffsetsRequest { group_id: GROUP.into(), topics, stability, member: None };
    fixture.step(Input::FetchOffsets(token, request));
    match &fixture.replies[&token] {
        Reply::FetchOffsets(Ok(topics)) => topics.clone(),
        other => panic!("answered {other:?}"),
    }
}

#[test]
fn a_consumer_without_membership_makes_a_simple_group() {
    let mut fixture = Fixture::new();
    let token = fixture.token();
    let records = fixture.step(Input::CommitOffsets(token, simple_commit("t", 7)));
    let value = OffsetValue {
        offset: 7,
        leader_epoch: -1,
        metadata: "".into(),
        commit_timestamp: fixture.now().wall,
        expire_timestamp: None,
        topic_id: Uuid::nil(),
        is_copied: None,
    };
    assert_eq!(records, [offset_record(GROUP, "t", 0, &value)]);
    assert_eq!(fixture.state(), GroupState::Empty);
    assert_eq!(fixture.fetch("t", 0), 7);
    assert_eq!(fixture.fetch("t", 1), -1);
    assert_eq!(fixture.fetch("u", 0), -1);
}

#[test]
fn epoch_metadata_and_topic_id_come_back() {
    let mut fixture = Fixture::new();
    let mut request = simple_commit("t", 7);
    let id = Uuid::from_u128(42);
    request.topics[0].topic_id = id;
    request.topics[0].partitions[0].leader_epoch = 5;
    request.topics[0].partitions[0].metadata = Some("note".into());
    fixture.commit(request).unwrap();
    fixture.restart();
    let expected = |topic_id| FetchedTopic {
        topic: "t".into(),
        topic_id,
        partitions: vec![FetchedOffset {
            partition: 0,
            offset: 7,
            leader_epoch: 5,
            metadata: "note".into(),
            error: None,
        }],
    };
    assert_eq!(fetch_all(&mut fixture), [expected(Uuid::nil())]);
    for (wanted, offset) in [(Uuid::nil(), 7), (id, 7), (Uuid::from_u128(43), -1)] {
        let token = fixture.token();
        let topic = FetchTopic { topic: "t".into(), topic_id: wanted, partitions: vec![0] };
        let (topics, stability) = (Some(vec![topic]), Stability::Any);
        let request =
            FetchOffsetsRequest { group_id: GROUP.into(), topics, stability, member: None };
        fixture.step(Input::FetchOffsets(token, request));
        let Reply::FetchOffsets(Ok(topics)) = &fixture.replies[&token] else { panic!() };
        assert_eq!(topics[0].partitions[0].offset, offset, "asked with {wanted}");
    }
}

#[test]
fn metadata_is_bounded_in_utf16_units() {
    let mut fixture = Fixture::new();
    let with = |metadata: String| {
        let mut request = simple_commit("t", 1);
        request.topics[0].partitions[0].metadata = Some(metadata.into());
        request
    };
    assert_eq!(fixture.commit(with("x".repeat(4096))), Ok(()));
    assert_eq!(fixture.commit(with("\u{e9}".repeat(4096))), Ok(()), "8192 bytes, 4096 units");
    let too_large = Err(GroupError::OffsetMetadataTooLarge);
    assert_eq!(fixture.commit(with("x".repeat(4097))), too_large);
    assert_eq!(fixture.commit(with("\u{1f600}".repeat(2049))), too_large);
    assert_eq!(fixture.log.len(), 2);
}

#[test]
fn commits_are_checked_against_the_membership() {
    let mut fixture = Fixture::new();
    let with = |member: &str, generation| member_commit(member, generation, "t", 1);
    assert_eq!(fixture.commit(with("x", 1)), Err(GroupError::UnknownMemberId));
    assert_eq!(fixture.commit(with("", 1)), Err(GroupError::GroupIdNotFound));
    let old =
        OffsetCommitRequest { missing_group: MissingGroup::IllegalGeneration, ..with("x", 1) };
    assert_eq!(fixture.commit(old), Err(GroupError::IllegalGeneration));

    let ids = fixture.stable(&["a", "b"]);
    let fenced = OffsetCommitRequest { instance_id: Some("i".into()), ..with(&ids[0], 1) };
    let cases = [
        (with(&ids[0], 1), Ok(())),
        (with(&ids[0], 2), Err(GroupError::IllegalGeneration)),
        (with(&ids[0], 0), Err(GroupError::IllegalGeneration)),
        (with("x", 1), Err(GroupError::UnknownMemberId)),
        (with("", -1), Err(GroupError::UnknownMemberId)),
        (with("", 1), Err(GroupError::UnknownMemberId)),
        (fenced, Err(GroupError::UnknownMemberId)),
    ];
    for (request, expected) in cases {
        assert_eq!(fixture.commit(request.clone()), expected, "{request:?}");
    }
    let a = fixture.join(rejoin("a", &ids[0]));
    assert_eq!(fixture.commit(with(&ids[1], 1)), Ok(()), "members may commit before they rejoin");
    let b = fixture.join(rejoin("b", &ids[1]));
    assert_eq!(fixture.commit(with(&ids[1], 2)), Err(GroupError::RebalanceInProgress));
    fixture.sync_all(&[a, b]);
    fixture.leave(&[(&ids[0], None), (&ids[1], None)]);
    assert_eq!(fixture.commit(with(&ids[0], 3)), Err(GroupError::UnknownMemberId));
    assert_eq!(fixture.commit(with("", -1)), Ok(()), "an administrator resets an empty group");
}

#[test]
fn a_restore_ignores_membership_and_keeps_existing_offsets() {
    let mut fixture = Fixture::new();
    let restore = |fixture: &mut Fixture, topic: &str, offset| {
        let token = fixture.token();
        fixture.step(Input::RestoreOffsets(token, simple_commit(topic, offset)));
        assert!(matches!(&fixture.replies[&token], Reply::CommitOffsets(Ok(_))));
    };
    restore(&mut fixture, "t", 7);
    assert_eq!((fixture.state(), fixture.fetch("t", 0)), (GroupState::Empty, 7));
    let ids = fixture.stable(&["a"]);
    fixture.commit(member_commit(&ids[0], 1, "t", 9)).unwrap();
    restore(&mut fixture, "t", 7);
    restore(&mut fixture, "u", 8);
    assert_eq!((fixture.fetch("t", 0), fixture.fetch("u", 0)), (9, 8));
    assert_eq!(fixture.heartbeat(&ids[0], 1), Ok(()), "it causes no rebalance");
    fixture.restart();
    assert_eq!((fixture.fetch("t", 0), fixture.fetch("u", 0)), (9, 8));
}

#[test]
fn a_commit_renews_the_session() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a"]);
    fixture.advance_ms(9_000);
    fixture.commit(member_commit(&ids[0], 1, "t", 1)).unwrap();
    fixture.advance_ms(9_000);
    assert_eq!(fixture.heartbeat(&ids[0], 1), Ok(()));
}

#[test]
fn offsets_in_use_are_not_deleted() {
    let mut fixture = Fixture::new();
    assert_eq!(delete(&mut fixture, "t"), Err(GroupError::GroupIdNotFound));
    fixture.commit(simple_commit("t", 1)).unwrap();
    fixture.commit(simple_commit("u", 2)).unwrap();
    let ids = fixture.stable(&["a"]);
    let outcomes = delete(&mut fixture, "t").unwrap();
    let errors: Vec<_> = outcomes[0].partitions.iter().map(|p| p.error).collect();
    assert_eq!(errors, [Some(GroupError::GroupSubscribedToTopic); 2]);
    let written = fixture.log.len();
    let outcomes = delete(&mut fixture, "u").unwrap();
    assert!(outcomes[0].partitions.iter().all(|p| p.error.is_none()));
    assert_eq!(fixture.log[written..], [offset_tombstone(GROUP, "u", 0)], "one was committed");
    fixture.leave(&[(&ids[0], None)]);
    delete(&mut fixture, "t").unwrap();
    assert_eq!(fetch_all(&mut fixture), []);
}

#[test]
fn groups_of_other_protocols_must_be_empty_to_lose_offsets() {
    let mut fixture = Fixture::new();
    fixture.join(JoinRequest { protocol_type: "connect".into(), ..old_join("w") });
    fixture.end_initial_delay();
    assert_eq!(delete(&mut fixture, "t"), Err(GroupError::NonEmptyGroup));
}

#[test]
fn offsets_of_deleted_topics_are_removed() {
    let mut fixture = Fixture::new();
    fixture.commit(simple_commit("t", 1)).unwrap();
    fixture.commit(simple_commit("u", 2)).unwrap();
    fixture.commit(OffsetCommitRequest { group_id: "h".into(), ..simple_commit("t", 3) }).unwrap();
    let deleted = |id| vec![DeletedTopic { name: "t".into(), id: Uuid::from_u128(id) }];
    let records = fixture.step(Input::TopicsDeleted(deleted(9)));
    assert_eq!(records, [offset_tombstone(GROUP, "t", 0), offset_tombstone("h", "t", 0)]);
    assert_eq!((fixture.fetch("t", 0), fixture.fetch("u", 0)), (-1, 2));
    // An offset with a topic id is removed only when the topic with that id is deleted.
    let mut again = simple_commit("t", 4);
    again.topics[0].topic_id = Uuid::from_u128(10);
    fixture.commit(again).unwrap();
    assert_eq!(fixture.step(Input::TopicsDeleted(deleted(9))), []);
    assert_eq!(fixture.fetch("t", 0), 4);
    let records = fixture.step(Input::TopicsDeleted(deleted(10)));
    assert_eq!(records, [offset_tombstone(GROUP, "t", 0)]);
}

#[test]
fn simple_groups_offsets_expire_by_their_commit() {
    let mut fixture = Fixture::new();
    fixture.commit(simple_commit("t", 1)).unwrap();
    fixture.advance(3 * DAY);
    fixture.commit(simple_commit("u", 2)).unwrap();
    let records = fixture.advance(4 * DAY);
    assert_eq!(records, [offset_tombstone(GROUP, "t", 0)]);
    let records = fixture.advance(3 * DAY);
    assert_eq!(records, [offset_tombstone(GROUP, "u", 0), group_tombstone(GROUP)]);
    assert!(fixture.shard.groups.is_empty());
}

#[test]
fn a_groups_offsets_expire_a_retention_after_it_became_empty() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a"]);
    fixture.commit(member_commit(&ids[0], 1, "t", 1)).unwrap();
    fixture.leave(&[(&ids[0], None)]);
    fixture.advance(7 * DAY);
    assert_eq!(fixture.fetch("t", 0), 1);
    let records = fixture.advance(Duration::from_secs(600));
    assert_eq!(records, [offset_tombstone(GROUP, "t", 0), group_tombstone(GROUP)]);
}

#[test]
fn only_unsubscribed_topics_of_a_stable_group_expire() {
    let mut fixture = Fixture::with(GroupSettings {
        initial_rebalance_delay: Duration::from_millis(1),
        offsets_retention: Duration::from_secs(60),
        retention_check_interval: Duration::from_secs(5),
        ..Default::default()
    });
    let ids = fixture.stable(&["a"]);
    fixture.commit(member_commit(&ids[0], 1, "t", 1)).unwrap();
    fixture.commit(member_commit(&ids[0], 1, "u", 2)).unwrap();
    let mut records = Vec::new();
    for _ in 0..13 {
        records.extend(fixture.advance_ms(5_000));
        fixture.heartbeat(&ids[0], 1).unwrap();
    }
    assert_eq!(records, [offset_tombstone(GROUP, "u", 0)]);
    assert_eq!(fixture.fetch("t", 0), 1);
}

#[test]
fn old_clients_set_the_offset_retention() {
    let mut fixture = Fixture::new();
    let short = OffsetCommitRequest { retention_ms: Some(60_000), ..simple_commit("t", 1) };
    fixture.commit(short).unwrap();
    fixture.restart();
    fixture.advance(Duration::from_secs(599));
    assert_eq!(fixture.fetch("t", 0), 1, "no check has run yet");
    fixture.advance(Duration::from_secs(1));
    assert_eq!(fixture.fetch("t", 0), -1);
}

#[test]
fn a_transactions_offsets_wait_for_its_end() {
    let producer = Producer { id: ProducerId(5), epoch: ProducerEpoch(0) };
    let record = |offset| {
        let value = OffsetValue {
            offset,
            leader_epoch: -1,
            metadata: "".into(),
            commit_timestamp: Fixture::new().now().wall,
            expire_timestamp: None,
            topic_id: Uuid::nil(),
            is_copied: None,
        };
        offset_record(GROUP, "t", 0, &value)
    };
    let fetch = |shard: &mut GroupShard, stability| {
        let topic = FetchTopic { topic: "t".into(), topic_id: Uuid::nil(), partitions: vec![0] };
        let request = FetchOffsetsRequest {
            group_id: GROUP.into(),
            topics: Some(vec![topic]),
            stability,
            member: None,
        };
        let token = crate::shard::ReplyToken(1);
        let now = Fixture::new().now();
        let mut effects = shard.step(now, Input::FetchOffsets(token, request).into());
        let Some((_, Reply::FetchOffsets(Ok(topics)))) = effects.replies.pop() else { panic!() };
        let found = &topics[0].partitions[0];
        (found.offset, found.error)
    };
    for (result, after) in [(TransactionResult::Commit, 2), (TransactionResult::Abort, 1)] {
        let mut shard = GroupShard::new(GroupSettings::default());
        for (offset, transaction) in [(1, None), (2, Some(producer))] {
            let record = record(offset);
            let (key, value) = (&record.key[..], record.value.as_deref());
            shard.replay(ReplayRecord { key, value, transaction }).unwrap();
        }
        assert_eq!(fetch(&mut shard, Stability::Any), (1, None));
        let unstable = Some(GroupError::UnstableOffsetCommit);
        assert_eq!(fetch(&mut shard, Stability::Required), (-1, unstable));
        shard.replay_marker(TransactionMarker { producer, coordinator_epoch: 0, result });
        assert_eq!(fetch(&mut shard, Stability::Required), (after, None));
    }
    // A plain commit after the transaction's wins, whatever the order of the marker.
    let mut shard = GroupShard::new(GroupSettings::default());
    for (offset, transaction) in [(2, Some(producer)), (3, None)] {
        let record = record(offset);
        let (key, value) = (&record.key[..], record.value.as_deref());
        shard.replay(ReplayRecord { key, value, transaction }).unwrap();
    }
    let result = TransactionResult::Commit;
    shard.replay_marker(TransactionMarker { producer, coordinator_epoch: 0, result });
    assert_eq!(fetch(&mut shard, Stability::Required), (3, None));
}

#[test]
fn malformed_records_fail_and_unknown_types_are_skipped() {
    let mut shard = GroupShard::new(GroupSettings::default());
    let replay = |shard: &mut GroupShard, key: &[u8], value: Option<&[u8]>| {
        shard.replay(ReplayRecord { key, value, transaction: None })
    };
    assert_eq!(replay(&mut shard, &[0, 99, 0, 1, b'g'], Some(&[0, 0])), Ok(()));
    assert!(replay(&mut shard, &[0, 2, 0, 9, b'g'], None).is_err());
    let key = offset_tombstone("g", "t", 0).key;
    assert!(replay(&mut shard, &key, Some(&[0, 4, 1])).is_err());
    assert!(shard.groups.is_empty());
}

pub(super) fn commit_in_transaction(
    fixture: &mut Fixture,
    request: OffsetCommitRequest,
) -> Result<(), GroupError> {
    let token = fixture.token();
    let producer = Producer { id: ProducerId(5), epoch: ProducerEpoch(0) };
    // Bypass the fixture, whose log has no transactions.
    let now = fixture.now();
    let effects =
        fixture.shard.step(now, Input::CommitInTransaction(token, producer, request).into());
    fixture.shard.validate().unwrap();
    match &effects.replies[0].1 {
        Reply::CommitOffsets(Ok(_)) => {
            assert_eq!(effects.records.len(), 1);
            Ok(())
        }
        Reply::CommitOffsets(Err(error)) => Err(*error),
        other => panic!("answered {other:?}"),
    }
}

/// KIP-447: a producer that commits for a group member is fenced together with that member.
#[test]
fn members_are_checked_in_a_transaction_too() {
    let mut fixture = Fixture::new();
    let ids = fixture.stable(&["a"]);
    let (id, generation) = (ids[0].as_str(), 1);
    for (request, expected) in [
        (member_commit(id, generation, "t", 7), Ok(())),
        (member_commit(id, generation - 1, "t", 7), Err(GroupError::IllegalGeneration)),
        (member_commit("other", generation, "t", 7), Err(GroupError::UnknownMemberId)),
        // Producers before KIP-447 send no member id.
        (simple_commit("t", 7), Ok(())),
    ] {
        let what = format!("{request:?}");
        assert_eq!(commit_in_transaction(&mut fixture, request), expected, "{what}");
    }
    // During a rebalance, members of the previous generation may still finish their transactions.
    fixture.join(old_join("b"));
    assert_eq!(fixture.state(), GroupState::PreparingRebalance);
    assert_eq!(commit_in_transaction(&mut fixture, member_commit(id, generation, "t", 8)), Ok(()));
}

#[test]
fn a_transactional_commit_creates_a_group() {
    let producer = Producer { id: ProducerId(5), epoch: ProducerEpoch(0) };
    for (result, after) in [(TransactionResult::Commit, 7), (TransactionResult::Abort, -1)] {
        let mut fixture = Fixture::new();
        assert_eq!(
            commit_in_transaction(&mut fixture, member_commit("m", 3, "t", 7)),
            Err(GroupError::UnknownMemberId)
        );
        assert_eq!(commit_in_transaction(&mut fixture, simple_commit("t", 7)), Ok(()));
        assert_eq!(fixture.fetch("t", 0), -1);
        fixture.shard.replay_marker(TransactionMarker { producer, coordinator_epoch: 0, result });
        fixture.shard.validate().unwrap();
        assert_eq!(fixture.fetch("t", 0), after);
    }
}
