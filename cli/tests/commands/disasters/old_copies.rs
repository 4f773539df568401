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

    /// Nodes 0 and 1 are brokers, and node 2 is their only controller. Retention runs all the time.
    fn with_dedicated_controller() -> Self {
        let mut cluster = Self::stopped();
        fs::write(cluster.path("secret"), format!("test:{}", "x".repeat(44))).unwrap();
        let controller = &cluster.addresses[5];
        for id in ALL {
            let role = match id {
                2 => format!("controller\nlisteners=CONTROLLER://{controller}"),
                _ => "broker".to_owned(),
            };
            let path = cluster.path(format!("{id}.properties"));
            let text = fs::read_to_string(&path).unwrap();
            let text = text.replace(&cluster.addresses[3..].join(","), controller);
            let lines = text.lines().filter(|line| id != 2 || !line.starts_with("listeners"));
            let text = lines.collect::<Vec<_>>().join("\n");
            let more = "ottla.cluster.secret.file=secret\nlog.retention.check.interval.ms=100";
            fs::write(path, format!("{text}\nprocess.roles={role}\n{more}")).unwrap();
        }
        cluster.spawn(&ALL);
        cluster.await_success("topic create kept --assignment 0 -c retention.ms=1");
        cluster
    }

    fn await_exit(&mut self, id: usize, error: &str) {
        let mut node = self.nodes[id].take().unwrap();
        let _stdin = node.stdin.take();
        self.await_text(&format!("{id}.log"), error);
        assert!(!node.wait().unwrap().success());
        fs::remove_file(self.path(format!("{id}.log"))).unwrap();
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

#[test]
fn brokers_keep_their_metadata_from_a_restored_controller_until_a_recovery_takes_it() {
    const ERROR: &str = "the controllers lack metadata that this node knows as committed";
    let mut cluster = Cluster::with_dedicated_controller();
    cluster.await_success("topic create moved --assignment 0");
    cluster.stop(2);
    cluster.copy("2", "old");
    cluster.spawn(&[2]);
    cluster.await_success("topic set kept retention.ms=-1");
    cluster.await_success("partition move moved --to 1 --wait");
    cluster.await_success("topic create new --assignment 1");
    ["kept", "moved", "new"].iter().for_each(|topic| cluster.produce_to(topic, topic));
    cluster.kill(&[2]);
    cluster.copy("old", "2");
    cluster.spawn(&[2]);
    // The brokers notice with the next change. This one makes the restored log the longer one.
    cluster.poll("a change", || {
        let (_, text) = cluster.run("topic create abandoned:40:1 --timeout 2s", "");
        (fs::read_to_string(cluster.path("0.log")).unwrap().contains(ERROR), text)
    });
    cluster.await_exit(0, ERROR);
    cluster.await_exit(1, ERROR);
    // A supervisor restarts them.
    cluster.spawn(&[0, 1]);
    cluster.await_exit(0, ERROR);
    cluster.await_exit(1, ERROR);

    cluster.kill(&[2]);
    cluster
        .await_output("cluster recover -c 2.properties --dry-run", "brokers 0, 1 did not respond");
    cluster.spawn(&[0, 1]);
    cluster.poll("both brokers", || {
        let (is_done, text) = cluster.run("cluster recover -c 2.properties --dry-run", "");
        (is_done && !text.contains("did not respond"), text)
    });
    cluster.await_success("cluster recover -c 2.properties --yes");
    cluster.kill(&[0, 1]);
    // The second run keeps what the first has taken.
    cluster.await_success("cluster recover -c 2.properties --yes");
    cluster.spawn(&[2]);
    cluster.await_text("2.log", "recovering the cluster");
    cluster.start(&[0, 1]);
    cluster.await_output("cluster health", "retention is paused");
    cluster.await_success("topic create expired --assignment 0 -c retention.ms=1");
    cluster.produce_to("expired", "x");
    cluster.produce_to("moved", "!");
    assert_eq!(cluster.values("expired"), "x");
    cluster.await_success("config unset --broker default ottla.retention.paused");
    cluster.poll("retention", || (cluster.values("expired").is_empty(), String::new()));
    assert_eq!(
        ["kept", "moved", "new"].map(|topic| cluster.values(topic)),
        ["kept", "moved!", "new"]
    );
}
