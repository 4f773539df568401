//! The data types that requests, replies, records and groups have in common.
//!
//! Nothing here handles a request or depends on a group's state machine.

pub(super) mod consumer_member;
pub(super) mod partitions;
pub(super) mod share;
pub(super) mod state;
pub(super) mod streams_member;
pub(super) mod tasks;
pub(super) mod topology;
