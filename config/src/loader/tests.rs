//! Tests of the configuration loader.

use proptest::prelude::*;

use super::*;
use crate::broker::BrokerConfig;

fn sources(path: &str, text: &str) -> Sources {
    let file = SourceFile { path: PathBuf::from(path), bytes: text.as_bytes().to_vec() };
    Sources { file: Some(file), ..Sources::default() }
}

fn load_error(path: &str, text: &str) -> String {
    load(&sources(path, text)).unwrap_err().to_string()
}

#[test]
fn an_invalid_value_of_a_key_that_earlier_releases_ignored_is_a_warning() {
    let loaded = load(&sources("a.properties", "group.share.auto.offset.reset=oldest\n")).unwrap();
    assert!(loaded.values.is_empty());
    let warnings = loaded.warnings().join("\n");
    assert!(
        warnings.starts_with("a.properties:1: ") && warnings.ends_with("is ignored"),
        "{warnings}"
    );
}

#[test]
fn toml_and_properties_load_the_same_values() {
    let toml = load(&sources(
        "a.toml",
        "num.partitions = 3\nlog.dirs = [\"/a\", \"/b\"]\n[log.retention]\nms = \"7d\"\n\
         [ottla]\ndurability = 'page-cache'\n",
    ))
    .unwrap();
    let properties = load(&sources(
        "a.properties",
        "num.partitions=3\nlog.dirs=/a,/b\nlog.retention.ms=7d\nottla.durability=page-cache\n",
    ))
    .unwrap();
    assert_eq!(toml.values, properties.values);
    assert_eq!(toml.values["log.retention.ms"], "604800000");
    let origin = Origin::File { path: PathBuf::from("a.toml"), line: 4 };
    assert_eq!(toml.origins["log.retention.ms"], origin);
    assert!(BrokerConfig::from_layers(&toml.layers()).is_ok());
}

#[test]
fn later_sources_win_and_origins_name_the_winner() {
    let mut sources = sources("s.properties", "num.partitions=1\nbroker.rack=a\nnode.id=5\n");
    sources.environment = vec![
        ("KAFKA_NUM_PARTITIONS".to_owned(), "2".to_owned()),
        ("KAFKA_BROKER_RACK".to_owned(), "b".to_owned()),
    ];
    sources.settings = vec!["num.partitions=3".to_owned(), "num.partitions = 4".to_owned()];
    let loaded = load(&sources).unwrap();
    assert_eq!(loaded.values["broker.rack"], "b");
    assert_eq!(loaded.origins["num.partitions"].to_string(), "--set");
    assert_eq!(loaded.origins["broker.rack"].to_string(), "environment KAFKA_BROKER_RACK");
    assert_eq!(loaded.origins["node.id"].to_string(), "s.properties:3");
    let broker = BrokerConfig::from_layers(&loaded.layers()).unwrap();
    assert_eq!(broker.topics.partitions_default, 4);
}

#[test]
fn unknown_names_are_rejected_with_origin_and_suggestion() {
    assert_eq!(
        load_error("x/s.properties", "\nnum.partition=1\n"),
        "x/s.properties:2: no key is named num.partition; did you mean num.partitions?"
    );
    assert_eq!(
        load_error("s.toml", "[log]\nretnetion.ms = 1\n"),
        "s.toml:2: no key is named log.retnetion.ms; did you mean log.retention.ms?"
    );
    assert_eq!(
        load_error("s.properties", "retention.ms=1\n"),
        "s.properties:1: retention.ms is a topic key; its default for all topics is the broker \
         key log.retention.ms"
    );
    let old =
        load_error("s.properties", "zookeeper.session.timeout.ms=1\nzookeeper.connect=z:2181\n");
    assert!(old.starts_with("s.properties:2: zookeeper.connect was removed in Kafka 4"), "{old}");
    let settings = vec!["zzz=1".to_owned(), "zookeeper.session.timeout.ms=1".to_owned()];
    let typed = load(&Sources { settings, ..Sources::default() }).unwrap_err().to_string();
    assert!(typed.contains("`ottla config list` shows") && typed.contains("remove it"), "{typed}");
}

#[test]
fn foreign_keys_are_reported_once_and_ignored() {
    let text = "node.id=1\ninter.broker.protocol.version=3.9\n\
                confluent.license.topic.replication.factor=1\nzookeeper.session.timeout.ms=1\n";
    let loaded = load(&sources("s.properties", text)).unwrap();
    assert_eq!(loaded.values.len(), 1);
    let expected = "s.properties: ignored, as neither Ottla nor Apache Kafka 4.4 has them: \
                    inter.broker.protocol.version, \
                    confluent.license.topic.replication.factor, zookeeper.session.timeout.ms";
    assert_eq!(loaded.notes, [expected]);
}

#[test]
fn files_in_common_encodings_are_read() {
    let text = "# Zweigstelle Köln\r\nnode.id=7\r\nlog.dirs=./daten-köln\r\n";
    let toml = "# Zweigstelle Köln\r\nnode.id = 7\r\nlog.dirs = './daten-köln'\r\n";
    for (path, text) in [("s.properties", text), ("s.toml", toml)] {
        let expected = load(&sources(path, text)).unwrap();
        let units: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let marked = |mark: &[u8], text: &[u8]| [mark, text].concat();
        for bytes in
            [marked(b"\xef\xbb\xbf", text.as_bytes()), marked(b"\xff\xfe", &units), units.clone()]
        {
            let file = Some(SourceFile { path: PathBuf::from(path), bytes });
            let loaded = load(&Sources { file, ..Sources::default() }).unwrap();
            assert_eq!(loaded, expected);
        }
        assert_eq!(expected.values["log.dirs"], "./daten-köln");
    }
}

#[test]
fn trailing_comments_and_quotes_in_values_are_reported() {
    let message = load_error("s.properties", "num.partitions=1   # for now\nlog.dirs=\"/data\"\n");
    assert_eq!(
        message,
        "s.properties:1: num.partitions: trailing comments are not supported, so `# for now` \
         would be part of the value: put it on a line of its own\ns.properties:2: log.dirs: the \
         quotes would be a part of the value: leave them out"
    );
    let environment = vec![("KAFKA_NODE_ID".to_owned(), "\"1\"".to_owned())];
    let rejected = load(&Sources { environment, ..Sources::default() }).unwrap_err().to_string();
    assert!(rejected.contains("KAFKA_NODE_ID: node.id: the quotes"), "{rejected}");
    let secret = "ssl.keystore.password=a #b\nsasl.jaas.config=x #y;\n";
    assert_eq!(load(&sources("s.properties", secret)).unwrap().values.len(), 2);
}

#[test]
fn listeners_are_derived_from_advertised_ones_if_kafka_would_not_start() {
    let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT\n";
    let with = |advertised: &str| {
        let text = format!("{map}advertised.listeners={advertised}\n");
        let loaded = load(&sources("s.properties", &text)).unwrap();
        loaded.broker_config().unwrap();
        loaded.values.get("listeners").cloned()
    };
    let two = with("PLAINTEXT://broker:29092,HOST://localhost:9092");
    assert_eq!(two.as_deref(), Some("PLAINTEXT://:29092,HOST://:9092"));
    assert_eq!(with("PLAINTEXT://proxy:443"), None);
    assert_eq!(with("auto"), None);
}

#[test]
fn all_problems_are_reported_together() {
    let message = load_error("s.properties", "num.partitions=x\nlog.roll.ms=1y\n");
    assert_eq!(
        message,
        "s.properties:1: Invalid value x for configuration num.partitions: Not a number of type \
         INT\ns.properties:2: `y` is not a unit of log.roll.ms; use ms, s, m, h, d or w"
    );
}

#[test]
fn invalid_toml_is_reported_with_its_line_and_a_fix() {
    assert!(load_error("s.toml", "a = 1\nb = = 2\n").starts_with("s.toml:2: "));
    let message = load_error("s.toml", "max.connections = 1\nmax.connections.per.ip = 2\n");
    assert!(message.contains("must be quoted"), "{message}");
    let quoted = "\"max.connections\" = 1\n\"max.connections.per.ip\" = 2\n";
    assert_eq!(load(&sources("s.toml", quoted)).unwrap().values.len(), 2);
    assert!(load_error("s.toml", "log.dirs = [[1]]").contains("may only hold strings and numbers"));
    assert!(load_error("s.toml", "log.dirs = 2020-01-01").contains("is a date"));
    let message = load_error("s.toml", "a = 1\nnum.partitions\u{a0}= 2\n");
    assert!(
        message.starts_with("s.toml:2: the line contains the invisible character \\u{a0}"),
        "{message}"
    );
    assert_eq!(
        load(&sources("s.toml", "node.id = 1\rnum.partitions = 2\r")).unwrap().values.len(),
        2
    );
}

#[test]
fn set_needs_a_value() {
    let sources = Sources { settings: vec!["num.partitions".to_owned()], ..Sources::default() };
    assert_eq!(
        load(&sources).unwrap_err().to_string(),
        "--set: `num.partitions` has no value; write --set key=value"
    );
}

#[test]
fn conflicting_values_are_reported_with_their_origins() {
    let text = "log.cleaner.threads=200\nlog.cleaner.dedupe.buffer.size=1MiB\nnode.id=1\n";
    let rejected = load(&sources("s.properties", text)).unwrap().broker_config().unwrap_err();
    assert_eq!(
        rejected.to_string(),
        "log.cleaner.dedupe.buffer.size must be at least 1MB per cleaner thread.\n  \
         log.cleaner.dedupe.buffer.size is set at s.properties:2"
    );
    let text = "listeners=SASL_SSL://:1\nsecurity.inter.broker.protocol=SASL_SSL\n\
                sasl.enabled.mechanisms=GSSAPI\n";
    let rejected = load(&sources("s.properties", text)).unwrap().broker_config().unwrap_err();
    let set_at: Vec<&str> = rejected.set_at.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(set_at, ["sasl.enabled.mechanisms"], "{rejected}");
}

#[test]
fn keys_without_effect_are_noted() {
    let loaded = load(&sources("s.properties", "num.io.threads=8\nnum.partitions=1\n")).unwrap();
    let expected = "s.properties:1: num.io.threads has no effect in Ottla: work is spread over \
                    all CPU cores automatically.";
    assert_eq!(loaded.notes, [expected]);
}

#[test]
fn the_limit_on_queued_remote_reads_is_noted_as_without_effect() {
    let text = "remote.log.reader.max.pending.tasks=5\n";
    let notes = load(&sources("s.properties", text)).unwrap().notes;
    assert!(notes.iter().any(|note| note.contains("has no effect")), "{notes:?}");
}

#[test]
fn plugin_keys_and_listener_overrides_are_accepted() {
    let text = "listener.name.client.ssl.keystore.location=/x\nrsm.config.a=b\n";
    assert_eq!(load(&sources("s.properties", text)).unwrap().notes.len(), 1);
}

const ENV_PROVIDER: &str = "config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
";

fn with_provider(text: &str) -> Sources {
    Sources {
        lookup: providers::tests::FAKE,
        ..sources("s.properties", &format!("{ENV_PROVIDER}{text}"))
    }
}

#[test]
fn placeholders_are_resolved_in_every_source() {
    let mut sources =
        with_provider("ssl.key.password=${env:KAFKA_ADMIN_PASSWORD}\nnode.id=${env:UNSET}\n");
    let variables =
        [("KAFKA_BROKER_RACK", "zone-${env:APP_NUMBER}"), ("KAFKA_ADMIN_PASSWORD", "s3cret")];
    sources.environment = variables.map(|(name, text)| (name.to_owned(), text.to_owned())).to_vec();
    sources.settings = vec!["num.partitions=${env:APP_NUMBER}".to_owned(), "node.id=2".to_owned()];
    let loaded = load(&sources).unwrap();
    let keys = ["ssl.key.password", "broker.rack", "num.partitions", "node.id"];
    assert_eq!(keys.map(|key| loaded.values[key].as_str()), ["s3cret", "zone-7", "7", "2"]);
    assert_eq!((loaded.warnings(), &loaded.notes), (Vec::new(), &Vec::new()));
    assert!(!format!("{loaded:?}").contains("s3cret"));
}

#[test]
fn an_unresolved_placeholder_is_rejected_without_showing_a_secret() {
    let text = "delegation.token.secret.key=${env:UNSET}\nnum.partitions=${env:APP_PASSWORD}\n";
    assert_eq!(
        load(&with_provider(text)).unwrap_err().to_string(),
        "s.properties:3: delegation.token.secret.key: cannot resolve ${env:UNSET}: the environment \
         variable UNSET is not set\ns.properties:4: num.partitions: the value that its placeholder \
         resolves to is not valid for this key"
    );
    assert!(
        load_error("s.properties", "ssl.key.password=${env:A}")
            .contains("add env to config.providers")
    );
}

#[test]
fn ignored_security_settings_are_warnings_with_their_origin() {
    let text = "authorizer.class=x\nprincipal.builder.class=x.Y\nssl.key.password=${PASSWORD}\n";
    let mut sources = sources("s.properties", text);
    let option = "-Djava.security.auth.login.config=/jaas.conf";
    sources.environment = vec![("KAFKA_OPTS".to_owned(), option.to_owned())];
    let loaded = load(&sources).unwrap();
    assert!(matches!(&loaded.notes[..], [note] if note.contains("cannot use the JAAS file")));
    let warnings = loaded.warnings();
    let origins: Vec<&str> = warnings.iter().filter_map(|line| line.split(": ").next()).collect();
    assert_eq!(
        origins,
        ["s.properties:1", "environment KAFKA_OPTS", "s.properties:2", "s.properties:3"]
    );
    assert_eq!(loaded.misspelt().map(|(name, _)| name).collect::<Vec<_>>(), ["authorizer.class"]);
}

#[test]
fn zookeeper_variables_are_a_warning_unless_the_node_has_a_quorum() {
    for variable in ["KAFKA_ZOOKEEPER_CONNECT", "KAFKA_CFG_ZOOKEEPER_CONNECT"] {
        let warnings = |text| {
            let environment = vec![(variable.to_owned(), "z:2181".to_owned())];
            load(&Sources { environment, ..sources("s.properties", text) }).unwrap().warnings()
        };
        let alone = warnings("").concat();
        assert!(alone.contains("runs alone") && alone.contains("controller.quorum.voters"));
        assert_eq!(warnings("controller.quorum.voters=1@a:9093"), Vec::<String>::new());
    }
}

#[test]
fn a_key_that_the_controllers_apply_is_a_warning_on_a_node_that_is_only_a_broker() {
    for (key, value) in
        [("num.partitions", "6"), ("default.replication.factor", "3"), ("ottla.topic.policy", "[]")]
    {
        let warnings = |roles: &str| {
            let text = format!("process.roles={roles}\n{key}={value}");
            load(&sources("s.properties", &text)).unwrap().warnings()
        };
        let found = warnings("broker");
        assert!(found.len() == 1 && found[0].contains(key), "{found:?}");
        assert!(found[0].contains("the controllers"), "{found:?}");
        assert_eq!(warnings("broker,controller"), Vec::<String>::new());
    }
    let default = load(&sources("s.properties", "process.roles=broker\nnum.partitions=1")).unwrap();
    assert_eq!(default.warnings(), Vec::<String>::new());
}

#[test]
fn a_placeholder_with_spaces_is_a_warning() {
    let loaded = load(&with_provider("ssl.key.password=${ env:APP_PASSWORD }\n")).unwrap();
    assert!(loaded.warnings().concat().contains("used literally"));
}

#[test]
fn a_malformed_set_argument_is_not_repeated() {
    let settings =
        ["ssl.key.password:s3cret", "ssl.key.password:s3cret=="].map(str::to_owned).to_vec();
    let error = load(&Sources { settings, ..Sources::default() }).unwrap_err();
    assert!(error.problems.len() == 2 && !error.to_string().contains("s3cret"), "{error}");
}

/// The settings of the `server.properties` that ships with Apache Kafka.
const KAFKA_SERVER_PROPERTIES: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
log.dirs=/tmp/kraft-combined-logs
offsets.topic.replication.factor=1
log.retention.hours=168
log.segment.bytes=1073741824
";

#[test]
fn the_file_that_comes_with_kafka_starts_a_broker() {
    let loaded = load(&sources("server.properties", KAFKA_SERVER_PROPERTIES)).unwrap();
    let config = loaded.broker_config().unwrap();
    assert_eq!(config.listeners.broker_listeners().count(), 1);
    assert_eq!(loaded.notes.len(), 2, "{:?}", loaded.notes);
}

/// The variables that Testcontainers' Java module sets for Apache's image.
const TESTCONTAINERS: &[(&str, &str)] = &[
    ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
    ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://localhost:32768,BROKER://c0ffee:9093"),
    ("KAFKA_BROKER_ID", "1"),
    ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:9094"),
    ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
    ("KAFKA_INTER_BROKER_LISTENER_NAME", "BROKER"),
    ("KAFKA_LISTENERS", "PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094"),
    (
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
        "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    ),
    ("KAFKA_LOG_FLUSH_INTERVAL_MESSAGES", "9223372036854775807"),
    ("KAFKA_NODE_ID", "1"),
    ("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS", "1"),
    ("KAFKA_PROCESS_ROLES", "broker,controller"),
    ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
    ("KAFKA_HEAP_OPTS", "-Xmx1g"),
];

#[test]
fn the_environment_of_testcontainers_starts_a_broker() {
    let environment =
        TESTCONTAINERS.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    let loaded = load(&Sources { environment, ..Sources::default() }).unwrap();
    let config = loaded.broker_config().unwrap();
    assert_eq!(config.listeners.inter_broker, "BROKER");
    assert_eq!(config.offsets.topic_partitions, 1);
}

proptest! {
    // Each case compares names with hundreds of others, in a debug build.
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn no_bytes_make_the_loader_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        for path in ["a.toml", "a.properties"] {
            let file = SourceFile { path: PathBuf::from(path), bytes: bytes.clone() };
            let _ = load(&Sources { file: Some(file), ..Sources::default() });
        }
    }

    #[test]
    fn no_text_makes_the_loader_panic(
        lines in proptest::collection::vec("[a-z.=\\[\\]\"#:{},0-9\\\\u \t]{0,40}", 0..12),
        name in "(KAFKA_|OTTLA_|KAFKA_CFG_)[A-Z_]{0,30}",
        value in "\\PC{0,20}",
    ) {
        let text = lines.join("\n");
        for path in ["a.toml", "a.properties"] {
            let mut sources = sources(path, &text);
            sources.environment = vec![(name.clone(), value.clone())];
            sources.settings = vec![value.clone()];
            let _ = load(&sources);
        }
    }

    #[test]
    fn no_value_of_any_key_causes_a_panic(index in 0usize..362, value in "\\PC{0,24}") {
        let key = catalog::keys(Scope::Broker).nth(index).unwrap();
        let settings = vec![format!("{}={value}", key.name)];
        if let Ok(loaded) = load(&Sources { settings, ..Sources::default() }) {
            let _ = BrokerConfig::from_layers(&loaded.layers());
        }
    }
}
