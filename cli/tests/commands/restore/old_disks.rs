//! Tests of tiered topics whose brokers go back to a copy of their disks.

use std::fs;

use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

use super::store_safety::{await_unhealthy, files_with_prefix, produce};
use super::{await_uploads, brokers, copy, expected, ok, run, values, wait_until};

fn await_health(cluster: &TestCluster) {
    wait_until("health", || run(cluster.bootstrap(), "cluster health", "").status.success());
}

#[test]
fn a_restored_partition_stops_until_an_election_continues_after_the_uploaded_records() {
    let (store, saved) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let builder = brokers(store.path()).brokers(3).topic_with("orders", |topic| {
        topic
            .replicas(3)
            .config("remote.storage.enable", "true")
            .config("internal.segment.bytes", "3000")
            .config("local.retention.bytes", "1")
            .config("retention.ms", "-1")
            .config("file.delete.delay.ms", "0")
    });
    let mut cluster = builder.start_blocking().unwrap();
    let (data, all) = (cluster.data_dir().unwrap().to_owned(), expected(180));
    produce(&cluster, &all[..60]);
    await_uploads(&data);
    let old_lists = files_with_prefix(store.path(), "list-");
    cluster.stop_for(|| copy(&data, saved.path())).unwrap();
    await_health(&cluster);
    produce(&cluster, &all[60..]);
    await_uploads(&data);
    let restore = || {
        fs::remove_dir_all(&data).unwrap();
        copy(saved.path(), &data);
        // As five minutes after they were replaced.
        old_lists
            .iter()
            .filter(|list| list.exists())
            .for_each(|list| fs::remove_file(list).unwrap());
    };
    cluster.stop_for(restore).unwrap();

    let bootstrap = cluster.bootstrap();
    await_unhealthy(bootstrap, "cannot take writes");
    assert_eq!(values(&cluster), all[..60]);
    let write = "produce orders -X delivery.timeout.ms=1000 -X request.timeout.ms=500";
    let refused = run(bootstrap, write, "lost\n");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("KAFKA_STORAGE_ERROR"),
        "{refused:?}"
    );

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
    await_uploads(&data);
    cluster.restart().unwrap();
    await_health(&cluster);
    assert_eq!(values(&cluster), [&all[..], &all[..60]].concat());
}
