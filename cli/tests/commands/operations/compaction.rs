//! Tests of `topic compact`.

use std::path::Path;

use super::{await_success, ottla, run_until, three_brokers};

fn files_with(path: &Path, text: &str) -> usize {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| files_with(&entry.unwrap().path(), text)).sum(),
        Err(_) if !path.to_string_lossy().contains(".log") => 0,
        Err(_) => {
            usize::from(String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains(text))
        }
    }
}

#[test]
fn every_replica_is_compacted_or_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_brokers().data_dir(dir.path()).start_blocking().unwrap();
    await_success(&cluster, "topic create t:2:3 -c cleanup.policy=compact");
    await_success(&cluster, "cluster health");
    cluster.produce("t", 0, &[(b"tea", b"old price"), (b"tea", b"new price")]).unwrap();
    let done = ottla(&cluster, "topic compact t --format tsv --timeout 60s");
    assert_eq!((done.code, done.out.lines().count()), (0, 6), "{}", done.err);
    assert_eq!((files_with(dir.path(), "old price"), files_with(dir.path(), "new price")), (0, 3));

    await_success(&cluster, "topic create plain:1:3");
    run_until(&cluster, "topic compact plain", |output| {
        output.code == 1 && output.err.matches("does not include compact").count() == 1
    });
    cluster.kill(3);
    let partial = run_until(&cluster, "topic compact t:0", |output| {
        output.err.contains("compacted 2 replicas")
    });
    assert!(partial.code != 0 && partial.err.contains("t on broker 3"), "{}", partial.err);
}
