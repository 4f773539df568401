//! The contract between a coordinator's state machine ([`Shard`]) and the broker's runtime that drives it.
//!
//! A shard is a pure state machine over one partition of an internal topic. This module has no coordinator
//! logic.
//!
//! ```text
//!             Input, Now                    records (appended, then committed)
//!   runtime ------------->  Shard::step  ------------------------------------------> log
//!      ^                        |  deadline()                                         |
//!      |   replies, actions     v                                                     |
//!      +-------------- held by the runtime until every record so far is committed <---+
//! ```
//!
//! The runtime guarantees:
//! - A new shard gets all records and markers of the log in order, then [`Shard::finish_load`], then steps
//!   and ticks. Calls are never concurrent.
//! - A step's replies and actions are released once all records of this and earlier steps are committed.
//!   Kafka's `CoordinatorRuntime` does the same, so that clients never see state that is rolled back.
//! - The state runs ahead of the log. If an append fails, it is unknown which records were written. Waiting
//!   requests then fail, [`Shard::unload`] replies to those that the shard has deferred, and a new shard is
//!   loaded from the log. Actions of the lost steps are never dispatched; [`Shard::finish_load`] reissues
//!   those that the log shows as unfinished.
//! - The result of an action reaches only the load that issued it ([`LoadId`]).
//! - [`Shard::tick`] is called at [`Shard::deadline`], or slightly earlier or later.

mod load_id;
mod partition;

use std::fmt;

use bytes::Bytes;
use ottla_protocol::model::{MonoTime, Now, ProducerEpoch, ProducerId};
use thiserror::Error;

pub use load_id::{LoadId, LoadIds};
pub(crate) use partition::java_hash;
pub use partition::partition_for;

/// Identifies a request that waits for its reply. The runtime issues it; the shard only returns it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ReplyToken(pub u64);

/// A record for the shard's partition, already in Kafka's format. Its timestamp is the wall time
/// of the step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardRecord {
    pub key: Bytes,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl ShardRecord {
    /// Bytes of key and value.
    #[must_use]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The output of one step. The records belong in one batch. Replies and actions are held until these records
/// and those of earlier steps are committed.
#[derive(Clone, PartialEq, Debug)]
pub struct Effects<Reply, Action> {
    pub records: Vec<ShardRecord>,
    /// Every token gets exactly one reply, possibly in a later step than its request.
    pub replies: Vec<(ReplyToken, Reply)>,
    /// Work for the broker, in order. An action may be issued twice: a new coordinator repeats those that are
    /// not known to be complete.
    pub actions: Vec<Action>,
}

impl<Reply, Action> Default for Effects<Reply, Action> {
    fn default() -> Self {
        Self { records: Vec::new(), replies: Vec::new(), actions: Vec::new() }
    }
}

impl<Reply, Action> Effects<Reply, Action> {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.replies.is_empty() && self.actions.is_empty()
    }

    pub fn reply(&mut self, token: ReplyToken, reply: Reply) {
        self.replies.push((token, reply));
    }
}

/// One incarnation of a transactional producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// A record read back from the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplayRecord<'a> {
    pub key: &'a [u8],
    /// `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The producer whose transaction the batch belongs to.
    pub transaction: Option<Producer>,
}

/// How a transaction ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionResult {
    Commit,
    Abort,
}

/// The contents of the control batch that ends a producer's transaction on this partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionMarker {
    pub producer: Producer,
    /// The epoch of the transaction coordinator that decided the outcome.
    pub coordinator_epoch: i32,
    pub result: TransactionResult,
}

/// The reason why the runtime did not execute a request, or cannot confirm that it did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum CoordinatorError {
    #[error("this broker is not the coordinator")]
    NotCoordinator,
    #[error("the coordinator is not available")]
    NotAvailable,
    #[error("the coordinator is still loading")]
    Loading,
    #[error("a record exceeds max.message.bytes of the internal topic")]
    RecordTooLarge,
    #[error("a newer instance of the transactional producer has taken over")]
    ProducerFenced,
    #[error("a newer transaction coordinator has taken over")]
    CoordinatorFenced,
    #[error("the transaction ended while it was being verified")]
    TransactionEnded,
    #[error(
        "the broker's memory for groups and transactions is full: raise ottla.memory.bytes, or \
         delete unused groups"
    )]
    MemoryFull,
}

/// About how many bytes a request would add to a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryDemand {
    /// The request adds nothing, or must not be refused.
    None,
    /// For a group that exists.
    Growth(usize),
    /// For a new group or transactional id.
    New(usize),
}

/// A coordinator's state machine. See the [module](self) for the runtime's guarantees.
pub trait Shard: Sized + Send + fmt::Debug + 'static {
    /// An input to the shard. Requests carry the token for their reply.
    type Input: Send;
    type Reply: Send + fmt::Debug + 'static;
    /// Work for the broker; [`std::convert::Infallible`] if there is none.
    type Action: Send + fmt::Debug + 'static;
    /// The error for a record that cannot be decoded.
    type DecodeError: std::error::Error;

    /// Applies one record of the log.
    ///
    /// # Errors
    /// The record cannot be decoded. The partition is then not served, because skipping the record would
    /// silently produce wrong state.
    fn replay(&mut self, record: ReplayRecord<'_>) -> Result<(), Self::DecodeError>;

    /// Applies a transaction marker, during the replay or when one is appended to a running shard's
    /// partition.
    fn replay_marker(&mut self, marker: TransactionMarker);

    /// Called after the replay. Starts the timers.
    fn finish_load(&mut self, now: Now) -> Effects<Self::Reply, Self::Action>;

    /// Fires the timers that are due at `now`, then handles the input.
    fn step(&mut self, now: Now, input: Self::Input) -> Effects<Self::Reply, Self::Action>;

    /// Fires all timers that are due at `now`, so that a step at the same time has only its input's effects.
    fn tick(&mut self, now: Now) -> Effects<Self::Reply, Self::Action>;

    /// The time at which the next timer is due.
    fn deadline(&self) -> Option<MonoTime>;

    /// Replies to all deferred requests, because the leader changed or the log failed and will be replayed.
    /// Only the replies of the result are used.
    fn unload(self) -> Effects<Self::Reply, Self::Action>;

    /// The estimated memory of the state. It is read after every step, so it must not scan.
    fn memory_bytes(&self) -> usize;

    /// The runtime refuses a request before its step if this memory is not available.
    fn memory_demand(&self, input: &Self::Input) -> MemoryDemand;

    /// Whether the reply could expose state that a newer coordinator has changed, so that the leadership must
    /// be confirmed first.
    fn needs_leader_check(_input: &Self::Input) -> bool {
        false
    }
}
