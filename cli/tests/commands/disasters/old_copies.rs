//! Tests nodes that start from an old copy of their disks.

use super::*;

impl Cluster {
    fn restore(&mut self, id: usize, copy: &str) {
        self.stop(id);
        self.copy(copy, &id.to_string());
        self.start(&[id]);
    }

    fn produce_to(&self, topic: &str, value: &str) {
        self.poll(topic, || self.run(&format!("produce {topic}"), value));
    }

    fn values(&self, topic: &str) -> String {
        self.await_success(&format!("consume {topic} -e -f %v"))
    }
}

#[test]
fn sole_replicas_of_an_old_copy_stay_offline_until_the_disk_returns_or_the_loss_is_accepted() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create alone --assignment 2");
    // This one has a Raft group.
    cluster.await_success("topic create moved --assignment 0");
    cluster.await_success("partition move moved --to 2 --wait");
    let produce = |cluster: &Cluster, value| {
        ["alone", "moved"].iter().for_each(|topic| cluster.produce_to(topic, value));
    };
    let values = |cluster: &Cluster| cluster.values("alone") + &cluster.values("moved");
    produce(&cluster, "a");
    cluster.stop(2);
    cluster.copy("2", "old");
    cluster.start(&[2]);
    produce(&cluster, "b");
    cluster.produce_to_all("second");
    cluster.kill(&[2]);
    cluster.copy("2", "current");
    cluster.copy("old", "2");
    cluster.start(&[2]);
    cluster.await_unhealthy("is an old copy");
    cluster.stop(2);
    cluster.start(&[2]);
    let health = cluster.await_unhealthy("is an old copy");
    assert!(health.contains("/accept-data-loss"), "{health}");
    for topic in ["alone", "moved"] {
        assert!(!cluster.run(&format!("produce {topic} --timeout 1s"), "refused").0);
    }
    cluster.await_success("topic set t min.insync.replicas=3");
    cluster.poll("all replicas of t", || cluster.run("produce t -p 1", "healed"));

    cluster.restore(2, "current");
    cluster.await_success("cluster health");
    assert_eq!(values(&cluster), "abab");

    let consents = ["a", "b"].map(|dir| format!("{dir}/accept-data-loss"));
    consents.iter().for_each(|name| fs::write(cluster.path(format!("old/{name}")), "").unwrap());
    cluster.restore(2, "old");
    cluster.await_success("cluster health");
    produce(&cluster, "c");
    assert_eq!(values(&cluster), "acac");
    assert!(!consents.iter().any(|name| cluster.path(format!("2/{name}")).exists()));
}

#[test]
fn a_copy_from_the_same_run_is_old_after_a_clean_stop_unless_all_nodes_are_restored() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create alone --assignment 2");
    cluster.produce_to("alone", "a");
    // A snapshot of all running nodes at one moment.
    let signal = |cluster: &Cluster, signal| {
        for node in cluster.nodes.iter().flatten() {
            kill_process(Pid::from_child(node), signal).unwrap();
        }
    };
    signal(&cluster, Signal::STOP);
    ALL.iter().for_each(|id| cluster.copy(&id.to_string(), &format!("old{id}")));
    signal(&cluster, Signal::CONT);
    cluster.await_success("cluster health");
    cluster.produce_to("alone", "b");
    cluster.restore(2, "old2");
    cluster.await_unhealthy("is an old copy");

    cluster.kill(&ALL);
    ALL.iter().for_each(|id| cluster.copy(&format!("old{id}"), &id.to_string()));
    cluster.start(&ALL);
    cluster.await_success("cluster health");
    assert_eq!(cluster.values("alone"), "a");
}
