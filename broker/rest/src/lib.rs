//! The REST API: produces and fetches records over HTTP, in the formats of Confluent's REST Proxy.
//!
//! ```text
//!   POST ─> body ─> v2 or v3 ─> schemas ─> batches ─> delivery ─┐
//!   GET records ─> fetch ─> page ───────────────────────────────┼─ the user's Kafka requests ─> Session
//!   GET metadata ───────────────────────────────────────────────┘
//! ```
//!
//! This crate has no authorization rules and no quotas. The broker handles its requests like any client's.
//!
//! Invariants:
//! - Status 200 for a produce request means that every record is committed.
//! - A request appends nothing before all its records are parsed and encoded.
//! - Nothing is kept for a consumer between its requests.

mod body;
mod error;
mod fetch;
mod host;
mod json;
mod kafka;
mod media_type;
mod metadata;
mod metrics;
mod produce;
mod route;
mod service;

pub use host::{Host, Session, TopicRules, Usage};
pub use metrics::RestMetrics;
pub use service::RestApi;
