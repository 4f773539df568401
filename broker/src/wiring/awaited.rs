//! An object store that was away when the broker started.
//!
//! Owns: opening it as soon as it is there. Never: keeps a broker from starting, which serves its own disks
//! without it.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_config::remote::StoreConfig;
use ottla_gate::Machine;
use ottla_objects::{Access, Flow, Found, KeyRing, ObjectStore, Parts, StoreError, Trouble};

/// Opens the store of the settings, now or when it is there: a folder may be on a disk that is mounted later.
///
/// # Errors
/// A setting cannot be.
pub(super) fn open(
    place: &StoreConfig,
    machine: &Machine,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    match open_now(place, machine) {
        Err(error) if is_away(&error) => {
            tracing::warn!(
                %error,
                "the object store is away: records that are there alone cannot be read, and nothing is copied, \
                 until it is back"
            );
            let keys = place.encryption.as_ref().map(KeyRing::read).transpose()?;
            Ok(Arc::new(Awaited {
                keys: Arc::new(keys.unwrap_or_default()),
                place: place.clone(),
                machine: machine.clone(),
                opened: OnceLock::new(),
            }))
        }
        opened => opened,
    }
}

/// Whether it may come by itself. What is wrong with a setting or a key does not.
fn is_away(error: &StoreError) -> bool {
    matches!(error.trouble, Trouble::Away | Trouble::Bucket | Trouble::Right)
}

fn open_now(place: &StoreConfig, machine: &Machine) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let (prefix, credentials) = (place.prefix.as_str(), place.credentials.as_slice());
    let encryption = place.encryption.as_ref();
    let access = Access { prefix, credentials, encryption, ..Access::to(&place.address) };
    ottla_objects::open(access, machine)
}

#[derive(Debug)]
struct Awaited {
    keys: Arc<KeyRing>,
    place: StoreConfig,
    machine: Machine,
    opened: OnceLock<Arc<dyn ObjectStore>>,
}

impl Awaited {
    async fn store(&self) -> Result<&dyn ObjectStore, StoreError> {
        if let Some(store) = self.opened.get() {
            return Ok(&**store);
        }
        let (place, machine) = (self.place.clone(), self.machine.clone());
        let opened = self.machine.host.on_disk(move || open_now(&place, &machine)).await;
        let store = opened.map_err(|error| {
            StoreError::new(Trouble::Away, error.to_string(), "it is tried again")
        })??;
        Ok(&**self.opened.get_or_init(|| {
            tracing::info!("the object store is there");
            store
        }))
    }
}

#[async_trait]
impl ObjectStore for Awaited {
    fn keys(&self) -> &Arc<KeyRing> {
        &self.keys
    }

    async fn put(&self, name: &str, parts: &mut dyn Parts) -> Result<(), StoreError> {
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

    async fn flow<'a>(&'a self, name: &'a str, range: Range<u64>) -> Result<Flow<'a>, StoreError> {
        self.store().await?.flow(name, range).await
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

    async fn clear(&self, name: &str) -> Result<(), StoreError> {
        self.store().await?.clear(name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Found>, StoreError> {
        self.store().await?.list(prefix, after).await
    }
}
