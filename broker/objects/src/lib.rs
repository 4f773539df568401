//! Object stores behind one trait: S3, Google Cloud Storage, Azure and a plain folder.
//!
//! Owns: how bytes get there and back, and what an error of theirs means. Never: what the objects hold.
//! Invariant: an object is unseen until it is whole, and no object is ever whole in memory.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use ottla_protocol::model::Timestamp;

mod cloud;
mod error;
mod explain;
mod folder;
mod http;
mod key_ring;
mod keys;
mod lease;
pub mod memory;
mod open;
mod place;
mod refusal;
mod unfinished;
mod upload;

pub use error::{StoreError, Trouble};
pub use key_ring::{KeyRing, NewKey};
pub use lease::{LEASE_DURATION, LeasedStore, check_marker};
pub use open::{Access, open};

/// The longest object that [`ObjectStore::get_small`] gives.
pub const SMALL_BYTES_MAX: u64 = 32 << 20;
/// The longest part that [`ObjectStore::get`] gives.
pub const PART_BYTES_MAX: u64 = SMALL_BYTES_MAX;
/// How many objects one [`ObjectStore::list`] finds at most.
pub const FOUND_MAX: usize = 1_000;

/// Bytes of an object in the order and the portions in which they come.
pub type Flow<'a> = BoxStream<'a, Result<Bytes, StoreError>>;

/// What a store that has no flows of its own gives at once.
const STEP_BYTES: u64 = 8 << 20;

/// A flow of one [`ObjectStore::get`] after the other.
fn in_steps<'a, S: ObjectStore + ?Sized>(store: &'a S, name: &'a str, of: Range<u64>) -> Flow<'a> {
    let starts = stream::iter(of.clone().step_by(STEP_BYTES as usize));
    starts.then(move |at| store.get(name, at..of.end.min(at + STEP_BYTES))).boxed()
}

/// What is in one bucket under one prefix. Names are parts with `/` between them.
///
/// Temporary troubles were tried again for some time when an error comes out. What comes back is as long
/// and as right as the store gave it: whoever reads has checksums.
#[async_trait]
pub trait ObjectStore: Debug + Send + Sync {
    /// What opens those of its objects that are encrypted by whoever writes them.
    fn keys(&self) -> &Arc<KeyRing>;
    /// Checks that this is still the cluster's store, and that the cluster may still change it. Called before
    /// a broker relies on what it wrote.
    async fn verify(&self) -> Result<(), StoreError> {
        Ok(())
    }
    /// Writes an object, over one of this name. It is unseen until it is complete; where it fails, nothing
    /// of it is left. The parts come one at a time.
    async fn put(&self, name: &str, parts: &mut dyn Parts) -> Result<(), StoreError>;
    /// The same in one go.
    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError>;
    /// Writes an object unless there is one of this name, whoever else tries; `false` where there is.
    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError>;
    /// A part of an object, at most [`PART_BYTES_MAX`] of it.
    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError>;
    /// A part of any length while it comes, for whoever passes it on: no more of it is in memory than a
    /// moment brings, and no more comes than is taken.
    async fn flow<'a>(&'a self, name: &'a str, range: Range<u64>) -> Result<Flow<'a>, StoreError> {
        Ok(in_steps(self, name, range))
    }
    /// The whole of an object that has at most [`SMALL_BYTES_MAX`].
    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError>;
    /// How long it is; `None` where there is none.
    async fn size(&self, name: &str) -> Result<Option<u64>, StoreError>;
    /// What is not there counts as deleted.
    async fn delete(&self, name: &str) -> Result<(), StoreError>;
    /// Deletes it with all that was written of it by somebody who ended in the middle: nobody sees that,
    /// and it costs money.
    async fn clear(&self, name: &str) -> Result<(), StoreError>;
    /// The objects whose names begin with `prefix` and come after `after`, in the order of their names, at
    /// most [`FOUND_MAX`]. One that is called like the prefix itself may be left out.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Found>, StoreError>;
}

/// An object that is written piece by piece.
#[async_trait]
pub trait Parts: Send {
    /// What comes next, a few MiB at most; `None` at the end.
    async fn next(&mut self) -> io::Result<Option<Bytes>>;
    /// The length of the object. One that comes out otherwise is not written.
    fn bytes(&self) -> u64;
}

/// An object that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub name: String,
    pub bytes: u64,
    /// By the store's clock.
    pub written: Timestamp,
}
