//! Text representations of records: the `-f` format, reading and writing JSON Lines, and filters.
//!
//! These modules neither produce nor consume.

pub(crate) mod base64;
mod dialect;
pub(crate) mod filter;
pub(crate) mod format;
pub(crate) mod json;
pub(crate) mod number;
pub(crate) mod parse;
