//! The metadata record of a partition's witness. `witnesses` decides when it changes.

use std::collections::BTreeMap;

use ottla_protocol::model::{PartitionId, Uuid};
use ottla_quorum::witness::WitnessState;
use serde::{Deserialize, Serialize};

use super::text;

/// The witness of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WitnessRecord {
    #[serde(with = "text")]
    pub topic_id: Uuid,
    #[serde(with = "text")]
    pub partition: PartitionId,
    /// The group starts with the witness among its voters. This never changes, so all replicas agree on it.
    pub is_initial_voter: bool,
    /// The formation of the group that `state` belongs to.
    pub formation: u32,
    /// `None` after a recovery of the controllers, whose copy may have been outdated.
    pub state: Option<WitnessState>,
}

pub(super) type Witnesses = BTreeMap<(Uuid, PartitionId), WitnessRecord>;
