//! Tests of a table's Parquet files, manifests and manifest lists.

#![cfg(test)]

mod batches;
mod manifests;
mod merges;
mod statistics;

#[global_allocator]
static ALLOCATOR: ottla_allocations::CountingAllocator = ottla_allocations::CountingAllocator;
