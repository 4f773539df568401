//! Tests of certificate renewal over time, and of file permissions.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::*;

const NOW: i64 = 1_800_000_000;
const YEAR: i64 = 366 * 86_400;

fn args(dir: &Path, hosts: &[&str], client: &str) -> DevArgs {
    DevArgs {
        dir: dir.to_owned(),
        hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
        client: client.to_owned(),
        dry_run: DryRun::default(),
    }
}

/// Runs the command and returns each file's name and state.
fn states(args: &DevArgs, now: i64) -> Vec<(String, String)> {
    let report = dev(args, &["machine".to_owned()], now).unwrap();
    let text = |item: &serde_json::Value, field: &str| item[field].as_str().unwrap().to_owned();
    let name = |path: String| path.rsplit('/').next().unwrap().to_owned();
    report.items.iter().map(|item| (name(text(item, "file")), text(item, "state"))).collect()
}

fn changed(args: &DevArgs, now: i64) -> Vec<String> {
    let all = states(args, now).into_iter().filter(|(_, state)| state != "kept");
    all.map(|(name, state)| format!("{name} {state}")).collect()
}

#[test]
fn expired_certificates_are_renewed_and_the_rest_kept() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("certs");
    let plain = args(&dir, &[], "client");
    assert!(states(&plain, NOW).iter().all(|(_, state)| state == "new"));
    assert_eq!(changed(&plain, NOW + YEAR), [""; 0]);
    let more = args(&dir, &["kafka.example"], "client");
    assert_eq!(changed(&more, NOW + YEAR), ["broker.pem renewed"]);
    assert_eq!(changed(&plain, NOW + YEAR), [""; 0], "the host stays");
    // A config file that the user edited is not overwritten.
    std::fs::write(dir.join("broker.properties"), "listeners=SSL://:1\n").unwrap();
    assert_eq!(changed(&plain, NOW + 3 * YEAR), ["client.pem renewed"]);
    assert_eq!(changed(&plain, NOW + 4 * YEAR), ["broker.pem renewed"]);
    let broker = Identity::read(&dir.join("broker.pem")).unwrap().unwrap().certificate;
    for host in ["localhost", "127.0.0.1", "::1", "machine", "kafka.example"] {
        assert!(broker.hosts.iter().any(|name| name == host), "{host}: {broker:?}");
    }
    let late = changed(&plain, NOW + 12 * YEAR);
    assert_eq!(
        late,
        ["ca-key.pem renewed", "ca.pem renewed", "broker.pem renewed", "client.pem renewed"]
    );
    let ann = args(&dir, &[], "ann");
    assert_eq!(
        changed(&ann, NOW + 12 * YEAR),
        ["ann.pem new", "ann.properties new", "ann.conf new"]
    );
}

#[test]
fn a_new_ca_reissues_all_certificates() {
    let temp_dir = tempfile::tempdir().unwrap();
    let plain = args(temp_dir.path(), &[], "client");
    states(&plain, NOW);
    std::fs::remove_file(temp_dir.path().join("ca-key.pem")).unwrap();
    assert_eq!(
        changed(&plain, NOW),
        ["ca-key.pem new", "ca.pem renewed", "broker.pem renewed", "client.pem renewed"]
    );
}

#[test]
fn keys_are_readable_only_by_their_owner() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dry = DevArgs {
        dry_run: DryRun { dry_run: true },
        ..args(&temp_dir.path().join("x"), &[], "client")
    };
    states(&dry, NOW);
    assert!(!dry.dir.exists(), "nothing is written");
    states(&args(temp_dir.path(), &[], "client"), NOW);
    let mut secrets = 0;
    for entry in std::fs::read_dir(temp_dir.path()).unwrap() {
        let entry = entry.unwrap();
        let mode = entry.metadata().unwrap().permissions().mode() & 0o777;
        let text = std::fs::read_to_string(entry.path()).unwrap();
        let is_secret = text.contains("PRIVATE");
        assert!(!is_secret || mode == 0o600, "{:?} {mode:o}", entry.path());
        secrets += usize::from(is_secret);
    }
    assert_eq!(secrets, 3);
}

#[test]
fn invalid_user_and_host_names_are_rejected() {
    assert!(
        parse_user("ann-1.x").is_ok()
            && parse_host("Kafka.Example").as_deref() == Ok("kafka.example")
    );
    for wrong in ["", "a/b", "..", "broker", "ca", "ann bob"] {
        assert!(parse_user(wrong).is_err(), "{wrong}");
    }
    assert!(parse_host("host:9092").is_err() && parse_host("http://x").is_err());
    assert_eq!(parse_host("0:0:0:0:0:0:0:1").as_deref(), Ok("::1"));
}
