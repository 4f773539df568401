//! Tests peer links between three brokers in one process: over an in-memory network with faults and a paused
//! clock, and over TCP.

mod appends;
mod calls;
mod commit_notify;
mod elections;
mod fairness;
mod faults;
mod fixture;
mod handshake;
mod memory;
mod offers;
mod snapshots;
mod spare;
