//! Tests of `cluster finalize-upgrade`. `tests/faults/rollback` rolls back to the real earlier release.

use std::fs;
use std::path::Path;

use ottla_harness::blocking::TestCluster;

use super::{await_success, ottla};

fn copy(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
            copy(&entry.path(), &to.join(entry.file_name()));
        }
    } else {
        fs::copy(from, to).unwrap();
    }
}

#[test]
fn an_upgraded_cluster_holds_back_new_formats_until_it_is_finalized() {
    let dir = tempfile::tempdir().unwrap();
    let (data, schema) = (dir.path().join("data"), dir.path().join("a.proto"));
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/integration/earlier/format-1"),
        &data,
    );
    fs::write(&schema, "edition = \"2023\"; message A { int32 a = 1; }").unwrap();
    let builder = TestCluster::builder()
        .data_dir(&data)
        .config("ottla.schema.registry.listener", "127.0.0.1:0");
    let mut cluster = builder.start_blocking().unwrap();
    let register = format!("schema register a {}", schema.display());
    let reminds = |cluster: &TestCluster| {
        await_success(cluster, "cluster health").err.contains("finalize-upgrade")
    };

    assert_eq!(
        await_success(&cluster, "cluster finalize-upgrade --dry-run --format tsv").out,
        "0.1.0\t0.2.0\n"
    );
    assert_eq!(ottla(&cluster, "cluster finalize-upgrade").code, 2, "it needs consent");
    assert!(reminds(&cluster));
    let refused = ottla(&cluster, &register).err;
    assert!(refused.contains("would prevent a rollback to 0.1.0"), "{refused}");

    await_success(&cluster, "cluster finalize-upgrade --yes");
    cluster.restart().unwrap();
    assert!(!reminds(&cluster));
    await_success(&cluster, &register);
    assert!(await_success(&cluster, "cluster finalize-upgrade").err.contains("nothing to do"));
}

#[test]
fn the_data_of_each_release_opens_whole() {
    for (format, is_finalized) in [("format-4", false), ("format-5", true)] {
        let dir = tempfile::tempdir().unwrap();
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/integration/earlier");
        copy(&stored.join(format), dir.path());
        let builder = TestCluster::builder()
            .data_dir(dir.path())
            .config("offsets.retention.minutes", "2000000000")
            .config("ottla.schema.registry.listener", "127.0.0.1:0");
        let cluster = builder.start_blocking().unwrap();
        for (command, wanted) in [
            ("consume orders -e -f %k%v", "a1b2c3"),
            ("group lag billing --by partition --format tsv", "billing\torders\t0\t-\t0\t"),
            ("user list", "app"),
            ("quota list", "app"),
            ("schema show orders-value", "message Order"),
        ] {
            let printed = await_success(&cluster, command).out;
            assert!(printed.contains(wanted), "{format}: {command}: {printed}");
        }
        let health = await_success(&cluster, "cluster health").err;
        assert_eq!(health.contains("finalize-upgrade"), !is_finalized, "{format}: {health}");
    }
}

#[test]
fn users_acls_quotas_and_tokens_of_earlier_formats_are_kept() {
    let user = "username=\"app\" password=\"geheim\"";
    let token = "username=\"KmHVDNVqSMqGJZTttConug\" password=\"YOk5pKkp7hey4YRHLzUQtDIuc7bAXr6K\
                 TF0zAEUDmwSIE88AC4/8InViRZy3sNiKPyfBmDjsXw8JOAQJLhkwkg==\" tokenauth=\"true\"";
    let client = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
                  sasl.jaas.config=x.ScramLoginModule required";
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    for (format, login) in [("format-2", user), ("format-3", user), ("format-3", token)] {
        let dir = tempfile::tempdir().unwrap();
        let (data, file) = (dir.path().join("data"), dir.path().join("client.properties"));
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/integration/earlier");
        copy(&stored.join(format), &data);
        fs::write(&file, format!("{client} {login};")).unwrap();
        let builder = TestCluster::builder()
            .data_dir(&data)
            .config("offsets.retention.minutes", "2000000000")
            .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
            .config("sasl.enabled.mechanisms", "SCRAM-SHA-512")
            .config("authorizer.class.name", authorizer)
            .config("super.users", "User:ANONYMOUS")
            .config("delegation.token.secret.key", "geheim");
        let cluster = builder.start_blocking().unwrap();
        let (sasl, file) = (cluster.listener_of(1, "SASL_PLAINTEXT").unwrap(), file.display());
        let consume = format!("consume orders -e -f %k%v -b {sasl} --command-config {file}");
        for (command, wanted) in [
            (consume.as_str(), "a1b2c3"),
            ("group lag billing --by partition --format tsv", "billing\torders\t0\t-\t0\t"),
            ("acl list --format tsv", "app\tallow\tread\ttopic:orders\t*"),
            ("quota list --format tsv", "app\t-\t-\tproduce\t1048576"),
        ] {
            let printed = await_success(&cluster, command).out;
            assert!(printed.contains(wanted), "{format}: {command}: {printed}");
        }
    }
}
