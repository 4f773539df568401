//! Tests the harness's guarantees: a started cluster is ready, a drop cleans up, and clusters can share a
//! process.
//!
//! Broker behaviour is tested elsewhere.

use std::collections::BTreeSet;
use std::net::TcpStream;

use ottla_harness::{HarnessError, TestCluster, blocking};

#[tokio::test]
async fn topics_accept_records_right_after_start() {
    let cluster = TestCluster::builder().topic("a", 3).topic("b", 1).start().await.unwrap();
    for partition in 0..3 {
        assert_eq!(cluster.produce("a", partition, &[(b"k", b"v")]).await.unwrap(), 0);
    }
    assert_eq!(cluster.produce("b", 0, &[(b"k", b"v")]).await.unwrap(), 0);
    assert_eq!(cluster.records("a").await.unwrap().len(), 3);
}

#[test]
fn the_blocking_cluster_produces_and_reads() {
    let cluster = blocking::TestCluster::builder().topic("a", 1).start_blocking().unwrap();
    cluster.produce("a", 0, &[(b"k", b"v"), (b"k", b"w")]).unwrap();
    let values: Vec<_> = cluster.records("a").unwrap().into_iter().map(|r| r.value).collect();
    assert_eq!(values, [Some(b"v".to_vec()), Some(b"w".to_vec())]);
}

#[tokio::test]
async fn drop_closes_the_port_and_deletes_the_files() {
    let cluster = TestCluster::builder().disk().topic("a", 1).start().await.unwrap();
    let bootstrap = cluster.bootstrap().to_owned();
    let directory = cluster.data_dir().unwrap().to_owned();
    assert!(directory.join("a-0").is_dir());
    drop(cluster);
    assert!(TcpStream::connect(bootstrap).is_err());
    assert!(!directory.exists());
}

#[tokio::test]
async fn a_restart_keeps_port_and_records_in_memory_and_on_disk() {
    for builder in [TestCluster::builder().memory(), TestCluster::builder().disk()] {
        let mut cluster = builder.topic("a", 1).start().await.unwrap();
        let bootstrap = cluster.bootstrap().to_owned();
        cluster.produce("a", 0, &[(b"k", b"before")]).await.unwrap();
        cluster.restart().await.unwrap();
        assert_eq!(cluster.bootstrap(), bootstrap);
        assert_eq!(cluster.produce("a", 0, &[(b"k", b"after")]).await.unwrap(), 1);
        assert_eq!(cluster.records("a").await.unwrap().len(), 2);
    }
}

#[tokio::test]
async fn a_custom_data_dir_is_kept_and_can_be_reopened() {
    let directory = tempfile::tempdir().unwrap();
    let start = || TestCluster::builder().data_dir(directory.path()).start();
    let cluster =
        TestCluster::builder().data_dir(directory.path()).topic("a", 1).start().await.unwrap();
    let id = cluster.cluster_id().to_owned();
    cluster.produce("a", 0, &[(b"k", b"v")]).await.unwrap();
    cluster.stop();
    let cluster = start().await.unwrap();
    assert_eq!(cluster.cluster_id(), id);
    assert_eq!(cluster.records("a").await.unwrap().len(), 1);
}

#[tokio::test]
async fn two_clusters_are_isolated() {
    let one = TestCluster::builder().topic("a", 1).start().await.unwrap();
    let two = TestCluster::start().await.unwrap();
    assert_ne!(one.bootstrap(), two.bootstrap());
    assert_ne!(one.cluster_id(), two.cluster_id());
    assert!(matches!(two.records("a").await, Err(HarnessError::Refused { .. })));
}

#[tokio::test]
async fn the_same_seed_gives_the_same_ids() {
    let id = |seed| async move {
        TestCluster::builder().seed(seed).start().await.unwrap().cluster_id().to_owned()
    };
    assert_eq!(id(7).await, id(7).await);
    assert_ne!(id(7).await, id(8).await);
}

#[tokio::test]
async fn invalid_settings_and_topics_fail_the_start() {
    let unknown = TestCluster::builder().config("num.partition", "3").start().await.unwrap_err();
    assert!(unknown.to_string().contains("num.partitions"), "{unknown}");
    let topic = TestCluster::builder().topic("a/b", 1).start().await.unwrap_err();
    assert!(matches!(topic, HarnessError::Topic { .. }), "{topic}");
}

/// The other brokers would wait for the failed one forever.
#[tokio::test]
async fn a_broker_that_cannot_start_ends_the_wait_for_all() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let builder = TestCluster::builder().brokers(3);
    let result = builder.config_of(3, "ottla.http.listener", &address).start().await;
    assert!(result.unwrap_err().to_string().contains(&address));
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_killed_broker_keeps_its_ports_until_it_restarts() {
    let mut cluster = ottla_harness::TestCluster::builder().start().await.unwrap();
    let url = cluster.schema_registry_url().unwrap();
    let address: std::net::SocketAddr = url.trim_start_matches("http://").parse().unwrap();
    cluster.kill(1);
    assert!(tokio::net::TcpSocket::new_v4().unwrap().bind(address).is_err());
    assert!(std::net::TcpStream::connect(address).is_err());
    cluster.start_node(1).await.unwrap();
}

/// A port that is released before its broker binds it can go to another cluster's listener or connection.
#[test]
fn two_hundred_clusters_start_eight_at_a_time() {
    let start_some = || {
        let start = |_| {
            let cluster = blocking::TestCluster::builder().brokers(3).start_blocking().unwrap();
            assert_eq!(cluster.bootstrap().split(',').count(), 3);
            cluster.cluster_id().to_owned()
        };
        (0..25).map(start).collect::<Vec<_>>()
    };
    let ids: BTreeSet<String> = std::thread::scope(|scope| {
        let threads = [(); 8].map(|()| scope.spawn(start_some));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(ids.len(), 200, "no node joined another cluster");
}
