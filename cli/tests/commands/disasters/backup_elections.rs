//! Tests that an unclean election recovers the records of a compacted topic from its backup.

use super::*;

const ELECT: &str = "partition elect s --unclean";

impl Cluster {
    /// The backup has `a` to `d`, of which `a` is deleted. All replicas have lost their segments from `from` on.
    fn behind_its_backup(from: u64) -> Self {
        let mut cluster = Self::stopped();
        cluster.configure_store();
        cluster.start(&ALL);
        cluster.await_success("config set --broker default ottla.backup.compacted=true");
        cluster.await_success(
            "topic create s:1:3 -c cleanup.policy=compact,delete -c segment.bytes=1048576 \
             -c min.insync.replicas=3 -c min.compaction.lag.ms=3600000",
        );
        cluster.await_success("cluster health");
        ["a", "b", "c", "d"].into_iter().for_each(|key| cluster.produce_segment(key));
        cluster.await_success("topic trim s --before 1 --yes");
        cluster.await_success("cluster backup");
        ALL.into_iter().for_each(|id| cluster.stop(id));
        for id in ALL {
            (from..4).for_each(|base| drop(fs::remove_file(cluster.segment(id, base))));
        }
        cluster.start(&ALL);
        cluster.await_output(&format!("{ELECT} --dry-run"), "before offset 4, from the backup");
        cluster
    }

    /// Damages the backup's objects whose names start with `prefix`, or undoes that.
    fn invert_backup(&self, prefix: &str) {
        let topics = fs::read_dir(self.path("store/ottla")).unwrap();
        let folders =
            topics.filter_map(|one| fs::read_dir(one.ok()?.path().join("compacted/0")).ok());
        for file in folders.flatten().map(Result::unwrap) {
            if file.file_name().to_str().unwrap().starts_with(prefix) {
                let bytes: Vec<u8> =
                    fs::read(file.path()).unwrap().iter().map(|byte| !byte).collect();
                fs::write(file.path(), bytes).unwrap();
            }
        }
    }
}

#[test]
fn an_election_waits_for_the_backup_even_across_a_restart() {
    let mut cluster = Cluster::behind_its_backup(0);
    cluster.invert_backup("part-");
    cluster.poll("the election", || {
        let (_, text) = cluster.run(&format!("{ELECT} --yes --timeout 2s"), "");
        (text.contains("is already elected"), text)
    });
    cluster.await_output("cluster health", "wait until the elected broker has downloaded");
    cluster.await_output("cluster health", "cannot be read");
    cluster.kill(&ALL);
    cluster.invert_backup("part-");
    cluster.start(&ALL);
    cluster.await_success("cluster health");
    cluster.produce_segment("e");
    assert_eq!(cluster.await_success("consume s -e -f %k%o"), "b1c2d3e4");
}

#[test]
fn an_election_without_a_readable_backup_is_refused_until_that_is_switched_off() {
    const RECOVER: &str = "cluster recover -c 0.properties --dry-run --format tsv";
    let mut cluster = Cluster::behind_its_backup(3);
    cluster.stop(0);
    cluster.await_output(RECOVER, "records from offset 4 on (from the backup)");
    cluster.invert_backup("index-");
    cluster.await_output(RECOVER, "its backup may have more, but cannot be read");
    cluster.start(&[0]);
    cluster.await_output(&format!("{ELECT} --dry-run"), "the backup may have later records");
    let (is_done, text) = cluster.run(&format!("{ELECT} --yes"), "");
    assert!(!is_done && text.contains("the backup may have later records"), "{text}");
    cluster.await_success("config set --broker default ottla.backup.compacted=false");
    cluster.await_output(&format!("{ELECT} --yes"), "from offset 3 on are LOST");
    assert_eq!(cluster.await_success("consume s -e -f %k%o"), "b1c2");
}
