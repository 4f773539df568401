//! All brokers are lost with their disks: what a new cluster has of them, from the object store.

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

/// Brokers that copy what they can at once, and ask who somebody is.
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

fn run(at: &str, words: &str, input: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(words.split(' ')).env_clear().env("OTTLA_BOOTSTRAP_SERVERS", at);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it runs");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    child.wait_with_output().expect("it ends")
}

fn ok(at: &str, words: &str) -> String {
    done(words, &run(at, words, ""))
}

/// What is said beside the table.
fn notes(at: &str, words: &str) -> String {
    let output = run(at, words, "");
    done(words, &output);
    String::from_utf8(output.stderr).expect("text")
}

fn done(words: &str, output: &Output) -> String {
    let (said, told) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{words}: {said}{told}");
    said.into_owned()
}

fn refused(at: &str, words: &str) -> String {
    let output = run(at, words, "");
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stdout));
    told
}

/// Every file below a folder.
fn files(folder: &Path) -> Vec<PathBuf> {
    let (mut folders, mut found) = (vec![folder.to_owned()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() { folders.push(path) } else { found.push(path) }
        }
    }
    found
}

/// Waits until the store has all but the segments that are written to, one of each replica.
fn settle(data: &Path) {
    let end = Instant::now() + Duration::from_secs(60);
    loop {
        let logs =
            files(data).into_iter().filter(|path| path.extension().is_some_and(|of| of == "log"));
        let of_topic = |path: &PathBuf| path.parent().is_some_and(|dir| dir.ends_with("orders-0"));
        let left = logs.filter(of_topic).count();
        if left == 3 {
            return;
        }
        assert!(Instant::now() < end, "{left} segments are still on the disk");
        // Paces a poll of the folder.
        thread::sleep(Duration::from_millis(20));
    }
}

/// Has everything in the store be an hour old: whoever wrote it is gone for good.
fn age(store: &Path) {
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
    records.into_iter().map(|of| String::from_utf8(of.value.unwrap()).unwrap()).collect()
}

fn expected(count: usize) -> Vec<String> {
    (0..count).map(|record| format!("{record:0>100}")).collect()
}

/// A cluster of three with everything that is to come back; its store is all that is left of it.
fn lost(store: &Path) {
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
    let at = cluster.bootstrap();
    for ten in expected(RECORDS).chunks(10) {
        let records: Vec<(&[u8], &[u8])> =
            ten.iter().map(|value| (&b"k"[..], value.as_bytes())).collect();
        cluster.produce("orders", 0, &records).unwrap();
    }
    done("user set ann", &run(at, "user set ann", "geheim\n"));
    ok(at, "acl grant ann --consume orders --group slow");
    ok(at, "quota set --user ann produce=1000000");
    assert_eq!(ok(at, "consume orders -o start -n 25 --group slow -f %v\\n").lines().count(), 25);
    ok(at, &format!("consume orders -o start -n {RECORDS} --group fast -f %v\\n"));
    settle(cluster.data_dir().unwrap());
    cluster.stop();
    age(store);
}

#[test]
fn a_lost_cluster_comes_back_and_its_groups_go_on() {
    let (store, kafka) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    lost(store.path());
    copy(store.path(), kafka.path());
    let mut cluster = brokers(store.path()).brokers(3).start_blocking().unwrap();
    let at = cluster.bootstrap().to_owned();

    let plan = ok(&at, "cluster restore --dry-run");
    assert!(plan.contains("orders") && plan.contains("plain"), "{plan}");
    assert_eq!(ok(&at, "topic list --format tsv"), "", "nothing is there yet");
    let restored = notes(&at, "cluster restore --yes");
    assert!(restored.contains("2 groups, 1 user"), "{restored}");

    let there = values(&cluster);
    assert!((RECORDS - 60..RECORDS).contains(&there.len()), "{} records", there.len());
    assert_eq!(there, expected(there.len()));
    let next = ok(&at, "consume orders -n 1 --group slow -f %v\\n");
    assert_eq!(next.trim_end(), expected(26)[25], "it goes on behind what it had read");
    cluster.produce("orders", 0, &[(b"k", b"new")]).unwrap();
    assert_eq!(
        ok(&at, "consume orders -n 1 --group fast -f %v\\n"),
        "new\n",
        "cut to what is there"
    );
    let last = cluster.records("orders").unwrap().pop().unwrap();
    assert_eq!(last.offset, 1_000_000_000 + RECORDS as i64, "no lost record had this offset");

    assert!(ok(&at, "user list").contains("ann"));
    assert!(ok(&at, "acl list").contains("orders"));
    assert!(ok(&at, "quota list").contains("ann"));
    assert!(ok(&at, "config list --topic orders").contains("123456"));
    let again = refused(&at, "cluster restore --yes");
    assert!(again.contains("[NOT_RESTORED]"), "{again}");

    // It is a cluster as any other: it copies, restarts, and its replicas know what it has.
    for _ in 0..10 {
        cluster.produce("orders", 0, &[(b"k", &[b'x'; 1_000])]).unwrap();
    }
    cluster.restart().unwrap();
    let after = values(&cluster);
    assert_eq!((after.len(), &after[..there.len()]), (there.len() + 11, &*there));
    drop(cluster);

    take_over(kafka.path(), &there);
}

/// Without what is below `ottla/`, a store is as a Kafka with Aiven's plugin leaves it.
fn take_over(store: &Path, there: &[String]) {
    fs::remove_dir_all(store.join("ottla")).unwrap();
    let cluster = brokers(store).start_blocking().unwrap();
    let at = cluster.bootstrap();
    let busy = refused(at, "cluster restore --yes");
    assert!(busy.contains("a Kafka still uses it"), "{busy}");
    age(store);
    let restored = notes(at, "cluster restore --yes");
    assert!(restored.contains("a Kafka's bucket has its records alone"), "{restored}");
    assert_eq!(values(&cluster), there);
    cluster.produce("orders", 0, &[(b"k", b"new")]).unwrap();
    assert_eq!(values(&cluster).len(), there.len() + 1);
}
