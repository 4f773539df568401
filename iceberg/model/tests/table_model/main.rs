//! Tests of the decisions about a table's offsets, partitions, commits and maintenance.

#![cfg(test)]

mod commits;
mod month;
mod offsets;
mod other_engines;
mod partitioning;
