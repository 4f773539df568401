//! Tests how partitions with damaged replicas are reported, and their recovery by an unclean election.

use super::*;

#[test]
fn no_broker_reports_a_former_leader_while_most_replicas_cannot_vote() {
    let mut cluster = Cluster::with_segments("delete");
    // An intact replica with all records would be elected without consent.
    cluster.stop(2);
    assert!(cluster.run("produce s -k =", "d=1").0);
    for id in [1, 0] {
        cluster.stop(id);
    }
    for id in [0, 1] {
        fs::remove_file(cluster.segment(id, 3)).unwrap();
    }
    cluster.start(&ALL);
    for address in &cluster.addresses[..3] {
        cluster.await_output(&format!("partition list s -b {address}"), "leaderless");
    }
    cluster.await_output("partition elect s --unclean --yes", "elected a new leader");
    assert_eq!(cluster.keys(), "abbc");
}

#[test]
fn one_request_elects_and_reports_many_partitions() {
    let mut cluster = Cluster::new();
    cluster.await_success("config set --broker default ottla.witness.enable=false");
    cluster.await_success("topic create w:60:3");
    cluster.await_success("cluster health");
    cluster.await_success("partition move w --to 0,2 --wait");
    cluster.await_success("cluster health");
    cluster.stop(2);
    cluster.poll("every election to be possible", || {
        let (_, text) = cluster.run("partition elect w --unclean --dry-run", "");
        (text.matches("would lead").count() == 60, text)
    });
    let (is_done, text) = cluster.run("partition elect w --unclean --yes --timeout 90s", "");
    assert!(is_done && text.contains("for 60 partitions"), "{text}");
}

#[test]
fn health_names_the_brokers_whose_replicas_failed_to_start() {
    let mut cluster = Cluster::with_segments("delete");
    // Without an intact copy, no repair ends the state before health has shown it.
    let intact = fs::read(cluster.segment(0, 0)).unwrap();
    for id in ALL {
        cluster.stop(id);
        cluster.flip(id, 0);
    }
    cluster.start(&ALL);
    for (id, brokers) in [(2, "broker 2"), (1, "brokers 1, 2")] {
        cluster.stop(id);
        fs::remove_file(cluster.segment(id, 0)).unwrap();
        cluster.start(&[id]);
        cluster.await_output("cluster health", &format!("failed to start on {brokers}:"));
    }
    cluster.stop(0);
    fs::write(cluster.segment(0, 0), intact).unwrap();
    cluster.start(&[0]);
    cluster.await_success("cluster health");
    assert_eq!(cluster.keys(), "abbc");
}
