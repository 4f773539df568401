//! Validates dynamic configs, and computes a topic's effective configs.
//!
//! Implements Kafka's `ControllerConfigurationValidator` and the broker's part of `ConfigAdminManager` on the
//! keys of `ottla_config`. It changes nothing.
//! Invariant: accepted values later resolve into typed configs without an error. As in Kafka, a broker's
//! defaults are not checked against the topics, whose conflicts `TopicConfig::resolve_stored` handles.

use ottla_config::describe::{self, ConfigSource};
use ottla_config::key::{ConfigKey, RESTART_REQUIRED, Scope, UpdateMode};
use ottla_config::layers::{Values, admits_no_connection};
use ottla_config::security::KERBEROS_RULES;
use ottla_config::share_groups::WAIT_KEYS;
use ottla_config::topic::{check_disabling, uses_tiered_storage};
use ottla_config::topic_policy::{self, TopicPolicy};
use ottla_config::value::{Value, split_list};
use ottla_config::{BrokerConfig, ConfigError, TopicConfig, alter, catalog, providers};
use ottla_protocol::model::NodeId;
use ottla_security::principal_mapping::KerberosRules;

use super::error::ControllerError;
use super::image::{ConfigResource, MetadataImage};
use super::release::StoredFormat;
use super::settings::ControllerSettings;
use super::{log_dir_paths, witnesses};

/// One effective config of a new topic, and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveConfig {
    pub name: String,
    /// `None` if the value is null or hidden.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub sensitive: bool,
}

/// The effective configs of a topic with these overrides, sorted by name.
pub(super) fn effective_topic_configs(
    image: &MetadataImage,
    settings: &ControllerSettings,
    overrides: &Values,
) -> Vec<EffectiveConfig> {
    let layers = settings.layers(image, settings.node_id);
    // Stored values were validated when they were set.
    describe::topic(&layers, overrides)
        .unwrap_or_default()
        .into_iter()
        .map(|config| EffectiveConfig {
            name: config.name,
            value: config.value,
            source: config.source,
            sensitive: config.sensitive,
        })
        .collect()
}

fn invalid_config(error: &ConfigError) -> ControllerError {
    ControllerError::InvalidConfig(error.to_string())
}

fn invalid_request(error: &ConfigError) -> ControllerError {
    ControllerError::InvalidRequest(error.to_string())
}

/// The longest config value. Kafka's Java clients cannot read a longer string, and would fail on every
/// description of the resource.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// Rejects new values that clients could not read back.
pub(super) fn check_lengths<'a>(
    values: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<(), ControllerError> {
    match values.into_iter().find(|(_, value)| value.len() > VALUE_BYTES_MAX) {
        None => Ok(()),
        Some((key, value)) => Err(ControllerError::InvalidConfig(format!(
            "The value of {key} has {} bytes, and the maximum is {VALUE_BYTES_MAX}",
            value.len()
        ))),
    }
}

/// Rejects keys that the nodes of an unfinished upgrade would not apply.
pub(super) fn check_formats(image: &MetadataImage, named: &[&str]) -> Result<(), ControllerError> {
    named.iter().try_for_each(|name| match *name {
        topic_policy::KEY => image.require_format(StoredFormat::TopicPolicy),
        witnesses::KEY => image.require_format(StoredFormat::Witness),
        _ if WAIT_KEYS.contains(name) => image.require_format(StoredFormat::ShareWaits),
        _ => Ok(()),
    })
}

/// Checks the broker keys whose values have a syntax of their own.
fn check_rules(key: &ConfigKey, text: &str, values: &Values) -> Result<(), ControllerError> {
    let cause = match key.name {
        topic_policy::KEY => TopicPolicy::from_settings(values).err(),
        KERBEROS_RULES => {
            KerberosRules::parse(&split_list(text)).err().map(|error| error.to_string())
        }
        _ => None,
    };
    cause.map_or(Ok(()), |cause| {
        Err(ControllerError::InvalidRequest(format!("{} is invalid: {cause}", key.name)))
    })
}

/// Checks all overrides of a topic together.
pub(super) fn check_topic(
    image: &MetadataImage,
    settings: &ControllerSettings,
    overrides: &Values,
) -> Result<(), ControllerError> {
    if overrides.is_empty() {
        return Ok(());
    }
    let layers = settings.layers(image, settings.node_id);
    let broker = BrokerConfig::from_layers(&layers).map_err(|e| invalid_config(&e))?;
    TopicConfig::resolve(overrides, &broker).map(drop).map_err(|e| invalid_config(&e))
}

/// Checks the overrides of a topic from a backup. They were accepted under other defaults, so a conflict with
/// this cluster's is no reason to leave the topic out.
pub(super) fn check_restored_topic(
    image: &MetadataImage,
    settings: &ControllerSettings,
    overrides: &Values,
) -> Result<(), ControllerError> {
    let layers = settings.layers(image, settings.node_id);
    let broker = BrokerConfig::from_layers(&layers).map_err(|e| invalid_config(&e))?;
    let resolved = if uses_tiered_storage(overrides) && !broker.remote.is_enabled() {
        TopicConfig::resolve(overrides, &broker)
    } else {
        TopicConfig::resolve_stored(overrides, broker.effective())
    };
    resolved.map(drop).map_err(|e| invalid_config(&e))
}

/// Checks that a topic's tiered storage is not disabled by mistake.
pub(super) fn check_tiering_disable(
    before: &Values,
    after: &Values,
) -> Result<(), ControllerError> {
    check_disabling(before, after).map_err(|e| invalid_config(&e))
}

/// Checks all values of a client metrics subscription (Kafka's `ClientMetricsConfigs.validate`).
pub(super) fn check_client_metrics(name: &str, values: &Values) -> Result<(), ControllerError> {
    let reject = |text: String| Err(ControllerError::InvalidRequest(text));
    if name.is_empty() {
        return reject("Subscription name can't be empty".to_owned());
    }
    alter::check_client_metrics(values).map_err(|error| match error {
        ConfigError::UnknownClientMetricsKey(_) => invalid_request(&error),
        other => invalid_config(&other),
    })?;
    let interval = values.get("interval.ms").and_then(|text| text.trim().parse::<i64>().ok());
    if let Some(interval) = interval.filter(|ms| !(100..=3_600_000).contains(ms)) {
        return reject(format!(
            "Invalid value {interval} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
        ));
    }
    let patterns = values.get("match").map(|text| split_list(text));
    match patterns.unwrap_or_default().into_iter().find(|pattern| !is_client_match(pattern)) {
        Some(pattern) => Err(ControllerError::InvalidConfig(format!(
            "Illegal client matching pattern: {pattern}"
        ))),
        None => Ok(()),
    }
}

/// Whether the text is `attribute=pattern`, with balanced parentheses in the regular expression.
fn is_client_match(text: &str) -> bool {
    const ATTRIBUTES: [&str; 6] = [
        "client_instance_id",
        "client_id",
        "client_software_name",
        "client_software_version",
        "client_source_address",
        "client_source_port",
    ];
    let Some((attribute, pattern)) = text.split_once('=') else { return false };
    let mut open = 0i32;
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '=' => return false,
            '\\' if characters.next().is_none() => return false,
            '(' => open += 1,
            ')' => open -= 1,
            _ => {}
        }
        if open < 0 {
            return false;
        }
    }
    ATTRIBUTES.contains(&attribute.trim()) && open == 0 && !pattern.trim().is_empty()
}

/// Checks all overrides of a group, against the broker's bounds for them (Kafka's
/// `GroupConfig.validate`).
pub(super) fn check_group(
    image: &MetadataImage,
    settings: &ControllerSettings,
    name: &str,
    values: &Values,
) -> Result<(), ControllerError> {
    if name.is_empty() {
        let text = "Default group resources are not allowed.".to_owned();
        return Err(ControllerError::InvalidRequest(text));
    }
    alter::check_group(values).map_err(|e| invalid_config(&e))?;
    let broker = settings.layers(image, settings.node_id).effective();
    for (key, text) in values {
        check_group_bounds(&broker, key, text)?;
    }
    for kind in ["consumer", "share", "streams"] {
        let effective = |suffix: &str| {
            let key = format!("{kind}.{suffix}");
            let own = values.get(&key).and_then(|text| text.trim().parse().ok());
            own.or_else(|| broker_number(&broker, &format!("group.{key}")))
        };
        let session: Option<i64> = effective("session.timeout.ms");
        if session.is_some() && session <= effective("heartbeat.interval.ms") {
            return Err(ControllerError::InvalidConfig(format!(
                "{kind}.session.timeout.ms must be greater than {kind}.heartbeat.interval.ms"
            )));
        }
    }
    Ok(())
}

/// Rejects a new name of a task assignor that does not exist. Earlier releases stored any, and ignored it.
pub(super) fn check_assignor(values: &Values, named: &[&str]) -> Result<(), ControllerError> {
    const KEY: &str = "streams.assignor.name";
    let is_known = |name: &str| name == "sticky" || name.ends_with(".StickyTaskAssignor");
    match values.get(KEY).map(|name| name.trim()) {
        Some(name) if named.contains(&KEY) && !is_known(name) => {
            Err(ControllerError::InvalidConfig(format!(
                "Invalid value for configuration {KEY}: '{name}' is not a registered task assignor. \
                 Only sticky is available"
            )))
        }
        _ => Ok(()),
    }
}

fn check_group_bounds(broker: &Values, key: &str, text: &str) -> Result<(), ControllerError> {
    let Some((kind, rest)) = key.split_once('.') else { return Ok(()) };
    let Ok(value) = text.trim().parse::<i64>() else { return Ok(()) };
    // The bounds that are not named after their keys.
    let rest = match rest {
        "num.standby.replicas" => "standby.replicas",
        "num.warmup.replicas" => "warmup.replicas",
        same => same,
    };
    let (least, most) = (format!("group.{kind}.min.{rest}"), format!("group.{kind}.max.{rest}"));
    let rule = match (broker_number(broker, &least), broker_number(broker, &most)) {
        (Some(least), Some(most)) if !(least..=most).contains(&value) => {
            format!("in the range {least} to {most} inclusive.")
        }
        (Some(least), None) if value < least => format!("greater than or equal to {least}"),
        (None, Some(most)) if value > most => format!("less than or equal to {most}"),
        _ => return Ok(()),
    };
    Err(ControllerError::InvalidConfig(format!("{key} must be {rule}")))
}

/// The numeric value of a broker config, or its default if it is not set.
fn broker_number(broker: &Values, name: &str) -> Option<i64> {
    let key = catalog::lookup(Scope::Broker, name)?;
    match key.parse(broker.get(name).map(String::as_str).or(key.default)?).ok()? {
        Value::Short(number) => Some(i64::from(number)),
        Value::Int(number) => Some(i64::from(number)),
        Value::Long(number) => Some(number),
        _ => None,
    }
}

fn needs_listener_prefix(name: &str) -> bool {
    catalog::lookup(Scope::Broker, name).is_some_and(ConfigKey::needs_listener_prefix)
}

/// Whether a key has a listener's prefix and, as in Kafka, cannot be a default of all brokers.
fn is_per_broker_override(name: &str) -> bool {
    const CLUSTER_WIDE: [&str; 3] =
        ["max.connections", "max.connection.creation.rate", "num.network.threads"];
    catalog::listener_override(name).is_some_and(|key| !CLUSTER_WIDE.contains(&key.name))
}

fn is_cluster_only(name: &str) -> bool {
    name.starts_with("ottla.balance") || name == topic_policy::KEY || name == witnesses::KEY
}

/// Whether every value of this key is rejected for a single broker, even if the key is not read-only.
#[must_use]
pub fn is_rejected_for_one_broker(name: &str) -> bool {
    RESTART_REQUIRED.contains(&name)
        || needs_listener_prefix(name)
        || is_cluster_only(name)
        || providers::is_provider_key(name)
}

/// Checks the dynamic configs that a broker, or all of them, would have (Kafka's
/// `DynamicBrokerConfig.validate`). `named` are the keys that the request sets, in its order.
pub(super) fn check_broker(
    image: &MetadataImage,
    settings: &ControllerSettings,
    resource: &ConfigResource,
    values: &Values,
    named: &[&str],
) -> Result<(), ControllerError> {
    let reject = |what: &str, is_wrong: &dyn Fn(&str) -> bool| {
        let wrong: Vec<&str> = named.iter().copied().filter(|name| is_wrong(name)).collect();
        if wrong.is_empty() {
            return Ok(());
        }
        Err(ControllerError::InvalidRequest(format!("{what}: [{}]", wrong.join(", "))))
    };
    let mode = |name: &str| catalog::lookup(Scope::Broker, name).map(|key| key.update);
    reject("Cannot update these configs dynamically", &|name| {
        mode(name) == Some(UpdateMode::ReadOnly)
    })?;
    reject(
        "These security configs can be dynamically updated only per-listener using the listener prefix",
        &needs_listener_prefix,
    )?;
    // A value for one broker would apply only while that broker is the controller.
    reject("These configs can be set only for all brokers", &|name| {
        is_cluster_only(name) && !resource.name.is_empty() && values.contains_key(name)
    })?;
    // Resolving them would let an administrator read the broker's files and environment remotely.
    reject(
        "Config providers and their placeholders work only in the broker's own file, environment and \
         command line; set the value itself, or set these there and restart the broker",
        &|name| {
            providers::is_provider_key(name)
                || values.get(name).is_some_and(|text| providers::has_placeholder(text))
        },
    )?;
    for (name, text) in values {
        // An unchanged value may have been stored under looser rules, and must not block other changes.
        if let Some(key) = catalog::broker_key(name).filter(|_| named.contains(&name.as_str())) {
            key.parse(text).map_err(|e| invalid_request(&e))?;
            check_rules(key, text, values)?;
            if admits_no_connection(name, text) {
                return Err(ControllerError::InvalidRequest(format!(
                    "Invalid {name} 0: no client could connect, not even to change it. For no limit, \
                     remove the config"
                )));
            }
        }
    }
    let mut layers = settings.layers(image, settings.node_id);
    if resource.name.is_empty() {
        reject(
            "Cannot update these configs at default cluster level, broker id must be specified",
            &|name| {
                // Earlier releases stored such overrides. One that stays as it is still applies.
                let is_new = values.get(name) != layers.dynamic_default.get(name);
                mode(name) == Some(UpdateMode::PerBroker)
                    || (is_per_broker_override(name) && is_new)
            },
        )?;
        layers.dynamic_default.clone_from(values);
    } else {
        reject(
            "Listeners are opened when the broker starts: change these in its own configuration and \
             restart it",
            &|name| RESTART_REQUIRED.contains(&name),
        )?;
        if let (Ok(broker), Some(value)) =
            (resource.name.parse(), values.get(log_dir_paths::CORDONED))
        {
            image.check_cordoned_paths(NodeId(broker), value)?;
        }
        layers.dynamic_broker.clone_from(values);
    }
    BrokerConfig::from_layers(&layers).map(drop).map_err(|e| invalid_request(&e))
}
