//! Tests of clusters that share an id or an object store, and of a store that is unmounted.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

use super::{brokers, expect_failure, expected, files, ok, run, stderr_of, values, wait_until};

const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

fn same_id(store: &Path) -> Builder {
    brokers(store).config("ottla.cluster.id", CLUSTER_ID)
}

pub(super) fn with_orders(store: &Path) -> TestCluster {
    let builder = same_id(store).topic_with("orders", |topic| {
        topic
            .config("remote.storage.enable", "true")
            .config("internal.segment.bytes", "3000")
            .config("local.retention.bytes", "1")
            .config("retention.ms", "-1")
            .config("file.delete.delay.ms", "0")
    });
    builder.start_blocking().unwrap()
}

pub(super) fn produce(cluster: &TestCluster, values: &[String]) {
    for ten in values.chunks(10) {
        let records: Vec<(&[u8], &[u8])> =
            ten.iter().map(|value| (&b"k"[..], value.as_bytes())).collect();
        cluster.produce("orders", 0, &records).unwrap();
    }
}

pub(super) fn await_upload(cluster: &TestCluster) {
    let is_segment = |path: &PathBuf| {
        path.extension().is_some_and(|ext| ext == "log")
            && path.parent().is_some_and(|dir| dir.ends_with("orders-0"))
    };
    let local = || files(cluster.data_dir().unwrap()).into_iter().filter(is_segment).count();
    wait_until("closed segments to leave the disk", || local() == 1);
}

pub(super) fn await_unhealthy(bootstrap: &str, finding: &str) {
    wait_until(finding, || {
        let output = run(bootstrap, "cluster health", "");
        output.status.code() == Some(3) && String::from_utf8_lossy(&output.stdout).contains(finding)
    });
}

pub(super) fn files_with_prefix(store: &Path, prefix: &str) -> Vec<PathBuf> {
    let has_prefix =
        |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with(prefix);
    files(store).into_iter().filter(has_prefix).collect()
}

#[test]
fn a_new_cluster_with_the_same_id_keeps_the_backup_and_restores_it() {
    let store = TempDir::new().unwrap();
    let lost = with_orders(store.path());
    produce(&lost, &expected(60));
    await_upload(&lost);
    ok(lost.bootstrap(), "consume orders -o start -n 5 --group readers");
    lost.stop();
    let lost_at = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    // Earlier releases named the directory by the cluster id alone, and wrote no store marker.
    let marker = files_with_prefix(store.path(), "store-").remove(0);
    fs::remove_file(&marker).unwrap();
    let dir = marker.parent().unwrap();
    fs::rename(dir, dir.with_file_name(CLUSTER_ID)).unwrap();

    // An orchestrator starts an empty broker, in which a client creates the topic again.
    let accident = same_id(store.path()).topic("orders", 1).start_blocking().unwrap();
    wait_until("a second backup", || {
        let backups = files_with_prefix(store.path(), "backup-");
        backups.iter().any(|path| !path.parent().unwrap().ends_with(CLUSTER_ID))
    });
    accident.stop();

    let cluster = same_id(store.path()).start_blocking().unwrap();
    let bootstrap = cluster.bootstrap();
    assert!(expect_failure(bootstrap, "cluster restore --yes").contains("several clusters"));
    assert!(
        expect_failure(bootstrap, "cluster restore --yes --as-of 2001-01-01")
            .contains("no backup exists at")
    );
    let lists = files_with_prefix(store.path(), "list-").len();
    let restored = stderr_of(bootstrap, &format!("cluster restore --yes --as-of {lost_at}"));
    assert!(restored.contains("1 group"), "{restored}");
    let recovered = values(&cluster);
    assert!(
        recovered.len() >= 20 && recovered == expected(recovered.len()),
        "{} records",
        recovered.len()
    );
    assert_eq!(
        files_with_prefix(store.path(), "list-").len(),
        lists + 1,
        "it has a segment list of its own"
    );
}

#[test]
fn an_unmounted_store_gets_no_records_and_a_replaced_cluster_reports_it() {
    let root = TempDir::new().unwrap();
    let (store, hidden) = (root.path().join("store"), root.path().join("hidden"));
    fs::create_dir(&store).unwrap();
    let mut cluster = with_orders(&store);
    let all = expected(120);
    produce(&cluster, &all[..60]);
    await_upload(&cluster);
    assert!(ok(cluster.bootstrap(), "doctor").contains("metadata backup"));

    fs::rename(&store, &hidden).unwrap();
    fs::create_dir(&store).unwrap();
    produce(&cluster, &all[60..]);
    cluster.restart().unwrap();
    await_unhealthy(cluster.bootstrap(), "not the one this cluster uses");
    assert_eq!(files(&store), [] as [PathBuf; 0], "nothing goes below the mount point");

    fs::remove_dir_all(&store).unwrap();
    fs::rename(&hidden, &store).unwrap();
    await_upload(&cluster);
    assert_eq!(values(&cluster), all);

    let successor = files_with_prefix(&store, "store-").remove(0).with_file_name("successor");
    fs::write(successor, r#"{"cluster":"next","at":0}"#).unwrap();
    cluster.restart().unwrap();
    await_unhealthy(cluster.bootstrap(), "this cluster was replaced");
    let doctor = run(cluster.bootstrap(), "doctor", "");
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("this cluster was replaced"));
}

#[test]
fn an_unreadable_segment_is_reported_until_it_is_repaired_or_given_up() {
    let store = TempDir::new().unwrap();
    let cluster = with_orders(store.path());
    let bootstrap = cluster.bootstrap();
    produce(&cluster, &expected(120));
    await_upload(&cluster);
    let mut indexes = files_with_prefix(store.path(), "0");
    indexes.retain(|path| path.extension().is_some_and(|ext| ext == "indexes"));
    indexes.sort();
    let is_healthy = || run(bootstrap, "cluster health", "").status.success();
    // Damage is an error at once. A missing object is one after the reader's 30 s of retries.
    let damage = |path: &Path| {
        let intact = fs::read(path).unwrap();
        fs::write(path, [&[!intact[0]], &intact[1..]].concat()).unwrap();
        assert!(cluster.records("orders").is_err());
        await_unhealthy(bootstrap, "cannot read from tiered storage");
        intact
    };

    let intact = damage(&indexes[0]);
    let doctor = run(bootstrap, "doctor", "");
    let name = indexes[0].file_name().unwrap().to_str().unwrap();
    assert!(!doctor.status.success() && String::from_utf8_lossy(&doctor.stderr).contains(name));
    fs::write(&indexes[0], intact).unwrap();
    wait_until("health after the repair", is_healthy);

    // A new segment, because the reader may have prefetched the others.
    let before = files_with_prefix(store.path(), "0");
    produce(&cluster, &expected(60));
    await_upload(&cluster);
    let mut later = files_with_prefix(store.path(), "0");
    later.retain(|path| {
        !before.contains(path) && path.extension().is_some_and(|ext| ext == "indexes")
    });
    let last = later.iter().max().unwrap();
    let offset: u64 = last.file_name().unwrap().to_str().unwrap()[..20].parse().unwrap();
    damage(last);
    ok(bootstrap, &format!("topic trim orders --before {} --yes", offset + 1));
    wait_until("health after the records are given up", is_healthy);
}
