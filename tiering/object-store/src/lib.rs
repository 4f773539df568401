//! One object store trait for S3, Google Cloud Storage, Azure and a plain directory.
//!
//! This crate transfers bytes and classifies the stores' errors. It does not interpret objects.
//! Invariant: an object is invisible until it is complete, and a large object is never held in memory as a
//! whole.

#![cfg_attr(not(feature = "cloud-stores"), allow(dead_code, reason = "the clouds' clients use it"))]

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use ottla_platform::memory::Pool;
use ottla_protocol::model::Timestamp;

mod address;
pub mod aws;
mod cloud;
#[cfg(feature = "cloud-stores")]
mod credentials;
mod directory;
mod embedded_error;
mod error;
mod error_mapping;
mod error_response;
#[cfg(feature = "cloud-stores")]
mod http;
#[cfg(feature = "cloud-stores")]
mod incomplete_uploads;
mod key_ring;
mod lease;
#[cfg(feature = "cloud-stores")]
mod machine_role;
pub mod memory;
mod multipart;
mod open;

pub use error::{StoreError, StoreErrorKind};
pub use key_ring::{KeyRing, NewKey};
pub use lease::{LEASE_DURATION, LeasedStore, check_marker};
pub use open::{StoreOptions, check_trust, open, uri_prefix};

/// The largest object that [`ObjectStore::get_small`] returns.
pub const SMALL_BYTES_MAX: u64 = 32 << 20;
/// The largest range that [`ObjectStore::get`] returns.
pub const PART_BYTES_MAX: u64 = SMALL_BYTES_MAX;
/// The maximum number of objects that one [`ObjectStore::list`] returns.
pub const LIST_PAGE_MAX: usize = 1_000;

/// The bytes of an object, in order, in the buffers in which they arrive.
pub type ObjectStream<'a> = BoxStream<'a, Result<Bytes, StoreError>>;

/// A request extension that streams a successful response instead of buffering it.
#[derive(Clone, Copy, Debug)]
struct StreamResponse {
    /// The allowed size of the response.
    bytes: u64,
}

/// The range size of each request for a store without native streaming.
const STREAM_RANGE_BYTES: u64 = 8 << 20;
/// The size of each buffer of a stream from a directory.
const DIRECTORY_READ_BYTES: u64 = 1 << 20;

/// Streams a range as a sequence of [`ObjectStore::get`] calls.
fn stream_by_ranges<'a, S: ObjectStore + ?Sized>(
    store: &'a S,
    name: &'a str,
    range: Range<u64>,
    step: u64,
) -> ObjectStream<'a> {
    let starts = stream::iter(range.clone().step_by(step as usize));
    starts.then(move |at| store.get(name, at..range.end.min(at + step))).boxed()
}

/// The objects in one bucket under one prefix. Names are `/`-separated paths.
///
/// Temporary errors have already been retried for some time when they are returned. The length and content of
/// returned data are not verified: readers have checksums.
#[async_trait]
pub trait ObjectStore: Debug + Send + Sync {
    /// The keys for objects with client-side encryption.
    fn keys(&self) -> &Arc<KeyRing>;
    /// Checks that this is still the cluster's store, and that the cluster may still change it. Called before
    /// a broker relies on what it wrote.
    async fn verify(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Writes or overwrites an object, reading the source one buffer at a time. The object is invisible until
    /// it is complete, and a failed write leaves no object behind.
    async fn put(&self, name: &str, parts: &mut dyn UploadSource) -> Result<(), StoreError>;
    /// Writes or overwrites an object with one request.
    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;
    /// Atomically writes an object if it does not exist. Returns `false` if it does. An object with these
    /// very bytes may count as written, because a retry cannot tell it from its own.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError>;
    /// Reads a range of an object, at most [`PART_BYTES_MAX`] long.
    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError>;
    /// Streams a range of any length. Little of it is in memory at a time, and the reader's speed limits the
    /// download.
    async fn get_stream<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> Result<ObjectStream<'a>, StoreError> {
        Ok(stream_by_ranges(self, name, range, STREAM_RANGE_BYTES))
    }
    /// Reads a whole object of at most [`SMALL_BYTES_MAX`].
    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError>;
    /// Looks an object up by its name; `None` if it does not exist. Unlike a listing, this shows that an
    /// object is absent. The time may be rounded down to a second.
    async fn head(&self, name: &str) -> Result<Option<ObjectInfo>, StoreError>;
    /// The size of an object; `None` if it does not exist.
    async fn size(&self, name: &str) -> Result<Option<u64>, StoreError> {
        Ok(self.head(name).await?.map(|object| object.bytes))
    }
    /// Deletes an object. A missing object counts as deleted.
    async fn delete(&self, name: &str) -> Result<(), StoreError>;
    /// Deletes an object and aborts its incomplete uploads, which are invisible but cost money.
    async fn abort_and_delete(&self, name: &str) -> Result<(), StoreError>;
    /// The object names of at most [`LIST_PAGE_MAX`] incomplete uploads under `prefix`, including running
    /// ones. Empty if the store cannot list them, or denies it.
    async fn list_incomplete(&self, _prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(Vec::new())
    }
    /// Lists at most [`LIST_PAGE_MAX`] objects whose names begin with `prefix` and sort after `after`, in
    /// name order. That includes an object whose name equals the prefix.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<ObjectInfo>, StoreError>;
}

/// Supplies the bytes of an object to upload, one buffer at a time.
#[async_trait]
pub trait UploadSource: Send {
    /// The next buffer, a few MiB at most; `None` at the end.
    async fn next(&mut self) -> io::Result<Option<Bytes>>;
    /// The length of the object. If the buffers add up to another length, the object is not written.
    fn bytes(&self) -> u64;
    /// The pool in which the store reserves buffers before it asks for them. `None` if they exist already.
    fn memory(&self) -> Option<&Pool> {
        None
    }
}

/// An object's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    pub name: String,
    pub bytes: u64,
    /// When the object was last modified, by the store's clock.
    pub written: Timestamp,
}
