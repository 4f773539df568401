//! Admin clients on a controller listener, as `--bootstrap-controller` uses it (KIP-919).
//!
//! Covers who is served, what is served, and that no client can pass for a broker. Kafka's own tools run in
//! `tests/kafka-tests`.

use std::path::Path;

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeClusterRequest, DescribeClusterResponse, DescribeQuorumRequest,
    IncrementalAlterConfigsRequest, MetadataRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use ottla_authentication::{ClientSecurity, Stream};
use ottla_broker::Broker;
use ottla_integration::free_address;
use ottla_integration::typed::call;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame;
use ottla_security::acl::{Operation, PatternKind, ResourceKind};
use ottla_security::cluster_secret;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::scram::ScramHash;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::security::{SCRAM, allow, as_user, key_store_path, password, start, tls_client};

const ANONYMOUS: ClientSecurity = ClientSecurity { tls: None, login: None };
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const ACCOUNTS: &str = "listener.name.controller.plain.sasl.jaas.config=x.PlainLoginModule required \
                        username=\"admin\" password=\"geheim\" user_admin=\"geheim\" user_bob=\"eigen\";";
/// A peer link's magic, and the length of a frame that is too short for a handshake.
const PEER_LINK: &[u8] = b"OTTLAPR1\0\0\0\x01";

/// Starts a dedicated controller that forms a cluster, and returns its address.
async fn start_controller(protocol: &str, more: &[&str]) -> (Broker, String) {
    let address = free_address();
    let own = [
        "node.id=101".to_owned(),
        "process.roles=controller".to_owned(),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("listeners=CONTROLLER://{address}"),
        format!("listener.security.protocol.map=CONTROLLER:{protocol}"),
        format!("controller.quorum.voters=101@{address}"),
    ];
    let settings: Vec<&str> = own.iter().map(String::as_str).chain(more.iter().copied()).collect();
    (start(&settings).await, address)
}

fn secret_in(dir: &Path) -> String {
    let path = dir.join("secret");
    std::fs::write(&path, cluster_secret::format_line([1; 4], &[7; 32])).unwrap();
    format!("ottla.cluster.secret.file={}", path.display())
}

/// Connects as Kafka's clients do: TLS, ApiVersions, and then SASL.
async fn connect(address: &str, security: &ClientSecurity) -> std::io::Result<Stream> {
    let mut stream = Stream::Tcp(TcpStream::connect(address).await?);
    if let Some(tls) = &security.tls {
        stream = tls.connect("localhost", stream).await?;
    }
    assert_eq!(call(&mut stream, 0, &ApiVersionsRequest::default()).await.error_code, 0);
    security.log_in("localhost", &mut stream).await?;
    Ok(stream)
}

async fn controllers(stream: &mut Stream) -> DescribeClusterResponse {
    call(stream, 1, &DescribeClusterRequest::default().with_endpoint_type(2)).await
}

async fn error_for(address: &str, security: &ClientSecurity) -> ErrorCode {
    let mut stream = connect(address, security).await.unwrap();
    ErrorCode::from_code(controllers(&mut stream).await.error_code)
}

/// Whether the node closes the connection without a response to these bytes.
async fn is_closed_by(mut stream: Stream, bytes: &[u8]) -> bool {
    stream.write_all(bytes).await.unwrap();
    stream.flush().await.unwrap();
    stream.read_u8().await.is_err()
}

fn set_broker_config(node: &'static str) -> IncrementalAlterConfigsRequest {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str("log.retention.ms"))
        .with_value(Some(StrBytes::from_static_str("60000")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(4)
        .with_resource_name(StrBytes::from_static_str(node))
        .with_configs(vec![config]);
    IncrementalAlterConfigsRequest::default().with_resources(vec![resource])
}

#[tokio::test]
async fn a_dedicated_controller_serves_admin_requests_and_no_others() {
    let (controller, address) = start_controller("PLAINTEXT", &[]).await;
    let mut admin = connect(&address, &ANONYMOUS).await.unwrap();
    let cluster = controllers(&mut admin).await;
    assert_eq!((cluster.error_code, cluster.endpoint_type, cluster.controller_id.0), (0, 2, 101));
    let listed = cluster.brokers.iter().map(|node| format!("{}:{}", node.host, node.port));
    assert_eq!(listed.collect::<Vec<_>>(), std::slice::from_ref(&address));
    assert_eq!(*cluster.cluster_id, controller.cluster_id());
    let quorum = call(&mut admin, 2, &ottla_client::quorum::request()).await;
    assert_eq!(quorum.topics[0].partitions[0].leader_id.0, 101);
    // That is how an operator repairs the config of a broker that cannot start.
    assert_eq!(call(&mut admin, 1, &set_broker_config("7")).await.responses[0].error_code, 0);

    let brokers = call(&mut admin, 1, &DescribeClusterRequest::default()).await;
    assert_eq!(brokers.error_code, ErrorCode::MismatchedEndpointType.code());
    let apis = call(&mut admin, 0, &ApiVersionsRequest::default()).await.api_keys;
    let has = |key| apis.iter().any(|api| api.api_key == key);
    assert!(has(DescribeQuorumRequest::KEY) && !has(MetadataRequest::KEY));
    let metadata = frame::encode_request(9, 1, None, &MetadataRequest::default()).unwrap();
    assert!(is_closed_by(admin, &metadata).await);
    controller.shutdown().await;
}

#[tokio::test]
async fn only_the_controller_listener_of_a_combined_node_lists_controllers() {
    let address = free_address();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{address}");
    let voters = format!("controller.quorum.voters=1@{address}");
    let common = [&*listeners, "controller.listener.names=CONTROLLER"];
    // Without voters the node is standalone.
    for more in [&[&*voters][..], &[]] {
        let node = start(&[&common, more].concat()).await;
        let mut admin = connect(&address, &ANONYMOUS).await.unwrap();
        let own = &controllers(&mut admin).await.brokers[0];
        assert_eq!(format!("{}:{}", own.host, own.port), address);
        let brokers = call(&mut admin, 9, &MetadataRequest::default()).await.brokers;
        assert_eq!(brokers.len(), 1, "released versions served every API here");
        let mut client = connect(&node.bootstrap(), &ANONYMOUS).await.unwrap();
        let code = controllers(&mut client).await.error_code;
        assert_eq!(code, ErrorCode::MismatchedEndpointType.code());
        let other = call(&mut client, 1, &set_broker_config("7")).await;
        assert_eq!(other.responses[0].error_code, ErrorCode::InvalidRequest.code());
        node.shutdown().await;
    }
}

#[tokio::test]
async fn a_listener_that_cannot_authenticate_clients_tells_them_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let secret = secret_in(dir.path());
    let (controller, address) = start_controller("PLAINTEXT", &[&secret]).await;
    let standalone = start(&[
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
        "controller.listener.names=CONTROLLER",
        &secret,
    ])
    .await;
    for address in [address, standalone.listeners()[1].1.to_string()] {
        let mut client = connect(&address, &ANONYMOUS).await.unwrap();
        let response = controllers(&mut client).await;
        assert_eq!(response.error_code, ErrorCode::SaslAuthenticationFailed.code());
        assert!(response.error_message.unwrap().contains("--bootstrap-server"));
        assert!(response.cluster_id.is_empty() && client.read_u8().await.is_err());
        let change = frame::encode_request(1, 1, None, &set_broker_config("")).unwrap();
        assert!(is_closed_by(connect(&address, &ANONYMOUS).await.unwrap(), &change).await);
        assert!(connect(&address, &as_user(SCRAM, "ann", "anders")).await.is_err());
    }
    controller.shutdown().await;
    standalone.shutdown().await;
}

#[tokio::test]
async fn users_log_in_and_need_acls_with_and_without_a_cluster_secret() {
    let dir = tempfile::tempdir().unwrap();
    let secret = secret_in(dir.path());
    let common = [
        AUTHORIZER,
        ACCOUNTS,
        "super.users=User:admin",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
        "sasl.mechanism.controller.protocol=PLAIN",
    ];
    for more in [&[&*secret][..], &[]] {
        let (controller, address) =
            start_controller("SASL_PLAINTEXT", &[&common, more].concat()).await;
        assert!(connect(&address, &as_user(Mechanism::Plain, "admin", "falsch")).await.is_err());
        let change = frame::encode_request(1, 1, None, &set_broker_config("")).unwrap();
        assert!(is_closed_by(connect(&address, &ANONYMOUS).await.unwrap(), &change).await);
        let login = as_user(Mechanism::Plain, "admin", "geheim");
        let mut admin = connect(&address, &login).await.unwrap();
        assert_eq!(call(&mut admin, 0, &password("ann", "anders")).await.results[0].error_code, 0);
        let ann = as_user(SCRAM, "ann", "anders");
        assert_eq!(error_for(&address, &ann).await, ErrorCode::ClusterAuthorizationFailed);
        let mut acl = allow("User:ann", Operation::Alter);
        acl.creations[0].resource_type = ResourceKind::Cluster.id();
        acl.creations[0].resource_name = StrBytes::from_static_str("kafka-cluster");
        acl.creations[0].resource_pattern_type = PatternKind::Literal.id();
        assert_eq!(call(&mut admin, 2, &acl).await.results[0].error_code, 0);
        assert_eq!(error_for(&address, &ann).await, ErrorCode::None);
        let mut client = connect(&address, &ann).await.unwrap();
        let denied = call(&mut client, 1, &set_broker_config("")).await.responses[0].error_code;
        assert_eq!(denied, ErrorCode::ClusterAuthorizationFailed.code());
        controller.shutdown().await;
    }
}

#[tokio::test]
async fn beside_a_cluster_secret_no_user_can_open_a_peer_link() {
    let dir = tempfile::tempdir().unwrap();
    let settings = [
        &*secret_in(dir.path()),
        ACCOUNTS,
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
        "ottla.cluster.scram.users=SCRAM-SHA-512=[name=ann,password=anders]",
    ];
    let (controller, address) = start_controller("SASL_PLAINTEXT", &settings).await;
    let scram = Mechanism::Scram(ScramHash::Sha512);
    let logs_in_as_broker = async |login: &ClientSecurity| {
        let socket = TcpStream::connect(&address).await.unwrap();
        login.handshake("localhost", Stream::Tcp(socket)).await.is_ok()
    };
    for user in [as_user(Mechanism::Plain, "admin", "geheim"), as_user(scram, "ann", "anders")] {
        assert_eq!(error_for(&address, &user).await, ErrorCode::None);
        assert!(!logs_in_as_broker(&user).await);
        assert!(is_closed_by(connect(&address, &user).await.unwrap(), PEER_LINK).await);
    }
    let line = cluster_secret::format_line([1; 4], &[7; 32]);
    let (name, secret) = line.trim().split_once(':').unwrap();
    assert!(logs_in_as_broker(&as_user(scram, name, secret)).await);
    assert!(connect(&address, &as_user(scram, name, secret)).await.is_err(), "it is no user");
    controller.shutdown().await;
}

#[tokio::test]
async fn a_certificate_authenticates_a_client_beside_a_cluster_secret() {
    let dir = tempfile::tempdir().unwrap();
    let location =
        |key: &str, name: &str| format!("{key}.location={}", key_store_path(name).display());
    let settings = [
        &*secret_in(dir.path()),
        &location("ssl.keystore", "java.p12"),
        "ssl.keystore.password=geheim",
        &location("ssl.truststore", "trust.jks"),
        "ssl.truststore.password=geheim",
        "ssl.client.auth=requested",
    ];
    let (controller, address) = start_controller("SSL", &settings).await;
    let known = tls_client(Some("plain.pem"));
    assert_eq!(error_for(&address, &known).await, ErrorCode::None);
    assert_eq!(error_for(&address, &tls_client(None)).await, ErrorCode::SaslAuthenticationFailed);
    let socket = Stream::Tcp(TcpStream::connect(&address).await.unwrap());
    let without_secret = known.handshake("localhost", socket).await.unwrap();
    assert!(is_closed_by(without_secret, PEER_LINK).await);
    controller.shutdown().await;
}
