//! End-to-end tests of the `ottla` binary, with one module per subject.
//!
//! They are a single test executable, because each executable has to link a broker, and leaves the other
//! cores idle during its last test.

#![allow(clippy::unwrap_used, reason = "tests panic on unexpected results")]

mod apply;
mod broker_log;
mod bundle;
mod certificates;
mod clients;
mod configuration;
mod disasters;
mod doctor;
mod dynamic_security;
mod generated;
mod group_consumers;
mod kafka_tools;
mod mirror_sources;
mod mirrors;
mod offline;
mod operations;
mod other_clusters;
mod process;
mod profiles;
mod records;
mod restore;
mod round_trips;
mod schemas;
mod scripted;
mod security;
mod shutdown;
mod snapshots;
mod table_status;
mod terminal;
mod topics;
mod transactions;
