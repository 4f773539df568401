//! The transaction coordinator's pure state machine, which follows Kafka's `TransactionCoordinator`.
//!
//! For each transactional id of one partition of `__transaction_state`, [`TransactionShard`] tracks the
//! producer, the open transaction's partitions and its outcome, in Kafka's record format. It never appends,
//! waits, sends or reads a clock.
//!
//! ```text
//!            InitProducerId                    AddPartitionsToTxn
//!   (none) ----------------> Empty <-------+----------------------> Ongoing
//!                              |            \ InitProducerId           | EndTxn, or the timeout
//!                              +-----------> Complete* <---------- Prepare*   -> action: write markers
//!                                                     markers written
//! ```
//!
//! The `PrepareCommit` or `PrepareAbort` record fixes the outcome, even across a failover.
//! [`Action::WriteMarkers`] is issued with that record, and again after a reload.
//!
//! Transaction version 2 (KIP-890) bumps the epoch at the end of each transaction, so that late requests
//! cannot affect the next one. Version 1 has no such fence: a repeated EndTxn of the same epoch ends the next
//! transaction, if that has begun.

mod add_partitions;
mod deferred;
mod end;
mod init;
mod markers;
mod queries;
mod record;
mod reply;
mod request;
mod settings;
mod shard;
mod state;

pub use markers::{
    MarkerBatch, MarkerBatchId, MarkerDestination, MarkerOutcome, MarkerTracker, MetadataSync,
};
pub use queries::unknown_states;
pub use reply::{
    DescribedTransaction, ListedTransaction, Reply, TransactionDetails, TransactionError,
    VerifiedPartition,
};
pub use request::{
    Action, AddPartitionsRequest, EndRequest, InitRequest, Input, ListRequest, MarkersAction,
    VerifyRequest,
};
pub use settings::TransactionSettings;
pub use shard::TransactionShard;
pub use state::{EndVersion, Partitions, TransactionState};
