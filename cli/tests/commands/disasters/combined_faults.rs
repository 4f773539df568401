//! Tests faults that meet a repair or an operator's mistake, and what health says about them.

use super::*;

impl Cluster {
    pub(super) fn copy(&self, from: &str, to: &str) {
        let _absent = fs::remove_dir_all(self.path(to));
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([self.path(from), self.path(to)])
                .status()
                .unwrap()
                .success()
        );
    }

    pub(super) fn lead_with(&self, replicas: &str) {
        self.await_success(&format!("partition move t:0 --to {replicas} --wait"));
        self.await_success("cluster health");
        self.await_success("partition elect t:0");
    }

    pub(super) fn await_unhealthy(&self, wanted: &str) -> String {
        self.poll(wanted, || {
            let (is_healthy, text) = self.run("cluster health", "");
            (!is_healthy && text.contains(wanted), text)
        })
    }

    /// Leaves node 0 stopped, as the only one with the committed record `only`.
    pub(super) fn restore_majority_without_node_0(&mut self) {
        self.lead_with("0,1,2");
        self.stop(1);
        self.copy("1", "old");
        self.start(&[1]);
        self.await_success("cluster health");
        self.kill(&[2]);
        self.produce("only");
        self.kill(&[1]);
        self.stop(0);
        self.copy("old", "1");
        self.start(&[1, 2]);
        self.produce("later");
    }

    /// The first segment of `t-0`.
    #[cfg(target_os = "linux")]
    fn first_segment(&self, id: usize) -> PathBuf {
        let paths = ["a", "b"].map(|dir| self.path(format!("{id}/{dir}/t-0/{:020}.log", 0)));
        paths.into_iter().find(|path| path.exists()).unwrap()
    }

    /// Kills a node as a power loss would, which leaves `bytes` of `t-0`.
    #[cfg(target_os = "linux")]
    fn cut_power(&mut self, id: usize, bytes: u64) {
        self.kill(&[id]);
        File::options().write(true).open(self.first_segment(id)).unwrap().set_len(bytes).unwrap();
        for dir in ["a", "b"] {
            fs::write(self.path(format!("{id}/{dir}/ottla-boot-id")), "another boot").unwrap();
        }
    }
}

#[test]
fn a_leader_with_a_witness_refills_its_other_replica() {
    let mut cluster = Cluster::new();
    cluster.lead_with("0,2");
    cluster.replace_disk(2, "");
    cluster.await_success("broker may-stop 0");
    cluster.kill(&[0]);
    cluster.produce("second");
    assert_eq!(cluster.records(), "first second ");
}

#[test]
fn a_leader_whose_other_voter_lost_its_disk_resigns() {
    let mut cluster = Cluster::new();
    cluster.await_success("config set --broker default ottla.witness.enable=false");
    cluster.lead_with("0,2");
    cluster.replace_disk(2, "");
    cluster.await_unhealthy("no majority of the voters: broker 2 has lost its copy");
    cluster.await_output("partition list t", "leaderless");
    cluster.await_output("partition elect t --unclean --yes", "nothing is lost");
    cluster.await_success("cluster health");
    assert_eq!(cluster.records(), "first ");
}

#[test]
fn an_only_replica_stays_offline_until_its_disk_returns_or_the_loss_is_accepted() {
    let mut cluster = Cluster::new();
    cluster.lead_with("2");
    cluster.kill(&[2]);
    cluster.copy("2", "unmounted");
    cluster.replace_disk(2, "");
    cluster.await_unhealthy("broker 2 has lost its copy");
    assert!(!cluster.run("produce t -p 0 --timeout 1s", "refused").0);
    cluster.kill(&[2]);
    cluster.copy("unmounted", "2");
    cluster.start(&[2]);
    cluster.await_success("cluster health");
    assert_eq!(cluster.records(), "first ");

    cluster.replace_disk(2, "");
    cluster.await_output("partition elect t --unclean --yes", "all records are LOST");
    cluster.produce("second");
    cluster.await_success("cluster health");
    assert_eq!(cluster.records(), "second ");
}

#[test]
fn records_that_a_restored_majority_lacks_are_set_aside() {
    let mut cluster = Cluster::new();
    cluster.restore_majority_without_node_0();
    cluster.start(&[0]);
    let health = cluster.await_unhealthy("that were committed");
    cluster.await_text("0.log", "set aside records");
    let export = health
        .split('`')
        .find_map(|part| part.strip_prefix("ottla log export "))
        .unwrap()
        .trim_matches('\'');
    assert!(cluster.await_success(&format!("log export {export}")).contains("/only"));
    fs::remove_dir_all(cluster.path(export)).unwrap();
    cluster.produce_to_all("last");
    cluster.lead_with("0,1,2");
    assert_eq!(cluster.records(), "first later last ");
}

#[cfg(target_os = "linux")]
#[test]
fn after_a_power_loss_the_longest_unsynced_log_is_elected() {
    let mut cluster = Cluster::new();
    cluster.lead_with("0,2,1");
    // Syncs the new leader epoch, which would otherwise take the next record with it.
    cluster.produce_to_all("second");
    cluster.await_success("topic set t ottla.durability=page-cache");
    let length = |cluster: &Cluster, id| cluster.first_segment(id).metadata().unwrap().len();
    let synced = length(&cluster, 0);
    cluster.stop(2);
    cluster.produce("unsynced");
    cluster.cut_power(0, synced);
    cluster.cut_power(1, length(&cluster, 1));
    cluster.start(&[0, 2]);
    cluster.await_unhealthy("broker 0 may have lost records");
    cluster.start(&[1]);
    cluster.await_success("cluster health");
    assert_eq!(cluster.records(), "first second unsynced ");
}

#[cfg(target_os = "linux")]
#[test]
fn a_log_is_judged_by_its_durability_at_the_power_loss() {
    let mut cluster = Cluster::new();
    cluster.produce_to_all("second");
    let synced = ALL.map(|id| cluster.first_segment(id).metadata().unwrap().len());
    cluster.await_success("topic set t ottla.durability=page-cache");
    cluster.produce_to_all("unsynced");
    cluster.kill(&ALL);
    for id in ALL {
        cluster.cut_power(id, synced[id]);
    }
    cluster.start(&[0, 1]);
    cluster.await_success("topic set t ottla.durability=fsync");
    // No metadata that these two read from now on has the old setting.
    for id in [0, 1] {
        cluster.stop(id);
        cluster.start(&[id]);
        cluster.await_success("topic set t retention.ms=-1");
    }
    cluster.start(&[2]);
    cluster.await_success("cluster health");
    assert_eq!(cluster.records(), "first second ");
}

#[test]
fn a_follower_with_a_full_disk_does_not_let_another_broker_stop() {
    let cluster = Cluster::new();
    cluster.await_success("broker may-stop 0");
    cluster.await_success(&format!(
        "config set --broker 2 ottla.log.dir.min.free.bytes={}",
        1u64 << 60
    ));
    cluster.await_output("broker may-stop 0", "broker 2 has a full disk");
    assert!(!cluster.run("broker may-stop 0", "").0);
}

#[test]
fn health_names_a_node_that_lists_only_itself() {
    let mut cluster = Cluster::new();
    assert!(!cluster.await_success("cluster health").contains("second cluster"));
    cluster.stop(1);
    let path = cluster.path("1.properties");
    let alone = fs::read_to_string(&path)
        .unwrap()
        .replace(&cluster.addresses[3..].join(","), &cluster.addresses[4]);
    fs::write(path, alone).unwrap();
    cluster.start(&[1]);
    cluster.await_output("cluster health", "it would form a second cluster");
}
