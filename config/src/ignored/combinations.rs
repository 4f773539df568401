//! Warns about supported security and data settings that have no effect in combination with the other
//! settings.
//!
//! The rules never read a secret's value; they only check whether it is set.

use super::Warning;
use crate::catalog;
use crate::console;
use crate::key::{ConfigKey, Impact, Scope};
use crate::layers::Values;
use crate::listener::{Listener, ListenerRole, Listeners, SecurityProtocol};
use crate::security::GROUPS_CLAIM;
use crate::typed::TypedValues;

const CLIENT_AUTH: &str = "ssl.client.auth";
const JAAS: &str = "sasl.jaas.config";
const MECHANISMS: &str = "sasl.enabled.mechanisms";

pub(super) fn warnings(values: &Values) -> Vec<Warning> {
    let text = |name: &str| values.get(name).map_or("", |text| text.trim());
    let mut found = Vec::new();
    let mut warn = |name: &str, impact, reason: String| {
        found.push(Warning { name: name.to_owned(), impact, reason });
    };
    if text("authorizer.class.name").is_empty() {
        let keys = ["super.users", "allow.everyone.if.no.acl.found"];
        for name in keys.into_iter().filter(|name| values.contains_key(*name)) {
            let reason = "authorizer.class.name is not set, so every client may do everything.";
            warn(name, Impact::Security, reason.to_owned());
        }
    }
    if values.contains_key(JAAS) {
        warn(JAAS, Impact::Security, format!("write listener.name.LISTENER.MECHANISM.{JAAS}."));
    }
    const TIERING: &str = "remote.log.storage.system.enable";
    for name in ["ottla.remote.store", "remote.log.storage.manager.class.name"] {
        if !text(name).is_empty() && !text(TIERING).eq_ignore_ascii_case("true") {
            warn(name, Impact::Data, format!("nothing is uploaded without {TIERING}=true."));
        }
    }
    // Invalid listeners are rejected elsewhere.
    let Ok(listeners) = Listeners::from_typed(TypedValues::new(Scope::Broker, values)) else {
        return found;
    };
    let has_ssl_listener =
        listeners.listeners.iter().any(|listener| listener.protocol == SecurityProtocol::Ssl);
    if matches!(text(CLIENT_AUTH), "required" | "requested") && !has_ssl_listener {
        let reason = format!(
            "it applies to SSL listeners, and there is none; for a SASL_SSL listener write \
             listener.name.LISTENER.{CLIENT_AUTH}."
        );
        warn(CLIENT_AUTH, Impact::Security, reason);
    }
    for (name, reason) in unused_protections(&listeners, values) {
        warn(name, Impact::Security, reason.to_owned());
    }
    if let Some(reason) = unencrypted_replication(&listeners).filter(|_| is_cluster(values)) {
        let keys = ["inter.broker.listener.name", "security.inter.broker.protocol"];
        warn(keys[usize::from(text(keys[0]).is_empty())], Impact::Security, reason);
    }
    for name in values.keys() {
        let reason = catalog::listener_override(name)
            .and_then(|key| unused_override(name, key, &listeners, values));
        if let Some(reason) = reason {
            warn(name, Impact::Security, reason);
        }
    }
    found
}

/// The warning for a key that is set as a dynamic config. Listeners for clients apply dynamic TLS and SASL
/// settings, but a cluster's controller listener and the HTTP port read theirs before the metadata.
#[must_use]
pub fn warning_for_dynamic(name: &str, values: &Values) -> Option<Warning> {
    let key = catalog::listener_override(name)?;
    let (written, _) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let listeners = Listeners::from_typed(TypedValues::new(Scope::Broker, values)).ok()?;
    let is_static =
        match listeners.listeners.iter().find(|listener| listener.name.to_lowercase() == written) {
            Some(listener) => listener.role == ListenerRole::Controller && is_cluster(values),
            None => written == "http",
        };
    let is_security = key.name.starts_with("ssl.") || key.name.starts_with("sasl.");
    (is_static && is_security).then(|| Warning {
        name: name.to_owned(),
        impact: Impact::Security,
        reason:
            "this listener ignores dynamic configs; set the key in the broker's own configuration \
                 and restart the broker."
                .to_owned(),
    })
}

const fn has_tls(listener: &Listener) -> bool {
    matches!(listener.protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
}

const fn has_sasl(listener: &Listener) -> bool {
    matches!(listener.protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
}

fn is_set(values: &Values, name: &str) -> bool {
    values.get(name).is_some_and(|text| !text.trim().is_empty())
}

pub(super) fn is_cluster(values: &Values) -> bool {
    is_set(values, "controller.quorum.voters")
        || is_set(values, "controller.quorum.bootstrap.servers")
}

fn is_https(values: &Values) -> bool {
    values.get("ottla.http.listener").is_some_and(|url| url.starts_with("https://"))
}

/// The listener names of the HTTP services that use TLS.
fn https_services(values: &Values) -> impl Iterator<Item = &'static str> {
    crate::http_service::ALL.into_iter().filter_map(|service| {
        values
            .get(&service.key("listener"))?
            .starts_with("https://")
            .then_some(service.listener_name)
    })
}

/// The encryption and authentication keys that are set but that no listener uses, each with the reason.
fn unused_protections(listeners: &Listeners, values: &Values) -> Vec<(&'static str, &'static str)> {
    const KEY_STORE: &str = "ssl.keystore.location";
    const SECRET_REQUIRED: &str = "ottla.cluster.secret.required";
    let uses_tls = listeners.listeners.iter().any(has_tls);
    let uses_sasl = listeners.listeners.iter().any(has_sasl);
    let mut found = Vec::new();
    if is_set(values, KEY_STORE)
        && !uses_tls
        && !is_https(values)
        && https_services(values).next().is_none()
    {
        found.push((KEY_STORE, "no listener uses SSL or SASL_SSL, so nothing is encrypted."));
    }
    if is_set(values, MECHANISMS) && !uses_sasl {
        found.push((MECHANISMS, "no listener uses SASL_PLAINTEXT or SASL_SSL."));
    }
    let uses_oauth = values
        .iter()
        .any(|(name, list)| name.ends_with(MECHANISMS) && list.contains("OAUTHBEARER"));
    let uses_id_token = values.get(console::TOKEN).is_some_and(|token| token.trim() == "id");
    if is_set(values, console::USER_CLAIM) && !uses_id_token {
        let reason = "it needs ottla.console.oidc.token=id; sasl.oauthbearer.sub.claim.name \
                      names the user of an access token.";
        found.push((console::USER_CLAIM, reason));
    }
    if is_set(values, GROUPS_CLAIM)
        && !(uses_sasl && (uses_oauth || uses_id_token))
        && listeners.broker_listeners().next().is_some()
    {
        found.push((GROUPS_CLAIM, "no listener enables OAUTHBEARER, so no client has a group."));
    }
    let is_required =
        values.get(SECRET_REQUIRED).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let has_credentials = is_set(values, "ottla.cluster.secret.file")
        || (uses_sasl && values.keys().any(|name| name.ends_with(JAAS)))
        || listeners
            .listeners
            .iter()
            .any(|listener| listener.role == ListenerRole::Controller && has_tls(listener));
    if is_required && !has_credentials {
        let reason = "this node has neither a secret nor passwords to check a joining broker with; run \
                      `ottla cluster secret FILE` and set ottla.cluster.secret.file.";
        found.push((SECRET_REQUIRED, reason));
    }
    found
}

/// Kafka replicates over the inter-broker listener; Ottla replicates over the controller listener.
fn unencrypted_replication(listeners: &Listeners) -> Option<String> {
    listeners
        .broker_listeners()
        .find(|listener| listener.name == listeners.inter_broker && has_tls(listener))?;
    let controller =
        listeners.listeners.iter().find(|listener| listener.role == ListenerRole::Controller)?;
    let name = &controller.name;
    (!has_tls(controller)).then(|| {
        format!(
            "brokers replicate records over the controller listener {name}, which has no TLS; map it \
             to SSL or SASL_SSL in listener.security.protocol.map."
        )
    })
}

/// Why `listener.name.LISTENER.[MECHANISM.]KEY` is not read.
fn unused_override(
    name: &str,
    key: &ConfigKey,
    listeners: &Listeners,
    values: &Values,
) -> Option<String> {
    let prefix = name.strip_prefix("listener.name.")?.strip_suffix(key.name)?.trim_end_matches('.');
    let (written, mechanism) = prefix.split_once('.').unwrap_or((prefix, ""));
    let (is_tls, is_sasl) = (key.name.starts_with("ssl."), key.name.starts_with("sasl."));
    let is_session = key.name == "connections.max.reauth.ms";
    let is_global = matches!(
        key.name,
        "ssl.endpoint.identification.algorithm" | "sasl.mechanism.controller.protocol"
    );
    if is_global || !(is_tls || is_sasl || is_session) {
        let matters = key.name == GROUPS_CLAIM || super::unknown::impact(key.name) != Impact::None;
        return matters.then(|| format!("{} cannot be set for one listener.", key.name));
    }
    if prefix != prefix.to_lowercase() {
        return Some(format!(
            "write listener.name.{}.{}, in lower case.",
            prefix.to_lowercase(),
            key.name
        ));
    }
    if https_services(values).any(|name| name.eq_ignore_ascii_case(written)) && is_tls {
        return None;
    }
    if written == "http" && is_https(values) && is_tls {
        return None;
    }
    let Some(listener) =
        listeners.listeners.iter().find(|listener| listener.name.to_lowercase() == written)
    else {
        return Some(format!("listeners has no listener named {}.", written.to_uppercase()));
    };
    if (is_tls && !has_tls(listener)) || (!is_tls && !has_sasl(listener)) {
        return Some(format!("listener {} uses {}.", listener.name, listener.protocol.name()));
    }
    if mechanism.is_empty() {
        return (key.name == JAAS)
            .then(|| format!("write listener.name.{written}.MECHANISM.{JAAS}."));
    }
    if is_tls {
        return Some(format!("write listener.name.{written}.{}.", key.name));
    }
    let enabled = values
        .get(&format!("listener.name.{written}.{MECHANISMS}"))
        .or_else(|| values.get(MECHANISMS));
    let is_enabled = enabled
        .map_or("GSSAPI", String::as_str)
        .split(',')
        .any(|name| name.trim().eq_ignore_ascii_case(mechanism));
    (!is_enabled).then(|| format!("{} is not in {MECHANISMS}.", mechanism.to_uppercase()))
}
