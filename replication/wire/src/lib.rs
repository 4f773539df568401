//! The bytes between two brokers.
//!
//! Owns: frames, the first words, heartbeats, errors, and what all of them are made of. Never: Raft, a
//! connection, or when something is sent: that is `ottla-replication`.

#![allow(
    clippy::missing_errors_doc,
    reason = "whatever reads fails alike: the bytes are none of its kind"
)]

pub mod error;
pub mod frame;
pub mod heartbeat;
pub mod hello;
pub mod primitives;
