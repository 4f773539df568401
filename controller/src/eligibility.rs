//! Tracks brokers that should get no new partitions: cordoned ones, and those with a full disk.
//!
//! A full disk is a config record, which earlier releases keep and ignore. This module does not measure disks
//! or place replicas.

use ottla_protocol::model::NodeId;

use super::balance_state::AdminState;
use super::decide::{Command, DecideContext, Decision};
use super::identity_records::RESOURCE;
use super::image::{ConfigResource, MetadataImage};
use super::record::{MetadataRecord, ResourceType};

fn full_key(broker: NodeId) -> String {
    format!("disk.full.{broker}")
}

fn config(name: String, key: String, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config {
        resource: ResourceType::Broker,
        name,
        key,
        value: value.map(str::to_owned),
    }
}

impl MetadataImage {
    /// Whether the broker gets no new replicas, by its config or because it is leaving.
    #[must_use]
    pub fn is_cordoned(&self, broker: NodeId) -> bool {
        self.has_only_cordoned_directories(broker)
            || self.admin_state(broker) == AdminState::Leaving
    }

    /// Whether the broker's last heartbeat reported a log directory that rejects producers.
    #[must_use]
    pub fn has_full_disk(&self, broker: NodeId) -> bool {
        self.config(&ConfigResource::new(ResourceType::Broker, RESOURCE), &full_key(broker))
            .is_some()
    }
}

/// Records whether a broker has a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetDiskFull {
    pub broker: NodeId,
    pub is_full: bool,
}

impl Command for SetDiskFull {
    type Reply = ();

    fn decide(self, image: &MetadataImage, _context: &mut DecideContext<'_>) -> Decision<()> {
        if image.has_full_disk(self.broker) == self.is_full {
            return Decision::reply_only(());
        }
        let record =
            config(RESOURCE.to_owned(), full_key(self.broker), self.is_full.then_some("true"));
        Decision { records: vec![record], reply: () }
    }
}
