//! The error for a partition whose records Produce rejected.
//!
//! Fills in the response fields, with the log start offset in the cases where Kafka reports it. Other modules
//! decide to reject.

use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse,
};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::Offset;
use ottla_protocol::records::ValidationError;
use ottla_registry_server::BatchRejection;
use ottla_replication::partition::{Partition, PartitionError};

use crate::api::wire;

/// Why a partition's records were rejected.
#[derive(Clone, Debug)]
pub(super) struct Rejection {
    pub(super) code: ErrorCode,
    pub(super) message: Option<String>,
    /// The index in the batch and the error message of each invalid record.
    records: Vec<(i32, String)>,
    log_start: Option<Offset>,
}

impl Rejection {
    pub(super) fn new(code: ErrorCode, message: String) -> Self {
        Self { message: Some(message), ..Self::from(code) }
    }

    /// An earlier batch was rejected with `code`.
    pub(super) fn after_rejected_batch(code: ErrorCode) -> Self {
        let text = "an earlier batch of this producer was just rejected and must be resent first";
        Self::new(code, text.to_owned())
    }

    /// Kafka omits the log start offset for errors that it finds before it resolves the topics, and for
    /// corrupt or oversized batches (`ReplicaManager.appendToLocalLog`).
    pub(super) fn from_batch_error(error: &ValidationError, log_start: Offset) -> Self {
        let before_the_log = matches!(
            error,
            ValidationError::NoBatch
                | ValidationError::SeveralBatches
                | ValidationError::OldMagic(_)
                | ValidationError::ZstdUnsupported { .. }
        );
        let records = match error {
            ValidationError::Records { issues, .. } => {
                issues.iter().map(|issue| (issue.index, issue.kind.to_string())).collect()
            }
            _ => Vec::new(),
        };
        let rejection = Self { records, ..Self::new(error.code(), error.to_string()) };
        if before_the_log { rejection } else { rejection.with_log_start(log_start) }
    }

    pub(super) fn from_schema_rejection(refusal: BatchRejection, log_start: Offset) -> Self {
        match refusal {
            BatchRejection::Batch(error) => Self::from_batch_error(&error, log_start),
            BatchRejection::Records(records) => {
                let message = records.first().map(|(_, message)| message.clone());
                Self {
                    code: ErrorCode::InvalidRecord,
                    message,
                    records,
                    log_start: Some(log_start),
                }
            }
            // Every client retries this code, and knows that nothing was written.
            BatchRejection::Registry(error) => Self::new(
                ErrorCode::NotEnoughReplicas,
                format!("the topic validates schemas, but {error}"),
            ),
        }
    }

    pub(super) fn from_log_error(error: &PartitionError, log_start: Offset) -> Self {
        Self::new(error.code(), error.to_string()).with_log_start(log_start)
    }

    fn with_log_start(mut self, log_start: Offset) -> Self {
        let is_omitted = matches!(
            self.code,
            ErrorCode::CorruptMessage
                | ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::KafkaStorageError
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::UnknownTopicOrPartition
        );
        self.log_start = (!is_omitted).then_some(log_start);
        self
    }

    pub(super) fn fill(self, response: PartitionProduceResponse) -> PartitionProduceResponse {
        let records = self
            .records
            .into_iter()
            .map(|(index, message)| {
                BatchIndexAndErrorMessage::default()
                    .with_batch_index(index)
                    .with_batch_index_error_message(Some(wire::text(&message)))
            })
            .collect();
        response
            .with_error_code(self.code.code())
            .with_log_start_offset(self.log_start.map_or(-1, |offset| offset.0))
            .with_record_errors(records)
            .with_error_message(self.message.map(|message| wire::text(&message)))
    }
}

impl From<ErrorCode> for Rejection {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, records: Vec::new(), log_start: None }
    }
}

/// The log start offset for a rejection; unknown while the disk hangs.
pub(super) fn log_start(partition: &Partition) -> Offset {
    if partition.is_responsive() { partition.watermarks().log_start } else { Offset::NONE }
}
