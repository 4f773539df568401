//! The wire protocol between brokers: frames, handshake, heartbeats, errors and encoding primitives.
//!
//! Raft messages, connections and timing are in `ottla-replication`.

#![allow(
    clippy::missing_errors_doc,
    reason = "all decoders fail for the same reason: invalid bytes"
)]

pub mod error;
pub mod frame;
pub mod handshake;
pub mod heartbeat;
pub mod primitives;
