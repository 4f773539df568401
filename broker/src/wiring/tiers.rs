//! The second tier, made where the settings ask for one.
//!
//! Owns: opening the object store, and the folder for what is read of it. Never: asks the store anything:
//! one that is away keeps no broker from starting.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_config::BrokerConfig;
use ottla_gate::Machine;
use ottla_objects::{LeasedStore, ObjectStore, StoreError};
use ottla_replication::replicas::Replicas;
use ottla_storage::fs::FileSystem;
use ottla_tiering::{Reader, ReaderParts};

use super::{StartError, awaited};
use crate::platform::live_config::LiveConfig;

/// In the first log directory, unless the settings name another place. Kafka passes this name over, too.
const FOLDER: &str = "remote-log-index-cache";

/// The object store of the settings.
#[derive(Clone, Debug)]
pub(super) struct Bucket {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The same store for uploads, deletes and the backup, which need the lease.
    pub(super) leased: Arc<LeasedStore>,
    pub(super) address: String,
}

/// An object store, and where there is room for what is read of it.
#[derive(Debug)]
pub(super) struct Place {
    bucket: Bucket,
    /// `None` where no partition will ever be here.
    cache: Option<(Arc<dyn FileSystem>, PathBuf)>,
}

/// What copying and reading begin with.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) bucket: Bucket,
    pub(super) reader: Option<Reader>,
}

impl Place {
    /// The one that the settings name, or `given` in its place; `None` where there is no second tier.
    ///
    /// # Errors
    /// A setting cannot be.
    pub(super) fn of(
        config: &BrokerConfig,
        machine: &Machine,
        (files, dirs): (&Arc<dyn FileSystem>, &[PathBuf]),
        given: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Option<Self>, StoreError> {
        let Some(place) = &config.remote.store else { return Ok(None) };
        let folder = match (&config.remote.cache.dir, dirs.first()) {
            // Whoever names a place may name it to several brokers of a machine.
            (Some(dir), _) => dir.join(format!("{FOLDER}-{}", config.node.node_id)),
            (None, Some(dir)) => dir.join(FOLDER),
            (None, None) => PathBuf::from(FOLDER),
        };
        let cache = config.node.quorum.is_broker.then(|| (Arc::clone(files), folder));
        let store = given.map_or_else(|| awaited::open(place, machine), Ok)?;
        let (address, clock) = (place.address.clone(), Arc::clone(&machine.clock));
        let leased =
            Arc::new(LeasedStore::new(Arc::clone(&store), clock, address.starts_with("file:")));
        Ok(Some(Self { bucket: Bucket { store, leased, address }, cache }))
    }

    /// Makes what reads the store.
    ///
    /// # Errors
    /// There is no folder for it; then the logs are closed, too.
    pub(super) fn open(
        self,
        config: &Arc<LiveConfig>,
        machine: &Machine,
        replicas: &Replicas,
    ) -> Result<Opened, StartError> {
        let Self { bucket, cache } = self;
        let Some((files, folder)) = cache else { return Ok(Opened { bucket, reader: None }) };
        let parts = ReaderParts {
            store: Arc::clone(&bucket.leased) as _,
            clock: Arc::clone(&machine.clock),
            host: machine.host.clone(),
            config: Arc::clone(config),
            files,
            folder: folder.clone(),
        };
        match Reader::new(parts) {
            Ok(reader) => Ok(Opened { bucket, reader: Some(reader) }),
            Err(error) => {
                replicas.close(machine.clock.now());
                Err(StartError::TierCache { folder, error })
            }
        }
    }
}
