//! Opens a local path or an object store URL as a file system, for `ottla log`.
//!
//! This module does not read logs. Object store errors keep their suggested fix.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_authentication::HostEnv;
use ottla_broker::clock::SystemClock;
use ottla_broker::host::Host;
use ottla_config::tiered_storage::{EncryptionConfig, KeyPairConfig};
use ottla_object_store::{ObjectStore, StoreError, StoreErrorKind, StoreOptions};
use ottla_offline::object_fs::{DataKey, Encryption, ObjectFileSystem, ObjectSource, StoreAddress};
use ottla_storage::fs::{FileSystem, OsFileSystem};
use tokio::runtime::{Builder, Runtime};

use crate::exit::Exit;
use crate::failure::Failure;

/// Short, because a user is waiting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_READS: usize = 16;
/// The environment variable with the private RSA keys of encrypted segments, as comma-separated `NAME=FILE`.
const KEYS_VARIABLE: &str = "OTTLA_STORE_KEYS";

/// Returns the file system that contains `path`, and the path within it.
pub(super) fn open(path: &Path) -> Result<(Arc<dyn FileSystem>, PathBuf), Failure> {
    let Some(location) = path.to_str().and_then(StoreAddress::parse) else {
        return Ok((Arc::new(OsFileSystem::new()), path.to_owned()));
    };
    let failed = |error: &io::Error| {
        let store = error.get_ref().and_then(|error| error.downcast_ref::<StoreError>());
        match store {
            Some(error) => store_failure(&location.store, error),
            None => Failure::item(&*location.store, "UNREADABLE", error.to_string()),
        }
    };
    let store = BlockingStore::open(&location.store).map_err(|error| failed(&error))?;
    let (files, path) =
        ObjectFileSystem::open(Arc::new(store), &location).map_err(|error| failed(&error))?;
    Ok((Arc::new(files), path))
}

/// Converts an object store error to a failure.
pub(crate) fn store_failure(address: &str, error: &StoreError) -> Failure {
    let failure = Failure::new("OBJECT_STORE", &*error.cause, Exit::ItemFailed);
    failure.with_target(address.split('?').next().unwrap_or_default()).fix(&*error.hint)
}

/// An object store for synchronous code. Its requests run on a dedicated thread.
#[derive(Debug)]
struct BlockingStore {
    store: Arc<dyn ObjectStore>,
    /// `None` only during drop.
    runtime: Option<Runtime>,
}

impl BlockingStore {
    fn open(address: &str) -> io::Result<Self> {
        let host_env = HostEnv { clock: SystemClock::shared(), host: Host::System };
        let keys = parse_keys(&std::env::var(KEYS_VARIABLE).unwrap_or_default())
            .map_err(io::Error::other)?;
        let access = StoreOptions {
            retry_timeout: REQUEST_TIMEOUT,
            encryption: Some(&keys),
            ..StoreOptions::new(address)
        };
        let store = ottla_object_store::open(access, &host_env).map_err(io::Error::other)?;
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        Ok(Self { store, runtime: Some(runtime) })
    }

    fn block_on<T: Send + 'static>(
        &self,
        request: impl Future<Output = Result<T, StoreError>> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, receiver) = mpsc::channel();
        let runtime = self.runtime.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        // The caller blocks on the receiver, so the send cannot fail.
        runtime.spawn(async move { sender.send(request.await) });
        receiver.recv().map_err(io::Error::other)?.map_err(io::Error::other)
    }
}

fn parse_keys(text: &str) -> Result<EncryptionConfig, StoreError> {
    let named = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    let pair = |text: &str| {
        let (name, file) = text.split_once('=').ok_or_else(|| {
            let cause = format!("{KEYS_VARIABLE} has a key without a name: {text}");
            StoreError::new(
                StoreErrorKind::InvalidConfig,
                cause,
                "write NAME=FILE, with commas between them",
            )
        })?;
        Ok(KeyPairConfig { name: name.to_owned(), public_key: None, private_key: file.into() })
    };
    Ok(EncryptionConfig { active: None, pairs: named.map(pair).collect::<Result<_, _>>()? })
}

impl Drop for BlockingStore {
    fn drop(&mut self) {
        // The store may be dropped in an async context, where blocking is not allowed.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl ObjectSource for BlockingStore {
    fn list(&self, prefix: &str) -> io::Result<Vec<(String, u64)>> {
        let (store, prefix) = (Arc::clone(&self.store), prefix.to_owned());
        self.block_on(async move {
            let all = ottla_broker::list_objects(&*store, &prefix).await?;
            Ok(all.into_iter().map(|found| (found.name, found.bytes)).collect())
        })
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let (store, name) = (Arc::clone(&self.store), name.to_owned());
        self.block_on(async move { store.get(&name, range).await })
    }

    fn read_all(&self, names: Vec<String>) -> io::Result<Vec<Bytes>> {
        let store = Arc::clone(&self.store);
        self.block_on(async move {
            let get = |name: String| {
                let store = Arc::clone(&store);
                async move { store.get_small(&name).await }
            };
            stream::iter(names).map(get).buffered(MAX_CONCURRENT_READS).try_collect().await
        })
    }

    fn key(&self, encryption: &Encryption) -> io::Result<DataKey> {
        let key = self.store.keys().unwrap_key(&encryption.data_key).map_err(|error| {
            let hint = format!("name the file of the private key: {KEYS_VARIABLE}=NAME=FILE");
            io::Error::other(StoreError { hint, ..error })
        })?;
        DataKey::new(&key, encryption.aad.clone()).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}
