//! Groups of three replicas on simulated disks and a simulated network, in simulated time.
//!
//! Every run is a function of its seed. A failing seed is replayed with
//! `OTTLA_SEED=<seed> cargo test -p ottla-replication <test>`.

mod adoption;
mod cluster;
#[cfg(target_os = "linux")]
mod cost;
mod crashes;
mod disk_failures;
mod divergence;
mod durability;
mod faults;
mod leadership_transfer;
mod lease;
mod memberships;
mod mirror;
mod network;
mod pauses;
mod rejections;
mod remote_state;
mod restored;
mod scenarios;
mod snapshots;
mod startup;
mod suite;
mod witness;
