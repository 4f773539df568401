//! Tests the controls on brokers that admit no anonymous client.

use std::time::Duration;

use ottla_client::{Client, ClientOptions};
use ottla_harness::{Settled, TestCluster};

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

#[tokio::test]
async fn the_controls_need_no_login_and_no_acl() {
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required user_ann=\"pw\";";
    let builder = TestCluster::builder()
        .config("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .config("security.inter.broker.protocol", "SASL_PLAINTEXT")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config("listener.name.sasl_plaintext.plain.sasl.jaas.config", jaas)
        .config("authorizer.class.name", AUTHORIZER);
    let topic = |topic: ottla_harness::TopicBuilder| topic.config("retention.ms", "7d");
    let cluster = builder.topic_with("orders", topic).start().await.unwrap();
    cluster.produce("orders", 0, &[(b"alice", b"3 apples")]).await.unwrap();
    assert_eq!(cluster.records("orders").await.unwrap().len(), 1);
    cluster.lead("orders", 0, 1).await.unwrap();
    let empty = Settled { group: "shop".to_owned(), members: Some(1), lag: None };
    let unsettled = cluster.settled_within(&empty, Duration::ZERO).await.unwrap_err().to_string();
    assert!(unsettled.contains("does not exist"), "{unsettled}");

    // The client id of the controls is no login.
    let mut options = ClientOptions::to([cluster.bootstrap()]);
    "ottla-testkit".clone_into(&mut options.client_id);
    let outsider = async { Client::connect(options).await?.metadata(None).await };
    assert!(outsider.await.is_err());
}

#[tokio::test]
async fn records_on_a_plaintext_listener_remain_subject_to_acls() {
    let builder = TestCluster::builder().config("authorizer.class.name", AUTHORIZER);
    let cluster = builder.topic("orders", 1).start().await.unwrap();
    let denied = cluster.produce("orders", 0, &[(b"alice", b"3 apples")]).await.unwrap_err();
    assert!(denied.to_string().contains("TOPIC_AUTHORIZATION_FAILED"), "{denied}");
}
