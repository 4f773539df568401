//! The schema registry's TLS, logins, ACLs and audit log, over HTTPS and over a Kafka connection.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_authentication::Stream;
use ottla_broker::Broker;
use ottla_integration::registry::{parse_response, registration, request_text};
use ottla_integration::typed::call;
use ottla_registry_server::{RestRequest, RestResponse};
use ottla_security::acl::Operation;
use ottla_security::sasl::Mechanism;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::security::{
    SCRAM, allow, as_user, connect, key_store_path, password, start, tls_client,
};

async fn secured(audit_log: &Path) -> Broker {
    start(&[
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "security.inter.broker.protocol=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required \
         user_admin=\"secret\";",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin;User:broker",
        "ottla.schema.registry.listener=https://127.0.0.1:0",
        "listener.name.registry.ssl.client.auth=requested",
        "ssl.principal.mapping.rules=RULE:^CN=(.*?),.*$/$1/",
        &format!("ssl.keystore.location={}", key_store_path("java.p12").display()),
        "ssl.keystore.password=geheim",
        &format!("ssl.truststore.location={}", key_store_path("trust.jks").display()),
        "ssl.truststore.password=geheim",
        &format!("ottla.audit.log=file:{}", audit_log.display()),
    ])
    .await
}

/// Registers a schema over HTTPS, and returns the status.
async fn register(broker: &Broker, certificate: Option<&str>, headers: &str, subject: &str) -> u16 {
    let url = broker.schema_registry_url().unwrap();
    let socket = TcpStream::connect(url.strip_prefix("https://").unwrap()).await.unwrap();
    let mut stream =
        tls_client(certificate).handshake("localhost", Stream::Tcp(socket)).await.unwrap();
    let request =
        request_text("POST", &format!("/subjects/{subject}/versions"), headers, &registration("a"));
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = Vec::new();
    let _reset = stream.read_to_end(&mut response).await;
    parse_response(&response).unwrap().0
}

fn basic(credentials: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(credentials))
}

#[tokio::test]
async fn clients_are_the_brokers_users_with_their_acls() {
    let directory = tempfile::tempdir().unwrap();
    let audit_log = directory.path().join("audit.log");
    let broker = secured(&audit_log).await;
    let mut admin = connect(&broker, &as_user(Mechanism::Plain, "admin", "secret")).await.unwrap();
    call(&mut admin, 0, &password("ann", "first")).await;
    for headers in ["", &basic("ann:guess"), "Authorization: Bearer x\r\n"] {
        assert_eq!(register(&broker, None, headers, "orders-value").await, 401, "{headers}");
    }
    assert_eq!(register(&broker, Some("plain.pem"), "", "wages-value").await, 200);
    assert_eq!(register(&broker, None, &basic("ann:first"), "orders-value").await, 403);
    call(&mut admin, 2, &allow("User:ann", Operation::Write)).await;
    assert_eq!(register(&broker, None, &basic("ann:first"), "orders-value").await, 200);
    call(&mut admin, 0, &password("ann", "second")).await;
    assert_eq!(
        register(&broker, None, &basic("ann:first"), "orders-value").await,
        401,
        "not cached"
    );

    let mut ann = connect(&broker, &as_user(SCRAM, "ann", "second")).await.unwrap();
    let response = call(&mut ann, 0, &RestRequest::new("GET", "/subjects", "").to_kafka()).await;
    assert_eq!(RestResponse::from_kafka(&response).unwrap().body, r#"["orders-value"]"#);
    drop((admin, ann));
    broker.shutdown().await;

    let text = std::fs::read_to_string(audit_log).unwrap();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let changes = lines.iter().filter(|line| line["event"] == "schema");
    let changes: Value =
        changes.map(|line| json!([line["principal"], line["subject"], line["allowed"]])).collect();
    let expected = json!([
        ["User:broker", "wages-value", true],
        ["User:ann", "orders-value", false],
        ["User:ann", "orders-value", true],
    ]);
    assert_eq!(changes, expected);
    let logins = lines.iter().filter(|line| line["listener"] == "REGISTRY");
    assert_eq!(logins.filter(|line| line["allowed"] == false).count(), 3);
    assert!(!text.contains("guess"));
}
