//! Finds AWS credentials in the order of Amazon's SDKs: keys in the environment, a web identity, the
//! credentials file, and the role of the container or the machine.
//!
//! Invariant: a source that is named but gives no key is an error, and never leads to another identity.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::{CredentialProvider as _, RetryConfig};
use ottla_authentication::HostEnv;
use ottla_authentication::tls::{HostCheck, TlsClient};
use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use ottla_config::tiered_storage::AWS_KEY_FILE;

use super::{SignerOptions, variable};
use crate::address::Address;
use crate::credentials::{CredentialsFile, PROFILE_VARIABLE};
use crate::http::HttpTransport;
use crate::machine_role::aws_override;

const TASK_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const POD_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const POD_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const WEB_TOKEN: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
/// The variables of the sources that `object_store` implements.
const VARIABLES: [&str; 10] = [
    KEY_ID,
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    WEB_TOKEN,
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    TASK_URI,
    POD_URI,
    POD_TOKEN,
    "AWS_METADATA_ENDPOINT",
];

#[derive(Debug)]
pub(super) struct Chain {
    /// The sources that `object_store` implements.
    provider: AwsCredentialProvider,
    /// Whether the credentials file comes before the provider.
    prefers_file: bool,
    /// Once chosen, it stays, so that no other identity signs while a program rewrites the file.
    file: OnceLock<CredentialsFile>,
    profile: Option<String>,
    pub(super) transport: HttpTransport,
}

impl Chain {
    pub(super) fn new(options: &SignerOptions, host_env: &HostEnv) -> Result<Self, String> {
        let mut builder = AmazonS3Builder::new();
        if options.credentials.is_empty() {
            // Not `from_env`, which takes an empty variable for a key or a token.
            for name in VARIABLES {
                if let (Ok(key), Some(value)) = (name.to_lowercase().parse(), variable(name)) {
                    builder = builder.with_config(key, value);
                }
            }
            if let Some(url) = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
                builder = builder.with_metadata_endpoint(url.trim_end_matches('/'));
            }
        }
        let mut key_file: Option<AwsCredentialProvider> = None;
        for (name, secret) in &options.credentials {
            if *name == AWS_KEY_FILE {
                key_file = Some(Arc::new(CredentialsFile::from_properties(secret.expose().into())));
            } else if let Ok(key) = name.parse() {
                builder = builder.with_config(key, secret.expose());
            }
        }
        let has_key = !options.credentials.is_empty()
            || variable(KEY_ID).is_some()
            || variable(WEB_TOKEN).is_some();
        let transport =
            HttpTransport::new(host_env.clone(), tls_client(), uses_machine_role(options));
        let lookup = |name: &str| variable(name).filter(|_| options.credentials.is_empty());
        let own = key_file.or_else(|| aws_override(&builder, lookup, &transport, &host_env.clock));
        if let Some(provider) = own {
            builder = builder.with_credentials(provider);
        }
        let retry_timeout = Duration::from_secs(2);
        // The library offers its credential providers only as a part of an S3 client, which is never used.
        let client = builder
            .with_bucket_name("unused")
            .with_config(AmazonS3ConfigKey::StsEndpoint, sts_endpoint(&options.region))
            .with_retry(RetryConfig { max_retries: 2, retry_timeout, ..RetryConfig::default() })
            .with_http_connector(transport.clone())
            .build();
        Ok(Self {
            provider: Arc::clone(client.map_err(|error| root_cause(&error))?.credentials()),
            prefers_file: options.profile.is_some() || !has_key,
            file: OnceLock::new(),
            profile: options.profile.clone().or_else(|| variable(PROFILE_VARIABLE)),
            transport,
        })
    }

    pub(super) async fn credential(&self) -> Result<Arc<AwsCredential>, String> {
        let lookup = |name: &str| {
            if name == PROFILE_VARIABLE { self.profile.clone() } else { variable(name) }
        };
        // Each time, so that a file that is written later needs no restart.
        let file = self.file.get().or_else(|| {
            let found = self.prefers_file.then(|| CredentialsFile::before_role(lookup))??;
            Some(self.file.get_or_init(|| found))
        });
        let found = match file {
            Some(file) => file.get_credential().await,
            None => self.provider.get_credential().await,
        };
        found.map_err(|error| root_cause(&error))
    }
}

fn uses_machine_role(options: &SignerOptions) -> bool {
    let is_in_container = variable(TASK_URI).is_some() || variable(POD_URI).is_some();
    let is_disabled =
        variable("AWS_EC2_METADATA_DISABLED").is_some_and(|is| is.eq_ignore_ascii_case("true"));
    let allows = |store: &str| Address::parse(store).is_ok_and(|store| store.uses_machine_role);
    options.store.as_deref().is_none_or(allows) && (is_in_container || !is_disabled)
}

pub(super) fn sts_endpoint(region: &str) -> String {
    let china = if region.starts_with("cn-") { ".cn" } else { "" };
    variable("AWS_ENDPOINT_URL_STS")
        .unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com{china}"))
}

/// `None` without CA certificates. Only STS needs them, and the transport then reports their lack.
fn tls_client() -> Option<TlsClient> {
    let file = variable("AWS_CA_BUNDLE").or_else(|| variable("SSL_CERT_FILE"));
    let store = |path| KeyStoreConfig::File { path, format: KeyStoreFormat::Pem, password: None };
    let config = TlsConfig {
        key_store: None,
        key_password: None,
        trust_store: file.map(Into::into).map(store),
        client_auth: ClientAuth::None,
        protocols: vec!["TLSv1.2".to_owned(), "TLSv1.3".to_owned()],
        cipher_suites: Vec::new(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    };
    TlsClient::new(&config, HostCheck::Strict).ok()
}

/// The outer errors speak of S3, and may quote a URL with a token.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |&inner| inner.source()).last().unwrap_or(error).to_string()
}
