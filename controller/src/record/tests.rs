//! Tests of the record encoding: round trips, versions and corruption.

use ottla_protocol::model::Offset;
use ottla_security::acl::{Operation, PatternKind, Permission, ResourceKind};
use ottla_security::quota::EntityName;
use proptest::prelude::*;

use super::super::restore_point::RestoredEpoch;
use super::*;

fn id(value: u128) -> Uuid {
    Uuid::from_u128(value)
}

pub(crate) fn samples() -> Vec<MetadataRecord> {
    vec![
        MetadataRecord::Snapshot,
        MetadataRecord::Cluster { id: "c1".into() },
        MetadataRecord::Topic { name: "t".into(), id: id(7 << 64) },
        MetadataRecord::Partition {
            topic_id: id(7 << 64),
            partition: PartitionId(0),
            replicas: vec![NodeId(1), NodeId(2)],
            directories: vec![id(1 << 80), id(2 << 80)],
            isr: vec![NodeId(1)],
            leader: NodeId(1),
            leader_epoch: LeaderEpoch(3),
            partition_epoch: 5,
            adding: vec![NodeId(2)],
            removing: Vec::new(),
            keys: vec![id(0), id(3 << 80)],
            formation: Some(Formation { number: 2, leader: NodeId(1), epoch: LeaderEpoch(9) }),
            initial_replicas: vec![NodeId(1)],
            initial_directories: vec![id(1 << 80)],
        },
        MetadataRecord::PartitionChange(PartitionChange {
            isr: Some(vec![NodeId(2)]),
            leader: Some(NodeId(2)),
            removing: Some(Vec::new()),
            ..PartitionChange::new(id(7 << 64), PartitionId(0))
        }),
        MetadataRecord::TopicRemoved { id: id(u128::MAX) },
        MetadataRecord::Config {
            resource: ResourceType::ClientMetrics,
            name: "m\"\u{0}é".into(),
            key: "interval.ms".into(),
            value: None,
        },
        MetadataRecord::Config {
            resource: ResourceType::Broker,
            name: String::new(),
            key: "log.retention.ms".into(),
            value: Some(String::new()),
        },
        MetadataRecord::Broker(BrokerRecord {
            id: NodeId(1),
            epoch: i64::MAX,
            incarnation: id(9),
            rack: Some("a".into()),
            endpoints: vec![Endpoint {
                listener: "PLAINTEXT".into(),
                host: "::1".into(),
                port: 9092,
                protocol: "PLAINTEXT".into(),
            }],
            features: [("metadata.version".to_owned(), (7, 30))].into(),
            directories: vec![id(1 << 80)],
        }),
        MetadataRecord::BrokerState {
            id: NodeId(1),
            epoch: 1,
            fenced: false,
            in_controlled_shutdown: true,
        },
        MetadataRecord::BrokerRemoved { id: NodeId(i32::MAX) },
        MetadataRecord::ProducerIds { next: ProducerId(1_000) },
        MetadataRecord::Feature { name: "group.version".into(), level: 1 },
        MetadataRecord::Acl(acl()),
        MetadataRecord::AclRemoved(acl()),
        MetadataRecord::ScramCredential {
            user: "ann".into(),
            mechanism: ScramHash::Sha512,
            credential: ScramCredential {
                salt: vec![0, 255],
                stored_key: vec![1; 64],
                server_key: vec![2; 64],
                iterations: 4096,
            },
        },
        MetadataRecord::ScramCredentialRemoved { user: "ann".into(), mechanism: ScramHash::Sha256 },
        MetadataRecord::ClientQuota {
            entity: QuotaEntity {
                user: Some(EntityName::Named("ann".into())),
                client_id: Some(EntityName::Default),
                ip: None,
            },
            key: "request_percentage".into(),
            value: Some(QuotaValue(0.1)),
        },
        MetadataRecord::DelegationToken(DelegationToken {
            token_id: "t1".into(),
            owner: Principal::user("CN=a:b, O=\"c\" "),
            requester: Principal::user("ann"),
            renewers: vec![Principal::user("")],
            issue_timestamp: Timestamp(0),
            max_timestamp: Timestamp(i64::MAX),
            expiration_timestamp: Timestamp(1),
        }),
        MetadataRecord::DelegationTokenRemoved { token_id: "t1".into() },
        MetadataRecord::RemoteDeletionPending {
            topic_id: id(7 << 64),
            name: "t".into(),
            partitions: 3,
        },
        MetadataRecord::RemoteDeletionCompleted { topic_id: id(7 << 64) },
        MetadataRecord::PartitionRestored {
            topic_id: id(7 << 64),
            partition: PartitionId(1),
            at: RestorePoint {
                generation: 7,
                start: Offset(3),
                end: Offset(i64::MAX),
                epochs: vec![RestoredEpoch { epoch: LeaderEpoch(2), start: Offset(3) }],
                note: vec![0, 255].into(),
            },
        },
    ]
}

fn acl() -> Acl {
    Acl {
        resource: ResourceKind::Topic,
        name: "orders".into(),
        pattern: PatternKind::Prefixed,
        principal: "User:ann".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

/// Older releases can read a log that uses no new record type.
#[test]
fn a_record_has_the_oldest_version_that_knows_it() {
    for (at, record) in samples().iter().enumerate() {
        let text = String::from_utf8(record.encode().unwrap().to_vec()).unwrap();
        let version = [13, 18, 20].iter().filter(|first| at >= **first).count() + 1;
        assert!(text.starts_with(&format!("{{\"v\":{version},")), "{text}");
    }
}

#[test]
fn every_record_round_trips() {
    for record in samples() {
        let bytes = record.encode().unwrap();
        assert_eq!(MetadataRecord::decode(&bytes), Ok(record));
    }
}

#[test]
fn the_text_is_stable() {
    let record = MetadataRecord::Topic { name: "t".into(), id: id(1 << 64) };
    assert_eq!(
        std::str::from_utf8(&record.encode().unwrap()).unwrap(),
        r#"{"v":1,"type":"topic","name":"t","id":"AAAAAAAAAAEAAAAAAAAAAA"}"#
    );
}

#[test]
fn the_records_of_tables_are_stable() {
    let id = r#""topic_id":"AAAAAAAAAAEAAAAAAAAAAA""#;
    let origin = r#""name":"t","epoch":5,"existing_partitions":2,"predates_upgrade":false"#;
    for body in [
        format!(r#""enabled":{{{id},"origin":{{{origin}}}}}"#),
        format!(r#""starts":{{{id},"logs":[[0,3,5],[1,0,0]]}}"#),
        format!(r#""created":{{{id},"location":"s3://b/t","uuid":"u"}}"#),
        format!(r#""disabled":{{{id}}}"#),
        format!(r#""ended":{{{id},"topic":"T","name":"t","logs":[],"has_table":true,"at":7}}"#),
        format!(r#""closed":{{{id},"name":"t"}}"#),
    ] {
        let text = format!(r#"{{"v":8,"type":"table",{body}}}"#);
        assert_eq!(MetadataRecord::decode(text.as_bytes()).unwrap().encode().unwrap(), text);
    }
}

#[test]
fn an_invalid_record_is_rejected_with_the_cause() {
    let rejected = |text: &str| MetadataRecord::decode(text.as_bytes()).unwrap_err();
    assert_eq!(rejected(r#"{"v":10,"type":"new"}"#), RecordError::NewerVersion { found: 10 });
    for text in [
        "",
        "{}",
        "null",
        "[1]",
        r#"{"v":1}"#,
        r#"{"v":1,"type":"nope"}"#,
        r#"{"v":-1,"type":"cluster","id":"x"}"#,
        r#"{"v":1,"type":"topic","name":"t","id":"short"}"#,
        r#"{"v":1,"type":"cluster","id":"x","more":1}"#,
        r#"{"v":1,"type":"cluster","id":"x"} x"#,
    ] {
        assert!(matches!(rejected(text), RecordError::Malformed { .. }), "{text}");
    }
    let long = vec![b' '; RECORD_BYTES_MAX + 1];
    assert_eq!(
        MetadataRecord::decode(&long),
        Err(RecordError::TooLong { bytes: RECORD_BYTES_MAX + 1 })
    );
    assert!(MetadataRecord::Cluster { id: "x".repeat(RECORD_BYTES_MAX) }.encode().is_err());
}

proptest! {
    #[test]
    fn any_bytes_are_a_record_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = MetadataRecord::decode(&bytes);
    }

    #[test]
    fn a_record_with_a_changed_byte_never_panics(
        which in 0usize..23, at in any::<prop::sample::Index>(), byte: u8,
    ) {
        let record = &samples()[which];
        let mut bytes = record.encode().unwrap().to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = MetadataRecord::decode(&bytes);
    }
}
