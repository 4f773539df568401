//! End-to-end tests of authentication and authorization: passwords, ACLs and certificates.
//!
//! They go from creating a user to checking what the user may do. The permissions of each API are tested in
//! `ottla_authorization`. The SASL messages are not tested here.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest,
    CreateTopicsRequest, DescribeClusterRequest, MetadataRequest, ProduceRequest,
    SaslAuthenticateRequest, SaslHandshakeRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_authentication::{ClientSecurity, Stream};
use ottla_broker::{Broker, BrokerOptions, Storage, host::Host};
use ottla_config::loader::{self, Sources};
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_differential::scenario::authorization;
use ottla_differential::schema::Schemas;
use ottla_harness::TestCluster;
use ottla_integration::http::{get, metric_value};
use ottla_integration::typed::call;
use ottla_integration::{free_address, wait_until};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::acl::{Operation, PatternKind, Permission, ResourceKind};
use ottla_security::cluster_secret;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;
use ottla_security::sasl::scram::ScramHash;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub(crate) const SCRAM: Mechanism = Mechanism::Scram(ScramHash::Sha256);

pub(crate) async fn start(settings: &[&str]) -> Broker {
    start_on(Storage::Memory, settings).await
}

async fn start_on(storage: Storage, settings: &[&str]) -> Broker {
    let defaults = ["ottla.http.listener=", "offsets.topic.num.partitions=1"];
    let settings = defaults.iter().chain(settings).map(|text| (*text).to_owned()).collect();
    let config = loader::load(&Sources { settings, ..Sources::default() }).unwrap().layers();
    let host = Host::System;
    let options =
        BrokerOptions { config, storage, seed: Some(1), clock: None, host, log_filter: None };
    Broker::start(options).await.unwrap()
}

pub(crate) async fn connect(
    broker: &Broker,
    handshake: &ClientSecurity,
) -> std::io::Result<Stream> {
    let socket = TcpStream::connect(broker.listeners()[0].1).await?;
    handshake.handshake("localhost", Stream::Tcp(socket)).await
}

pub(crate) fn as_user(mechanism: Mechanism, user: &str, password: &str) -> ClientSecurity {
    let (user, secret) = (user.to_owned(), password.to_owned());
    ClientSecurity {
        tls: None,
        login: Some(Login { mechanism, user, secret, is_delegated: false }.into()),
    }
}

fn topic(name: &'static str) -> TopicName {
    TopicName(StrBytes::from_static_str(name))
}

/// The error code for topic "orders" in this client's Metadata response.
async fn orders_topic_error(stream: &mut Stream) -> ErrorCode {
    let requested = MetadataRequestTopic::default().with_name(Some(topic("orders")));
    let request = MetadataRequest::default().with_topics(Some(vec![requested]));
    let response = call(stream, 9, &request).await;
    ErrorCode::from_code(response.topics[0].error_code)
}

pub(crate) fn password(user: &'static str, password: &str) -> AlterUserScramCredentialsRequest {
    let hash = ScramHash::Sha256;
    let salted = hash.salted_password(password, b"salt", NonZeroU32::new(4096).unwrap());
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(StrBytes::from_static_str(user))
        .with_mechanism(hash.id())
        .with_iterations(4096)
        .with_salt(Bytes::from_static(b"salt"))
        .with_salted_password(salted.into());
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])
}

pub(crate) fn allow(user: &'static str, operation: Operation) -> CreateAclsRequest {
    let creation = AclCreation::default()
        .with_resource_type(ResourceKind::Topic.id())
        .with_resource_name(StrBytes::from_static_str("ord"))
        .with_resource_pattern_type(PatternKind::Prefixed.id())
        .with_principal(StrBytes::from_static_str(user))
        .with_host(StrBytes::from_static_str("*"))
        .with_operation(operation.id())
        .with_permission_type(Permission::Allow.id());
    CreateAclsRequest::default().with_creations(vec![creation])
}

#[tokio::test]
async fn an_administrator_creates_a_user_and_grants_it_an_acl() {
    let broker = start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "security.inter.broker.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required \
         user_admin=\"geheim\";",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
    ])
    .await;
    assert!(connect(&broker, &as_user(Mechanism::Plain, "admin", "falsch")).await.is_err());
    assert!(
        connect(&broker, &as_user(SCRAM, "ann", "anders")).await.is_err(),
        "the user does not exist"
    );
    let mut admin = connect(&broker, &as_user(Mechanism::Plain, "admin", "geheim")).await.unwrap();
    let made = call(&mut admin, 0, &password("ann", "anders")).await;
    assert_eq!(made.results[0].error_code, 0);
    let create = CreatableTopic::default()
        .with_name(topic("orders"))
        .with_num_partitions(1)
        .with_replication_factor(1);
    let create = CreateTopicsRequest::default().with_topics(vec![create]).with_timeout_ms(9_000);
    assert_eq!(call(&mut admin, 5, &create).await.topics[0].error_code, 0);

    let mut ann = connect(&broker, &as_user(SCRAM, "ann", "anders")).await.unwrap();
    assert_eq!(orders_topic_error(&mut ann).await, ErrorCode::TopicAuthorizationFailed);
    let own = call(&mut ann, 2, &allow("User:ann", Operation::All)).await;
    assert_eq!(own.results[0].error_code, ErrorCode::ClusterAuthorizationFailed.code());
    let given = call(&mut admin, 2, &allow("User:ann", Operation::Read)).await;
    assert_eq!(given.results[0].error_code, 0);
    assert_eq!(
        orders_topic_error(&mut ann).await,
        ErrorCode::None,
        "the new ACL applies to the existing connection"
    );
    let denied = call(&mut ann, 5, &create).await;
    assert_eq!(denied.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
    broker.shutdown().await;
}

pub(crate) fn key_store_path(name: &str) -> PathBuf {
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/src/stores/files");
    Path::new(files).join(name)
}

pub(crate) fn tls_client(key: Option<&str>) -> ClientSecurity {
    let file = |name: &str| KeyStoreConfig::File {
        path: key_store_path(name),
        format: KeyStoreFormat::Pem,
        password: None,
    };
    let config = TlsConfig {
        key_store: key.map(file),
        key_password: None,
        trust_store: Some(file("ca.pem")),
        client_auth: ClientAuth::None,
        protocols: vec!["TLSv1.3".to_owned()],
        cipher_suites: Vec::new(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    };
    ClientSecurity { tls: Some(TlsClient::new(&config, HostCheck::Strict).unwrap()), login: None }
}

#[tokio::test]
async fn a_client_certificate_sets_the_principal() {
    let location =
        |key: &str, name: &str| format!("{key}.location={}", key_store_path(name).display());
    let (key, trust) =
        (location("ssl.keystore", "java.p12"), location("ssl.truststore", "trust.jks"));
    let broker = start(&[
        "listeners=SSL://127.0.0.1:0",
        "auto.create.topics.enable=false",
        "security.inter.broker.protocol=SSL",
        &key,
        "ssl.keystore.password=geheim",
        &trust,
        "ssl.truststore.password=geheim",
        "ssl.client.auth=requested",
        "ssl.principal.mapping.rules=RULE:^CN=(.*?),.*$/$1/",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:broker",
    ])
    .await;
    let mut known = connect(&broker, &tls_client(Some("plain.pem"))).await.unwrap();
    let mut unknown = connect(&broker, &tls_client(None)).await.unwrap();
    assert_eq!(orders_topic_error(&mut known).await, ErrorCode::UnknownTopicOrPartition);
    assert_eq!(orders_topic_error(&mut unknown).await, ErrorCode::TopicAuthorizationFailed);
    broker.shutdown().await;
}

/// Starts the peer handshake without authenticating, and returns the bytes received. There should be none.
async fn unauthenticated_peer_response(address: &str) -> Vec<u8> {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(b"OTTLAPR1\0\0\0\x01").await.unwrap();
    let mut response = Vec::new();
    // The broker may close or reset the connection.
    let _cut = socket.read_to_end(&mut response).await;
    response
}

#[tokio::test]
async fn brokers_authenticate_to_each_other() {
    let location = |name: &str| key_store_path(name).display().to_string();
    let cluster = TestCluster::builder()
        .brokers(3)
        .config("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_SSL")
        .config("listener.name.controller.ssl.keystore.location", &location("java.p12"))
        .config("listener.name.controller.ssl.keystore.password", "geheim")
        .config("listener.name.controller.ssl.truststore.location", &location("trust.jks"))
        .config("listener.name.controller.ssl.truststore.password", "geheim")
        .config("listener.name.controller.sasl.enabled.mechanisms", "SCRAM-SHA-256")
        .config("sasl.mechanism.controller.protocol", "SCRAM-SHA-256")
        .config(
            "listener.name.controller.scram-sha-256.sasl.jaas.config",
            "x.ScramLoginModule required username=\"broker\" password=\"geheim\";",
        )
        .topic_with("orders", |topic| topic.replicas(3))
        .start()
        .await
        .unwrap();
    assert_eq!(cluster.produce("orders", 0, &[(b"", b"one")]).await.unwrap(), 0);
    assert_eq!(cluster.records("orders").await.unwrap().len(), 1);
    let voters = cluster.config_of(1, "controller.quorum.voters").unwrap();
    let (_, address) = voters.split(',').next().unwrap().split_once('@').unwrap();
    let response = unauthenticated_peer_response(address).await;
    // 0x15 starts a TLS alert.
    assert!(response.is_empty() || response[0] == 0x15, "{response:?}");
}

#[tokio::test]
async fn a_shared_secret_is_all_that_brokers_need() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    std::fs::write(&secret, cluster_secret::format_line([1; 4], &[7; 32])).unwrap();
    let cluster = TestCluster::builder()
        .brokers(3)
        .config("ottla.cluster.secret.file", secret.to_str().unwrap())
        .config("ottla.http.listener", "127.0.0.1:0")
        // Any peer that knows the secret is a broker, and need not be listed as a super user.
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("allow.everyone.if.no.acl.found", "true")
        .topic_with("orders", |topic| topic.replicas(3))
        .start()
        .await
        .unwrap();
    assert_eq!(cluster.produce("orders", 0, &[(b"", b"one")]).await.unwrap(), 0);
    let voters = cluster.config_of(1, "controller.quorum.voters").unwrap();
    let (_, address) = voters.split(',').next().unwrap().split_once('@').unwrap();
    assert_eq!(unauthenticated_peer_response(address).await, b"");
    let other = as_user(Mechanism::Scram(ScramHash::Sha512), "brokers-01010101", "geheim");
    let socket = TcpStream::connect(address).await.unwrap();
    assert!(
        other.handshake("localhost", Stream::Tcp(socket)).await.is_err(),
        "the right user name with a wrong password is rejected"
    );
    wait_until("both refusals to be counted", || {
        let text = get(cluster.http_address_of(1).unwrap(), "/metrics");
        metric_value(&text, "ottla_connections_refused_total").filter(|count| *count >= 2.0)
    });
}

#[tokio::test]
async fn failed_authentication_closes_the_connection() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.jsonl");
    let broker = start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "security.inter.broker.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        ADMIN,
        "connections.max.reauth.ms=600000",
        "connection.failed.authentication.delay.ms=50",
        &format!("ottla.audit.log=file:{}", path.display()),
    ])
    .await;
    let mut ann = connect(&broker, &as_user(Mechanism::Plain, "ann", "anders")).await.unwrap();
    let hello = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    let word = |text: &'static str| SaslAuthenticateRequest::default().with_auth_bytes(text.into());
    assert_eq!(call(&mut ann, 1, &hello).await.error_code, 0);
    assert_eq!(
        call(&mut ann, 2, &word("\0ann\0anders")).await.error_code,
        0,
        "reauthentication succeeds"
    );
    assert_eq!(call(&mut ann, 1, &hello).await.error_code, 0);
    let began = Instant::now();
    let refused = call(&mut ann, 2, &word("\0admin\0falsch")).await;
    assert_eq!(refused.error_code, ErrorCode::SaslAuthenticationFailed.code());
    assert!(began.elapsed() >= Duration::from_millis(50), "a failed login is delayed");
    assert_eq!(ann.read(&mut [0; 1]).await.unwrap(), 0, "the connection is closed");
    broker.shutdown().await;
    let text = std::fs::read_to_string(&path).unwrap();
    let refused = text.lines().filter(|line| line.contains(r#""event":"login","allowed":false"#));
    assert_eq!(refused.count(), 1, "{text}");
    assert!(text.contains("(user 'admin')"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_are_counted_apart_from_other_refusals() {
    let broker = start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "security.inter.broker.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        ADMIN,
        "connections.max.reauth.ms=600000",
        "ottla.http.listener=127.0.0.1:0",
    ])
    .await;
    let http = broker.http_address().unwrap().to_string();
    let value = |series: &str| metric_value(&get(&http, "/metrics"), series);
    let failures_after = |refusals: f64| {
        wait_until("the refusal to be counted", || {
            value("ottla_connections_refused_total").filter(|count| *count >= refusals)
        });
        let name = "kafka_server_socket_server_metrics_failed_authentication_total";
        value(&format!("{name}{{listener=\"SASL_PLAINTEXT\"}}"))
    };
    drop(TcpStream::connect(broker.listeners()[0].1).await.unwrap());
    assert_eq!(failures_after(1.0), Some(0.0), "a TCP health check");
    assert!(connect(&broker, &as_user(Mechanism::Plain, "ann", "wrong")).await.is_err());
    assert_eq!(failures_after(2.0), Some(1.0), "a wrong password");
    let mut ann = connect(&broker, &as_user(Mechanism::Plain, "ann", "anders")).await.unwrap();
    let hello = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
    assert_eq!(call(&mut ann, 1, &hello).await.error_code, 0);
    let login = SaslAuthenticateRequest::default().with_auth_bytes("\0ann\0wrong".into());
    assert_ne!(call(&mut ann, 2, &login).await.error_code, 0);
    assert_eq!(failures_after(3.0), Some(2.0), "a failed re-authentication");
    broker.shutdown().await;
}

/// Starts a node that requires SASL from clients and has no inter-broker authentication configured.
async fn start_secured(node: u16, dir: &Path, controller: &str, more: &[&str]) -> Broker {
    let address = match node {
        1 => controller,
        _ => "127.0.0.1:0",
    };
    let settings = [
        format!("node.id={node}"),
        format!("log.dirs={}/{node}", dir.display()),
        format!("listeners=SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://{address}"),
        format!("controller.quorum.bootstrap.servers={controller}"),
        format!("process.roles={}", if node == 1 { "broker,controller" } else { "broker" }),
        "controller.listener.names=CONTROLLER".to_owned(),
        "security.inter.broker.protocol=SASL_PLAINTEXT".to_owned(),
        "sasl.enabled.mechanisms=PLAIN".to_owned(),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
    ];
    let settings: Vec<&str> =
        settings.iter().map(String::as_str).chain(more.iter().copied()).collect();
    start_on(Storage::Disk, &settings).await
}

const ADMIN: &str = "listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required \
                     user_admin=\"geheim\" user_ann=\"anders\";";
const SUPER: &str = "super.users=User:admin";

/// Whether a peer with this account in its config can authenticate as a broker.
async fn accepts_as_broker(address: &str, user: &str, password: &str) -> bool {
    let line = cluster_secret::line_for_account(user, password);
    let (name, secret) = line.trim().split_once(':').unwrap();
    let handshake = as_user(Mechanism::Scram(ScramHash::Sha512), name, secret);
    let socket = TcpStream::connect(address).await.unwrap();
    handshake.handshake("localhost", Stream::Tcp(socket)).await.is_ok()
}

/// Whether an unauthenticated client gets past authentication. The authorizer may still deny its request.
async fn serves_unauthenticated(address: &str) -> bool {
    let mut stream = Stream::Tcp(TcpStream::connect(address).await.unwrap());
    let response = call(&mut stream, 0, &DescribeClusterRequest::default()).await;
    response.error_code != ErrorCode::SaslAuthenticationFailed.code()
}

#[tokio::test]
async fn a_new_cluster_with_sasl_clients_requires_peer_authentication() {
    let (dir, controller) = (tempfile::tempdir().unwrap(), free_address());
    let first = start_secured(1, dir.path(), &controller, &[ADMIN, SUPER]).await;
    assert_eq!(unauthenticated_peer_response(&controller).await, b"");
    assert!(!serves_unauthenticated(&controller).await);
    assert!(accepts_as_broker(&controller, "admin", "geheim").await);
    assert!(!accepts_as_broker(&controller, "admin", "own").await);
    assert!(!accepts_as_broker(&controller, "ann", "anders").await, "ann is not a super user");
    let second = start_secured(2, dir.path(), &controller, &[ADMIN, SUPER]).await;
    assert_eq!(second.cluster_id(), first.cluster_id());
    // The second broker has learned that the cluster requires peer authentication.
    let (_, address) = &second.listeners()[1];
    assert!(!serves_unauthenticated(&address.to_string()).await);
    second.shutdown().await;
    first.shutdown().await;
}

#[tokio::test]
async fn an_existing_cluster_requires_peer_authentication_only_once_enabled() {
    let (dir, controller) = (tempfile::tempdir().unwrap(), free_address());
    let start = async |more: &[&str]| start_secured(1, dir.path(), &controller, more).await;
    // Forms the cluster as older releases did, without peer authentication.
    start(&[ADMIN, "super.users=User:admin;User:ANONYMOUS"]).await.shutdown().await;
    let first = start(&[ADMIN, SUPER]).await;
    assert!(serves_unauthenticated(&controller).await);
    let own = "listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required \
               user_admin=\"own\";";
    let second = start_secured(2, dir.path(), &controller, &[own, SUPER]).await;
    assert_eq!(
        second.cluster_id(),
        first.cluster_id(),
        "the existing cluster still accepts the broker"
    );
    second.shutdown().await;
    first.shutdown().await;
    for closing in [&["ottla.cluster.secret.required=true"][..], &[]] {
        let first = start(&[&[ADMIN, SUPER], closing].concat()).await;
        assert!(
            !serves_unauthenticated(&controller).await,
            "authentication stays required after the setting is removed"
        );
        assert!(accepts_as_broker(&controller, "admin", "geheim").await);
        first.shutdown().await;
    }
}

#[tokio::test]
async fn controllers_with_an_authorizer_do_not_form_an_open_cluster() {
    let class = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let addresses = [free_address(), free_address()];
    let start = |node: usize| {
        let settings = vec![
            format!("node.id={}", node + 1),
            format!("listeners=CONTROLLER://{}", addresses[node]),
            format!("controller.quorum.bootstrap.servers={}", addresses.join(",")),
            format!("authorizer.class.name={class}"),
            "process.roles=controller".to_owned(),
            "controller.listener.names=CONTROLLER".to_owned(),
            "ottla.http.listener=".to_owned(),
        ];
        let config = loader::load(&Sources { settings, ..Sources::default() }).unwrap().layers();
        let (storage, host) = (Storage::Memory, Host::System);
        Box::pin(Broker::start(BrokerOptions {
            config,
            storage,
            seed: None,
            clock: None,
            host,
            log_filter: None,
        }))
    };
    let started = tokio::select! {
        first = start(0) => first,
        second = start(1) => second,
    };
    let refusal = started.unwrap_err().to_string();
    assert!(refusal.contains("refusing to form") && refusal.contains("secret.file"), "{refusal}");
}

#[tokio::test]
async fn the_audit_log_records_operations_and_rejected_clients() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.jsonl");
    let broker = start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "security.inter.broker.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required \
         user_admin=\"geheim\" user_ann=\"anders\";",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
        &format!("ottla.audit.log=file:{}", path.display()),
    ])
    .await;
    assert!(connect(&broker, &as_user(Mechanism::Plain, "admin", "falsch")).await.is_err());
    let mut admin = connect(&broker, &as_user(Mechanism::Plain, "admin", "geheim")).await.unwrap();
    let create = CreatableTopic::default().with_name(topic("orders")).with_num_partitions(1);
    let create = create.with_replication_factor(1);
    let create = CreateTopicsRequest::default().with_topics(vec![create]).with_timeout_ms(9_000);
    call(&mut admin, 5, &create).await;
    let mut ann = connect(&broker, &as_user(Mechanism::Plain, "ann", "anders")).await.unwrap();
    call(&mut ann, 5, &create).await;
    call(&mut ann, 5, &create).await;
    drop((admin, ann));
    broker.shutdown().await;
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(!["geheim", "anders", "falsch"].iter().any(|secret| text.contains(secret)), "{text}");
    let entries = text.lines().map(|line| {
        let entry: Value = serde_json::from_str(line).unwrap();
        let parts = ["event", "principal", "operation", "resource", "allowed"];
        parts.map(|part| entry[part].to_string().replace('"', "")).join(" ")
    });
    let entries: Vec<String> = entries.collect();
    let count = |wanted: &str| entries.iter().filter(|line| *line == wanted).count();
    assert_eq!(count("login null null null false"), 1, "{entries:?}");
    assert_eq!(count("login User:ann null null true"), 1, "{entries:?}");
    assert_eq!(count("access User:admin CREATE CLUSTER true"), 1, "{entries:?}");
    assert_eq!(count("access User:admin CREATE TOPIC true"), 1, "{entries:?}");
    assert_eq!(count("access User:ann CREATE TOPIC false"), 2, "every attempt: {entries:?}");
}

#[tokio::test]
async fn the_audit_log_may_be_a_topic_of_the_cluster() {
    let cluster = TestCluster::builder()
        .brokers(3)
        .config("ottla.audit.log", "topic:audit")
        .config("auto.create.topics.enable", "false")
        .topic_with("orders", |topic| topic.replicas(3))
        .start()
        .await
        .unwrap();
    cluster.produce("orders", 0, &[(b"", b"one")]).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let records = cluster.records("audit").await.unwrap_or_default();
        let values = records.iter().filter_map(|record| record.value.as_deref());
        let lines = values.map(|value| serde_json::from_slice::<Value>(value).unwrap());
        let is_written = |line: Value| line["operation"] == "WRITE" && line["name"] == "orders";
        if lines.into_iter().any(is_written) {
            break;
        }
        assert!(Instant::now() < deadline, "{} records", records.len());
        // Paces a poll of the cluster.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The scenarios in `tests/differential` compare each user's responses with Kafka's.
#[test]
fn every_api_has_an_authorization_scenario() {
    const API_VERSIONS: i16 = 18;
    let cluster = TestCluster::builder().start_blocking().unwrap();
    let response =
        ottla_integration::assert_served(cluster.bootstrap(), API_VERSIONS, 0, &json!({}));
    for served in response["ApiKeys"].as_array().unwrap() {
        let key = served["ApiKey"].as_i64().unwrap().try_into().unwrap();
        let name = &Schemas::get().request(key).name;
        assert!(
            authorization::covers(name),
            "{name} has no row in tests/differential's authorization table"
        );
    }
}

/// A request that sets the default quota for client ids.
fn default_quota(key: &'static str, value: f64) -> AlterClientQuotasRequest {
    let entity = EntityData::default()
        .with_entity_type(StrBytes::from_static_str("client-id"))
        .with_entity_name(None);
    let op = OpData::default().with_key(StrBytes::from_static_str(key)).with_value(value);
    let entry = EntryData::default().with_entity(vec![entity]).with_ops(vec![op]);
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

#[tokio::test]
async fn a_client_over_its_quota_is_throttled() {
    let broker = start(&["listeners=PLAINTEXT://127.0.0.1:0"]).await;
    let mut client = connect(&broker, &ClientSecurity::default()).await.unwrap();
    let response = call(&mut client, 1, &default_quota("producer_byte_rate", 1_000.0)).await;
    assert_eq!(response.entries[0].error_code, 0);
    // 11,000 bytes over a ten-second window exceed the quota by one second.
    let long = TopicName(StrBytes::from_string("x".repeat(11_000)));
    let data = TopicProduceData::default().with_name(long);
    let produce = ProduceRequest::default().with_acks(1).with_topic_data(vec![data]);
    let began = Instant::now();
    let throttle_ms = call(&mut client, 9, &produce).await.throttle_time_ms;
    assert!((1_000..2_000).contains(&throttle_ms), "{throttle_ms}");
    assert!(began.elapsed() < Duration::from_millis(900), "the throttled response is not delayed");
    orders_topic_error(&mut client).await;
    assert!(began.elapsed() >= Duration::from_millis(900), "the next request is delayed");

    let response = call(&mut client, 1, &default_quota("controller_mutation_rate", 0.1)).await;
    assert_eq!(response.entries[0].error_code, 0);
    for code in [ErrorCode::None, ErrorCode::ThrottlingQuotaExceeded] {
        let create = CreatableTopic::default()
            .with_name(topic(if code == ErrorCode::None { "one" } else { "two" }))
            .with_num_partitions(3)
            .with_replication_factor(1);
        let create =
            CreateTopicsRequest::default().with_topics(vec![create]).with_timeout_ms(9_000);
        assert_eq!(call(&mut client, 7, &create).await.topics[0].error_code, code.code());
    }
    broker.shutdown().await;
}
