//! The share group workload: members acquire records and acknowledge them promptly, late or never.
//!
//! One member reads the dead letter topic at the end. The members check nothing.

use std::collections::VecDeque;
use std::io::{self, Error, ErrorKind};
use std::time::Duration;

use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch as AcknowledgedBatch,
};
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, GroupId, IncrementalAlterConfigsRequest,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::model::Uuid;
use ottla_protocol::records::Batch;

use crate::client::{Connection, Isolation, Target, decode_records};
use crate::history::{AckType, Acknowledgement, Acquired, Kind, Op};
use crate::random::Random;
use crate::transactions::CoordinatorType;
use crate::workload::{Retention, Workload};

const GROUP: &str = "workers";
const DEAD_LETTER_TOPIC: &str = "dlq.workers";
/// The acquisition lock duration, at its allowed minimum.
pub const LOCK_MILLIS: u64 = 1_000;

const TIMEOUT: Duration = Duration::from_secs(3);
/// The first heartbeat waits for the share coordinators.
const JOIN_TIMEOUT: Duration = Duration::from_secs(6);
/// The config resource type of groups.
pub(crate) const GROUP_RESOURCE: i8 = 32;
/// The version that supports lock renewal.
pub(crate) const SHARE_VERSION: i16 = 2;
/// The epoch of a request that closes a share session.
const FINAL_EPOCH: i32 = -1;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn response_error(what: &str, code: ErrorCode) -> Error {
    Error::other(format!("{what}: {code:?}"))
}

pub(crate) fn check_code(what: &str, code: i16) -> io::Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(response_error(what, code)),
    }
}

/// The share group's config in one run.
#[derive(Clone, Copy, Debug)]
pub struct ShareGroupConfig {
    pub deliveries_max: i16,
    /// Dead letters include a copy of the record.
    pub copies_records: bool,
    pub backoff_millis: u64,
    pub delay_millis: u64,
}

impl ShareGroupConfig {
    #[must_use]
    pub fn random(random: &mut Random) -> Self {
        let deliveries_max = i16::try_from(random.between(2..7)).unwrap_or(2);
        let choices = random.below(12);
        let backoff_millis = if choices % 4 < 2 { 0 } else { 600 };
        let delay_millis = if choices.is_multiple_of(3) { 250 } else { 0 };
        Self {
            deliveries_max,
            copies_records: choices.is_multiple_of(2),
            backoff_millis,
            delay_millis,
        }
    }

    fn settings(self) -> [(&'static str, String); 7] {
        [
            ("ottla.share.retry.backoff.ms", self.backoff_millis.to_string()),
            ("ottla.share.retry.backoff.max.ms", "900".to_owned()),
            ("ottla.share.delivery.delay.ms", self.delay_millis.to_string()),
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.delivery.count.limit", self.deliveries_max.to_string()),
            ("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC.to_owned()),
            ("errors.deadletterqueue.copy.record.enable", self.copies_records.to_string()),
        ]
    }
}

/// One member. It keeps its id when it rejoins.
#[derive(Debug)]
pub struct ShareConsumerTask {
    pub workload: Workload,
    pub name: String,
    pub config: ShareGroupConfig,
    pub random: Random,
    /// This member records the dead letters at the end.
    pub reads_dead_letters: bool,
}

/// A share session with the leader of one partition.
struct ShareSession {
    connection: Connection,
    node: i32,
    topic: Uuid,
    partition: i32,
    /// The session epoch of the next request.
    epoch: i32,
}

/// The first offset, last offset and acknowledgement type of each range.
type Acks = Vec<(i64, i64, AckType)>;

const fn ack_code(ack_type: AckType) -> i8 {
    match ack_type {
        AckType::Accept => 1,
        AckType::Release => 2,
        AckType::Reject => 3,
        AckType::Renew => 4,
    }
}

impl ShareConsumerTask {
    /// Runs until all produced records are finished.
    pub async fn run(mut self) {
        while let Err(error) = self.configure().await {
            self.back_off("settings", &error).await;
        }
        loop {
            self.workload.rest().await;
            match self.is_done().await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => self.back_off("the rest", &error).await,
            }
            let result = self.run_session().await;
            self.workload.history.record(&self.name, Kind::Ok, Op::ShareClose);
            if let Err(error) = result {
                self.back_off("work", &error).await;
            }
        }
        while self.reads_dead_letters
            && let Err(error) = self.read_dead_letters().await
        {
            self.back_off("dead letters", &error).await;
        }
    }

    async fn back_off(&mut self, what: &str, error: &Error) {
        tracing::debug!(name = self.name, what, %error, "member restarts");
        let pause = self.random.millis(10..150);
        tokio::time::sleep(pause).await;
    }

    async fn configure(&mut self) -> io::Result<()> {
        let configs = self.config.settings().map(|(key, value)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(&value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(GROUP))
            .with_configs(configs.to_vec());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = self.connect_any().await?.call(1, &request, TIMEOUT).await?;
        let response = response.responses.first().ok_or(ErrorKind::UnexpectedEof)?;
        check_code("IncrementalAlterConfigs", response.error_code)
    }

    async fn connect_any(&mut self) -> io::Result<Connection> {
        let node = *self.random.pick(&self.workload.nodes()).ok_or(ErrorKind::NotFound)?;
        Connection::open(&Workload::host(node), TIMEOUT).await
    }

    async fn coordinator(&mut self) -> io::Result<Connection> {
        let found = self.connect_any().await?.find_coordinator(GROUP, CoordinatorType::Group).await;
        let node = found.map_err(|error| Error::other(error.to_string()))?;
        Connection::open(&Workload::host(node), TIMEOUT).await
    }

    /// Whether the producers are done and the group's start offsets have reached the log ends.
    async fn is_done(&mut self) -> io::Result<bool> {
        if !self.workload.producers_done() {
            return Ok(false);
        }
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let response = self.coordinator().await?.call(0, &request, JOIN_TIMEOUT).await?;
        let group = response.groups.first().ok_or(ErrorKind::UnexpectedEof)?;
        check_code("DescribeShareGroupOffsets", group.error_code)?;
        let start_offsets = group.topics.iter().flat_map(|topic| &topic.partitions);
        let start_offsets: Vec<(i32, i64)> =
            start_offsets.map(|entry| (entry.partition_index, entry.start_offset)).collect();
        for partition in 0..self.workload.partitions {
            let leader = self.workload.leader(partition, &mut self.random).await;
            let leader = leader.ok_or(ErrorKind::HostUnreachable)?;
            let mut connection = Connection::open(&Workload::host(leader), TIMEOUT).await?;
            let end = connection.latest(Target { topic: &self.workload.topic, partition }).await?;
            if !start_offsets.contains(&(partition, end)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Joins the group and returns the assignment.
    async fn join(&mut self) -> io::Result<Vec<(Uuid, i32)>> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(&self.name))
            .with_member_epoch(0)
            .with_subscribed_topic_names(Some(vec![TopicName(text(&self.workload.topic))]));
        let heartbeat = self.coordinator().await?.call(1, &request, JOIN_TIMEOUT).await?;
        check_code("ShareGroupHeartbeat", heartbeat.error_code)?;
        let topics =
            heartbeat.assignment.into_iter().flat_map(|assignment| assignment.topic_partitions);
        let assigned = topics.flat_map(|topic| {
            topic.partitions.into_iter().map(move |partition| (topic.topic_id, partition))
        });
        Ok(assigned.collect())
    }

    /// Joins, and reads one assigned partition for a while. Unacknowledged records are released by the
    /// disconnect or by lock expiry.
    async fn run_session(&mut self) -> io::Result<()> {
        let assigned = self.join().await?;
        let (topic, partition) = *self.random.pick(&assigned).ok_or(ErrorKind::NotFound)?;
        let node = self.workload.leader(partition, &mut self.random).await;
        let node = node.ok_or(ErrorKind::HostUnreachable)?;
        let connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let mut session = ShareSession { connection, node, topic, partition, epoch: 0 };
        self.record_epoch(&mut session).await?;
        let mut pending_acks = Acks::new();
        for _ in 0..self.random.between(1..12) {
            let acquired =
                self.share_fetch(&mut session, std::mem::take(&mut pending_acks)).await?;
            self.record_epoch(&mut session).await?;
            if acquired.is_empty() || self.random.one_in(self.scaled_odds(8)) {
                continue;
            }
            if self.random.one_in(self.scaled_odds(6)) {
                let all =
                    acquired.iter().map(|(first, last)| (*first, *last, AckType::Renew)).collect();
                self.acknowledge(&mut session, all).await?;
            }
            if self.random.one_in(self.scaled_odds(10)) {
                // The member stalls, and its locks may expire meanwhile.
                let pause = self.random.millis(300..2_500);
                tokio::time::sleep(pause).await;
            }
            let acks = self.choose_acks(&acquired);
            if self.random.one_in(2) {
                pending_acks = acks;
            } else {
                self.acknowledge(&mut session, acks).await?;
            }
        }
        if self.random.one_in(3) {
            // Other members may acquire its records before it gets the response.
            self.workload.history.record(&self.name, Kind::Invoke, Op::ShareClose);
            session.epoch = FINAL_EPOCH;
            self.acknowledge(&mut session, pending_acks).await?;
        }
        Ok(())
    }

    /// The odds (one in n) of an action that slows the run. Such actions become rarer once the producers are
    /// done.
    fn scaled_odds(&self, times: u64) -> u64 {
        if self.workload.producers_done() { times * 8 } else { times }
    }

    /// Chooses acknowledgements for the acquired records.
    fn choose_acks(&mut self, acquired: &[(i64, i64)]) -> Acks {
        let mut acks = Acks::new();
        for (first, last) in acquired {
            // Uses one type for the whole range, or splits the range in two.
            let span = u64::try_from(last - first).unwrap_or(0);
            let split = first + i64::try_from(self.random.below(2 * span + 1)).unwrap_or(0);
            let parts = [(*first, split.min(*last)), (split + 1, *last)];
            for (first, last) in parts.into_iter().filter(|(first, last)| first <= last) {
                // A record's last delivery is not batched, so many releases would outlast the run.
                let ack_type = match self.random.below(self.scaled_odds(12)) {
                    0 => AckType::Reject,
                    1..=3 => AckType::Release,
                    _ => AckType::Accept,
                };
                acks.push((first, last, ack_type));
            }
        }
        acks
    }

    /// Records the node's leader epoch, if the node reports one.
    async fn record_epoch(&self, session: &mut ShareSession) -> io::Result<()> {
        let (topic, partition) = (self.workload.topic.to_string(), session.partition);
        match session.connection.leader_epoch(Target { topic: &topic, partition }).await {
            Ok(epoch) => {
                let op = Op::LeaderEpoch { topic, partition, node: session.node, epoch };
                self.workload.history.record(&self.name, Kind::Ok, op);
                Ok(())
            }
            // An error code: the node has just been elected, or is no longer the leader.
            Err(error) if error.kind() == ErrorKind::Other => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Acquires records, and acknowledges earlier ones in the same request.
    async fn share_fetch(
        &mut self,
        session: &mut ShareSession,
        acks: Acks,
    ) -> io::Result<Vec<(i64, i64)>> {
        let (topic, partition) = (self.workload.topic.to_string(), session.partition);
        let op = |ranges, records| {
            Op::ShareFetch(Acquired { topic: topic.clone(), partition, ranges, records })
        };
        self.workload.history.record(&self.name, Kind::Invoke, op(Vec::new(), Vec::new()));
        self.record_acks(Kind::Invoke, partition, &acks);
        let batch = |(first, last, ack_type): &(i64, i64, AckType)| {
            AcknowledgementBatch::default()
                .with_first_offset(*first)
                .with_last_offset(*last)
                .with_acknowledge_types(vec![ack_code(*ack_type)])
        };
        let requested = FetchPartition::default()
            .with_partition_index(partition)
            .with_acknowledgement_batches(acks.iter().map(batch).collect());
        let requested =
            FetchTopic::default().with_topic_id(session.topic).with_partitions(vec![requested]);
        let has_changes = session.epoch == 0 || !acks.is_empty();
        let records = i32::try_from(self.random.between(1..self.scaled_odds(40))).unwrap_or(1);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text(GROUP))))
            .with_member_id(Some(text(&self.name)))
            .with_share_session_epoch(session.epoch)
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(64 << 10)
            .with_max_records(records)
            .with_batch_size(records)
            .with_topics(if has_changes { vec![requested] } else { Vec::new() })
            .with_share_acquire_mode(i8::from(self.random.one_in(2)));
        session.epoch += 1;
        let response = session.connection.call(SHARE_VERSION, &request, TIMEOUT).await?;
        check_code("ShareFetch", response.error_code)?;
        let (mut acquired, mut records) = (Vec::new(), Vec::new());
        for result in response.responses.iter().flat_map(|topic| &topic.partitions) {
            self.record_outcome(partition, &acks, result.acknowledge_error_code)?;
            check_code("ShareFetch", result.error_code)?;
            let ranges = result.acquired_records.iter();
            acquired.extend(
                ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)),
            );
            let bytes = result.records.as_deref().unwrap_or_default();
            let read = Target { topic: &topic, partition };
            records.extend(decode_records(read, bytes, 0, VecDeque::new())?.0);
        }
        // The response has whole batches, including records that this member has not acquired.
        let is_acquired =
            |offset: i64| acquired.iter().any(|range| (range.0..=range.1).contains(&offset));
        records.retain(|(offset, _)| is_acquired(*offset));
        let ranges = acquired.iter().map(|(first, last, _)| (*first, *last)).collect();
        self.workload.history.record(&self.name, Kind::Ok, op(acquired, records));
        Ok(ranges)
    }

    /// Sends a ShareAcknowledge request.
    async fn acknowledge(&self, session: &mut ShareSession, acks: Acks) -> io::Result<()> {
        self.record_acks(Kind::Invoke, session.partition, &acks);
        let batch = |(first, last, ack_type): &(i64, i64, AckType)| {
            // One type per record is equivalent to one type for the range.
            let records = usize::try_from(last - first + 1).unwrap_or(1);
            AcknowledgedBatch::default()
                .with_first_offset(*first)
                .with_last_offset(*last)
                .with_acknowledge_types(vec![ack_code(*ack_type); records])
        };
        let partition = AcknowledgePartition::default()
            .with_partition_index(session.partition)
            .with_acknowledgement_batches(acks.iter().map(batch).collect());
        let topic = AcknowledgeTopic::default()
            .with_topic_id(session.topic)
            .with_partitions(vec![partition]);
        let is_renew_ack = acks.iter().any(|(_, _, ack_type)| *ack_type == AckType::Renew);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text(GROUP))))
            .with_member_id(Some(text(&self.name)))
            .with_share_session_epoch(session.epoch)
            .with_topics(if acks.is_empty() { Vec::new() } else { vec![topic] })
            .with_is_renew_ack(is_renew_ack);
        session.epoch += 1;
        let response = session.connection.call(SHARE_VERSION, &request, TIMEOUT).await?;
        check_code("ShareAcknowledge", response.error_code)?;
        if let Some(result) = response.responses.iter().flat_map(|topic| &topic.partitions).next() {
            self.record_outcome(session.partition, &acks, result.error_code)?;
        }
        self.record_epoch(session).await
    }

    /// Records whether the acknowledgements succeeded. INVALID_RECORD_STATE does not end the session.
    fn record_outcome(&self, partition: i32, acks: &Acks, code: i16) -> io::Result<()> {
        match ErrorCode::from_code(code) {
            ErrorCode::None => self.record_acks(Kind::Ok, partition, acks),
            ErrorCode::InvalidRecordState => self.record_acks(Kind::Fail, partition, acks),
            code => return Err(response_error("acknowledging", code)),
        }
        Ok(())
    }

    fn record_acks(&self, kind: Kind, partition: i32, acks: &Acks) {
        for ack_type in [AckType::Accept, AckType::Release, AckType::Reject, AckType::Renew] {
            let matching = acks.iter().filter(|(_, _, kind)| *kind == ack_type);
            let ranges: Vec<(i64, i64)> =
                matching.map(|(first, last, _)| (*first, *last)).collect();
            if !ranges.is_empty() {
                let topic = self.workload.topic.to_string();
                let op =
                    Op::ShareAcknowledge(Acknowledgement { topic, partition, ack_type, ranges });
                self.workload.history.record(&self.name, kind, op);
            }
        }
    }

    /// Records every dead letter. If the topic was never created, there are none.
    async fn read_dead_letters(&mut self) -> io::Result<()> {
        let mut exists = false;
        for node in self.workload.nodes().iter() {
            let mut connection = Connection::open(&Workload::host(*node), TIMEOUT).await?;
            let metadata = connection.metadata(DEAD_LETTER_TOPIC).await?;
            let code = metadata.topics.first().ok_or(ErrorKind::UnexpectedEof)?.error_code;
            exists |= ErrorCode::from_code(code) != ErrorCode::UnknownTopicOrPartition;
        }
        if !exists {
            return Ok(());
        }
        let workload = self.workload.for_topic(DEAD_LETTER_TOPIC, 1, Retention::Unlimited);
        let node = workload.leader(0, &mut self.random).await.ok_or(ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Workload::host(node), TIMEOUT).await?;
        let target = Target { topic: DEAD_LETTER_TOPIC, partition: 0 };
        let (mut from, end) = (0, connection.latest(target).await?);
        let mut dead_letters = Vec::new();
        while from < end {
            let fetched = connection
                .fetch_batches(Isolation::ReadUncommitted, target, from, 64 << 10)
                .await?;
            check_code("Fetch", fetched.error_code)?;
            from =
                parse_dead_letters(&fetched.records.unwrap_or_default(), from, &mut dead_letters)?;
        }
        for (partition, offset, deliveries) in dead_letters {
            let topic = self.workload.topic.to_string();
            let op = Op::DeadLetter { topic, partition, offset, deliveries };
            self.workload.history.record(&self.name, Kind::Ok, op);
        }
        Ok(())
    }
}

/// Collects each dead letter's source partition, offset and delivery count. Returns the next offset.
fn parse_dead_letters(
    mut bytes: &[u8],
    mut next: i64,
    dead_letters: &mut Vec<(i32, i64, i16)>,
) -> io::Result<i64> {
    const BYTES_MAX: usize = 8 << 20;
    while let Ok(batch) = Batch::parse(bytes) {
        let from = next;
        next = batch.header().next_offset().0;
        for record in &batch.records(BYTES_MAX).map_err(Error::other)? {
            let record = record.map_err(Error::other)?;
            if record.offset.0 < from {
                continue;
            }
            let header = |wanted: &str| -> Option<i64> {
                let mut headers = record.headers().filter_map(Result::ok);
                let (_, value) = headers.find(|(name, _)| *name == wanted.as_bytes())?;
                std::str::from_utf8(value?).ok()?.parse().ok()
            };
            let number = |name: &str| header(name).ok_or(ErrorKind::InvalidData);
            let partition = i32::try_from(number("__dlq.errors.partition")?);
            let deliveries = i16::try_from(number("__dlq.errors.delivery.count")?);
            dead_letters.push((
                partition.map_err(Error::other)?,
                number("__dlq.errors.offset")?,
                deliveries.map_err(Error::other)?,
            ));
        }
        bytes = bytes.get(batch.bytes().len()..).unwrap_or_default();
    }
    Ok(next)
}
