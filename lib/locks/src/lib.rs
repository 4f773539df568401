//! The workspace's locks. Every crate imports this one under the name `parking_lot`.
//!
//! It is that crate, unchanged, except in a debug build with the feature `simulation`. There the same locks
//! also report to the simulation, which pauses threads between their steps. It has to know of every lock,
//! because it runs them all on one thread, which must never block.

#[cfg(not(all(feature = "simulation", debug_assertions)))]
pub use parking_lot::{
    Condvar, MappedMutexGuard, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

#[cfg(all(feature = "simulation", debug_assertions))]
pub use self::simulation::{
    Condvar, MappedMutexGuard, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

#[cfg(feature = "simulation")]
pub mod simulation;
