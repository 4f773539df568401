//! Finds static settings that a different dynamic value overrides, and the commands that restore them.
//!
//! Invariant: a warning contains no value except that of `min.insync.replicas`. A config provider can put a
//! secret into any text.

use crate::catalog::{self, synonyms};
use crate::ignored;
use crate::key::Effect;
use crate::layers::{ConfigLayers, Values, is_applied};

/// Its cluster-wide value exists from the first start, and cannot be removed.
const MIN_ISR: &str = "min.insync.replicas";

/// A key and its value.
type Setting<'a> = (&'a str, &'a str);

/// One warning for each dynamic config that keeps a static setting of this broker from taking effect.
#[must_use]
pub fn warnings(layers: &ConfigLayers, node_id: i32) -> Vec<String> {
    let (node, effective) = (node_id.to_string(), layers.effective());
    let dynamic_layers =
        [(node.as_str(), &layers.dynamic_broker), ("default", &layers.dynamic_default)];
    let mut found = Vec::new();
    for (name, text) in &layers.static_values {
        let own = (name.as_str(), text.as_str());
        if catalog::broker_key(name).is_none_or(|key| key.effect != Effect::Used)
            || first_synonym(&layers.static_values, name) != Some(own)
            || ignored::warning_for_dynamic(name, &effective).is_some()
        {
            continue;
        }
        for (broker, layer) in dynamic_layers {
            match first_synonym(layer, name).filter(|(name, text)| is_applied(name, text)) {
                Some(dynamic) if is_same(own, dynamic) => break,
                Some(dynamic) => found.push(warning(own, dynamic, broker)),
                None => {}
            }
        }
    }
    found
}

fn first_synonym<'a>(values: &'a Values, name: &str) -> Option<Setting<'a>> {
    let (name, text) = synonyms(name).into_iter().find_map(|name| values.get_key_value(name))?;
    Some((name.as_str(), text.as_str()))
}

fn is_same(own: Setting<'_>, dynamic: Setting<'_>) -> bool {
    if own.0 != dynamic.0 {
        return millis(own) == millis(dynamic);
    }
    catalog::broker_key(own.0).is_some_and(|key| key.parse(own.1).ok() == key.parse(dynamic.1).ok())
}

/// Synonyms are durations in different units. Any negative one means no limit.
fn millis((name, text): Setting<'_>) -> Option<i64> {
    let unit = catalog::synonym_unit_ms(name);
    Some(text.trim().parse::<i64>().ok()?.saturating_mul(unit).max(-1))
}

fn warning((name, text): Setting<'_>, (dynamic, value): Setting<'_>, broker: &str) -> String {
    let (cause, command) = if name == MIN_ISR && broker == "default" {
        (format!("the cluster-wide value {value}"), format!("set --broker default {name}={text}"))
    } else {
        ("a dynamic config".to_owned(), format!("unset --broker {broker} {dynamic}"))
    };
    format!(
        "{name} in this broker's configuration has no effect, because {cause} overrides it; \
         remove it there, or apply it with `ottla config {command}`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(own: &str, default: &str, broker: &str) -> Vec<String> {
        let values = |text: &str| -> Values {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
        };
        let layers = ConfigLayers {
            static_values: values(own),
            dynamic_default: values(default),
            dynamic_broker: values(broker),
        };
        warnings(&layers, 7)
    }

    #[test]
    fn a_dynamic_synonym_is_named_in_the_command() {
        let found = check("log.retention.hours=1", "log.retention.ms=1", "");
        assert!(found[0].ends_with("unset --broker default log.retention.ms`"), "{found:?}");
    }

    #[test]
    fn an_override_that_changes_nothing_is_not_reported() {
        for (own, default, broker) in [
            ("", "min.insync.replicas=2", ""),
            ("min.insync.replicas=02", "min.insync.replicas=2", ""),
            ("log.retention.hours=1", "log.retention.ms=3600000", ""),
            ("log.retention.hours=-1", "log.retention.ms=-1", ""),
            ("log.retention.hours=1 log.retention.ms=5", "log.retention.ms=5", ""),
            ("max.connections=5", "max.connections=6", "max.connections=5"),
            ("background.threads=5", "background.threads=6", ""),
        ] {
            assert_eq!(check(own, default, broker), Vec::<String>::new(), "{own}");
        }
    }

    #[test]
    fn a_password_is_reported_without_its_values() {
        let key = "listener.name.a.ssl.key.password";
        let found = check(&format!("{key}=hunter1"), "", &format!("{key}=hunter2"));
        assert!(found[0].ends_with(&format!("unset --broker 7 {key}`")), "{found:?}");
        assert!(!found[0].contains("hunter"), "{found:?}");
    }
}
