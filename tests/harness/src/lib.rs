//! An embedded Kafka-compatible broker for tests. It starts quickly on a free port and stops when dropped.
//!
//! ```no_run
//! # async fn example() -> Result<(), ottla_harness::HarnessError> {
//! let cluster = ottla_harness::TestCluster::start().await?;
//! println!("give {} to any Kafka client", cluster.bootstrap());
//! # Ok(()) }
//! ```
//!
//! This is the same broker that `ottla serve` runs, with settings that suit tests (see [`Builder`]). Without
//! an async runtime use [`blocking::TestCluster`].
//!
//! The harness starts, restarts and stops brokers, and creates topics up front. It installs nothing global
//! (no logger, metrics recorder or signal handler), so any number of clusters can run in one process.
//! Invariants: once a cluster has started, its topics have leaders and its sockets accept connections. After
//! a drop, the ports are closed, the threads have ended and temporary files are deleted.

pub mod blocking;
mod builder;
mod client;
mod cluster;
mod error;
mod topics;

pub use builder::{Builder, TopicBuilder};
pub use client::TestRecord;
pub use cluster::TestCluster;
pub use error::HarnessError;
pub use ottla_faults::{Fault, FaultHandle, Seen, on};
pub use ottla_protocol::ErrorCode;
pub use ottla_testkit::disk::Health;
pub use ottla_testkit::embedded_cluster::State;
pub use ottla_testkit::settled::{Outcome, Settled};
