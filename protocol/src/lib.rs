//! Kafka's wire protocol: model newtypes, error codes, frames, guarded decoding, rope encoding and record
//! batches.
//!
//! This crate defines the protocol's values and converts them to and from bytes. It does no I/O, reads no
//! clock, and does not depend on a broker, a disk or a runtime.
//! Invariant: untrusted bytes never cause a panic, or an allocation of more than a small multiple of their
//! size.

pub mod backoff;
pub mod check;
pub mod error_code;
pub mod extensions;
pub mod frame;
pub mod guard;
pub mod messages;
pub mod model;
pub mod records;
pub mod rope;
pub mod token_bucket;
pub mod varint;

pub use error_code::ErrorCode;
