//! Tests of the accounts from a JAAS file and from Bitnami's variables.

use std::path::Path;

use super::*;
use crate::loader::load;
use crate::providers::Lookup;

const LISTENERS: &str = "KAFKA_LISTENERS=IN://:1,OUT://:2,CONTROLLER://:3 \
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:SASL_PLAINTEXT,OUT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT \
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_INTER_BROKER_LISTENER_NAME=IN";
const WITH_FILE: &str = "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas.conf \
    KAFKA_SASL_ENABLED_MECHANISMS=PLAIN,SCRAM-SHA-512";
const PLAIN: &str = "a.PlainLoginModule required user_ann=\"1\";";
const SCRAM: &str = "a.ScramLoginModule required username=\"node\" password=\"2\";";

fn loaded(variables: &str) -> LoadedConfig {
    let all = format!("{LISTENERS} {variables}");
    let pairs = all.split_whitespace().filter_map(|pair| pair.split_once('='));
    let environment = pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
    let read = |path: &Path| match path.to_str() {
        Some("/jaas.conf") => Ok(format!(
            "Client {{ a.PlainLoginModule required user_zoo=\"3\"; }};\n\
             KafkaServer {{ {SCRAM} {PLAIN} }};\nout.KafkaServer {{ {SCRAM} }};"
        )
        .into_bytes()),
        Some("/two.conf") => {
            let second = "a.PlainLoginModule optional user_ann=\"2\" user_bob=\"3\";";
            Ok(format!("KafkaServer {{ {PLAIN} {second} }};").into_bytes())
        }
        _ => Err("no such file".to_owned()),
    };
    let lookup = Lookup { read, ..Lookup::default() };
    load(&Sources { environment, lookup, ..Sources::default() }).unwrap()
}

fn line<'a>(loaded: &'a LoadedConfig, listener_and_mechanism: &str) -> Option<&'a str> {
    value(loaded, &format!("listener.name.{listener_and_mechanism}.{JAAS}"))
}

#[test]
fn a_listener_gets_the_modules_of_its_section() {
    let config = loaded(WITH_FILE);
    assert_eq!(config.warnings(), Vec::<String>::new());
    assert_eq!(line(&config, "in.plain"), Some(PLAIN));
    assert_eq!(line(&config, "controller.plain"), Some(PLAIN));
    assert_eq!(line(&config, "out.plain"), Some("PlainLoginModule required;"));
    assert!(!format!("{config:?}").contains("user_ann"));
}

/// The last value of an option counts within a module, as in Java.
#[test]
fn the_users_of_all_plain_modules_count_and_the_first_password_wins() {
    let config = loaded(
        "JAVA_TOOL_OPTIONS=-Djava.security.auth.login.config=/two.conf KAFKA_SASL_ENABLED_MECHANISMS=PLAIN",
    );
    let both = r#"a.PlainLoginModule optional user_ann="2" user_bob="3" user_ann="1";"#;
    assert_eq!(line(&config, "in.plain"), Some(both));
}

#[test]
fn a_scram_login_is_an_account_only_if_nodes_use_it() {
    assert_eq!(line(&loaded(WITH_FILE), "in.scram-sha-512"), None);
    let config =
        loaded(&format!("{WITH_FILE} KAFKA_SASL_MECHANISM_CONTROLLER_PROTOCOL=SCRAM-SHA-512"));
    assert_eq!(line(&config, "controller.scram-sha-512"), Some(SCRAM));
}

#[test]
fn a_jaas_line_and_the_cluster_secret_take_precedence() {
    let own = "KAFKA_LISTENER_NAME_IN_PLAIN_SASL_JAAS_CONFIG=own OTTLA_CLUSTER_SECRET_FILE=/s";
    for source in [WITH_FILE, "KAFKA_CLIENT_PASSWORDS=1 KAFKA_CONTROLLER_PASSWORD=2"] {
        let config = loaded(&format!("{source} {own}"));
        assert_eq!(line(&config, "in.plain"), Some("own"));
        assert_eq!(line(&config, "in.scram-sha-512"), None);
        assert_eq!(line(&config, "controller.plain"), None);
        assert!(line(&config, "out.plain").is_some());
    }
}

#[test]
fn an_unreadable_jaas_file_is_a_warning() {
    let config = loaded("KAFKA_OPTS=-Djava.security.auth.login.config=/other.conf");
    assert!(config.warnings().concat().contains("the JAAS file cannot be read"));
    assert!(config.notes.concat().contains("/other.conf: no such file"));
}

#[test]
fn each_of_bitnamis_accounts_is_valid_on_its_own_listeners() {
    let config = loaded(
        "KAFKA_CLIENT_USERS=ann,bob KAFKA_CLIENT_PASSWORDS=1;\"\\ KAFKA_INTER_BROKER_PASSWORD=3 \
         KAFKA_CONTROLLER_USER=c KAFKA_CONTROLLER_PASSWORD=4 \
         KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN",
    );
    assert_eq!(config.warnings(), Vec::<String>::new());
    let clients = r#""user_ann"="1" "user_bob"="\"\\""#;
    let out = format!("ScramLoginModule required {clients};");
    assert_eq!(line(&config, "out.scram-sha-256"), Some(out.as_str()));
    let inside = format!(
        r#"PlainLoginModule required username="user" password="3" {clients} "user_user"="3";"#
    );
    assert_eq!(line(&config, "in.plain"), Some(inside.as_str()));
    let controller = r#"PlainLoginModule required username="c" password="4" "user_c"="4";"#;
    assert_eq!(line(&config, "controller.plain"), Some(controller));
    assert_eq!(value(&config, "listener.name.controller.sasl.enabled.mechanisms"), Some("PLAIN"));
}

#[test]
fn a_user_without_a_password_is_a_warning_and_no_account() {
    for variables in
        ["KAFKA_CLIENT_USERS=ann", "KAFKA_CLIENT_USERS=ann,bob KAFKA_CLIENT_PASSWORDS=1"]
    {
        let config = loaded(variables);
        assert!(config.values.keys().all(|name| !name.ends_with(JAAS)), "{variables}");
        assert!(config.warnings().concat().contains("a password for each user"), "{variables}");
    }
}
