//! Tests that a command or a mirror never uses an address that leads to another cluster.

use std::process::Command;

use ottla_harness::blocking::TestCluster;

fn run(bootstrap: &str, line: &str) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(line.split(' ')).env_clear().env("OTTLA_BOOTSTRAP_SERVERS", bootstrap);
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

/// Two clusters with the topic `t`. The listener `OUTSIDE` of the second advertises the first one's address.
fn near_and_far() -> (TestCluster, TestCluster) {
    let near = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    near.produce("t", 0, &[(b"k", b"near")]).unwrap();
    let advertised = format!("PLAINTEXT://127.0.0.1:0,OUTSIDE://{}", near.bootstrap());
    let far = TestCluster::builder()
        .topic("t", 1)
        .config("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT")
        .config("listeners", "PLAINTEXT://127.0.0.1:0,OUTSIDE://127.0.0.1:0")
        .config("advertised.listeners", &advertised)
        .start_blocking()
        .unwrap();
    (near, far)
}

#[test]
fn a_command_neither_reads_nor_changes_the_cluster_at_an_advertised_address() {
    let (near, far) = near_and_far();
    let cause = format!("leads to cluster {}, not to {}", near.cluster_id(), far.cluster_id());
    for line in [
        "topic trim t --before end --yes",
        "consume t --offset start --exit-at-end",
        "group seek g --topic t --to end --yes",
        "broker apis",
        "cluster health",
    ] {
        let (code, text) =
            run(far.listener_of(1, "OUTSIDE").unwrap(), &format!("{line} --timeout 3s"));
        assert!(code != 0 && text.contains(&cause), "{line}: {code}, {text}");
    }
    assert_eq!(near.records("t").unwrap().len(), 1);
    assert_eq!(run(near.bootstrap(), "group list --format tsv"), (0, String::new()));
}

#[test]
fn a_mirror_does_not_use_the_cluster_at_an_advertised_address() {
    let ((near, far), directory) = (near_and_far(), tempfile::tempdir().unwrap());
    let source = far.listener_of(1, "OUTSIDE").unwrap();
    let file = format!("bootstrap.servers={source}\nrequest.timeout.ms=3000");
    std::fs::write(directory.path().join("m.properties"), file).unwrap();
    let path = directory.path().to_str().unwrap();
    let target =
        TestCluster::builder().config("ottla.mirror.config.dir", path).start_blocking().unwrap();
    let cause = format!("leads to cluster {}", near.cluster_id());
    let mut text =
        run(target.bootstrap(), "mirror create m --topics t --no-acls --no-quotas --yes").1;
    crate::restore::wait_until("the mirror names the other cluster", || {
        text += &run(target.bootstrap(), "mirror status m").1;
        text.contains(&cause)
    });
    assert!(target.records("t").unwrap_or_default().is_empty());
}
