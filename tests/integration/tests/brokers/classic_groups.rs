//! Tests classic consumer groups against a running broker.
//!
//! Covers the creation of `__consumer_offsets` on first use, membership and offsets across restarts, and
//! pending joins at shutdown. The group rules are tested in `coordinator/src/group`, and real clients in
//! `tests/compat`.

use ottla_differential::connection::{Received, decode_response};
use ottla_harness::blocking::TestCluster;
use ottla_integration::group::{self, JOIN_GROUP, Member, REBALANCE_IN_PROGRESS, join};
use ottla_integration::http::{get, metric_value};
use ottla_integration::wait_until;
use serde_json::{Value, json};

/// Two members of a stable generation, each with its JoinGroup response, the leader first.
fn two_members(cluster: &TestCluster) -> [(Member, Value); 2] {
    Member::open(cluster.bootstrap()).find_coordinator();
    group::two_members(cluster.bootstrap())
}

#[test]
fn groups_and_offsets_survive_a_restart() {
    let mut cluster = TestCluster::builder().topic("t", 1).disk().start_blocking().unwrap();
    let [(mut a, leader), (_, follower)] = two_members(&cluster);
    assert_eq!(a.commit(&leader, 41), 0);
    assert_eq!(a.commit(&leader, 42), 0);
    cluster.restart().unwrap();
    let mut again = Member::open(cluster.bootstrap());
    assert_eq!(again.committed(), 42);
    assert_eq!(again.heartbeat(&leader), 0, "the members are still in their generation");
    assert_eq!(again.heartbeat(&follower), 0);
    assert_eq!(again.sync(&follower, json!([]))["Assignment"], "bb");
    assert_eq!(again.commit(&leader, 43), 0);
    assert_eq!(again.committed(), 43);
}

#[test]
fn a_stopping_broker_does_not_keep_joins_waiting() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let [_, (mut b, follower)] = two_members(&cluster);
    // Changed metadata triggers a rebalance, and the leader never rejoins.
    let mut changed = join(follower["MemberId"].as_str().unwrap());
    changed["Protocols"][0]["Metadata"] = json!("0001");
    let waiting = b.0.send(JOIN_GROUP, 2, &changed);
    let mut other = Member::open(cluster.bootstrap());
    wait_until("the rebalance", || {
        (other.heartbeat(&follower) == REBALANCE_IN_PROGRESS).then_some(())
    });
    cluster.stop();
    match b.0.receive_frame() {
        Received::Response(frame) => {
            let response = decode_response(JOIN_GROUP, 2, waiting, &frame).unwrap();
            assert_eq!(response["ErrorCode"], 16, "{response}");
        }
        other => panic!("the pending JoinGroup got {other:?}"),
    }
}

#[test]
fn there_is_no_coordinator_before_the_offsets_topic_exists() {
    let cluster = TestCluster::start().unwrap();
    let mut client = Member::open(cluster.bootstrap());
    let joining = client.join("");
    let response = client.0.receive(JOIN_GROUP, 2, joining);
    assert_eq!(response["ErrorCode"], 16, "{response}");
    client.find_coordinator();
    let joining = client.join("");
    let response = client.0.receive(JOIN_GROUP, 2, joining);
    assert_eq!((&response["ErrorCode"], &response["GenerationId"]), (&json!(0), &json!(1)));
}

/// If a join loaded its partition, a concurrent one would get `COORDINATOR_LOAD_IN_PROGRESS`, after which
/// librdkafka waits for seconds.
#[test]
fn a_new_offsets_topic_is_loaded_before_the_first_join() {
    let cluster = TestCluster::builder()
        .config("offsets.topic.num.partitions", "3")
        .config("ottla.http.listener", "127.0.0.1:0");
    let cluster = cluster.start_blocking().unwrap();
    Member::open(cluster.bootstrap()).find_coordinator();
    let scrape = get(cluster.http_address().unwrap(), "/metrics");
    let active = "kafka_server_group_coordinator_metrics_num_partitions{state=\"active\"}";
    assert_eq!(metric_value(&scrape, active), Some(3.0));
}
