//! Tests how `doctor` and the other commands report TLS and SASL failures, and wrong addresses.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_harness::blocking::TestCluster;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use crate::restore::wait_until;
use crate::table_status::wait_for;

const DAY: Duration = Duration::from_secs(86_400);

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
}

fn certificate_params(name: &str, host: &str, days: (i32, i32)) -> CertificateParams {
    let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let at = |days: i32| {
        let span = DAY * days.unsigned_abs();
        date_time_ymd(1970, 1, 1) + if days < 0 { now - span } else { now + span }
    };
    (params.not_before, params.not_after) = (at(days.0), at(days.1));
    params
}

/// Writes a CA to `ca.pem`, and the certificates that it signed to the same directory.
fn make_certificates(dir: &Path) {
    let key = KeyPair::generate().unwrap();
    let mut params = certificate_params("authority", "authority", (-9, 99));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let write = |name: &str, text: String| std::fs::write(dir.join(name), text).unwrap();
    write("ca.pem", pem("CERTIFICATE", params.self_signed(&key).unwrap().der()));
    let issuer = Issuer::new(params, key);
    for (name, host, days) in [
        ("good", "127.0.0.1", (-1, 99)),
        ("other", "kafka.example", (-1, 99)),
        ("ended", "127.0.0.1", (-8, -2)),
        ("early", "127.0.0.1", (2, 99)),
    ] {
        let key = KeyPair::generate().unwrap();
        let signed = certificate_params(name, host, days).signed_by(&key, &issuer).unwrap();
        let text = pem("PRIVATE KEY", key.serialized_der()) + &pem("CERTIFICATE", signed.der());
        write(&format!("{name}.pem"), text);
    }
}

/// Starts one broker with a listener for each kind of connection failure.
fn start(dir: &Path) -> TestCluster {
    let mut builder = TestCluster::builder();
    let mut listeners = vec!["PLAINTEXT".to_owned(), "PASSWORD".to_owned()];
    let mut map = vec!["PLAINTEXT:PLAINTEXT".to_owned(), "PASSWORD:SASL_PLAINTEXT".to_owned()];
    for name in ["good", "other", "ended", "early"] {
        let (key, file) = (format!("listener.name.{name}.ssl.keystore"), format!("{name}.pem"));
        builder = builder.config(&format!("{key}.type"), "PEM");
        builder = builder.config(&format!("{key}.location"), dir.join(file).to_str().unwrap());
        listeners.push(name.to_uppercase());
        map.push(format!("{}:SSL", name.to_uppercase()));
    }
    let listeners: Vec<_> =
        listeners.iter().map(|protocol| format!("{protocol}://127.0.0.1:0")).collect();
    builder
        .config("listeners", &listeners.join(","))
        .config("listener.security.protocol.map", &map.join(","))
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config(
            "listener.name.password.plain.sasl.jaas.config",
            "x.PlainLoginModule required user_ann=\"geheim\";",
        )
        .start_blocking()
        .unwrap()
}

fn run(address: &str, args: &str, settings: &[String]) -> (Option<i32>, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(args.split(' ')).args(["-b", address]).env_clear().stdin(Stdio::null());
    for setting in settings {
        command.args(["-X", setting]);
    }
    let output = command.output().unwrap();
    let printed = [&output.stdout[..], &output.stderr[..]].concat();
    (output.status.code(), String::from_utf8(printed).unwrap())
}

#[test]
fn every_connection_failure_is_reported_with_its_fix() {
    let dir = tempfile::tempdir().unwrap();
    make_certificates(dir.path());
    let cluster = start(dir.path());
    let trusting = format!("ssl.ca.location={}", dir.path().join("ca.pem").display());
    let tls = ["security.protocol=SSL", &trusting];
    let elsewhere = format!("ssl.ca.location={}", dir.path().join("good.pem").display());
    let password = |mechanism, password| {
        ["security.protocol=SASL_PLAINTEXT", "sasl.username=ann", mechanism, password]
    };
    let (plain, scram) = ("sasl.mechanism=PLAIN", "sasl.mechanism=SCRAM-SHA-512");
    let right = "sasl.password=geheim";
    for (listener, settings, cause, fix) in [
        ("OTHER", &tls[..], "is for kafka.example, not for 127.0.0.1", "connect by a name"),
        ("OTHER", &[tls[0], &elsewhere], "not signed by a trusted CA", "ssl.truststore.location"),
        ("ENDED", &tls, "its certificate expired 20", "renew it"),
        ("EARLY", &tls, "its certificate is valid from 20", "clock"),
        (
            "PASSWORD",
            &password(scram, right),
            "does not enable SCRAM-SHA-512",
            "sasl.mechanism=PLAIN",
        ),
        ("PASSWORD", &password(plain, "sasl.password=falsch"), "uthentication", "sasl.password"),
        ("PLAINTEXT", &password(plain, right), "does not use SASL", "=PLAINTEXT"),
        ("PLAINTEXT", &tls, "during the TLS handshake", "set security.protocol"),
        ("GOOD", &[], "require TLS", "security.protocol=SSL"),
        ("PASSWORD", &[], "", "security.protocol=SASL_PLAINTEXT"),
    ] {
        let address = cluster.listener_of(1, listener).unwrap();
        let settings: Vec<String> = settings.iter().map(|setting| (*setting).to_owned()).collect();
        for (args, code) in [("doctor", 3), ("topic list --timeout 20s", 4)] {
            let (exit, printed) = run(address, args, &settings);
            assert_eq!(exit, Some(code), "{listener} {settings:?}: {printed}");
            assert!(
                printed.contains(cause) && printed.contains(fix),
                "{listener} {settings:?}: {printed}"
            );
            assert!(!printed.contains("geheim") && !printed.contains("falsch"), "{printed}");
        }
    }
    let good = tls.map(str::to_owned);
    let (exit, printed) = run(cluster.listener_of(1, "GOOD").unwrap(), "doctor", &good);
    assert_eq!(exit, Some(0), "{printed}");
    assert!(
        printed.contains("CN=good for 127.0.0.1, signed by CN=authority, expires 20"),
        "{printed}"
    );
}

#[test]
fn a_failed_certificate_reload_is_a_health_risk_until_one_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    make_certificates(dir.path());
    let cluster = start(dir.path());
    // No client connects to the listener whose file changes.
    let address = cluster.listener_of(1, "PLAINTEXT").unwrap();
    let install = |file| std::fs::copy(dir.path().join(file), dir.path().join("good.pem")).unwrap();
    let health = || run(address, "cluster health", &[]).1;
    install("ca.pem");
    assert!(health().contains("listener GOOD"), "it is reported before the broker's next check");
    for command in ["cluster health", "doctor"] {
        let printed = wait_for(address, command, 0, "has no key with a certificate");
        assert_eq!(printed.matches("cannot reload").count(), 1, "{printed}");
    }
    install("ended.pem");
    wait_for(address, "cluster health", 0, "listener ENDED: it has expired; also listener GOOD");
    install("other.pem");
    wait_until("the end of the risk", || !health().contains("listener GOOD"));
}

#[test]
fn an_idle_registry_reports_an_unusable_dynamic_key_store() {
    let dir = tempfile::tempdir().unwrap();
    make_certificates(dir.path());
    let cluster = TestCluster::builder()
        .config("ottla.schema.registry.listener", "https://127.0.0.1:0")
        .config("ssl.keystore.type", "PEM")
        .config("ssl.keystore.location", dir.path().join("good.pem").to_str().unwrap())
        .start_blocking()
        .unwrap();
    let address = cluster.listener_of(1, "PLAINTEXT").unwrap();
    let configure = |file| {
        let key = "listener.name.registry.ssl.keystore.location";
        let command = format!("config set --broker 1 {key}={}", dir.path().join(file).display());
        let (exit, printed) = run(address, &command, &[]);
        assert_eq!(exit, Some(0), "{printed}");
    };
    configure("other.pem");
    std::fs::remove_file(dir.path().join("other.pem")).unwrap();
    // The listener is closed, unless it has loaded the file in between.
    wait_until("the risk", || {
        run(address, "cluster health", &[]).1.contains("other.pem cannot be read")
    });
    configure("good.pem");
    wait_until("the end of the risk", || {
        let (exit, printed) = run(address, "cluster health", &[]);
        exit == Some(0) && !printed.contains("listener REGISTRY")
    });
}

#[test]
fn an_open_controller_listener_in_a_secured_cluster_is_a_warning() {
    let cluster = TestCluster::builder()
        .brokers(2)
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:ANONYMOUS")
        .start_blocking()
        .unwrap();
    let (exit, printed) = run(cluster.bootstrap(), "doctor", &[]);
    assert_eq!(exit, Some(0), "{printed}");
    assert_eq!(
        printed.matches("any client that reaches it can join as a broker").count(),
        2,
        "{printed}"
    );
    assert!(printed.contains("ottla cluster secret FILE"), "{printed}");
}

#[test]
fn the_probe_of_a_tls_controller_listener_does_not_claim_authentication() {
    let dir = tempfile::tempdir().unwrap();
    make_certificates(dir.path());
    let path = |name: &str| dir.path().join(name).display().to_string();
    let cluster = TestCluster::builder()
        .brokers(2)
        .config("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL")
        .config("listener.name.controller.ssl.keystore.type", "PEM")
        .config("listener.name.controller.ssl.keystore.location", &path("good.pem"))
        .config("listener.name.controller.ssl.truststore.type", "PEM")
        .config("listener.name.controller.ssl.truststore.location", &path("ca.pem"))
        .config("listener.name.controller.ssl.client.auth", "required")
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:ANONYMOUS;User:CN=good")
        .start_blocking()
        .unwrap();
    let (exit, printed) = run(cluster.bootstrap(), "doctor", &[]);
    assert_eq!(exit, Some(0), "{printed}");
    assert_eq!(printed.matches("broker authentication was not tested").count(), 2, "{printed}");
}

/// Starts two brokers whose listener `OUTSIDE` advertises these addresses.
fn start_advertising(addresses: [&str; 2]) -> TestCluster {
    let mut ports = ottla_testkit::ReservedPorts::default();
    let controllers = [(); 2].map(|()| format!("127.0.0.1:{}", ports.reserve().unwrap()));
    let mut builder = TestCluster::builder()
        .brokers(2)
        .config("controller.quorum.voters", &format!("1@{},2@{}", controllers[0], controllers[1]))
        .config(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
        );
    for ((node, address), own) in (1..).zip(addresses).zip(controllers) {
        let listeners = format!("PLAINTEXT://127.0.0.1:0,OUTSIDE://127.0.0.1:0,CONTROLLER://{own}");
        builder = builder.config_of(node, "listeners", &listeners);
        let advertised = format!("PLAINTEXT://127.0.0.1:0,OUTSIDE://{address}");
        builder = builder.config_of(node, "advertised.listeners", &advertised);
    }
    builder.start_blocking().unwrap()
}

async fn forward(port: tokio::net::TcpListener, target: String) {
    while let Ok((mut client, _)) = port.accept().await {
        let Ok(mut broker) = tokio::net::TcpStream::connect(&target).await else { return };
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut broker).await });
    }
}

#[test]
fn an_address_that_leads_to_another_broker_fails() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let other = TestCluster::start().unwrap();
    let foreign = format!("leads to cluster {}", other.cluster_id());
    // Which forwarded port each broker advertises. Port 2 leads to the other cluster.
    for (advertised, commands, cause) in [
        ([1, 0], &["doctor"][..], "leads to broker 2, not to broker 1"),
        ([0, 0], &["doctor", "cluster health"], "brokers 1, 2 advertise the same address"),
        ([0, 2], &["doctor"], &foreign),
    ] {
        let ports = [(); 3]
            .map(|()| runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap());
        let addresses = ports.each_ref().map(|port| port.local_addr().unwrap().to_string());
        let cluster = start_advertising(advertised.map(|index: usize| addresses[index].as_str()));
        let outside = |node| cluster.listener_of(node, "OUTSIDE").unwrap();
        for (port, target) in ports.into_iter().zip([outside(1), outside(2), other.bootstrap()]) {
            runtime.spawn(forward(port, target.to_owned()));
        }
        for command in commands {
            let (exit, printed) = run(&addresses[0], command, &[]);
            assert_eq!(exit, Some(3), "{printed}");
            assert!(
                printed.contains(cause) && printed.contains("advertised.listeners"),
                "{printed}"
            );
        }
    }
}

#[test]
fn a_lost_majority_of_the_controllers_fails() {
    let mut cluster = TestCluster::builder().brokers(3).start_blocking().unwrap();
    let address = cluster.listener_of(1, "PLAINTEXT").unwrap().to_owned();
    cluster.kill(2);
    cluster.kill(3);
    let deadline = SystemTime::now() + Duration::from_secs(120);
    // The survivor takes a moment to notice.
    while !run(&address, "doctor", &[]).1.contains("clients fail at quorum") {
        assert!(SystemTime::now() < deadline, "doctor does not report the quorum");
    }
}

#[test]
fn bootstrap_addresses_of_different_clusters_fail() {
    let clusters = [(); 2].map(|()| TestCluster::start().unwrap());
    let doctor = |other: usize| {
        run(&format!("{},{}", clusters[0].bootstrap(), clusters[other].bootstrap()), "doctor", &[])
    };
    let (exit, printed) = doctor(1);
    assert_eq!(exit, Some(3), "{printed}");
    assert!(printed.contains("2 different clusters"), "{printed}");
    assert!(clusters.iter().all(|cluster| printed.contains(cluster.cluster_id())), "{printed}");
    assert_eq!(doctor(0).0, Some(0));
}

#[test]
fn a_default_replication_factor_above_the_number_of_brokers_is_reported() {
    for (auto_create, code) in [("true", 3), ("false", 0)] {
        let cluster = TestCluster::builder()
            .config("default.replication.factor", "3")
            .config("auto.create.topics.enable", auto_create)
            .start_blocking()
            .unwrap();
        let (exit, printed) = run(cluster.bootstrap(), "doctor", &[]);
        assert_eq!(exit, Some(code), "{printed}");
        assert!(printed.contains("factor is 3, but the cluster has 1 broker"), "{printed}");
    }
}

#[test]
fn the_steps_that_a_client_may_not_run_are_named() {
    let cluster = TestCluster::builder()
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true")
        .start_blocking()
        .unwrap();
    // With this ACL, nobody else may describe the cluster.
    assert_eq!(run(cluster.bootstrap(), "acl grant ann describe cluster", &[]).0, Some(0));
    let (exit, printed) = run(cluster.bootstrap(), "doctor", &[]);
    assert_eq!(exit, Some(0), "{printed}");
    assert!(
        printed.contains("not checked: clock, settings, object store, broker task"),
        "{printed}"
    );
}
