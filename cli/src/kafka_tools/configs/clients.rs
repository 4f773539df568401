//! `kafka-configs` for users, clients and addresses: SCRAM credentials and quotas.
//!
//! Invariant: no message repeats a password.

use std::num::NonZeroU32;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, DescribeClientQuotasRequest,
    DescribeUserScramCredentialsRequest,
};
use ottla_client::{Client, text};
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::scram::ScramHash;

use super::{Changes, EntityName};
use crate::kafka_tools::error::{ToolError, ToolResult, check};
use crate::kafka_tools::options::number;
use crate::kafka_tools::output::{joined, out};
use crate::user::random_bytes;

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
    let quotas = client.send_any(|_| DescribeClientQuotasRequest::default()).await?;
    check(quotas.error_code, quotas.error_message.as_deref())?;
    for entry in quotas.entries.unwrap_or_default() {
        let [entity] = &entry.entity[..] else { continue };
        if *entity.entity_type == *entity_type && is_wanted(entity.entity_name.as_deref()) {
            let label = entity
                .entity_name
                .as_deref()
                .map_or_else(|| format!("the default {title}"), |name| format!("{title} '{name}'"));
            let values = entry
                .values
                .iter()
                .map(|quota| format!("{}={}", &*quota.key, java_double(quota.value)));
            out(format!("Quota configs for {label} are {}", joined(values, ", ")));
        }
    }
    if kind != "user" {
        return Ok(());
    }
    let users = client
        .send_any(|_| DescribeUserScramCredentialsRequest::default().with_users(None))
        .await?;
    check(users.error_code, users.error_message.as_deref())?;
    for user in users.results.iter().filter(|user| is_wanted(Some(&user.user))) {
        let credentials = user.credential_infos.iter().filter_map(|info| {
            Some(format!(
                "{}=iterations={}",
                Mechanism::Scram(ScramHash::from_id(info.mechanism)?).name(),
                info.iterations
            ))
        });
        out(format!(
            "SCRAM credential configs for {title} '{}' are {}",
            &*user.user,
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
                credentials.push(credential_request(user, hash, value.as_deref())?)
            }
            _ => {
                let limit = value.as_deref().map(str::parse::<f64>).transpose();
                let limit =
                    limit.map_err(|_| ToolError::usage(format!("{key}: a quota is a number")))?;
                quotas.push(
                    OpData::default()
                        .with_key(text(key))
                        .with_remove(limit.is_none())
                        .with_value(limit.unwrap_or_default()),
                );
            }
        }
    }
    if !quotas.is_empty() {
        let entity = EntityData::default()
            .with_entity_type(text(type_names(kind).0))
            .with_entity_name(name.map(text));
        let entry = EntryData::default().with_entity(vec![entity]).with_ops(quotas);
        let response = client
            .send_any(|_| AlterClientQuotasRequest::default().with_entries(vec![entry.clone()]))
            .await?;
        response
            .entries
            .iter()
            .try_for_each(|entry| check(entry.error_code, entry.error_message.as_deref()))?;
    }
    // A request may change only one credential of a user.
    for request in credentials {
        let response = client.send_any(|_| request.clone()).await?;
        response
            .results
            .iter()
            .try_for_each(|result| check(result.error_code, result.error_message.as_deref()))?;
    }
    Ok(())
}

/// `value` is `password=secret` or `iterations=8192,password=secret`; `None` deletes the credential.
fn credential_request(
    user: &str,
    hash: ScramHash,
    value: Option<&str>,
) -> ToolResult<AlterUserScramCredentialsRequest> {
    let request = AlterUserScramCredentialsRequest::default();
    let Some(value) = value else {
        return Ok(request.with_deletions(vec![
            ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(hash.id()),
        ]));
    };
    let counted = value.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
    let (iterations, rest) = counted
        .filter(|(count, _)| *count != "-1")
        .unwrap_or_else(|| ("4096", counted.map_or(value, |(_, rest)| rest)));
    let password = rest.strip_prefix("password=").ok_or_else(|| {
        ToolError::usage("write a SCRAM credential as [iterations=4096,password=SECRET]")
    })?;
    let iterations: u16 = number("add-config", iterations)?;
    let salt: [u8; 24] = random_bytes()?;
    let salted = hash.salted_password(
        password,
        &salt,
        NonZeroU32::new(iterations.into()).unwrap_or(NonZeroU32::MIN),
    );
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(hash.id())
        .with_iterations(iterations.into())
        .with_salted_password(salted.into())
        .with_salt(salt.to_vec().into());
    Ok(request.with_upsertions(vec![upsertion]))
}
