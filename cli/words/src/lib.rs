//! Parses and formats command-line values: sizes, times, glob patterns and log positions.
//!
//! The crate never contacts a broker or prints.

pub mod glob;
pub mod position;
pub mod units;
