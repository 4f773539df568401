//! Tiered storage (KIP-405) as the broker is told of it.
//!
//! Owns: the typed form of `remote.log.*` and `ottla.remote.*`. Never: opens a store, or says what one topic
//! does (see [`crate::topic::TierConfig`]). Invariant: where the system is off there is no store, and nothing
//! else of this has a meaning.

pub(crate) mod plugin;

use std::path::PathBuf;
use std::time::Duration;

use self::plugin::CacheOfPlugin;
use crate::error::ConfigError;
use crate::secret::{Secret, has_user_info};
use crate::typed::Typed;
use crate::units::ByteSize;

/// Whether there is a second tier.
pub(crate) const SYSTEM: &str = "remote.log.storage.system.enable";
const STORE: &str = "ottla.remote.store";
const CACHE_DIR: &str = "ottla.remote.cache.dir";
const CACHE_BYTES: &str = "ottla.remote.cache.bytes";

/// A file with a key for S3 that changes now and then, among [`StoreConfig::credentials`]: one of Java's
/// properties, as Aiven's plugin has it.
pub const AWS_KEY_FILE: &str = "aws_key_file";

/// What the addresses of stores begin with.
const SCHEMES: [&str; 4] = ["s3://", "gs://", "az://", "file:///"];

/// The second tier of this broker.
#[derive(Debug, Clone, PartialEq)]
pub struct RemoteConfig {
    /// `None` where `remote.log.storage.system.enable` is false.
    pub store: Option<StoreConfig>,
    pub cache: CacheConfig,
    /// Partitions that are copied at once.
    pub copies_max: u32,
    /// Partitions whose objects are deleted at once.
    pub deletions_max: u32,
    /// How often a partition is looked at that has nothing to do.
    pub task_interval: Duration,
    pub retry: RetryConfig,
    pub copy_rate: RateConfig,
    pub fetch_rate: RateConfig,
    /// Reads of the store that run at once, and those that may wait for it.
    pub reads_max: u32,
    pub reads_waiting_max: u32,
    /// How long a fetch waits for the store.
    pub fetch_wait_max: Duration,
    /// How long ListOffsets does that names no time of its own.
    pub list_offsets_wait_max: Duration,
    /// A new replica gets only what the second tier lacks.
    pub replicas_begin_copied: bool,
}

/// Where the objects are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// Such as `s3://BUCKET/PREFIX?region=eu-central-1`; never holds a secret.
    pub address: String,
    /// What the names of all objects begin with, besides: the plugin's `key.prefix`, which needs no slash.
    pub prefix: String,
    /// What the settings say of who we are, by the names of the clouds' own variables in small letters
    /// (`aws_access_key_id`). Empty where the environment says it.
    pub credentials: Vec<(&'static str, Secret)>,
    /// `None` where nothing in the store is encrypted by whoever writes it.
    pub encryption: Option<EncryptionConfig>,
}

/// Pairs of RSA keys, one of which wraps the key of every segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptionConfig {
    /// The pair that new segments need; `None` where they are not encrypted any more.
    pub active: Option<String>,
    pub pairs: Vec<KeyPairConfig>,
}

/// Where a pair is, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPairConfig {
    pub name: String,
    /// The private one knows it, too.
    pub public_key: Option<PathBuf>,
    pub private_key: PathBuf,
}

/// What was read of the store, kept on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheConfig {
    /// `None`: a folder in the first log directory.
    pub dir: Option<PathBuf>,
    pub bytes_max: ByteSize,
}

/// When something is tried again.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RetryConfig {
    pub backoff: Duration,
    pub backoff_max: Duration,
    /// The share by which a pause may be longer or shorter.
    pub jitter: f64,
}

/// Bytes in a second, measured over some windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateConfig {
    /// `None` is no limit.
    pub bytes_per_second_max: Option<u64>,
    pub windows: u32,
    pub window: Duration,
}

impl RemoteConfig {
    pub(crate) fn from_typed(typed: Typed<'_>) -> Result<Self, ConfigError> {
        let is_enabled = typed.boolean(SYSTEM)?;
        // Without a second tier what a plugin was told means nothing, and keeps no broker from starting.
        let cache = if is_enabled { plugin::cache(typed)? } else { CacheOfPlugin::default() };
        let dir = typed.optional_text(CACHE_DIR)?.filter(|dir| !dir.is_empty());
        let own_size = typed.is_set(CACHE_BYTES).then(|| typed.bytes(CACHE_BYTES)).transpose()?;
        let bytes_max = match own_size.or(cache.bytes_max) {
            Some(size) => size,
            None => typed.bytes(CACHE_BYTES)?,
        };
        let store = is_enabled.then(|| StoreConfig::from_typed(typed)).transpose()?;
        let mut copy_rate = RateConfig::of(typed, "copy")?;
        if is_enabled && let Some(limit) = plugin::upload_rate(typed)? {
            let of_kafka = copy_rate.bytes_per_second_max.unwrap_or(u64::MAX);
            copy_rate.bytes_per_second_max = Some(of_kafka.min(limit));
        }
        Ok(Self {
            store,
            cache: CacheConfig { dir: dir.map(PathBuf::from).or(cache.dir), bytes_max },
            copies_max: typed.count("remote.log.manager.copier.thread.pool.size")?,
            deletions_max: typed.count("remote.log.manager.expiration.thread.pool.size")?,
            task_interval: typed.millis("remote.log.manager.task.interval.ms")?,
            retry: RetryConfig {
                backoff: typed.millis("remote.log.manager.task.retry.backoff.ms")?,
                backoff_max: typed.millis("remote.log.manager.task.retry.backoff.max.ms")?,
                jitter: typed.double("remote.log.manager.task.retry.jitter")?,
            },
            copy_rate,
            fetch_rate: RateConfig::of(typed, "fetch")?,
            reads_max: typed.count("remote.log.reader.threads")?,
            reads_waiting_max: typed.count("remote.log.reader.max.pending.tasks")?,
            fetch_wait_max: typed.millis("remote.fetch.max.wait.ms")?,
            list_offsets_wait_max: typed.millis("remote.list.offsets.request.timeout.ms")?,
            replicas_begin_copied: typed.boolean("follower.fetch.last.tiered.offset.enable")?,
        })
    }

    /// Whether there is a second tier.
    #[must_use]
    pub const fn is_enabled(&self) -> bool {
        self.store.is_some()
    }
}

impl StoreConfig {
    fn from_typed(typed: Typed<'_>) -> Result<Self, ConfigError> {
        let store = Self::of_either_source(typed)?;
        if has_user_info(&store.address) {
            let reason = "an address holds no password, nor does an endpoint, because both are logged and \
                          shown to clients: set the variables of the environment that the store's own tools \
                          read, or the keys for credentials under rsm.config.storage.";
            return Err(ConfigError::invalid(STORE, "[hidden]", reason));
        }
        Ok(store)
    }

    /// From `ottla.remote.store`, or else from the plugin's keys.
    fn of_either_source(typed: Typed<'_>) -> Result<Self, ConfigError> {
        let address = typed.text(STORE)?;
        if address.is_empty() {
            return plugin::store(typed)?.ok_or_else(|| {
                ConfigError::Refused(format!(
                    "{SYSTEM}=true needs a store: set {STORE}, such as \
                     s3://BUCKET?region=eu-central-1, gs://BUCKET, az://CONTAINER?account=NAME or \
                     file:///DIR"
                ))
            });
        }
        let has_place =
            |scheme: &&str| address.len() > scheme.len() && address.starts_with(*scheme);
        if !SCHEMES.iter().any(has_place) {
            // The address may hold what was not meant to be shown.
            let begun = address.split_once("://").map_or("", |(scheme, _)| scheme);
            let reason = "an address is s3://BUCKET, gs://BUCKET, az://CONTAINER or file:///DIR, with \
                          /PREFIX and ?region=… where they are needed";
            return Err(ConfigError::invalid(STORE, format!("{begun}…"), reason));
        }
        let (prefix, credentials) = (plugin::prefix(typed), plugin::credentials(typed)?);
        Ok(Self { address, prefix, credentials, encryption: plugin::encryption(typed)? })
    }
}

impl RateConfig {
    /// `what` is copied or fetched.
    fn of(typed: Typed<'_>, what: &str) -> Result<Self, ConfigError> {
        let key = |rest: &str| format!("remote.log.manager.{what}.{rest}");
        let most = typed.long(&key("max.bytes.per.second"))?;
        let seconds = typed.count(&key("quota.window.size.seconds"))?;
        Ok(Self {
            bytes_per_second_max: (most != i64::MAX).then(|| most.max(1).unsigned_abs()),
            windows: typed.count(&key("quota.window.num"))?,
            window: Duration::from_secs(u64::from(seconds)),
        })
    }
}

#[cfg(test)]
mod tests;
