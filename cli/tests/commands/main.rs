//! The binary as people run it, a module for each subject.
//!
//! One program, since each has a broker to be linked, and its last test keeps the other cores waiting.

#![allow(clippy::unwrap_used, reason = "tests stop at the first surprise")]

mod broker_log;
mod certificates;
mod configuration;
mod disasters;
mod doctor;
mod kafka_tools;
mod lifetime;
mod members;
mod offline;
mod operations;
mod records;
mod restore;
mod security;
mod terminal;
mod transactions;
