//! The caller's inputs for opening and recovering a log.

use std::sync::Arc;

use ottla_protocol::model::{Now, Offset, Uuid};

use super::{LogResources, TieredRange};

/// How the log's previous process ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shutdown {
    /// With [`super::PartitionLog::close_clean`], or Kafka's `.kafka_cleanshutdown`. Everything is synced.
    Clean,
    /// In any other way. The data past the recovery point is verified.
    Unclean,
}

/// How to handle an invalid batch past the recovery point that is followed by valid batches. It may be damage
/// to acknowledged data, or an unacknowledged batch that lost blocks in a power failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum UnsyncedDamage {
    /// Do not truncate. The log opens as damaged, and is readable up to the invalid batch.
    #[default]
    Report,
    /// Truncate there, report it, and save the removed bytes in an `.aside` file. For callers that know this
    /// is safe: an operator, a replica that can fetch the records again, or startup after a power failure,
    /// which loses unsynced blocks in any order.
    Truncate,
}

/// The inputs for opening a log, other than its files.
#[derive(Clone, Debug)]
pub struct OpenContext {
    pub now: Now,
    /// From `recovery-point-offset-checkpoint`; zero when unknown.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`.
    pub log_start: Option<Offset>,
    /// The log's range in tiered storage. Leader epochs are kept from its start.
    pub tiered_range: Option<TieredRange>,
    pub shutdown: Shutdown,
    /// If nil, the id stored in the directory is used.
    pub topic_id: Uuid,
    pub unsynced_damage: UnsyncedDamage,
    /// False if the caller knows that Ottla has used the log, which then cannot lack its seals by design.
    pub may_be_from_kafka: bool,
    pub resources: Arc<LogResources>,
}

impl OpenContext {
    /// A context without checkpoints, so the whole log is verified.
    #[must_use]
    pub fn new(now: Now, resources: Arc<LogResources>) -> Self {
        Self {
            now,
            recovery_point: Offset::ZERO,
            log_start: None,
            tiered_range: None,
            shutdown: Shutdown::Unclean,
            topic_id: Uuid::nil(),
            unsynced_damage: UnsyncedDamage::Report,
            may_be_from_kafka: true,
            resources,
        }
    }
}
