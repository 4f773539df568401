//! Predicts which of a reversal's requests the source refuses. Kafka has no dry run for a write.

use std::collections::BTreeMap;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::admin::Problem;
use crate::batches::RawBatch;
use crate::cursor::source_error;
use crate::write_back::Write;

/// What one topic of the source accepts from the mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteLimits {
    /// Why it takes no records, and why no markers.
    pub records: Option<Problem>,
    pub markers: Option<Problem>,
    pub age_max_ms: Option<i64>,
    pub bytes_max: Option<usize>,
    /// A batch must also fit into one segment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_bytes: Option<usize>,
    pub needs_keys: bool,
}

/// The fix is the one that the reversal would report.
pub fn refusal(cause: impl Into<String>, code: ErrorCode) -> Problem {
    Problem::new(cause, source_error(code).fix)
}

impl WriteLimits {
    #[must_use]
    pub fn of_configs(configs: &BTreeMap<String, String>) -> Self {
        let get = |key: &str| configs.get(key).map_or("", String::as_str);
        let is_old =
            ["0.8", "0.9", "0.10"].iter().any(|old| get("message.format.version").starts_with(old));
        let cause = "the source's topic has a message format without idempotent writes";
        let has_own_times = get("message.timestamp.type") == "LogAppendTime";
        Self {
            records: is_old.then(|| refusal(cause, ErrorCode::UnsupportedForMessageFormat)),
            markers: None,
            age_max_ms: get("message.timestamp.before.max.ms")
                .parse()
                .ok()
                .filter(|limit| *limit < i64::MAX && !has_own_times),
            bytes_max: get("max.message.bytes").parse().ok(),
            segment_bytes: get("segment.bytes").parse().ok(),
            needs_keys: get("cleanup.policy").contains("compact"),
        }
    }

    /// The size to which a reversal would split its batches.
    #[must_use]
    pub fn batch_bytes_max(&self) -> usize {
        [self.bytes_max, self.segment_bytes].into_iter().flatten().min().unwrap_or(usize::MAX)
    }

    pub fn check(&self, write: Write, now: Timestamp) -> Result<(), Problem> {
        let Write::Batch { bytes, .. } = write else {
            return self.markers.clone().map_or(Ok(()), Err);
        };
        self.records.clone().map_or(Ok(()), Err)?;
        if self.bytes_max.is_some_and(|limit| bytes.len() > limit) {
            return Err(refusal(
                "a batch is larger than the source accepts",
                ErrorCode::MessageTooLarge,
            ));
        }
        if self.segment_bytes.is_some_and(|limit| bytes.len() > limit) {
            return Err(refusal(
                "a batch is larger than a segment of the source's topic",
                ErrorCode::RecordListTooLarge,
            ));
        }
        if self.age_max_ms.is_none() && !self.needs_keys {
            return Ok(());
        }
        let unreadable = |cause| Problem::new(cause, "check the partition with `ottla log verify`");
        let batch = RawBatch::parse(bytes).map_err(unreadable)?;
        let records = batch.records().map_err(unreadable)?;
        if self.needs_keys && records.iter().flatten().any(|record| record.key.is_none()) {
            let cause = "records have no key, and the source's topic is compacted";
            return Err(Problem::new(cause, "set cleanup.policy=delete on the source's topic"));
        }
        let Some(limit) = self.age_max_ms else { return Ok(()) };
        let is_old = |at: Timestamp| at != Timestamp::NONE && now.0.saturating_sub(at.0) > limit;
        if records.iter().flatten().any(|record| is_old(record.timestamp)) {
            return Err(refusal(
                format!("records are older than the {limit} ms that the source accepts"),
                ErrorCode::InvalidTimestamp,
            ));
        }
        Ok(())
    }
}
