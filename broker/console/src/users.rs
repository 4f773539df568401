//! Creates and deletes SCRAM users, and sets their passwords.
//!
//! A password is never stored or shown. Only its hash leaves this module.

use std::num::NonZeroU32;

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use ottla_security::sasl::scram::{ITERATIONS_MIN, SALT_LEN, ScramHash};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::text;
use crate::context::QueryContext;
use crate::error::{self, ConsoleError};

#[derive(Deserialize)]
pub(crate) struct SetUserArgs {
    name: String,
    password: String,
}

#[derive(Debug, Deserialize)]
pub(crate) struct UserArgs {
    name: String,
}

/// Creates a user or changes its password. Sets it for every SCRAM mechanism, because otherwise the old
/// password would still work with the other one.
pub(crate) async fn set_password(
    context: &QueryContext,
    args: SetUserArgs,
) -> Result<Value, ConsoleError> {
    let name = args.name;
    if name.is_empty() || args.password.is_empty() {
        return Err(ConsoleError::invalid("a user needs a name and a password"));
    }
    // Hashing is slow by design.
    let hashed = tokio::task::spawn_blocking(move || hash_password(&name, &args.password)).await;
    let upsertions = hashed.ok().flatten();
    let upsertions =
        upsertions.ok_or_else(|| ConsoleError::unavailable("cannot generate a random salt"))?;
    // Kafka accepts only one change per user in a request.
    for upsertion in upsertions {
        let request = AlterUserScramCredentialsRequest::default();
        alter(context, request.with_upsertions(vec![upsertion])).await?;
    }
    Ok(json!({}))
}

fn hash_password(name: &str, password: &str) -> Option<Vec<ScramCredentialUpsertion>> {
    let iterations = NonZeroU32::new(ITERATIONS_MIN.unsigned_abs())?;
    let upsertions = ScramHash::ALL.into_iter().map(|hash| {
        let mut salt = [0; SALT_LEN];
        SystemRandom::new().fill(&mut salt).ok()?;
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(name))
            .with_mechanism(hash.id())
            .with_iterations(ITERATIONS_MIN)
            .with_salted_password(hash.salted_password(password, &salt, iterations).into())
            .with_salt(salt.to_vec().into());
        Some(upsertion)
    });
    upsertions.collect()
}

/// Deletes all SCRAM credentials of a user.
pub(crate) async fn delete(context: &QueryContext, args: UserArgs) -> Result<Value, ConsoleError> {
    let user = UserName::default().with_name(text(&args.name));
    let request = DescribeUserScramCredentialsRequest::default().with_users(Some(vec![user]));
    let response = context.user.send(0, &request).await?;
    error::check(response.error_code, response.error_message.as_deref())?;
    let found = response.results.into_iter().next();
    let found =
        found.ok_or_else(|| ConsoleError::not_found(format!("there is no user {}", args.name)))?;
    error::check(found.error_code, found.error_message.as_deref())?;
    for info in &found.credential_infos {
        let deletion = ScramCredentialDeletion::default().with_name(text(&args.name));
        let deletion = deletion.with_mechanism(info.mechanism);
        let request = AlterUserScramCredentialsRequest::default();
        alter(context, request.with_deletions(vec![deletion])).await?;
    }
    Ok(json!({}))
}

async fn alter(
    context: &QueryContext,
    request: AlterUserScramCredentialsRequest,
) -> Result<(), ConsoleError> {
    for result in context.user.send(0, &request).await?.results {
        error::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_set_for_every_mechanism_with_a_fresh_salt() {
        let one = hash_password("ann", "secret").unwrap();
        assert_eq!(one.iter().map(|entry| entry.mechanism).collect::<Vec<_>>(), [1, 2]);
        let other = hash_password("ann", "secret").unwrap();
        assert_ne!(one[0].salt, other[0].salt);
        assert_ne!(one[0].salted_password, other[0].salted_password);
    }
}
