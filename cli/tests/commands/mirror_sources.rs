//! Tests that a mirror logs in to its source in every supported way, and keeps the credentials to itself.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ottla_harness::blocking::TestCluster;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use crate::process::Broker;

const SECRET: &str = "streng-geheim";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The broker that mirrors, in a directory with its client files, data and log.
struct Destination {
    broker: Broker,
    dir: tempfile::TempDir,
}

fn ottla(dir: &Path, args: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(args.split(' ')).env_clear().current_dir(dir).stdin(Stdio::null());
    command
}

impl Destination {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let args = "dev --print json --port 0 --data data --log debug \
                    --set ottla.mirror.config.dir=. --set ottla.http.listener= --no-schema-registry";
        let log = File::create(dir.path().join("log")).unwrap();
        let broker = Broker::start(ottla(dir.path(), args).stderr(log));
        Self { broker, dir }
    }

    /// Writes a client file with one line for each word of `settings`.
    fn configure(&self, mirror: &str, settings: &str) {
        let path = self.dir.path().join(format!("{mirror}.properties"));
        fs::write(path, settings.replace(' ', "\r\n")).unwrap();
    }

    fn run(&self, args: &str) -> Result<String, String> {
        let output = ottla(self.dir.path(), args)
            .env("OTTLA_BROKERS", &self.broker.bootstrap)
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!text.contains(SECRET), "{text}");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn run_until_ok(&self, args: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.run(args) {
                Ok(text) => return text,
                Err(text) => assert!(Instant::now() < deadline, "{args}: {text}"),
            }
        }
    }
}

fn mock_server(serve: impl Fn(TcpStream) -> std::io::Result<()> + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        listener.incoming().for_each(|stream| drop(stream.and_then(&serve)))
    });
    address
}

/// A key set, and a token that it verifies.
fn keys_and_token() -> (Value, String) {
    let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let document = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
    let pair = EcdsaKeyPair::from_pkcs8(kind, document.as_ref(), &random).unwrap();
    let [x, y] = [1, 33].map(|at| BASE64.encode(&pair.public_key().as_ref()[at..at + 32]));
    let claims = json!({"sub": "ann", "aud": "kafka", "iss": "mock", "iat": 0, "exp": u32::MAX});
    let parts = [json!({"alg": "ES256", "kid": "k"}), claims];
    let message = parts.map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = BASE64.encode(pair.sign(&random, message.as_bytes()).unwrap());
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": y}]});
    (keys, format!("{message}.{signature}"))
}

/// Also returns a channel with a message for each request.
fn token_endpoint(token: &str) -> (SocketAddr, mpsc::Receiver<()>) {
    let (body, (issued, requests)) =
        (json!({"access_token": token, "expires_in": 1}), mpsc::channel());
    let address = mock_server(move |mut stream| {
        let (mut request, mut byte) = (Vec::new(), [0]);
        while !request.ends_with(b"grant_type=client_credentials") {
            stream.read_exact(&mut byte)?;
            request.extend(byte);
        }
        issued.send(()).ok();
        write!(stream, "HTTP/1.1 200 OK\r\n\r\n{body}")
    });
    (address, requests)
}

fn start_source(dir: &Path, keys: &Value) -> TestCluster {
    assert!(ottla(dir, "cert dev").output().unwrap().status.success());
    let path = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    fs::write(path("keys.json"), keys.to_string()).unwrap();
    let users = |module| format!("x.{module}LoginModule required user_ann=\"{SECRET}\";");
    TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_SSL://127.0.0.1:0")
        .config("ssl.keystore.type", "PEM")
        .config("ssl.keystore.location", &path("certs/broker.pem"))
        .config("ssl.truststore.type", "PEM")
        .config("ssl.truststore.location", &path("certs/ca.pem"))
        .config("listener.name.ssl.ssl.client.auth", "required")
        .config("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER")
        .config("listener.name.sasl_ssl.plain.sasl.jaas.config", &users("Plain"))
        .config("listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config", &users("Scram"))
        .config("sasl.oauthbearer.jwks.endpoint.url", &format!("file://{}", path("keys.json")))
        .config("sasl.oauthbearer.expected.audience", "kafka")
        .config("sasl.oauthbearer.expected.issuer", "mock")
        .config("connections.max.reauth.ms", "1500")
        .topic("plain", 1)
        .topic("scram", 1)
        .topic("mtls", 1)
        .topic("oauth", 1)
        .start_blocking()
        .unwrap()
}

#[test]
fn mirrors_log_in_and_outlast_their_sessions() {
    let (destination, (keys, token)) = (Destination::start(), keys_and_token());
    let (source, (endpoint, requests)) =
        (start_source(destination.dir.path(), &keys), token_endpoint(&token));
    let [tls, sasl] = ["SSL", "SASL_SSL"].map(|protocol| {
        let address = source.listener_of(1, protocol).unwrap();
        format!(
            "bootstrap.servers={address} security.protocol={protocol} ssl.ca.location=certs/ca.pem"
        )
    });
    let password = |mechanism| {
        format!("{sasl} sasl.mechanism={mechanism} sasl.username=ann sasl.password={SECRET}")
    };
    let oauth = format!(
        "{sasl} sasl.mechanism=OAUTHBEARER sasl.oauthbearer.token.endpoint.url=http://{endpoint} \
         sasl.oauthbearer.client.id=ann sasl.oauthbearer.client.secret={SECRET}"
    );
    let mirrors = [
        ("oauth", oauth),
        ("scram", password("SCRAM-SHA-256")),
        ("mtls", format!("{tls} ssl.keystore.type=PEM ssl.keystore.location=certs/client.pem")),
        ("plain", password("PLAIN")),
    ];
    destination.configure("plain", &(password("PLAIN") + "-old"));
    let refusal = destination.run("mirror check plain").unwrap_err();
    assert!(refusal.contains("authentication failed"), "{refusal}");
    for (name, settings) in &mirrors {
        destination.configure(name, settings);
        destination.run_until_ok(&format!(
            "mirror create {name} --topics {name} --no-acls --no-quotas --yes"
        ));
    }

    // New sessions keep needing new tokens.
    requests.try_iter().for_each(drop);
    for _ in 0..2 {
        requests.recv_timeout(TIMEOUT).unwrap();
    }
    for (name, _) in mirrors {
        source.produce(name, 0, &[(b"key", b"copied")]).unwrap();
        let read = destination.run_until_ok(&format!("consume {name} -o start -n 1 --timeout 30s"));
        assert!(read.contains("copied"), "{name}: {read}");
    }
    let mut grep = Command::new("grep");
    grep.args(["-rlF", "-e", SECRET, "-e", &token, "data", "log", "plain.properties"]);
    let found = grep.current_dir(destination.dir.path()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "plain.properties\n");
}

#[test]
fn a_malformed_response_is_reported_and_the_broker_continues() {
    // Responses with billions of elements, to ApiVersions and to SaslHandshake.
    let address = mock_server(|mut stream| {
        let mut start = [0; 12];
        stream.read_exact(&mut start)?;
        let count = if start[5] == 18 { [0xff, 0xff, 0xff, 0xff, 0x0f] } else { [0x7f; 5] };
        stream.write_all(&[&[0, 0, 0, 11], &start[8..], &[0, 0], &count].concat())?;
        stream.read_to_end(&mut Vec::new()).map(drop)
    });
    let destination = Destination::start();
    for protocol in ["PLAINTEXT", "SASL_PLAINTEXT"] {
        let login = format!("sasl.mechanism=PLAIN sasl.username=ann sasl.password={SECRET}");
        destination.configure(
            protocol,
            &format!("bootstrap.servers={address} security.protocol={protocol} {login}"),
        );
        let refusal = destination.run(&format!("mirror check {protocol}")).unwrap_err();
        assert!(refusal.contains("does not fit"), "{refusal}");
    }
    destination.run("topic list").unwrap();
}

#[test]
fn a_command_logs_in_with_the_options_of_strimzis_oauth_library() {
    let (destination, (keys, token)) = (Destination::start(), keys_and_token());
    let dir = destination.dir.path();
    let (source, (endpoint, _requests)) = (start_source(dir, &keys), token_endpoint(&token));
    fs::write(dir.join("token"), format!("{token}\n")).unwrap();
    let grant = format!(
        "oauth.token.endpoint.uri='http://{endpoint}' oauth.client.id=ann oauth.client.secret='{SECRET}'"
    );
    for (options, succeeds, message) in [
        (grant.clone(), true, ""),
        (format!("oauth.access.token='{token}'"), true, ""),
        ("oauth.access.token.location=token".to_owned(), true, ""),
        (format!("{grant} oauth.http.retries='1'"), true, "no effect: oauth.http.retries"),
        (format!("{grant} oauth.refresh.token=x"), false, "oauth.refresh.token is not supported"),
        ("oauth.client.id=ann".to_owned(), false, "needs oauth.token.endpoint.uri"),
    ] {
        let file = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nssl.ca.location=certs/ca.pem\n\
             sasl.mechanism=OAUTHBEARER\nsasl.jaas.config=x.OAuthBearerLoginModule required {options};\n\
             sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.\
             JaasClientOauthLoginCallbackHandler",
            source.listener_of(1, "SASL_SSL").unwrap()
        );
        fs::write(dir.join("client"), file).unwrap();
        let output = ottla(dir, "topic list --command-config client").output().unwrap();
        let printed = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.success(), succeeds, "{options}: {printed}");
        assert!(printed.contains(message) && printed.is_empty() == message.is_empty(), "{printed}");
    }
}
