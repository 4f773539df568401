//! Tests of which ignored settings are warnings.

use super::*;

const SASL_SSL: &str = "listeners=SASL_SSL://:9092,CONTROLLER://:9093 controller.listener.names=CONTROLLER \
    listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT \
    security.inter.broker.protocol=SASL_SSL sasl.enabled.mechanisms=PLAIN";

fn parsed(settings: &str) -> Values {
    let pairs = settings.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

fn warning_messages(settings: &str) -> Vec<String> {
    warnings(&parsed(settings)).iter().map(ToString::to_string).collect()
}

#[test]
fn ignored_security_and_data_settings_are_warnings() {
    for (setting, part) in [
        ("principal.builder.class=x.Y", "affects security"),
        ("create.topic.policy.class.name=x.Y", "affects security"),
        ("listener.name.sasl_ssl.plain.sasl.server.callback.handler.class=x.Y", "affects security"),
        ("ssl.allow.dn.changes=false", "affects security"),
        ("metadata.log.dir=/fast", "affects data"),
        ("unclean.leader.election.enable=true", "affects data"),
        ("rsm.config.storage.s3.sse.kms.key.id=k", "affects security"),
        ("config.providers.env.allowlist.pattern=A", "param.allowlist.pattern"),
        ("share.auto.offset.reset=earliest", "did you mean group.share.auto.offset.reset?"),
        ("errors.deadletterqueue.topic.name=dlq.a", "did you mean group.errors."),
        ("host.name=127.0.0.1", "the addresses in listeners"),
        ("quota.producer.default=1", "ottla quota"),
        ("ottla.cluster.secret.required=true", "neither a secret nor passwords"),
        (
            "remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager",
            "nothing is uploaded",
        ),
        ("confluent.tier.enable=true", "affects data"),
        ("authorizer.class=x", "did you mean authorizer.class.name?"),
        ("ssl.client.authentication=required", "did you mean ssl.client.auth?"),
        (
            "listener.name.a.ssl.client.authentication=x",
            "did you mean listener.name.a.ssl.client.auth?",
        ),
        ("super.users=User:a", "authorizer.class.name is not set"),
        ("sasl.jaas.config=x", "listener.name.LISTENER.MECHANISM"),
        ("ssl.client.auth=required", "for a SASL_SSL listener"),
        ("listener.name.SASL_SSL.ssl.client.auth=required", "lower case"),
        ("listener.name.other.ssl.client.auth=required", "no listener named OTHER"),
        ("listener.name.controller.ssl.client.auth=required", "uses PLAINTEXT"),
        ("listener.name.sasl_ssl.super.users=User:a", "cannot be set for one listener"),
        (
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=x",
            "not in sasl.enabled.mechanisms",
        ),
        ("controller.quorum.voters=1@a:9093", "over the controller listener CONTROLLER"),
        ("ottla.remote.store=s3://b", "remote.log.storage.system.enable=true"),
    ] {
        let found = warning_messages(&format!("{SASL_SSL} {setting}"));
        assert!(found.len() == 1 && found[0].contains(part), "{setting}: {found:?}");
    }
}

#[test]
fn tuning_keys_and_values_that_match_ottlas_behavior_cause_no_warning() {
    let harmless = "num.io.threads=16 unclean.leader.election.enable=false ssl.allow.dn.changes=true \
        rsm.config.chunk.size=1 rlmm.config.remote.log.metadata.topic.replication.factor=1 \
        confluent.license.topic.replication.factor=1 zookeeper.set.acl=true \
        listener.name.sasl_ssl.ssl.client.auth=required listener.name.sasl_ssl.max.connections=5 \
        listener.name.sasl_ssl.plain.sasl.jaas.config=x ottla.cluster.secret.required=true \
        ssl.keystore.location=a.p12 remote.log.storage.system.enable=true \
        remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager";
    assert_eq!(warning_messages(&format!("{SASL_SSL} {harmless}")), Vec::<String>::new());
}

#[test]
fn tls_and_sasl_settings_without_their_listener_are_warnings() {
    for setting in ["ssl.keystore.location=a.p12", "sasl.enabled.mechanisms=PLAIN"] {
        let found = warning_messages(&format!("listeners=PLAINTEXT://:9092 {setting}"));
        assert!(found.len() == 1 && found[0].contains("no listener uses"), "{setting}: {found:?}");
    }
}

#[test]
fn dynamic_tls_settings_of_the_controller_and_http_listeners_are_warnings() {
    let values = parsed(&format!("{SASL_SSL} controller.quorum.voters=1@a:9093"));
    for (listener, is_ignored) in [("controller", true), ("http", true), ("sasl_ssl", false)] {
        let name = format!("listener.name.{listener}.ssl.truststore.location");
        assert_eq!(warning_for_dynamic(&name, &values).is_some(), is_ignored, "{name}");
    }
}

/// An ignored key whose name suggests security must not have a reason that is marked harmless.
#[test]
fn no_security_key_is_declared_harmless() {
    for key in catalog::areas().flat_map(|(_, keys)| keys) {
        if let Effect::Ignored { reason } = key.effect
            && unknown::impact(key.name) == Impact::Security
            // These are for a broker's own ticket, which Ottla does not need.
            && !["kinit", "ticket.renew", "relogin", "service.name"].iter().any(|part| key.name.contains(part))
        {
            assert_eq!(reason.impact, Impact::Security, "{}", key.name);
        }
    }
}

#[test]
fn a_migration_warns_of_each_plugin_that_guards_something() {
    for key in [
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
        "principal.builder.class",
        "listener.name.a.plain.sasl.server.callback.handler.class",
        "client.quota.callback.class",
        "authorizer.class.name",
        "group.consumer.assignors",
        "group.streams.assignors",
    ] {
        let source = Values::from([(key.to_owned(), "com.example.Mine".to_owned())]);
        let lines = lost_in_migration(&source, &Values::new());
        assert!(matches!(&lines[..], [line] if line.starts_with(key)), "{key}: {lines:?}");
    }
    let defaults = catalog::keys(Scope::Broker).filter(|key| key.name.contains("assignors"));
    let defaults = defaults.map(|key| (key.name.to_owned(), key.default.unwrap().to_owned()));
    assert!(lost_in_migration(&defaults.collect(), &Values::new()).is_empty());
}
