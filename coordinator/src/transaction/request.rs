//! The requests a transaction coordinator decides on, free of wire versions.
//!
//! Owns: one struct per request, and the orders that the coordinator gives. Never: decodes.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::ProducerId;

use super::entry::Partitions;
use crate::shard::{Producer, ReplyToken, TransactionResult};

/// One thing that happens to a shard. Requests carry the token of the reply they expect.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    Init(ReplyToken, InitRequest),
    AddPartitions(ReplyToken, AddPartitionsRequest),
    Verify(ReplyToken, VerifyRequest),
    End(ReplyToken, EndRequest),
    Describe(ReplyToken, Vec<Arc<str>>),
    List(ReplyToken, ListRequest),
    /// An [`Order::WriteMarkers`] is done: every partition has its marker, or is gone.
    MarkersWritten {
        transactional_id: Arc<str>,
        producer: Producer,
    },
    /// `transaction.*` or `transaction.version` has changed.
    Settings(super::TransactionSettings),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitRequest {
    pub transactional_id: Arc<str>,
    pub timeout_ms: i32,
    /// Who the producer believes to be, if it goes on after an error (KIP-360).
    pub current: Option<Producer>,
    /// Given to the id if it needs one.
    pub fresh_id: ProducerId,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AddPartitionsRequest {
    pub transactional_id: Arc<str>,
    pub producer: Producer,
    pub partitions: Partitions,
    /// How the producer will end the transaction, as far as the request tells.
    pub version: EndVersion,
    /// How long it may wait for the markers of the producer's last transaction.
    pub patience: Duration,
}

/// Whether partitions belong to the open transaction: asked by their leaders.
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
    /// For a producer whose epochs are used up ([`Producer::epochs_are_used_up`]); others need none.
    pub fresh_id: Option<ProducerId>,
}

/// What the end of a transaction does to its producer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum EndVersion {
    /// The producer keeps its epoch (EndTxn v0-4).
    SameEpoch,
    /// The producer gets a new one (EndTxn v5, KIP-890).
    NewEpoch,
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
pub enum Order {
    /// Tell the leaders of these partitions how the transaction ended, until all have heard; then comes
    /// [`Input::MarkersWritten`].
    WriteMarkers(MarkersOrder),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkersOrder {
    pub transactional_id: Arc<str>,
    /// With the epoch that the markers carry.
    pub producer: Producer,
    pub result: TransactionResult,
    pub partitions: Partitions,
    pub version: EndVersion,
}
