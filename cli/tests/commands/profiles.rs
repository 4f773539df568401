//! Tests of `ottla profile`, `--profile` and `OTTLA_PROFILE`. Each has a home directory of its own.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use ottla_harness::blocking::TestCluster;
use tempfile::TempDir;

use crate::process::Broker;

struct Home(TempDir);

impl Home {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(format!(".config/ottla/profiles/{name}.properties"))
    }

    /// Words at the start of `line` such as `OTTLA_PROFILE=a` set variables, as in a shell.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.env_clear().env("HOME", self.0.path()).current_dir(self.0.path());
        let words = || line.split(' ');
        command.envs(words().map_while(|word| word.split_once('=')));
        command.args(words().skip_while(|word| word.contains('=')));
        command
    }

    /// Asserts the exit code and a part of the output, and returns the output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let output = self.command(line).stdin(Stdio::null()).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && printed.contains(part), "{line}: {printed}");
        assert!(!printed.contains("geheim"), "{line}: {printed}");
        printed
    }
}

const LOGIN: &str =
    "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=ann";

/// A home with the profiles `prod`, whose cluster needs a password, and `test`, whose cluster takes none.
fn two_clusters() -> (Home, TestCluster, TestCluster) {
    let prod = TestCluster::builder()
        .config("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .config("security.inter.broker.protocol", "SASL_PLAINTEXT")
        .config("sasl.enabled.mechanisms", "PLAIN")
        .config(
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
            "x.PlainLoginModule required user_ann=\"geheim\";",
        )
        .start_blocking()
        .unwrap();
    let (home, test) = (Home::new(), TestCluster::start().unwrap());
    let create = format!("profile create prod -b {} {LOGIN}", prod.bootstrap());
    home.expect(&format!("OTTLA_SASL_PASSWORD=geheim {create}"), 0, "(hidden)");
    home.expect("profile use prod", 0, "true");
    home.expect(&format!("profile create test -b {}", test.bootstrap()), 0, "PLAINTEXT");
    (home, prod, test)
}

#[test]
fn commands_go_to_the_chosen_cluster_and_credentials_only_to_their_own() {
    let (home, prod, test) = two_clusters();
    let (address, file) = (test.bootstrap(), home.file("test"));
    for (line, cluster) in [
        ("cluster info".to_owned(), &prod),
        ("cluster info --profile test".to_owned(), &test),
        ("OTTLA_PROFILE=test cluster info".to_owned(), &test),
        ("OTTLA_PROFILE=test cluster info --profile prod".to_owned(), &prod),
        ("OTTLA_SECURITY_PROTOCOL=PLAINTEXT cluster info --profile prod".to_owned(), &prod),
        // With the login of `prod`, these would fail.
        (format!("cluster info -b {address}"), &test),
        (format!("cluster info -X bootstrap.servers={address}"), &test),
        (format!("OTTLA_PROFILE=prod cluster info -b {address}"), &test),
        (format!("OTTLA_BROKERS={address} cluster info"), &test),
        (format!("cluster info --command-config {}", file.display()), &test),
        (format!("OTTLA_COMMAND_CONFIG={} cluster info", file.display()), &test),
        (
            format!("OTTLA_BROKERS={address} OTTLA_SASL_PASSWORD=x cluster info --profile prod"),
            &prod,
        ),
    ] {
        home.expect(&line, 0, cluster.cluster_id());
    }
    home.expect("cluster info -X sasl.password=wrong", 4, "uthentication");
    home.expect(&format!("cluster info --profile prod -b {address}"), 4, "does not use SASL");
    let both = format!("OTTLA_PROFILE=prod OTTLA_BROKERS={address} cluster info");
    home.expect(&both, 2, "different clusters");
    home.expect("cluster info -v", 0, "sasl.username = ann (profile)");
    home.expect("completion bash -- ottla topic list --profile t", 0, "test\n");
}

#[test]
fn a_confirmation_names_the_profile_and_the_cluster() {
    let (home, prod, test) = two_clusters();
    home.expect("topic create t", 0, "");
    let target = format!("(profile prod, cluster {} at {})", prod.cluster_id(), prod.bootstrap());
    home.expect("topic delete t", 2, &format!("{target}: this cannot be undone"));
    home.expect("topic create t --profile test", 0, "");
    home.expect(
        "topic delete t --profile test",
        2,
        &format!("test, cluster {}", test.cluster_id()),
    );
    let without = home.expect(&format!("topic delete t -b {}", test.bootstrap()), 2, "undone");
    assert!(!without.contains("profile"), "{without}");
    let target = format!("(cluster {} at {})", test.cluster_id(), test.bootstrap());
    assert!(without.contains(&target), "{without}");
}

#[test]
fn a_change_names_a_profile_that_was_chosen_or_bypassed_without_an_option() {
    let (home, prod, test) = two_clusters();
    let using = format!("using profile prod at {}", prod.bootstrap());
    for line in ["topic create t", "produce t", "OTTLA_PROFILE=prod topic grow t 2"] {
        home.expect(line, 0, &using);
    }
    let exported = format!("OTTLA_COMMAND_CONFIG={}", home.file("test").display());
    let bypassed = "current profile prod is not used, because OTTLA_COMMAND_CONFIG is set";
    home.expect(&format!("{exported} topic create t"), 0, bypassed);
    let explicit = format!("topic create u -b {}", test.bootstrap());
    for line in ["topic list", "topic create u --profile prod", &explicit] {
        assert!(!home.expect(line, 0, "").contains("profile"), "{line}");
    }
}

#[test]
fn the_default_address_replaces_a_profile_only_for_reading_and_with_a_warning() {
    let home = Home::new();
    std::fs::write(home.0.path().join("login"), "client.id=me").unwrap();
    // The invalid protocol ends each command just before it would connect to the default address.
    let expect = |line: &str, code, part| {
        home.expect(&format!("OTTLA_SECURITY_PROTOCOL=none {line}"), code, part)
    };
    let lines = [
        ("OTTLA_PROFILE= topic", "create t", "list", 2),
        ("OTTLA_COMMAND_CONFIG=login topic", "create t", "list", 2),
        ("topic --command-config login", "create t", "list", 2),
        ("kafka-topics", "--create --topic t", "--list", 1),
    ];
    home.expect("profile create prod -b 127.0.0.1:1", 0, "");
    for (start, change, _, code) in lines {
        assert!(!expect(&format!("{start} {change}"), code, "no such protocol").contains("prod"));
    }
    expect("OTTLA_PROFILE=prod kafka-console-producer --topic t", 1, "no cluster is given");
    home.expect("profile use prod", 0, "");
    for (start, change, read, code) in lines {
        expect(&format!("{start} {change}"), code, "no cluster is given: profile prod is not used");
        let printed = expect(&format!("{start} {read}"), code, "; connecting to localhost:9092");
        assert!(printed.contains("warning: profile prod is not used"), "{printed}");
        let given = format!("{start} {change} --bootstrap-server 127.0.0.1:1");
        expect(&given, code, "no such protocol");
    }
}

#[test]
fn leftover_variables_change_neither_a_profiles_login_nor_its_tls() {
    let (home, prod, test) = two_clusters();
    let (address, other) = (prod.bootstrap(), "OTTLA_SASL_USERNAME=bob OTTLA_SASL_PASSWORD=x");
    for line in ["cluster info", "cluster info --profile prod"] {
        home.expect(&format!("{other} {line}"), 0, "OTTLA_SASL_PASSWORD, OTTLA_SASL_USERNAME");
    }
    home.expect(&format!("profile create asks -b {address} {LOGIN}"), 0, "");
    home.expect("OTTLA_SASL_PASSWORD=geheim cluster info --profile asks", 0, prod.cluster_id());

    let exported = format!("OTTLA_COMMAND_CONFIG={}", home.file("prod").display());
    let create = format!("{exported} profile create new -b {}", test.bootstrap());
    home.expect(&create, 0, "the login in OTTLA_COMMAND_CONFIG is not used");
    assert!(!std::fs::read_to_string(home.file("new")).unwrap().contains("sasl"));
    let list = format!("{exported} kafka-topics --list --bootstrap-server");
    home.expect(&format!("{list} {}", test.bootstrap()), 0, "is not used");
    home.expect(&format!("{list} {address}"), 0, "");

    let create = format!("profile create tls -b {address} -X security.protocol=SASL_SSL");
    home.expect(&create, 0, "");
    let shown = "OTTLA_PROFILE=tls OTTLA_SECURITY_PROTOCOL=SASL_PLAINTEXT config list -v";
    home.expect(shown, 0, "security.protocol = SASL_SSL (profile)");
}

#[test]
fn a_profile_is_a_private_file_that_works_from_any_directory() {
    let home = Home::new();
    home.expect("profile list", 0, "there are no profiles");
    let given = "ssl.ca.location=ca.pem\nconfig.providers=env\n\
                 config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
                 sasl.password=${env:SECRET}\n";
    std::fs::write(home.0.path().join("given"), given).unwrap();
    home.expect("SECRET=geheim profile create a -b 127.0.0.1:1 --command-config given", 0, "");
    let saved = std::fs::read_to_string(home.file("a")).unwrap();
    let ca = home.0.path().canonicalize().unwrap().join("ca.pem");
    assert!(saved.contains(&format!("ssl.ca.location={}\n", ca.display())), "{saved}");
    assert!(saved.contains("sasl.password=${env:SECRET}\n"), "{saved}");
    assert_eq!(home.file("a").metadata().unwrap().permissions().mode() & 0o777, 0o600);

    std::fs::set_permissions(home.file("a"), Permissions::from_mode(0o640)).unwrap();
    home.expect("topic list --profile a", 2, "chmod 600");
    home.expect("profile use a", 2, "chmod 600");
    home.expect("profile list", 0, "other users can access profile a");
}

#[test]
fn a_doubtful_profile_is_an_error_and_never_the_default_cluster() {
    let home = Home::new();
    home.expect("profile create prod", 2, "add -b");
    home.expect("profile create ../prod -b 127.0.0.1:1", 2, "not a valid profile name");
    home.expect("profile create prod -b 127.0.0.1:1", 0, "");
    home.expect("profile create prod -b 127.0.0.1:2", 2, "exists already");
    // `config list` reads the settings, but has nothing to connect to.
    home.expect("config list --profile prd", 2, "did you mean \"prod\"?");
    home.expect("config list --profile=", 2, "not a valid profile name");
    home.expect("profile use prod", 0, "127.0.0.1:1");
    home.expect("OTTLA_BROKERS=127.0.0.1:2 profile list", 0, "OTTLA_BROKERS is set");
    std::fs::write(home.file("prod"), "sasl.password=geheim").unwrap();
    home.expect("config list", 2, "it has no bootstrap.servers");
    std::fs::remove_file(home.file("prod")).unwrap();
    home.expect("config list", 2, "profile use --none");
    home.expect("profile use --none", 0, "no profile is current");
    home.expect("config list", 0, "");
}

#[test]
fn deleting_the_current_profile_needs_consent_and_leaves_none() {
    let home = Home::new();
    home.expect("profile create prod -b 127.0.0.1:1", 0, "");
    home.expect("profile use prod", 0, "");
    home.expect("profile delete prod", 2, "--yes");
    home.expect("profile delete prod --dry-run", 0, "nothing was changed");
    home.expect("profile list --format tsv", 0, "prod\ttrue\t127.0.0.1:1\tPLAINTEXT\t");
    home.expect("profile delete prod --yes", 0, "no profile is current");
    assert!(!home.file("prod").exists());
    assert!(!home.expect("config list -v", 0, "").contains("(profile)"));
}

#[test]
fn a_broker_ignores_the_variable() {
    let home = Home::new();
    let broker = Broker::start(&mut home.command("OTTLA_PROFILE=missing dev --port 0"));
    home.expect(&format!("topic list -b {}", broker.bootstrap), 0, "NAME");
}
