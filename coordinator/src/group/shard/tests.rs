//! Tests the exact records and replies of the group coordinator.

mod admin;
mod consumers;
mod fixture;
mod joining;
mod memory;
mod migration;
mod mirrored;
mod offsets;
mod random_consumers;
mod random_shares;
mod random_streams;
mod rebalancing;
mod regex;
mod shares;
mod simulation;
mod static_members;
mod streams;
