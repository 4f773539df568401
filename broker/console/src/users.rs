//! Creates and deletes SCRAM users, and sets their passwords.
//!
//! A password is never stored or shown. Only its hash leaves this module.

use ottla_client::users::{self, CredentialChange};
use ottla_protocol::error_code::ErrorCode;
use ottla_security::sasl::scram::{ITERATIONS_MIN, ScramHash};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;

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
    let set = move |hash| CredentialChange::set(&name, hash, &args.password, ITERATIONS_MIN);
    let hashed = tokio::task::spawn_blocking(|| {
        ScramHash::ALL.into_iter().map(set).collect::<Option<Vec<_>>>()
    });
    let no_salt = || ConsoleError::unavailable("cannot generate a random salt");
    for change in hashed.await.ok().flatten().ok_or_else(no_salt)? {
        users::alter(&context.user, &change).await?;
    }
    Ok(json!({}))
}

/// Deletes all SCRAM credentials of a user.
pub(crate) async fn delete(context: &QueryContext, args: UserArgs) -> Result<Value, ConsoleError> {
    let found = users::describe(&context.user, Some(&args.name)).await?.pop();
    let found =
        found.ok_or_else(|| ConsoleError::not_found(format!("there is no user {}", args.name)))?;
    for (hash, _) in found.credentials {
        let hash = hash.ok_or(ErrorCode::UnsupportedSaslMechanism)?;
        users::alter(&context.user, &CredentialChange::delete(&args.name, hash)).await?;
    }
    Ok(json!({}))
}
