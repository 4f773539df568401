//! Memory accounting: a [`Pool`] of bytes, and the [`Reservation`] that holds some of them.
//!
//! Code reserves memory before it allocates, and keeps the reservation as long as the allocation. This crate
//! allocates no buffers, and needs no runtime or clock. `platform` divides a broker's budget into pools.

mod pool;

pub use pool::{Pool, PoolUsage, Reservation, Reserve};
