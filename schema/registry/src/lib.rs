//! The schema registry without I/O: its state, the records of `_schemas`, and Confluent's REST API.
//!
//! A server feeds every committed record to [`State::apply`]. For each HTTP request it calls
//! [`Request::parse`], then [`handle`] with a clone of the state, commits the [`Outcome`]'s records as one
//! batch, and sends the response. A clone takes constant time, so no lock is held while schemas are parsed
//! and compared.
//!
//! Invariants: only records change the state, applying a record parses no schema, and a context never
//! assigns an id twice.

mod api;
mod backup;
mod batch;
mod compatibility;
mod config;
mod content;
mod equivalence;
mod error;
mod http;
mod lenient;
pub mod limits;
mod metadata;
mod permission;
mod record;
mod request;
mod resolve;
mod rules;
mod state;
mod subject;

pub use api::{Audit, Environment, Outcome, handle};
pub use error::{ApiError, ErrorCode};
pub use http::{HttpRequest, Response};
pub use permission::{Operation, Permission, Resource};
pub use record::{Record, RecordError};
pub use request::{Request, RequestKind};
pub use resolve::{SchemaRef, SchemaSource};
pub use state::{Counts, State};
pub use subject::DEFAULT_CONTEXT;

/// The topic that holds the registry: one compacted partition.
pub const TOPIC: &str = "_schemas";
