//! Memory accounting: a [`Budget`], the [`Pool`]s that share it, and the [`Reservation`]s of its bytes.
//!
//! Code reserves memory before it allocates, and keeps the reservation as long as the allocation. This crate
//! allocates no buffers, and needs no runtime or clock. `platform` lists a broker's pools.

mod accounts;
mod pool;

pub use accounts::{BudgetUsage, Lifetime, PoolLimits, PoolUsage};
pub use pool::{Budget, Pool, Reservation, Reserve};
