//! Which brokers are alive, who leads each group, who stands for election next, and how fast others catch up.
//!
//! Owns: what this broker has heard of the others, and what follows from it, over time that is given. Never:
//! a socket, a log, or Raft: `ottla-replication` carries out what is decided here.

pub mod driver;
pub mod isr;
pub mod leadership;
pub mod liveness;
pub mod pace;
pub mod spare;
pub mod throttle;

use std::fmt;

use ottla_protocol::model::{PartitionId, Uuid};

/// A Raft group: one partition of one topic. The cluster's metadata is one of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct GroupId {
    pub topic: Uuid,
    pub partition: PartitionId,
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
