//! Classifies config names that are not in the catalog: vendor and plugin keys, removed keys, and
//! misspellings.
//!
//! Estimates from the words in a name whether ignoring it affects security or data. It never rejects a name.

use super::Warning;
use crate::catalog;
use crate::key::{Impact, Scope};

/// Prefixes of the words that mark a security setting.
const SECURITY: &[&str] = &[
    "acl",
    "audit",
    "auth",
    "cert",
    "credential",
    "encrypt",
    "fips",
    "jaas",
    "kerberos",
    "keystore",
    "kms",
    "ldap",
    "oauth",
    "password",
    "principal",
    "rbac",
    "sasl",
    "secret",
    "security",
    "sse",
    "ssl",
    "super",
    "tls",
    "truststore",
    "user",
];

/// Prefixes of the words that mark a setting of durability, retention or validation.
const DATA: &[&str] = &[
    "cleanup",
    "compact",
    "durab",
    "flush",
    "fsync",
    "insync",
    "isr",
    "placement",
    "replica",
    "retention",
    "tier",
    "timestamp",
    "unclean",
    "validat",
];

/// Names whose words do not show their impact, with what to write instead.
const REPLACED: &[(&str, Impact, &str)] = &[
    ("client.passwords", Impact::Security, UNUSED_ACCOUNT),
    ("client.users", Impact::Security, UNUSED_ACCOUNT),
    ("controller.password", Impact::Security, UNUSED_ACCOUNT),
    ("controller.user", Impact::Security, UNUSED_ACCOUNT),
    ("data.dir", Impact::Data, "data is stored in log.dirs."),
    ("host.name", Impact::Security, "the broker binds the addresses in listeners."),
    ("inter.broker.password", Impact::Security, UNUSED_ACCOUNT),
    ("inter.broker.user", Impact::Security, UNUSED_ACCOUNT),
    ("quota.consumer.default", Impact::Security, "set a default quota with `ottla quota`."),
    ("quota.producer.default", Impact::Security, "set a default quota with `ottla quota`."),
    (
        ZOOKEEPER,
        Impact::Data,
        "this node runs alone, as a cluster of one broker. To join several brokers, give each the same \
         controller.quorum.voters (ID@HOST:PORT,...), and a listener on that port that \
         controller.listener.names names.",
    ),
];

/// The beginnings of the Java properties that guard something, with what to do instead.
const JAVA_PROPERTIES: &[(&str, &str)] = &[
    (catalog::KERBEROS_FILE_PROPERTY, "its file cannot be read, or KRB5_CONFIG names another one."),
    ("java.security.krb5.", "put the realm and its KDC in krb5.conf."),
    ("javax.net.ssl.", "set the ssl.* keys; HTTPS requests trust the system's CA certificates."),
    ("java.security.properties", JAVA_TLS),
    ("jdk.tls.", JAVA_TLS),
    ("jdk.certpath.", JAVA_TLS),
    ("com.sun.net.ssl.checkRevocation", NO_REVOCATION),
    ("com.sun.security.enableCRLDP", NO_REVOCATION),
    ("org.apache.kafka.sasl.oauthbearer.allowed.", "the broker uses the address that it is given."),
];
const JAVA_TLS: &str = "only ssl.enabled.protocols and ssl.cipher.suites restrict TLS.";
const NO_REVOCATION: &str = "Ottla checks neither CRLs nor OCSP; revoke the user's ACLs instead.";

pub(super) const ZOOKEEPER: &str = "zookeeper.connect";
const UNUSED_ACCOUNT: &str = "Bitnami's variables for accounts need a password for each user, and a SASL \
    listener of their kind without a sasl.jaas.config.";

/// The group keys that decide which records a share group receives, and where rejected ones go.
const GROUP_DATA: &[&str] = &[
    "errors.deadletterqueue.copy.record.enable",
    "errors.deadletterqueue.topic.name",
    "share.auto.offset.reset",
    "share.delivery.count.limit",
    "share.isolation.level",
];

fn words(name: &str) -> Vec<&str> {
    name.split(['.', '_', '-']).filter(|word| !word.is_empty()).collect()
}

/// Estimates the impact of ignoring a setting from its name.
pub(super) fn impact(name: &str) -> Impact {
    let name = name.to_ascii_lowercase();
    let words = words(&name);
    let has =
        |prefixes: &[&str]| words.iter().any(|word| prefixes.iter().any(|p| word.starts_with(p)));
    // Settings of components that do not exist here, and the variables that Kubernetes sets for a service.
    let is_vendor_topic = name.starts_with("confluent.") && name.contains("topic.replica");
    let is_address = words.contains(&"port") || name.ends_with(".service.host");
    if name.starts_with("zookeeper.") || is_vendor_topic || is_address {
        Impact::None
    } else if has(SECURITY) {
        Impact::Security
    } else if has(DATA) || GROUP_DATA.contains(&name.as_str()) {
        Impact::Data
    } else {
        Impact::None
    }
}

/// The key that a name differs from only by abbreviated or spelled-out words, or by a missing last word.
/// For a group key that affects data, it is the key of the broker-wide default.
#[must_use]
pub fn intended_key(name: &str) -> Option<String> {
    if GROUP_DATA.contains(&name) {
        return Some(catalog::broker_default_of_group_key(name));
    }
    let Some((listener, rest)) =
        name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'))
    else {
        return similar_key(name).map(str::to_owned);
    };
    let with_mechanism = || {
        let (mechanism, rest) = rest.split_once('.')?;
        Some(format!("{mechanism}.{}", similar_key(rest)?))
    };
    let key = similar_key(rest).map(str::to_owned).or_else(with_mechanism)?;
    Some(format!("listener.name.{listener}.{key}"))
}

fn similar_key(name: &str) -> Option<&'static str> {
    const ABBREVIATION_MIN: usize = 3;
    let name = name.to_ascii_lowercase();
    let typed = words(&name);
    let is_similar = |(a, b): (&&str, &&str)| {
        a == b
            || (a.len().min(b.len()) >= ABBREVIATION_MIN && (a.starts_with(b) || b.starts_with(a)))
    };
    let matches = |key: &&str| {
        let known = words(key);
        (typed.len()..=typed.len() + 1).contains(&known.len())
            && typed.iter().zip(&known).all(is_similar)
    };
    let candidates = catalog::keys(Scope::Broker).map(|key| key.name).filter(matches);
    candidates.min_by_key(|key| words(key).len()).filter(|_| typed.len() > 1)
}

/// Why a Java system property that guards something has no effect. `None` for any other name.
pub(crate) fn java_property(name: &str) -> Option<&'static str> {
    JAVA_PROPERTIES.iter().find(|(start, _)| name.starts_with(start)).map(|(_, reason)| *reason)
}

pub(super) fn warning(name: &str) -> Option<Warning> {
    if let Some(reason) = java_property(name) {
        let (name, reason) = (name.to_owned(), reason.to_owned());
        return Some(Warning { name, impact: Impact::Security, reason });
    }
    if let Some(&(_, impact, reason)) = REPLACED.iter().find(|(known, ..)| *known == name) {
        return Some(Warning { name: name.to_owned(), impact, reason: reason.to_owned() });
    }
    let intended = intended_key(name);
    let impact = match (impact(name), &intended) {
        (Impact::None, Some(key)) => impact(key),
        (own, _) => own,
    };
    let reason = match intended {
        _ if name == catalog::JAAS_FILE_PROPERTY => {
            "the JAAS file cannot be read or parsed; correct it, or set \
             listener.name.LISTENER.MECHANISM.sasl.jaas.config."
                .to_owned()
        }
        Some(key) => format!("no key has this name; did you mean {key}?"),
        None => "neither Ottla nor Apache Kafka 4.4 has this key.".to_owned(),
    };
    (impact != Impact::None).then(|| Warning { name: name.to_owned(), impact, reason })
}
