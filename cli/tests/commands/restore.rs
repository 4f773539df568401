//! Tests of restoring a cluster from the object store after all brokers and their disks are lost.

mod compacted;
mod erasure;
mod old_disks;
mod on_demand;
mod schemas;
mod store_safety;

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use ottla_harness::Builder;
use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

const RECORDS: usize = 240;

/// Brokers that upload segments without delay and have an authorizer.
fn brokers(store: &Path) -> Builder {
    TestCluster::builder()
        .disk()
        .config("remote.log.storage.system.enable", "true")
        .config("ottla.remote.store", &format!("file://{}", store.display()))
        .config("remote.log.manager.task.interval.ms", "50")
        .config("log.initial.task.delay.ms", "50")
        .config("log.retention.check.interval.ms", "100")
        .config("group.initial.rebalance.delay.ms", "0")
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:ANONYMOUS")
}

fn run(bootstrap: &str, args: &str, input: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(args.split(' ')).env_clear().env("OTTLA_BOOTSTRAP_SERVERS", bootstrap);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it runs");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    child.wait_with_output().expect("it ends")
}

fn ok(bootstrap: &str, args: &str) -> String {
    expect_success(args, &run(bootstrap, args, ""))
}

/// Runs a command that must succeed, and returns its stderr.
fn stderr_of(bootstrap: &str, args: &str) -> String {
    let output = run(bootstrap, args, "");
    expect_success(args, &output);
    String::from_utf8(output.stderr).expect("text")
}

fn expect_success(args: &str, output: &Output) -> String {
    let (stdout, stderr) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{args}: {stdout}{stderr}");
    stdout.into_owned()
}

fn expect_failure(bootstrap: &str, args: &str) -> String {
    let output = run(bootstrap, args, "");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stdout));
    stderr
}

/// Lists the files of a directory recursively.
fn files(dir: &Path) -> Vec<PathBuf> {
    let (mut dirs, mut found) = (vec![dir.to_owned()], Vec::new());
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() { dirs.push(path) } else { found.push(path) }
        }
    }
    found
}

/// Waits until all closed segments are uploaded, and only each replica's active segment is left on disk.
fn await_uploads(data: &Path) {
    await_uploads_of(data, 3);
}

fn await_uploads_of(data: &Path, replicas: usize) {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let logs =
            files(data).into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "log"));
        let in_topic = |path: &PathBuf| path.parent().is_some_and(|dir| dir.ends_with("orders-0"));
        let left = logs.filter(in_topic).count();
        if left == replicas {
            return;
        }
        assert!(Instant::now() < deadline, "{left} segments are still on the disk");
        // Paces a poll of the directory.
        thread::sleep(Duration::from_millis(20));
    }
}

/// Makes every object in the store an hour old, so that its writer appears to be permanently down.
fn backdate(store: &Path) {
    let then = SystemTime::now() - Duration::from_secs(3_600);
    for path in files(store) {
        File::open(path).unwrap().set_modified(then).unwrap();
    }
}

fn copy(from: &Path, to: &Path) {
    for path in files(from) {
        let new = to.join(path.strip_prefix(from).unwrap());
        fs::create_dir_all(new.parent().unwrap()).unwrap();
        fs::copy(path, new).unwrap();
    }
}

fn values(cluster: &TestCluster) -> Vec<String> {
    let records = cluster.records("orders").unwrap();
    records.into_iter().map(|record| String::from_utf8(record.value.unwrap()).unwrap()).collect()
}

pub(crate) fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        // Paces a poll.
        thread::sleep(Duration::from_millis(20));
    }
}

/// Waits until the leader of `orders` has loaded it and knows its high watermark. `values` does not retry.
fn await_leader(bootstrap: &str) {
    wait_until("a leader", || run(bootstrap, "topic offsets orders", "").status.success());
}

fn expected(count: usize) -> Vec<String> {
    (0..count).map(|record| format!("{record:0>100}")).collect()
}

/// Runs a cluster of three with every kind of state that a restore recovers, then leaves only its object
/// store.
fn create_lost_cluster(store: &Path) {
    let cluster = brokers(store)
        .brokers(3)
        .topic_with("orders", |topic| {
            topic
                .replicas(3)
                .config("remote.storage.enable", "true")
                .config("internal.segment.bytes", "3000")
                .config("local.retention.bytes", "1")
                .config("retention.ms", "-1")
                .config("file.delete.delay.ms", "0")
                .config("max.message.bytes", "123456")
        })
        .topic("plain", 2)
        .start_blocking()
        .unwrap();
    let bootstrap = cluster.bootstrap();
    for ten in expected(RECORDS).chunks(10) {
        let records: Vec<(&[u8], &[u8])> =
            ten.iter().map(|value| (&b"k"[..], value.as_bytes())).collect();
        cluster.produce("orders", 0, &records).unwrap();
    }
    expect_success("user set ann", &run(bootstrap, "user set ann", "geheim\n"));
    ok(bootstrap, "acl grant ann --consume orders --group slow");
    ok(bootstrap, "quota set --user ann produce=1000000");
    assert_eq!(
        ok(bootstrap, "consume orders -o start -n 25 --group slow -f %v\\n").lines().count(),
        25
    );
    ok(bootstrap, &format!("consume orders -o start -n {RECORDS} --group fast -f %v\\n"));
    await_uploads(cluster.data_dir().unwrap());
    cluster.stop();
    backdate(store);
}

#[test]
fn a_lost_cluster_is_restored_and_its_groups_resume() {
    let (store, kafka) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    create_lost_cluster(store.path());
    copy(store.path(), kafka.path());
    let mut cluster = brokers(store.path()).brokers(3).start_blocking().unwrap();
    let bootstrap = cluster.bootstrap().to_owned();

    let plan = ok(&bootstrap, "cluster restore --dry-run");
    assert!(plan.contains("orders") && plan.contains("plain"), "{plan}");
    assert_eq!(ok(&bootstrap, "topic list --format tsv"), "", "nothing is there yet");
    let restored = stderr_of(&bootstrap, "cluster restore --yes");
    assert!(restored.contains("2 groups, 1 user"), "{restored}");
    assert!(restored.contains("not in the backup: per-broker configs"), "{restored}");

    await_leader(&bootstrap);
    let recovered = values(&cluster);
    assert!((RECORDS - 60..RECORDS).contains(&recovered.len()), "{} records", recovered.len());
    assert_eq!(recovered, expected(recovered.len()));
    let next = ok(&bootstrap, "consume orders -n 1 --group slow -f %v\\n");
    assert_eq!(next.trim_end(), expected(26)[25], "the group resumes at its committed offset");
    cluster.produce("orders", 0, &[(b"k", b"new")]).unwrap();
    assert_eq!(
        ok(&bootstrap, "consume orders -n 1 --group fast -f %v\\n"),
        "new\n",
        "the offset is lowered to the restored log end"
    );
    let last = cluster.records("orders").unwrap().pop().unwrap();
    assert_eq!(last.offset, 1_000_000_000 + RECORDS as i64, "no lost record had this offset");

    assert!(ok(&bootstrap, "user list").contains("ann"));
    assert!(ok(&bootstrap, "acl list").contains("orders"));
    assert!(ok(&bootstrap, "quota list").contains("ann"));
    assert!(ok(&bootstrap, "config list --topic orders").contains("123456"));
    let again = expect_failure(&bootstrap, "cluster restore --yes");
    assert!(again.contains("[NOT_RESTORED]"), "{again}");

    // The restored cluster works normally: it uploads, restarts, and its replicas know the remote segments.
    for _ in 0..10 {
        cluster.produce("orders", 0, &[(b"k", &[b'x'; 1_000])]).unwrap();
    }
    cluster.restart().unwrap();
    await_leader(&bootstrap);
    let after = values(&cluster);
    assert_eq!((after.len(), &after[..recovered.len()]), (recovered.len() + 11, &*recovered));
    drop(cluster);

    restore_kafka_bucket(kafka.path(), &recovered);
}

/// Without the `ottla/` prefix, the store looks like one written by Kafka with Aiven's plugin.
fn restore_kafka_bucket(store: &Path, recovered: &[String]) {
    fs::remove_dir_all(store.join("ottla")).unwrap();
    let cluster = brokers(store).start_blocking().unwrap();
    let bootstrap = cluster.bootstrap();
    let busy = expect_failure(bootstrap, "cluster restore --yes");
    assert!(busy.contains("a Kafka cluster is still writing to it"), "{busy}");
    backdate(store);
    let restored = stderr_of(bootstrap, "cluster restore --yes");
    assert!(restored.contains("a Kafka bucket contains only records"), "{restored}");
    assert_eq!(values(&cluster), recovered);
    cluster.produce("orders", 0, &[(b"k", b"new")]).unwrap();
    assert_eq!(values(&cluster).len(), recovered.len() + 1);
}
