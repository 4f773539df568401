//! Tests the consumer group protocol against running brokers.
//!
//! Covers member epochs across coordinator restarts and failover, discovery of new topics, and the
//! `group.version` feature. The group rules are tested in `coordinator/src/group/consumer`, and real clients
//! in `tests/compat`.

use ottla_harness::blocking::TestCluster;
use ottla_integration::group::coordinator_of;
use ottla_integration::{Client, wait_until};
use serde_json::{Value, json};

const CREATE_TOPICS: i16 = 19;
const UPDATE_FEATURES: i16 = 57;
const HEARTBEAT: i16 = 68;
const UNSUPPORTED_VERSION: i16 = 35;

fn send_heartbeat(address: &str, epoch: i64, topic: Option<&str>) -> Value {
    let mut body =
        json!({"GroupId": "g", "MemberId": "m", "MemberEpoch": epoch, "RebalanceTimeoutMs": -1});
    if let Some(topic) = topic {
        body["RebalanceTimeoutMs"] = 30_000.into();
        body["SubscribedTopicNames"] = json!([topic]);
        body["TopicPartitions"] = json!([]);
    }
    Client::open(address).call(HEARTBEAT, 1, &body)
}

/// Joins once the group has a coordinator. Returns its address, the member epoch and the assigned partitions.
fn join(from: &str, topic: &str) -> (String, i64, Value) {
    wait_until("a coordinator", || {
        let (_, address) = coordinator_of(from)?;
        let joined = send_heartbeat(&address, 0, Some(topic));
        let partitions = joined["Assignment"]["TopicPartitions"][0]["Partitions"].clone();
        (joined["ErrorCode"] == 0)
            .then(|| (address, joined["MemberEpoch"].as_i64().unwrap(), partitions))
    })
}

#[test]
fn members_keep_their_epoch_across_a_broker_restart() {
    let mut cluster = TestCluster::builder().topic("t", 2).disk().start_blocking().unwrap();
    let (_, epoch, partitions) = join(cluster.bootstrap(), "t");
    assert_eq!((epoch, partitions), (2, json!([0, 1])));
    cluster.restart().unwrap();
    let again = wait_until("the coordinator", || {
        let answer = send_heartbeat(cluster.bootstrap(), epoch, None);
        (answer["ErrorCode"] != 14).then_some(answer)
    });
    assert_eq!((&again["ErrorCode"], &again["MemberEpoch"]), (&json!(0), &json!(2)), "{again}");
    let assigned = &again["Assignment"]["TopicPartitions"][0]["Partitions"];
    assert_eq!(
        assigned,
        &json!([0, 1]),
        "the assignment is resent until the member acknowledges it"
    );
}

#[tokio::test]
async fn members_survive_coordinator_failover_and_get_new_topics() {
    let mut cluster = ottla_harness::TestCluster::builder().brokers(3).start().await.unwrap();
    let (address, epoch, _) = join(cluster.address_of(1), "later");
    let (first, _) = wait_until("the coordinator's id", || coordinator_of(&address));
    cluster.kill(first);
    let survivor = (1..=3).find(|id| *id != first).unwrap();
    let survivor = cluster.address_of(survivor).to_owned();
    let topic = json!({
        "Name": "later", "NumPartitions": 1, "ReplicationFactor": 1, "Assignments": [], "Configs": [],
    });
    let topic = json!({"Topics": [topic], "timeoutMs": 30_000, "validateOnly": false});
    wait_until("a controller", || {
        let made = Client::open(&survivor).call(CREATE_TOPICS, 5, &topic);
        [0, 36].iter().any(|code| made["Topics"][0]["ErrorCode"] == *code).then_some(())
    });
    let assigned = wait_until("the new topic", || {
        let (_, address) = coordinator_of(&survivor).filter(|(node, _)| *node != first)?;
        let answer = send_heartbeat(&address, epoch, None);
        (answer["ErrorCode"] == 0 && answer["MemberEpoch"] != epoch).then_some(answer)
    });
    assert_eq!(
        assigned["Assignment"]["TopicPartitions"][0]["Partitions"],
        json!([0]),
        "{assigned}"
    );
}

#[test]
fn disabling_group_version_disables_the_consumer_protocol() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    join(address, "t");
    let off = json!({"Feature": "group.version", "MaxVersionLevel": 0, "UpgradeType": 2});
    let update = json!({"timeoutMs": 30_000, "FeatureUpdates": [off], "ValidateOnly": false});
    let updated = Client::open(address).call(UPDATE_FEATURES, 1, &update);
    assert_eq!(updated["ErrorCode"], 0, "{updated}");
    wait_until("the feature to be off", || {
        (send_heartbeat(address, 2, None)["ErrorCode"] == UNSUPPORTED_VERSION).then_some(())
    });
}
