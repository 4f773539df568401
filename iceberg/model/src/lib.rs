//! The decisions behind Iceberg tables: columns, offsets, commits, maintenance and health.
//!
//! It has no Parquet, Arrow or Avro code, so a build without tables can still show their status.

pub mod admin;
pub mod changelog;
pub mod columns;
pub mod current_state;
pub mod cursor;
pub mod erasure;
pub mod expiry;
mod gap;
pub mod health;
pub mod manifest;
pub mod metadata;
pub mod names;
pub mod partitioning;
pub mod position;
pub mod queries;
pub mod rewrite;
pub mod round;
pub mod schema;
pub mod snapshot;
pub mod status;
pub mod truncations;
