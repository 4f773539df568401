//! The pure state machines of the cluster controller and the coordinators.
//!
//! Their inputs are requests and time; their outputs are records to append and replies to send. They use no
//! I/O, clock, randomness or async runtime.
//!
//! Invariant: apart from waiting requests and timers, the state is a function of the appended records.

#[doc(hidden)]
pub mod error_codes;
pub mod fields;
pub mod formation;
pub mod group;
pub mod heap_size;
pub mod shard;
pub mod transaction;

/// The cluster metadata and the controller that changes it.
pub use ottla_controller as metadata;
