//! Writes records that no member accepts to the group's dead letter topic (KIP-1191).
//!
//! Checks that the topic may be used, builds the dead letters and retries failed writes. It does not decide
//! which records are dead-lettered.
//!
//! Invariant: a record is archived once its dead letter is written. If the topic is permanently unusable, the
//! error is logged and the records are archived without dead letters. The same holds for a single dead letter
//! that the topic rejects in every form.

mod originals;
mod retry;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName as WireName};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::metadata::{ConfigResource, TopicImage};
use ottla_platform::failures::Subject;
use ottla_protocol::backoff::Backoff;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, Timestamp};
use ottla_protocol::records::{BatchBuilder, Codec, Compression, NewRecord};
use ottla_replication::workers;

use super::group_config::{DeadLetterTarget, ShareGroupConfig};
use super::handle::PendingDeadLetter;
use super::{ShareHandle, SharePartitionManager};
use originals::Originals;
use retry::{Attempt, Contents, Rejection};

/// The maximum number of dead letters in one batch.
const BATCH_RECORDS_MAX: usize = 500;
/// The last version of Produce that names topics.
const PRODUCE_VERSION: i16 = 12;
const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// A batch does not record its compression level. A high one makes a copy fit where the original did.
const COMPRESSION_LEVEL: i32 = 9;

const ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";

/// The reason why dead letters were not written.
enum WriteError {
    /// A retry may succeed.
    Retriable(String),
    /// The configuration must be changed.
    Permanent(String),
    /// The topic rejects the contents of the batch.
    Rejected(Rejection, String),
}

impl SharePartitionManager {
    /// Writes dead letters until no record is waiting for one.
    pub(super) async fn drain_dead_letters(self: Arc<Self>, handle: Arc<ShareHandle>) {
        let mut backoff = BACKOFF;
        while let Some(pending) = handle.next_dead_letters(BATCH_RECORDS_MAX) {
            let config = self.group_config(&handle.key().group);
            let written = match &config.dead_letters {
                Some(target) => self.write_batch(&handle, &pending, target, &config).await,
                None => {
                    Err(WriteError::Permanent("the group has no dead letter topic any more".into()))
                }
            };
            let (group, partition) = (&handle.key().group, handle.partition().name());
            let (count, failure) = match written {
                Ok(count) => (count, None),
                Err(WriteError::Permanent(reason)) => (pending.len(), Some(reason)),
                Err(WriteError::Rejected(_, reason)) => (1, Some(reason)),
                Err(WriteError::Retriable(reason)) => {
                    tracing::warn!(%group, %partition, %reason, "cannot write dead letters; retrying");
                    handle.fail_dead_letters(reason);
                    self.clock.sleep_until(self.clock.now().mono.plus(backoff.advance())).await;
                    continue;
                }
            };
            let done = &pending[..count];
            if let (Some(reason), Some(first), Some(last)) = (&failure, done.first(), done.last()) {
                tracing::error!(%group, %partition, first = first.offset, last = last.offset,
                    count, %reason, "records are dropped without a dead letter");
                self.dropped.lock().insert(Subject::partition(partition), reason.clone());
            }
            backoff = BACKOFF;
            handle.complete_dead_letters(done, failure.is_none());
            self.persist(&handle);
        }
    }

    /// Writes the first of these dead letters in one batch, and returns how many. [`WriteError::Rejected`] is
    /// about the first one alone.
    async fn write_batch(
        &self,
        handle: &ShareHandle,
        pending: &[PendingDeadLetter],
        target: &DeadLetterTarget,
        config: &ShareGroupConfig,
    ) -> Result<usize, WriteError> {
        let destination = self.resolve_destination(handle, target).await?;
        let mut originals = Originals::default();
        if target.copy_records {
            let offsets: Vec<i64> = pending.iter().map(|letter| letter.offset).collect();
            originals = Originals::read(self, handle.partition(), &offsets)
                .await
                .map_err(WriteError::Retriable)?;
        }
        let count =
            pending.partition_point(|entry| originals.full_at.is_none_or(|end| entry.offset < end));
        let mut attempt = Attempt::first(count, target.copy_records);
        let mut last_rejection = String::new();
        loop {
            let now = self.clock.now().wall;
            let build = || build_batch(handle, pending, &originals, attempt, config, now);
            let built = if attempt.contents == Contents::Compressed {
                workers::computing(build)
            } else {
                build()
            };
            let written = match built {
                Ok(batch) => self.produce(target, destination, batch).await,
                Err(error) => Err(error),
            };
            match written {
                Err(WriteError::Rejected(rejection, reason)) => {
                    last_rejection.clone_from(&reason);
                    attempt =
                        attempt.after(rejection).ok_or(WriteError::Rejected(rejection, reason))?;
                }
                Ok(())
                    if matches!(attempt.contents, Contents::WithoutValue | Contents::Omitted) =>
                {
                    let (group, partition) = (&handle.key().group, handle.partition().name());
                    let offset = pending.first().map(|letter| letter.offset);
                    tracing::warn!(%group, %partition, offset, reason = last_rejection,
                        "a dead letter is written without the record's value");
                    return Ok(attempt.count);
                }
                written => return written.map(|()| attempt.count),
            }
        }
    }

    async fn produce(
        &self,
        target: &DeadLetterTarget,
        (leader, index): (NodeId, i32),
        records: Bytes,
    ) -> Result<(), WriteError> {
        let data = PartitionProduceData::default().with_index(index).with_records(Some(records));
        let topic = TopicProduceData::default()
            .with_name(WireName(StrBytes::from_string(target.topic.to_string())))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(i32::try_from(PRODUCE_TIMEOUT.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(vec![topic]);
        let response =
            self.persister.requests.send(leader, PRODUCE_VERSION, &request, PRODUCE_TIMEOUT).await;
        let response = response.map_err(|error| WriteError::Retriable(error.to_string()))?;
        let written =
            response.responses.first().and_then(|topic| topic.partition_responses.first());
        let code = written
            .map_or(ErrorCode::UnknownServerError, |entry| ErrorCode::from_code(entry.error_code));
        let mut reason = format!("{}: {code}", target.topic);
        if let Some(message) = written.and_then(|entry| entry.error_message.as_deref()) {
            reason = format!("{reason}: {message}");
        }
        match code {
            ErrorCode::None => Ok(()),
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                Err(WriteError::Rejected(Rejection::TooLarge, reason))
            }
            ErrorCode::InvalidRecord => Err(WriteError::Rejected(Rejection::InvalidRecord, reason)),
            _ => Err(WriteError::Retriable(reason)),
        }
    }

    /// The leader and index of the partition that receives this share partition's dead letters. Creates the
    /// topic if that is allowed.
    async fn resolve_destination(
        &self,
        handle: &ShareHandle,
        target: &DeadLetterTarget,
    ) -> Result<(NodeId, i32), WriteError> {
        let name = &target.topic;
        let config = self.config.get();
        let config = &config.broker.shares.dead_letters;
        if name.starts_with("__") || !name.starts_with(&config.prefix) {
            let prefix = &config.prefix;
            return Err(WriteError::Permanent(format!("{name} does not begin with `{prefix}`")));
        }
        if target.is_broker_default && *name == handle.partition().name().topic {
            // A group that reads the common dead letter topic would get its own dead letters for ever.
            return Err(WriteError::Permanent(format!(
                "{name} is the topic that the records come from"
            )));
        }
        if self.leaders.image().topic(name).is_none() {
            if !config.auto_create {
                return Err(WriteError::Permanent(format!(
                    "{name} does not exist, and errors.deadletterqueue.auto.create.topics.enable is \
                     false"
                )));
            }
            let failed = self.persister.controller.create_missing(vec![name.to_string()]).await;
            if let Some((_, code)) = failed.first() {
                return Err(WriteError::Retriable(format!("{name} cannot be created: {code}")));
            }
        }
        let image = self.leaders.image();
        let topic = image.topic(name).ok_or_else(|| {
            WriteError::Retriable(format!("{name} is not in this broker's metadata yet"))
        })?;
        let enabled = image.config(&ConfigResource::topic(&**name), ENABLE_KEY).unwrap_or_default();
        if !enabled.trim().eq_ignore_ascii_case("true") {
            return Err(WriteError::Permanent(format!("{ENABLE_KEY} of {name} is false")));
        }
        let index = destination_index(topic, handle.key().partition);
        let state = topic.partition(PartitionId(index));
        let view = state.map(|state| self.leaders.view(topic.id, PartitionId(index), state));
        let leader = view.and_then(|view| view.leader);
        let leader =
            leader.ok_or_else(|| WriteError::Retriable(format!("{name}-{index} has no leader")))?;
        Ok((leader, index))
    }
}

fn destination_index(topic: &TopicImage, partition: i32) -> i32 {
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
    partition.rem_euclid(count)
}

/// Builds one batch of dead letters.
fn build_batch(
    handle: &ShareHandle,
    pending: &[PendingDeadLetter],
    originals: &Originals,
    attempt: Attempt,
    config: &ShareGroupConfig,
    now: Timestamp,
) -> Result<Bytes, WriteError> {
    let failed = |error: &dyn std::fmt::Display| {
        WriteError::Rejected(Rejection::TooLarge, error.to_string())
    };
    let (key, name) = (handle.key(), handle.partition().name());
    let partition = key.partition.to_string();
    let first = pending.first().and_then(|entry| originals.records.get(&entry.offset));
    // Every client reads gzip, and only zstd compresses better.
    let codec = match (attempt.contents, first.and_then(|original| original.codec)) {
        (Contents::Compressed, Some(Codec::Zstd)) => Codec::Zstd,
        (Contents::Compressed, _) => Codec::Gzip,
        _ => Codec::None,
    };
    let mut builder = BatchBuilder::new(Compression::new(codec, Some(COMPRESSION_LEVEL)));
    for entry in &pending[..attempt.count] {
        let (at, deliveries) = (entry.offset.to_string(), entry.deliveries.to_string());
        let message = if entry.deliveries >= config.limits.deliveries_max {
            "No member accepted the record in as many deliveries as it may have."
        } else {
            "A member rejected the record."
        };
        let (copy, omitted) = match (attempt.contents, originals.records.get(&entry.offset)) {
            (Contents::NoCopy, _) => (None, None),
            (Contents::Omitted, _) | (_, None) => (None, Some("key,value,headers")),
            (Contents::WithoutValue, copy) => (copy, Some("value")),
            (Contents::Whole | Contents::Compressed, copy) => (copy, None),
        };
        let mut headers: Vec<(&str, Option<&[u8]>)> = copy
            .iter()
            .flat_map(|copy| &copy.headers)
            .map(|(name, value)| (name.as_str(), value.as_deref()))
            .collect();
        headers.extend([
            ("__dlq.errors.topic", Some(name.topic.as_bytes())),
            ("__dlq.errors.partition", Some(partition.as_bytes())),
            ("__dlq.errors.offset", Some(at.as_bytes())),
            ("__dlq.errors.group", Some(key.group.as_bytes())),
            ("__dlq.errors.delivery.count", Some(deliveries.as_bytes())),
            ("__dlq.errors.message", Some(message.as_bytes())),
        ]);
        headers.extend(omitted.map(|parts| ("__dlq.errors.omitted", Some(parts.as_bytes()))));
        let added_key = attempt.adds_keys.then(|| format!("{}:{partition}:{at}", name.topic));
        let letter = NewRecord {
            timestamp: now,
            key: copy
                .and_then(|copy| copy.key.as_deref())
                .or_else(|| added_key.as_deref().map(str::as_bytes)),
            value: copy.and_then(|copy| copy.value.as_deref()).filter(|_| omitted.is_none()),
            headers: &headers,
        };
        builder.push(letter).map_err(|error| failed(&error))?;
    }
    builder.build().map_err(|error| failed(&error))
}
