//! Hides from a test's broker those of Kafka's variables that would tie it to another cluster.
//!
//! A CI job often sets them for a Kafka service. Variables that only tune a broker still apply, as do Ottla's
//! own.

/// A variable with one of these words sets an address, a listener's security, a directory, a node's place in
/// a cluster, or an object store.
const WORDS: [&str; 18] = [
    "ADVERTISED",
    "CONTROLLER",
    "DIR",
    "DIRS",
    "HOST",
    "ID",
    "LISTENER",
    "LISTENERS",
    "OTTLA",
    "PORT",
    "REMOTE",
    "RLMM",
    "ROLES",
    "RSM",
    "SASL",
    "SECURITY",
    "SSL",
    "ZOOKEEPER",
];

/// Removes the variables, and returns a note that names them.
pub(super) fn isolate(environment: &mut Vec<(String, String)>) -> Option<String> {
    let is_foreign = |name: &str| {
        let rest = name.strip_prefix("KAFKA_").unwrap_or_default().to_ascii_uppercase();
        rest.split(['_', '.']).any(|word| WORDS.contains(&word))
    };
    let removed = environment.extract_if(.., |(name, _)| is_foreign(name));
    let mut names = Vec::from_iter(removed.map(|(name, _)| name));
    names.sort();
    let names = names.join(", ");
    (!names.is_empty()).then(|| format!("environment: a test's broker ignores {names}"))
}
