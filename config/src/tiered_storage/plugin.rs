//! Translates the settings of Aiven's tiered storage plugin (`rsm.config.*`) into Ottla's object store
//! configuration.
//!
//! Maps the plugin keys that have an Ottla equivalent, and rejects settings that must not be ignored
//! silently. The plugin's data formats are not handled here.
//!
//! Invariant: a configuration migrated from Kafka reaches the same objects, or fails with an explanation.

use std::path::PathBuf;

use super::{EncryptionConfig, KeyPairConfig, StoreConfig};
use crate::error::ConfigError;
use crate::secret::Secret;
use crate::typed::TypedValues;
use crate::units::ByteSize;

/// The prefix of the keys that Kafka passes to the plugin.
const PREFIX: &str = "rsm.config.";
const CLASS: &str = "remote.log.storage.manager.class.name";
const AIVEN_CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";
const BACKEND: &str = "storage.backend.class";

/// The plugin keys that Ottla reads, without [`PREFIX`].
const SUPPORTED_KEYS: &[&str] = &[
    BACKEND,
    "encryption.enabled",
    "encryption.key.pair.id",
    "encryption.key.pairs",
    "fetch.chunk.cache.path",
    "fetch.chunk.cache.size",
    "key.prefix",
    "storage.aws.access.key.id",
    "storage.aws.credentials.file",
    "storage.aws.secret.access.key",
    "storage.aws.session.token",
    "storage.azure.account.key",
    "storage.azure.account.name",
    "storage.azure.connection.string",
    "storage.azure.container.name",
    "storage.azure.endpoint.url",
    "storage.azure.sas.token",
    "storage.gcs.bucket.name",
    "storage.gcs.credentials.json",
    "storage.gcs.credentials.path",
    "storage.gcs.endpoint.url",
    "storage.root",
    "storage.s3.bucket.name",
    "storage.s3.endpoint.url",
    "storage.s3.region",
    "upload.rate.limit.bytes.per.second",
];

/// The plugin's credential keys, and their names in the cloud providers' tools.
const CREDENTIALS: &[(&str, &str)] = &[
    ("storage.aws.access.key.id", "aws_access_key_id"),
    ("storage.aws.credentials.file", crate::tiered_storage::AWS_KEY_FILE),
    ("storage.aws.secret.access.key", "aws_secret_access_key"),
    ("storage.aws.session.token", "aws_session_token"),
    ("storage.azure.account.key", "azure_storage_account_key"),
    ("storage.azure.sas.token", "azure_storage_sas_key"),
    ("storage.gcs.credentials.json", "google_service_account_key"),
    ("storage.gcs.credentials.path", "google_service_account_path"),
];

/// The prefix and suffixes around a key pair's name in a config key.
const KEY_PAIR: &str = "encryption.key.pairs.";
const PUBLIC_KEY: &str = ".public.key.file";
const PRIVATE_KEY: &str = ".private.key.file";

/// Whether a plugin key has an effect in Ottla.
pub(crate) fn is_supported(name: &str) -> bool {
    let is_key_file = |rest: &str| {
        let rest = rest.strip_prefix(KEY_PAIR).unwrap_or_default();
        rest.ends_with(PUBLIC_KEY) || rest.ends_with(PRIVATE_KEY)
    };
    name.strip_prefix(PREFIX)
        .is_some_and(|rest| SUPPORTED_KEYS.contains(&rest) || is_key_file(rest))
}

/// The plugin's disk cache settings.
#[derive(Debug, Default)]
pub(super) struct PluginCacheConfig {
    pub(super) dir: Option<PathBuf>,
    pub(super) bytes_max: Option<ByteSize>,
}

fn text<'a>(typed: TypedValues<'a>, key: &str) -> Option<&'a str> {
    typed.raw(&format!("{PREFIX}{key}")).map(str::trim).filter(|text| !text.is_empty())
}

fn number(typed: TypedValues<'_>, key: &str) -> Result<Option<i64>, ConfigError> {
    let Some(text) = text(typed, key) else { return Ok(None) };
    let invalid =
        |_| ConfigError::invalid(format!("{PREFIX}{key}"), text, "Not a number of type LONG");
    text.parse().map(Some).map_err(invalid)
}

pub(super) fn cache(typed: TypedValues<'_>) -> Result<PluginCacheConfig, ConfigError> {
    // The plugin treats -1 as unlimited. A disk is finite, so that value counts as unset.
    let bytes = number(typed, "fetch.chunk.cache.size")?.filter(|bytes| *bytes > 0);
    Ok(PluginCacheConfig {
        dir: text(typed, "fetch.chunk.cache.path").map(PathBuf::from),
        bytes_max: bytes.map(|bytes| ByteSize(bytes.unsigned_abs())),
    })
}

pub(super) fn upload_rate(typed: TypedValues<'_>) -> Result<Option<u64>, ConfigError> {
    let rate = number(typed, "upload.rate.limit.bytes.per.second")?;
    Ok(rate.filter(|rate| *rate > 0).map(i64::unsigned_abs))
}

pub(super) fn prefix(typed: TypedValues<'_>) -> String {
    text(typed, "key.prefix").unwrap_or_default().to_owned()
}

pub(super) fn credentials(
    typed: TypedValues<'_>,
) -> Result<Vec<(&'static str, Secret)>, ConfigError> {
    let set = CREDENTIALS.iter().filter_map(|(key, name)| Some((*name, text(typed, key)?)));
    let mut all: Vec<_> = set.map(|(name, text)| (name, Secret::new(text))).collect();
    if let Some(azure) = AzureConnection::from_typed(typed)? {
        let keys =
            [("azure_storage_account_key", azure.key), ("azure_storage_sas_key", azure.token)];
        all.extend(keys.into_iter().filter_map(|(name, text)| Some((name, Secret::new(text?)))));
    }
    Ok(all)
}

/// The key pairs that wrap the segments' data keys. They are loaded even without `encryption.enabled`, so
/// that previously encrypted segments remain readable.
pub(super) fn encryption(typed: TypedValues<'_>) -> Result<Option<EncryptionConfig>, ConfigError> {
    const PAIRS: &str = "encryption.key.pairs";
    const ACTIVE: &str = "encryption.key.pair.id";
    let is_enabled =
        text(typed, "encryption.enabled").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    let required = |key: &str| {
        let by = if is_enabled { "encryption.enabled=true" } else { PAIRS };
        text(typed, key)
            .ok_or_else(|| ConfigError::Rejected(format!("{PREFIX}{by} needs {PREFIX}{key}")))
    };
    if !is_enabled && text(typed, PAIRS).is_none() {
        return Ok(None);
    }
    let names = required(PAIRS)?.split(',').map(str::trim).filter(|name| !name.is_empty());
    let pair = |name: &str| {
        Ok(KeyPairConfig {
            name: name.to_owned(),
            public_key: text(typed, &format!("{KEY_PAIR}{name}{PUBLIC_KEY}")).map(PathBuf::from),
            private_key: required(&format!("{KEY_PAIR}{name}{PRIVATE_KEY}"))?.into(),
        })
    };
    let pairs = names.map(pair).collect::<Result<Vec<_>, ConfigError>>()?;
    let active = if is_enabled { Some(required(ACTIVE)?.to_owned()) } else { None };
    if let Some(active) =
        active.as_ref().filter(|name| pairs.iter().all(|pair| pair.name != **name))
    {
        return reject(format!("{PREFIX}{ACTIVE}={active} is not listed in {PREFIX}{PAIRS}"));
    }
    Ok(Some(EncryptionConfig { active, pairs }))
}

/// A parsed Azure connection string: `AccountName=…;AccountKey=…;EndpointSuffix=…`.
#[derive(Default)]
struct AzureConnection {
    account: Option<String>,
    endpoint: Option<String>,
    key: Option<String>,
    token: Option<String>,
}

impl AzureConnection {
    fn from_typed(typed: TypedValues<'_>) -> Result<Option<Self>, ConfigError> {
        const KEY: &str = "storage.azure.connection.string";
        let Some(text) = text(typed, KEY) else { return Ok(None) };
        let mut found = Self::default();
        let (mut scheme, mut suffix) = ("https", None);
        for part in text.split(';').map(str::trim).filter(|part| !part.is_empty()) {
            let Some((name, value)) = part.split_once('=') else {
                let reason = "expected NAME=VALUE pairs separated by semicolons";
                return Err(ConfigError::invalid(format!("{PREFIX}{KEY}"), "[hidden]", reason));
            };
            let owned = || Some(value.to_owned());
            match name.to_ascii_lowercase().as_str() {
                "accountname" => found.account = owned(),
                "accountkey" => found.key = owned(),
                "sharedaccesssignature" => found.token = owned(),
                "blobendpoint" => found.endpoint = owned(),
                "defaultendpointsprotocol" => scheme = value,
                "endpointsuffix" => suffix = Some(value),
                // Such as the endpoints of other Azure services.
                _ => {}
            }
        }
        // The default endpoint is derived from the account name, so it need not be set.
        let custom_suffix =
            suffix.filter(|suffix| scheme != "https" || *suffix != "core.windows.net");
        if let (None, Some(account), Some(suffix)) =
            (&found.endpoint, &found.account, custom_suffix)
        {
            found.endpoint = Some(format!("{scheme}://{account}.blob.{suffix}"));
        }
        Ok(Some(found))
    }
}

/// The object store that the plugin's keys configure; `None` if they are not set.
///
/// # Errors
/// The settings are incomplete or unsupported.
pub(super) fn store(typed: TypedValues<'_>) -> Result<Option<StoreConfig>, ConfigError> {
    let Some(backend) = text(typed, BACKEND) else {
        return match typed.optional_text(CLASS)? {
            Some(class) if class != AIVEN_CLASS => reject(format!(
                "{CLASS}: Ottla runs no Java classes and cannot read the settings of {class}: \
                 set {} instead",
                super::STORE
            )),
            _ => Ok(None),
        };
    };
    let required = |key: &str| {
        text(typed, key).ok_or_else(|| {
            ConfigError::Rejected(format!("{PREFIX}{BACKEND}={backend} needs {PREFIX}{key}"))
        })
    };
    let mut options = Vec::new();
    let mut option = |name: &str, key: &str| {
        options.extend(text(typed, key).map(|text| format!("{name}={text}")));
    };
    let location = match backend.rsplit('.').next().unwrap_or_default() {
        "S3Storage" => {
            option("region", "storage.s3.region");
            option("endpoint", "storage.s3.endpoint.url");
            format!("s3://{}", required("storage.s3.bucket.name")?)
        }
        "GcsStorage" => {
            option("endpoint", "storage.gcs.endpoint.url");
            format!("gs://{}", required("storage.gcs.bucket.name")?)
        }
        "AzureBlobStorage" => {
            option("account", "storage.azure.account.name");
            option("endpoint", "storage.azure.endpoint.url");
            if let Some(azure) = AzureConnection::from_typed(typed)? {
                let parts = [("account", azure.account), ("endpoint", azure.endpoint)];
                let set = parts.into_iter().filter_map(|(name, text)| Some((name, text?)));
                options.extend(set.map(|(name, text)| format!("{name}={text}")));
            }
            format!("az://{}", required("storage.azure.container.name")?)
        }
        "FileSystemStorage" => format!("file://{}", require_absolute(required("storage.root")?)?),
        _ => {
            return reject(format!(
                "{PREFIX}{BACKEND}: Ottla knows S3Storage, GcsStorage, AzureBlobStorage and \
                 FileSystemStorage, not {backend}"
            ));
        }
    };
    let query = if options.is_empty() { String::new() } else { format!("?{}", options.join("&")) };
    Ok(Some(StoreConfig {
        address: format!("{location}{query}"),
        prefix: prefix(typed),
        credentials: credentials(typed)?,
        encryption: encryption(typed)?,
    }))
}

/// Requires an absolute path, so that every broker finds the directory regardless of its working directory.
fn require_absolute(root: &str) -> Result<&str, ConfigError> {
    if root.starts_with('/') {
        return Ok(root);
    }
    reject(format!(
        "{PREFIX}storage.root={root} is relative to Kafka's working directory; use an absolute \
         path"
    ))
}

fn reject<T>(message: String) -> Result<T, ConfigError> {
    Err(ConfigError::Rejected(message))
}
