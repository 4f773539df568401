//! Builds the object store client for an address, with its credentials, trusted CAs and retry policy.
//!
//! No request is sent to the store.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use ottla_authentication::HostEnv;
use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_config::Secret;
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_config::tiered_storage::{AWS_KEY_FILE, EncryptionConfig};

use crate::address::{Address, Provider};
use crate::cloud::{Backend, CloudStore, Paginated};
use crate::credentials::CredentialsFile;
use crate::error_mapping::{map_io_error, map_store_error};
use crate::http::HttpTransport;
use crate::{KeyRing, ObjectStore, StoreError, StoreErrorKind};

/// How long a request is retried before its error is reported.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// High enough that the retry timeout is reached first.
const RETRIES_MAX: usize = 1_000;
/// The environment variables with which the AWS tools and curl replace the system's CA certificates.
const CA_FILE_VARIABLES: [&str; 2] = ["AWS_CA_BUNDLE", "SSL_CERT_FILE"];
/// The environment variables that replace a cloud's endpoint.
const ENDPOINT_VARIABLES: [&str; 4] =
    ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT", "AZURE_STORAGE_ENDPOINT"];

/// The options for opening a store.
#[derive(Clone, Copy, Debug)]
pub struct StoreOptions<'a> {
    /// `s3://BUCKET/PREFIX?region=eu-central-1`, `gs://BUCKET`, `az://CONTAINER?account=NAME` or
    /// `file:///DIR`. `endpoint=https://HOST` overrides the cloud's endpoint; `role=machine` enables the
    /// credentials of the machine's role.
    pub address: &'a str,
    /// An additional prefix for all object names. It need not end with a slash.
    pub prefix: &'a str,
    /// Credentials, keyed by the cloud's variable names in lower case (`aws_access_key_id`). If empty, they
    /// come from the environment and the default files.
    pub credentials: &'a [(&'static str, Secret)],
    /// The key pairs for client-side encryption.
    pub encryption: Option<&'a EncryptionConfig>,
    /// How long temporary errors are retried.
    pub retry_timeout: Duration,
}

impl<'a> StoreOptions<'a> {
    /// Default options, which use only the address and the environment.
    #[must_use]
    pub const fn new(address: &'a str) -> Self {
        Self {
            address,
            prefix: "",
            credentials: &[],
            encryption: None,
            retry_timeout: RETRY_TIMEOUT,
        }
    }
}

/// Creates a store client. No request is sent yet, so an unavailable store is not an error.
///
/// # Errors
/// A setting is invalid, or the directory does not exist.
pub fn open(
    options: StoreOptions<'_>,
    host_env: &HostEnv,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let address = Address::parse(options.address)?;
    if let Some(endpoint) = address.endpoint.as_deref().filter(|url| is_remote_plaintext(url)) {
        tracing::warn!(endpoint, "traffic to the object store is not encrypted: use https://");
    }
    let keys = options.encryption.map(KeyRing::read).transpose()?.unwrap_or_default();
    let builder = StoreBuilder {
        options,
        transport: transport(&address, host_env),
        address,
        keys: Arc::new(keys),
    };
    let store = match builder.address.location.provider {
        Provider::S3 => builder.s3(),
        Provider::Google => builder.google(),
        Provider::Azure => builder.azure(),
        Provider::Directory => builder.directory(host_env),
    };
    Ok(Arc::new(store?))
}

/// The text before an object's name in the URI by which other programs read it.
///
/// # Errors
/// The address is invalid, or Azure's account is unknown.
pub fn uri_prefix(options: StoreOptions<'_>) -> Result<String, StoreError> {
    let Address { location, prefix, account, .. } = Address::parse(options.address)?;
    let bucket = location.bucket.trim_end_matches('/');
    let root = match location.provider {
        Provider::S3 => format!("s3://{bucket}"),
        Provider::Google => format!("gs://{bucket}"),
        Provider::Directory => format!("file://{bucket}"),
        Provider::Azure => {
            let is_account = |name: &str| matches!(name.parse(), Ok(AzureConfigKey::AccountName));
            let configured = options.credentials.iter().find(|(name, _)| is_account(name));
            let account = account
                .or_else(|| configured.map(|(_, name)| name.expose().to_owned()))
                .or_else(|| env_var("AZURE_STORAGE_ACCOUNT_NAME"));
            let account = account.ok_or_else(|| {
                let hint = "write the address as az://CONTAINER?account=NAME";
                StoreError::new(StoreErrorKind::InvalidConfig, "the account is missing", hint)
            })?;
            format!("abfss://{bucket}@{account}.dfs.core.windows.net")
        }
    };
    Ok(format!("{root}/{prefix}{}", options.prefix))
}

fn is_remote_plaintext(endpoint: &str) -> bool {
    let is_loopback = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
    };
    endpoint.starts_with("http://")
        && !endpoint.parse::<Uri>().is_ok_and(|uri| uri.host().is_some_and(is_loopback))
}

fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Checks that a store with HTTPS has CA certificates to be verified with. [`open`] only warns, so that a
/// broker still serves its local data.
///
/// # Errors
/// The address is invalid, or no request to the store could succeed.
pub fn check_trust(address: &str) -> Result<(), StoreError> {
    let address = Address::parse(address)?;
    let endpoint = address.endpoint.or_else(|| ENDPOINT_VARIABLES.into_iter().find_map(env_var));
    if address.location.provider == Provider::Directory
        || endpoint.is_some_and(|url| url.starts_with("http://"))
    {
        return Ok(());
    }
    tls_client().map(drop)
}

fn tls_client() -> Result<TlsClient, StoreError> {
    let file = CA_FILE_VARIABLES.iter().find_map(|name| env_var(name));
    let store = |path| KeyStoreConfig::File { path, format: KeyStoreFormat::Pem, password: None };
    let config = TlsConfig {
        key_store: None,
        key_password: None,
        trust_store: file.map(PathBuf::from).map(store),
        client_auth: ClientAuth::None,
        protocols: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
        cipher_suites: Vec::new(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    };
    TlsClient::new(&config, HostCheck::Strict).map_err(|error| {
        let cause = format!("the object store cannot be reached over HTTPS: {error}");
        let hint = "install the package ca-certificates, or set SSL_CERT_FILE";
        StoreError::new(StoreErrorKind::InvalidConfig, cause, hint)
    })
}

fn transport(address: &Address, host_env: &HostEnv) -> HttpTransport {
    let is_needed = address.location.provider != Provider::Directory;
    let tls = is_needed.then(tls_client).and_then(|tls| {
        tls.inspect_err(
            |error| tracing::warn!(%error, "cannot set up TLS; only http:// object store endpoints are reachable"),
        )
        .ok()
    });
    HttpTransport::new(host_env.clone(), tls, address.uses_machine_role)
}

struct StoreBuilder<'a> {
    options: StoreOptions<'a>,
    address: Address,
    transport: HttpTransport,
    keys: Arc<KeyRing>,
}

impl StoreBuilder<'_> {
    /// The configured credentials, as the config keys of a builder.
    fn credentials<K: std::str::FromStr>(&self) -> impl Iterator<Item = (K, &str)> {
        let given = self.options.credentials.iter();
        given.filter_map(|(name, secret)| Some((name.parse().ok()?, secret.expose())))
    }

    fn retry_config(&self) -> RetryConfig {
        let backoff =
            BackoffConfig { init_backoff: BACKOFF_MIN, max_backoff: BACKOFF_MAX, base: 2.0 };
        RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: self.options.retry_timeout }
    }

    fn into_store(
        self,
        objects: Arc<dyn object_store::ObjectStore>,
        backend: Backend,
    ) -> CloudStore {
        let prefix = format!("{}{}", self.address.prefix, self.options.prefix);
        CloudStore::new(objects, backend, self.address.location, prefix, self.keys)
    }

    fn s3(mut self) -> Result<CloudStore, StoreError> {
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
            None => CredentialsFile::find(env_var),
        };
        if let Some(file) = file {
            builder = builder.with_credentials(Arc::new(file));
        }
        builder = match &self.address.endpoint {
            Some(endpoint) => builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint),
            // The environment sets a custom endpoint.
            None if has_endpoint => builder,
            // A bucket name with dots gives a host name that the certificate does not cover.
            None => builder.with_virtual_hosted_style_request(!bucket.contains('.')),
        };
        let builder = builder
            .with_bucket_name(bucket)
            .with_region(region)
            .with_disable_bulk_delete(true)
            .with_client_options(ClientOptions::new())
            .with_retry(self.retry_config())
            .with_http_connector(self.transport.clone());
        let store = Arc::new(builder.build().map_err(|error| self.config_error(&error))?);
        let backend = Backend::S3(Arc::clone(&store), self.transport.clone());
        Ok(self.into_store(store, backend))
    }

    fn google(self) -> Result<CloudStore, StoreError> {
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
            .with_client_options(ClientOptions::new())
            .with_retry(self.retry_config())
            .with_http_connector(self.transport.clone());
        let store = Arc::new(builder.build().map_err(|error| self.config_error(&error))?);
        let backend = Backend::Paginated(Paginated(Arc::clone(&store) as _));
        Ok(self.into_store(store, backend))
    }

    fn azure(self) -> Result<CloudStore, StoreError> {
        let has_credentials = !self.options.credentials.is_empty();
        let mut builder = if has_credentials {
            MicrosoftAzureBuilder::new()
        } else {
            MicrosoftAzureBuilder::from_env()
        };
        for (key, value) in self.credentials::<AzureConfigKey>() {
            builder = builder.with_config(key, value);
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
            .with_http_connector(self.transport.clone());
        let store = Arc::new(builder.build().map_err(|error| self.config_error(&error))?);
        let backend = Backend::Paginated(Paginated(Arc::clone(&store) as _));
        Ok(self.into_store(store, backend))
    }

    fn directory(self, host_env: &HostEnv) -> Result<CloudStore, StoreError> {
        let location = &self.address.location;
        let path = PathBuf::from(&location.bucket);
        // Do not create the directory: under an empty mount point, all data would go to the wrong disk.
        let known = std::fs::canonicalize(&path);
        let root = known.map_err(|error| map_io_error(&error, location))?;
        let store =
            LocalFileSystem::new_with_prefix(&root).map_err(|error| self.config_error(&error))?;
        let store = store.with_fsync(true).with_automatic_cleanup(true);
        let backend = Backend::Directory(root, host_env.host.clone());
        Ok(self.into_store(Arc::new(store), backend))
    }

    fn config_error(&self, error: &object_store::Error) -> StoreError {
        let error = map_store_error(error, &self.address.location, "");
        let hint = self.address.location.provider.credentials_hint();
        StoreError::new(StoreErrorKind::InvalidConfig, error.cause, hint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uri_has_both_prefixes_and_no_options() {
        for (address, expected) in [
            ("s3://b/p?region=r", "s3://b/p/x-"),
            ("gs://b", "gs://b/x-"),
            ("az://c/p/?account=a", "abfss://c@a.dfs.core.windows.net/p/x-"),
            ("file:///srv/", "file:///srv/x-"),
        ] {
            let options = StoreOptions { prefix: "x-", ..StoreOptions::new(address) };
            assert_eq!(uri_prefix(options).unwrap(), expected);
        }
    }

    #[test]
    fn only_a_whole_loopback_host_is_local() {
        for host in ["localhost", "localhost:9000/path", "127.0.0.2:9000", "[::1]:9000"] {
            assert!(!is_remote_plaintext(&format!("http://{host}")), "{host}");
        }
        for host in ["localhost.example.com", "127.example.com", "localhost@example.com"] {
            assert!(is_remote_plaintext(&format!("http://{host}")), "{host}");
        }
        assert!(!is_remote_plaintext("https://example.com"));
    }
}
