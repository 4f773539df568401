//! Opens an object store lazily if it is unavailable at startup.
//!
//! An unavailable store never prevents startup: the broker serves its local data without it.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_authentication::HostEnv;
use ottla_config::tiered_storage::StoreConfig;
use ottla_object_store::{
    KeyRing, ObjectInfo, ObjectStore, ObjectStream, StoreError, StoreErrorKind, StoreOptions,
    UploadSource,
};

/// Opens the configured store, now or once it is available. A directory store may be on a disk that is
/// mounted later.
///
/// # Errors
/// A setting is invalid.
pub(super) fn open(
    config: &StoreConfig,
    host_env: &HostEnv,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    match open_now(config, host_env) {
        Err(error) if is_transient(&error) => {
            tracing::warn!(
                %error,
                "the object store is unavailable: remote reads and uploads fail until it is back"
            );
            let keys = config.encryption.as_ref().map(KeyRing::read).transpose()?;
            Ok(Arc::new(LazyStore {
                keys: Arc::new(keys.unwrap_or_default()),
                config: config.clone(),
                host_env: host_env.clone(),
                opened: OnceLock::new(),
            }))
        }
        opened => opened,
    }
}

/// Whether the error may go away without a restart. An invalid setting or key does not.
fn is_transient(error: &StoreError) -> bool {
    matches!(
        error.kind,
        StoreErrorKind::Unavailable | StoreErrorKind::NoSuchBucket | StoreErrorKind::AccessDenied
    )
}

fn open_now(config: &StoreConfig, host_env: &HostEnv) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let (prefix, credentials) = (config.prefix.as_str(), config.credentials.as_slice());
    let encryption = config.encryption.as_ref();
    let access =
        StoreOptions { prefix, credentials, encryption, ..StoreOptions::new(&config.address) };
    ottla_object_store::open(access, host_env)
}

#[derive(Debug)]
struct LazyStore {
    keys: Arc<KeyRing>,
    config: StoreConfig,
    host_env: HostEnv,
    opened: OnceLock<Arc<dyn ObjectStore>>,
}

impl LazyStore {
    async fn store(&self) -> Result<&dyn ObjectStore, StoreError> {
        if let Some(store) = self.opened.get() {
            return Ok(&**store);
        }
        let (config, host_env) = (self.config.clone(), self.host_env.clone());
        let opened = self.host_env.host.run_blocking(move || open_now(&config, &host_env)).await;
        let store = opened.map_err(|error| {
            StoreError::new(StoreErrorKind::Unavailable, error.to_string(), "the broker will retry")
        })??;
        Ok(&**self.opened.get_or_init(|| {
            tracing::info!("the object store is available");
            store
        }))
    }
}

#[async_trait]
impl ObjectStore for LazyStore {
    fn keys(&self) -> &Arc<KeyRing> {
        &self.keys
    }

    async fn put(&self, name: &str, parts: &mut dyn UploadSource) -> Result<(), StoreError> {
        self.store().await?.put(name, parts).await
    }

    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.store().await?.put_small(name, bytes).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError> {
        self.store().await?.create(name, bytes).await
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.store().await?.get(name, range).await
    }

    async fn get_stream<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> Result<ObjectStream<'a>, StoreError> {
        self.store().await?.get_stream(name, range).await
    }

    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError> {
        self.store().await?.get_small(name).await
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, StoreError> {
        self.store().await?.size(name).await
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.store().await?.delete(name).await
    }

    async fn abort_and_delete(&self, name: &str) -> Result<(), StoreError> {
        self.store().await?.abort_and_delete(name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<ObjectInfo>, StoreError> {
        self.store().await?.list(prefix, after).await
    }
}
