//! Step-by-step and randomized tests of the transaction coordinator.

mod deferred;
mod end_txn;
mod expiry_and_queries;
mod fixture;
mod init_producer_id;
mod losses;
mod records;
mod simulation;
