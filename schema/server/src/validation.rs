//! Validates produced batches against the registry: finds their schemas, and chooses the thread for the work.
//!
//! [`records`] decides about each record. Invariant: an id is refused as unknown only by a state that was
//! read from the leader after the request arrived.

mod records;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_metadata::topics::TopicEntry;
use ottla_config::topic::SchemaValidation;
use ottla_platform::memory::{MemoryBudget, Purpose, Reservation};
use ottla_protocol::records::decompress::decompressed_len;
use ottla_protocol::records::validate::{validate_and_decompress, validation_bytes};
use ottla_protocol::records::{
    Batch, Codec, RecordIter, ValidatedBatch, ValidationError, ValidationRules, validate,
};
use ottla_registry::State;
use ottla_replication::workers;
use tokio::sync::OwnedSemaphorePermit;

use self::records::{BatchCheck, Findings, Part, Schemas, UsedIds};
use crate::error::RegistryError;
use crate::registry::Registry;

/// The uncompressed bytes that one request may scan on a runtime worker, which Raft needs too.
const WORKER_BYTES: usize = 4 << 20;
/// A batch is decompressed whole. It may take an eighth of the broker's memory, or this much.
const DECOMPRESSED_LIMIT_MIN: usize = 32 << 20;
/// Validating a byte of payload counts as scanning this many.
const PAYLOAD_WEIGHT: usize = 4;
/// The connection's later requests wait meanwhile. Five pipelined ones stay within a client's usual 30 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a lookup that the leader could not satisfy either.
const LOOKUP_BACKOFF: Duration = Duration::from_millis(50);

/// Why a batch for a topic with schema validation is rejected.
#[derive(Debug)]
pub enum BatchRejection {
    /// It breaks a rule that does not concern schemas.
    Batch(ValidationError),
    /// The first invalid records: the index in the batch, and a message. Never empty.
    Records(Vec<(i32, String)>),
    /// A schema cannot be looked up. A retry may succeed.
    Registry(RegistryError),
}

/// Validates the batches of one Produce request. It catches up with the registry's leader at most once.
#[derive(Debug)]
pub struct Validator<'a> {
    registry: &'a Registry,
    state: Arc<State>,
    caught_up: Option<Result<(), RegistryError>>,
    /// What is left of [`WORKER_BYTES`].
    worker_bytes: usize,
    /// Held until the end of an expensive batch.
    permit: Option<[OwnedSemaphorePermit; 2]>,
    budget: &'a MemoryBudget,
    /// For the decompressed records of the current batch.
    memory: Option<Reservation>,
}

impl<'a> Validator<'a> {
    #[must_use]
    pub fn new(registry: &'a Registry, budget: &'a MemoryBudget) -> Self {
        let state = registry.state();
        Self {
            registry,
            state,
            caught_up: None,
            worker_bytes: WORKER_BYTES,
            permit: None,
            budget,
            memory: None,
        }
    }

    /// Runs all further work outside the runtime's workers.
    pub const fn mark_expensive(&mut self) {
        self.worker_bytes = 0;
    }

    /// Checks a batch against the topic's general `rules` and its schema `settings`.
    ///
    /// # Errors
    /// The batch must not be appended.
    pub async fn validate(
        &mut self,
        topic: &TopicEntry,
        (rules, settings): (&ValidationRules, SchemaValidation),
        records: &Bytes,
    ) -> Result<ValidatedBatch, BatchRejection> {
        let result = match self.decompress(topic, rules, records).await {
            Ok((batch, plain)) => {
                let records = RecordIter::new(&batch.header, &plain);
                let checked = self.check(topic, settings, &records, plain.len()).await;
                checked.map(|()| batch)
            }
            Err(error) => Err(BatchRejection::Batch(error)),
        };
        (self.permit, self.memory) = (None, None);
        let counter = match &result {
            Err(BatchRejection::Records(_)) => &self.registry.invalid_batches,
            Err(BatchRejection::Registry(_)) => &self.registry.unchecked_batches,
            Ok(_) | Err(BatchRejection::Batch(_)) => return result,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        result
    }

    async fn decompress(
        &mut self,
        topic: &TopicEntry,
        rules: &ValidationRules,
        records: &Bytes,
    ) -> Result<(ValidatedBatch, Bytes), ValidationError> {
        let now = self.registry.parts.clock.now().wall;
        let compressed = Batch::parse(records).ok().and_then(|batch| {
            let codec = batch.header().attributes.codec().filter(|codec| *codec != Codec::None)?;
            Some((codec, batch.payload()))
        });
        let limited = |bytes: usize| ValidationRules {
            decompressed_bytes_max: rules.decompressed_bytes_max.min(bytes),
            ..*rules
        };
        // Any error is found again under the topic's own rules.
        if self.worker_bytes > 0
            && let Ok(valid) = validate_and_decompress(records, &limited(self.worker_bytes), now)
            && self.keep_with_request(compressed.map_or(0, |_| valid.1.len()))
        {
            return Ok(valid);
        }
        let limit = (self.budget.total() / 8).max(DECOMPRESSED_LIMIT_MIN);
        let (mut rules, codecs) = (limited(limit), validation_bytes(records, rules));
        self.reserve(topic, codecs).await;
        if let Some((codec, payload)) = compressed {
            let len = workers::computing(|| {
                // An error in the header takes precedence.
                decompressed_len(codec, payload, rules.decompressed_bytes_max).map_err(|error| {
                    validate(records, &rules, now).err().unwrap_or_else(|| error.into())
                })
            })?;
            rules = limited(len);
            self.reserve(topic, codecs + len).await;
        }
        workers::computing(|| validate_and_decompress(records, &rules, now))
    }

    /// Tries to count decompressed records as part of the request, where they can wait for a permit.
    fn keep_with_request(&mut self, bytes: usize) -> bool {
        let memory = self.budget.pool(Purpose::Requests).try_reserve(bytes);
        memory.map(|memory| self.memory = Some(memory)).is_some()
    }

    /// Takes the permit first. Permit holders wait for this pool, so its holders must not wait for one.
    async fn reserve(&mut self, topic: &TopicEntry, bytes: usize) {
        (self.worker_bytes, self.memory) = (0, None);
        self.acquire_permit(topic).await;
        self.memory = Some(self.budget.pool(Purpose::Decompression).reserve(bytes).await);
    }

    async fn acquire_permit(&mut self, topic: &TopicEntry) {
        if self.permit.is_none() {
            self.permit = Box::pin(workers::computation_permit(topic.id.as_u128())).await;
        }
    }

    async fn check(
        &mut self,
        topic: &TopicEntry,
        settings: SchemaValidation,
        records: &RecordIter<'_>,
        bytes: usize,
    ) -> Result<(), BatchRejection> {
        for (part, rule) in [(Part::Key, settings.key), (Part::Value, settings.value)] {
            let Some(rule) = rule else { continue };
            let check = BatchCheck { topic: &topic.name, part, rule, records: records.clone() };
            let findings = self.check_part(topic, &check, bytes).await;
            let invalid = findings.map_err(BatchRejection::Registry)?.invalid;
            if !invalid.is_empty() {
                return Err(BatchRejection::Records(invalid));
            }
        }
        Ok(())
    }

    async fn check_part(
        &mut self,
        topic: &TopicEntry,
        check: &BatchCheck<'_>,
        bytes: usize,
    ) -> Result<Findings, RegistryError> {
        let used = self.run(topic, bytes, || check.used_ids()).await;
        loop {
            let state = Arc::clone(&self.state);
            if check.is_valid_by_schema_ids(&state, &used) {
                return Ok(Findings::default());
            }
            let schemas = self.load(&state, check, &used).await?;
            // Patterns and alternatives can make even a small JSON document expensive.
            let cost = if check.validates_json(&schemas) {
                WORKER_BYTES
            } else {
                bytes.saturating_mul(PAYLOAD_WEIGHT)
            };
            let findings = self.run(topic, cost, || check.findings(&state, &schemas)).await;
            if !findings.has_unknown_id {
                return Ok(findings);
            }
            if let Some(caught_up) = self.caught_up.clone() {
                let now = self.registry.parts.clock.now().mono;
                *self.registry.next_lookup.lock() = now.plus(LOOKUP_BACKOFF);
                return caught_up.map(|()| findings);
            }
            if bytes < WORKER_BYTES && self.keep_with_request(bytes) {
                // Other producers need the permit while this one waits.
                self.permit = None;
            }
            Box::pin(self.catch_up()).await;
        }
    }

    async fn load<'s>(
        &self,
        state: &'s State,
        check: &BatchCheck<'_>,
        used: &UsedIds,
    ) -> Result<Schemas<'s>, RegistryError> {
        let mut schemas = Schemas::new();
        for id in &used.ids {
            let schema = check.find(state, *id);
            let parsed = match &schema {
                Some(schema) if check.needs_parsing() => Some(self.registry.parse(schema).await?),
                _ => None,
            };
            schemas.insert(*id, schema.map(|schema| (schema, parsed)));
        }
        Ok(schemas)
    }

    async fn catch_up(&mut self) {
        let registry = self.registry;
        let (clock, not_before) = (&registry.parts.clock, *registry.next_lookup.lock());
        if clock.now().mono < not_before {
            clock.sleep_until(not_before).await;
        }
        let current = registry.current_state_within(LOOKUP_TIMEOUT).await;
        if let Ok(state) = &current {
            self.state = Arc::clone(state);
        }
        self.caught_up = Some(current.map(drop));
    }

    /// Runs a step on this worker if the request's budget covers its cost, and otherwise outside the workers.
    async fn run<T>(&mut self, topic: &TopicEntry, cost: usize, step: impl FnOnce() -> T) -> T {
        self.worker_bytes = self.worker_bytes.saturating_sub(cost);
        if self.worker_bytes > 0 {
            return step();
        }
        self.acquire_permit(topic).await;
        workers::computing(step)
    }
}
