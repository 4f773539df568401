//! Tests the transactions that are open on a replica when the partition continues from it.

use super::*;
use crate::process::Process;

const COMMITTED: &str = "consume s -e --isolation read-committed -f %v";

impl Cluster {
    /// Starts a producer whose transaction has one record in `s` and lasts until its input ends.
    fn begin_transaction(&self, id: &str) -> Process {
        let line = format!("produce s --transactional-id {id} -X transaction.timeout.ms=600000");
        let mut command = self.command(&line);
        command.env("OTTLA_BOOTSTRAP_SERVERS", &self.addresses[0]).stderr(Stdio::null());
        let mut producer = Process(command.spawn().unwrap());
        writeln!(producer.0.stdin.as_mut().unwrap(), "{id}").unwrap();
        self.await_output("consume s -e --isolation read-uncommitted -f %v", id);
        producer
    }

    /// The contents of all segments of a node's replica.
    fn batches_of(&self, id: usize) -> Vec<u8> {
        let files = fs::read_dir(self.folder(id)).into_iter().flatten().flatten();
        let mut paths: Vec<_> = files.map(|file| file.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        paths.sort();
        paths.iter().flat_map(|path| fs::read(path).unwrap_or_default()).collect()
    }
}

#[test]
fn an_election_aborts_the_transactions_of_a_stale_replica_here_and_at_their_coordinator() {
    let mut cluster = Cluster::stopped();
    cluster.start(&ALL);
    cluster.await_success("topic create s:1:3 -c min.insync.replicas=1");
    cluster.await_success("cluster health");
    let _aborted = cluster.begin_transaction("aborted");
    let mut running = cluster.begin_transaction("running");
    cluster.poll("both records on node 2", || {
        (cluster.batches_of(2).windows(7).any(|bytes| bytes == b"running"), String::new())
    });
    cluster.stop(2);
    cluster.await_success("txn abort aborted --yes");
    cluster.poll("the abort marker", || {
        let (is_done, text) = cluster.run("txn producers s --open --format tsv", "");
        (is_done && text.lines().count() == 1, text)
    });

    // The only replicas with the abort marker are lost. The metadata and the coordinators stay.
    for id in [0, 1] {
        cluster.stop(id);
    }
    for id in [0, 1] {
        fs::remove_dir_all(cluster.folder(id)).unwrap();
    }
    cluster.start(&ALL);
    for option in ["--dry-run", "--yes"] {
        cluster.poll("the election", || {
            let (_, text) = cluster.run(&format!("partition elect s --unclean {option}"), "");
            let named = text.split_once("ABORTS").map_or("", |(_, named)| named);
            (named.contains("from offset 0") && named.contains("from offset 1"), text)
        });
    }
    cluster.await_output("txn list running", "CompleteAbort");
    drop(running.0.stdin.take());
    assert!(!running.0.wait().unwrap().success(), "the commit must fail");

    let (is_done, text) = cluster.run("produce s --transactional-id aborted", "next");
    assert!(is_done, "{text}");
    cluster.await_output(COMMITTED, "next");
    assert_eq!(cluster.await_success(COMMITTED), "next");
    cluster.await_success("cluster health");
    cluster.poll("identical replicas", || {
        let [a, b, c] = ALL.map(|id| cluster.batches_of(id));
        (a == c && b == c, format!("{} {} {} bytes", a.len(), b.len(), c.len()))
    });
}

#[test]
fn a_backup_is_incomplete_until_an_acknowledged_commit_has_its_markers() {
    let mut cluster = Cluster::stopped();
    cluster.configure_store();
    cluster.start(&ALL);
    cluster.await_success("topic create s --assignment 2");
    let mut producer = cluster.begin_transaction("late");
    cluster.await_success("cluster health");
    cluster.stop(2);
    drop(producer.0.stdin.take());
    assert!(producer.0.wait().unwrap().success());
    cluster.await_output("cluster backup --timeout 1s", "a commit has not reached");
    cluster.start(&[2]);
    cluster.await_success("cluster backup");
    assert_eq!(cluster.await_success(COMMITTED), "late");
}

#[test]
fn an_accepted_loss_aborts_the_running_transaction_that_wrote_to_it_and_no_later_one() {
    let cluster = Cluster::single(true);
    cluster.await_success("topic create s:1");
    let producers = ["damaged", "later"].map(|id| cluster.begin_transaction(id));
    repairs::flip_text(&cluster.segment(0, 0), "damaged");
    assert!(!cluster.run("cluster scrub", "").0);
    let plan = cluster.await_success("partition accept-loss s --dry-run");
    cluster.await_success("partition accept-loss s --yes");
    let commits = producers.map(|mut producer| producer.0.wait().unwrap().success());
    assert_eq!(commits, [false, true]);
    assert!(plan.contains("transaction of damaged") && !plan.contains("of later"), "{plan}");
    cluster.await_output(COMMITTED, "later");
}

/// A tiered topic with segments at 0, 1 and 3. The record at offset 2 is aborted by a marker in the last one.
fn with_aborted_upload() -> Cluster {
    let mut cluster = Cluster::stopped();
    cluster.configure_store();
    for id in ALL {
        let file = File::options().append(true).open(cluster.path(format!("{id}.properties")));
        let keys = "log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=200";
        write!(file.unwrap(), "\n{keys}").unwrap();
    }
    cluster.start(&ALL);
    cluster.await_success(
        "topic create s:1:3 -c min.insync.replicas=3 -c segment.bytes=1048576 \
         -c remote.storage.enable=true",
    );
    cluster.await_success("cluster health");
    cluster.produce_segment("a");
    cluster.produce_segment("b");
    let _aborted = cluster.begin_transaction("aborted");
    cluster.produce_segment("c");
    cluster.await_success("txn abort aborted --yes");
    cluster.await_output("topic describe s --format json", "\"copied\": 3");
    cluster
}

fn offsets(cluster: &Cluster, isolation: &str) -> String {
    cluster.await_success(&format!("consume s -e --isolation {isolation} -f %o,"))
}

#[test]
fn a_transaction_stays_aborted_after_all_replicas_have_lost_records_that_they_uploaded() {
    let mut cluster = with_aborted_upload();
    ALL.into_iter().for_each(|id| cluster.stop(id));
    for id in ALL {
        for base in [1, 3] {
            fs::remove_file(cluster.segment(id, base)).unwrap();
        }
    }
    cluster.start(&ALL);
    cluster.await_output("partition elect s --unclean --dry-run", "the records before offset 3");
    cluster.await_success("partition elect s --unclean --yes");
    cluster.await_success("cluster health");
    assert_eq!(offsets(&cluster, "read-uncommitted"), "0,1,2,");
    assert_eq!(offsets(&cluster, "read-committed"), "0,1,");
}

#[test]
fn an_uploaded_transaction_stays_aborted_without_the_producer_snapshots() {
    let mut cluster = with_aborted_upload();
    cluster.await_success("topic set s local.retention.bytes=1");
    for id in ALL {
        cluster.poll("local retention", || (!cluster.segment(id, 1).exists(), String::new()));
    }
    cluster.kill(&ALL);
    for file in ALL.iter().flat_map(|id| fs::read_dir(cluster.folder(*id)).unwrap().flatten()) {
        if file.path().extension().is_some_and(|extension| extension == "snapshot") {
            fs::remove_file(file.path()).unwrap();
        }
    }
    cluster.start(&ALL);
    cluster.await_success("cluster health");
    assert_eq!(offsets(&cluster, "read-uncommitted"), "0,1,2,3,");
    assert_eq!(offsets(&cluster, "read-committed"), "0,1,3,");
}
