//! Requests that tests want to go wrong, and what clients sent: the part of a broker that a test steers.
//!
//! ```text
//!   request ──Faults::meet──> Step: wait, then an error, no connection, no answer, or as usual
//!                └──> what was seen, with the answer's error once there is one
//! ```
//!
//! Owns: which request a [`Fault`] is for, how often it happens, its hits; the list of requests; answers
//! with any error for every API, in the answer's own shape. Never: a socket, a clock, or a request that is
//! carried out. Invariants: a request that is refused had no effect, because no handler saw it; a broker
//! without a test has none of this.

mod answers;
mod asked;
mod fault;
mod faults;
mod fetch;
mod frame;
mod looking;
mod metadata;
mod names;
mod produce;
mod readers;
mod refusal;
mod refusing;
mod seen;

pub use answers::known;
pub use asked::Asked;
pub use fault::{End, Fault, Unsound, Which, on};
pub use faults::{FaultHandle, Faults, Hold, Met, Step};
pub use fetch::without_session;
pub use names::{Names, TopicNames};
pub use readers::Readers;
pub use refusal::{Refusal, overwritten};
pub use refusing::refuse;
pub use seen::{Batch, Seen};

/// The client id of whoever steers a test: its requests go wrong nowhere, and are not seen.
pub const OWN_CLIENT: &str = "ottla-testkit";
