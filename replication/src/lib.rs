//! Partitions and their replication: the log, the high watermark, and the requests that wait for it.
//!
//! This crate decides when an append is committed, notifies waiting requests, and tracks this node's
//! partitions and their log directories. It does not handle the Kafka protocol, client requests or the
//! segment format.
//!
//! Modules, lowest first: `repair` (the decision after damage), `partition` (one log), `model` (Raft's
//! types), `peer` (the network), `raft` (the groups) and `replicas` (all partitions of this node).
//!
//! ```text
//!   append ──> PartitionLog ──> FlushCoordinator ──> complete ──> high watermark ──> waiters
//!              (under lock)      (group commit)       (under lock)                (after the lock)
//! ```

pub mod dir_handle;
mod disk_frame;
mod error_codes;
pub mod executor;
mod model;
pub mod partition;
pub mod peer;
pub mod raft;
pub mod repair;
pub mod replicas;
pub mod wire;

pub use crate::executor::{inline_scope, lock, movable, wait, workers};
pub use ottla_leaders::{condition, elections, fitness, leader_step, leadership, liveness};
