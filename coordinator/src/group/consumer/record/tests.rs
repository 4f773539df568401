//! Tests consumer group records: bytes written by Kafka, round trips and malformed input.

use proptest::prelude::*;

use super::*;
use crate::group::record_key::RecordKey;

fn hex(text: &str) -> Vec<u8> {
    let digit = |at: usize| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(digit).collect()
}

const GROUP_NAME: &str = "sample-consumer";
const MEMBER_ID: &str = "YnbqPURKS_Gf9I6B0AlTYg";

/// Keys and values that Kafka 4.4.0 wrote for one consumer that came and went (`__consumer_offsets-7`).
const KAFKA_RECORDS: [(&str, Option<&str>); 10] = [
    (
        "0005000f73616d706c652d636f6e73756d65720016596e62715055524b535f47663949364230416c545967",
        Some(concat!(
            "000000001b636f6e73756d65722d73616d706c652d636f6e73756d65722d320b2f3132372e302e302e3102",
            "0b636f6465632d677a697001000493e00001000100"
        )),
    ),
    ("0003000f73616d706c652d636f6e73756d6572", Some("00000000000201000827d8379565755c53")),
    (
        "0007000f73616d706c652d636f6e73756d65720016596e62715055524b535f47663949364230416c545967",
        Some("0000029ade157d032940ad9431a6d9876421c202000000000000"),
    ),
    ("0006000f73616d706c652d636f6e73756d6572", Some("000000000002010008000001a2959ed578")),
    (
        "0008000f73616d706c652d636f6e73756d65720016596e62715055524b535f47663949364230416c545967",
        Some(concat!(
            "0000000000020000000000029ade157d032940ad9431a6d9876421c202000000000100050200000002",
            "0100"
        )),
    ),
    (
        "0008000f73616d706c652d636f6e73756d65720016596e62715055524b535f47663949364230416c545967",
        None,
    ),
    (
        "0007000f73616d706c652d636f6e73756d65720016596e62715055524b535f47663949364230416c545967",
        None,
    ),
    (
        "0005000f73616d706c652d636f6e73756d65720016596e62715055524b535f47663949364230416c545967",
        None,
    ),
    ("0003000f73616d706c652d636f6e73756d6572", Some("00000000000300")),
    ("0006000f73616d706c652d636f6e73756d6572", Some("00000000000300")),
];

fn read(key: &[u8], value: Option<&[u8]>) -> Result<ConsumerChange, RecordError> {
    let RecordKey::Consumer { group, key } = RecordKey::decode(key)? else { panic!("{key:?}") };
    assert_eq!(&*group, GROUP_NAME);
    ConsumerChange::decode(key, value)
}

#[test]
fn kafkas_records_are_read_and_written_back_byte_for_byte() {
    let changes: Vec<ConsumerChange> = KAFKA_RECORDS
        .iter()
        .map(|(key, value)| {
            let (key, value) = (hex(key), value.map(hex));
            let change = read(&key, value.as_deref()).unwrap();
            let again = change.record(GROUP_NAME);
            assert_eq!((&again.key[..], again.value.as_deref()), (&key[..], value.as_deref()));
            change
        })
        .collect();
    // The values that Kafka's dump tool prints.
    let ConsumerChange::Member(id, Some(member)) = &changes[0] else { panic!("{:?}", changes[0]) };
    assert_eq!((&**id, &*member.client_id), (MEMBER_ID, "consumer-sample-consumer-2"));
    assert_eq!((member.rebalance_timeout_ms, &*member.regex), (300_000, ""));
    assert_eq!(member.topics, BTreeSet::from(["codec-gzip".into()]));
    let ConsumerChange::Current(_, Some(current)) = &changes[4] else { panic!("{:?}", changes[4]) };
    assert_eq!((current.epoch, current.previous_epoch, current.state), (2, 0, MemberState::Stable));
    let held: Vec<(i32, i32)> =
        current.assigned.iter().map(|(id, at)| (id.partition, *at)).collect();
    assert_eq!((held, current.revoking.len()), (vec![(0, 2)], 0));
}

#[test]
fn malformed_records_are_errors() {
    for (key, value) in KAFKA_RECORDS {
        let (key, value) = (hex(key), value.map(hex).unwrap_or_default());
        for length in 0..value.len() {
            assert!(read(&key, Some(&value[..length])).is_err(), "{key:?} cut at {length}");
        }
        for length in 3..key.len() {
            assert!(RecordKey::decode(&key[..length]).is_err(), "{key:?} cut at {length}");
        }
    }
    let newer = read(&hex(KAFKA_RECORDS[1].0), Some(&[0, 1]));
    assert_eq!(newer, Err(RecordError::Version { kind: "consumer group", version: 1 }));
}

fn text() -> impl Strategy<Value = Arc<str>> {
    "\\PC{0,8}".prop_map(Arc::from)
}

fn partition() -> impl Strategy<Value = TopicIdPartition> {
    (0..3_u128, 0..9).prop_map(|(topic, partition)| {
        let topic = Uuid::from_u128(topic);
        TopicIdPartition { topic, partition }
    })
}

fn held() -> impl Strategy<Value = OwnedPartitions> {
    proptest::collection::btree_map(partition(), 0..99, 0..9)
}

fn metadata() -> impl Strategy<Value = MemberMetadata> {
    let optional = || proptest::option::of(text());
    let protocol = (text(), proptest::collection::vec(any::<u8>(), 0..9))
        .prop_map(|(name, metadata)| Protocol { name, metadata: metadata.into() });
    let classic = (any::<i32>(), proptest::collection::vec(protocol, 0..3)).prop_map(
        |(session_timeout_ms, protocols)| ClassicMetadata { session_timeout_ms, protocols },
    );
    let topics = proptest::collection::btree_set(text(), 0..4);
    let texts = (optional(), optional(), text(), text(), text(), optional());
    (texts, topics, any::<i32>(), proptest::option::of(classic)).prop_map(
        |(texts, topics, rebalance_timeout_ms, classic)| {
            let (instance_id, rack_id, client_id, client_host, regex, assignor) = texts;
            MemberMetadata {
                instance_id,
                rack_id,
                client_id,
                client_host,
                topics,
                regex,
                rebalance_timeout_ms,
                assignor,
                classic,
            }
        },
    )
}

fn change() -> impl Strategy<Value = ConsumerChange> {
    let epoch = (any::<i32>(), any::<i64>());
    let of_group = epoch.prop_map(|(epoch, metadata_hash)| GroupEpoch { epoch, metadata_hash });
    let epoch = (any::<i32>(), any::<i64>());
    let of_target = epoch.prop_map(|(epoch, at)| TargetEpoch { epoch, computed_at: Timestamp(at) });
    let current = (any::<i32>(), any::<i32>(), 0..3_i8, held(), held()).prop_map(
        |(epoch, previous_epoch, state, assigned, revoking)| CurrentAssignment {
            epoch,
            previous_epoch,
            state: MemberState::from_code(state),
            assigned,
            revoking,
        },
    );
    let matched = (proptest::collection::btree_set(text(), 0..4), any::<i64>(), any::<i64>())
        .prop_map(|(topics, version, at)| ResolvedRegex { topics, version, at: Timestamp(at) });
    let target = proptest::collection::btree_set(partition(), 0..9);
    let option = proptest::option::of::<BoxedStrategy<MemberMetadata>>;
    prop_oneof![
        proptest::option::of(of_group).prop_map(ConsumerChange::Group),
        proptest::option::of(of_target).prop_map(ConsumerChange::TargetEpoch),
        (text(), option(metadata().boxed()))
            .prop_map(|(id, value)| ConsumerChange::Member(id, value)),
        (text(), proptest::option::of(target))
            .prop_map(|(id, value)| ConsumerChange::Target(id, value)),
        (text(), proptest::option::of(current))
            .prop_map(|(id, value)| ConsumerChange::Current(id, value)),
        (text(), proptest::option::of(matched))
            .prop_map(|(id, value)| ConsumerChange::Regex(id, value)),
    ]
}

proptest! {
    #[test]
    fn changes_are_read_as_they_were_written(change in change()) {
        let record = change.record(GROUP_NAME);
        prop_assert_eq!(read(&record.key, record.value.as_deref()), Ok(change));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(kind in 3..9_i16, value in proptest::collection::vec(any::<u8>(), 0..80)) {
        let mut key = kind.to_be_bytes().to_vec();
        key.extend([0, 15]);
        key.extend(GROUP_NAME.as_bytes());
        key.extend([0, 1, b'm']);
        let mut versioned = vec![0, 0];
        versioned.extend(value);
        let _either = read(&key, Some(&versioned));
    }
}

/// Above the limit, the epochs would make the record too large.
#[test]
fn members_with_many_partitions_have_them_without_epochs() {
    for (count, since) in [(EPOCHS_MAX, 3), (EPOCHS_MAX + 1, 9)] {
        let held = |partition| (TopicIdPartition { topic: Uuid::nil(), partition }, 3);
        let assigned = (0..i32::try_from(count).unwrap()).map(held).collect();
        let current = CurrentAssignment { epoch: 9, assigned, ..CurrentAssignment::default() };
        let record = ConsumerChange::Current("a".into(), Some(current)).record(GROUP_NAME);
        let read = read(&record.key, record.value.as_deref()).unwrap();
        let ConsumerChange::Current(_, Some(read)) = read else { panic!("{read:?}") };
        assert!(
            read.assigned.len() == count && read.assigned.values().all(|epoch| *epoch == since)
        );
    }
}
