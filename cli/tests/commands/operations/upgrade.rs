//! Tests of `cluster finalize-upgrade`. `tests/faults/rollback` rolls back to the real earlier release.

#[cfg(target_os = "linux")]
mod mirror_and_table;

use std::fs;
use std::path::{Path, PathBuf};

use ottla_coordinator::metadata::RECORD_VERSION;
use ottla_harness::blocking::TestCluster;
use ottla_storage::fs::{FileSystem as _, OsFileSystem};

use super::{await_success, ottla, run_until};

const EDITION_SCHEMA: &str = "edition = \"2023\"; message A { int32 a = 1; }";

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

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/integration/earlier")
}

fn copy_sample(name: &str, to: &Path) {
    copy(&samples().join(name), to);
}

/// Whether the metadata log has a record of this format version.
fn has_record_version(data: &Path, version: u32) -> bool {
    let start = format!("{{\"v\":{version},");
    fs::read_dir(data.join("__cluster_metadata-0"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .any(|path| String::from_utf8_lossy(&fs::read(path).unwrap()).contains(&start))
}

/// The release that `cluster health` names for a rollback.
fn rollback_release(cluster: &TestCluster) -> Option<String> {
    let notes = await_success(cluster, "cluster health").err;
    let (_, rest) = notes.split_once("can still be rolled back to ")?;
    assert!(rest.contains("finalize-upgrade"), "{notes}");
    rest.split(';').next().map(str::to_owned)
}

#[test]
fn every_format_version_has_a_sample() {
    for version in 1..=RECORD_VERSION {
        let name = format!("format-{version}");
        let sample = samples().join(&name);
        assert!(sample.is_dir(), "add {name} to tests/integration/earlier");
        assert!(!has_record_version(&sample, version + 1), "{name} has a later format");
    }
}

#[test]
fn an_upgraded_cluster_holds_back_new_formats_until_it_is_finalized() {
    let dir = tempfile::tempdir().unwrap();
    let (data, schema) = (dir.path().join("data"), dir.path().join("a.proto"));
    copy_sample("format-1", &data);
    fs::write(&schema, EDITION_SCHEMA).unwrap();
    let builder = TestCluster::builder()
        .data_dir(&data)
        .config("ottla.schema.registry.listener", "127.0.0.1:0");
    let mut cluster = builder.start_blocking().unwrap();
    let register = format!("schema register a {}", schema.display());

    assert_eq!(
        await_success(&cluster, "cluster finalize-upgrade --dry-run --format tsv").out,
        "0.1.0\t0.6.0\n"
    );
    assert_eq!(ottla(&cluster, "cluster finalize-upgrade").code, 2, "it needs consent");
    assert_eq!(rollback_release(&cluster).as_deref(), Some("0.1.0"));
    let refused = ottla(&cluster, &register).err;
    assert!(refused.contains("would prevent a rollback to 0.1.0"), "{refused}");
    assert!(!(5..=RECORD_VERSION).any(|version| has_record_version(&data, version)));

    await_success(&cluster, "cluster finalize-upgrade --yes");
    cluster.restart().unwrap();
    assert_eq!(rollback_release(&cluster), None);
    await_success(&cluster, &register);
    assert!(await_success(&cluster, "cluster finalize-upgrade").err.contains("nothing to do"));
}

#[test]
fn the_formats_of_a_finalized_release_need_no_second_finalizing() {
    let dir = tempfile::tempdir().unwrap();
    let [data, store, schema] = ["data", "store", "a.proto"].map(|name| dir.path().join(name));
    copy_sample("format-5", &data);
    fs::create_dir(&store).unwrap();
    fs::write(&schema, EDITION_SCHEMA).unwrap();
    let source = TestCluster::builder().topic("events", 1).start_blocking().unwrap();
    source.produce("events", 0, &[(b"k", b"copied")]).unwrap();
    let client = format!("bootstrap.servers={}", source.bootstrap());
    fs::write(dir.path().join("old.properties"), client).unwrap();
    let builder = TestCluster::builder()
        .data_dir(&data)
        .config("ottla.schema.registry.listener", "127.0.0.1:0")
        .config("ottla.mirror.config.dir", dir.path().to_str().unwrap())
        .config("ottla.iceberg.store", &format!("file://{}", store.display()));
    let mut cluster = builder.start_blocking().unwrap();

    await_success(&cluster, &format!("schema register a {}", schema.display()));
    await_success(&cluster, "topic set orders ottla.iceberg.mode=raw");
    await_success(&cluster, "mirror create old --topics events");
    run_until(&cluster, "consume events -e", |output| output.out == "copied\n");
    cluster.restart().unwrap();
    assert_eq!(rollback_release(&cluster).as_deref(), Some("0.2.0"));
    assert!(has_record_version(&data, 5));
    assert!(!(6..=RECORD_VERSION).any(|version| has_record_version(&data, version)));
    assert!(!data.join("ottla-wal-marker").exists(), "0.2.0 would not replay a write-ahead log");

    let finalized = await_success(&cluster, "cluster finalize-upgrade --yes --format tsv");
    assert_eq!(finalized.out, "0.2.0\t0.6.0\n");
    assert_eq!(rollback_release(&cluster), None);
    assert!(has_record_version(&data, RECORD_VERSION));
}

#[test]
fn the_data_of_each_release_opens_whole() {
    for (format, rollback) in [
        ("format-4", Some("0.1.0")),
        ("format-5", Some("0.2.0")),
        ("format-6", Some("0.3.0")),
        ("format-7", Some("0.4.0")),
        ("format-8", Some("0.5.0")),
        ("format-9", None),
    ] {
        let dir = tempfile::tempdir().unwrap();
        copy_sample(format, dir.path());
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
        assert_eq!(rollback_release(&cluster).as_deref(), rollback, "{format}");
        assert_eq!(has_record_version(dir.path(), RECORD_VERSION), rollback.is_none(), "{format}");
    }
}

#[test]
fn a_write_ahead_log_of_format_6_is_replayed() {
    let dir = tempfile::tempdir().unwrap();
    copy_sample("format-6-power-loss", dir.path());
    let cluster = TestCluster::builder().data_dir(dir.path()).start_blocking().unwrap();
    assert_eq!(await_success(&cluster, "consume orders -e").out, "a\nb\nc\n");
}

/// The exit code of `ottla log`, and all that it printed.
fn log_command(command: &str, path: &Path) -> (i32, String) {
    let mut ottla = std::process::Command::new(env!("CARGO_BIN_EXE_ottla"));
    let output = ottla.args(["log", command]).arg(path).env_clear().output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[test]
fn a_replay_is_pending_until_the_command_has_run_and_never_beside_a_broker() {
    let dir = tempfile::tempdir().unwrap();
    let (data, folder) = (dir.path(), dir.path().join("orders-0"));
    copy_sample("format-6-power-loss", data);
    assert!(log_command("verify", &folder).1.contains("Run `ottla log replay "));
    assert!(log_command("replay", &folder).1.contains("it is not a log directory; give "));
    let lock = OsFileSystem::new().lock(&data.join(".lock")).unwrap();
    assert!(!log_command("stat", &folder).1.contains("a replay is pending"));
    assert!(log_command("replay", data).1.contains("a broker is running on it"));
    drop(lock);
    assert_eq!(log_command("replay", data).0, 0);
    let (code, records) = log_command("export", &folder);
    assert_eq!((code, records.lines().count()), (0, 3), "{records}");
    assert!(log_command("replay", data).1.contains("nothing to replay"));
}

#[test]
fn the_records_of_a_folder_that_was_moved_before_the_replay_are_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    copy_sample("format-6-power-loss", dir.path());
    fs::remove_dir_all(dir.path().join("orders-0")).unwrap();
    let cluster = TestCluster::builder().data_dir(dir.path()).start_blocking().unwrap();
    let health =
        run_until(&cluster, "cluster health", |output| output.out.contains("had no segment"));
    assert_ne!(health.code, 0);
    let mut folders = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
    let stray = folders.find(|path| path.to_string_lossy().ends_with("-stray")).unwrap();
    let (code, records) = log_command("export", &stray);
    assert!(code == 0 && records.contains(r#""value":"c""#), "{records}");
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
        copy_sample(format, &data);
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
