//! Tests that no configured secret appears in the broker's logs (at any level), responses, metrics or errors.
//!
//! The broker has every kind of secret. Whether the secrets work is tested in `security.rs`.

use std::num::NonZeroU32;

use ottla_authentication::{ClientSecurity, Stream};
use ottla_differential::codec::hex;
use ottla_integration::broker::TestBroker;
use ottla_integration::{Client, http, log_capture};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::client::Login;
use ottla_security::sasl::scram::{ScramCredential, ScramHash};
use serde_json::json;
use tokio::net::TcpStream;
use tracing_subscriber::filter::LevelFilter;

const DESCRIBE_CONFIGS: i16 = 32;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;
const DESCRIBE_SCRAM: i16 = 50;
const ALTER_SCRAM: i16 = 51;

/// The key store file's password. The test does not search for this word.
const STORE_PASSWORD: &str = "geheim";
const PLAIN: &str = "plain-Zahnrad";
const WRONG: &str = "wrong-Zahnrad";
const JAAS: &str = "jaas-Zahnrad";
const SCRAM: &str = "scram-Zahnrad";
const CHANGED: &str = "changed-Zahnrad";
/// A substring of every password above except the key store's.
const CANARY: &str = "Zahnrad";
const SALT: &[u8] = b"a salt of 16 b..";

fn settings(jaas: &str, store_password: &str) -> Vec<String> {
    let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/src/stores/files/java.p12");
    vec![
        "listeners=PLAINTEXT://127.0.0.1:0,SECURE://127.0.0.1:0,TLS://127.0.0.1:0".to_owned(),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECURE:SASL_PLAINTEXT,TLS:SSL"
            .to_owned(),
        "inter.broker.listener.name=PLAINTEXT".to_owned(),
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256".to_owned(),
        format!("listener.name.secure.plain.sasl.jaas.config={jaas}"),
        format!(
            "listener.name.secure.scram-sha-256.sasl.jaas.config=x.ScramLoginModule required \
             username=\"broker\" password=\"{JAAS}\" user_eve=\"{JAAS}\";"
        ),
        format!("ssl.keystore.location={store}"),
        format!("ssl.keystore.password={store_password}"),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
        "super.users=User:ANONYMOUS".to_owned(),
    ]
}

fn accounts() -> String {
    format!("x.PlainLoginModule required user_ann=\"{PLAIN}\";")
}

fn log_in(
    broker: &TestBroker,
    mechanism: Mechanism,
    user: &str,
    password: &str,
) -> Result<(), String> {
    let login = Login {
        mechanism,
        user: user.to_owned(),
        secret: password.to_owned(),
        is_delegated: false,
    };
    let handshake = ClientSecurity { tls: None, login: Some(login.into()) };
    let connected = broker.block_on(async {
        let socket = TcpStream::connect(broker.address("SECURE")).await?;
        handshake.handshake("localhost", Stream::Tcp(socket)).await
    });
    connected.map(drop).map_err(|error| error.to_string())
}

/// Collects everything that an administrator can get the broker to return.
fn collect_admin_output(broker: &TestBroker, outputs: &mut Vec<String>) {
    let mut client = Client::open(&broker.address("PLAINTEXT"));
    let mut call = |key: i16, version: i16, body| {
        let response = client.call(key, version, &body);
        outputs.push(response.to_string());
        response
    };
    let hash = ScramHash::Sha256;
    let salted = hash.salted_password(SCRAM, SALT, NonZeroU32::new(4096).unwrap());
    let user = json!({"Name": "bob", "Mechanism": hash.id(), "Iterations": 4096, "Salt": hex(SALT),
        "SaltedPassword": hex(&salted)});
    let result = call(ALTER_SCRAM, 0, json!({"Upsertions": [user, user]}));
    assert_ne!(result["Results"][0]["ErrorCode"], 0, "a duplicate user is rejected: {result}");
    let result = call(ALTER_SCRAM, 0, json!({"Upsertions": [user]}));
    assert_eq!(result["Results"][0]["ErrorCode"], 0, "{result}");
    call(DESCRIBE_SCRAM, 0, json!({"Users": null}));
    // Valid and invalid changes of secrets.
    for (key, value) in [
        (
            "listener.name.secure.plain.sasl.jaas.config",
            format!("x.PlainLoginModule required user_ann=\"{CHANGED}\";"),
        ),
        ("listener.name.secure.plain.sasl.jaas.config", format!("{CHANGED} required")),
        ("listener.name.tls.ssl.keystore.password", CHANGED.to_owned()),
        ("listener.name.tls.ssl.keystore.type", CHANGED.replace(CANARY, "")),
    ] {
        let configs = json!([{"Name": key, "ConfigOperation": 0, "Value": value}]);
        for dry in [true, false] {
            let resources = json!([{"ResourceType": 4, "ResourceName": "1", "Configs": configs}]);
            call(
                INCREMENTAL_ALTER_CONFIGS,
                1,
                json!({"Resources": resources, "ValidateOnly": dry}),
            );
        }
    }
    let resources = json!([{"ResourceType": 4, "ResourceName": "1", "ConfigurationKeys": null}]);
    let all = call(
        DESCRIBE_CONFIGS,
        4,
        json!({"Resources": resources, "IncludeSynonyms": true, "IncludeDocumentation": true}),
    );
    assert_eq!(all["Results"][0]["ErrorCode"], 0, "{all}");
    outputs.push(http::get(&broker.http_address(), "/metrics"));
    outputs.push(http::get(&broker.http_address(), "/readyz?verbose"));
}

#[test]
fn no_secret_is_leaked() {
    run_in_own_process!();
    log_capture::init(LevelFilter::TRACE);
    let mut outputs = Vec::new();
    // A startup error must give the reason without the secret.
    for (jaas, password) in [
        (format!("x.PlainLoginModule required user_ann=\"{WRONG}"), STORE_PASSWORD),
        (format!("x.PlainLoginModule required user_ann={WRONG} {WRONG};"), STORE_PASSWORD),
        (format!("x.ScramLoginModule required user_ann=\"{WRONG}\";"), STORE_PASSWORD),
        (accounts(), WRONG),
    ] {
        let error = TestBroker::start(&settings(&jaas, password), None).unwrap_err();
        outputs.push(format!("{error} {error:?}"));
    }
    let broker = TestBroker::start(&settings(&accounts(), STORE_PASSWORD), None).unwrap();
    let scram = Mechanism::Scram(ScramHash::Sha256);
    log_in(&broker, Mechanism::Plain, "ann", PLAIN).unwrap();
    log_in(&broker, scram, "eve", JAAS).unwrap();
    for (mechanism, user) in [(Mechanism::Plain, "ann"), (Mechanism::Plain, WRONG), (scram, "eve")]
    {
        outputs.push(log_in(&broker, mechanism, user, WRONG).unwrap_err());
    }
    collect_admin_output(&broker, &mut outputs);
    log_in(&broker, scram, "bob", SCRAM).unwrap();
    outputs.push(log_capture::text());

    let credential = |password: &str| {
        let salted =
            ScramHash::Sha256.salted_password(password, SALT, NonZeroU32::new(4096).unwrap());
        let credential =
            ScramCredential::from_salted_password(ScramHash::Sha256, &salted, SALT.to_vec(), 4096);
        vec![salted, credential.stored_key, credential.server_key]
    };
    let mut secrets =
        vec![CANARY.to_owned(), hex(CANARY.as_bytes()), format!("{:?}", CANARY.as_bytes())];
    for key in credential(SCRAM) {
        let as_json = serde_json::to_value(ScramCredential {
            salt: Vec::new(),
            stored_key: key.clone(),
            server_key: Vec::new(),
            iterations: 1,
        });
        let base64 = as_json.unwrap()["stored_key"].as_str().unwrap().to_owned();
        let bytes = format!("{key:?}");
        secrets.extend([hex(&key), base64, bytes.trim_matches(['[', ']']).to_owned()]);
    }
    for text in &outputs {
        for secret in &secrets {
            if let Some(at) = text.find(secret.as_str()) {
                let start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
                let line = text[start..].lines().next().unwrap_or_default();
                panic!("{secret} was leaked: {line}");
            }
        }
    }
    assert!(outputs.iter().any(|text| text.contains("ottla")), "no output was captured");
}
