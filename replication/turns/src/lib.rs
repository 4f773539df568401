//! Which thread does the work that a record brings along, and waiting for it without a task of its own.
//!
//! Owns: turns of threads, crews of tasks that work for each other, and what requests wait on. Never: a log,
//! a peer or a partition.

pub mod crew;
pub mod lock;
pub mod movable;
pub mod turn;
pub mod wait;
pub mod workers;
