//! Partitions and their replication: the log, the high watermark, and the requests that wait for it.
//!
//! This crate decides when an append is committed, notifies waiting requests, and tracks this node's
//! partitions and their log directories. It does not handle the Kafka protocol, client requests or the
//! segment format.
//!
//! ```text
//!   append ──> PartitionLog ──> FlushCoordinator ──> complete ──> high watermark ──> waiters
//!              (under lock)      (group commit)       (under lock)                (after the lock)
//! ```

pub mod dir_handle;
pub mod executor;
pub mod partition;
pub mod peer;
pub mod raft;
pub mod replicas;
pub mod wire;

pub use crate::executor::{inline_scope, lock, movable, wait, workers};
pub use ottla_leaders::{elections, leadership, liveness};
