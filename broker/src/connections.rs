//! Client connections: accepting, authenticating and serving them.
//!
//! Each connection is one task that reads requests and writes responses in order. `api` interprets the
//! requests, and `net` handles the frames.

mod authentication;
pub(crate) mod connection;
pub(crate) mod listener;
pub(crate) mod refusal;
