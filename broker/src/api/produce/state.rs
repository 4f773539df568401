//! The state of a Produce request as it passes through the stages.
//!
//! Tracks each partition's progress and records rejections. The stages make the decisions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::TransactionalId;
use kafka_protocol::messages::produce_request::TopicProduceData;
pub(super) use ottla_client::clients::Acks;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::ValidatedBatch;
use ottla_replication::partition::{Partition, Submission};
use ottla_storage::{AppendOrigin, VerificationGuard};

use super::min_isr::MinIsrWait;
use super::rejection::Rejection;
use super::rejection_log;
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;
use crate::net::client_state::batch_order::{BatchSequence, OrderKey};

pub(super) struct ProduceState {
    pub(super) acks: Acks,
    pub(super) timeout: Duration,
    pub(super) transactional_id: Option<TransactionalId>,
    pub(super) topics: Vec<TopicWrite>,
}

pub(super) struct TopicWrite {
    /// The topic's name and id from the request, without its partitions.
    pub(super) wire_topic: TopicProduceData,
    /// `None` if the whole topic is rejected.
    pub(super) entry: Option<Arc<TopicEntry>>,
    pub(super) partitions: Vec<PartitionWrite>,
}

/// A request's records for one partition.
pub(super) struct PartitionWrite {
    pub(super) index: i32,
    /// Set if the records have a producer id and have not been rejected.
    pub(super) sequence: Option<BatchSequence>,
    pub(super) stage: Stage,
}

/// The progress of one partition's records.
pub(super) enum Stage {
    /// This broker leads the partition.
    Checked {
        partition: Arc<Partition>,
        records: Bytes,
        origin: AppendOrigin,
        /// Set by schema validation, which checks all other rules too.
        validated: Option<Box<ValidatedBatch>>,
    },
    /// Submitted to the partition, with the wait for any replicas required beyond the majority.
    Submitted(Arc<Partition>, Arc<Submission>, Option<MinIsrWait>),
    Rejected(Rejection),
}

impl PartitionWrite {
    /// The records as received, until they are appended or rejected.
    pub(super) fn pending_records(&self) -> Option<&[u8]> {
        match &self.stage {
            Stage::Checked { records, .. } => Some(records),
            _ => None,
        }
    }

    /// Whether the records start a transaction on the partition, subject to verification.
    pub(super) fn has_guard(&self) -> bool {
        let Stage::Checked { origin: AppendOrigin::Transaction(guard), .. } = &self.stage else {
            return false;
        };
        *guard != VerificationGuard::NONE
    }

    /// Whether the partition has another leader, or none.
    pub(super) fn lost_leader(&self) -> bool {
        match &self.stage {
            Stage::Submitted(partition, submission, _) => {
                submission.lost_leader() && !partition.is_offline()
            }
            Stage::Rejected(rejection) => rejection.code == ErrorCode::NotLeaderOrFollower,
            Stage::Checked { .. } => false,
        }
    }

    /// Rejects the records. The rejection is recorded at once, because the producer's next request may arrive
    /// before this response is sent.
    pub(super) fn rejected(
        ctx: &RequestContext,
        (wire_topic, entry): (&TopicProduceData, Option<&TopicEntry>),
        (index, sequence): (i32, Option<BatchSequence>),
        rejection: Rejection,
    ) -> Self {
        if let Some(entry) = entry {
            entry.metrics.produce_failures.inc();
            rejection_log::report(ctx, entry, index, &rejection);
        }
        if let Some(sequence) = sequence {
            let key = OrderKey::new(ctx.connection.id, wire_topic, index);
            ctx.services.batch_order.record_rejection(key, &sequence, rejection.code, ctx.now.mono);
        }
        Self { index, sequence: None, stage: Stage::Rejected(rejection) }
    }
}
