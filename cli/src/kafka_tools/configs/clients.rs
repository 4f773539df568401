//! `kafka-configs` for users, clients and addresses: SCRAM credentials and quotas.
//!
//! Invariant: no message repeats a password.

use ottla_client::users::{self, CredentialChange};
use ottla_client::{Client, quotas};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::scram::ScramHash;

use super::{Changes, EntityName};
use crate::kafka_tools::error::{ToolError, ToolResult};
use crate::kafka_tools::options::number;
use crate::kafka_tools::output::{joined, out};
use crate::user::random_failure;

/// The entity type on the wire, and in the output.
fn type_names(kind: &str) -> (&'static str, &'static str) {
    match kind {
        "user" => ("user", "user-principal"),
        "client" => ("client-id", "client-id"),
        _ => ("ip", "ip"),
    }
}

pub(super) async fn describe(client: &Client, kind: &str, name: EntityName<'_>) -> ToolResult {
    let (entity_type, title) = type_names(kind);
    let is_wanted = |found: Option<&str>| {
        name == EntityName::All || name == found.map_or(EntityName::Default, EntityName::One)
    };
    for entry in quotas::describe(client).await.map_err(ToolError::bare)? {
        let [(found_type, name)] = &entry.entity[..] else { continue };
        if found_type == entity_type && is_wanted(name.as_deref()) {
            let label = name
                .as_deref()
                .map_or_else(|| format!("the default {title}"), |name| format!("{title} '{name}'"));
            let values =
                entry.values.iter().map(|(key, limit)| format!("{key}={}", java_double(*limit)));
            out(format!("Quota configs for {label} are {}", joined(values, ", ")));
        }
    }
    if kind != "user" {
        return Ok(());
    }
    let users = users::describe(client, None).await.map_err(ToolError::bare)?;
    for user in users.iter().filter(|user| is_wanted(Some(&user.name))) {
        let credentials = user
            .credentials
            .iter()
            .filter_map(|&(hash, count)| Some(format!("{}=iterations={count}", hash?.mechanism())));
        out(format!(
            "SCRAM credential configs for {title} '{}' are {}",
            user.name,
            joined(credentials, ", ")
        ));
    }
    Ok(())
}

/// Formats a number as Java does, with an exponent from ten million on.
fn java_double(value: f64) -> String {
    if value < 1e7 {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

pub(super) async fn alter(
    client: &Client,
    kind: &str,
    name: EntityName<'_>,
    changes: &Changes,
) -> ToolResult {
    let name = if let EntityName::One(name) = name { Some(name) } else { None };
    let (mut credentials, mut quotas) = (Vec::new(), Vec::new());
    for (key, value) in changes {
        match (Mechanism::from_name(key), name) {
            (Some(Mechanism::Scram(hash)), Some(user)) if kind == "user" => {
                credentials.push(credential_change(user, hash, value.as_deref())?)
            }
            _ => {
                let limit = value.as_deref().map(str::parse::<f64>).transpose();
                let limit =
                    limit.map_err(|_| ToolError::usage(format!("{key}: a quota is a number")))?;
                quotas.push((key.as_str(), limit));
            }
        }
    }
    if !quotas.is_empty() {
        let entity = [(type_names(kind).0.to_owned(), name.map(str::to_owned))];
        quotas::alter(client, &entity, &quotas).await.map_err(ToolError::bare)?;
    }
    for change in credentials {
        users::alter(client, &change).await.map_err(ToolError::bare)?;
    }
    Ok(())
}

/// `value` is `password=secret` or `iterations=8192,password=secret`; `None` deletes the credential.
fn credential_change(
    user: &str,
    hash: ScramHash,
    value: Option<&str>,
) -> ToolResult<CredentialChange> {
    let Some(value) = value else { return Ok(CredentialChange::delete(user, hash)) };
    let counted = value.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
    let (iterations, rest) = counted
        .filter(|(count, _)| *count != "-1")
        .unwrap_or_else(|| ("4096", counted.map_or(value, |(_, rest)| rest)));
    let password = rest.strip_prefix("password=").ok_or_else(|| {
        ToolError::usage("write a SCRAM credential as [iterations=4096,password=SECRET]")
    })?;
    let iterations: u16 = number("add-config", iterations)?;
    Ok(CredentialChange::set(user, hash, password, iterations.into()).ok_or_else(random_failure)?)
}
