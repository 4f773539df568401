//! Integration tests with complete in-process brokers, one module per subject.
//!
//! They share one test binary, because each binary has to link a broker and leaves cores idle during its last
//! test. Tests that count all allocations or capture all logs of their process are in `isolated`.

#![allow(clippy::unwrap_used, reason = "a test may panic on an unexpected error")]

mod balancing;
mod classic_groups;
mod cluster;
mod cluster_metrics;
mod compatibility;
mod consumer_groups;
mod controller_listener;
mod delegation_tokens;
mod fetch_sessions;
mod http;
mod iceberg_catalog;
mod internal_topics;
mod limits;
mod log_dirs;
mod metadata_log;
mod monitoring;
mod payloads;
mod producers;
mod quorum;
mod quotas;
mod replica_identity;
mod replicas;
mod schema_registry;
mod security;
mod security_migration;
mod share_groups;
mod stalled_disks;
mod state_memory;
mod streams_groups;
mod tiered_storage;
mod transaction_markers;
mod transactions;
