//! Tests compaction and recovery on a simulated disk, with crashes and faults, against an in-memory model.
//!
//! Contains the cleaner's crash-at-every-call tests and its random histories. The log's general random
//! histories are in `log_fuzz`.

mod fixture;
mod histories;
mod model;
mod power_loss;
mod rebuilds;
mod recent_damage;
mod swaps;
