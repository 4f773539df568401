//! `ottla schema compatibility` and `ottla schema mode`: the settings of a subject or a context.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};

use crate::context::{Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::registry::version::context_of;
use crate::registry::{Registry, RegistryArgs, setting_path};

pub(super) const LEVEL_COLUMNS: &[Column] =
    &[Column::text("SUBJECT", "subject"), Column::text("COMPATIBILITY", "compatibility")];
pub(super) const MODE_COLUMNS: &[Column] =
    &[Column::text("SUBJECT", "subject"), Column::text("MODE", "mode")];

const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];
const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

#[derive(Args, Debug)]
pub(crate) struct LevelArgs {
    /// The new level
    #[arg(long, value_name = "LEVEL", ignore_case = true, value_parser = LEVELS)]
    set: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Args, Debug)]
pub(crate) struct ModeArgs {
    /// The new mode
    #[arg(long, value_name = "MODE", ignore_case = true, value_parser = MODES)]
    set: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Args, Debug)]
struct ScopeArgs {
    /// A subject, or a context as in :.eu: [default: the default context]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Inherit the setting again
    #[arg(long, conflicts_with = "set", requires = "subject")]
    unset: bool,
    #[command(flatten)]
    change: DryRun,
    #[command(flatten)]
    connection: RegistryArgs,
}

/// The API's names for a setting.
struct Setting {
    resource: &'static str,
    put_query: &'static str,
    put_member: &'static str,
    get_member: &'static str,
}

const LEVEL: Setting = Setting {
    resource: "config",
    put_query: "",
    put_member: "compatibility",
    get_member: "compatibilityLevel",
};
/// Without `force`, IMPORT permanently deletes the soft-deleted versions.
const MODE: Setting =
    Setting { resource: "mode", put_query: "?force=true", put_member: "mode", get_member: "mode" };

pub(super) async fn level(context: &Context, args: &LevelArgs) -> Result<Report, Failure> {
    let item = LEVEL.apply(context, &args.scope, args.set.as_deref()).await?;
    let report = Report::table("schema compatibility", LEVEL_COLUMNS, vec![item]);
    Ok(Report { dry_run: args.scope.change.dry_run, ..report })
}

pub(super) async fn mode(context: &Context, args: &ModeArgs) -> Result<Report, Failure> {
    let item = MODE.apply(context, &args.scope, args.set.as_deref()).await?;
    let report = Report::table("schema mode", MODE_COLUMNS, vec![item]);
    Ok(Report { dry_run: args.scope.change.dry_run, ..report })
}

impl Setting {
    async fn apply(
        &self,
        context: &Context,
        args: &ScopeArgs,
        new: Option<&str>,
    ) -> Result<Value, Failure> {
        let registry = args.connection.connect(context).await?;
        let mut scope = args.subject.as_deref().unwrap_or_default();
        let path = setting_path(self.resource, scope);
        let new = new.map(|value| Value::from(value.to_ascii_uppercase()));
        match (&new, args.change.dry_run) {
            (Some(value), false) => {
                let body = json!({(self.put_member): value});
                registry.put(&format!("{path}{}", self.put_query), &body).await?;
            }
            (None, false) if args.unset => self.unset(&registry, &path).await?,
            (None, true) if args.unset => {
                scope = if context_of(scope) == scope { ":.__GLOBAL:" } else { context_of(scope) };
            }
            _ => {}
        }
        let path = setting_path(self.resource, scope);
        let current: Value = registry.get(&format!("{path}?defaultToGlobal=true")).await?;
        let value = new.unwrap_or_else(|| current[self.get_member].clone());
        Ok(json!({"subject": args.subject, (self.put_member): value}))
    }

    async fn unset(&self, registry: &Registry, path: &str) -> Result<(), Failure> {
        let Some(own) = registry.find::<Value>(path).await? else { return Ok(()) };
        // A config's other members, such as an alias, must stay.
        if own.as_object().is_some_and(|members| members.len() > 1) {
            registry.put(path, &json!({(self.put_member): null})).await?;
        } else {
            registry.delete(path).await?;
        }
        Ok(())
    }
}
