//! Opens the object store and the read cache directory, if tiered storage is configured.
//!
//! It sends no request to the store, so an unavailable store does not prevent startup.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_authentication::HostEnv;
use ottla_config::BrokerConfig;
use ottla_object_store::{LeasedStore, ObjectStore, StoreError};
use ottla_replication::replicas::Replicas;
use ottla_storage::fs::FileSystem;
use ottla_tiering::{RemoteReader, RemoteReaderParts};

use super::{StartError, lazy_store};
use crate::platform::live_config::LiveConfig;

/// The cache directory's name. It is in the first log directory unless configured otherwise. Kafka ignores
/// this name there too.
const CACHE_DIR: &str = "remote-log-index-cache";

/// The configured object store.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The same store for uploads, deletes and the backup, which need the lease.
    pub(super) leased: Arc<LeasedStore>,
    pub(super) address: String,
}

/// An object store and the location of its read cache.
#[derive(Debug)]
pub(super) struct StoreSetup {
    bucket: Bucket,
    /// `None` on a controller-only node, which has no partitions.
    cache: Option<(Arc<dyn FileSystem>, PathBuf)>,
}

/// The store and reader that uploads and remote reads use.
#[derive(Debug)]
pub(super) struct OpenedStore {
    pub(super) bucket: Bucket,
    pub(super) reader: Option<RemoteReader>,
}

impl StoreSetup {
    /// Opens the configured store, or uses `given` instead. `None` if no store is configured.
    ///
    /// # Errors
    /// A setting is invalid.
    pub(super) fn from_config(
        config: &BrokerConfig,
        host_env: &HostEnv,
        (files, dirs): (&Arc<dyn FileSystem>, &[PathBuf]),
        given: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Option<Self>, StoreError> {
        let Some(store_config) = &config.remote.store else { return Ok(None) };
        let directory = match (&config.remote.cache.dir, dirs.first()) {
            // Several brokers on one machine may be configured with the same directory.
            (Some(dir), _) => dir.join(format!("{CACHE_DIR}-{}", config.node.node_id)),
            (None, Some(dir)) => dir.join(CACHE_DIR),
            (None, None) => PathBuf::from(CACHE_DIR),
        };
        let cache = config.node.quorum.is_broker.then(|| (Arc::clone(files), directory));
        let store = given.map_or_else(|| lazy_store::open(store_config, host_env), Ok)?;
        let (address, clock) = (store_config.address.clone(), Arc::clone(&host_env.clock));
        let leased =
            Arc::new(LeasedStore::new(Arc::clone(&store), clock, address.starts_with("file:")));
        Ok(Some(Self { bucket: Bucket { store, leased, address }, cache }))
    }

    pub(super) fn leased(&self) -> Arc<dyn ObjectStore> {
        Arc::clone(&self.bucket.leased) as _
    }

    /// Creates the remote reader.
    ///
    /// # Errors
    /// The cache directory cannot be created. The logs are then closed too.
    pub(super) fn open(
        self,
        config: &Arc<LiveConfig>,
        host_env: &HostEnv,
        replicas: &Replicas,
    ) -> Result<OpenedStore, StartError> {
        let Self { bucket, cache } = self;
        let Some((files, directory)) = cache else {
            return Ok(OpenedStore { bucket, reader: None });
        };
        let parts = RemoteReaderParts {
            store: Arc::clone(&bucket.leased) as _,
            clock: Arc::clone(&host_env.clock),
            host: host_env.host.clone(),
            config: Arc::clone(config),
            files,
            memory: replicas.memory().clone(),
            cache_dir: directory.clone(),
        };
        match RemoteReader::new(parts) {
            Ok(reader) => Ok(OpenedStore { bucket, reader: Some(reader) }),
            Err(error) => {
                replicas.close(host_env.clock.now());
                Err(StartError::RemoteCache { folder: directory, error })
            }
        }
    }
}
