//! Failure detection, which nodes should lead, leadership tracking, election scheduling, ISR rules and
//! replication throttling.
//!
//! This crate holds the broker's view of its peers and makes decisions from it. Time is an argument. It uses
//! no socket, log or Raft instance: `ottla-replication` executes the decisions.

pub mod catch_up;
pub mod condition;
pub mod copying;
pub mod delay;
pub mod elections;
pub mod fitness;
pub mod grant;
pub mod health;
pub mod isr;
pub mod leader_step;
pub mod leadership;
pub mod liveness;
pub mod move_throttle;
pub mod spare;
pub mod stall;
pub mod throttle;

use std::fmt;

use ottla_protocol::model::{PartitionId, Uuid};

/// Identifies a Raft group: one partition of one topic. The metadata log is also a group.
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
