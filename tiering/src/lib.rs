//! Tiered storage: uploads segments to the object store, reads them, and deletes them.
//!
//! This crate does the scheduling and rate limiting. The partition decides what is committed, and
//! `ottla-tiering-model` defines the formats.
//!
//! ```text
//!   scheduler ──> worker ──> attempt ───┐
//!      │            │ ╰────> deletion ──┴──> segment lists ──> store
//!      │            ╰── partition_view ──> remote state (the partition's replicas)
//!      ╰── purge: deleted topics
//! ```
//!
//! Only a partition's leader changes the store, and always in the same way: the remote state announces a step
//! with a random id, the step's objects and a new segment list are written, and the next remote state refers
//! to that list. A new leader that finds another leader's step deletes its orphans. So a broker may crash or
//! pause at any moment, and list and store eventually agree.
//!
//! Before its first step, a leader makes sure that the store has no newer list than its remote state knows.

mod attempt;
mod context;
mod deletion;
mod encryption;
mod error;
mod last_use;
mod leader_partition;
mod orphans;
mod outage;
mod partition_view;
mod policy;
mod purge;
mod rate_limit;
mod reader;
mod scheduler;
mod segment_lists;
mod semaphore;
mod stats;
mod status;
mod store_check;
mod upload;
mod worker;

#[cfg(test)]
mod tests;

pub use error::TieringError;
pub use purge::{PurgeQueue, TopicToPurge, purge};
pub use reader::{RemoteRead, RemoteReadError, RemoteReader, RemoteReaderParts};
pub use scheduler::{RestoreCheck, Tiering, TieringParts};
pub use stats::{DeleteLag, ThrottleStats};
pub use status::{TierStatus, tier_status};
pub use store_check::Continuation;
