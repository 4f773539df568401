//! `ottla config show` and `ottla config check`: print or validate a server's configuration.
//!
//! Neither command starts a broker or connects to one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use ottla_config::key::Scope;
use ottla_config::secret::{is_sensitive, redacted};
use ottla_config::{catalog, properties};
use ottla_protocol::check::Check;
use serde::Serialize;

use super::REDACTED;
use crate::exit::Exit;
use crate::output::{Column, Report};
use crate::rows;
use crate::server::check;
use crate::server::config::{load_file, origin_text};
use crate::settings::environment;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("KEY", "name"),
    Column::text("VALUE", "value"),
    Column::text("ORIGIN", "origin"),
];

pub(super) const NOTE_COLUMNS: &[Column] = &[Column::text("NOTE", "note")];

#[derive(Args, Debug)]
pub(crate) struct ShowArgs {
    /// The file that `serve -c` would read
    #[arg(long = "config", short = 'c', value_name = "FILE")]
    file: Option<PathBuf>,
    /// Override a key, as with `serve --set`
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Show where each value came from (always on)
    #[arg(long)]
    origin: bool,
    /// Also show unset keys, with their defaults
    #[arg(long)]
    all: bool,
}

#[derive(Args, Debug)]
pub(crate) struct CheckArgs {
    /// A server configuration: TOML, or Kafka's server.properties
    file: PathBuf,
    /// Override a key, as with `serve --set`
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

#[derive(Serialize, Debug)]
struct Item {
    name: String,
    value: Option<String>,
    origin: String,
}

/// Reports the effective configuration, with the origin of each value.
pub(super) fn show(args: &ShowArgs) -> Report {
    let loaded = match load_file(args.file.as_deref(), environment(), &args.settings) {
        Ok(loaded) => loaded,
        Err(failures) => {
            return Report::table("config show", COLUMNS, Vec::new()).with_errors(failures);
        }
    };
    let mut items: Vec<Item> = loaded
        .values
        .iter()
        .map(|(name, value)| Item {
            name: name.clone(),
            value: Some(display_value(name, loaded.unresolved.get(name).unwrap_or(value))),
            origin: loaded.origins.get(name).map(origin_text).unwrap_or_default(),
        })
        .collect();
    if args.all {
        let unset = catalog::keys(Scope::Broker)
            .filter(|key| !loaded.values.contains_key(key.name))
            .map(|key| Item {
                name: key.name.to_owned(),
                value: key.default.map(str::to_owned),
                origin: "default".to_owned(),
            });
        items.extend(unset);
        items.sort_by(|left, right| left.name.cmp(&right.name));
    }
    let mut report = Report::table("config show", COLUMNS, rows::from_items(&items));
    report.notes.extend(loaded.warnings().iter().map(|text| format!("warning: {text}")));
    report.notes.extend(loaded.notes);
    report
}

/// Checks whether the server would accept the file; exit code 3 if not.
pub(super) fn check(args: &CheckArgs) -> Report {
    let checked = check::run(&args.file, &args.settings);
    let omitted = match checked.result() {
        Check::NotChecked(what) => Some(format!("not checked: {}", what.join(", "))),
        Check::Passed | Check::Failed(_) => None,
    };
    let scope = if omitted.is_some() { " as far as checked" } else { "" };
    let check::CheckResult { keys, mut notes, warnings, mut errors, .. } = checked;
    notes.extend(omitted);
    notes.extend(replaced_lines(&args.file).into_iter().flatten());
    notes.extend(warnings.iter().map(|text| format!("warning: {text}")));
    let items = notes.iter().map(|note| serde_json::json!({ "note": note })).collect();
    if errors.is_empty() {
        let suffix = if warnings.is_empty() { "" } else { ", with the warnings above" };
        notes.push(format!("{}: {keys} keys, valid{scope}{suffix}", args.file.display()));
    }
    // A missing file is a usage error, not a failed check.
    if args.file.exists() {
        errors.iter_mut().for_each(|failure| failure.exit = Exit::ConditionNotMet);
    }
    Report {
        text: Some(String::new()),
        notes,
        errors,
        ..Report::table("config check", NOTE_COLUMNS, items)
    }
}

/// Appending a line is a usual way to override a property, so a starting server does not mention it.
fn replaced_lines(path: &Path) -> Option<Vec<String>> {
    // TOML refuses a repeated key, and a pipe cannot be read again.
    if path.extension().is_some_and(|name| name.eq_ignore_ascii_case("toml")) || !path.is_file() {
        return None;
    }
    let all = properties::parse(&std::fs::read(path).ok()?).ok()?;
    let mut seen = BTreeMap::new();
    let notes = all.iter().filter_map(|next| {
        let earlier =
            seen.insert(&next.name, next).filter(|earlier| earlier.value != next.value)?;
        Some(format!(
            "{}:{}: replaces the value on line {}",
            path.display(),
            next.line,
            earlier.line
        ))
    });
    Some(notes.collect())
}

fn display_value(name: &str, value: &str) -> String {
    if is_sensitive(name) { REDACTED.to_owned() } else { redacted(name, value) }
}
