//! Derives the `sasl.jaas.config` of listeners from the JAAS file in `KAFKA_OPTS`, and from the users and
//! passwords in the variables of Bitnami's image.
//!
//! Invariants: a configured value is never replaced; no password has a default; a source that cannot be used
//! stays among the unknown settings, which cause a warning.

use super::jaas_file::{self, Module};
use super::java_options::JavaOptions;
use super::{LoadedConfig, Origin, Sources};
use crate::catalog::JAAS_FILE_PROPERTY;
use crate::key::Scope;
use crate::listener::{Listener, ListenerRole, Listeners, SecurityProtocol};
use crate::typed::TypedValues;
use crate::value::split_list;

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
const PLAIN_MODULE: &str = "PlainLoginModule";
const SCRAM_MODULE: &str = "ScramLoginModule";
const BITNAMI_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

pub(super) fn derive(loaded: &mut LoadedConfig, sources: &Sources, java: &JavaOptions) {
    // Invalid listeners are rejected later.
    let Ok(all) = Listeners::from_typed(TypedValues::new(Scope::Broker, &loaded.values)) else {
        return;
    };
    // These accounts are meant for brokers, which use the cluster secret instead.
    let has_secret = value(loaded, "ottla.cluster.secret.file").is_some();
    let needs_accounts = |listener: &&Listener| {
        matches!(listener.protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
            && !(has_secret && listener.role == ListenerRole::Controller)
    };
    let listeners: Vec<&Listener> = all.listeners.iter().filter(needs_accounts).collect();
    for listener in &listeners {
        apply_variables(loaded, sources, listener, listener.name == all.inter_broker);
    }
    if let Some((modules, origin)) = read_jaas_file(loaded, sources, java) {
        for listener in &listeners {
            apply_modules(loaded, listener, &modules, &origin);
        }
    }
}

fn value<'a>(loaded: &'a LoadedConfig, name: &str) -> Option<&'a str> {
    loaded.values.get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
}

fn variable<'a>(sources: &'a Sources, name: &str) -> Option<&'a str> {
    let (_, text) = sources.environment.iter().find(|(variable, _)| variable == name)?;
    Some(text.as_str()).filter(|text| !text.is_empty())
}

fn set_default(loaded: &mut LoadedConfig, name: String, text: String, origin: &Origin) {
    if !loaded.values.contains_key(&name) {
        loaded.origins.insert(name.clone(), origin.clone());
        loaded.values.insert(name, text);
    }
}

fn listener_key(listener: &Listener, rest: &str) -> String {
    format!("listener.name.{}.{rest}", listener.name).to_lowercase()
}

fn mechanisms(loaded: &LoadedConfig, listener: &Listener) -> Vec<String> {
    let own = value(loaded, &listener_key(listener, MECHANISMS));
    split_list(own.or_else(|| value(loaded, MECHANISMS)).unwrap_or("GSSAPI"))
}

fn module_name(mechanism: &str) -> Option<&'static str> {
    match mechanism {
        "PLAIN" => Some(PLAIN_MODULE),
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => Some(SCRAM_MODULE),
        "OAUTHBEARER" => Some("OAuthBearerLoginModule"),
        "GSSAPI" => Some("Krb5LoginModule"),
        _ => None,
    }
}

/// The modules of the JAAS file, and the variable that names it.
fn read_jaas_file(
    loaded: &mut LoadedConfig,
    sources: &Sources,
    java: &JavaOptions,
) -> Option<(Vec<Module>, Origin)> {
    let file = java.get(JAAS_FILE_PROPERTY)?;
    let (path, origin) = (file.path(), file.origin());
    match jaas_file::read(&path, java, sources.lookup) {
        Ok(modules) => {
            loaded.unknown.remove(JAAS_FILE_PROPERTY);
            Some((modules, origin))
        }
        Err(cause) => {
            loaded.notes.push(format!("{origin}: cannot use the JAAS file {path}: {cause}"));
            loaded.unknown.insert(JAAS_FILE_PROPERTY.to_owned(), origin);
            None
        }
    }
}

/// As in Kafka, the section `LISTENER.KafkaServer` replaces `KafkaServer`.
fn apply_modules(loaded: &mut LoadedConfig, listener: &Listener, all: &[Module], origin: &Origin) {
    let own = format!("{}.KafkaServer", listener.name.to_lowercase());
    let mut sections = [own.as_str(), "KafkaServer"].into_iter();
    let Some(section) = sections.find(|name| all.iter().any(|module| module.section == *name))
    else {
        let prefix = listener_key(listener, "");
        if !loaded.values.keys().any(|name| name.starts_with(&prefix) && name.ends_with(JAAS)) {
            loaded
                .notes
                .push(format!("{origin}: the JAAS file has no section KafkaServer or {own}"));
        }
        return;
    };
    for mechanism in mechanisms(loaded, listener) {
        let Some(name) = module_name(&mechanism) else { continue };
        // The login in a SCRAM module becomes an account. In Kafka it is valid only if nodes log in with it.
        let is_used_by_nodes = ["sasl.mechanism.inter.broker.protocol", CONTROLLER_MECHANISM]
            .iter()
            .any(|key| value(loaded, key) == Some(mechanism.as_str()));
        let mut modules = all.iter().filter(|module| module.section == section && module.is(name));
        let text = match modules.next() {
            Some(_) if name == SCRAM_MODULE && !is_used_by_nodes => continue,
            Some(module) if name == PLAIN_MODULE => {
                modules.fold(module.text.clone(), Module::merge)
            }
            Some(module) => module.text.clone(),
            // Kafka starts, and rejects every PLAIN login.
            None if name == PLAIN_MODULE => format!("{PLAIN_MODULE} required;"),
            None => continue,
        };
        set_default(loaded, listener_key(listener, &format!("{mechanism}.{JAAS}")), text, origin);
    }
}

/// The accounts in one pair of Bitnami's variables.
struct Accounts<'a> {
    /// The variables for users and for passwords.
    variables: [&'static str; 2],
    logins: Vec<(&'a str, &'a str)>,
}

impl<'a> Accounts<'a> {
    fn of_clients(sources: &'a Sources) -> Option<Self> {
        let variables = ["KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS"];
        let split = |text: &'a str| -> Vec<&'a str> {
            text.split([',', ';', ' ']).filter(|item| !item.is_empty()).collect()
        };
        let users = split(variable(sources, variables[0]).unwrap_or("user"));
        let passwords = split(variable(sources, variables[1])?);
        (users.len() == passwords.len())
            .then(|| Self { variables, logins: users.into_iter().zip(passwords).collect() })
    }

    fn of_node(sources: &'a Sources, variables: [&'static str; 2], user: &'a str) -> Option<Self> {
        let user = variable(sources, variables[0]).unwrap_or(user);
        Some(Self { variables, logins: vec![(user, variable(sources, variables[1])?)] })
    }
}

/// Gives Bitnami's accounts to a listener that has no JAAS config.
fn apply_variables(
    loaded: &mut LoadedConfig,
    sources: &Sources,
    listener: &Listener,
    is_inter_broker: bool,
) {
    let prefix = listener_key(listener, "");
    if loaded.values.keys().any(|name| name.starts_with(&prefix) && name.ends_with(JAAS)) {
        return;
    }
    let variables = ["KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD"];
    let broker = Accounts::of_node(sources, variables, "user");
    let (clients, node) = match listener.role {
        ListenerRole::Broker => (Accounts::of_clients(sources), broker.filter(|_| is_inter_broker)),
        ListenerRole::Controller => {
            let variables = ["KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD"];
            // Bitnami's image falls back to a password that everybody knows.
            (None, Accounts::of_node(sources, variables, "controller_user").or(broker))
        }
    };
    let all: Vec<&Accounts<'_>> = clients.iter().chain(&node).collect();
    let Some(first) = all.first() else { return };
    let origin = Origin::Environment { variable: first.variables[1].to_owned() };
    let mut options: Vec<String> = Vec::new();
    for (user, password) in node.iter().flat_map(|node| &node.logins) {
        options.push(format!("username={} password={}", quoted(user), quoted(password)));
    }
    for (user, password) in all.iter().flat_map(|accounts| &accounts.logins) {
        options.push(format!("{}={}", quoted(&format!("user_{user}")), quoted(password)));
    }
    set_default(loaded, MECHANISMS.to_owned(), BITNAMI_MECHANISMS.to_owned(), &origin);
    if listener.role == ListenerRole::Controller
        && let Some(mechanism) = value(loaded, CONTROLLER_MECHANISM).map(str::to_owned)
    {
        set_default(loaded, listener_key(listener, MECHANISMS), mechanism, &origin);
    }
    for mechanism in mechanisms(loaded, listener) {
        let Some(module @ (PLAIN_MODULE | SCRAM_MODULE)) = module_name(&mechanism) else {
            continue;
        };
        let text = format!("{module} required {};", options.join(" "));
        set_default(loaded, listener_key(listener, &format!("{mechanism}.{JAAS}")), text, &origin);
        for variable in all.iter().flat_map(|accounts| accounts.variables) {
            let used = Origin::Environment { variable: variable.to_owned() };
            loaded.unknown.retain(|_, origin| *origin != used);
        }
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests;
