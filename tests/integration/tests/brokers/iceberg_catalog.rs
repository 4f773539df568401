//! The built-in Iceberg catalog's listener: its routes, TLS, users, tokens and ACLs.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeClusterRequest, TopicName,
};
use ottla_authentication::{ClientSecurity, Stream};
use ottla_broker::Broker;
use ottla_integration::registry::request_text;
use ottla_integration::typed::call;
use ottla_protocol::extensions::TABLE_DROP;
use ottla_security::acl::Operation;
use ottla_security::sasl::Mechanism;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::security::{allow, as_user, connect, key_store_path, password, start, tls_client};

const TABLES: &str = "/v1/namespaces/kafka/tables";
const ORDERS: &str = "/v1/namespaces/kafka/tables/orders_eu";
const TOKENS: &str = "/v1/oauth/tokens";
const GRANT: &str = "grant_type=client_credentials";
const EXCHANGE: &str = "grant_type=urn:ietf:params:oauth:grant-type:token-exchange&subject_token=";

struct Catalog {
    broker: Broker,
    admin: Stream,
    directory: TempDir,
}

impl Catalog {
    async fn start(settings: &[&str], admin: &ClientSecurity) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = format!("ottla.iceberg.store=file://{}", directory.path().display());
        let audit = format!("ottla.audit.log=file:{}/audit.log", directory.path().display());
        let broker = start(&[settings, &[store.as_str(), audit.as_str()]].concat()).await;
        let admin = connect(&broker, admin).await.unwrap();
        Self { broker, admin, directory }
    }

    async fn open() -> Self {
        let settings =
            ["listeners=PLAINTEXT://127.0.0.1:0", "ottla.iceberg.catalog.listener=127.0.0.1:0"];
        Self::start(&settings, &ClientSecurity { tls: None, login: None }).await
    }

    /// Has the user `ann` with the password `first`.
    async fn secured() -> Self {
        let settings = [
            "listeners=SASL_PLAINTEXT://127.0.0.1:0",
            "security.inter.broker.protocol=SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config=x.PlainLoginModule required \
             user_admin=\"secret\";",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:admin;User:broker",
            "ottla.iceberg.catalog.listener=https://127.0.0.1:0",
            "listener.name.catalog.ssl.client.auth=requested",
            "ssl.principal.mapping.rules=RULE:^CN=(.*?),.*$/$1/",
            &format!("ssl.keystore.location={}", key_store_path("java.p12").display()),
            "ssl.keystore.password=geheim",
            &format!("ssl.truststore.location={}", key_store_path("trust.jks").display()),
            "ssl.truststore.password=geheim",
        ];
        let mut catalog =
            Self::start(&settings, &as_user(Mechanism::Plain, "admin", "secret")).await;
        call(&mut catalog.admin, 0, &password("ann", "first")).await;
        catalog
    }

    async fn create(&mut self, topic: &'static str) {
        let mode = CreatableTopicConfig::default()
            .with_name("ottla.iceberg.mode".into())
            .with_value(Some("raw".into()));
        let topic = CreatableTopic::default()
            .with_name(TopicName(topic.into()))
            .with_num_partitions(1)
            .with_replication_factor(1)
            .with_configs(vec![mode]);
        let response =
            call(&mut self.admin, 5, &CreateTopicsRequest::default().with_topics(vec![topic]))
                .await;
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    /// Deletes a topic after its table's first snapshot.
    async fn delete(&mut self, topic: &'static str, table: &str) {
        let (path, admin) = (format!("{TABLES}/{table}"), basic("admin:secret"));
        let committed = async {
            while self.get(&path, &admin).await.1["metadata"]["snapshots"][0].is_null() {}
        };
        tokio::time::timeout(Duration::from_secs(60), committed).await.unwrap();
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![TopicName(topic.into())])
            .with_timeout_ms(15_000);
        assert_eq!(call(&mut self.admin, 5, &request).await.responses[0].error_code, 0);
    }

    async fn send(&self, certificate: Option<&str>, request: &str) -> (u16, Value) {
        let url = self.broker.iceberg_catalog_url().unwrap();
        let (scheme, address) = url.split_once("://").unwrap();
        let mut stream = Stream::Tcp(TcpStream::connect(address).await.unwrap());
        if scheme == "https" {
            stream = tls_client(certificate).handshake("localhost", stream).await.unwrap();
        }
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut response = Vec::new();
        let _reset = stream.read_to_end(&mut response).await;
        let (head, body) = str::from_utf8(&response).unwrap().split_once("\r\n\r\n").unwrap();
        (
            head.split(' ').nth(1).unwrap().parse().unwrap(),
            serde_json::from_str(body).unwrap_or_default(),
        )
    }

    async fn get(&self, path: &str, headers: &str) -> (u16, Value) {
        self.send(None, &request_text("GET", path, headers, "")).await
    }

    /// The error is OAuth's code.
    async fn token(&self, headers: &str, form: &str) -> Result<String, String> {
        let (status, body) = self.send(None, &request_text("POST", TOKENS, headers, form)).await;
        let text = |name: &str| body[name].as_str().unwrap().to_owned();
        if status == 200 { Ok(text("access_token")) } else { Err(text("error")) }
    }
}

fn basic(credentials: &str) -> String {
    format!("Authorization: Basic {}\r\n", STANDARD.encode(credentials))
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn only_orders() -> (u16, Value) {
    (200, json!({"identifiers": [{"namespace": ["kafka"], "name": "orders_eu"}]}))
}

#[tokio::test]
async fn a_table_is_served_at_once_and_after_its_topic_unless_it_is_damaged() {
    let mut catalog = Catalog::open().await;
    catalog.create("orders.eu").await;
    let token = catalog.token(&basic("any:one"), GRANT).await.unwrap();
    for headers in [String::new(), bearer("None"), bearer(&token), bearer("ottla_old")] {
        let (_, table) = catalog.get(ORDERS, &headers).await;
        assert_eq!(table["metadata"]["properties"]["ottla.topic"], "orders.eu", "{table}");
    }
    catalog.delete("orders.eu", "orders_eu").await;
    assert_eq!(catalog.get(TABLES, "").await, only_orders());
    assert_eq!(catalog.send(None, &request_text("HEAD", ORDERS, "", "")).await.0, 204);

    let (_, table) = catalog.get(ORDERS, "").await;
    let location = table["metadata"]["location"].as_str().unwrap().strip_prefix("file://").unwrap();
    std::fs::write(format!("{location}/metadata/v99.metadata.json"), "{}").unwrap();
    assert_eq!(catalog.get(ORDERS, "").await.0, 500);
    catalog.broker.shutdown().await;
}

#[tokio::test]
async fn bad_requests_get_icebergs_errors() {
    let catalog = Catalog::open().await;
    let get = |path: &str| request_text("GET", path, "", "");
    let oversized = request_text("POST", TOKENS, "", "").replace("Length: 0", "Length: 9999");
    for (request, status, words) in [
        (get("/"), 404, "/v1/config"),
        (get("/v1/namespaces/other"), 404, "NoSuchNamespaceException"),
        (get(&format!("{TABLES}/..%2F%ff")), 404, "NoSuchTableException"),
        (request_text("POST", TABLES, "", "{}"), 403, "read-only"),
        (request_text("DELETE", ORDERS, "", ""), 403, "read-only"),
        (
            get(TABLES).replace("localhost", "page.example"),
            403,
            "ottla.iceberg.catalog.allowed.hosts",
        ),
        (request_text("POST", TOKENS, "Origin: https://page.example\r\n", ""), 403, "Origin"),
        (oversized, 413, "limit"),
    ] {
        let (found, body) = catalog.send(None, &request).await;
        assert_eq!((found, &body["error"]["code"]), (status, &json!(status)), "{request}");
        assert!(body.to_string().contains(words), "{body}");
    }
    assert_eq!(catalog.token("", "{}").await.unwrap_err(), "unsupported_grant_type");
    catalog.broker.shutdown().await;
}

#[tokio::test]
async fn a_user_sees_only_the_tables_of_readable_topics() {
    let (mut catalog, ann) = (Catalog::secured().await, basic("ann:first"));
    for topic in ["orders.eu", "wages", "bonuses"] {
        catalog.create(topic).await;
    }
    catalog.delete("bonuses", "bonuses").await;
    for headers in [String::new(), basic("ann:guess"), bearer("None"), bearer("ottla_x")] {
        assert_eq!(catalog.get("/v1/config", &headers).await.0, 401, "{headers}");
    }
    let (_, all) =
        catalog.send(Some("plain.pem"), &request_text("GET", TABLES, &bearer("None"), "")).await;
    assert_eq!(all["identifiers"].as_array().unwrap().len(), 3);
    call(&mut catalog.admin, 2, &allow("User:ann", Operation::Write)).await;
    assert_eq!(catalog.get(ORDERS, &ann).await.0, 404);
    call(&mut catalog.admin, 2, &allow("User:ann", Operation::Read)).await;
    assert_eq!(catalog.get(ORDERS, &ann).await.0, 200);
    assert_eq!(catalog.get(TABLES, &ann).await, only_orders());
    let missing = catalog.get(&format!("{TABLES}/missing"), &ann).await;
    for hidden in ["wages", "bonuses"] {
        assert_eq!(catalog.get(&format!("{TABLES}/{hidden}"), &ann).await, missing);
    }
    catalog.broker.shutdown().await;

    let text = std::fs::read_to_string(catalog.directory.path().join("audit.log")).unwrap();
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let denied = lines.filter(|line| line["allowed"] == false);
    let denied: Value = denied
        .filter_map(|line| line.get("name").or_else(|| line.get("listener")).cloned())
        .collect();
    assert_eq!(denied, json!(["CATALOG", "CATALOG", "orders.eu", "wages", "bonuses"]));
}

#[tokio::test]
async fn a_token_ends_with_its_password_or_user() {
    let mut catalog = Catalog::secured().await;
    for headers in [String::new(), basic("ann:guess")] {
        assert_eq!(catalog.token(&headers, GRANT).await.unwrap_err(), "invalid_client");
    }
    let first =
        catalog.token("", &format!("{GRANT}&client_id=ann&client_secret=first")).await.unwrap();
    let exchange = format!("{EXCHANGE}{first}");
    let refreshed = catalog.token(&bearer(&first), &exchange).await.unwrap();
    assert_eq!(catalog.get(TABLES, &bearer(&refreshed)).await.0, 200);

    call(&mut catalog.admin, 0, &password("ann", "second")).await;
    assert_eq!(catalog.get(TABLES, &bearer(&refreshed)).await.0, 401);
    assert_eq!(catalog.token(&bearer(&first), &exchange).await.unwrap_err(), "invalid_client");
    let second = catalog.token(&basic("ann:second"), &exchange).await.unwrap();
    assert_eq!(catalog.get(TABLES, &bearer(&second)).await.0, 200);

    let deletion = ScramCredentialDeletion::default().with_name("ann".into()).with_mechanism(1);
    call(
        &mut catalog.admin,
        0,
        &AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]),
    )
    .await;
    assert_eq!(catalog.get(TABLES, &bearer(&second)).await.0, 401);
    catalog.broker.shutdown().await;
}

#[tokio::test]
async fn only_an_administrator_drops_a_table() {
    let mut catalog = Catalog::secured().await;
    catalog.create("orders.eu").await;
    catalog.delete("orders.eu", "orders_eu").await;
    let body = json!({"name": "orders_eu", "is_dry_run": false}).to_string();
    let request =
        DescribeClusterRequest::default().with_unknown_tagged_field(TABLE_DROP.tag(), body.into());
    for (mechanism, user, password, status) in
        [("SCRAM-SHA-256", "ann", "first", 200), ("PLAIN", "admin", "secret", 404)]
    {
        let login = as_user(Mechanism::from_name(mechanism).unwrap(), user, password);
        call(&mut connect(&catalog.broker, &login).await.unwrap(), 0, &request).await;
        assert_eq!(catalog.get(ORDERS, &basic("admin:secret")).await.0, status, "{user}");
    }
    catalog.broker.shutdown().await;
}
