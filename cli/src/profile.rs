//! `ottla profile`: creates, selects, lists and deletes named clusters.
//!
//! A profile is a client properties file. `store` has the files, and `selection` decides which profile a
//! command uses. These commands do not connect to a cluster, and print no secret.

pub(crate) mod selection;
pub(crate) mod store;

use clap::{Args, Subcommand};
use ottla_client_settings::parse_bootstrap;
use ottla_config::secret::redacted;
use serde_json::{Value, json};

use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::settings::{BOOTSTRAP_KEY, SettingSources, Settings, environment};
use store::Store;

pub(crate) const CREATE: &str = "profile create";

const COLUMNS: &[Column] = &[
    Column::text("PROFILE", "name"),
    Column::text("CURRENT", "current"),
    Column::text("BOOTSTRAP", "bootstrap_servers"),
    Column::text("PROTOCOL", "security_protocol"),
    Column::text("FILE", "file").wide(),
];

const SETTING_COLUMNS: &[Column] =
    &[Column::text("KEY", "key"), Column::text("VALUE", "value"), Column::text("FROM", "origin")];

#[derive(Subcommand, Debug)]
pub(crate) enum ProfileCommand {
    /// Save the settings of -b, -X, --command-config and the OTTLA_ variables under a name
    Create(CreateArgs),
    /// Choose the profile for commands that name no cluster
    Use(UseArgs),
    /// List the profiles
    #[command(visible_alias = "ls")]
    List,
    /// Delete a profile's file; the cluster is not changed
    #[command(visible_alias = "rm")]
    Delete(DeleteArgs),
}

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// The new profile's name
    name: String,
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct UseArgs {
    /// The profile's name
    name: Option<String>,
    /// Use no profile
    #[arg(long)]
    none: bool,
}

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// The profile's name
    name: String,
    #[command(flatten)]
    danger: ConfirmArgs,
}

impl ProfileCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Create(_) => CREATE,
            Self::Use(_) => "profile use",
            Self::List => "profile list",
            Self::Delete(_) => "profile delete",
        }
    }

    pub(crate) const fn columns() -> &'static [Column] {
        COLUMNS
    }

    pub(crate) fn run(&self, context: &Context) -> Result<Report, Failure> {
        let store = Store::require(&environment())?;
        match self {
            Self::Create(args) => create(&store, &args.name, &context.settings),
            Self::Use(args) => {
                let name = args.name.as_deref().filter(|_| !args.none);
                if let Some(name) = name {
                    read(&store, name)?;
                }
                store.set_current(name)?;
                let report = describe(self.name(), &store, name)?;
                Ok(if args.none { report.note(NO_PROFILE) } else { report })
            }
            Self::List => {
                let names = store.names()?;
                let report = describe(self.name(), &store, names.iter().map(String::as_str))?;
                let hint =
                    "there are no profiles; add one with `ottla profile create NAME -b HOST:PORT`";
                Ok(if names.is_empty() { report.note(hint) } else { report })
            }
            Self::Delete(args) => delete(context, &store, args),
        }
    }
}

const NO_PROFILE: &str = "no profile is current: commands connect to localhost:9092 by default";

fn read(store: &Store, name: &str) -> Result<Settings, Failure> {
    let file = store.private_file(name)?;
    let sources =
        SettingSources { file: Some(&file), profile: Some(name), ..SettingSources::default() };
    Settings::resolve(&sources, [])
}

/// A row for each profile. One that cannot be used has a warning, and its settings are unknown.
fn describe<'a>(
    command: &'static str,
    store: &Store,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<Report, Failure> {
    let current = store.current()?;
    let (mut items, mut notes) = (Vec::new(), Vec::new());
    for name in names {
        let settings = read(store, name);
        notes.extend(settings.clone().err().map(|failure| failure.with_target(name).warning()));
        let usable = settings.as_ref().ok();
        items.push(json!({
            "name": name,
            "current": current.as_deref() == Some(name),
            "bootstrap_servers": usable.and_then(|one| one.get(BOOTSTRAP_KEY)),
            "security_protocol": usable.map(|one| one.get("security.protocol").unwrap_or("PLAINTEXT")),
            "file": store.file(name)?.display().to_string(),
            "problem": settings.as_ref().err().map(|failure| &failure.message),
        }));
    }
    if let Some(variable) = selection::overriding_variable(&environment())
        && current.is_some()
    {
        notes.push(format!("warning: {variable} is set, and overrides the current profile"));
    }
    Ok(Report { notes, ..Report::table(command, COLUMNS, items) })
}

fn create(store: &Store, name: &str, settings: &Settings) -> Result<Report, Failure> {
    let address = settings.get(BOOTSTRAP_KEY).ok_or_else(|| {
        Failure::usage("a profile needs the address of its cluster").fix("add -b HOST:PORT")
    })?;
    parse_bootstrap(address)?;
    store.create(name, &settings.to_properties()?)?;
    let saved: Vec<Value> = settings
        .entries()
        .map(|(key, value, origin)| {
            json!({"key": key, "value": redacted(key, value), "origin": origin.text()})
        })
        .collect();
    let mut report = describe(CREATE, store, [name])?.with_view("Saved", SETTING_COLUMNS, saved);
    if !settings.tuning_keys.is_empty() {
        let keys = Vec::from_iter(settings.tuning_keys.iter().map(String::as_str)).join(", ");
        report = report.note(format!("not saved, because they have no effect here: {keys}"));
    }
    Ok(report.note(format!("use it with --profile {name}, or run `ottla profile use {name}`")))
}

fn delete(context: &Context, store: &Store, args: &DeleteArgs) -> Result<Report, Failure> {
    let name = args.name.as_str();
    store.existing_file(name)?;
    let report = describe("profile delete", store, [name])?;
    let prompt = format!("Delete profile {name} with its credentials");
    if let Confirmation::Stop(report) = context.confirm(report.clone(), args.danger, &prompt) {
        return Ok(*report);
    }
    let was_current = store.current()?.as_deref() == Some(name);
    store.delete(name)?;
    let report = Report { notes: vec![format!("deleted profile {name}")], ..report };
    if !was_current {
        return Ok(report);
    }
    store.set_current(None)?;
    Ok(report.note(NO_PROFILE))
}
