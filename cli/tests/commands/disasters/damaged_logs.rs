//! Tests how a partition is reported whose only replica has a damaged log.

use super::*;

#[test]
fn a_damaged_single_replica_is_reported_until_its_files_are_restored() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create s --assignment 2 -c segment.bytes=1048576");
    for _ in 0..3 {
        let (is_done, text) = cluster.run("produce s --compression none", &"x".repeat(600_000));
        assert!(is_done, "{text}");
    }
    cluster.stop(2);
    fs::rename(cluster.segment(2, 1), cluster.path("backup")).unwrap();
    cluster.start(&[2]);
    let hint = "s-0 is damaged: writes may be refused, and reads fail at offset 1; on broker 2";
    cluster.await_output("partition list s --unhealthy --format tsv", "\tdamaged\n");
    cluster.await_output("partition list s", hint);
    cluster.poll("cluster health fails", || {
        let (is_healthy, text) = cluster.run("cluster health", "");
        (!is_healthy && text.contains(hint), text)
    });
    cluster.produce_segment("later");
    assert_eq!(cluster.await_success("consume s -e -o 2 -f %o"), "23");

    cluster.stop(2);
    fs::rename(cluster.path("backup"), cluster.segment(2, 1)).unwrap();
    cluster.start(&[2]);
    cluster.await_success("cluster health");
    cluster.await_output("partition list s --format tsv", "\tok\n");
}

#[test]
fn a_single_replica_with_a_damaged_last_segment_takes_writes_once_the_loss_is_accepted() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create s --assignment 2");
    for key in ["a", "b"] {
        cluster.produce_segment(key);
    }
    cluster.stop(2);
    File::options().write(true).open(cluster.segment(2, 0)).unwrap().set_len(900_000).unwrap();
    cluster.start(&[2]);
    cluster.await_output("partition list s", "damaged");
    cluster.stop(2);
    File::create(cluster.folder(2).join("accept-data-loss")).unwrap();
    cluster.start(&[2]);
    cluster.produce_segment("c");
    assert_eq!(cluster.keys(), "ac");

    // A start after a clean stop does not find this by itself.
    cluster.stop(2);
    let mut bytes = fs::read(cluster.segment(2, 0)).unwrap();
    bytes[900_000] ^= 1;
    fs::write(cluster.segment(2, 0), bytes).unwrap();
    File::create(cluster.folder(2).join("accept-data-loss")).unwrap();
    cluster.start(&[2]);
    cluster.produce_segment("d");
    assert_eq!(cluster.keys(), "ad");
}

#[test]
fn a_move_that_began_while_the_only_replica_was_damaged_finishes_once_the_loss_is_accepted() {
    let mut cluster = Cluster::new();
    cluster.await_success(
        "topic create s --assignment 2 -c cleanup.policy=compact -c segment.bytes=1048576",
    );
    for key in ["a", "b", "c"] {
        cluster.produce_segment(key);
    }
    cluster.stop(2);
    fs::remove_file(cluster.segment(2, 1)).unwrap();
    cluster.start(&[2]);
    cluster.await_success("partition move s:0 --to 2,0");
    cluster.await_text("2.log", "stays offline until it can copy");
    cluster.await_output("partition accept-loss s --yes --force", "consumers now skip");
    cluster.await_success("partition move s:0 --to 0 --wait --timeout 90s");
    assert_eq!(cluster.keys(), "ac");
}
