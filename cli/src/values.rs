//! Parses and formats command-line values: sizes, times, glob patterns and log positions.
//!
//! The crate never contacts a broker or prints.

pub(crate) mod glob;
pub(crate) mod parsers;
pub(crate) mod position;
pub(crate) mod units;
