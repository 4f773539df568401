//! Runs the group, transaction and share coordinators. Each is a pure state machine (a shard) per partition
//! of an internal topic.
//!
//! ```text
//!   groups ───────┐                       ┌── markers: sends transaction markers to partitions
//!                 ├──> runtime <── transactions
//!   share_state ──┘    (generic)          └── verification: checks that a partition is in a transaction
//!
//!   share_partitions: the share partitions that this broker leads; share_state persists their state
//! ```
//!
//! This crate controls when a shard is loaded, which inputs it gets and when its replies are sent. It
//! contains no coordinator logic (see `ottla-coordinator`) and does not parse client requests.

pub mod group_client;
pub mod groups;
pub mod runtime;
pub mod share_partitions;
pub mod share_state;
pub mod transactions;
