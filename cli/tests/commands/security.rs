//! Tests of the user, ACL and quota commands against a broker with SASL authentication.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use ottla_harness::blocking::TestCluster;

/// Runs a command as a user of the cluster.
fn run(cluster: &TestCluster, [user, password, mechanism]: [&str; 3], args: &str) -> Output {
    let (args, input) = args.split_once(" < ").unwrap_or((args, ""));
    let mut child = Command::new(env!("CARGO_BIN_EXE_ottla"))
        .args(args.split(' '))
        .env_clear()
        .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
        .env("OTTLA_SECURITY_PROTOCOL", "SASL_PLAINTEXT")
        .env("OTTLA_SASL_MECHANISM", mechanism)
        .env("OTTLA_SASL_USERNAME", user)
        .env("OTTLA_SASL_PASSWORD", password)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary");
    // A command that is denied may have exited without reading its input.
    child.stdin.take().expect("piped").write_all(input.as_bytes()).ok();
    child.wait_with_output().expect("it ends")
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

fn assert_fails_with(output: &Output, message: &str) {
    let text = output_text(output);
    assert!(!output.status.success() && text.contains(message), "{text}");
}

fn start_with_sasl() -> TestCluster {
    TestCluster::builder()
        .config("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .config("security.inter.broker.protocol", "SASL_PLAINTEXT")
        .config("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-512")
        .config(
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            "x.PlainLoginModule required user_admin=\"geheim\";",
        )
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:admin")
        .start_blocking()
        .expect("a cluster")
}

#[test]
fn a_tls_client_of_a_sasl_listener_gets_a_hint() {
    let dir = tempfile::tempdir().unwrap();
    let ottla = |args: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(args.split(' ')).env_clear().current_dir(dir.path()).output().unwrap()
    };
    assert!(ottla("cert dev").status.success());
    let cluster = TestCluster::builder()
        .config("listeners", "PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0")
        .config("ssl.keystore.type", "PEM")
        .config("ssl.keystore.location", dir.path().join("certs/broker.pem").to_str().unwrap())
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config(
            "listener.name.sasl_ssl.plain.sasl.jaas.config",
            "x.PlainLoginModule required user_admin=\"geheim\";",
        )
        .start_blocking()
        .unwrap();
    let address = cluster.listener_of(1, "SASL_SSL").unwrap();
    let tls = "-X security.protocol=SSL -X ssl.ca.location=certs/ca.pem";
    let output = ottla(&format!("topic list -b {address} {tls}"));
    assert_fails_with(&output, "set security.protocol=SASL_SSL");
}

#[test]
fn a_denied_command_does_not_succeed_with_an_empty_plan() {
    let cluster = start_with_sasl();
    let admin = |args: &str| {
        let output = run(&cluster, ["admin", "geheim", "PLAIN"], args);
        assert!(output.status.success(), "{args}: {}", output_text(&output));
    };
    let ann = |args: &str| run(&cluster, ["ann", "anders", "SCRAM-SHA-512"], args);
    let assert_denied = |args| assert_fails_with(&ann(args), "CLUSTER_AUTHORIZATION_FAILED");
    admin("topic create orders");
    admin("user set ann < anders\n");
    let changes = ["broker drain 1", "partition rebalance --apply"];
    let previews = ["broker drain 1 --dry-run", "broker remove 1 --dry-run", "partition rebalance"];
    changes.into_iter().chain(previews).for_each(assert_denied);
    assert_fails_with(&ann("partition verify"), "may not describe were not compared");
    assert!(ann("broker list").status.success(), "Metadata lists the brokers for everyone");

    // With balancing off, a drain is planned on the client even if the report is allowed.
    admin("acl grant ann describe cluster");
    admin("config set --broker default ottla.balance=off");
    changes.into_iter().for_each(assert_denied);
    changes.into_iter().for_each(admin);
}

#[test]
fn an_administrator_creates_a_user_and_grants_permissions() {
    let cluster = start_with_sasl();
    let admin = |args: &str| run(&cluster, ["admin", "geheim", "PLAIN"], args);
    let ann = |args: &str| run(&cluster, ["ann", "anders", "SCRAM-SHA-512"], args);
    let ok = |output: Output| {
        let printed = output_text(&output);
        assert!(output.status.success(), "{printed}");
        printed
    };
    ok(admin("topic create orders"));
    assert_fails_with(&ann("topic list"), "except those in the broker's sasl.jaas.config");
    assert!(ok(admin("user set ann < anders\n")).contains("set the password of ann"));
    assert!(ok(admin("user list")).contains("SCRAM-SHA-512"));
    for args in ["consume orders -e", "topic describe orders x*", "topic delete orders --if-exists"]
    {
        assert_fails_with(&ann(args), "orders: you may not describe this topic");
    }
    assert_fails_with(&ann("produce orders < one\n"), "acl grant USER --produce orders");
    ok(admin("acl grant ann describe orders"));
    assert_fails_with(&ann("produce orders < one\n"), "you may not write to topic orders");
    ok(admin("acl revoke ann describe orders"));

    ok(admin("acl grant ann --produce orders"));
    ok(ann("produce orders < one\n"));
    for args in ["topic list --format json", "topic delete orders --dry-run --format json"] {
        assert!(ok(ann(args)).contains("\"size\": null"), "{args}");
        assert!(!ok(admin(args)).contains("\"size\": null"), "{args}");
    }
    assert_fails_with(&ann("topic describe orders"), "USER describe-configs topic:orders");
    assert_fails_with(&ann("partition dirs orders"), "CLUSTER_AUTHORIZATION_FAILED");
    assert!(ok(admin("acl check ann write orders")).contains("allow User:ann write topic:orders"));
    assert!(!admin("acl check ann read orders").status.success());
    ok(admin("acl revoke ann write orders"));
    assert!(ok(admin("acl revoke ann --produce orders")).contains("warning: topic:orders"));
    assert_fails_with(&admin("acl revoke ann --produce orders"), "RESOURCE_NOT_FOUND");
    assert!(!ok(admin("acl list ann")).contains("orders"));

    assert!(ok(admin("acl grant ann create-tokens user:bob")).contains("user:bob"));
    assert!(ok(admin("acl check ann create-tokens user:bob")).contains("yes"));
    ok(admin("acl revoke ann create-tokens user:bob"));
    let wrong = admin("acl grant ann read users:bob");
    assert_eq!(wrong.status.code(), Some(2), "{}", output_text(&wrong));

    let set = admin("config set --broker 1 listener.name.a.ssl.keystore.password=geheim");
    assert!(
        output_text(&set).contains("(secret)") && !output_text(&set).contains("geheim"),
        "{}",
        output_text(&set)
    );

    ok(admin("quota set --user * produce=1000000"));
    assert!(ok(admin("quota resolve --user ann --raw")).contains("1000000"));
    ok(admin("quota unset --user * produce"));
    assert!(!ok(admin("quota list")).contains("produce"));
    ok(admin("user delete ann --yes"));
    assert!(!ann("topic list").status.success(), "a deleted user cannot log in");
}

#[test]
fn a_denial_names_the_permission_that_ends_it() {
    let cluster = start_with_sasl();
    let admin = |args: &str| {
        let output = run(&cluster, ["admin", "geheim", "PLAIN"], args);
        assert!(output.status.success(), "{args}: {}", output_text(&output));
    };
    let ann = |args: &str| run(&cluster, ["ann", "anders", "SCRAM-SHA-512"], args);
    admin("user set ann < anders\n");
    for (args, permission) in [
        ("topic create t-1", "create topic:t-1"),
        ("topic offsets t-1", "describe topic:t-1"),
        ("produce t-1 < one\n", "--produce t-1"),
        ("produce t-1 --transactional-id x < two\n", "write txn:x"),
        ("consume t-1 -o start -n 1", "read topic:t-1"),
        ("consume t-1 -g app -o start -n 1", "read group:app"),
        ("group delete app --yes", "delete group:app"),
        ("partition verify t-1", "describe-configs topic:t-1"),
        ("topic set t-1 retention.ms=86400000", "alter-configs topic:t-1"),
        ("topic delete t-1 --yes", "delete topic:t-1"),
        ("quota list", "describe-configs cluster"),
        ("quota set --user bob produce=1MiB", "alter-configs cluster"),
        ("cluster health", "describe cluster"),
        ("user set bob < anders\n", "alter cluster"),
    ] {
        assert_fails_with(&ann(args), &format!("`ottla acl grant USER {permission}`"));
        admin(&format!("acl grant ann {permission}"));
        let allowed = ann(args);
        assert!(allowed.status.success(), "{args}: {}", output_text(&allowed));
    }
}

#[test]
fn only_the_time_lag_needs_the_read_permission() {
    let cluster = start_with_sasl();
    for args in [
        "user set ann < anders\n",
        "topic create a-1 b c",
        "produce a-1 < one\n",
        "produce b < one\n",
        "produce c < one\n",
        "group seek app --topic a-1 --topic b --topic c --to start --yes",
        "acl grant ann describe *",
        "acl grant ann describe group:*",
        "acl grant ann read b",
    ] {
        let output = run(&cluster, ["admin", "geheim", "PLAIN"], args);
        assert!(output.status.success(), "{args}: {}", output_text(&output));
    }
    let ann = |args: &str| run(&cluster, ["ann", "anders", "SCRAM-SHA-512"], args);
    for (args, code, expected) in [
        ("app", 0, "Read permission on a-1, c"),
        ("app --max 3", 0, "BEHIND is unknown"),
        ("app --max 2", 3, "BEHIND is unknown"),
        ("app --max 1h", 1, "`ottla acl grant USER read topic:a-1`"),
    ] {
        let output = ann(&format!("group lag {args} --format tsv"));
        let text = output_text(&output);
        assert!(output.status.code() == Some(code) && text.contains(expected), "{args}: {text}");
        assert!(text.starts_with("app\t3\t1\t-\n"), "{args}: {text}");
    }
    let by_topic = output_text(&ann("group lag app --by topic --format json"));
    assert_eq!(by_topic.matches("\"behind_ms\": null").count(), 2, "{by_topic}");
}

#[test]
fn a_denial_names_the_check_that_finds_a_deny_acl() {
    let cluster = start_with_sasl();
    let admin = |args: &str| run(&cluster, ["admin", "geheim", "PLAIN"], args);
    for args in ["user set ann < anders\n", "topic create t", "acl grant ann all t* --deny"] {
        assert!(admin(args).status.success(), "{args}");
    }
    for (args, permission) in
        [("produce t < one\n", "write topic:t"), ("topic create t2", "create topic:t2")]
    {
        let denied = run(&cluster, ["ann", "anders", "SCRAM-SHA-512"], args);
        assert_fails_with(&denied, &format!("`ottla acl check USER {permission}` shows a deny"));
        assert_fails_with(&admin(&format!("acl check ann {permission}")), "deny User:ann all");
    }
}

#[test]
fn acl_check_knows_the_settings_that_describe_configs_withholds() {
    let cluster = TestCluster::builder()
        .config("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .config("super.users", "User:admin;User:ANONYMOUS")
        .config("allow.everyone.if.no.acl.found", "true")
        .start_blocking()
        .expect("a cluster");
    for (args, code, expected) in [
        ("acl grant ann read orders", 0, "ann"),
        ("acl check admin delete orders", 0, "super.users has it"),
        ("acl check bob read other", 0, "yes"),
        ("acl check bob read orders --format tsv", 3, "\tno\t"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .args(args.split(' '))
            .env_clear()
            .env("OTTLA_BOOTSTRAP_SERVERS", cluster.bootstrap())
            .output()
            .expect("the binary");
        let text = output_text(&output);
        assert!(output.status.code() == Some(code) && text.contains(expected), "{args}: {text}");
    }
}

/// Runs each command as a super user, and checks its exit code and a part of its output.
fn check_steps(steps: &[(&str, i32, &str)]) {
    let cluster = start_with_sasl();
    for (args, code, expected) in steps {
        let output = run(&cluster, ["admin", "geheim", "PLAIN"], args);
        let text = output_text(&output);
        assert!(output.status.code() == Some(*code) && text.contains(*expected), "{args}: {text}");
    }
}

#[test]
fn the_acls_of_a_deleted_user_are_mentioned_and_revoked() {
    check_steps(&[
        ("user set ann < anders\n", 0, "ann"),
        ("acl grant ann --produce a --consume a", 0, "added 4 ACLs for ann"),
        ("acl grant ann read b* --deny --host 127.0.0.1", 0, "added 1 ACL for ann"),
        ("acl grant * read news", 0, "news"),
        ("acl revoke ann read b* --host 127.0.0.1", 1, "acl list` shows the existing ACLs; --deny"),
        ("acl revoke ann read a", 0, "removed 1 ACL for ann"),
        ("user delete ann --yes", 0, "deleted user ann\nann still has 4 ACLs"),
        ("acl revoke ann --all --produce a", 2, "cannot be used with"),
        ("acl revoke ann --all --dry-run", 0, "includes deny ACLs"),
        ("acl revoke ann --all", 0, "removed 4 ACLs for ann"),
        ("acl revoke ann --all", 1, "has no ACLs"),
        ("acl list", 0, "news"),
    ]);
}

#[test]
fn overlapping_arguments_name_each_acl_once() {
    let cluster = start_with_sasl();
    for command in ["grant --dry-run", "grant", "revoke --dry-run", "revoke"] {
        let args = format!("acl {command} ann read a --produce a --consume a --group g --group g");
        let output = run(&cluster, ["admin", "geheim", "PLAIN"], &args);
        let text = output_text(&output);
        assert!(output.status.success(), "{args}: {text}");
        let rows = ["topic:a", "group:g"].map(|resource| text.matches(resource).count());
        assert_eq!(rows, [4, 1], "{args}: {text}");
    }
}

#[test]
fn a_throttled_command_says_how_long_to_wait() {
    check_steps(&[
        ("quota set --user admin mutations=0.01", 0, "set 1 quota"),
        // The first topic overdraws the quota.
        ("topic create a:10 b", 1, "retry in about"),
        ("topic grow a 11", 1, "retry in about"),
        ("topic delete a --yes", 1, "retry in about"),
    ]);
}

#[test]
fn quotas_have_units_only_in_tables() {
    check_steps(&[
        ("quota set --user ann produce=1MiB requests=50 mutations=2.5", 0, "set 3 quotas"),
        ("quota list", 0, "1.0 MiB/s"),
        ("quota list --format wide", 0, "2.5/s"),
        ("quota resolve --user ann", 0, "50%"),
        ("quota list --format tsv", 0, "produce\t1048576.0\n"),
        ("quota list --format json", 0, "\"limit\": 1048576.0"),
        ("quota unset --user ann produce", 0, "unset 1 quota"),
    ]);
}

#[test]
fn mistaken_names_and_leftover_quotas_are_pointed_out() {
    check_steps(&[
        ("acl grant User:svc:a read news", 0, "svc:a"),
        ("acl list svc:a", 0, "did you mean"),
        ("acl revoke svc:a --all", 1, "did you mean"),
        ("partition cancel typo", 0, "warning: typo: there is no such topic"),
        ("user set ann < anders\n", 0, "ann"),
        ("quota set --user ann --client-id app requests=50%", 0, "set 1 quota"),
        ("user delete ann --yes", 0, "ann still has 1 quota"),
    ]);
}

#[test]
fn a_surviving_password_and_an_ambiguous_unit_cause_warnings() {
    let cluster = start_with_sasl();
    for (args, warning) in [
        ("user set ann --mechanism scram-sha-256 < old\n", None),
        ("user set bob < new\n", None),
        ("user set bob < newer\n", None),
        ("user set ann < new\n", Some("SCRAM-SHA-256 password of ann is unchanged")),
        ("quota set --user ann produce=1MiB", None),
        ("quota set --user ann produce=1MB/s", Some("1MB is read as 1MiB")),
        ("produce t -X batch.size=64kB < a\n", Some("64kB is read as 64KiB")),
    ] {
        let text = output_text(&run(&cluster, ["admin", "geheim", "PLAIN"], args));
        let count = text.matches(warning.unwrap_or("warning")).count();
        assert_eq!(count, usize::from(warning.is_some()), "{args}: {text}");
    }
}

#[test]
fn the_console_sets_and_deletes_the_passwords_of_both_mechanisms() {
    let builder = TestCluster::builder().config("ottla.http.listener", "127.0.0.1:0");
    let cluster = builder.config("ottla.console", "on").start_blocking().unwrap();
    let (http, body) = (cluster.http_address().unwrap(), r#"{"name":"ann","password":"anders"}"#);
    for (change, expected) in [("set-user", 2), ("delete-user", 0)] {
        let request = format!(
            "POST /console/api/change/{change} HTTP/1.1\r\nHost: {http}\r\nOrigin: http://{http}\r\n\
             Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = std::net::TcpStream::connect(http).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        let response = std::io::read_to_string(stream).unwrap();
        assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
        let mut list = Command::new(env!("CARGO_BIN_EXE_ottla"));
        let output =
            list.args(["user", "list", "-b", cluster.bootstrap()]).env_clear().output().unwrap();
        assert!(output.status.success());
        assert_eq!(output_text(&output).matches("SCRAM-SHA-").count(), expected);
    }
}
