//! What every other floor of the broker stands on.
//!
//! Owns: the seams to the machine (clocks, sockets, threads for disks), random numbers, the signal to
//! stop, the live configuration, counters, and the codes by which clients are told of errors of the
//! crates below. Never: knows what a broker does.

pub mod clock;
pub mod error;
pub mod host;
pub mod interruptible;
pub mod lane;
pub mod live_config;
mod low_water;
pub mod memory;
pub mod metrics;
pub mod random;
pub mod sockets;
pub mod stop;
pub mod stream;
pub mod threads;
