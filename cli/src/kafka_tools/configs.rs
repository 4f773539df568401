//! `kafka-configs`: topic, broker, logger and group configs; SCRAM credentials and quotas (`clients`).

mod clients;

use std::collections::BTreeMap;

use ottla_client::Client;
use ottla_client::admin::ApplyMode;
use ottla_client::configs::{self, Change, ConfigEntry, FetchedConfigs, Resource};
use ottla_client::groups;

use super::error::{ToolError, ToolResult, check};
use super::options::{Options, Spec, number};
use super::output::{joined, out};

pub(super) const SPEC: Spec = Spec {
    values: "entity-type entity-name topic broker broker-logger group user client ip add-config add-config-file delete-config",
    flags: "describe alter all entity-default broker-defaults user-defaults client-defaults ip-defaults",
    ..Spec::NONE
};
/// Each kind is also the name of an option, and with a trailing `s` a value of `--entity-type`.
const ENTITY_KINDS: [&str; 7] =
    ["topic", "broker", "broker-logger", "group", "user", "client", "ip"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EntityName<'a> {
    One(&'a str),
    Default,
    All,
}

/// A new value for each key; `None` deletes it.
type Changes = BTreeMap<String, Option<String>>;

pub(super) async fn run(options: &Options) -> ToolResult {
    let is_alter = options.one_of("describe alter")? == "alter";
    let (kind, name) = entity(options)?;
    let changes = changes(options)?;
    if is_alter == changes.is_empty()
        || (is_alter && (name == EntityName::All || options.has("all")))
    {
        return Err(ToolError::usage(
            "--add-config, --add-config-file and --delete-config go with --alter, which needs one of them and one entity",
        ));
    }
    let client = options.client().await?;
    match (kind, is_alter) {
        ("user" | "client" | "ip", false) => return clients::describe(&client, kind, name).await,
        (_, false) => return describe(&client, kind, name, options.has("all")).await,
        ("user" | "client" | "ip", true) => clients::alter(&client, kind, name, &changes).await?,
        (_, true) => {
            let change = |(key, value): (String, Option<String>)| {
                (key, value.map_or(Change::Delete, Change::Set))
            };
            let changes: Vec<_> = changes.into_iter().map(change).collect();
            let result =
                configs::alter(&client, &resource(kind, name)?, &changes, ApplyMode::Apply).await?;
            check(result.code.code(), result.message.as_deref())?;
        }
    }
    match name {
        EntityName::One(name) => out(format!("Completed updating config for {kind} {name}.")),
        _ => out(format!("Completed updating default config for {kind}s in the cluster.")),
    }
    Ok(())
}

fn entity(options: &Options) -> ToolResult<(&'static str, EntityName<'_>)> {
    let mut entities = Vec::new();
    for kind in ENTITY_KINDS {
        entities.extend(options.values(kind).into_iter().map(|name| (kind, EntityName::One(name))));
        entities.extend(
            options.has(&format!("{kind}-defaults")).then_some((kind, EntityName::Default)),
        );
    }
    let mut names: Vec<EntityName<'_>> =
        options.values("entity-name").into_iter().map(EntityName::One).collect();
    names.extend(options.has("entity-default").then_some(EntityName::Default));
    for given in options.values("entity-type") {
        let kind = ENTITY_KINDS.into_iter().find(|kind| given.strip_suffix('s') == Some(kind));
        let kind = kind.ok_or_else(|| {
            ToolError::usage(format!(
                "--entity-type {given} is not supported; supported types: {}s",
                ENTITY_KINDS.join("s, ")
            ))
        })?;
        entities.push((kind, names.pop().unwrap_or(EntityName::All)));
    }
    match entities[..] {
        [(_, EntityName::One(""))] => Err(ToolError::usage("an entity's name cannot be empty")),
        [entity] if names.is_empty() => Ok(entity),
        _ => Err(ToolError::usage(
            "name exactly one entity; `ottla quota` sets the quota of a user and a client together",
        )),
    }
}

fn changes(options: &Options) -> ToolResult<Changes> {
    let from_file = options.properties("add-config-file", "")?;
    let mut changes: Changes =
        from_file.into_iter().map(|(key, value)| (key, Some(value))).collect();
    for pair in options.values("add-config").into_iter().flat_map(split_outside_brackets) {
        let (key, value) = pair
            .split_once('=')
            .ok_or_else(|| ToolError::usage("--add-config: write key=value,key=[value,value]"))?;
        let value = value.trim();
        let value =
            value.strip_prefix('[').and_then(|value| value.strip_suffix(']')).unwrap_or(value);
        changes.insert(key.trim().to_owned(), Some(value.to_owned()));
    }
    for key in
        options.values("delete-config").into_iter().flat_map(|keys| keys.split(',')).map(str::trim)
    {
        if changes.insert(key.to_owned(), None).flatten().is_some() {
            return Err(ToolError::usage(format!("{key} cannot be both added and deleted")));
        }
    }
    Ok(changes)
}

fn split_outside_brackets(text: &str) -> Vec<&str> {
    let mut is_inside = false;
    let is_separator = |c: char| {
        is_inside = c == '[' || (is_inside && c != ']');
        c == ',' && !is_inside
    };
    text.split(is_separator).filter(|pair| !pair.is_empty()).collect()
}

fn resource(kind: &str, name: EntityName<'_>) -> ToolResult<Resource> {
    match (kind, name) {
        ("topic", EntityName::One(name)) => Ok(Resource::Topic(name.to_owned())),
        ("group", EntityName::One(name)) => Ok(Resource::Group(name.to_owned())),
        ("broker", EntityName::One(id)) => Ok(Resource::Broker(Some(number("entity-name", id)?))),
        ("broker-logger", EntityName::One(id)) => {
            Ok(Resource::BrokerLogger(number("entity-name", id)?))
        }
        ("broker", _) => Ok(Resource::Broker(None)),
        _ => Err(ToolError::usage(format!("{kind}s have no default entity"))),
    }
}

async fn describe(
    client: &Client,
    kind: &str,
    name: EntityName<'_>,
    shows_all: bool,
) -> ToolResult {
    let existing: Vec<String> = match kind {
        "topic" => {
            client.metadata(None).await?.topics.into_iter().map(|topic| topic.name).collect()
        }
        "broker" | "broker-logger" => client
            .metadata(Some(&[]))
            .await?
            .brokers
            .iter()
            .map(|broker| broker.id.to_string())
            .collect(),
        _ => groups::list(client).await?.into_iter().map(|group| group.id).collect(),
    };
    let mut fetched = match (kind, name) {
        ("topic", EntityName::All) => FetchedConfigs::fetch_topics(client, existing.clone()).await,
        ("group", EntityName::All) => FetchedConfigs::fetch_groups(client, existing.clone()).await,
        _ => FetchedConfigs::fetch_topics(client, Vec::new()).await,
    };
    let names: Vec<EntityName<'_>> = match name {
        EntityName::All => existing
            .iter()
            .map(|name| EntityName::One(name))
            .chain((kind == "broker").then_some(EntityName::Default))
            .collect(),
        name => vec![name],
    };
    for name in names {
        let resource = resource(kind, name)?;
        let is_missing =
            matches!(name, EntityName::One(name) if !existing.iter().any(|known| known == name));
        // A group may have configs before it exists.
        let mut entries = if is_missing && kind != "group" {
            Vec::new()
        } else {
            fetched.take(client, &resource).await?
        };
        let source = if name == EntityName::Default {
            "DEFAULT_BROKER".to_owned()
        } else {
            kind.to_uppercase().replace('-', "_")
        };
        let is_dynamic = |entry: &ConfigEntry| entry.source == format!("DYNAMIC_{source}_CONFIG");
        if is_missing && !entries.iter().any(is_dynamic) {
            out(format!(
                "The {kind} '{}' doesn't exist and doesn't have dynamic config.",
                resource.name()
            ));
            continue;
        }
        entries.retain(|entry| shows_all || is_dynamic(entry));
        match name {
            EntityName::One(name) => out(format!(
                "{} configs for {kind} {name} are:",
                if shows_all { "All" } else { "Dynamic" }
            )),
            _ => out("Default configs for brokers in the cluster are:"),
        }
        entries.iter().for_each(|entry| out(format_entry(entry)));
    }
    Ok(())
}

fn format_entry(entry: &ConfigEntry) -> String {
    let synonyms = entry.synonyms.iter().map(|other| {
        format!("{}:{}={}", other.source, other.name, other.value.as_deref().unwrap_or("null"))
    });
    let value = entry.value.as_deref().unwrap_or("null");
    format!(
        "  {}={value} sensitive={} synonyms={{{}}}",
        entry.name,
        entry.sensitive,
        joined(synonyms, ", ")
    )
}
