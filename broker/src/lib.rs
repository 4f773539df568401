//! The broker process: listeners, connections, one handler per Kafka API, the HTTP port, startup and
//! shutdown.
//!
//! ```text
//!  socket ─> connections ─> api::dispatch ─> api/<one file> ─> topics, groups, metadata
//!     ^            |  (guard, byte budget)             |                   |
//!     └── rope <───┴───────── replies in order <───────┘           replication::Partition
//! ```
//!
//! This crate owns client sockets, responses, and the order of startup and shutdown. Logic that a simulator
//! needs too belongs in `storage`, `coordinator` or `replication`. There is no global state, so any number of
//! brokers can run in one process.
//!
//! The lower layers are separate crates, imported here under module-like names: `platform`, `metadata`,
//! `cluster`, `coordinators`, `maintenance`. None of them depends on this crate.

mod access_control;
mod api;
mod audit;
mod client_session;
mod connections;
mod console;
pub mod endpoints;
mod hot_partitions;
mod http;
mod inter_broker;
mod limit_usage;
mod loggers;
mod metrics;
mod quotas;
mod rest;
mod services;
mod startup;
mod tables;
mod tiered_storage;
mod user_requests;
mod wiring;

pub use api::api_versions::is_librdkafka;
pub use api::describe_log_dirs::SPACE_LEVEL_TAG;
pub use loggers::LogFilter;
pub use ottla_backup::{list_all as list_objects, messages as backup, status as backup_status};
use ottla_broker_cluster as cluster;
pub use ottla_broker_cluster::recovery;
use ottla_broker_coordinators as coordinators;
use ottla_broker_maintenance as maintenance;
use ottla_broker_metadata as metadata;
use ottla_net as net;
use ottla_platform as platform;
pub use ottla_platform::stream::{ByteStream, Stream};
pub use ottla_platform::{clock, host, http_server, live_config};
pub use ottla_replication::workers::runtime;
pub use wiring::{BackupEnds, backups_for_recovery};
pub use wiring::{Broker, BrokerOptions, StartError, Storage, check, machine_limits, peer_dial};
