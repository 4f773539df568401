//! Tests of `ottla client list`.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_harness::blocking::TestCluster;
use serde_json::{Value, json};

use crate::process::Process;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The command line, with a user's login or without any.
struct Cli(String, Option<&'static str>);

impl Cli {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(line.split(' ')).env_clear().env("OTTLA_BOOTSTRAP_SERVERS", &self.0);
        if let Some(user) = self.1 {
            command.env("OTTLA_SECURITY_PROTOCOL", "SASL_PLAINTEXT");
            command.env("OTTLA_SASL_MECHANISM", "PLAIN").env("OTTLA_SASL_USERNAME", user);
            command.env("OTTLA_SASL_PASSWORD", "secret");
        }
        command
    }

    /// What follows ` < ` is the input.
    fn run(&self, line: &str) -> Output {
        let (line, input) = line.split_once(" < ").unwrap_or((line, ""));
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A command that is denied may have exited without reading its input.
        child.stdin.take().unwrap().write_all(input.as_bytes()).ok();
        child.wait_with_output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Repeats `client list` until its document is as wanted.
    #[track_caller]
    fn list_until(&self, filter: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let (line, started) = (format!("client list --format json {filter}"), Instant::now());
        loop {
            let list: Value = serde_json::from_slice(&self.run(line.trim_end()).stdout).unwrap();
            if wanted(&list) {
                return list;
            }
            assert!(started.elapsed() < TIMEOUT, "{line}: {list:#}");
            // Paces a poll of the cluster.
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Null if the list lacks this application.
fn row<'a>(list: &'a Value, name: &str) -> &'a Value {
    let mut rows = list["items"].as_array().unwrap().iter();
    rows.find(|row| row["name"] == name).unwrap_or(&Value::Null)
}

fn fields(rows: &Value, field: &str) -> Value {
    rows.as_array().into_iter().flatten().map(|row| row[field].clone()).collect()
}

/// Sends a request with a version 1 header, and waits for its response.
fn call(stream: &mut TcpStream, client_id: &str, (key, version): (i16, i16), body: &[u8]) {
    let header = [key, version, 0, 7, client_id.len() as i16].map(i16::to_be_bytes).concat();
    let frame = [&header, client_id.as_bytes(), body].concat();
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), &frame[..]].concat()).unwrap();
    let mut size = [0; 4];
    stream.read_exact(&mut size).unwrap();
    stream.read_exact(&mut vec![0; u32::from_be_bytes(size) as usize]).unwrap();
}

fn connect(address: &str, client_id: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    call(&mut stream, client_id, (18, 0), &[]);
    stream
}

#[test]
fn the_list_has_the_writers_and_readers_of_all_brokers_and_names_one_that_is_down() {
    let mut cluster = TestCluster::builder().brokers(3).start_blocking().unwrap();
    let cli = Cli(cluster.bootstrap().to_owned(), None);
    cli.ok("topic create orders:3:3 other");
    let mut consume = cli.command("consume orders -g billing -o start -X client.id=invoices-1");
    let _consumer = Process(consume.stdout(Stdio::null()).spawn().unwrap());
    cli.ok("produce orders -X acks=1 -X client.id=shop-1 < a\nb\n");
    cli.ok("produce orders -X client.id=shop-2 < c\n");
    cli.ok("produce other -X acks=0 -X client.id=clicks < d\n");

    let list = cli.list_until("--topic orders", |list| {
        let reader = row(list, "invoices-*");
        reader["brokers"] == json!([1, 2, 3]) && reader["reads"]["orders"]["bytes"] != 0
    });
    assert_eq!(fields(&list["items"], "name"), json!(["shop-*", "invoices-*"]));
    let (writer, reader) = (row(&list, "shop-*"), row(&list, "invoices-*"));
    assert_eq!(writer["writes"]["orders"]["records"], 3);
    assert_eq!(fields(&writer["trouble"], "kind"), json!(["acks=1"]));
    assert_eq!(
        (&reader["client_id"], &reader["user"]),
        (&json!("invoices-1"), &json!("ANONYMOUS"))
    );
    assert_eq!((&reader["groups"], &reader["trouble"]), (&json!(["billing"]), &json!([])));
    assert_eq!(reader["addresses"], json!(["127.0.0.1"]));
    for counter in ["age_ms", "bytes_in", "bytes_out", "requests"] {
        assert!(reader[counter].as_u64() > Some(0), "{counter}: {reader}");
    }
    cli.list_until("--topic other", |list| row(list, "clicks")["trouble"][0]["kind"] == "acks=0");
    let members = cli.ok("client list --group billing --connections --format tsv");
    let is_member = |line: &str| line.starts_with("ANONYMOUS\tinvoices-1\t127.0.0.1:");
    assert!(members.lines().count() >= 3 && members.lines().all(is_member), "{members}");
    assert_eq!(cli.ok("client list --user nobody --format tsv"), "");

    // At least two of these go through the controller.
    for (index, address) in cluster.bootstrap().split(',').enumerate() {
        let name = format!("admin{index}");
        let mut admin = connect(address, &name);
        let create =
            [&[0, 0, 0, 1, 0, 5][..], b"other", &[0, 0, 0, 1, 0, 1], &[0; 10], &[99, 0, 0]];
        call(&mut admin, &name, (19, 2), &create.concat());
        let list = cli.list_until("", |list| !row(list, &name).is_null());
        assert_eq!(row(&list, &name)["last_error"]["error"], "TOPIC_ALREADY_EXISTS");
    }

    cluster.kill(3);
    let list = cli.list_until("", |list| fields(&list["errors"], "target") == json!(["broker 3"]));
    assert_eq!(row(&list, "invoices-*")["brokers"], json!([1, 2]));
    assert_eq!(cli.run("client list").status.code(), Some(1));
}

#[test]
fn reconnects_errors_and_throttling_are_reported_and_names_stay_text() {
    let cluster = TestCluster::builder().topic("t", 1).start_blocking().unwrap();
    let (cli, address) = (Cli(cluster.bootstrap().to_owned(), None), cluster.bootstrap());
    (0..60).for_each(|number| drop(connect(address, &format!("producer-{number}"))));
    let mut failing = connect(address, "failing\x1b[2J");
    // Metadata for the invalid topic name "?".
    (0..10).for_each(|_| call(&mut failing, "failing\x1b[2J", (3, 1), &[0, 0, 0, 1, 0, 1, b'?']));
    cli.ok("quota set --client-id greedy produce=20000");
    cli.ok(&format!("produce t -X client.id=greedy < {}\n", "x".repeat(220_000)));

    let list = cli.list_until("", |list| {
        row(list, "producer-*")["short_connections"] == 60
            && row(list, "greedy")["throttled_ms"].as_u64() > Some(0)
    });
    assert_eq!(fields(&row(&list, "producer-*")["trouble"], "kind"), json!(["reconnects"]));
    assert_eq!(row(&list, "producer-*")["age_ms"], Value::Null);
    let row = row(&list, "failing\x1b[2J");
    assert_eq!((&row["throttled_ms"], &row["software"]), (&json!(0), &json!([])));
    let table = cli.ok("client list");
    assert!(table.contains("failing\\x1b[2J") && !table.contains('\x1b'), "{table}");
    assert!(table.contains("lastly INVALID_TOPIC_EXCEPTION for Metadata"), "{table}");
}

#[test]
fn watching_the_list_is_no_reconnect_storm() {
    let cluster = TestCluster::start().unwrap();
    let cli = Cli(cluster.bootstrap().to_owned(), None);
    let mut command = cli.command("client list --watch=20ms --format json");
    let mut watcher = command.stdout(Stdio::piped()).spawn().unwrap();
    let last = BufReader::new(watcher.stdout.take().unwrap()).lines().nth(60);
    watcher.kill().unwrap();
    watcher.wait().unwrap();
    let list: Value = serde_json::from_str(&last.unwrap().unwrap()).unwrap();
    assert_eq!(fields(&list["items"], "short_connections"), json!([0]), "{list}");
}

#[test]
fn a_viewer_needs_describe_on_the_cluster_and_sees_only_its_topics_and_groups() {
    let cluster = TestCluster::builder()
        .config("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .config("security.inter.broker.protocol", "SASL_PLAINTEXT")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config(
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            "x.PlainLoginModule required user_admin=\"secret\" user_ann=\"secret\";",
        )
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:admin")
        .start_blocking()
        .unwrap();
    let [admin, ann, bob] =
        ["admin", "ann", "eve"].map(|user| Cli(cluster.bootstrap().to_owned(), Some(user)));
    admin.ok("topic create public hidden");
    let denied = String::from_utf8(ann.run("client list").stderr).unwrap();
    assert!(denied.contains("acl grant USER describe cluster"), "{denied}");
    admin.ok("acl grant ann describe cluster");
    admin.ok("acl grant ann describe public");
    admin.ok("produce public -X client.id=app < a\n");
    admin.ok("produce hidden -X client.id=app -X acks=1 < a\n");
    admin.ok("consume hidden -g hidden-group -o start -n 1 -X client.id=app");

    let list = admin.list_until("--user User:admin", |list| row(list, "app")["connections"] == 0);
    let app = row(&list, "app");
    assert_eq!(app["groups"], json!(["hidden-group"]));
    assert_eq!(
        (&app["protocols"][0], &app["mechanisms"][0]),
        (&json!("SASL_PLAINTEXT"), &json!("PLAIN"))
    );
    assert!(app["software"][0].as_str().unwrap().ends_with(env!("CARGO_PKG_VERSION")), "{app}");
    let seen = ann.ok("client list --format json");
    assert!(
        seen.contains("public") && !seen.contains("hidden") && !seen.contains("acks=1"),
        "{seen}"
    );
    for filter in ["--topic hidden", "--group hidden-group"] {
        assert_eq!(ann.ok(&format!("client list {filter} --format tsv")), "");
        assert!(
            admin.ok(&format!("client list {filter} --format tsv")).starts_with("admin\tapp\t")
        );
    }

    // This client sends its id only after the login.
    (0..10).for_each(|_| assert!(!bob.run("topic list").status.success()));
    let list = admin.list_until("", |list| !row(list, "").is_null());
    assert_eq!(row(&list, "")["user"], Value::Null);
    assert_eq!(row(&list, "")["last_error"]["error"], "AUTHENTICATION_FAILED");
}
