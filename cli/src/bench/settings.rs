//! Decides which client settings apply to each workload, and resolves them with the workload's flags.
//!
//! Invariant: a producer or consumer setting either takes effect or causes a warning.

use std::time::Duration;

use ottla_client::fetcher::FetchSettings;
use ottla_client::producer::{Acks, ProducerSettings};
use ottla_protocol::records::Compression;

use crate::context::warn;
use crate::failure::Failure;
use crate::settings::Settings;
use crate::settings::records::FETCH_LIMITS;

use super::Workload;

/// Kafka's defaults of `batch.size` and `fetch.max.bytes`.
const BATCH_BYTES: usize = 16_384;
const FETCH_BYTES: i32 = 50 << 20;
/// The batch size for filling the temporary topic.
const FILL_BATCH_BYTES: usize = 256 << 10;
/// Short, so that the reader of `bench e2e` notices the end of the load soon.
const E2E_MAX_WAIT: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(super) struct BenchSettings {
    pub(super) producer: ProducerSettings,
    pub(super) fetch: FetchSettings,
    /// The codec, if one was given. Values are then JSON log lines instead of random bytes.
    pub(super) compression: Option<Compression>,
    pub(super) transaction_timeout: Duration,
}

impl BenchSettings {
    pub(super) fn resolve(mut given: Settings, load: Workload<'_>) -> Result<Self, Failure> {
        let mut producer = ProducerSettings::default();
        let mut fetch = FetchSettings { max_bytes: FETCH_BYTES, ..FetchSettings::default() };
        match load {
            Workload::Produce(args) => {
                producer.batch_bytes = BATCH_BYTES;
                given = given
                    .with_flag("acks", args.acks.as_deref())
                    .with_flag("compression.type", args.compression.as_deref());
            }
            Workload::Consume(_) => producer.batch_bytes = FILL_BATCH_BYTES,
            Workload::E2e(args) => {
                fetch.max_wait = E2E_MAX_WAIT;
                given = given.with_flag("acks", args.acks.as_deref());
            }
            Workload::Transactions(_) => {}
        }
        let idempotent = given.boolean("enable.idempotence")?;
        let command = format!("bench {}", load.name());
        let warnings = given.remove_unsupported(&command, |key, value| match key {
            "enable.idempotence" => idempotent == Some(matches!(load, Workload::Transactions(_))),
            _ => is_supported(load, key, value),
        });
        for warning in warnings {
            warn(&warning);
        }
        for key in &given.tuning_keys {
            warn(&format!("{key} has no effect on `ottla {command}`"));
        }
        let producer = given.producer(&producer)?;
        Ok(Self {
            compression: given.get("compression.type").and(Some(producer.compression)),
            producer,
            fetch: given.fetch(fetch)?,
            transaction_timeout: given.millis("transaction.timeout.ms", 60_000)?,
        })
    }

    /// The `acks` field of a Produce request.
    pub(super) fn acks(&self) -> i16 {
        if self.producer.acks == Acks::Leader { 1 } else { -1 }
    }

    pub(super) fn acks_name(&self) -> &'static str {
        if self.acks() == 1 { "1" } else { "all" }
    }
}

fn is_supported(load: Workload<'_>, key: &str, value: &str) -> bool {
    let is_fetch_key = key == "isolation.level" || FETCH_LIMITS.contains(&key);
    let is_batch_key = matches!(key, "compression.type" | "batch.size");
    match load {
        // With acks=0 there is no response to time or count.
        Workload::Produce(_) | Workload::E2e(_) if key == "acks" => value != "0",
        _ if key == "acks" => matches!(value, "all" | "-1"),
        Workload::Produce(_) => is_batch_key,
        Workload::Consume(args) => is_fetch_key || (is_batch_key && args.common.topic.is_none()),
        Workload::E2e(_) => is_fetch_key || key == "compression.type",
        // Each producer has its own transactional id, so that it fences no application.
        Workload::Transactions(_) => {
            is_batch_key
                || matches!(key, "buffer.memory" | "max.request.size" | "transaction.timeout.ms")
                || matches!(key, "delivery.timeout.ms" | "metadata.max.age.ms")
        }
    }
}
