//! Tests share groups with isolated leaders, vanished members, quotas, limits, and dead letter topics that
//! reject writes.

use std::collections::BTreeSet;

use ottla_integration::log_capture;
use tracing_subscriber::filter::LevelFilter;

use super::*;

const DELETE_TOPICS: i16 = 20;
const DELETE_GROUPS: i16 = 42;
const ALTER_CLIENT_QUOTAS: i16 = 49;
const NOT_LEADER_OR_FOLLOWER: i64 = 6;

async fn with_records(builder: ottla_harness::Builder, count: usize) -> (TestCluster, String) {
    let cluster = builder.start().await.unwrap();
    let bootstrap = cluster.address_of(1).to_owned();
    start_at_earliest(&bootstrap);
    let values: Vec<String> = (0..count).map(|sequence| format!("t-0-{sequence}")).collect();
    let records: Vec<(&[u8], &[u8])> =
        values.iter().map(|value| (&b"k"[..], value.as_bytes())).collect();
    cluster.produce("t", 0, &records).await.unwrap();
    (cluster, bootstrap)
}

/// The offsets that a ShareFetch response acquires.
fn acquired(response: &Value) -> Vec<i64> {
    let ranges = response["Responses"][0]["Partitions"][0]["AcquiredRecords"].as_array();
    let offsets = |range: &Value| {
        range["FirstOffset"].as_i64().unwrap()..=range["LastOffset"].as_i64().unwrap()
    };
    ranges.into_iter().flatten().flat_map(offsets).collect()
}

/// Fetches until there are records.
fn next_records(member: &mut Member, records: i32) -> Vec<i64> {
    wait_until("records", || {
        Some(acquired(&member.share_fetch(records, &[]))).filter(|got| !got.is_empty())
    })
}

#[tokio::test]
async fn only_a_sessions_first_response_lists_a_partition_without_records() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let mut member = Member::join(cluster.address_of(1), "m");
    let mut listed = || member.share_fetch(1, &[])["Responses"].as_array().unwrap().len();
    assert_eq!([listed(), listed()], [1, 0]);
}

#[tokio::test]
async fn a_leader_that_no_majority_confirms_delivers_nothing() {
    let builder = TestCluster::builder().brokers(3).topic_with("t", |topic| topic.replicas(3));
    let (mut cluster, bootstrap) = with_records(builder, 1_000).await;
    let topic = join(&bootstrap, "m");
    let leader = cluster.leader("t", 0).await.unwrap();
    let client = Client::open(cluster.address_of(leader));
    let mut member = Member { id: "m", topic, client, epoch: 0, wait_ms: 50 };
    next_records(&mut member, 1);
    // The leader cannot rule out that the followers have elected a new leader, at which members accept
    // records.
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    followers.into_iter().for_each(|node| cluster.freeze(node));
    let rejected = wait_until("the end of the lease", || {
        let response = member.share_fetch(1, &[]);
        (response["Responses"][0]["Partitions"][0]["ErrorCode"] == 6).then_some(response)
    });
    assert!(acquired(&rejected).is_empty(), "{rejected}");
    for node in followers {
        cluster.start_node(node).await.unwrap();
    }
}

#[tokio::test]
async fn seek_and_delete_take_effect_while_a_vanished_member_keeps_its_session() {
    for deletes in [false, true] {
        let (_cluster, bootstrap) = with_records(TestCluster::builder().topic("t", 1), 10).await;
        let mut vanished = Member::join(&bootstrap, "vanished");
        assert_eq!(next_records(&mut vanished, 10).len(), 10);
        vanished.fetch(10, &[(0, 9, ACCEPT)]);
        let mut admin = Client::open(&bootstrap);
        let leave = json!({"GroupId": "g", "MemberId": "vanished", "MemberEpoch": -1});
        assert_eq!(admin.call(HEARTBEAT, 1, &leave)["ErrorCode"], 0);
        if deletes {
            let deleted = admin.call(DELETE_GROUPS, 2, &json!({"GroupsNames": ["g"]}));
            assert_eq!(deleted["Results"][0]["ErrorCode"], 0, "{deleted}");
            start_at_earliest(&bootstrap);
        } else {
            seek(&bootstrap, 0);
        }
        let mut next = Member { wait_ms: 5_000, ..Member::join(&bootstrap, "next") };
        assert_eq!(next.fetch(10, &[]), [(0, 9, 1)], "deletes: {deletes}");
    }
}

#[tokio::test]
async fn a_member_over_its_quota_is_throttled_and_uses_up_no_delivery() {
    let (cluster, bootstrap) = with_records(TestCluster::builder().topic("t", 1), 1).await;
    cluster.produce("t", 0, &[(b"k", &[b'v'; 20_000])]).await.unwrap();
    let set_quota = |rate: f64| {
        let entity = json!([{"EntityType": "client-id", "EntityName": null}]);
        let ops = json!([{"Key": "consumer_byte_rate", "Value": rate, "Remove": false}]);
        let body = json!({"Entries": [{"Entity": entity, "Ops": ops}], "ValidateOnly": false});
        let response = Client::open(&bootstrap).call(ALTER_CLIENT_QUOTAS, 1, &body);
        assert_eq!(response["Entries"][0]["ErrorCode"], 0, "{response}");
    };
    set_quota(1_000.0);
    let mut member = Member::join(&bootstrap, "m");
    assert_eq!(next_records(&mut member, 10), [0], "a response holds one second of the quota");
    let throttled = member.share_fetch(10, &[]);
    assert!(throttled["ThrottleTimeMs"] != 0 && acquired(&throttled).is_empty(), "{throttled}");
    set_quota(1e9);
    assert_eq!(Member::join(&bootstrap, "n").fetch_waiting(10), [(1, 1, 1)]);
}

#[tokio::test]
async fn the_session_limit_is_reported_after_the_requests_wait() {
    let builder =
        TestCluster::builder().topic("t", 1).config("group.share.max.share.sessions", "1");
    let (_cluster, bootstrap) = with_records(builder, 1).await;
    let mut first = Member::join(&bootstrap, "first");
    first.fetch(1, &[]);
    let mut second = Member { wait_ms: 300, ..Member::join(&bootstrap, "second") };
    let sent = Instant::now();
    assert_eq!(second.share_fetch(1, &[])["ErrorCode"], 133);
    assert!(sent.elapsed() >= Duration::from_millis(300));
}

#[tokio::test]
async fn scattered_dead_letters_reach_a_compacted_topic_in_one_batch_with_keys() {
    let builder = TestCluster::builder().topic("t", 1).topic_with("dlq.t", |topic| {
        let topic = topic.partitions(1).config("errors.deadletterqueue.group.enable", "true");
        topic.config("cleanup.policy", "compact")
    });
    let (cluster, bootstrap) = with_records(builder, 400).await;
    configure(&bootstrap, "errors.deadletterqueue.topic.name", "dlq.t");
    let mut member = Member::join(&bootstrap, "m");
    assert_eq!(next_records(&mut member, 400).len(), 400);
    let verdict = |offset| (offset, offset, if offset % 2 == 0 { REJECT } else { ACCEPT });
    member.fetch(1, &(0..400).map(verdict).collect::<Vec<_>>());
    wait_for_dead_letters(&bootstrap, 200);
    let letters = cluster.records("dlq.t").await.unwrap();
    let keys: Vec<_> = letters.iter().map(|letter| letter.key.clone().unwrap()).collect();
    let expected: Vec<_> =
        (0..400).step_by(2).map(|bootstrap| format!("t:0:{bootstrap}").into_bytes()).collect();
    assert_eq!(keys, expected);
    let timestamps: BTreeSet<i64> = letters.iter().map(|letter| letter.timestamp).collect();
    assert_eq!(timestamps.len(), 1, "each batch has its own timestamp");
}

#[tokio::test]
async fn an_oversized_dead_letter_is_logged_only_if_it_loses_its_value() {
    log_capture::init(LevelFilter::WARN);
    let builder = TestCluster::builder().topic("t", 1).topic_with("dlq.t", |topic| {
        let topic = topic.config("errors.deadletterqueue.group.enable", "true");
        topic.config("max.message.bytes", "1000")
    });
    let cluster = builder.config("ottla.http.listener", "127.0.0.1:0").start().await.unwrap();
    let bootstrap = cluster.bootstrap();
    start_at_earliest(bootstrap);
    configure(bootstrap, "errors.deadletterqueue.topic.name", "dlq.t");
    configure(bootstrap, "errors.deadletterqueue.copy.record.enable", "true");
    let incompressible: String = (0..2000_u64).map(|number| number.pow(5).to_string()).collect();
    let records = [(&b"k"[..], &[b'x'; 5000][..]), (b"k", incompressible.as_bytes())];
    cluster.produce("t", 0, &records).await.unwrap();
    let mut member = Member::join(bootstrap, "m");
    assert_eq!(next_records(&mut member, 2), [0, 1]);
    member.fetch(1, &[(0, 1, REJECT)]);
    log_capture::wait_for_line(&["without the record's value", "offset=1", "TOO_LARGE"]).await;
    let letters = cluster.records("dlq.t").await.unwrap();
    let sizes: Vec<_> = letters.iter().map(|letter| letter.value.as_ref().map(Vec::len)).collect();
    assert_eq!(sizes, [Some(5000), None]);
    let log = log_capture::text();
    assert_eq!(log.matches("without the record's value").count(), 1, "{log}");
    assert!(!log.contains("rejected produced records topic=\"dlq.t\""), "{log}");
    let metrics = get(cluster.http_address().unwrap(), "/metrics");
    assert!(!metrics.contains("ottla_produce_batches_refused_total{"));
}

#[tokio::test]
async fn a_dynamic_broker_default_sets_where_groups_start() {
    let cluster = TestCluster::builder().topic("t", 1).start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    cluster.produce("t", 0, &[(b"k", b"t-0-0")]).await.unwrap();
    let config =
        json!({"Name": "group.share.auto.offset.reset", "ConfigOperation": 0, "Value": "earliest"});
    let resource = json!({"ResourceType": 4, "ResourceName": "", "Configs": [config]});
    let altered =
        Client::open(&bootstrap).call(ALTER_CONFIGS, 1, &json!({"Resources": [resource]}));
    assert_eq!(altered["Responses"][0]["ErrorCode"], 0, "{altered}");
    let mut member = Member { wait_ms: 5_000, ..Member::join(&bootstrap, "m") };
    assert_eq!(member.fetch(10, &[]), [(0, 0, 1)]);
}

#[tokio::test]
async fn a_group_whose_state_was_deleted_skips_no_record() {
    let mut cluster = TestCluster::builder().disk().topic("t", 1).start().await.unwrap();
    seek(cluster.bootstrap(), 0);
    let delete = json!({"TopicNames": ["__share_group_state"], "TimeoutMs": 20_000});
    let deleted = Client::open(cluster.bootstrap()).call(DELETE_TOPICS, 5, &delete);
    assert_eq!(deleted["Responses"][0]["ErrorCode"], 0, "{deleted}");
    payload::produce(&cluster, "t", 0, 3).await;
    cluster.restart().await.unwrap();
    let mut member = Member::join(cluster.bootstrap(), "m");
    member.wait_ms = 5_000;
    wait_until("an error that clients retry", || {
        let response = member.share_fetch(10, &[]);
        assert_eq!(acquired(&response), [0; 0]);
        (response["Responses"][0]["Partitions"][0]["ErrorCode"] == NOT_LEADER_OR_FOLLOWER)
            .then_some(())
    });
    let leave = json!({"GroupId": "g", "MemberId": "m", "MemberEpoch": -1});
    assert_eq!(Client::open(cluster.bootstrap()).call(HEARTBEAT, 1, &leave)["ErrorCode"], 0);
    seek(cluster.bootstrap(), 0);
    assert_eq!(next_records(&mut Member::join(cluster.bootstrap(), "next"), 10), [0, 1, 2]);
}
