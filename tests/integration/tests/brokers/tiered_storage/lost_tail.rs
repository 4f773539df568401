//! Tests a sole replica whose disk loses records that it has uploaded.

use std::path::Path;

use ottla_harness::blocking::TestCluster;
use ottla_integration::wait_until;
use tempfile::TempDir;

use super::consumer::{Isolation, fetch, offset_at, read, visible_offsets};
use super::{
    EARLIEST, EARLIEST_PENDING_UPLOAD, LATEST, NONE, fill, set_configs, tiered, transaction,
    with_topic,
};

const KAFKA_STORAGE_ERROR: i64 = 56;

/// Uploads 20 plain records and the beginning of an aborted transaction, but not its marker. Returns the
/// uploaded offset.
fn upload_part_of_a_transaction(store: &Path) -> (TestCluster, i64) {
    let cluster = with_topic(tiered(store), 1).start_blocking().unwrap();
    let address = cluster.bootstrap();
    assert_eq!(set_configs(address, &[("local.retention.bytes", "-2")])["ErrorCode"], NONE);
    fill(address, 2);
    let aborted = transaction(address, 12, false);
    let uploaded = wait_until("the upload of all closed segments", || {
        let pending = offset_at(address, EARLIEST_PENDING_UPLOAD);
        (pending == last_segment(&cluster)).then_some(pending)
    });
    assert!(uploaded > aborted[0] && uploaded <= aborted[aborted.len() - 1], "{uploaded}");
    (cluster, uploaded)
}

fn log_files(dir: &Path) -> impl Iterator<Item = (i64, std::path::PathBuf)> {
    std::fs::read_dir(dir).unwrap().flatten().filter_map(|entry| {
        let path = entry.path();
        Some((path.file_stem()?.to_str()?.parse().ok()?, path))
    })
}

fn partition_dir(cluster: &TestCluster) -> std::path::PathBuf {
    cluster.data_dir().unwrap().join("t-0")
}

fn last_segment(cluster: &TestCluster) -> i64 {
    log_files(&partition_dir(cluster)).map(|(base, _)| base).max().unwrap()
}

/// Restarts the broker without the files of its segments, accepts that loss, and runs `meanwhile`
/// while it is down.
fn lose_segments(cluster: &mut TestCluster, meanwhile: impl FnOnce()) {
    let dir = partition_dir(cluster);
    let lose = || {
        log_files(&dir).for_each(|(_, path)| std::fs::remove_file(path).unwrap());
        std::fs::write(dir.join("accept-data-loss"), "").unwrap();
        meanwhile();
    };
    cluster.stop_for(lose).unwrap();
}

fn wait_until_available(address: &str, offset: i64) {
    wait_until("an available partition", || {
        (fetch(address, offset, Isolation::Committed)["ErrorCode"] == NONE).then_some(())
    });
}

#[test]
fn an_aborted_transaction_stays_aborted_although_its_marker_is_lost() {
    let disk = TempDir::new().unwrap();
    let store = disk.path().join("store");
    let unmounted = disk.path().join("unmounted");
    std::fs::create_dir(&store).unwrap();
    let (mut cluster, uploaded) = upload_part_of_a_transaction(&store);
    lose_segments(&mut cluster, || std::fs::rename(&store, &unmounted).unwrap());
    // A consumer must not be told that its offset is out of range.
    let refused = fetch(cluster.bootstrap(), uploaded, Isolation::Committed);
    assert_eq!(refused["ErrorCode"], KAFKA_STORAGE_ERROR);

    std::fs::rename(&unmounted, &store).unwrap();
    wait_until_available(cluster.bootstrap(), uploaded);
    fill(cluster.bootstrap(), 1);
    // The new abort marker takes one offset.
    let expected: Vec<i64> = (0..20).chain(uploaded + 1..uploaded + 11).collect();
    assert_eq!(visible_offsets(&read(cluster.bootstrap(), 0, Isolation::Committed)), expected);
    cluster.restart().unwrap();
    assert_eq!(visible_offsets(&read(cluster.bootstrap(), 0, Isolation::Committed)), expected);
}

#[test]
fn a_topic_that_gives_up_its_uploaded_records_needs_no_store_and_reuses_no_offset() {
    let disk = TempDir::new().unwrap();
    let store = disk.path().join("store");
    std::fs::create_dir(&store).unwrap();
    let (mut cluster, uploaded) = upload_part_of_a_transaction(&store);
    lose_segments(&mut cluster, || std::fs::remove_dir_all(&store).unwrap());
    let off = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    assert_eq!(set_configs(cluster.bootstrap(), &off)["ErrorCode"], NONE);
    wait_until_available(cluster.bootstrap(), uploaded);
    // The aborted records must not be readable, even if the store returns.
    assert_eq!([EARLIEST, LATEST].map(|at| offset_at(cluster.bootstrap(), at)), [uploaded; 2]);
}

#[test]
fn the_next_commit_does_not_commit_a_transaction_whose_marker_alone_is_lost() {
    let store = TempDir::new().unwrap();
    let (mut cluster, uploaded) = upload_part_of_a_transaction(store.path());
    let dir = partition_dir(&cluster);
    let lose = || {
        let last = log_files(&dir).filter(|(base, _)| *base == uploaded);
        last.for_each(|(_, path)| std::fs::remove_file(path).unwrap());
        std::fs::write(dir.join("accept-data-loss"), "").unwrap();
    };
    cluster.stop_for(lose).unwrap();
    let committed = transaction(cluster.bootstrap(), 1, true);
    let expected: Vec<i64> = (0..20).chain(committed).collect();
    assert_eq!(visible_offsets(&read(cluster.bootstrap(), 0, Isolation::Committed)), expected);
}
