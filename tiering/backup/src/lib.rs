//! Backs up cluster metadata and group offsets to the object store, and restores a lost cluster from them.
//!
//! ```text
//!   lease renewer ─> backup-TIME   topics, configs, users, ACLs, quotas
//!   schema writer ─> schemas-TIME  the schema registry
//!   each broker ───> node-ID       group offsets, partition start and end offsets
//!                       │ ottla/cluster/CLUSTERID_INCARNATION/
//!   ottla cluster restore ─> active controller: discovery ─> segments ─> plan ─> offsets ─> topics
//! ```
//!
//! The records of tiered topics are in tiered storage (`ottla-tiering`), whose segment lists a restore reads.
//! `compacted` backs up those of compacted topics.
//! Invariant: only one cluster at a time takes over the objects of a lost cluster.

mod boundary;
mod compacted;
mod compression;
mod coverage;
mod discovery;
mod error;
mod heartbeat;
mod jobs;
mod kafka;
mod lease_renewal;
mod listing;
pub mod messages;
mod node_backup;
mod offsets;
mod paths;
mod plan;
mod probe;
mod remote_partition;
mod renewer_election;
mod restorer;
mod schema_backup;
mod schema_restore;
mod stale_file;
pub mod status;
mod store_marker;
mod stored_copies;
mod successor;
mod tiered_refill;
mod versions;
mod writer;

pub use compacted::reader::compacted_backup_end;
pub use listing::list_all;
pub use restorer::{Restorer, RestorerParts};
pub use stored_copies::StoreReader;
pub use writer::{BackupState, BackupWriter};
