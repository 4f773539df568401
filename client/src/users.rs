//! Describes, sets, imports and deletes SCRAM credentials.
//!
//! Invariant: a password is hashed here, and is never part of a request.

use std::num::NonZeroU32;

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest as AlterRequest,
    AlterUserScramCredentialsResponse as AlterResponse, DescribeUserScramCredentialsRequest,
};
use ottla_protocol::extensions::SCRAM_IMPORT;
use ottla_security::sasl::scram::{SALT_LEN, ScramCredential, ScramHash};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::admin::is_not_controller;
use crate::error::ClientError;
use crate::text;
use crate::transport::{Route, Transport};

#[derive(Clone, Debug)]
pub struct User {
    pub name: String,
    /// Each mechanism, or `None` for an unknown one, with its iteration count.
    pub credentials: Vec<(Option<ScramHash>, i32)>,
}

/// A change of one credential. Kafka accepts only one per user in a request.
#[allow(missing_debug_implementations, reason = "holds a salted password")]
pub struct CredentialChange(AlterRequest);

impl CredentialChange {
    /// Hashes the password, which is slow by design. Returns `None` if the system gives no random salt.
    pub fn set(user: &str, hash: ScramHash, password: &str, iterations: i32) -> Option<Self> {
        let mut salt = [0; SALT_LEN];
        SystemRandom::new().fill(&mut salt).ok()?;
        let count = NonZeroU32::new(iterations.unsigned_abs()).unwrap_or(NonZeroU32::MIN);
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(hash.id())
            .with_iterations(iterations)
            .with_salted_password(hash.salted_password(password, &salt, count).into())
            .with_salt(salt.to_vec().into());
        Some(Self(AlterRequest::default().with_upsertions(vec![upsertion])))
    }

    /// Stores another cluster's credential. A broker without [`SCRAM_IMPORT`] responds with
    /// UNSUPPORTED_SASL_MECHANISM.
    pub fn import(user: &str, hash: ScramHash, credential: &ScramCredential) -> Self {
        let ScramCredential { salt, stored_key, server_key, iterations } = credential;
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(0)
            .with_iterations(*iterations)
            .with_salt(salt.clone().into());
        let keys = [&hash.id().to_be_bytes()[..], stored_key, server_key].concat();
        let request = AlterRequest::default().with_upsertions(vec![upsertion]);
        Self(request.with_unknown_tagged_field(SCRAM_IMPORT.tag(), keys.into()))
    }

    pub fn delete(user: &str, hash: ScramHash) -> Self {
        let deletion = ScramCredentialDeletion::default().with_name(text(user));
        Self(AlterRequest::default().with_deletions(vec![deletion.with_mechanism(hash.id())]))
    }
}

/// Describes every user, or only one, which must then exist.
pub async fn describe<T: Transport>(client: &T, only: Option<&str>) -> Result<Vec<User>, T::Error> {
    // An empty list means all users too. Kafka never responds to a null list that it must deny.
    let names = Vec::from_iter(only.map(|name| UserName::default().with_name(text(name))));
    let build = |_| DescribeUserScramCredentialsRequest::default().with_users(Some(names.clone()));
    let response = client.send(Route::Any, build).await?;
    ClientError::check("users", response.error_code, response.error_message.as_deref())?;
    let users = response.results.iter().map(|found| {
        ClientError::check(&*found.user, found.error_code, found.error_message.as_deref())?;
        let infos = found.credential_infos.iter();
        let credentials = infos.map(|info| (ScramHash::from_id(info.mechanism), info.iterations));
        Ok(User { name: found.user.to_string(), credentials: credentials.collect() })
    });
    users.collect()
}

/// Sends the change to the controller, because with ZooKeeper no other broker can alter credentials.
pub async fn alter<T: Transport>(client: &T, change: &CredentialChange) -> Result<(), T::Error> {
    let route = Route::Controller(|response: &AlterResponse| {
        response.results.iter().any(|result| is_not_controller(result.error_code))
    });
    for result in client.send(route, |_| change.0.clone()).await?.results {
        ClientError::check(&*result.user, result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_password_gets_a_fresh_salt() {
        let set = || CredentialChange::set("ann", ScramHash::Sha256, "secret", 4096).unwrap();
        let [one, other] = [set(), set()].map(|mut change| change.0.upsertions.remove(0));
        assert_ne!(one.salt, other.salt);
        assert_ne!(one.salted_password, other.salted_password);
    }
}
