//! Converts records, and reads the Parquet files back.

#![cfg(test)]

mod connect;
mod declared;
mod erasure;
mod evolution;
mod formats;
mod fuzz;
mod json;
mod limits;
mod properties;
mod table;

#[global_allocator]
static ALLOCATOR: ottla_allocations::CountingAllocator = ottla_allocations::CountingAllocator;
