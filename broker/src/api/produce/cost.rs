//! Estimates the CPU time needed to validate a Produce request's batches.
//!
//! Expensive validation waits for its memory, and runs outside the runtime's workers.
//! This never changes its result.

use bytes::Bytes;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::validate::TopicCompression;
use ottla_protocol::records::{
    BatchHeader, Codec, ValidatedBatch, ValidationError, ValidationRules, validate,
};

use super::state::ProduceState;

/// What one request may spend on a worker, in nanoseconds by the estimates below.
const WORKER_BUDGET: usize = 10_000_000;
/// How far compressed records usually expand.
const USUAL_EXPANSION: usize = 8;
/// How far a batch may expand on a worker. A decoder touches no more of its window than that.
const WORKER_BYTES_MAX: usize = 8 << 20;
/// A batch that expands beyond both leaves the worker, so that tiny requests cannot keep the workers busy.
const EXPANSION_MAX: usize = 32;
const ANY_EXPANSION_BYTES: usize = 1 << 20;

/// A request's estimated cost, which decides where its batches are validated.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ValidationCost {
    estimate: usize,
    recompresses: bool,
    /// Whether a topic of the request has schema validation.
    pub(super) has_schemas: bool,
}

impl ValidationCost {
    pub(super) fn for_request(request: &ProduceState, version: i16) -> Self {
        let mut cost = Self::default();
        for topic in &request.topics {
            let Some(entry) = &topic.entry else { continue };
            cost.has_schemas |= entry.config.schema_validation.is_some();
            for records in topic.partitions.iter().filter_map(|write| write.pending_records()) {
                cost.add(records, entry.rules_for(version));
            }
        }
        cost
    }

    fn add(&mut self, records: &[u8], rules: &ValidationRules) {
        let codec = BatchHeader::parse(records).ok().and_then(|header| header.attributes.codec());
        let Some(source) = codec else { return };
        // Nanoseconds for an uncompressed byte.
        let (expansion, decode) = match source {
            Codec::None => (1, 0),
            Codec::Gzip => (USUAL_EXPANSION, 3),
            Codec::Snappy | Codec::Lz4 | Codec::Zstd => (USUAL_EXPANSION, 1),
        };
        let encode = match rules.compression {
            TopicCompression::Fixed(target) if target.codec() != source => match target.codec() {
                Codec::None | Codec::Snappy | Codec::Lz4 => 4,
                Codec::Zstd if target.level() <= 3 => 10,
                // Setting up the encoder alone takes many milliseconds.
                Codec::Zstd if target.level() > 9 => WORKER_BUDGET,
                Codec::Gzip | Codec::Zstd => 100,
            },
            _ => 0,
        };
        let estimate = records.len().saturating_mul(expansion * (decode + encode));
        self.estimate = self.estimate.saturating_add(estimate);
        self.recompresses |= encode > 0;
    }

    pub(super) const fn is_expensive_recompression(self) -> bool {
        self.recompresses && self.estimate > WORKER_BUDGET
    }

    /// Validates one of the request's batches, unless that is too expensive for a worker.
    pub(super) fn validate_on_worker(
        self,
        records: &Bytes,
        rules: &ValidationRules,
        now: Timestamp,
    ) -> Option<Result<ValidatedBatch, ValidationError>> {
        let Some(headroom) = WORKER_BUDGET.checked_div(self.estimate) else {
            return Some(validate(records, rules, now));
        };
        if headroom == 0 {
            return None;
        }
        // Only decompression shows how far a batch expands: it stops at twice its share of the budget.
        let share = records.len().saturating_mul(2 * USUAL_EXPANSION * headroom);
        let usual = records.len().saturating_mul(EXPANSION_MAX);
        let share = share.min(usual.max(ANY_EXPANSION_BYTES));
        let decompressed_bytes_max = rules.decompressed_bytes_max.min(share).min(WORKER_BYTES_MAX);
        match validate(records, &ValidationRules { decompressed_bytes_max, ..*rules }, now) {
            Err(ValidationError::DecompressedTooLarge { .. }) => None,
            result => Some(result),
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};

    use super::*;

    fn batch_with_cost(
        bytes: usize,
        codec: Codec,
        rules: &ValidationRules,
    ) -> (Bytes, ValidationCost) {
        let (mut batch, value) = (BatchBuilder::new(Compression::new(codec, None)), vec![0; bytes]);
        batch.push(NewRecord { value: Some(&value), ..NewRecord::at(Timestamp(0)) }).unwrap();
        let (batch, mut cost) = (batch.build().unwrap(), ValidationCost::default());
        cost.add(&batch, rules);
        (batch, cost)
    }

    #[test]
    fn only_expensive_recompression_is_queued() {
        let is_queued = |bytes, source, target, level| {
            let compression = TopicCompression::Fixed(Compression::new(target, level));
            let rules = ValidationRules { compression, ..ValidationRules::default() };
            batch_with_cost(bytes, source, &rules).1.is_expensive_recompression()
        };
        assert!(is_queued(100, Codec::None, Codec::Zstd, Some(19)));
        assert!(is_queued(1 << 20, Codec::None, Codec::Gzip, None));
        assert!(!is_queued(16 << 10, Codec::None, Codec::Gzip, None));
        assert!(!is_queued(1 << 20, Codec::Zstd, Codec::Zstd, Some(19)));
    }

    #[test]
    fn a_batch_that_expands_beyond_the_workers_budget_leaves_the_worker() {
        let rules = ValidationRules::default();
        let (batch, cost) = batch_with_cost(3 * WORKER_BUDGET, Codec::Zstd, &rules);
        assert!(cost.estimate < WORKER_BUDGET);
        assert!(cost.validate_on_worker(&batch, &rules, Timestamp(0)).is_none());
    }
}
