//! `ottla quota`: lists, sets, unsets and resolves client quotas.
//!
//! `ottla_security::quota` decides which quota applies, as it does for the broker.

use clap::{Args, Subcommand};
use ottla_client::{Client, quotas};
use ottla_security::quota::{
    EntityKind, EntityName, QuotaEntity, QuotaKind, QuotaValue, Quotas, resolve,
};
use serde_json::{Value, json};

use crate::context::{Context, warn};
use crate::failure::Failure;
use crate::output::{Column, Format, Report};
use crate::{suggest, units};

#[derive(Subcommand, Debug)]
pub(crate) enum QuotaCommand {
    /// List the quotas
    List,
    /// Set quotas: `quota set --user ann produce=10MiB consume=50MiB`; see `ottla help units`
    Set(SetArgs),
    /// Remove quotas: `quota unset --user ann produce`
    Unset(UnsetArgs),
    /// Show which quotas apply to a user and a client id
    Resolve(ResolveArgs),
}

/// The entity that a quota applies to.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct EntityArgs {
    /// A user; `*` is the default for users without their own quota
    #[arg(long)]
    user: Option<String>,
    /// A client id; `*` is the default for client ids without their own quota
    #[arg(long)]
    client_id: Option<String>,
    /// A client IP address; `*` is the default for addresses without their own quota
    #[arg(long, conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    #[command(flatten)]
    whom: EntityArgs,
    /// Limits per second: produce and consume (bytes), requests (percent of one CPU), mutations, connections
    #[arg(required = true, value_name = "KIND=LIMIT")]
    limits: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct UnsetArgs {
    #[command(flatten)]
    whom: EntityArgs,
    #[arg(required = true)]
    kinds: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct ResolveArgs {
    #[arg(long, default_value = "ANONYMOUS")]
    user: String,
    #[arg(long, default_value = "")]
    client_id: String,
}

const COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("CLIENT-ID", "client_id"),
    Column::text("IP", "ip"),
    Column::text("KIND", "kind"),
    Column::number("LIMIT", "limit"),
];

impl QuotaCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List => "quota list",
            Self::Set(_) => "quota set",
            Self::Unset(_) => "quota unset",
            Self::Resolve(_) => "quota resolve",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        let mut report = self.execute(context).await?;
        if matches!(context.format, Format::Table | Format::Wide) && !context.style.raw {
            report.views.iter_mut().flat_map(|view| &mut view.rows).for_each(add_unit);
        }
        Ok(report)
    }

    async fn execute(&self, context: &Context) -> Result<Report, Failure> {
        let client = context.client().await?;
        match self {
            Self::List => {
                let quotas = describe_quotas(&client).await?;
                let rows = quotas.iter().flat_map(|(entity, limits)| {
                    limits.iter().map(|(key, limit)| row(entity, key, Some(limit.0)))
                });
                Ok(Report::table(self.name(), COLUMNS, rows.collect()))
            }
            Self::Set(args) => {
                let limits = args.limits.iter().map(|text| parse_limit(text));
                let limits = limits.collect::<Result<Vec<_>, _>>()?;
                let ops = limits.iter().map(|(kind, limit)| (*kind, Some(*limit))).collect();
                alter(&client, self.name(), &args.whom.entity(), ops).await
            }
            Self::Unset(args) => {
                let kinds = args.kinds.iter().map(|name| Ok((parse_kind(name)?, None)));
                let ops = kinds.collect::<Result<Vec<_>, Failure>>()?;
                alter(&client, self.name(), &args.whom.entity(), ops).await
            }
            Self::Resolve(args) => {
                let quotas = describe_quotas(&client).await?;
                let found = QuotaKind::ALL.into_iter().filter_map(|kind| {
                    let resolved = resolve(&quotas, kind, &args.user, &args.client_id)?;
                    Some(row(&resolved.entity, kind.key(), Some(resolved.limit)))
                });
                let report = Report::table(self.name(), COLUMNS, found.collect());
                Ok(if report.items.is_empty() {
                    report.note("no quota applies to this user and client id")
                } else {
                    report
                })
            }
        }
    }
}

impl EntityArgs {
    fn entity(&self) -> QuotaEntity {
        let name = |name: &String| match name.as_str() {
            "*" => EntityName::Default,
            name => EntityName::Named(name.to_owned()),
        };
        QuotaEntity {
            user: self.user.as_ref().map(name),
            client_id: self.client_id.as_ref().map(name),
            ip: self.ip.as_ref().map(name),
        }
    }
}

/// The command-line names of the quota kinds.
const KIND_NAMES: [(QuotaKind, &str); 5] = [
    (QuotaKind::Produce, "produce"),
    (QuotaKind::Fetch, "consume"),
    (QuotaKind::Request, "requests"),
    (QuotaKind::ControllerMutation, "mutations"),
    (QuotaKind::Connection, "connections"),
];

fn parse_kind(name: &str) -> Result<QuotaKind, Failure> {
    let found = KIND_NAMES.iter().find(|(kind, short)| *short == name || kind.key() == name);
    found.map(|(kind, _)| *kind).ok_or_else(|| {
        let names = KIND_NAMES.iter().map(|(_, short)| *short);
        let failure = Failure::usage(format!("there is no quota {name}"));
        let hint = suggest::did_you_mean(name, names.clone());
        failure.fix(hint.unwrap_or_else(|| names.collect::<Vec<_>>().join(", ")))
    })
}

fn parse_limit(text: &str) -> Result<(QuotaKind, f64), Failure> {
    let (name, value) = text.split_once('=').ok_or_else(|| {
        Failure::usage(format!("{text}: write KIND=LIMIT, such as produce=10MiB"))
    })?;
    let kind = parse_kind(name)?;
    let unit = if kind == QuotaKind::Request { "%" } else { "/s" };
    let amount = value.strip_suffix(unit).unwrap_or(value);
    let number = amount.parse().ok().or_else(|| match kind {
        QuotaKind::Produce | QuotaKind::Fetch => parse_size(amount),
        _ => None,
    });
    let invalid = || Failure::usage(format!("{text}: {value} is not a valid limit"));
    number.map(|number| (kind, number)).ok_or_else(invalid)
}

/// Parses a size that may have a fraction, such as `1.5 MiB`. Brokers accept only whole bytes.
fn parse_size(text: &str) -> Option<f64> {
    let bytes = units::parse_fractional_bytes(text)?;
    if let Some(warning) = units::ambiguous_size_warning(text) {
        warn(&warning);
    }
    Some(bytes.round())
}

/// One note for each of these deleted users that still has quotas. Empty if the quotas cannot be listed.
pub(crate) async fn remaining_notes(client: &Client, users: &[&str]) -> Vec<String> {
    let Ok(quotas) = describe_quotas(client).await else { return Vec::new() };
    let notes = users.iter().filter_map(|user| {
        let owner = Some(EntityName::Named((*user).to_owned()));
        let owned = quotas.iter().filter(|(entity, _)| entity.user == owner);
        let count: usize = owned.map(|(_, limits)| limits.len()).sum();
        (count > 0).then(|| {
            let count = units::count(count, "quota");
            format!("{user} still has {count}: see `ottla quota list`")
        })
    });
    notes.collect()
}

fn row(entity: &QuotaEntity, key: &str, limit: Option<f64>) -> Value {
    let name = |name: &Option<EntityName>| match name {
        None => Value::Null,
        Some(EntityName::Default) => json!("*"),
        Some(EntityName::Named(name)) => json!(name),
    };
    let kind =
        KIND_NAMES.iter().find(|(kind, _)| kind.key() == key).map_or(key, |(_, short)| short);
    json!({
        "user": name(&entity.user),
        "client_id": name(&entity.client_id),
        "ip": name(&entity.ip),
        "kind": kind,
        "limit": limit,
    })
}

/// Replaces a row's limit with text that has the unit of its kind.
fn add_unit(row: &mut Value) {
    let kind = row["kind"].as_str().and_then(|name| parse_kind(name).ok());
    let Some((kind, limit)) = kind.zip(row["limit"].as_f64()) else { return };
    row["limit"] = Value::String(match kind {
        QuotaKind::Produce | QuotaKind::Fetch => format!("{}/s", units::bytes(limit as i64)),
        QuotaKind::Request => format!("{limit}%"),
        QuotaKind::ControllerMutation | QuotaKind::Connection => format!("{limit}/s"),
    });
}

async fn alter(
    client: &Client,
    command: &'static str,
    target: &QuotaEntity,
    ops: Vec<(QuotaKind, Option<f64>)>,
) -> Result<Report, Failure> {
    let entity = target.parts().map(|(kind, name)| match name {
        EntityName::Default => (kind.name().to_owned(), None),
        EntityName::Named(name) => (kind.name().to_owned(), Some(name.clone())),
    });
    let entity: Vec<_> = entity.collect();
    let changes: Vec<_> = ops.iter().map(|(kind, limit)| (kind.key(), *limit)).collect();
    if let Some(failure) = Failure::rejection(quotas::alter(client, &entity, &changes).await)? {
        return Ok(Report::table(command, COLUMNS, Vec::new()).with_errors(vec![failure]));
    }
    let rows = ops.iter().map(|(kind, limit)| row(target, kind.key(), *limit)).collect();
    let verb = if ops.iter().any(|(_, limit)| limit.is_some()) { "set" } else { "unset" };
    let summary = format!("{verb} {}", units::count(ops.len(), "quota"));
    Ok(Report::table(command, COLUMNS, rows).note(summary))
}

async fn describe_quotas(client: &Client) -> Result<Quotas, Failure> {
    let mut quotas = Quotas::new();
    for entry in quotas::describe(client).await.map_err(Failure::targeted)? {
        let mut entity = QuotaEntity::default();
        for (kind, name) in entry.entity {
            if let Some(kind) = EntityKind::ALL.into_iter().find(|known| known.name() == kind) {
                entity.set(kind, name.map_or(EntityName::Default, EntityName::Named));
            }
        }
        let limits = entry.values.into_iter().map(|(key, limit)| (key, QuotaValue(limit)));
        quotas.insert(entity, limits.collect());
    }
    Ok(quotas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_have_units_where_they_are_bytes() {
        assert_eq!(parse_limit("produce=1KiB").unwrap(), (QuotaKind::Produce, 1024.0));
        assert_eq!(parse_limit("requests=50").unwrap(), (QuotaKind::Request, 50.0));
        assert_eq!(parse_limit("consumer_byte_rate=7").unwrap(), (QuotaKind::Fetch, 7.0));
        assert!(parse_limit("mutations=1MB").is_err());
        assert!(
            parse_limit("produze=1").unwrap_err().fix.is_some_and(|fix| fix.contains("produce"))
        );
    }

    #[test]
    fn limits_are_read_as_they_are_listed() {
        for (listed, plain) in [
            ("produce=10.0 MiB/s", "produce=10MiB"),
            ("consume=1.1 KiB/s", "consume=1126"),
            ("requests=50%", "requests=50"),
            ("mutations=2.5/s", "mutations=2.5"),
        ] {
            assert_eq!(parse_limit(listed).unwrap(), parse_limit(plain).unwrap());
        }
        assert!(parse_limit("produce=50%").is_err() && parse_limit("requests=5/s").is_err());
    }
}
