//! Client state that the broker keeps between requests.
//!
//! This is the handler state that belongs to neither a topic nor a coordinator. Each kind is bounded and in
//! memory only. These modules do not handle requests or depend on handlers.

pub mod activity;
pub mod auto_creations;
pub mod batch_order;
pub mod client_table;
pub mod fetch_sessions;
pub mod rejected_batches;
pub mod user_requests;
