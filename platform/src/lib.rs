//! The broker's lowest layer: operating system abstractions and shared infrastructure.
//!
//! Provides clocks, sockets, threads for disk I/O, random numbers, the shutdown signal, the live
//! configuration and metrics. It contains no broker logic, and lies below replication and the coordinators.

pub mod background;
pub mod clock;
pub mod failures;
pub mod host;
pub mod http_server;
pub mod interruptible;
pub mod keyed_lock;
pub mod limits;
pub mod live_config;
pub mod log_limiter;
pub mod login_delay;
mod low_water;
pub mod memory;
pub mod metrics;
pub mod preemption;
pub mod random;
pub mod sockets;
pub mod stop;
pub mod stream;
pub mod threads;
pub mod write_timeout;
