//! The cluster's own copy in the object store, and the way back from it.
//!
//! ```text
//!   one broker for all ─> backup-TIME   topics, settings, users, rights, quotas
//!   each broker ────────> node-ID       offsets of groups, how far partitions are
//!                            │ ottla/cluster/CLUSTERID_INCARNATION/
//!   ottla cluster restore ─> active controller: found ─> stored ─> plan ─> offsets ─> topics
//! ```
//!
//! Owns: what is written there and when, and what an empty cluster makes of it. Never: records: they are in
//! the second tier (`ottla-tiering`), whose lists are read here. Invariant: one cluster at a time goes on
//! with what another one left.

mod boundary;
mod desk;
mod found;
mod heartbeat;
mod kafka;
mod keeper;
mod listing;
mod marker;
mod node;
mod offsets;
mod packed;
mod places;
mod plan;
mod probe;
mod refusal;
mod renewal;
pub mod report;
mod restorer;
mod speaker;
pub mod status;
mod stored;
mod succession;
mod versions;

pub use keeper::{Keeper, Standing};
pub use listing::list_all;
pub use restorer::{Means, Restorer};
