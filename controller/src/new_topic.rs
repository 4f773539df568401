//! [`NewTopic`]: the definition of a topic to create, from a request or from the settings.
//!
//! It is validated in `topics`.

use ottla_protocol::model::{NodeId, PartitionId};

/// One topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// -1 is the broker's default.
    pub partitions: i32,
    /// -1 is the broker's default.
    pub replication_factor: i16,
    /// Replicas by partition; empty lets the controller choose.
    pub assignments: Vec<(PartitionId, Vec<NodeId>)>,
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// A topic with the broker's defaults, as used by auto-creation.
    pub fn with_defaults(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: Vec::new(),
        }
    }
}
