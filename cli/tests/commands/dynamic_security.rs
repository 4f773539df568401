//! Tests that no dynamic config weakens a listener, or prevents its own removal.

use std::process::{Command, Output, Stdio};

use ottla_config::catalog;
use ottla_config::key::{Effect, Scope, UpdateMode};
use ottla_config::security::is_security_key;
use tempfile::TempDir;

use crate::process::Broker;
use crate::restore::wait_until;

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A value that the listener cannot use, for each dynamic key of TLS and SASL. With PEM files that have no
/// password, some keys have none.
const UNUSABLE: [(&str, Option<&str>); 17] = [
    ("sasl.enabled.mechanisms", Some("NONE")),
    ("sasl.jaas.config", Some("x.OtherModule required;")),
    ("sasl.kerberos.principal.to.local.rules", Some("RULE:")),
    ("ssl.cipher.suites", Some("TLS_NONE")),
    ("ssl.client.auth", Some("always")),
    ("ssl.enabled.protocols", Some("SSLv3")),
    ("ssl.endpoint.identification.algorithm", None),
    ("ssl.key.password", None),
    ("ssl.keystore.certificate.chain", Some("no certificate")),
    ("ssl.keystore.key", Some("no key")),
    ("ssl.keystore.location", Some("missing.pem")),
    ("ssl.keystore.password", Some("not for PEM")),
    ("ssl.keystore.type", Some("NONE")),
    ("ssl.truststore.certificates", Some("no certificate")),
    ("ssl.truststore.location", Some("missing.pem")),
    ("ssl.truststore.password", Some("not for PEM")),
    ("ssl.truststore.type", Some("NONE")),
];

/// One broker, with a plaintext listener for its operator and the listener `secure`.
struct Node {
    dir: TempDir,
    broker: Option<Broker>,
    admin: String,
    secure: String,
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

impl Node {
    fn new() -> Self {
        let mut node = Self {
            dir: tempfile::tempdir().unwrap(),
            broker: None,
            admin: String::new(),
            secure: String::new(),
        };
        assert!(node.ottla(&["cert", "dev"]).output().unwrap().status.success());
        node.restart(&[]);
        node
    }

    fn ottla(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(arguments).env_clear().current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    fn restart(&mut self, more: &[&str]) {
        self.broker = None;
        let listeners = "listeners=PLAINTEXT://127.0.0.1:0,SECURE://127.0.0.1:0";
        let users =
            format!("listener.name.secure.plain.sasl.jaas.config={PLAIN} user_old=\"secret\";");
        let settings = [
            "node.id=1",
            "log.dirs=data",
            "ottla.http.listener=",
            listeners,
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL",
            "sasl.enabled.mechanisms=PLAIN",
            &users,
            "ssl.keystore.type=PEM",
            "ssl.keystore.location=certs/broker.pem",
            "ssl.truststore.type=PEM",
            "ssl.truststore.location=certs/ca.pem",
        ];
        let mut command = self.ottla(&["serve", "--print", "json"]);
        command.args(settings.iter().chain(more).flat_map(|setting| ["--set", setting]));
        let broker = Broker::start(command.stderr(Stdio::null()));
        self.admin.clone_from(&broker.bootstrap);
        let mut listeners = broker.ready["listeners"].as_array().unwrap().iter();
        let secure = listeners.find(|listener| listener["name"] == "SECURE").unwrap();
        secure["address"].as_str().unwrap().clone_into(&mut self.secure);
        self.broker = Some(broker);
    }

    fn admin(&self, arguments: &[&str]) -> Output {
        self.ottla(arguments).args(["-b", &self.admin, "--timeout", "5s"]).output().unwrap()
    }

    fn set(&self, key: &str, value: &str) -> Output {
        let mechanism = if key == "sasl.jaas.config" { "plain." } else { "" };
        let setting = format!("listener.name.secure.{mechanism}{key}={value}");
        self.admin(&["config", "set", "--broker", "1", &setting])
    }

    fn admits(&self, user: &str, has_certificate: bool) -> bool {
        let user = format!("sasl.username={user}");
        let mut settings = vec!["security.protocol=SASL_SSL", "ssl.ca.location=certs/ca.pem"];
        settings.extend(["sasl.mechanism=PLAIN", &user, "sasl.password=secret"]);
        if has_certificate {
            settings.extend(["ssl.keystore.type=PEM", "ssl.keystore.location=certs/client.pem"]);
        }
        let mut command = self.ottla(&["topic", "list", "-b", &self.secure, "--timeout", "5s"]);
        command.args(settings.iter().flat_map(|setting| ["-X", setting]));
        command.output().unwrap().status.success()
    }

    /// Replaces the file's user, and requires certificates.
    fn tighten(&self) {
        let users = format!("{PLAIN} user_new=\"secret\";");
        for (key, value) in [("ssl.client.auth", "required"), ("sasl.jaas.config", &users)] {
            let output = self.set(key, value);
            assert!(output.status.success(), "{}", text(&output));
        }
    }

    fn admitted(&self) -> [bool; 3] {
        [self.admits("new", true), self.admits("new", false), self.admits("old", true)]
    }
}

#[test]
fn every_unusable_security_setting_is_refused() {
    let is_dynamic = |key: &&ottla_config::key::ConfigKey| {
        is_security_key(key.name)
            && key.update != UpdateMode::ReadOnly
            && key.effect == Effect::Used
    };
    let mut keys =
        Vec::from_iter(catalog::keys(Scope::Broker).filter(is_dynamic).map(|key| key.name));
    keys.sort_unstable();
    assert_eq!(keys, UNUSABLE.map(|(key, _)| key));
    let mut node = Node::new();
    node.tighten();
    for (key, value) in UNUSABLE {
        let output = node.set(key, value.unwrap_or("unused"));
        assert_eq!(output.status.success(), value.is_none(), "{key}: {}", text(&output));
    }
    node.restart(&[]);
    assert_eq!(node.admitted(), [true, false, false]);
}

#[test]
fn a_setting_that_loads_but_admits_no_client_is_refused() {
    let node = Node::new();
    for (key, value, reason) in [
        ("ssl.keystore.location", "certs/client.pem", "lacks serverAuth"),
        ("sasl.enabled.mechanisms", "OAUTHBEARER", "jwks.endpoint.url is not set"),
    ] {
        let output = node.set(key, value);
        assert!(!output.status.success() && text(&output).contains(reason), "{}", text(&output));
    }
    assert!(node.admits("old", false));
}

#[test]
fn a_listener_stays_closed_while_the_file_of_a_dynamic_setting_is_missing() {
    let mut node = Node::new();
    let [original, copy] = ["certs/broker.pem", "new.pem"].map(|name| node.dir.path().join(name));
    std::fs::copy(&original, &copy).unwrap();
    node.tighten();
    assert!(node.set("ssl.keystore.location", "new.pem").status.success());
    std::fs::remove_file(&copy).unwrap();
    node.restart(&[]);
    assert_eq!(node.admitted(), [false; 3]);
    wait_until("the closed listener in health", || {
        let output = node.admin(&["cluster", "health"]);
        let is_named =
            ["cannot open a listener", "new.pem"].iter().all(|part| text(&output).contains(part));
        is_named && !output.status.success()
    });
    std::fs::copy(&original, &copy).unwrap();
    wait_until("the listener", || node.admits("new", true));
    assert_eq!(node.admitted(), [true, false, false]);
}

#[test]
fn an_ignored_listener_key_is_still_checked_and_can_be_unset() {
    let mut node = Node::new();
    let key = "listener.name.secure.ssl.keystore.location";
    let copy = node.dir.path().join("copy.pem");
    std::fs::copy(node.dir.path().join("certs/broker.pem"), &copy).unwrap();
    assert!(node.set("ssl.keystore.location", "copy.pem").status.success());
    std::fs::remove_file(copy).unwrap();
    node.restart(&[&format!("ottla.ignore.dynamic.configs={key}")]);
    let refusal = text(&node.set("ssl.keystore.location", "missing.pem"));
    assert!(refusal.contains("cannot use these settings"), "{refusal}");
    let output = node.admin(&["config", "unset", "--broker", "1", key]);
    assert!(output.status.success(), "{}", text(&output));
    node.restart(&[]);
    assert!(node.admits("old", false));
}

#[test]
fn a_config_that_locks_everyone_out_is_refused_or_can_be_removed() {
    let mut node = Node::new();
    let set = |setting| node.admin(&["config", "set", "--broker", "default", setting]);
    for setting in ["max.connections=0", "listener.name.secure.max.connection.creation.rate=0"] {
        assert!(text(&set(setting)).contains("no client could connect"), "{setting}");
    }
    assert!(set("max.connections.per.ip.overrides=localhost:0,127.0.0.1:0").status.success());
    node.restart(&[]);
    assert!(!node.admin(&["topic", "list"]).status.success());
    let key = "max.connections.per.ip.overrides";
    node.restart(&[&format!("ottla.ignore.dynamic.configs={key}")]);
    assert!(text(&node.admin(&["cluster", "health"])).contains(&format!("ignoring {key}")));
    let output = node.admin(&["config", "unset", "--broker", "default", key]);
    assert!(output.status.success(), "{}", text(&output));
    node.restart(&[]);
    assert!(node.admin(&["topic", "list"]).status.success());
}
