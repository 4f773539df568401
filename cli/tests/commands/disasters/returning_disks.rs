//! Tests disks and brokers that return after their partitions have continued without them.

use super::*;

impl Cluster {
    /// Gives `t-0` these replicas, with that of node 2 in its second log directory.
    fn move_to_second_disk(&self, replicas: &str) {
        self.await_success("partition move t --to 0 --wait");
        // A log that still waits for its deletion would be used again, wherever it is.
        let old = ["2/a/t-0", "2/a/t-1", "2/b/t-0", "2/b/t-1"].map(|path| self.path(path));
        self.poll("the deletion", || (!old.iter().any(|path| path.exists()), String::new()));
        // A new replica goes to the first of the directories with the fewest.
        self.await_success("partition move t:1 --to 0,1,2 --wait");
        self.lead_with(replicas);
        assert!(self.path("2/b/t-0").exists());
    }

    fn unmount_second_disk(&mut self, id: usize) {
        self.stop(id);
        fs::rename(self.path(format!("{id}/b")), self.path("unmounted")).unwrap();
    }

    /// Starts a node with only its first log directory.
    fn start_without_second_disk(&mut self, id: usize) {
        let path = self.path(format!("{id}.properties"));
        let both = fs::read_to_string(&path).unwrap();
        fs::write(&path, both.replace(&format!(",{id}/b"), "")).unwrap();
        self.start(&[id]);
        fs::write(path, both).unwrap();
    }

    fn remount_second_disk(&mut self, id: usize) {
        self.stop(id);
        self.copy("unmounted", &format!("{id}/b"));
        self.start(&[id]);
    }

    /// Gives node 2 the only replica of `t-0`, replaces its disks, and restarts the partition empty.
    fn elect_without_only_replica(&mut self) {
        self.lead_with("2");
        self.stop(2);
        self.copy("2", "unmounted");
        self.replace_disk(2, "");
        self.await_output("partition elect t --unclean --yes", "all records are LOST");
    }

    fn restore_only_replica(&mut self) {
        self.stop(2);
        self.copy("unmounted", "2");
        self.start(&[2]);
    }

    /// Waits until health names a folder, and the node's folders for `t-0` have this record.
    fn await_set_aside(&self, id: usize, record: &str) {
        self.await_output("cluster health", "ottla log export");
        self.poll(record, || {
            let entries = ["a", "b"]
                .into_iter()
                .flat_map(|dir| fs::read_dir(self.path(format!("{id}/{dir}"))).unwrap());
            let paths = entries.map(|entry| entry.unwrap().path().display().to_string());
            let folders = paths.filter(|path| path.contains("/t-0.") && path.ends_with("-stray"));
            let text: String =
                folders.map(|path| self.run(&format!("log export {path}"), "").1).collect();
            (text.contains(&format!("/{record}")), text)
        });
    }
}

#[test]
fn a_move_of_an_only_replica_continues_when_its_disk_returns() {
    let mut cluster = Cluster::new();
    cluster.move_to_second_disk("2");
    cluster.unmount_second_disk(2);
    cluster.start_without_second_disk(2);
    let health = cluster.await_unhealthy("broker 2 has lost its copy");
    assert!(!health.contains("partition move"), "{health}");
    cluster.await_success("partition move t:0 --to 2,0,1");
    cluster.poll("an empty log", || (cluster.path("2/a/t-0").exists(), String::new()));
    cluster.remount_second_disk(2);
    cluster.produce_to_all("second");
    assert_eq!(cluster.records(), "first second ");
}

#[test]
fn the_old_copy_of_a_rebuilt_replica_is_set_aside() {
    let mut cluster = Cluster::new();
    cluster.move_to_second_disk("0,1,2");
    cluster.unmount_second_disk(2);
    cluster.start_without_second_disk(2);
    cluster.produce_to_all("second");
    cluster.remount_second_disk(2);
    cluster.await_set_aside(2, "first");
    cluster.lead_with("2,0,1");
    assert_eq!(cluster.records(), "first second ");
}

#[test]
fn a_disk_that_returns_after_an_election_without_it_starts_no_second_group() {
    let mut cluster = Cluster::new();
    cluster.elect_without_only_replica();
    cluster.lead_with("0,1,2");
    cluster.produce_to_all("second");
    cluster.restore_only_replica();
    cluster.await_set_aside(2, "first");
    cluster.lead_with("2,0,1");
    assert_eq!(cluster.records(), "second ");
}

#[test]
fn records_that_an_election_lost_survive_the_removal_of_their_replica() {
    let mut cluster = Cluster::new();
    cluster.elect_without_only_replica();
    cluster.lead_with("0");
    cluster.restore_only_replica();
    cluster.await_set_aside(2, "first");
}

#[test]
fn a_replica_that_moved_away_while_its_disk_was_absent_is_deleted() {
    let mut cluster = Cluster::new();
    cluster.move_to_second_disk("0,1,2");
    cluster.unmount_second_disk(2);
    cluster.start_without_second_disk(2);
    cluster.lead_with("0,1");
    cluster.remount_second_disk(2);
    cluster.poll("the removal", || (!cluster.path("2/b/t-0").exists(), String::new()));
    assert_eq!(cluster.records(), "first ");
}

#[test]
fn records_that_a_restored_majority_lacks_survive_the_removal_of_their_replica() {
    let mut cluster = Cluster::new();
    cluster.restore_majority_without_node_0();
    cluster.await_success("partition move t:0 --to 1,2 --wait");
    // The partition has no leader at first, and the wait outlasts a crash and a clean restart.
    cluster.kill(&[2]);
    cluster.start(&[0]);
    cluster.await_text("0.log", "keeping an unassigned replica");
    cluster.kill(&[0]);
    cluster.start(&[0]);
    cluster.stop(0);
    cluster.start(&[0, 2]);
    cluster.await_unhealthy("that were committed");
    cluster.await_set_aside(0, "only");
}

#[test]
fn an_only_replica_that_an_old_copy_lacks_stays_offline() {
    let mut cluster = Cluster::new();
    cluster.await_success("topic create moved --assignment 0");
    cluster.stop(2);
    cluster.copy("2", "old");
    cluster.start(&[2]);
    cluster.await_success("partition move moved --to 2 --wait");
    cluster.stop(2);
    cluster.copy("old", "2");
    cluster.start(&[2]);
    cluster.await_unhealthy("broker 2 has lost its copy");
    cluster.await_output("partition elect moved --unclean --yes", "all records are LOST");
    cluster.await_success("cluster health");
}
