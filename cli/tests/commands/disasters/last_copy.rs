//! Tests that a damaged replica is truncated only if a leader has its records.

use super::*;

const WAITS: &str = "stays offline until it can copy";

impl Cluster {
    /// Stops all nodes, moves their second segments away, and starts them again.
    fn restart_with_gaps(&mut self, ids: &[usize]) {
        for id in ALL {
            self.stop(id);
        }
        for &id in ids {
            fs::rename(self.segment(id, 1), self.path(format!("{id}.saved"))).unwrap();
        }
        self.start(&ALL);
        for id in ids {
            self.await_text(&format!("{id}.log"), WAITS);
        }
    }
}

#[test]
fn replicas_that_all_have_a_gap_keep_their_later_records() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.restart_with_gaps(&ALL);
    for id in ALL {
        cluster.stop(id);
        File::create(cluster.folder(id).join("accept-data-loss")).unwrap();
    }
    cluster.start(&ALL);
    cluster.await_success("cluster health");
    cluster.produce_segment("d");
    assert_eq!(cluster.keys(), "abcd");
}

#[test]
fn an_unclean_election_does_not_discard_damaged_replicas_for_an_empty_one() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.restart_with_gaps(&ALL);
    cluster.stop(2);
    fs::remove_dir_all(cluster.folder(2)).unwrap();
    cluster.start(&[2]);
    cluster.await_output("partition elect s --unclean --yes", "but a damaged one on broker");

    cluster.stop(0);
    File::create(cluster.folder(0).join("accept-data-loss")).unwrap();
    cluster.start(&[0]);
    // Broker 1 may rebuild its log from broker 0's first, and the two then elect a leader by themselves.
    cluster.poll("a leader", || {
        let (_, text) = cluster.run("partition elect s --unclean --yes", "");
        (text.contains("elected a new leader") || text.contains("has a leader"), text)
    });
    assert_eq!(cluster.keys(), "abc");
}

#[test]
fn replicas_with_a_gap_repair_themselves_as_soon_as_one_has_the_file() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.restart_with_gaps(&ALL);
    cluster.stop(1);
    fs::rename(cluster.path("1.saved"), cluster.segment(1, 1)).unwrap();
    cluster.start(&[1]);
    cluster.await_success("cluster health");
    cluster.await_success("partition move s:0 --to 0 --wait");
    assert_eq!(cluster.keys(), "abbc");
}

#[test]
fn corruption_that_a_reassignment_finds_does_not_truncate_the_only_replica() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.await_success("partition move s:0 --to 0 --wait");
    cluster.stop(0);
    let file = cluster.segment(0, 1);
    let mut bytes = fs::read(&file).unwrap();
    bytes[1000] ^= 1;
    fs::write(&file, bytes).unwrap();
    cluster.start(&[0]);
    cluster.await_success("partition move s:0 --to 0,1,2");
    cluster.await_output("cluster health", "has no intact copy");

    cluster.stop(0);
    fs::remove_file(file).unwrap();
    File::create(cluster.folder(0).join("accept-data-loss")).unwrap();
    cluster.start(&[0]);
    cluster.await_success("partition move s:0 --to 1 --wait --timeout 90s");
    assert_eq!(cluster.keys(), "abc");
}

#[test]
fn a_corrupt_last_segment_is_truncated_only_with_consent() {
    let mut cluster = Cluster::with_segments("delete");
    assert!(cluster.run("produce s -k =", "d=1\n").0);
    cluster.await_success("partition move s:0 --to 0 --wait");
    cluster.stop(0);
    let file = cluster.segment(0, 3);
    let mut bytes = fs::read(&file).unwrap();
    bytes[1000] ^= 1;
    fs::write(&file, &bytes).unwrap();
    cluster.start(&[0]);
    cluster.await_success("partition move s:0 --to 0,1,2");
    cluster.await_output("cluster health", "has no intact copy");
    cluster.stop(0);
    assert!(fs::read(&file).unwrap() == bytes, "the segment was changed");

    File::create(cluster.folder(0).join("accept-data-loss")).unwrap();
    cluster.start(&[0]);
    cluster.await_output("partition elect s --unclean --yes", "elected a new leader");
    assert_eq!(cluster.keys(), "abb");
}
