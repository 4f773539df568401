//! `ottla config get` and `ottla config list`: show configs as a table. Read-only.

use clap::Args;
use ottla_client::configs::{self, ConfigEntry, Resource};
use ottla_config::catalog;
use ottla_config::key::{ConfigKey, Scope, UpdateMode};
use ottla_config::value::Kind;

use super::{REDACTED, Target};
use crate::context::Context;
use crate::failure::Failure;
use crate::glob::Glob;
use crate::output::{Column, Format, Report};
use crate::{rows, suggest};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("KEY", "name"),
    Column::text("VALUE", "value"),
    Column::text("SOURCE", "source"),
    Column::text("TYPE", "type").wide(),
    Column::text("READ-ONLY", "read_only").wide(),
    Column::text("SENSITIVE", "sensitive").wide(),
];

#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    target: Target,
    /// Keys, or patterns with * and ?
    #[arg(required = true)]
    keys: Vec<String>,
}

/// Without a target, lists every key of this release with its default, and does not contact a broker.
#[derive(Args, Debug)]
#[command(mut_group("Target", |group| group.required(false)))]
pub(crate) struct ListArgs {
    #[command(flatten)]
    target: Option<Target>,
    /// Only settings that differ from the default
    #[arg(long)]
    non_default: bool,
}

pub(super) async fn run(context: &Context, args: &ListArgs) -> Result<Report, Failure> {
    let Some(target) = &args.target else {
        let known: Vec<ConfigEntry> =
            catalog::areas().flat_map(|(_, keys)| keys).map(catalog_entry).collect();
        return Ok(Report::table("config list", COLUMNS, rows::from_items(&known)));
    };
    let client = context.client().await?;
    let resource = target.resource()?;
    let mut entries = configs::describe(&client, &resource)
        .await
        .map_err(|error| Failure::describing_configs(&resource, error))?;
    entries.retain(|entry| !args.non_default || entry.source != "DEFAULT_CONFIG");
    Ok(entries_report("config list", entries, context.format))
}

/// The entry for a key, built from its declaration in the catalog.
pub(super) fn catalog_entry(key: &ConfigKey) -> ConfigEntry {
    let source = match key.scope {
        Scope::Broker => "BROKER_DEFAULT",
        Scope::Topic => "TOPIC_DEFAULT",
        Scope::Group => "GROUP_DEFAULT",
        Scope::ClientMetrics => "CLIENT_METRICS_DEFAULT",
    };
    ConfigEntry {
        name: key.name.to_owned(),
        value: key.default.map(str::to_owned),
        source,
        read_only: key.scope == Scope::Broker && key.update == UpdateMode::ReadOnly,
        sensitive: key.kind == Kind::Password,
        kind: key.kind.name(),
        synonyms: Vec::new(),
        documentation: None,
    }
}

pub(super) async fn run_get(context: &Context, args: &GetArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let resource = args.target.resource()?;
    let entries = configs::describe(&client, &resource)
        .await
        .map_err(|error| Failure::describing_configs(&resource, error))?;
    let (found, failures) = filter_by_keys(&resource, entries, &args.keys);
    Ok(entries_report("config get", found, context.format).with_errors(failures))
}

/// Brokers send no value for a secret, so the table marks those that are set. Scripts get no value,
/// because they could take the mark for one.
fn entries_report(command: &'static str, entries: Vec<ConfigEntry>, format: Format) -> Report {
    let mut entries = without_docs(entries);
    let items = rows::from_items(&entries);
    for entry in &mut entries {
        if entry.sensitive && entry.source != "DEFAULT_CONFIG" && format != Format::Tsv {
            entry.value = Some(REDACTED.to_owned());
        }
    }
    Report { items, ..Report::table(command, COLUMNS, rows::from_items(&entries)) }
}

/// The failure for a known key that DescribeConfigs lists only while it is set. Scripts recognize an unset
/// key by this code.
pub(super) fn unset_failure(resource: &Resource, key: &str) -> Option<Failure> {
    let Resource::Broker(id) = resource else { return None };
    let glob = Glob::new(key);
    let is_listed = catalog::keys(Scope::Broker).any(|known| glob.matches(known.name.as_bytes()));
    let is_known = is_listed || catalog::broker_key(key).is_some();
    let failure = |message: &str| Failure::item(key, "UNKNOWN_CONFIG", message);
    match id {
        None if is_known => Some(
            failure("it is not set as a cluster-wide default")
                .fix("use --broker ID to see the value in effect on a broker"),
        ),
        Some(_) if is_known && !is_listed => Some(failure("it is not set for this broker")),
        _ => None,
    }
}

fn filter_by_keys(
    resource: &Resource,
    entries: Vec<ConfigEntry>,
    keys: &[String],
) -> (Vec<ConfigEntry>, Vec<Failure>) {
    let globs: Vec<(&String, Glob)> = keys.iter().map(|key| (key, Glob::new(key))).collect();
    let missing = |(key, glob): &(&String, Glob)| {
        let found = entries.iter().any(|entry| glob.matches(entry.name.as_bytes()));
        if found {
            return None;
        }
        if let Some(failure) = unset_failure(resource, key) {
            return Some(failure);
        }
        let failure = Failure::item(key.as_str(), "UNKNOWN_CONFIG", "there is no such setting");
        let names = entries.iter().map(|entry| entry.name.as_str());
        Some(match suggest::did_you_mean(key, names) {
            Some(hint) => failure.fix(hint),
            None => failure,
        })
    };
    let failures = globs.iter().filter_map(missing).collect();
    let wanted =
        |entry: &ConfigEntry| globs.iter().any(|(_, glob)| glob.matches(entry.name.as_bytes()));
    (entries.into_iter().filter(wanted).collect(), failures)
}

/// Drops the documentation, which would drown the values in a list. `config explain` shows it.
fn without_docs(mut entries: Vec<ConfigEntry>) -> Vec<ConfigEntry> {
    for entry in &mut entries {
        entry.documentation = None;
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_secret_is_marked_in_the_table_but_not_in_json() {
        let key = catalog::lookup(Scope::Broker, "ssl.key.password").unwrap();
        let entry = |source| ConfigEntry { source, ..catalog_entry(key) };
        let entries = vec![entry("STATIC_BROKER_CONFIG"), entry("DEFAULT_CONFIG")];
        let tsv = entries_report("config list", entries.clone(), Format::Tsv);
        assert!(tsv.views[0].rows[0]["value"].is_null());
        let report = entries_report("config list", entries, Format::Table);
        assert_eq!(report.views[0].rows[0]["value"], "(secret)");
        assert!(report.views[0].rows[1]["value"].is_null());
        assert!(report.items[0]["value"].is_null());
    }
}
