//! The web console: its static files, its JSON API and its login sessions.
//!
//! ```text
//!   browser ──HTTP──> Console::handle ──> static files (assets)
//!                          │                 origin check, login (origin, sessions, sso)
//!                          └──> one module per resource ──the user's Kafka requests──> Caller
//! ```
//!
//! This crate opens no socket, reads no log file and has no authorization rules. Every read or change is a
//! Kafka request sent as the viewer, which the broker handles like any client's. Lists are fetched once for
//! all viewers, and each viewer gets the part that the ACLs allow it to describe.
//! Schemas are read from the registry as the viewer too.
//!
//! Invariants: nothing runs while there is no viewer. User-supplied text is sent as JSON strings and rendered
//! as text nodes.
//!
//! The broker keeps no search position or group history between queries: the page sends the position back,
//! and a group's last hour is read from `__consumer_offsets`.

mod access;
mod acls;
mod assets;
mod brokers;
mod budget;
mod client;
mod clients;
mod configs;
mod connection_limit;
mod context;
mod cursor;
mod diagnosis;
mod encoder;
mod error;
mod export;
mod field_filter;
mod filter;
mod group_status;
mod groups;
mod health;
mod history;
mod host;
mod live;
mod members;
mod merge;
mod mirrors;
#[cfg(test)]
mod mock;
mod offsets;
mod origin;
mod overview;
mod partitions;
mod position;
mod preview;
mod produce;
mod queries;
mod quotas;
mod reader;
mod record_json;
mod records;
mod refetch;
mod registry;
mod reset;
mod response_cache;
#[cfg(test)]
mod round_trips;
mod route;
mod sample;
mod sampler;
mod search;
mod sessions;
mod share_groups;
mod sso;
mod subject_changes;
mod subjects;
mod tables;
mod topics;
mod transactions;
mod users;

pub use filter::SearchFilter;
pub use host::{Caller, ConsoleRequest, ConsoleSettings, Host, HostInfo, LoginMode, Visibility};
pub use ottla_protocol::extensions::REFETCH_QUERY;
use ottla_user_client::{decoder, frame, schema_loader};
pub use registry::SchemaRegistry;
pub use route::{Body, Console, HttpPeer};
