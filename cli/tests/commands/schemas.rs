//! Tests of `ottla schema`, of records with schemas, and of the commands in `docs/schemas.md`.

mod input_files;

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ottla_harness::blocking::TestCluster;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};

use crate::process::{Broker, Process};

const OTTLA: &str = env!("CARGO_BIN_EXE_ottla");
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const CART: &str = r#"{"type":"record","name":"Cart","fields":[{"name":"order","type":"Order"}]}"#;

/// A running `ottla dev`, and a directory with schema files in which commands run.
struct Dev {
    _process: Process,
    bootstrap: String,
    url: String,
    directory: tempfile::TempDir,
}

impl Dev {
    fn start(flags: &[&str]) -> Self {
        Self::start_with(Command::new(OTTLA), flags)
    }

    fn start_with(mut command: Command, flags: &[&str]) -> Self {
        command.args(["dev", "--port", "0", "--print", "json"]).args(flags).env_clear();
        let Broker { process, bootstrap, ready } = Broker::start(&mut command);
        let url = ready["schema_registry"].as_str().unwrap_or_default().to_owned();
        let dev =
            Self { _process: process, bootstrap, url, directory: tempfile::tempdir().unwrap() };
        dev.write("long.avsc", ORDER);
        dev.write("text.avsc", ORDER.replace("long", "string"));
        dev.write("cart.avsc", CART);
        dev
    }

    fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        std::fs::write(self.directory.path().join(name), contents).unwrap();
    }

    /// Runs a shell command, checks its exit code, and returns stdout followed by stderr.
    #[track_caller]
    fn run(&self, line: &str, exit: i32) -> String {
        let path = format!("{}:/usr/bin:/bin", Path::new(OTTLA).parent().unwrap().display());
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).current_dir(self.directory.path()).env_clear();
        shell.env("PATH", path).env("OTTLA_BOOTSTRAP_SERVERS", &self.bootstrap);
        let output = shell.output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(exit), "{line}: {text}");
        text
    }

    #[track_caller]
    fn prints(&self, line: &str, exit: i32, expected: &str) {
        let text = self.run(line, exit);
        assert!(text.contains(expected), "{line}: no {expected:?} in {text}");
    }

    #[track_caller]
    fn schema(&self, args: &str) -> String {
        self.run(&format!("ottla schema {args} --format tsv"), 0)
    }
}

#[test]
fn the_manual_runs_as_printed() {
    let (dev, old) = (Dev::start(&[]), Dev::start(&[]));
    old.schema("register :.eu:orders-value text.avsc");
    for block in include_str!("../../../docs/schemas.md").split("```console").skip(1) {
        for step in block.split_once("```").unwrap().0.split("\n$ ").skip(1) {
            let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
            let exit = line.split_once("# exit code ").map_or(0, |parts| parts.1.parse().unwrap());
            let text = dev.run(&format!("OLD_REGISTRY={}; {line}", old.url), exit);
            assert!(expected.split('…').all(|part| text.contains(part)), "{step}\n{text}");
        }
    }
    assert_eq!(dev.schema("list ':.eu:*'"), old.schema("list"));
}

#[test]
fn a_subject_is_registered_changed_and_deleted() {
    let dev = Dev::start(&[]);
    dev.schema("register a/orders long.avsc --dry-run");
    assert_eq!(dev.schema("list"), "");
    assert_eq!(dev.schema("register a/orders long.avsc"), "a/orders\t1\t1\tregistered\n");
    dev.prints("ottla schema show a/ordres", 1, "did you mean \"a/orders\"");
    dev.prints("ottla schema show --id 1", 0, "\"name\": \"Order\"");
    dev.prints("ottla completion bash -- ottla schema mode --set READW", 0, "READWRITE");
    dev.prints("ottla schema check a/orders text.avsc", 3, "Order.id");
    dev.prints("ottla schema register a/orders text.avsc", 1, "INCOMPATIBLE_SCHEMA");
    dev.prints("ottla schema diff a/orders --file text.avsc", 3, "-      \"type\": \"long\"");
    dev.schema("diff a/orders --file long.avsc");
    dev.schema("compatibility a/orders --set none");
    dev.schema("mode a/orders --set readonly");
    dev.prints("ottla schema register a/orders text.avsc", 1, "read-only");
    assert_eq!(dev.schema("mode a/orders --unset"), "a/orders\tREADWRITE\n");
    dev.schema(&format!("register a/orders text.avsc --registry {}", dev.url));
    assert_eq!(dev.schema("compatibility a/orders --unset"), "a/orders\tBACKWARD\n");
    dev.prints("ottla schema delete a/orders", 2, "CONSENT_NEEDED");
    assert_eq!(dev.schema("delete a/orders --version latest -y"), "a/orders\t2\tsoft-deleted\n");
    assert_eq!(dev.schema("list"), "a/orders\t1\t1\tAVRO\tactive\n");
    dev.prints("ottla schema delete a/orders --permanent -y", 0, "permanently deleted");
    assert_eq!(dev.schema("list --all"), "");
}

#[test]
fn files_are_read_as_editors_save_them_and_printed_as_text() {
    let dev = Dev::start(&[]);
    let text = format!("\u{feff}{{\r\n\"doc\":\"\\u001b[2J\u{9b}\",{}\r\n", &ORDER[1..]);
    dev.write("utf8.JSON", &text);
    dev.write("utf16.avsc", text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    dev.schema("register s utf8.JSON");
    assert_eq!(dev.schema("register s utf16.avsc"), "s\t1\t1\texists\n");
    assert!(!dev.run("ottla schema show s", 0).contains(['\x1b', '\u{9b}']));
    dev.prints("ottla schema show s | ottla schema register s - --type avro", 0, "exists");
    dev.prints("ottla schema register s - < long.avsc", 2, "--type");
    dev.write("empty.avsc", "\r\n");
    dev.prints("ottla schema register s empty.avsc", 2, "is empty");
    dev.write("body.json", serde_json::json!({"schema": ORDER}).to_string());
    dev.prints("ottla schema register body body.json", 2, "jq -r .schema");
    dev.write("union.json", format!("[{ORDER}]"));
    dev.schema("register union union.json");
}

#[test]
fn avros_own_json_needs_an_option_and_unchecked_rules_are_named() {
    let dev = Dev::start(&[]);
    dev.run("ottla topic create a --partitions 1", 0);
    let price = r#"["null",{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}]"#;
    dev.write("price.avsc", price);
    dev.prints("ottla schema register a-value price.avsc", 0, "does not check the precision");
    dev.prints(r#"echo '{"bytes":"09"}' | ottla produce a"#, 1, "--avro-json");
    dev.run(r#"echo '{"bytes":"09"}' | ottla produce a --avro-json"#, 0);
    dev.prints("ottla consume a -e", 0, "123.45");
}

#[test]
fn records_are_json_and_copies_keep_their_bytes() {
    let dev = Dev::start(&[]);
    dev.run("ottla topic create a b --partitions 1", 0);
    dev.write("key.proto", "syntax = \"proto3\"; message A {} message B { string name = 1; }");
    dev.schema("register order long.avsc");
    dev.schema("register a-value cart.avsc --reference Order=order");
    dev.schema("register a-key key.proto");
    dev.schema("register b-value text.avsc");
    let line = r#"{"name":"ann"}|{"order":{"id":9007199254740993}}"#;
    dev.run(&format!("echo '{line}' | ottla produce a -k '|' --key-message B"), 0);
    dev.run(r#"echo '{"value":{"order":{"id":1}}}' | ottla produce a --input json"#, 0);
    dev.prints(r#"echo '{"order":{"id":[]}}' | ottla produce a"#, 1, "order.id");
    dev.run(r"printf '\0\0\0\0cx\n\0\0\0\0\2\n' | ottla produce a --input raw", 0);
    let found = dev.run(r"ottla consume a -e --value '*993*' -f '%k|%v' 2> notes", 0);
    assert_eq!(found, line);
    assert_eq!(dev.run("grep -c warning notes", 0), "1\n");
    dev.prints("ottla consume a -e --format json", 0, r#""decoded":{"value":{"order":{"id":1}}}}"#);
    dev.prints("ottla consume a -e --format json --prefer-message A", 0, r#""key_message":"B""#);
    dev.prints("ottla consume a -e --raw", 0, "\n\0\0\0\0\x02\x02\n");
    dev.run("ottla consume a -e --format json | ottla produce b --input json", 0);
    dev.run("for t in a b; do ottla consume $t -e --raw -f %k%v > $t; done; cmp a b", 0);
    dev.run("ottla topic set a ottla.value.schema.validation=payload", 0);
    dev.prints(r"printf '\0\0\0\0\2\n' | ottla produce a --input raw", 1, "order.id");
}

#[test]
fn without_a_registry_records_are_bytes() {
    let dev = Dev::start(&["--no-schema-registry"]);
    dev.prints("ottla schema list", 1, "ottla.schema.registry.listener");
    dev.run(r"ottla topic create t --partitions 1; printf '{}\n\0\0\0\0\1x' | ottla produce t", 0);
    assert_eq!(dev.run("ottla consume t -e", 0), "{}\n\0\0\0\0\x01x\n");
}

#[test]
fn with_another_programs_schemas_topic_records_are_bytes() {
    let other = Dev::start(&[]);
    other.schema("register t-value long.avsc");
    let stored = other.run(r"ottla consume _schemas -e -f '%k|%v\n'", 0);
    for topic in ["_schemas:1 -c cleanup.policy=compact", "_schemas:3"] {
        let dev = Dev::start(&[]);
        dev.write("stored", &stored);
        dev.run(
            &format!("ottla topic create {topic} && ottla produce _schemas -k '|' < stored"),
            0,
        );
        dev.run(r"ottla topic create t:1; printf 'text\n\0\0\0\0\1\2' | ottla produce t", 0);
        assert_eq!(dev.run("ottla consume t -e", 0), "text\n\0\0\0\0\x01\x02\n");
        dev.run("ottla topic delete _schemas --yes", 0);
    }
}

#[test]
fn a_topic_without_a_schema_takes_records_while_the_registry_is_unavailable() {
    let mut cluster = TestCluster::builder().brokers(3).start_blocking().unwrap();
    let mut dev = Dev::start(&[]);
    cluster.bootstrap().clone_into(&mut dev.bootstrap);
    dev.run("ottla topic create _schemas --assignment 3 -c cleanup.policy=compact", 0);
    dev.run("ottla topic create t --assignment 1", 0);
    dev.schema("register other long.avsc");
    cluster.kill(3);
    dev.prints("echo text | ottla produce t", 0, "values are sent as they are");
}

#[test]
fn an_import_refuses_conflicts_keeps_ids_and_can_be_repeated() {
    let (old, new) = (Dev::start(&[]), Dev::start(&[]));
    for context in ["", ":.eu:"] {
        old.schema(&format!("register {context}order long.avsc"));
        old.schema(&format!("register {context}cart cart.avsc --reference Order=order@1"));
    }
    let import = format!("ottla schema import {}", old.url);
    new.schema("register other text.avsc");
    new.prints(&import, 1, "id 1 belongs to another schema, other@1");
    new.schema("delete other --permanent -y");
    new.schema("mode --set readonly");
    new.prints(&import, 1, "READ_ONLY");
    new.schema("mode --set readwrite");
    new.prints(&format!("{import} --dry-run"), 0, ":.eu:cart");
    assert_eq!(new.schema("list --all"), "");

    // This leaves what an interruption leaves: a part of the versions, and mode IMPORT.
    new.run(&format!("{import} --keep-import-mode"), 0);
    assert_eq!(new.schema("mode"), "-\tIMPORT\n");
    old.schema("compatibility order --set none");
    old.schema("register order text.avsc");
    for subject in ["order --version 2", ":.eu:cart", ":.eu:order"] {
        old.schema(&format!("delete {subject} -y"));
    }
    new.run(&import, 0);
    for query in ["list --all", "show cart", "compatibility order", "mode", "mode :.eu:"] {
        assert_eq!(new.schema(query), old.schema(query), "{query}");
    }
    new.prints(&format!("{import} --format json"), 0, "\"items\": []");
}

#[test]
fn credentials_are_sent_and_never_printed() {
    let dev = Dev::start(&[]);
    dev.write("token", "Bearer secret\r\n");
    for (login, flag, header) in
        [("a:secret@", "", "Basic YTpzZWNyZXQ="), ("", "--registry-auth token", "Bearer secret")]
    {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{login}{}/base/", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            stream.write_all(b"HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n").unwrap();
            head.join("\n")
        });
        let text = dev.run(&format!("ottla schema list --registry {url} {flag}"), 1);
        assert!(text.contains("AUTHENTICATION_FAILED") && !text.contains("secret"), "{text}");
        let head = server.join().unwrap();
        assert!(head.starts_with("GET /base/subjects?") && head.contains(header), "{head}");
    }
}

#[test]
fn a_bearer_token_has_its_subjects_permissions_unless_it_has_expired() {
    let (kind, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let document = EcdsaKeyPair::generate_pkcs8(kind, &random).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(kind, document.as_ref(), &random).unwrap();
    let [x, y] = [1, 33].map(|at| BASE64.encode(&key.public_key().as_ref()[at..at + 32]));
    let keys =
        format!(r#"{{"keys":[{{"kty":"EC","crv":"P-256","kid":"a","x":"{x}","y":"{y}"}}]}}"#);
    let jwks = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(jwks.path(), keys).unwrap();
    let dev = Dev::start(&[
        "--set=listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "--set=security.inter.broker.protocol=SASL_PLAINTEXT",
        "--set=sasl.enabled.mechanisms=OAUTHBEARER",
        &format!("--set=sasl.oauthbearer.jwks.endpoint.url=file://{}", jwks.path().display()),
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=super.users=User:ann",
    ]);
    let header = BASE64.encode(r#"{"alg":"ES256","kid":"a"}"#);
    let line =
        format!("ottla schema register s long.avsc --registry {} --registry-auth token", dev.url);
    for (user, expiry, exit, expected) in [
        ("ann", u32::MAX, 0, "registered"),
        ("bob", u32::MAX, 1, "Not authorized"),
        ("ann", 1, 1, "AUTHENTICATION_FAILED"),
    ] {
        let claims = BASE64.encode(format!(r#"{{"sub":"{user}","iat":0,"exp":{expiry}}}"#));
        let signature = key.sign(&random, format!("{header}.{claims}").as_bytes()).unwrap();
        dev.write("token", format!("Bearer {header}.{claims}.{}", BASE64.encode(signature)));
        dev.prints(&line, exit, expected);
    }
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=OAUTHBEARER";
    let expired = format!("OTTLA_SASL_PASSWORD=$(cut -c8- token) ottla topic list {login}");
    dev.prints(&expired, 4, "[SASL_AUTHENTICATION_FAILED]");
}

#[test]
fn https_goes_through_the_proxy_in_the_environment() {
    use std::io::{BufRead as _, BufReader, Write as _};

    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = proxy.local_addr().unwrap();
    std::thread::spawn(move || {
        let (stream, _) = proxy.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let status = if head[0].starts_with("CONNECT 127.1:") { 407 } else { 400 };
        write!(&stream, "HTTP/1.1 {status} No\r\n\r\n").unwrap();
    });
    let directory = tempfile::tempdir().unwrap();
    let ottla = |line: &str| {
        let mut command = Command::new(OTTLA);
        command.args(line.split(' ')).current_dir(directory.path()).env_clear();
        let output = command.env("HTTPS_PROXY", format!("http://{address}")).output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    ottla("cert dev");
    // This short form of the loopback address is not exempt from the proxy.
    let url = format!("https://127.1:{}", address.port());
    let error = ottla(&format!("schema list --registry {url} -X ssl.ca.location=certs/ca.pem"));
    assert!(error.contains("(HTTPS_PROXY): it refused with status 407"), "{error}");
}

#[test]
fn an_https_registry_is_reached_with_the_ssl_settings() {
    let client = Dev::start(&[]);
    client.run("ottla cert dev --dir certs", 0);
    let config = client.directory.path().join("certs/broker.properties");
    let server = Dev::start(&[
        "--config",
        config.to_str().unwrap(),
        "--set=listeners=SSL://localhost:0",
        "--set=ottla.schema.registry.listener=https://127.0.0.1:0",
        "--set=listener.name.registry.ssl.client.auth=required",
    ]);
    let line = format!("ottla schema register s long.avsc --registry {}", server.url);
    client.prints(&format!("{line} -X ssl.ca.location=certs/client.pem"), 4, "trusted CA");
    client.prints(&format!("{line} -X ssl.ca.location=certs/ca.pem"), 4, "ssl.* settings");
    client.prints(&format!("{line} --command-config certs/client.properties"), 0, "registered");
}

#[test]
fn blank_lines_are_skipped_only_if_they_cannot_be_records() {
    let dev = Dev::start(&[]);
    dev.run("ottla topic create orders plain --partitions 1", 0);
    dev.schema("register orders-value long.avsc");
    dev.write("lines", "{\"id\":1}\r\n\r\n{\"id\":2}\n\n");
    dev.prints("ottla produce orders < lines", 0, "2 records");
    dev.prints("ottla produce orders --null '' < lines", 0, "4 records");
    dev.prints("ottla produce plain < lines", 0, "4 records");
}

#[test]
fn a_failed_import_keeps_clients_from_taking_the_remaining_ids() {
    let (old, new) = (Dev::start(&[]), Dev::start(&[]));
    old.write("large.avsc", format!(r#"{{"doc":"{}",{}"#, "x".repeat(20_000), &ORDER[1..]));
    old.schema("register a long.avsc");
    old.schema("register b large.avsc");
    new.schema("compatibility --set full");
    new.run("ottla topic set _schemas max.message.bytes=10000", 0);
    let import = format!("ottla schema import {}", old.url);
    // The second run copies nothing before it fails.
    for _ in 0..2 {
        new.prints(&import, 1, "max.message.bytes");
        new.prints("ottla schema register other text.avsc", 1, "import mode");
    }
    new.run("ottla topic set _schemas max.message.bytes=100000", 0);
    new.run(&import, 0);
    assert_eq!(new.schema("register other text.avsc"), "other\t1\t3\tregistered\n");
}

#[test]
fn idle_registry_connections_leave_file_descriptors_for_kafka_clients() {
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", r#"ulimit -n 128 && exec "$0" "$@""#, OTTLA]);
    let dev = Dev::start_with(limited, &[]);
    let address = dev.url.trim_start_matches("http://");
    let _idle = [(); 150].map(|()| TcpStream::connect(address).unwrap());
    dev.schema(&format!("list --registry {}", dev.url));
    dev.run("ottla topic create t", 0);
}
