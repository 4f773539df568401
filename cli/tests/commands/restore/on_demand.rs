//! Tests of `ottla cluster backup`.

use std::fs;

use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

use super::{backdate, brokers, copy, expect_failure, ok};

#[test]
fn a_backup_has_the_changes_from_just_before_it() {
    let (store, saved) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let cluster = brokers(store.path()).brokers(3).start_blocking().unwrap();
    ok(cluster.bootstrap(), "topic create orders -c remote.storage.enable=true");
    ok(cluster.bootstrap(), "cluster backup");
    // The next automatic backup is ten seconds away for topics, and five minutes for offsets.
    ok(cluster.bootstrap(), "group seek billing --topic orders --to start --yes");
    ok(cluster.bootstrap(), "topic create late");
    let written = ok(cluster.bootstrap(), "cluster backup");
    assert_eq!(written.matches("offsets").count(), 3, "{written}");
    copy(store.path(), saved.path());
    cluster.stop();

    backdate(saved.path());
    let restored = brokers(saved.path()).start_blocking().unwrap();
    ok(restored.bootstrap(), "cluster restore --yes");
    assert!(ok(restored.bootstrap(), "topic list").contains("late"));
    assert!(ok(restored.bootstrap(), "group list").contains("billing"));
}

#[test]
fn a_backup_fails_until_the_store_is_repaired() {
    let root = TempDir::new().unwrap();
    let (store, away) = (root.path().join("store"), root.path().join("away"));
    fs::create_dir(&store).unwrap();
    let cluster = brokers(&store).start_blocking().unwrap();
    ok(cluster.bootstrap(), "topic create orders -c remote.storage.enable=true");
    ok(cluster.bootstrap(), "cluster backup");
    fs::rename(&store, &away).unwrap();
    fs::write(&store, "not a directory").unwrap();
    let failure = expect_failure(cluster.bootstrap(), "cluster backup");
    assert!(failure.contains("BACKUP_FAILED") && failure.contains("s old"), "{failure}");
    fs::remove_file(&store).unwrap();
    fs::rename(&away, &store).unwrap();
    ok(cluster.bootstrap(), "cluster backup");
    assert_eq!(ok(cluster.bootstrap(), "cluster health"), "healthy\n");
}

#[test]
fn a_backup_needs_a_store_and_the_permission_to_alter_the_cluster() {
    let plain = TestCluster::builder().start_blocking().unwrap();
    assert!(expect_failure(plain.bootstrap(), "cluster backup").contains("ottla.remote.store"));
    let store = TempDir::new().unwrap();
    let closed = brokers(store.path())
        .config("super.users", "User:admin")
        .config("allow.everyone.if.no.acl.found", "true")
        .start_blocking()
        .unwrap();
    ok(closed.bootstrap(), "acl grant ANONYMOUS describe cluster");
    assert!(expect_failure(closed.bootstrap(), "cluster backup").contains("ALTER permission"));
}

#[test]
fn a_backup_succeeds_only_with_the_metadata_in_the_store() {
    let store = TempDir::new().unwrap();
    let cluster = brokers(store.path()).start_blocking().unwrap();
    assert!(expect_failure(cluster.bootstrap(), "cluster backup").contains("without topics"));
    ok(cluster.bootstrap(), "topic create orders");
    for _ in 0..2 {
        ok(cluster.bootstrap(), "cluster backup");
        let clusters = fs::read_dir(store.path().join("ottla/cluster")).unwrap().flatten();
        let backups: Vec<_> = clusters
            .flat_map(|dir| fs::read_dir(dir.path()).unwrap().flatten())
            .filter(|file| file.file_name().to_string_lossy().starts_with("backup-"))
            .collect();
        assert!(!backups.is_empty());
        for file in backups {
            fs::remove_file(file.path()).unwrap();
        }
    }
}
