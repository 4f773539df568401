//! Builds the clients of S3, Google Cloud Storage and Azure, with their credentials and retry policy.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use ottla_authentication::HostEnv;
use ottla_config::tiered_storage::AWS_KEY_FILE;

use super::{StoreBuilder, StoreOptions, env_var, tls_client};
use crate::StoreError;
use crate::address::Address;
use crate::cloud::{Backend, CloudStore, Paginated};
use crate::credentials::CredentialsFile;
use crate::http::HttpTransport;
use crate::machine_role::{aws_override, azure_override};

const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// High enough that the retry timeout is reached first.
const RETRIES_MAX: usize = 1_000;

/// The Azure account that the configured credentials name.
pub(super) fn azure_account(options: StoreOptions<'_>) -> Option<String> {
    let is_account = |name: &str| matches!(name.parse(), Ok(AzureConfigKey::AccountName));
    let configured = options.credentials.iter().find(|(name, _)| is_account(name));
    configured.map(|(_, name)| name.expose().to_owned())
}

fn transport(address: &Address, host_env: &HostEnv) -> HttpTransport {
    let tls = tls_client().inspect_err(
        |error| tracing::warn!(%error, "cannot set up TLS; only http:// object store endpoints are reachable"),
    );
    HttpTransport::new(host_env.clone(), tls.ok(), address.uses_machine_role)
}

impl StoreBuilder<'_> {
    /// The configured credentials, as the config keys of a builder.
    fn credentials<K: std::str::FromStr>(&self) -> impl Iterator<Item = (K, &str)> {
        let given = self.options.credentials.iter();
        given.filter_map(|(name, secret)| Some((name.parse().ok()?, secret.expose())))
    }

    /// Configured credentials replace the environment.
    fn variable(&self, name: &str) -> Option<String> {
        env_var(name).filter(|_| self.options.credentials.is_empty())
    }

    fn retry_config(&self) -> RetryConfig {
        let backoff =
            BackoffConfig { init_backoff: BACKOFF_MIN, max_backoff: BACKOFF_MAX, base: 2.0 };
        RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: self.options.retry_timeout }
    }

    pub(super) fn s3(mut self, host_env: &HostEnv) -> Result<CloudStore, StoreError> {
        let transport = transport(&self.address, host_env);
        let location = &mut self.address.location;
        let has_credentials = !self.options.credentials.is_empty();
        let mut builder =
            if has_credentials { AmazonS3Builder::new() } else { AmazonS3Builder::from_env() };
        let known = builder.get_config_value(&AmazonS3ConfigKey::Region);
        location.region = location.region.take().or(known);
        let (bucket, region) = (location.bucket.clone(), location.region().to_owned());
        for (key, value) in self.credentials() {
            builder = builder.with_config(key, value);
        }
        let has = |key| builder.get_config_value(&key).is_some();
        let has_key =
            has(AmazonS3ConfigKey::AccessKeyId) || has(AmazonS3ConfigKey::WebIdentityTokenFile);
        let has_endpoint = has(AmazonS3ConfigKey::Endpoint) || has(AmazonS3ConfigKey::S3Endpoint);
        let named = self.options.credentials.iter().find(|(name, _)| *name == AWS_KEY_FILE);
        let file = match named {
            Some((_, path)) => Some(CredentialsFile::from_properties(path.expose().into())),
            None if has_key => None,
            // As in the AWS tools, a key in the file comes before the machine's role.
            None if self.address.uses_machine_role => CredentialsFile::before_store_role(env_var),
            None => CredentialsFile::find(env_var),
        };
        let provider = match file {
            Some(file) => Some(Arc::new(file) as _),
            None => aws_override(&builder, |name| self.variable(name), &transport, &host_env.clock),
        };
        if let Some(provider) = provider {
            builder = builder.with_credentials(provider);
        }
        builder = match &self.address.endpoint {
            Some(endpoint) => builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint),
            // The environment sets a custom endpoint.
            None if has_endpoint => builder,
            // A bucket name with dots gives a host name that the certificate does not cover.
            None => builder
                .with_virtual_hosted_style_request(!bucket.contains('.'))
                .with_checksum_algorithm(Checksum::SHA256),
        };
        let builder = builder
            .with_bucket_name(bucket)
            .with_region(region)
            .with_disable_bulk_delete(true)
            .with_client_options(ClientOptions::new())
            .with_retry(self.retry_config())
            .with_http_connector(transport.clone());
        let store = Arc::new(builder.clone().build().map_err(|error| self.config_error(&error))?);
        let builder = builder.with_credentials(Arc::clone(store.credentials()));
        let with_checksums = builder.with_checksum_algorithm(Checksum::SHA256).build();
        let with_checksums = Arc::new(with_checksums.map_err(|error| self.config_error(&error))?);
        let backend = Backend::S3(Arc::clone(&store), transport);
        Ok(self.into_store(store, backend).with_checksum_client(with_checksums))
    }

    pub(super) fn google(self, host_env: &HostEnv) -> Result<CloudStore, StoreError> {
        let has_credentials = !self.options.credentials.is_empty();
        let mut builder = if has_credentials {
            GoogleCloudStorageBuilder::new()
        } else {
            GoogleCloudStorageBuilder::from_env()
        };
        for (key, value) in self.credentials::<GoogleConfigKey>() {
            builder = builder.with_config(key, value);
        }
        if let Some(endpoint) = &self.address.endpoint {
            builder = builder.with_base_url(endpoint);
        }
        let builder = builder
            .with_bucket_name(&self.address.location.bucket)
            // Bulk deletes need the JSON API, which an endpoint for the XML API may lack.
            .with_disable_bulk_delete(true)
            .with_client_options(ClientOptions::new())
            .with_retry(self.retry_config())
            .with_http_connector(transport(&self.address, host_env));
        let store = Arc::new(builder.build().map_err(|error| self.config_error(&error))?);
        let backend = Backend::Paginated(Paginated(Arc::clone(&store) as _));
        Ok(self.into_store(store, backend))
    }

    pub(super) fn azure(self, host_env: &HostEnv) -> Result<CloudStore, StoreError> {
        let has_credentials = !self.options.credentials.is_empty();
        let mut builder = if has_credentials {
            MicrosoftAzureBuilder::new()
        } else {
            MicrosoftAzureBuilder::from_env()
        };
        for (key, value) in self.credentials::<AzureConfigKey>() {
            builder = builder.with_config(key, value);
        }
        if let Some(provider) = azure_override(&builder, |name| self.variable(name)) {
            builder = builder.with_credentials(provider);
        }
        if let Some(account) = &self.address.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &self.address.endpoint {
            builder = builder.with_endpoint(endpoint.clone());
        }
        let builder = builder
            .with_container_name(&self.address.location.bucket)
            .with_client_options(ClientOptions::new())
            .with_retry(self.retry_config())
            .with_http_connector(transport(&self.address, host_env));
        let store = Arc::new(builder.build().map_err(|error| self.config_error(&error))?);
        let backend = Backend::Paginated(Paginated(Arc::clone(&store) as _));
        Ok(self.into_store(store, backend))
    }
}
