//! Tests that damaged replicas of a compacted topic are rebuilt although each was compacted differently.

use super::repairs::flip_text;
use super::*;

const REBUILT: &str = "rebuilt a damaged replica";

impl Cluster {
    /// A stopped cluster without cleaners. Node 0 has all records of `s`, node 1 has compacted the first
    /// segment once, and node 2 twice. So each has another version of the first three batches.
    fn compacted_differently() -> Self {
        let mut cluster = Self::stopped();
        cluster.disable_cleaner(0);
        cluster.start(&ALL);
        cluster.await_success("config set --broker default log.cleaner.backoff.ms=100");
        cluster.await_success(
            "topic create s:1:3 -c cleanup.policy=compact -c segment.bytes=1048576 \
             -c min.insync.replicas=3 -c min.cleanable.dirty.ratio=0",
        );
        cluster.await_success("cluster health");
        for key in ["a", "b", "c"] {
            let lines =
                format!("{key}=value-{key}\nx=stale-x\ny=stale-y-{key}\n{key}{key}=stale-z\n");
            assert!(cluster.run("produce s -k = --compression none", &lines).0);
        }
        ["x", "y", "p"].into_iter().for_each(|key| cluster.produce_segment(key));
        cluster.await_compaction(1, "stale-y");
        cluster.stop(1);
        cluster.disable_cleaner(1);
        cluster.start(&[1]);
        cluster.await_success("cluster health");
        assert!(cluster.run("produce s -k =", "aa=new\nbb=new\ncc=new\n").0);
        cluster.produce_segment("q");
        cluster.await_compaction(2, "stale-z");
        cluster.await_success("topic set s min.insync.replicas=1");
        ALL.into_iter().for_each(|id| cluster.stop(id));
        cluster.disable_cleaner(2);
        cluster
    }

    fn disable_cleaner(&self, id: usize) {
        let file = File::options().append(true).open(self.path(format!("{id}.properties")));
        write!(file.unwrap(), "\nlog.cleaner.enable=false").unwrap();
    }

    fn await_compaction(&self, id: usize, value: &str) {
        self.poll("compaction", || {
            let read = fs::read(self.segment(id, 0));
            let is_gone = read.is_ok_and(|bytes| !String::from_utf8_lossy(&bytes).contains(value));
            (is_gone, format!("node {id} has {value}"))
        });
    }

    /// Checks the live keys on each replica's disk, and that none was truncated.
    fn assert_rebuilt(&mut self, damaged: &[usize]) {
        self.await_success("cluster scrub");
        self.produce_segment("r");
        self.kill(&ALL);
        self.start(&ALL);
        self.await_success("cluster health");
        let logs =
            ALL.map(|id| fs::read_to_string(self.path(format!("{id}.log"))).unwrap()).concat();
        assert!(logs.contains(REBUILT) && !logs.contains("truncating a damaged log"), "{logs}");
        for id in damaged {
            self.await_success(&format!(
                "partition move s:0 --to {id},{},{} --wait",
                (id + 1) % 3,
                (id + 2) % 3
            ));
            self.poll("the election", || {
                self.run("partition elect s", "");
                let text = self.await_success("partition list s --format tsv");
                (text.starts_with(&format!("s\t0\t{id}\t")), text)
            });
            let text = self.await_success(r"consume s -e -f %k=%o\n");
            let latest: std::collections::BTreeMap<_, _> =
                text.lines().filter_map(|line| line.split_once('=')).collect();
            let latest: Vec<_> =
                latest.iter().map(|(key, offset)| format!("{key}{offset}")).collect();
            assert_eq!(
                latest.join(" "),
                "a0 aa15 b4 bb16 c8 cc17 p14 q18 r19 x12 y13",
                "node {id}"
            );
        }
    }
}

#[test]
fn replicas_that_are_all_damaged_and_compacted_differently_rebuild_each_other() {
    let mut cluster = Cluster::compacted_differently();
    for (id, key) in ALL.into_iter().zip(["a", "b", "c"]) {
        flip_text(&cluster.segment(id, 0), &format!("value-{key}"));
    }
    cluster.start(&ALL);
    cluster.assert_rebuilt(&ALL);
}

#[test]
fn a_rebuild_that_runs_out_of_sources_leaves_the_old_records() {
    let mut cluster = Cluster::compacted_differently();
    // Node 1 can supply the first damaged batch, and only node 2 the second.
    for (id, value) in [(0, "value-a"), (0, "value-c"), (1, "value-c")] {
        flip_text(&cluster.segment(id, 0), value);
    }
    let before = fs::read(cluster.segment(0, 0)).unwrap();
    cluster.start(&[0, 1]);
    cluster.poll("a failed rebuild", || {
        cluster.run("cluster scrub --timeout 3s", "");
        let text = fs::read_to_string(cluster.path("0.log")).unwrap();
        (text.contains("no reachable replica is intact at offset 8"), text)
    });
    cluster.kill(&[1, 0]);
    assert!(fs::read(cluster.segment(0, 0)).unwrap() == before);
    cluster.start(&ALL);
    cluster.assert_rebuilt(&[0, 1]);
}

#[test]
fn replicas_whose_groups_cannot_start_are_rebuilt_without_a_leader() {
    let mut cluster = Cluster::compacted_differently();
    fs::remove_file(cluster.segment(1, 0)).unwrap();
    File::options().write(true).open(cluster.segment(2, 0)).unwrap().set_len(100).unwrap();
    cluster.start(&ALL);
    cluster.assert_rebuilt(&[1, 2]);
}

#[test]
fn one_intact_replica_leads_when_the_others_have_damage_at_both_ends() {
    let mut cluster = Cluster::compacted_differently();
    for base in [0, 18] {
        fs::remove_file(cluster.segment(1, base)).unwrap();
    }
    // Node 2's log ends in the middle of a batch that no other replica has in this form.
    (1..=18).for_each(|base| drop(fs::remove_file(cluster.segment(2, base))));
    File::options().write(true).open(cluster.segment(2, 0)).unwrap().set_len(100).unwrap();
    cluster.start(&ALL);
    cluster.await_success("cluster health");
    for id in ALL {
        cluster.stop(id);
        let text = cluster.await_success(&format!("log export {}", cluster.folder(id).display()));
        assert!(text.contains("value-a"), "node {id}");
    }
}

#[test]
fn a_replica_that_had_to_empty_its_log_still_supplies_the_last_copy() {
    let mut cluster = Cluster::compacted_differently();
    [0, 1].into_iter().for_each(|id| flip_text(&cluster.segment(id, 0), "value-b"));
    // Node 2's log then ends before its purge point.
    (14..=18).for_each(|base| drop(fs::remove_file(cluster.segment(2, base))));
    // Node 0 has purged nothing, so it sends node 2 the first batch before it meets the damage.
    cluster.start(&[0, 1]);
    cluster.poll("node 0 to lead", || {
        cluster.run("partition move s:0 --to 0,1,2", "");
        cluster.run("partition elect s", "");
        let (_, text) = cluster.run("partition list s --format tsv", "");
        (text.starts_with("s\t0\t0\t"), text)
    });
    cluster.start(&[2]);
    cluster.await_text("2.log", "keeping the truncated records");
    cluster.await_success("cluster scrub");
    cluster.await_text("2.log", "deleted truncated records");
    cluster.await_output(r"consume s -e -f %k=%o\n", "\nb=4\n");
}

#[test]
fn a_single_broker_is_rebuilt_from_a_backup_that_was_compacted_differently() {
    let mut cluster = Cluster::single(true);
    cluster.stop(0);
    cluster.configure_store();
    cluster.start(&[0]);
    cluster.await_success(
        "config set --broker default log.cleaner.backoff.ms=100 ottla.backup.compacted=true",
    );
    cluster.await_success(
        "topic create s:1 -c cleanup.policy=compact -c segment.bytes=1048576 \
         -c min.cleanable.dirty.ratio=0",
    );
    // The backup gets the whole first batch, and the log then compacts it.
    cluster.await_success("topic set s min.compaction.lag.ms=3600000");
    let lines = "x=stale-x\na=value-a\ny=stale-y\n";
    assert!(cluster.run("produce s -k = --compression none", lines).0);
    ["x", "y", "p"].into_iter().for_each(|key| cluster.produce_segment(key));
    // This creates `__consumer_offsets`, and loads only one of its partitions.
    cluster.await_success("consume s -e -f %k --group g");
    cluster.await_success("cluster backup --timeout 5s");
    cluster.await_success("topic set s min.compaction.lag.ms=0");
    cluster.await_compaction(0, "stale-y");
    cluster.stop(0);
    cluster.disable_cleaner(0);
    flip_text(&cluster.segment(0, 0), "value-a");
    cluster.start(&[0]);
    // The consumer retries until the rebuild is done.
    assert_eq!(cluster.run("consume s -e -f %k", ""), (true, "xayxyp".to_owned()));
    cluster.await_text("0.log", REBUILT);

    cluster.stop(0);
    fs::remove_dir_all(cluster.folder(0)).unwrap();
    cluster.start(&[0]);
    cluster.await_output("consume s -e -f %k", "ayxyp");
    cluster.produce_segment("q");
}
