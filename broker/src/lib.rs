//! The broker process: its edge (listeners, connections, one file per API, the HTTP port) and the wiring.
//!
//! ```text
//!  socket ─> connections ─> api::dispatch ─> api/<one file> ─> topics, groups, metadata
//!     ^            |  (guard, byte budget)             |                   |
//!     └── rope <───┴───────── replies in order <───────┘           replication::Partition
//! ```
//!
//! Owns: sockets of clients, what they are told, and the order of start and stop. Never: a rule that a
//! simulator would need too (those live in `storage`, `coordinator`, `replication`), a global of any kind:
//! any number of brokers runs in one process.
//!
//! The floors below are crates of their own, in folders beside `src`, and named here as if they were
//! modules: `platform`, `metadata`, `cluster`, `coordinators`, `maintenance`. None of them knows this one.

mod access;
mod api;
mod audit;
mod between_brokers;
mod connections;
mod console;
pub mod endpoints;
mod http;
mod loggers;
mod metrics;
mod quotas;
mod second_tier;
mod services;
mod startup;
mod visitor;
mod wiring;

pub use api::describe_log_dirs::SPACE_LEVEL_TAG;
pub use loggers::LogFilter;
pub use ottla_backup::{list_all as list_objects, report as backup, status as backup_status};
use ottla_broker_cluster as cluster;
pub use ottla_broker_cluster::recovery;
use ottla_broker_coordinators as coordinators;
use ottla_broker_maintenance as maintenance;
use ottla_broker_metadata as metadata;
use ottla_net as net;
use ottla_platform as platform;
pub use ottla_platform::stream::{ByteStream, Stream};
pub use ottla_platform::{clock, host, live_config};
pub use ottla_replication::workers::runtime;
pub use wiring::{Broker, BrokerOptions, StartError, Storage, check};
