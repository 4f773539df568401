//! Transactions of producers as a pure state machine.
//!
//! Owns: who holds a transactional id, what its open transaction has written to, and how that ends, for
//! the ids of one partition of `__transaction_state` ([`TransactionShard`]), in Kafka's record format. The
//! behaviour is that of Kafka's `TransactionCoordinator`.
//! Never: appends, waits, sends, or looks at a clock.
//!
//! ```text
//!            InitProducerId                    AddPartitionsToTxn
//!   (none) ----------------> Empty <-------+----------------------> Ongoing
//!                              |            \ InitProducerId           | EndTxn, or the timeout
//!                              +-----------> Complete* <---------- Prepare*   -> order: write markers
//!                                                     markers written
//! ```
//!
//! The decision is the record of `PrepareCommit` or `PrepareAbort`: from then on there is one outcome,
//! whoever coordinates. [`Order::WriteMarkers`] comes with it, and again when the log is read anew.
//!
//! Transactions of version 2 (KIP-890) leave with a new epoch, so that whatever is late of one cannot
//! reach the next. Version 1 has no such fence: a repeated EndTxn of the same epoch ends the next
//! transaction, if that has begun.

mod begin;
mod defects;
mod end;
mod entry;
mod init;
mod markers;
mod queries;
mod record;
mod reply;
mod request;
mod settings;
mod shard;
mod successors;

pub use defects::Defect;
pub use entry::{Partitions, TransactionState};
pub use markers::{Letter, LetterId, MarkerLedger, MarkerOutcome, Place, Whereabouts};
pub use queries::unknown_states;
pub use reply::{
    DescribedTransaction, Grant, ListedTransaction, Reply, TransactionDetails, TransactionError,
};
pub use request::{
    AddPartitionsRequest, EndRequest, EndVersion, InitRequest, Input, ListRequest, MarkersOrder,
    Order, VerifyRequest,
};
pub use settings::TransactionSettings;
pub use shard::TransactionShard;
