//! Renders the catalog as the Markdown configuration reference.
//!
//! `cargo xtask config-reference` writes the result to a file.

use std::fmt::Write as _;

use crate::catalog;
use crate::key::{ConfigKey, Effect, Impact, Scope, Visibility};

const HEADER: &str = "# Configuration reference

<!-- Written by `cargo xtask config-reference` from the declarations in config/src/catalog. -->

Names, types, defaults and bounds are Apache Kafka 4.4's; Ottla-specific keys begin with `ottla.`.
Keys in the last list of an area are accepted, kept and described, and have no effect, each for the
reason given there. Those marked **security** or **data** cause a warning at startup, in
`ottla config check` and in `ottla doctor`, unless their value asks for what Ottla does anyway.

A `read-only` key needs a restart. The others change at run time: `cluster-wide` for all brokers,
`per-broker` for one, and `per-listener` for one broker's listener, as `listener.name.NAME.KEY`.
TLS and SASL keys of a cluster's controller listener and of the HTTP port always need a restart.
";

/// Renders the whole document.
pub fn render() -> String {
    let mut text = HEADER.to_owned();
    for (title, keys) in catalog::areas() {
        let _ = write!(text, "\n## {title}\n");
        let used: Vec<&ConfigKey> = keys.iter().filter(|k| k.effect == Effect::Used).collect();
        if !used.is_empty() {
            text.push_str("\n| key | type | default | values | changes | meaning |\n");
            text.push_str("|---|---|---|---|---|---|\n");
            used.iter().for_each(|key| write_row(&mut text, key));
        }
        write_ignored_keys(&mut text, keys);
    }
    text
}

fn write_row(text: &mut String, key: &ConfigKey) {
    let changes = key.changes();
    let default = match key.default {
        None => String::new(),
        Some("") => "empty".to_owned(),
        Some(default) => format!("`{default}`"),
    };
    let _ = writeln!(
        text,
        "| `{}`{} | {} | {default} | {} | {changes} | {} |",
        key.name,
        if key.scope == Scope::Topic && key.name.starts_with("ottla.") { " (topic)" } else { "" },
        key.kind.name().to_lowercase(),
        key.check.summary(),
        key.documentation()
    );
}

/// Lists the keys that have no effect, with one item for each reason.
fn write_ignored_keys(text: &mut String, keys: &[ConfigKey]) {
    let mut reasons: Vec<((&str, Impact), Vec<&str>)> = Vec::new();
    for key in keys.iter().filter(|key| key.visibility == Visibility::Public) {
        let Effect::Ignored { reason } = key.effect else { continue };
        let reason = (reason.text, reason.impact);
        match reasons.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, names)) => names.push(key.name),
            None => reasons.push((reason, vec![key.name])),
        }
    }
    if !reasons.is_empty() {
        text.push_str("\nWithout effect:\n\n");
    }
    for ((reason, impact), names) in reasons {
        let mark = match impact {
            Impact::None => "",
            Impact::Security => "**security**: ",
            Impact::Data => "**data**: ",
        };
        let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
        let _ = writeln!(text, "- {mark}{reason} {}", names.join(", "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_public_key_is_in_the_document() {
        let text = render();
        for key in catalog::areas().flat_map(|(_, keys)| keys) {
            if key.visibility == Visibility::Public {
                assert!(text.contains(&format!("`{}`", key.name)), "{}", key.name);
            }
        }
    }

    #[test]
    fn a_row_says_how_the_key_changes_in_ottla() {
        let text = render();
        for (name, changes) in [
            ("listeners", "read-only"),
            ("listener.security.protocol.map", "read-only"),
            ("config.providers", "read-only"),
            ("ssl.keystore.location", "per-listener"),
            ("sasl.enabled.mechanisms", "per-broker"),
        ] {
            let row = text.lines().find(|row| row.starts_with(&format!("| `{name}` "))).unwrap();
            assert!(row.contains(&format!("| {changes} |")), "{row}");
        }
    }
}
