//! Keeps `object_store` from using the machine's role when the settings name another identity.
//!
//! The library skips a source of credentials that is incomplete or that it does not know, and its last source
//! is the machine's role. Google's sources need no check, because each of them is one setting.
//! Invariant: such a source fails each request and not the start, so a broker still serves its local data.

mod container;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider};
use object_store::azure::{AzureConfigKey, AzureCredentialProvider, MicrosoftAzureBuilder};
use object_store::{CredentialProvider, Error, Result};
use ottla_platform::clock::Clock;

use self::container::ContainerCredentials;
use crate::http::HttpTransport;

const CONTAINER_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";

/// Why the source of credentials that the settings name gives none.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UnusableCredentials(String);

impl From<UnusableCredentials> for Error {
    fn from(cause: UnusableCredentials) -> Self {
        Self::Generic { store: "credentials", source: Box::new(cause) }
    }
}

/// Fails with its text.
#[derive(Debug)]
struct Refusal<T>(&'static str, PhantomData<T>);

#[async_trait]
impl<T: Debug + Send + Sync> CredentialProvider for Refusal<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        Err(UnusableCredentials(self.0.to_owned()).into())
    }
}

fn refuse<T: Debug + Send + Sync + 'static>(
    cause: &'static str,
) -> Arc<dyn CredentialProvider<Credential = T>> {
    Arc::new(Refusal(cause, PhantomData))
}

/// The provider that has to replace the library's choice, if any. `variable` looks up the environment.
pub(crate) fn aws_override(
    builder: &AmazonS3Builder,
    variable: impl Fn(&str) -> Option<String>,
    transport: &HttpTransport,
    clock: &Clock,
) -> Option<AwsCredentialProvider> {
    use AmazonS3ConfigKey as Key;
    let value = |key| builder.get_config_value(&key).filter(|value| !value.is_empty());
    let has = |key| value(key).is_some();
    if has(Key::AccessKeyId) || has(Key::SecretAccessKey) {
        return None;
    }
    if has(Key::WebIdentityTokenFile) {
        let cause = "AWS_WEB_IDENTITY_TOKEN_FILE is set without AWS_ROLE_ARN";
        return (!has(Key::RoleArn)).then(|| refuse(cause));
    }
    if has(Key::ContainerCredentialsRelativeUri) {
        return None;
    }
    let has_file = has(Key::ContainerAuthorizationTokenFile);
    match (value(Key::ContainerCredentialsFullUri), variable(CONTAINER_TOKEN)) {
        (Some(_), _) if has_file => None,
        (Some(uri), token) => {
            Some(match ContainerCredentials::new(&uri, token, transport, clock) {
                Ok(provider) => Arc::new(provider),
                Err(cause) => refuse(cause),
            })
        }
        (None, token) if has_file || token.is_some() => {
            Some(refuse("a container's token is set without AWS_CONTAINER_CREDENTIALS_FULL_URI"))
        }
        (None, _) => has(Key::Token).then(|| refuse("an AWS session token is set without its key")),
    }
}

/// As [`aws_override`]. A client id alone is complete: it selects one of the machine's identities.
pub(crate) fn azure_override(
    builder: &MicrosoftAzureBuilder,
    variable: impl Fn(&str) -> Option<String>,
) -> Option<AzureCredentialProvider> {
    use AzureConfigKey as Key;
    let value = |key| builder.get_config_value(&key).filter(|value| !value.is_empty());
    let has = |key| value(key).is_some();
    let has_proof = has(Key::ClientSecret) || has(Key::FederatedTokenFile);
    let is_complete = [Key::AccessKey, Key::Token, Key::SasKey].into_iter().any(has)
        || has(Key::FabricSessionToken)
        || value(Key::UseAzureCli).is_some_and(|is| is != "false")
        || value(Key::CredentialType).is_some_and(|kind| kind != "auto")
        || has_proof && has(Key::ClientId) && has(Key::AuthorityId);
    if is_complete {
        None
    } else if has_proof {
        Some(refuse("a client secret or federated token needs AZURE_CLIENT_ID and AZURE_TENANT_ID"))
    } else {
        let cause = "AZURE_CLIENT_CERTIFICATE_PATH is not supported: use a client secret";
        variable("AZURE_CLIENT_CERTIFICATE_PATH").map(|_| refuse(cause))
    }
}
