//! The schema registry inside the broker: it follows `_schemas`, writes to it and serves the REST API.
//!
//! ```text
//!   HTTP listener, console, CLI ──> Registry ──> Evaluator (ottla_registry::handle)
//!                                    │     │
//!                              Follower   Writer (on the leader of _schemas-0)
//!                                    └─ _schemas ─┘
//! ```
//!
//! `ottla_registry` decides every response and record. See `docs/design/schemas.md`.
//! Invariants: the state holds only committed records. A write is decided against all of them, and its
//! response follows its commit. A broker that cannot catch up never reports a schema as missing.
//!
//! The registry does not use the coordinators' runtime. That keeps state only on the leader, and runs each
//! step under the lock that lookups need.

mod blocking;
mod cache;
mod error;
mod evaluator;
mod follower;
pub mod http;
mod leader_log;
mod message;
mod parts;
mod registry;
mod topic;
mod unchecked;
mod validation;
mod writer;

pub use cache::Parsed;
pub use error::RegistryError;
pub use follower::Snapshot;
pub use message::{RestRequest, RestResponse};
pub use ottla_http::{Caller, Refusal};
pub use parts::{AuditSink, RegistryParts};
pub use registry::Registry;
pub use topic::registration_feature;
pub use validation::{BatchRejection, Validator};
