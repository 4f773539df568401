//! Tests of tiered topics whose brokers go back to a copy of their disks.

use std::fs;

use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

use super::store_safety::{await_unhealthy, files_with_prefix, produce, with_orders};
use super::{await_leader, await_uploads_of, brokers, copy, expected, ok, run, values, wait_until};

fn await_health(cluster: &TestCluster) {
    wait_until("health", || run(cluster.bootstrap(), "cluster health", "").status.success());
}

fn assert_refuses_writes(cluster: &TestCluster) {
    await_leader(cluster.bootstrap());
    let write = "produce orders -X delivery.timeout.ms=1000 -X request.timeout.ms=500";
    wait_until("a refusal rather than a timeout", || {
        let refused = run(cluster.bootstrap(), write, "lost\n");
        assert!(!refused.status.success(), "the partition took a write");
        String::from_utf8_lossy(&refused.stderr).contains("KAFKA_STORAGE_ERROR")
    });
}

#[test]
fn a_restart_without_the_store_takes_writes_and_a_copy_needs_consent() {
    let (root, saved) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let store = root.path().join("store");
    fs::create_dir(&store).unwrap();
    let mut cluster = with_orders(&store);
    let data = cluster.data_dir().unwrap().to_owned();
    produce(&cluster, &expected(60));
    await_uploads_of(&data, 1);
    cluster.stop_for(|| fs::rename(&store, root.path().join("hidden")).unwrap()).unwrap();
    produce(&cluster, &expected(10));
    let replace = || {
        copy(&data, saved.path());
        fs::remove_dir_all(&data).unwrap();
        copy(saved.path(), &data);
    };
    cluster.stop_for(replace).unwrap();
    assert_refuses_writes(&cluster);
    ok(cluster.bootstrap(), "config set --broker default ottla.remote.restore.check=false");
    assert!(run(cluster.bootstrap(), "produce orders", "kept\n").status.success());
}

#[test]
fn a_replica_that_waits_for_the_store_catches_up_with_a_peer_that_takes_writes() {
    let root = TempDir::new().unwrap();
    let store = root.path().join("store");
    fs::create_dir(&store).unwrap();
    let tiered = |topic: ottla_harness::TopicBuilder| {
        let topic = topic.replicas(3).config("remote.storage.enable", "true");
        topic.config("internal.segment.bytes", "3000").config("local.retention.bytes", "1")
    };
    let mut cluster =
        brokers(&store).brokers(3).topic_with("orders", tiered).start_blocking().unwrap();
    let data = cluster.data_dir().unwrap().to_owned();
    produce(&cluster, &expected(60));
    await_uploads_of(&data, 3);
    fs::rename(&store, root.path().join("hidden")).unwrap();
    // A rolling restart in which no broker knows its peers, as after 0.2.0.
    for node in 1..=3 {
        cluster.stop_node(node);
        files_with_prefix(&data, "ottla-last-use")
            .iter()
            .for_each(|file| fs::remove_file(file).unwrap());
        cluster.start_node(node).unwrap();
        let may_stop = format!("broker may-stop {}", node % 3 + 1);
        wait_until("the broker", || run(cluster.bootstrap(), &may_stop, "").status.success());
    }
    for node in 1..=3 {
        wait_until("the transfer", || cluster.lead("orders", 0, node).is_ok());
        assert!(run(cluster.bootstrap(), "produce orders", "kept\n").status.success(), "{node}");
    }
}

#[test]
fn a_restored_partition_stops_until_an_election_continues_after_the_uploaded_records() {
    restore_and_continue(3, 3);
}

#[test]
fn a_restored_sole_replica_continues_too() {
    restore_and_continue(2, 1);
}

#[test]
fn a_restored_standalone_broker_continues_too() {
    restore_and_continue(1, 1);
}

fn restore_and_continue(nodes: u8, replicas: u8) {
    let (root, saved) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (store, hidden) = (root.path().join("store"), root.path().join("hidden"));
    fs::create_dir(&store).unwrap();
    let builder = brokers(&store).brokers(nodes.into()).topic_with("orders", |topic| {
        topic
            .replicas(replicas.into())
            .config("remote.storage.enable", "true")
            .config("internal.segment.bytes", "3000")
            .config("local.retention.bytes", "1")
            .config("retention.ms", "-1")
            .config("file.delete.delay.ms", "0")
    });
    let mut cluster = builder.start_blocking().unwrap();
    let (data, all) = (cluster.data_dir().unwrap().to_owned(), expected(180));
    produce(&cluster, &all[..60]);
    await_uploads_of(&data, replicas.into());
    let old_lists = files_with_prefix(&store, "list-");
    cluster.stop_for(|| copy(&data, saved.path())).unwrap();
    await_health(&cluster);
    produce(&cluster, &all[60..]);
    await_uploads_of(&data, replicas.into());
    let restore = || {
        fs::remove_dir_all(&data).unwrap();
        copy(saved.path(), &data);
        // As five minutes after they were replaced.
        old_lists
            .iter()
            .filter(|list| list.exists())
            .for_each(|list| fs::remove_file(list).unwrap());
        // The store is not mounted yet.
        fs::rename(&store, &hidden).unwrap();
        fs::create_dir(&store).unwrap();
    };
    cluster.stop_for(restore).unwrap();
    assert_refuses_writes(&cluster);
    cluster.restart().unwrap();
    await_unhealthy(cluster.bootstrap(), "may have been restored");
    assert_refuses_writes(&cluster);
    fs::remove_dir_all(&store).unwrap();
    fs::rename(&hidden, &store).unwrap();

    let bootstrap = cluster.bootstrap();
    await_unhealthy(bootstrap, "that this log lacks");
    assert_eq!(values(&cluster), all[..60]);
    assert_refuses_writes(&cluster);

    ok(bootstrap, "partition elect --unclean --yes orders");
    await_health(&cluster);
    let uploaded = values(&cluster);
    assert!(
        uploaded.len() >= 150 && uploaded == all[..uploaded.len()],
        "{} records",
        uploaded.len()
    );
    produce(&cluster, &all[uploaded.len()..]);
    produce(&cluster, &all[..60]);
    await_uploads_of(&data, replicas.into());
    cluster.restart().unwrap();
    await_health(&cluster);
    assert_eq!(values(&cluster), [&all[..], &all[..60]].concat());
}
