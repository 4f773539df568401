//! Tests of server configuration: `config check`, config providers, ignored settings and log levels.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Client, ClientOptions};

use crate::process::{Broker, Process};

const PROVIDER: &str = "config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
";
const BASE: &str = "log.dirs=data\nlisteners=PLAINTEXT://127.0.0.1:0\nottla.http.listener=\n";
const SASL: &str = "listeners=SASL_PLAINTEXT://127.0.0.1:0
security.inter.broker.protocol=SASL_PLAINTEXT
sasl.enabled.mechanisms=PLAIN
listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required user_admin=";
const QUORUM: &str = "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:1
";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

fn command(dir: &Path, args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(args.split(' ')).current_dir(dir).env_clear().env("PASSWORD", "s3cret");
    command
}

/// The exit code and everything that the command printed.
fn run(dir: &Path, args: &str) -> (Option<i32>, String) {
    let output = command(dir, args).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn write(dir: &Path, settings: &str) {
    std::fs::write(dir.join("server.properties"), format!("{BASE}{settings}")).unwrap();
}

/// Starts a server whose log goes to the file `log`. Returns it with its bootstrap address, or the log of a
/// start that failed.
fn start(dir: &Path, args: &str) -> Result<(Process, String), String> {
    let file = std::fs::File::create(dir.join("log")).unwrap();
    let broker = Broker::try_start(command(dir, args).stderr(file)).ok_or_else(|| log(dir))?;
    Ok((broker.process, broker.bootstrap))
}

fn serve(dir: &Path, settings: &str) -> Result<(Process, String), String> {
    write(dir, settings);
    start(dir, "serve -c server.properties")
}

fn log(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("log")).unwrap()
}

#[test]
fn config_check_rejects_what_startup_rejects() {
    let tls = "listeners=SSL://127.0.0.1:0\nsecurity.inter.broker.protocol=SSL\nssl.keystore.location=gone.p12\n";
    let scram = "sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=x.ScramLoginModule required user_admin=";
    for (settings, cause) in [
        (format!("{SASL}a;\n{scram}\"\";"), "gives the user admin an empty password"),
        (format!("{SASL}\"open;"), "a quote is not closed"),
        (tls.to_owned(), "gone.p12 cannot be read"),
        (format!("{tls}ssl.principal.mapping.rules=RULE:(.*)/$$1/"), "refers to no group"),
        (format!("{AUTHORIZER}super.users=admin"), "super.users"),
        (format!("{QUORUM}ottla.cluster.secret.file=gone"), "ottla.cluster.secret.file: gone"),
        (format!("{QUORUM}{AUTHORIZER}"), "ottla cluster secret FILE"),
        (format!("{PROVIDER}broker.rack=${{env:ZONE}}"), "cannot resolve ${env:ZONE}"),
        ("ottla.audit.log=file:server.properties/audit".to_owned(), "ottla.audit.log"),
        (
            "remote.log.storage.system.enable=true\nottla.remote.store=ftp://x".to_owned(),
            "ottla.remote.store",
        ),
        ("log.dirs=twice,./twice".to_owned(), "./twice"),
        ("log.dirs=server.properties/data".to_owned(), "server.properties/data"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), &settings);
        let (exit, printed) = run(dir.path(), "config check server.properties");
        assert!(exit == Some(3) && printed.contains(cause), "{settings}: {printed}");
        let log = serve(dir.path(), &settings).err().expect(&settings);
        assert!(log.contains(cause), "{settings}: {log}");
    }
}

#[test]
fn config_check_creates_no_files() {
    let dir = tempfile::tempdir().unwrap();
    write(dir.path(), &format!("{QUORUM}ottla.audit.log=file:logs/audit"));
    let (exit, printed) = run(dir.path(), "config check server.properties");
    assert_eq!(exit, Some(0), "{printed}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn an_existing_open_cluster_starts_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    drop(serve(dir.path(), QUORUM).unwrap());
    write(dir.path(), &format!("{QUORUM}{AUTHORIZER}"));
    let (exit, printed) = run(dir.path(), "config check server.properties");
    assert!(exit == Some(0) && printed.contains("warning: the controller listener"), "{printed}");
    let _server = start(dir.path(), "serve -c server.properties").unwrap();
    assert!(log(dir.path()).contains("has no authentication"));
}

#[test]
fn a_placeholder_is_resolved_and_its_value_is_never_shown() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let settings = format!("{PROVIDER}{SASL}\"${{env:PASSWORD}}\";");
    let (_server, address) = serve(dir, &settings).unwrap();
    let client = format!(
        "{PROVIDER}bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
         sasl.jaas.config=x.PlainLoginModule required username=\"admin\" password=\"${{env:PASSWORD}}\";"
    );
    std::fs::write(dir.join("client"), client).unwrap();
    let (exit, listed) = run(dir, "config list --broker 1 -v --command-config client");
    assert_eq!(exit, Some(0), "{listed}");
    let (exit, _) = run(dir, "topic list --command-config client -X sasl.password=s3cret");
    assert_eq!(exit, Some(0));
    let set = "config set --broker 1 listener.name.a.ssl.key.password=${env:PASSWORD} --command-config client";
    let (exit, refused) = run(dir, set);
    assert!(exit != Some(0) && refused.contains("only in the broker's own file"), "{refused}");
    let url = "sasl.oauthbearer.jwks.endpoint.url=https://a:s3cret@localhost/keys";
    let (_, shown) = run(
        dir,
        &format!(
            "config show -c server.properties --set broker.rack=${{env:PASSWORD}} --set {url}"
        ),
    );
    assert!(shown.contains("${env:PASSWORD}"), "{shown}");
    let (_, malformed) = run(dir, "topic list -X sasl.password:s3cret");
    for text in [listed, refused, shown, malformed, log(dir)] {
        assert!(!text.contains("s3cret"), "{text}");
    }
}

#[test]
fn ignored_security_and_data_settings_are_warnings_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let settings = "authorizer.class=x\nmetadata.log.dir=fast\nnum.io.threads=4\n";
    let (_server, address) = serve(dir, settings).unwrap();
    run(dir, &format!("topic create t -b {address}"));
    let (_, set) =
        run(dir, &format!("config set --topic t unclean.leader.election.enable=true -b {address}"));
    let (exit, checked) = run(dir, "config check server.properties");
    assert_eq!(exit, Some(3), "a misspelt key: {checked}");
    let (_, doctor) = run(dir, &format!("doctor -b {address}"));
    for printed in [&log(dir), &checked, &doctor] {
        let warned = |key: &str| {
            printed.lines().any(|line| line.contains(key) && line.to_lowercase().contains("warn"))
        };
        assert!(
            warned("authorizer.class") && warned("metadata.log.dir") && !warned("num.io.threads"),
            "{printed}"
        );
    }
    for printed in [set, doctor] {
        assert!(printed.contains("unclean.leader.election.enable affects data"), "{printed}");
    }
}

/// Sets or deletes the level of a logger, and returns the error code.
async fn alter_logger(
    client: &Client,
    node: i32,
    logger: &'static str,
    level: Option<&'static str>,
) -> i16 {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str(logger))
        .with_config_operation(i8::from(level.is_none()))
        .with_value(level.map(StrBytes::from_static_str));
    let resource = AlterConfigsResource::default()
        .with_resource_type(8)
        .with_resource_name(StrBytes::from_string(node.to_string()))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    client.send_to(node, |_| request.clone()).await.unwrap().responses[0].error_code
}

#[tokio::test]
async fn every_broker_changes_its_log_levels_while_it_runs() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, addresses) = start(dir.path(), "dev --brokers 2 --port 0").unwrap();
    let client = Client::connect(ClientOptions::to(addresses.split(','))).await.unwrap();
    // A broker is ready once the controller has unfenced it, which the other broker may learn later.
    let deadline = Instant::now() + Duration::from_secs(60);
    while client.metadata(None).await.unwrap().brokers.len() < 2 {
        assert!(Instant::now() < deadline, "the metadata never has both brokers");
    }
    let logs_requests = async || {
        let count = || log(dir.path()).matches(r#""api":"Metadata""#).count();
        let before = count();
        client.metadata(None).await.unwrap();
        count() > before
    };
    // One of the two is not the active controller, and must not forward the request.
    for node in [1, 2] {
        assert!(!logs_requests().await);
        assert_eq!(alter_logger(&client, node, "kafka.request.logger", Some("DEBUG")).await, 0);
        assert!(logs_requests().await);
        assert_eq!(alter_logger(&client, node, "kafka.request.logger", None).await, 0);
    }
    assert_eq!(alter_logger(&client, 1, "root", Some("LOUD")).await, 40);
    assert_eq!(alter_logger(&client, 1, "absent", Some("INFO")).await, 40);
    assert_eq!(alter_logger(&client, 1, "root", None).await, 42);
    assert_eq!(alter_logger(&client, 1, "root", Some("DEBUG")).await, 0);
    assert!(logs_requests().await);
}

#[test]
fn an_unset_balance_mode_shows_the_mode_in_effect() {
    for (created_with, mode) in [("", "on"), ("ottla.balance=off", "off")] {
        let dir = tempfile::tempdir().unwrap();
        drop(serve(dir.path(), &format!("node.id=1\n{created_with}")).unwrap());
        let (_server, address) = serve(dir.path(), "node.id=1").unwrap();
        let line = format!("config get --broker 1 ottla.balance --format tsv -b {address}");
        let (_, printed) = run(dir.path(), &line);
        assert!(printed.contains(&format!("\t{mode}\tDEFAULT_CONFIG")), "{printed}");
    }
}

#[test]
fn an_https_store_needs_ca_certificates() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("empty.pem"), "").unwrap();
    for (scheme, is_valid) in [("http", true), ("https", false)] {
        let store = format!("s3://bucket?endpoint={scheme}://127.0.0.1:1");
        write(
            dir.path(),
            &format!("remote.log.storage.system.enable=true\nottla.remote.store={store}"),
        );
        let output = command(dir.path(), "config check server.properties")
            .env("SSL_CERT_FILE", "empty.pem")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_valid, "{text}");
        assert_eq!(text.contains("not checked: access to the object store"), is_valid, "{text}");
        assert!(
            is_valid || text.contains("ca-certificates") && !text.contains("ssl.client.auth"),
            "{text}"
        );
    }
}

#[test]
fn a_topic_that_conflicts_with_the_defaults_is_served_and_reported() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    std::fs::create_dir(dir.join("store")).unwrap();
    let start = |setting: &str| {
        let store = format!("ottla.remote.store=file://{}/store", dir.display());
        serve(dir, &format!("node.id=1\nremote.log.storage.system.enable=true\n{store}\n{setting}"))
            .unwrap()
    };
    let ok = |address: &str, line: &str| {
        let (exit, printed) = run(dir, &format!("{line} -b {address}"));
        assert_eq!(exit, Some(0), "{line}: {printed}");
        printed
    };
    let fallback = "(using retention.ms=345600000)";
    let is_reported =
        |address: &str| ok(address, "cluster health --format json").contains(fallback);
    let (mut server, mut address) = start("log.retention.hours=120");
    ok(&address, "topic create t -c remote.storage.enable=true -c local.retention.ms=4d");
    let short_file = "log.retention.hours=72";
    for (change, file, has_conflict) in [
        ("set --broker default log.retention.ms=3d", "", true),
        ("set --broker default log.retention.ms=5d", short_file, false),
        ("set --broker 1 log.retention.ms=3d", short_file, true),
        ("unset --broker 1 log.retention.ms", short_file, false),
        ("unset --broker default log.retention.ms", short_file, true),
    ] {
        ok(&address, &format!("config {change}"));
        drop(server);
        (server, address) = start(file);
        ok(&address, "consume t -e");
        let warnings = log(dir).matches(fallback).count();
        assert_eq!(warnings, usize::from(has_conflict), "{change}: {}", log(dir));
        assert_eq!(is_reported(&address), has_conflict, "{change}");
    }
    ok(&address, "topic set t retention.ms=4d");
    assert!(!is_reported(&address));
    ok(&address, "config set --broker default log.retention.ms=5d");
    ok(&address, "config unset --topic t retention.ms");
    ok(&address, "config set --broker default log.retention.ms=3d");
    assert!(is_reported(&address));
    ok(&address, "topic delete t --yes");
    assert!(!is_reported(&address));
}
