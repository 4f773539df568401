//! Broker-level tiered storage configuration (KIP-405): the typed form of `remote.log.*` and
//! `ottla.remote.*`.
//!
//! It does not open the object store. Per-topic settings are in [`crate::topic::TierConfig`].
//!
//! Invariant: if tiered storage is disabled, there is no store and the other settings have no effect.

pub(crate) mod plugin;

use std::path::PathBuf;
use std::time::Duration;

use self::plugin::PluginCacheConfig;
use crate::error::ConfigError;
use crate::secret::{Secret, has_user_info};
use crate::typed::TypedValues;
use crate::units::ByteSize;

/// The key that enables tiered storage on a broker.
pub const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
/// The key that switches the backup of compacted topics on or off.
pub const BACKUP_COMPACTED: &str = "ottla.backup.compacted";
const STORE: &str = "ottla.remote.store";
const CACHE_DIR: &str = "ottla.remote.cache.dir";
const CACHE_BYTES: &str = "ottla.remote.cache.bytes";

/// The entry in [`StoreConfig::credentials`] that names a file with rotating S3 credentials. The file is in
/// Java properties format, as for Aiven's plugin.
pub const AWS_KEY_FILE: &str = "aws_key_file";

/// The supported URL schemes of object stores.
const SCHEMES: [&str; 4] = ["s3://", "gs://", "az://", "file:///"];

/// This broker's tiered storage settings.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoteConfig {
    /// `None` if `remote.log.storage.system.enable` is false.
    pub store: Option<StoreConfig>,
    /// [`BACKUP_COMPACTED`]; `None` leaves it to the cluster's default.
    pub backs_up_compacted: Option<bool>,
    pub cache: CacheConfig,
    /// The maximum number of partitions that upload concurrently.
    pub uploads_max: u32,
    /// The maximum number of partitions that delete objects concurrently.
    pub deletions_max: u32,
    /// The interval between checks of an idle partition.
    pub task_interval: Duration,
    pub retry: RetryConfig,
    pub upload_rate: RateConfig,
    pub fetch_rate: RateConfig,
    /// The maximum number of concurrent object store reads.
    pub reads_max: u32,
    /// How long a fetch waits for the object store.
    pub fetch_wait_max: Duration,
    /// How long ListOffsets waits for the object store if the request sets no timeout.
    pub list_offsets_wait_max: Duration,
    /// Whether a new replica copies only the records that have not been uploaded yet.
    pub replicas_skip_uploaded: bool,
    /// Whether disks that may be restored take no writes before they are compared with the store.
    pub checks_restores: bool,
}

/// The object store's location, credentials and encryption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// Such as `s3://BUCKET/PREFIX?region=eu-central-1`; never holds a secret.
    pub address: String,
    /// An additional prefix for all object names: the plugin's `key.prefix`, which need not end in a slash.
    pub prefix: String,
    /// The configured credentials, named like the cloud providers' environment variables in lower case
    /// (`aws_access_key_id`). Empty if the credentials come from the environment.
    pub credentials: Vec<(&'static str, Secret)>,
    /// `None` if no object uses client-side encryption.
    pub encryption: Option<EncryptionConfig>,
}

/// The RSA key pairs. Each segment's data key is wrapped with one of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptionConfig {
    /// The key pair for new segments; `None` if new segments are no longer encrypted.
    pub active: Option<String>,
    pub pairs: Vec<KeyPairConfig>,
}

/// The PEM files of an RSA key pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPairConfig {
    pub name: String,
    /// Optional, because the private key contains the public key.
    pub public_key: Option<PathBuf>,
    pub private_key: PathBuf,
}

/// The disk cache for object store reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheConfig {
    /// `None` means a subdirectory of the first log directory.
    pub dir: Option<PathBuf>,
    pub bytes_max: ByteSize,
}

/// The retry backoff after object store failures.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RetryConfig {
    pub backoff: Duration,
    pub backoff_max: Duration,
    /// The fraction by which a backoff may be longer or shorter.
    pub jitter: f64,
}

/// A rate limit in bytes per second, measured over sample windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateConfig {
    /// `None` means no limit.
    pub bytes_per_second_max: Option<u64>,
    pub windows: u32,
    pub window: Duration,
}

impl RemoteConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let is_enabled = typed.boolean(SYSTEM_ENABLE)?;
        // With tiered storage disabled, plugin settings are ignored and must not prevent startup.
        let cache = if is_enabled { plugin::cache(typed)? } else { PluginCacheConfig::default() };
        let dir = typed.optional_text(CACHE_DIR)?.filter(|dir| !dir.is_empty());
        let configured_size =
            typed.is_set(CACHE_BYTES).then(|| typed.bytes(CACHE_BYTES)).transpose()?;
        let bytes_max = match configured_size.or(cache.bytes_max) {
            Some(size) => size,
            None => typed.bytes(CACHE_BYTES)?,
        };
        let store = is_enabled.then(|| StoreConfig::from_typed(typed)).transpose()?;
        let mut upload_rate = RateConfig::from_typed(typed, "copy")?;
        if is_enabled && let Some(limit) = plugin::upload_rate(typed)? {
            let kafka_limit = upload_rate.bytes_per_second_max.unwrap_or(u64::MAX);
            upload_rate.bytes_per_second_max = Some(kafka_limit.min(limit));
        }
        Ok(Self {
            store,
            backs_up_compacted: typed
                .is_set(BACKUP_COMPACTED)
                .then(|| typed.boolean(BACKUP_COMPACTED))
                .transpose()?,
            cache: CacheConfig { dir: dir.map(PathBuf::from).or(cache.dir), bytes_max },
            uploads_max: typed.count("remote.log.manager.copier.thread.pool.size")?,
            deletions_max: typed.count("remote.log.manager.expiration.thread.pool.size")?,
            task_interval: typed.millis("remote.log.manager.task.interval.ms")?,
            retry: RetryConfig {
                backoff: typed.millis("remote.log.manager.task.retry.backoff.ms")?,
                backoff_max: typed.millis("remote.log.manager.task.retry.backoff.max.ms")?,
                jitter: typed.double("remote.log.manager.task.retry.jitter")?,
            },
            upload_rate,
            fetch_rate: RateConfig::from_typed(typed, "fetch")?,
            reads_max: typed.count("remote.log.reader.threads")?,
            fetch_wait_max: typed.millis("remote.fetch.max.wait.ms")?,
            list_offsets_wait_max: typed.millis("remote.list.offsets.request.timeout.ms")?,
            checks_restores: typed.boolean("ottla.remote.restore.check")?,
            replicas_skip_uploaded: typed.boolean("follower.fetch.last.tiered.offset.enable")?,
        })
    }

    /// Whether tiered storage is enabled.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.store.is_some()
    }
}

impl StoreConfig {
    fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let store = Self::from_address_or_plugin(typed)?;
        if has_user_info(&store.address) {
            let reason = "the address and endpoint must not contain a password, because both are logged \
                 and shown to clients: set the cloud provider's environment variables, or the \
                 credential keys under rsm.config.storage.";
            return Err(ConfigError::invalid(STORE, "[hidden]", reason));
        }
        Ok(store)
    }

    /// A store that one key describes, with credentials from the environment. `None` if the key is empty.
    pub(crate) fn from_key(typed: TypedValues<'_>, key: &str) -> Result<Option<Self>, ConfigError> {
        let address = typed.text(key)?;
        if address.is_empty() {
            return Ok(None);
        }
        check_scheme(key, &address)?;
        if has_user_info(&address) {
            let reason = "the address and endpoint must not contain a password: set the cloud \
                          provider's environment variables";
            return Err(ConfigError::invalid(key, "[hidden]", reason));
        }
        Ok(Some(Self { address, prefix: String::new(), credentials: Vec::new(), encryption: None }))
    }

    /// From `ottla.remote.store`, or else from the plugin's keys.
    fn from_address_or_plugin(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let address = typed.text(STORE)?;
        if address.is_empty() {
            return plugin::store(typed)?.ok_or_else(|| {
                ConfigError::Rejected(format!(
                    "{SYSTEM_ENABLE}=true needs a store: set {STORE}, such as \
                     s3://BUCKET?region=eu-central-1, gs://BUCKET, az://CONTAINER?account=NAME or \
                     file:///DIR"
                ))
            });
        }
        check_scheme(STORE, &address)?;
        let (prefix, credentials) = (plugin::prefix(typed), plugin::credentials(typed)?);
        Ok(Self { address, prefix, credentials, encryption: plugin::encryption(typed)? })
    }
}

fn check_scheme(key: &str, address: &str) -> Result<(), ConfigError> {
    let has_location = |scheme: &&str| address.len() > scheme.len() && address.starts_with(*scheme);
    if !SCHEMES.iter().any(has_location) {
        // Show only the scheme, because the address may contain a secret.
        let given_scheme = address.split_once("://").map_or("", |(scheme, _)| scheme);
        let reason = "an address is s3://BUCKET, gs://BUCKET, az://CONTAINER or file:///DIR, with \
                      /PREFIX and ?region=… where they are needed";
        return Err(ConfigError::invalid(key, format!("{given_scheme}…"), reason));
    }
    Ok(())
}

impl RateConfig {
    /// Reads the rate limit keys of one direction, "copy" or "fetch".
    fn from_typed(typed: TypedValues<'_>, direction: &str) -> Result<Self, ConfigError> {
        let key = |rest: &str| format!("remote.log.manager.{direction}.{rest}");
        let limit = typed.long(&key("max.bytes.per.second"))?;
        let seconds = typed.count(&key("quota.window.size.seconds"))?;
        Ok(Self {
            bytes_per_second_max: (limit != i64::MAX).then(|| limit.max(1).unsigned_abs()),
            windows: typed.count(&key("quota.window.num"))?,
            window: Duration::from_secs(u64::from(seconds)),
        })
    }
}

#[cfg(test)]
mod tests;
