//! The transaction coordinator's requests and actions, independent of wire versions. This module does no
//! decoding.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::ProducerId;

use super::state::{EndVersion, Partitions};
use crate::shard::{Producer, ReplyToken, TransactionResult};

/// An input to a shard. Requests carry the token for their reply.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    Init(ReplyToken, InitRequest),
    AddPartitions(ReplyToken, AddPartitionsRequest),
    Verify(ReplyToken, VerifyRequest),
    End(ReplyToken, EndRequest),
    Describe(ReplyToken, Vec<Arc<str>>),
    List(ReplyToken, ListRequest),
    /// An [`Action::WriteMarkers`] is complete: every partition has its marker or is deleted.
    MarkersWritten {
        transactional_id: Arc<str>,
        producer: Producer,
    },
    /// `transaction.*` or `transaction.version` has changed, or there was an unclean election.
    Settings(super::TransactionSettings),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitRequest {
    pub transactional_id: Arc<str>,
    pub timeout_ms: i32,
    /// The producer's id and epoch, if it is recovering from an error (KIP-360).
    pub current: Option<Producer>,
    /// An unused producer id, in case a new one is needed.
    pub fresh_id: ProducerId,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddPartitionsRequest {
    pub transactional_id: Arc<str>,
    pub producer: Producer,
    pub partitions: Partitions,
    /// The transaction version, as inferred from the request.
    pub version: EndVersion,
    /// How long the request may wait for the markers of the producer's previous transaction.
    pub max_wait: Duration,
}

/// A partition leader's request to verify that partitions are in the open transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerifyRequest {
    pub transactional_id: Arc<str>,
    pub producer: Producer,
    pub partitions: Partitions,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndRequest {
    pub transactional_id: Arc<str>,
    pub producer: Producer,
    pub result: TransactionResult,
    pub version: EndVersion,
    /// An unused producer id. Needed only if [`Producer::is_epoch_exhausted`] is true.
    pub fresh_id: Option<ProducerId>,
}

/// Empty filters match everything.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListRequest {
    pub states: Vec<Arc<str>>,
    pub producer_ids: Vec<ProducerId>,
    /// Only transactions that have run for longer.
    pub longer_than: Option<Duration>,
}

/// Work that the broker does for the coordinator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Send markers to these partitions' leaders until all are written, then report
    /// [`Input::MarkersWritten`].
    WriteMarkers(MarkersAction),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkersAction {
    pub transactional_id: Arc<str>,
    /// With the epoch that the markers carry.
    pub producer: Producer,
    pub result: TransactionResult,
    pub partitions: Partitions,
    pub version: EndVersion,
}
