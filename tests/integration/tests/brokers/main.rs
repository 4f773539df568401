//! Whole brokers in the process, a module for each subject.
//!
//! One program, since each has a broker to be linked, and its last test keeps the other cores waiting. Those
//! beside it count all allocations of their process, or read all that it logs.

#![allow(clippy::unwrap_used, reason = "tests stop at the first surprise")]

mod answers;
mod cluster;
mod cluster_metrics;
mod consumers;
mod delegation_tokens;
mod edge;
mod groups;
mod http;
mod log_dirs;
mod metadata_log;
mod monitoring;
mod moving;
mod payloads;
mod producers;
mod quorum;
mod quotas;
mod replicas;
mod security;
mod shares;
mod stalls;
mod streams;
mod succession;
mod tiers;
mod transactions;
mod txn_partitions;
