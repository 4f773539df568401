//! A share group member's metadata, and the start offsets of share partitions.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_protocol::model::{TopicName, Uuid};

use crate::heap_size::heap_size;

/// The metadata that a member sends in its heartbeats.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShareMemberMetadata {
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    /// As Java writes an address: `/127.0.0.1`.
    pub client_host: Arc<str>,
    pub topics: BTreeSet<Arc<str>>,
}

heap_size!(ShareMemberMetadata: rack_id, client_id, client_host, topics);

/// Partitions by topic, each with its start offset; -1 to use `share.auto.offset.reset`.
pub type ShareStartOffsets = Vec<(Uuid, TopicName, Vec<(i32, i64)>)>;

/// A state initialization to send to the share coordinators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareStateInit {
    pub state_epoch: i32,
    pub partitions: ShareStartOffsets,
}
