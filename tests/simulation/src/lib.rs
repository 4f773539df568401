//! Deterministic simulation: brokers run with simulated time, networks and disks, all driven by one seed.
//!
//! ```text
//!   scenario ── builds hosts (clock, disk, network), clients (client, workload), faults
//!        │                                                  │ operations and results
//!        └── steps simulated time, crashes, partitions      v
//!                                                        history ──> check
//! ```
//!
//! The crate provides the environment for the real broker code, and checks the history that clients record.
//! It does not reimplement anything under test, and a run starts no real thread. A process runs only one seed,
//! because tokio and other crates keep counters that outlive a run.

mod applications;
pub mod check;
pub mod client;
pub mod clock;
mod delays;
pub mod disk;
pub mod exactly_once;
mod fetch_session;
pub mod firewall;
mod group_members;
pub mod groups;
pub mod history;
pub mod multi_topic;
pub mod network;
pub mod object_store;
pub mod payload;
mod probe;
pub mod random;
pub mod restore_clients;
pub mod scenario;
pub mod share_groups;
pub mod transactions;
mod voters;
pub mod workload;
