//! Builds the object store client for an address, and chooses the CAs that it trusts.
//!
//! No request is sent to the store.

#[cfg(feature = "cloud-stores")]
mod clouds;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::Uri;
use object_store::local::LocalFileSystem;
use ottla_authentication::HostEnv;
use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_config::Secret;
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_config::tiered_storage::EncryptionConfig;

use crate::address::{Address, Provider};
use crate::cloud::{Backend, CloudStore};
use crate::error_mapping::{map_io_error, map_store_error};
use crate::{KeyRing, ObjectStore, StoreError, StoreErrorKind};

/// How long a request is retried before its error is reported.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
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
    let builder = StoreBuilder { options, address, keys: Arc::new(keys) };
    let store = match builder.address.location.provider {
        Provider::Directory => builder.directory(host_env),
        #[cfg(feature = "cloud-stores")]
        Provider::S3 => builder.s3(host_env),
        #[cfg(feature = "cloud-stores")]
        Provider::Google => builder.google(host_env),
        #[cfg(feature = "cloud-stores")]
        Provider::Azure => builder.azure(host_env),
        #[cfg(not(feature = "cloud-stores"))]
        _ => Err(StoreError::new(
            StoreErrorKind::InvalidConfig,
            "this build has no clients for S3, Google Cloud Storage and Azure",
            "enable the cargo feature cloud-stores, or use a directory: file:///DIR",
        )),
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
            #[cfg(feature = "cloud-stores")]
            let account = account.or_else(|| clouds::azure_account(options));
            let account = account.or_else(|| env_var("AZURE_STORAGE_ACCOUNT_NAME"));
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

struct StoreBuilder<'a> {
    options: StoreOptions<'a>,
    address: Address,
    keys: Arc<KeyRing>,
}

impl StoreBuilder<'_> {
    fn into_store(
        self,
        objects: Arc<dyn object_store::ObjectStore>,
        backend: Backend,
    ) -> CloudStore {
        let prefix = format!("{}{}", self.address.prefix, self.options.prefix);
        CloudStore::new(objects, backend, self.address.location, prefix, self.keys)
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
