//! `ottla config explain KEY`: shows a config's documentation, value, synonyms in order of precedence, and
//! whether it can change at run time. Without a broker it shows the catalog's entry. Read-only.

use clap::Args;
use ottla_client::Client;
use ottla_client::configs::{self, ConfigEntry, Resource, Synonym};
use ottla_config::catalog;
use ottla_config::key::{ConfigKey, Scope};
use serde_json::Value;

use super::is_from_ottla;
use super::list::{catalog_entry, unset_failure};
use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Format, Report};
use crate::{rows, suggest};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("KEY", "name"),
    Column::text("VALUE", "value"),
    Column::text("SOURCE", "source"),
    Column::text("TYPE", "type"),
    Column::text("READ-ONLY", "read_only"),
];

const WIDTH: usize = 80;

#[derive(Args, Debug)]
pub(crate) struct ExplainArgs {
    key: String,
    /// Show the value for this topic
    #[arg(long, conflicts_with_all = ["broker", "group"])]
    topic: Option<String>,
    /// Show the value on this broker; any broker by default
    #[arg(long, conflicts_with = "group")]
    broker: Option<i32>,
    /// Show the value for this group
    #[arg(long)]
    group: Option<String>,
}

pub(super) async fn run(context: &Context, args: &ExplainArgs) -> Result<Report, Failure> {
    // A default must not pass for the value of a named resource, nor reach a script as the cluster's value.
    let has_target = args.topic.is_some() || args.broker.is_some() || args.group.is_some();
    let allows_default = !has_target && matches!(context.format, Format::Table | Format::Wide);
    let client = match context.client().await {
        Err(failure) if allows_default && failure.code == "UNREACHABLE" => {
            let note = format!("warning: showing the default, because {}", failure.message);
            return Ok(explain_offline(&args.key)?.note(note));
        }
        result => result?,
    };
    let resource = match (&args.topic, args.broker, &args.group) {
        (Some(topic), ..) => Resource::Topic(topic.clone()),
        (_, Some(id), _) => Resource::Broker(Some(id)),
        (_, _, Some(group)) => Resource::Group(group.clone()),
        _ => {
            let view = client.metadata(Some(&[])).await?;
            Resource::Broker(view.brokers.first().map(|broker| broker.id))
        }
    };
    let entries = configs::describe(&client, &resource)
        .await
        .map_err(|error| Failure::describing_configs(&resource, error))?;
    let Some(entry) = entries.iter().find(|entry| entry.name == args.key) else {
        for (scope, flag) in [(Scope::Topic, "--topic TOPIC"), (Scope::Group, "--group GROUP")] {
            if allows_default && catalog::lookup(scope, &args.key).is_some() {
                let note = format!("showing Ottla's default; add {flag} for the value in effect");
                return Ok(explain_offline(&args.key)?.note(note));
            }
        }
        if let Some(failure) = unset_failure(&resource, &args.key) {
            return Err(failure);
        }
        let message = format!("{} has no such setting", resource.title());
        let failure = Failure::item(&args.key, "UNKNOWN_CONFIG", message);
        return Err(match hint(&args.key, &resource, &entries) {
            Some(hint) => failure.fix(hint),
            None => failure,
        });
    };
    // DescribeConfigs reports Kafka's update modes, and Ottla needs a restart for a few more keys.
    let needs_restart = matches!(resource, Resource::Broker(_))
        && is_from_ottla(&entries)
        && catalog::lookup(Scope::Broker, &entry.name).is_some_and(ConfigKey::needs_restart);
    let entry = &ConfigEntry { read_only: entry.read_only || needs_restart, ..entry.clone() };
    let mut report = Report::table("config explain", COLUMNS, vec![rows::from_item(entry)]);
    let inherited = match resource {
        Resource::Topic(_) => Box::pin(with_broker_source(&client, entry)).await,
        _ => None,
    };
    report.text = Some(render_page(inherited.as_ref().unwrap_or(entry), &resource.title()));
    if let Some(item) = report.items.first_mut().and_then(Value::as_object_mut) {
        item.insert("resource".to_owned(), Value::String(resource.title()));
    }
    Ok(report)
}

/// A topic's entry with its real source, if that is a broker key in another unit, such as
/// `log.retention.hours`. DescribeConfigs reports such a value as the default, as in Kafka.
/// Also `None` if the broker's configs cannot be read, which needs another permission than the topic's.
async fn with_broker_source(client: &Client, entry: &ConfigEntry) -> Option<ConfigEntry> {
    let names = catalog::synonyms(catalog::broker_default_of_topic_key(&entry.name)?);
    if entry.source != "DEFAULT_CONFIG" || names.len() == 1 {
        return None;
    }
    let view = client.metadata(Some(&[])).await.ok()?;
    let broker = Resource::Broker(Some(view.brokers.first()?.id));
    let settings = configs::describe(client, &broker).await.ok()?;
    let setting = names.into_iter().find_map(|name| {
        settings.iter().find(|setting| setting.name == name && setting.value.is_some())
    })?;
    // Another broker, with another file, may have described the topic.
    if setting.source == "DEFAULT_CONFIG" || millis(setting) != millis(entry) {
        return None;
    }
    let source = setting.source;
    let synonym = Synonym { name: setting.name.clone(), value: setting.value.clone(), source };
    Some(ConfigEntry { source, synonyms: vec![synonym], ..entry.clone() })
}

/// The value of a duration key in milliseconds, or -1 for no limit.
fn millis(entry: &ConfigEntry) -> Option<i64> {
    let number: i64 = entry.value.as_deref()?.parse().ok()?;
    Some(number.saturating_mul(catalog::synonym_unit_ms(&entry.name)).max(-1))
}

/// Explains a key from the catalog, once for each type of resource that has it.
fn explain_offline(name: &str) -> Result<Report, Failure> {
    let scopes = [(Scope::Broker, "brokers"), (Scope::Topic, "topics"), (Scope::Group, "groups")];
    let mut pages = Vec::new();
    for (scope, title) in scopes {
        let Some(key) = catalog::lookup(scope, name) else { continue };
        let documentation = Some(key.documentation());
        let entry = ConfigEntry {
            source: "DEFAULT_CONFIG",
            documentation,
            read_only: key.needs_restart(),
            ..catalog_entry(key)
        };
        pages.push(render_page(&entry, title));
    }
    if pages.is_empty() {
        let keys = scopes.into_iter().flat_map(|(scope, _)| catalog::keys(scope));
        let fix = suggest::did_you_mean(name, keys.map(|key| key.name));
        let failure = Failure::item(name, "UNKNOWN_CONFIG", "this release has no such setting");
        return Err(Failure { fix, ..failure });
    }
    Ok(Report { command: "config explain", text: Some(pages.join("\n")), ..Report::default() })
}

/// A hint for an unknown key: the resource type that has the key, or else the most similar key.
fn hint(key: &str, resource: &Resource, entries: &[ConfigEntry]) -> Option<String> {
    let is_topic = matches!(resource, Resource::Topic(_));
    if !is_topic && catalog::lookup(Scope::Topic, key).is_some() {
        return Some("it is a setting of topics: add --topic TOPIC".to_owned());
    }
    if !matches!(resource, Resource::Group(_)) && catalog::lookup(Scope::Group, key).is_some() {
        return Some("it is a setting of groups: add --group GROUP".to_owned());
    }
    let names = entries.iter().map(|entry| entry.name.as_str());
    let topic_keys = catalog::keys(Scope::Topic).map(|key| key.name).filter(|_| !is_topic);
    suggest::did_you_mean(key, topic_keys.chain(names))
}

fn render_page(entry: &ConfigEntry, resource: &str) -> String {
    let shown = |value: &Option<String>| match value {
        Some(value) if value.is_empty() => "\"\"".to_owned(),
        Some(value) => value.clone(),
        None if entry.sensitive => "(secret)".to_owned(),
        None => "(not set)".to_owned(),
    };
    let mut out = format!(
        "{} = {}\n  for {}, from {}; type {}; {}\n",
        entry.name,
        shown(&entry.value),
        resource,
        source_text(entry.source),
        entry.kind.to_lowercase(),
        change_text(entry),
    );
    if let Some(text) = &entry.documentation {
        out.push('\n');
        for line in wrap(&strip_html(text), WIDTH - 2) {
            out.push_str(&format!("  {line}\n"));
        }
    }
    if !entry.synonyms.is_empty() {
        out.push_str("\nSources, in order of precedence:\n");
        for (index, synonym) in entry.synonyms.iter().enumerate() {
            out.push_str(&format!(
                "  {} {} = {} ({})\n",
                if index == 0 { "*" } else { " " },
                synonym.name,
                shown(&synonym.value),
                source_text(synonym.source),
            ));
        }
    }
    out
}

fn change_text(entry: &ConfigEntry) -> String {
    let key = catalog::lookup(Scope::Broker, &entry.name);
    if entry.read_only {
        "takes effect on restart".to_owned()
    } else if key.is_some_and(ConfigKey::needs_listener_prefix) {
        format!("can be changed at run time as listener.name.NAME.{}", entry.name)
    } else {
        "can be changed at any time".to_owned()
    }
}

fn source_text(source: &str) -> &str {
    match source {
        "DYNAMIC_TOPIC_CONFIG" => "this topic",
        "DYNAMIC_GROUP_CONFIG" => "this group",
        "DYNAMIC_BROKER_CONFIG" => "this broker, set at run time",
        "DYNAMIC_DEFAULT_BROKER_CONFIG" => "all brokers, set at run time",
        "STATIC_BROKER_CONFIG" => "the broker's startup configuration",
        "DEFAULT_CONFIG" => "the default",
        other => other,
    }
}

/// Removes the HTML markup that Kafka's config documentation contains.
fn strip_html(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find('<') {
        out.push_str(&rest[..start]);
        let tag = &rest[start..];
        let is_tag = tag[1..].starts_with(|c: char| c.is_ascii_alphabetic() || c == '/');
        match tag.find('>') {
            Some(end) if is_tag => {
                if tag.starts_with("<p") || tag.starts_with("<br") || tag.starts_with("<li") {
                    out.push('\n');
                }
                rest = &tag[end + 1..];
            }
            _ => {
                out.push('<');
                rest = &tag[1..];
            }
        }
    }
    out.push_str(rest);
    out.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
}

fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split_whitespace() {
            if !line.is_empty() && line.chars().count() + 1 + word.chars().count() > width {
                lines.push(std::mem::take(&mut line));
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        if !line.is_empty() {
            lines.push(line);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_shows_the_synonym_chain() {
        let synonym = |name: &str, value: &str, source| Synonym {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
        };
        let entry = ConfigEntry {
            name: "retention.ms".to_owned(),
            value: Some("5".to_owned()),
            source: "DYNAMIC_TOPIC_CONFIG",
            read_only: false,
            sensitive: false,
            kind: "LONG",
            synonyms: vec![
                synonym("retention.ms", "5", "DYNAMIC_TOPIC_CONFIG"),
                synonym("log.retention.hours", "168", "DEFAULT_CONFIG"),
            ],
            documentation: Some("How <code>long</code>; 1 &lt; 2.<p>More.".to_owned()),
        };
        let page = render_page(&entry, "topic t");
        assert!(page.contains("How long; 1 < 2.\n  More."), "{page}");
        assert!(page.contains("  * retention.ms = 5 (this topic)"), "{page}");
        assert!(page.contains("    log.retention.hours = 168 (the default)"), "{page}");
    }

    #[test]
    fn lines_are_wrapped_between_words() {
        assert_eq!(wrap("aa bb cc\nd", 5), ["aa bb", "cc", "d"]);
        assert_eq!(strip_html("a < b <b>c</b>"), "a < b c");
    }

    #[test]
    fn the_page_says_how_a_listener_setting_changes() {
        for (key, expected) in [
            ("listeners", "takes effect on restart"),
            ("ssl.keystore.location", "as listener.name.NAME.ssl.keystore.location"),
            ("max.connections", "at any time"),
        ] {
            let page = explain_offline(key).ok().and_then(|report| report.text).unwrap();
            assert!(page.contains(expected), "{page}");
        }
    }
}
