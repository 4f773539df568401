//! Records that no member accepts, on their way to the group's dead letter topic (KIP-1191).
//!
//! Owns: whether the topic may be used, what is written there, and trying again. Never: decides that a record
//! is given up. Invariant: a record is done with once its letter is written. Where the group's topic cannot
//! be used, which no time heals, the log says so, and the records are let go of as without one. The same
//! holds for a single dead letter that the topic refuses in every form.

mod originals;
mod retry;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TopicName as WireName};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::metadata::{ConfigResource, TopicImage};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, PartitionId, Timestamp};
use ottla_protocol::records::{BatchBuilder, Codec, NewRecord};

use super::rules::{DeadLetters, GroupRules};
use super::shared::PendingLetter;
use super::{Shared, Sharing};
use originals::Originals;
use retry::{Attempt, Refusal};

/// Letters in one batch.
const LETTERS_MAX: usize = 500;
/// The last version of Produce that names topics.
const PRODUCE: i16 = 12;
const WRITTEN_WITHIN: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

const ENABLED: &str = "errors.deadletterqueue.group.enable";

/// Why a letter is not written.
enum Unwritten {
    /// Another try may do better.
    Yet(String),
    /// Somebody has to change settings.
    Ever(String),
    /// The topic refuses the contents of the batch.
    Refused(Refusal, String),
}

impl Sharing {
    /// Writes what is dying, until nothing is.
    pub(super) async fn bury(self: Arc<Self>, shared: Arc<Shared>) {
        let mut pause = FIRST_PAUSE;
        while let Some(pending) = shared.next_dying(LETTERS_MAX) {
            let rules = self.rules(&shared.key().group);
            let written = match &rules.dead_letters {
                Some(to) => self.write_letters(&shared, &pending, to, &rules).await,
                None => Err(Unwritten::Ever("the group has no dead letter topic any more".into())),
            };
            let (group, partition) = (&shared.key().group, shared.partition().name());
            let (count, failure) = match written {
                Ok(count) => (count, None),
                Err(Unwritten::Ever(reason)) => (pending.len(), Some(reason)),
                Err(Unwritten::Refused(_, reason)) => (1, Some(reason)),
                Err(Unwritten::Yet(reason)) => {
                    tracing::warn!(%group, %partition, %reason, "dead letters wait");
                    self.clock.sleep_until(self.clock.now().mono.plus(pause)).await;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                    continue;
                }
            };
            let done = &pending[..count];
            if let (Some(reason), Some(first), Some(last)) = (&failure, done.first(), done.last()) {
                tracing::error!(%group, %partition, first = first.offset, last = last.offset,
                    count, %reason, "records are dropped without a dead letter");
            }
            pause = FIRST_PAUSE;
            shared.buried(done, failure.is_none());
            self.write(&shared);
        }
    }

    /// Writes the first of these dead letters in one batch, and returns how many. [`Unwritten::Refused`] is
    /// about the first one alone.
    async fn write_letters(
        &self,
        shared: &Shared,
        pending: &[PendingLetter],
        to: &DeadLetters,
        rules: &GroupRules,
    ) -> Result<usize, Unwritten> {
        let destination = self.grave(shared, to).await?;
        let mut originals = Originals::default();
        if to.copies {
            let offsets: Vec<i64> = pending.iter().map(|letter| letter.offset).collect();
            originals = Originals::read(self, shared.partition(), &offsets)
                .await
                .map_err(Unwritten::Yet)?;
        }
        let count =
            pending.partition_point(|of| originals.full_at.is_none_or(|end| of.offset < end));
        let mut attempt = Attempt::first(count, to.copies);
        loop {
            let now = self.clock.now().wall;
            let written = match letters(shared, pending, &originals, attempt, rules, now) {
                Ok(batch) => self.produce(to, destination, batch).await,
                Err(unwritten) => Err(unwritten),
            };
            match written {
                Err(Unwritten::Refused(refusal, reason)) => {
                    attempt = attempt.after(refusal).ok_or(Unwritten::Refused(refusal, reason))?;
                }
                written => return written.map(|()| attempt.count),
            }
        }
    }

    async fn produce(
        &self,
        to: &DeadLetters,
        (leader, index): (NodeId, i32),
        records: Bytes,
    ) -> Result<(), Unwritten> {
        let data = PartitionProduceData::default().with_index(index).with_records(Some(records));
        let topic = TopicProduceData::default()
            .with_name(WireName(StrBytes::from_string(to.topic.to_string())))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(i32::try_from(WRITTEN_WITHIN.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(vec![topic]);
        let answer = self.keeper.requests.ask(leader, PRODUCE, &request, WRITTEN_WITHIN).await;
        let answer = answer.map_err(|error| Unwritten::Yet(error.to_string()))?;
        let written = answer.responses.first().and_then(|topic| topic.partition_responses.first());
        let code =
            written.map_or(ErrorCode::UnknownServerError, |of| ErrorCode::from_code(of.error_code));
        let reason = format!("{}: {code}", to.topic);
        match code {
            ErrorCode::None => Ok(()),
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                Err(Unwritten::Refused(Refusal::TooLarge, reason))
            }
            ErrorCode::InvalidRecord => Err(Unwritten::Refused(Refusal::InvalidRecord, reason)),
            _ => Err(Unwritten::Yet(reason)),
        }
    }

    /// The partition that takes the letters of this one, and who leads it. The topic is made if that is
    /// allowed.
    async fn grave(&self, shared: &Shared, to: &DeadLetters) -> Result<(NodeId, i32), Unwritten> {
        let name = &to.topic;
        let config = self.config.get();
        let config = &config.broker.shares.dead_letters;
        if name.starts_with("__") || !name.starts_with(&config.prefix) {
            let prefix = &config.prefix;
            return Err(Unwritten::Ever(format!("{name} does not begin with `{prefix}`")));
        }
        if to.is_broker_default && *name == shared.partition().name().topic {
            // A group that reads the common dead letter topic would get its own dead letters for ever.
            return Err(Unwritten::Ever(format!("{name} is the topic that the records come from")));
        }
        if self.leaders.image().topic(name).is_none() {
            if !config.auto_create {
                return Err(Unwritten::Ever(format!(
                    "{name} does not exist, and errors.deadletterqueue.auto.create.topics.enable is \
                     false"
                )));
            }
            let failed = self.keeper.orders.create_missing(vec![name.to_string()]).await;
            if let Some((_, code)) = failed.first() {
                return Err(Unwritten::Yet(format!("{name} cannot be created: {code}")));
            }
        }
        let image = self.leaders.image();
        let topic = image.topic(name).ok_or_else(|| Unwritten::Yet(format!("{name} is new")))?;
        let enabled = image.config(&ConfigResource::topic(&**name), ENABLED).unwrap_or_default();
        if !enabled.trim().eq_ignore_ascii_case("true") {
            return Err(Unwritten::Ever(format!("{ENABLED} of {name} is false")));
        }
        let index = index(topic, shared.key().partition);
        let state = topic.partition(PartitionId(index));
        let view = state.map(|state| self.leaders.view(topic.id, PartitionId(index), state));
        let leader = view.and_then(|view| view.leader);
        let leader =
            leader.ok_or_else(|| Unwritten::Yet(format!("{name}-{index} has no leader")))?;
        Ok((leader, index))
    }
}

fn index(topic: &TopicImage, partition: i32) -> i32 {
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX).max(1);
    partition.rem_euclid(count)
}

/// One batch of letters.
fn letters(
    shared: &Shared,
    pending: &[PendingLetter],
    originals: &Originals,
    attempt: Attempt,
    rules: &GroupRules,
    now: Timestamp,
) -> Result<Bytes, Unwritten> {
    let failed =
        |error: &dyn std::fmt::Display| Unwritten::Refused(Refusal::TooLarge, error.to_string());
    let (key, name) = (shared.key(), shared.partition().name());
    let partition = key.partition.to_string();
    let mut builder = BatchBuilder::new(Codec::None.into());
    for of in &pending[..attempt.count] {
        let (at, deliveries) = (of.offset.to_string(), of.deliveries.to_string());
        let why = if of.deliveries >= rules.limits.deliveries_max {
            "No member accepted the record in as many deliveries as it may have."
        } else {
            "A member rejected the record."
        };
        let copy = originals.records.get(&of.offset).filter(|_| attempt.copies);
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
            ("__dlq.errors.message", Some(why.as_bytes())),
        ]);
        let added_key = attempt.adds_keys.then(|| format!("{}:{partition}:{at}", name.topic));
        let letter = NewRecord {
            timestamp: now,
            key: copy
                .and_then(|copy| copy.key.as_deref())
                .or_else(|| added_key.as_deref().map(str::as_bytes)),
            value: copy.and_then(|copy| copy.value.as_deref()),
            headers: &headers,
        };
        builder.push(letter).map_err(|error| failed(&error))?;
    }
    builder.build().map_err(|error| failed(&error))
}
