//! What tests do with the brokers that they have to themselves.
//!
//! ```text
//!   Rust harness ───────────────┐
//!   other languages ──channel───┴─> controls ──> nodes, disks, faults, clients' own requests
//! ```
//!
//! Owns: brokers on threads of their own that can be killed and frozen, their disks, the controls, and the
//! channel by which processes other than this one use them. Never: a control that `ottla serve` has, or an
//! address that is not of this machine. Invariant: whoever lacks the channel's key learns nothing.

mod aside;
pub mod ask;
pub mod channel;
pub mod controls;
pub mod disk;
pub mod fleet;
pub mod members;
pub mod node;
pub mod settled;
pub mod span;

pub use fleet::Fleet;
pub use node::{Node, NodeError, Started};
