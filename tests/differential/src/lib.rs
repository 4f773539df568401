//! Differential testing: a Kafka protocol client, and the comparison of two brokers' responses.
//!
//! The crate has an independent encoder and decoder, driven by `schemas.txt` (every request and response that
//! Kafka 4.4 serves, at every version), so that a bug in the broker's codec cannot be hidden by the same bug
//! here. It must not depend on the broker's crates.
//!
//! A request is a JSON object with the field names of Kafka's message definitions. Omitted fields have their
//! defaults.

pub mod batch;
pub mod codec;
pub mod compare;
pub mod connection;
pub mod sample;
pub mod scenario;
pub mod schema;
pub mod session;
