//! Tests replicas whose segment files were deleted by hand, and the repairs in `docs/disaster-recovery.md`.

use super::*;

const ERROR: &str = "segment files of s-0 are missing";

impl Cluster {
    /// Adds topic `s` with four segments of one record each, and the keys `a`, `b`, `b` and `c`.
    pub(super) fn with_segments(policy: &str) -> Self {
        let cluster = Self::new();
        cluster.await_success("config set --broker default log.cleaner.backoff.ms=100");
        cluster.await_success(&format!(
            "topic create s:1:3 -c cleanup.policy={policy} -c segment.bytes=1048576 \
             -c min.insync.replicas=3 -c min.cleanable.dirty.ratio=0"
        ));
        cluster.await_success("cluster health");
        for key in ["a", "b", "b", "c"] {
            cluster.produce_segment(key);
        }
        cluster.await_success("topic set s min.insync.replicas=1");
        cluster
    }

    pub(super) fn produce_segment(&self, key: &str) {
        let record = format!("{key}={}", "x".repeat(600_000));
        let (is_done, text) = self.run("produce s -k = --compression none", &record);
        assert!(is_done, "{text}");
    }

    pub(super) fn folder(&self, id: usize) -> PathBuf {
        let folders = ["a", "b"].map(|dir| self.path(format!("{id}/{dir}/s-0")));
        folders.into_iter().find(|folder| folder.exists()).unwrap()
    }

    pub(super) fn segment(&self, id: usize, base: u64) -> PathBuf {
        self.folder(id).join(format!("{base:020}.log"))
    }

    pub(super) fn stop(&mut self, id: usize) {
        let mut child = self.nodes[id].take().unwrap();
        // `wait` would close stdin, and the node would exit without a clean shutdown.
        let _stdin = child.stdin.take();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        child.wait().unwrap();
    }

    pub(super) fn keys(&self) -> String {
        self.await_success("consume s -e -f %k")
    }
}

#[test]
fn a_compacted_replica_without_its_first_segment_is_rebuilt() {
    let mut cluster = Cluster::with_segments("compact");
    cluster.poll("compaction on node 2", || {
        let size = cluster.segment(2, 1).metadata().map_or(0, |file| file.len());
        (size < 1000, format!("the superseded segment has {size} bytes"))
    });
    cluster.stop(2);
    fs::remove_file(cluster.segment(2, 0)).unwrap();
    // A cleanup by file age deletes the marker too.
    fs::remove_file(cluster.folder(2).join("segments-from-0")).unwrap();
    // Without its seal, nothing tells whether another replica's segment is the same.
    fs::remove_file(cluster.folder(2).join("segment-seals")).unwrap();
    cluster.start(&[2]);
    cluster.await_text("2.log", "rebuilt a damaged replica");
    cluster.await_success("cluster health");
    cluster.await_success("partition move s:0 --to 2 --wait");
    let keys = cluster.keys();
    assert!(keys == "abc" || keys == "abbc", "{keys}");
}

#[test]
fn a_replica_is_rebuilt_without_a_missing_segment_that_the_others_have_deleted() {
    let mut cluster = Cluster::with_segments("delete");
    cluster.stop(2);
    for id in [0, 1] {
        cluster.stop(id);
        let file = File::options().append(true).open(cluster.path(format!("{id}.properties")));
        write!(file.unwrap(), "\nlog.initial.task.delay.ms=0\nlog.retention.check.interval.ms=100")
            .unwrap();
    }
    cluster.start(&[0, 1]);
    fs::remove_file(cluster.segment(2, 1)).unwrap();
    cluster.await_success("topic set s retention.bytes=1000000");
    cluster.poll("retention", || {
        ([0, 1].iter().all(|id| !cluster.segment(*id, 1).exists()), cluster.keys())
    });
    cluster.start(&[2]);
    cluster.await_text("2.log", "rebuilt a damaged replica");
    cluster.await_success("cluster health");
    cluster.await_success("partition move s:0 --to 2 --wait");
    assert_eq!(cluster.keys(), "bc");
}

#[test]
fn a_partition_that_lost_a_segment_on_every_replica_continues_once_the_loss_is_accepted() {
    let mut cluster = Cluster::with_segments("delete");
    for id in ALL {
        cluster.stop(id);
        fs::remove_file(cluster.segment(id, 0)).unwrap();
    }
    cluster.start(&ALL);
    for id in ALL {
        cluster.await_text(&format!("{id}.log"), ERROR);
    }
    cluster.kill(&ALL);
    for id in ALL {
        let (is_good, text) =
            cluster.run(&format!("log verify {}", cluster.folder(id).display()), "");
        assert!(!is_good && text.contains("offsets from 0 up to 1 are in no segment"), "{text}");
        File::create(cluster.folder(id).join("accept-data-loss")).unwrap();
    }
    for (key, wanted) in [("d", "bbcd"), ("e", "bbcde")] {
        cluster.start(&ALL);
        cluster.await_success("cluster health");
        cluster.produce_segment(key);
        assert_eq!(cluster.keys(), wanted);
        cluster.kill(&ALL);
    }
    assert!(!cluster.folder(0).join("accept-data-loss").exists());
}

#[test]
fn a_single_replica_with_gaps_keeps_its_records_when_it_gets_more_replicas() {
    let mut cluster = Cluster::new();
    cluster.await_success("config set --broker default log.cleaner.backoff.ms=100");
    for policy in ["compact", "delete"] {
        cluster.await_success(&format!(
            "topic create s:1:1 -c cleanup.policy={policy} -c segment.bytes=1048576 \
             -c min.cleanable.dirty.ratio=0"
        ));
        cluster.produce_segment("a");
        // Compaction removes the first of these batches. It would keep an idempotent producer's last one.
        for _ in 0..2 {
            assert!(cluster.run("produce s -k = -X enable.idempotence=false", "b=old\n").0);
        }
        for key in ["b", "c"] {
            cluster.produce_segment(key);
        }
        let wanted = if policy == "compact" {
            cluster.await_output("consume s -e -f %k", "abc");
            cluster.await_success("topic set s cleanup.policy=delete");
            "abcd"
        } else {
            let listed = cluster.await_success("partition list s --format tsv");
            let id: usize = listed.split('\t').nth(2).unwrap().parse().unwrap();
            cluster.stop(id);
            fs::remove_file(cluster.segment(id, 3)).unwrap();
            File::create(cluster.folder(id).join("accept-data-loss")).unwrap();
            cluster.start(&[id]);
            "abbcd"
        };
        cluster.produce_segment("d");
        for replicas in ["0,1,2", "0", "1"] {
            cluster
                .await_success(&format!("partition move s --to {replicas} --wait --timeout 90s"));
            assert_eq!(cluster.keys(), wanted, "{policy} on {replicas}");
        }
        cluster.await_success("topic delete s --yes");
    }
}

#[test]
fn a_replica_without_its_seals_and_its_marker_is_not_taken_for_a_log_of_kafka() {
    let mut cluster = Cluster::with_segments("compact");
    cluster.produce_segment("d");
    cluster.poll("the last segment on node 2", || (cluster.segment(2, 4).exists(), String::new()));
    cluster.stop(2);
    fs::remove_file(cluster.segment(2, 2)).unwrap();
    for name in ["segment-seals", "segments-from-0"] {
        fs::remove_file(cluster.folder(2).join(name)).unwrap();
    }
    cluster.start(&[2]);
    cluster.await_success("cluster scrub");
    cluster.await_success("partition move s --to 2,0,1 --wait");
    cluster.await_success("cluster health");
    cluster.await_success("partition elect s");
    cluster.poll("the value of b on node 2", || {
        let export = format!("log export {}", cluster.folder(2).display());
        (cluster.run(&export, "").1.contains(r#""key":"b""#), String::new())
    });
    assert!(cluster.keys().ends_with("bcd"));
}
