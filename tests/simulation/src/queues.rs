//! Members of a share group that work a log off, as a queue.
//!
//! Owns: taking records, saying what became of them, late or never, and reading the dead letters in the end.
//! Never: judges.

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
    ShareAcknowledgeRequest as AcknowledgeFields, ShareFetchRequest as FetchFields,
    ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest};
use ottla_protocol::model::Uuid;
use ottla_protocol::records::Batch;

use crate::client::{Connection, Isolation, Target, records_of};
use crate::history::{Kind, Op, Said, Taken, Word};
use crate::random::Random;
use crate::transactions::KeyKind;
use crate::workload::{Desk, Keeps};

const GROUP: &str = "workers";
const LETTERS: &str = "dlq.workers";
/// For how long a record is a member's, which is as short as it may be.
pub const LOCK_MILLIS: u64 = 1_000;

const DEADLINE: Duration = Duration::from_secs(3);
/// A beginning waits for share coordinators.
const JOIN_DEADLINE: Duration = Duration::from_secs(6);
/// Groups, in the list of what has settings.
pub(crate) const GROUP_RESOURCE: i8 = 32;
/// The version in which members may keep records for longer.
pub(crate) const SHARE_VERSION: i16 = 2;
/// Of a request that ends a session.
const FINAL_EPOCH: i32 = -1;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn refused(what: &str, code: ErrorCode) -> Error {
    Error::other(format!("{what}: {code:?}"))
}

pub(crate) fn checked(what: &str, code: i16) -> io::Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(refused(what, code)),
    }
}

/// How the group of a run gives records out.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub deliveries_max: i16,
    /// Dead letters have the record, too.
    pub copies: bool,
}

impl Rules {
    #[must_use]
    pub fn of(random: &mut Random) -> Self {
        let deliveries_max = i16::try_from(random.between(2..7)).unwrap_or(2);
        Self { deliveries_max, copies: random.one_in(2) }
    }

    fn settings(self) -> [(&'static str, String); 4] {
        [
            ("share.auto.offset.reset", "earliest".to_owned()),
            ("share.delivery.count.limit", self.deliveries_max.to_string()),
            ("errors.deadletterqueue.topic.name", LETTERS.to_owned()),
            ("errors.deadletterqueue.copy.record.enable", self.copies.to_string()),
        ]
    }
}

/// One member. It keeps its id when it begins again.
#[derive(Debug)]
pub struct WorkerTask {
    pub desk: Desk,
    pub name: String,
    pub rules: Rules,
    pub random: Random,
    /// Tells of the dead letters once all is done.
    pub reads_letters: bool,
}

/// A partition that the member reads at its leader.
struct Place {
    connection: Connection,
    node: i32,
    topic: Uuid,
    partition: i32,
    /// Of the next request in the session.
    epoch: i32,
}

/// First and last record, and the word for them.
type Words = Vec<(i64, i64, Word)>;

const fn code(word: Word) -> i8 {
    match word {
        Word::Accept => 1,
        Word::Release => 2,
        Word::Reject => 3,
        Word::Renew => 4,
    }
}

impl WorkerTask {
    /// Works until there is nothing left of what was produced.
    pub async fn run(mut self) {
        while let Err(error) = self.configure().await {
            self.begin_again("settings", &error).await;
        }
        loop {
            match self.is_done().await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => self.begin_again("the rest", &error).await,
            }
            let worked = self.work().await;
            self.desk.history.record(&self.name, Kind::Ok, Op::Left);
            if let Err(error) = worked {
                self.begin_again("work", &error).await;
            }
        }
        while self.reads_letters
            && let Err(error) = self.read_letters().await
        {
            self.begin_again("dead letters", &error).await;
        }
    }

    async fn begin_again(&mut self, what: &str, error: &Error) {
        tracing::debug!(name = self.name, what, %error, "member begins again");
        let pause = self.random.millis(10..150);
        tokio::time::sleep(pause).await;
    }

    async fn configure(&mut self) -> io::Result<()> {
        let configs = self.rules.settings().map(|(key, value)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(&value)))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(text(GROUP))
            .with_configs(configs.to_vec());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let answer = self.anybody().await?.call(1, &request, DEADLINE).await?;
        let answer = answer.responses.first().ok_or(ErrorKind::UnexpectedEof)?;
        checked("IncrementalAlterConfigs", answer.error_code)
    }

    async fn anybody(&mut self) -> io::Result<Connection> {
        let asked = *self.random.pick(&self.desk.nodes).ok_or(ErrorKind::NotFound)?;
        Connection::open(&Desk::host(asked), DEADLINE).await
    }

    async fn coordinator(&mut self) -> io::Result<Connection> {
        let found = self.anybody().await?.find_coordinator(GROUP, KeyKind::Group).await;
        let node = found.map_err(|refused| Error::other(refused.to_string()))?;
        Connection::open(&Desk::host(node), DEADLINE).await
    }

    /// Whether everything that was produced is done with.
    async fn is_done(&mut self) -> io::Result<bool> {
        if !self.desk.is_produced() {
            return Ok(false);
        }
        let group = DescribeShareGroupOffsetsRequestGroup::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]);
        let answer = self.coordinator().await?.call(0, &request, JOIN_DEADLINE).await?;
        let group = answer.groups.first().ok_or(ErrorKind::UnexpectedEof)?;
        checked("DescribeShareGroupOffsets", group.error_code)?;
        let places = group.topics.iter().flat_map(|topic| &topic.partitions);
        let places: Vec<(i32, i64)> =
            places.map(|of| (of.partition_index, of.start_offset)).collect();
        for partition in 0..self.desk.partitions {
            let leader = self.desk.leader(partition, &mut self.random).await;
            let leader = leader.ok_or(ErrorKind::HostUnreachable)?;
            let mut connection = Connection::open(&Desk::host(leader), DEADLINE).await?;
            let end = connection.latest(Target { topic: &self.desk.topic, partition }).await?;
            if !places.contains(&(partition, end)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Joins the group, and learns what it may read.
    async fn join(&mut self) -> io::Result<Vec<(Uuid, i32)>> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(GROUP)))
            .with_member_id(text(&self.name))
            .with_member_epoch(0)
            .with_subscribed_topic_names(Some(vec![TopicName(text(&self.desk.topic))]));
        let beat = self.coordinator().await?.call(1, &request, JOIN_DEADLINE).await?;
        checked("ShareGroupHeartbeat", beat.error_code)?;
        let topics = beat.assignment.into_iter().flat_map(|of| of.topic_partitions);
        let assigned = topics.flat_map(|of| {
            of.partitions.into_iter().map(move |partition| (of.topic_id, partition))
        });
        Ok(assigned.collect())
    }

    /// Joins, and reads one of its partitions for a while. With what it does not speak of it vanishes, or its
    /// lock ends.
    async fn work(&mut self) -> io::Result<()> {
        let assigned = self.join().await?;
        let (topic, partition) = *self.random.pick(&assigned).ok_or(ErrorKind::NotFound)?;
        let node = self.desk.leader(partition, &mut self.random).await;
        let node = node.ok_or(ErrorKind::HostUnreachable)?;
        let connection = Connection::open(&Desk::host(node), DEADLINE).await?;
        let mut place = Place { connection, node, topic, partition, epoch: 0 };
        self.note_epoch(&mut place).await?;
        let mut unsaid = Words::new();
        for _ in 0..self.random.between(1..12) {
            let taken = self.take(&mut place, std::mem::take(&mut unsaid)).await?;
            self.note_epoch(&mut place).await?;
            if taken.is_empty() || self.random.one_in(self.haste(8)) {
                continue;
            }
            if self.random.one_in(self.haste(6)) {
                let all = taken.iter().map(|(first, last)| (*first, *last, Word::Renew)).collect();
                self.say(&mut place, all).await?;
            }
            if self.random.one_in(self.haste(10)) {
                // Asleep; the lock may end meanwhile.
                let pause = self.random.millis(300..2_500);
                tokio::time::sleep(pause).await;
            }
            let words = self.words(&taken);
            if self.random.one_in(2) {
                unsaid = words;
            } else {
                self.say(&mut place, words).await?;
            }
        }
        if self.random.one_in(3) {
            // Others may get what it has before it hears so.
            self.desk.history.record(&self.name, Kind::Invoke, Op::Left);
            place.epoch = FINAL_EPOCH;
            self.say(&mut place, unsaid).await?;
        }
        Ok(())
    }

    /// Once in so many times something takes time; seldom once nothing more is produced.
    fn haste(&self, times: u64) -> u64 {
        if self.desk.is_produced() { times * 8 } else { times }
    }

    /// What it makes of the records that it got.
    fn words(&mut self, taken: &[(i64, i64)]) -> Words {
        let mut words = Words::new();
        for (first, last) in taken {
            // One word for all, or another one from some record on.
            let span = u64::try_from(last - first).unwrap_or(0);
            let turn = first + i64::try_from(self.random.below(2 * span + 1)).unwrap_or(0);
            let parts = [(*first, turn.min(*last)), (turn + 1, *last)];
            for (first, last) in parts.into_iter().filter(|(first, last)| first <= last) {
                // A last delivery comes alone, so many releases would outlast the run.
                let word = match self.random.below(self.haste(12)) {
                    0 => Word::Reject,
                    1..=3 => Word::Release,
                    _ => Word::Accept,
                };
                words.push((first, last, word));
            }
        }
        words
    }

    /// Writes down in which epoch the node leads, if it says so.
    async fn note_epoch(&self, place: &mut Place) -> io::Result<()> {
        let (topic, partition) = (self.desk.topic.to_string(), place.partition);
        match place.connection.epoch(Target { topic: &topic, partition }).await {
            Ok(epoch) => {
                let op = Op::Leads { topic, partition, node: place.node, epoch };
                self.desk.history.record(&self.name, Kind::Ok, op);
                Ok(())
            }
            // An error code: it has just been elected, or leads no more.
            Err(error) if error.kind() == ErrorKind::Other => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Gets records, with words on others.
    async fn take(&mut self, place: &mut Place, said: Words) -> io::Result<Vec<(i64, i64)>> {
        let (topic, partition) = (self.desk.topic.to_string(), place.partition);
        let op =
            |ranges, records| Op::Take(Taken { topic: topic.clone(), partition, ranges, records });
        self.desk.history.record(&self.name, Kind::Invoke, op(Vec::new(), Vec::new()));
        self.note_words(Kind::Invoke, partition, &said);
        let batch = |(first, last, word): &(i64, i64, Word)| {
            AcknowledgementBatch::default()
                .with_first_offset(*first)
                .with_last_offset(*last)
                .with_acknowledge_types(vec![code(*word)])
        };
        let asked = FetchPartition::default()
            .with_partition_index(partition)
            .with_acknowledgement_batches(said.iter().map(batch).collect());
        let asked = FetchTopic::default().with_topic_id(place.topic).with_partitions(vec![asked]);
        let is_news = place.epoch == 0 || !said.is_empty();
        let records = i32::try_from(self.random.between(1..self.haste(40))).unwrap_or(1);
        let fields = FetchFields::default()
            .with_group_id(Some(GroupId(text(GROUP))))
            .with_member_id(Some(text(&self.name)))
            .with_share_session_epoch(place.epoch)
            .with_max_wait_ms(200)
            .with_min_bytes(1)
            .with_max_bytes(64 << 10)
            .with_max_records(records)
            .with_batch_size(records)
            .with_topics(if is_news { vec![asked] } else { Vec::new() });
        let acquire_mode = i8::from(self.random.one_in(2));
        let request = ShareFetchRequest { fields, acquire_mode, renews: false };
        place.epoch += 1;
        let answer = place.connection.call(SHARE_VERSION, &request, DEADLINE).await?.0;
        checked("ShareFetch", answer.error_code)?;
        let (mut taken, mut records) = (Vec::new(), Vec::new());
        for of in answer.responses.iter().flat_map(|topic| &topic.partitions) {
            self.note_outcome(partition, &said, of.acknowledge_error_code)?;
            checked("ShareFetch", of.error_code)?;
            let ranges = of.acquired_records.iter();
            taken.extend(ranges.map(|of| (of.first_offset, of.last_offset, of.delivery_count)));
            let bytes = of.records.as_deref().unwrap_or_default();
            let read = Target { topic: &topic, partition };
            records.extend(records_of(read, bytes, 0, VecDeque::new())?.0);
        }
        // Whole batches come, also with what is somebody else's.
        let is_its = |offset: i64| taken.iter().any(|of| (of.0..=of.1).contains(&offset));
        records.retain(|(offset, _)| is_its(*offset));
        let ranges = taken.iter().map(|(first, last, _)| (*first, *last)).collect();
        self.desk.history.record(&self.name, Kind::Ok, op(taken, records));
        Ok(ranges)
    }

    /// Says what became of records, and nothing else.
    async fn say(&self, place: &mut Place, said: Words) -> io::Result<()> {
        self.note_words(Kind::Invoke, place.partition, &said);
        let batch = |(first, last, word): &(i64, i64, Word)| {
            // A word for each record says the same.
            let records = usize::try_from(last - first + 1).unwrap_or(1);
            AcknowledgedBatch::default()
                .with_first_offset(*first)
                .with_last_offset(*last)
                .with_acknowledge_types(vec![code(*word); records])
        };
        let partition = AcknowledgePartition::default()
            .with_partition_index(place.partition)
            .with_acknowledgement_batches(said.iter().map(batch).collect());
        let topic =
            AcknowledgeTopic::default().with_topic_id(place.topic).with_partitions(vec![partition]);
        let fields = AcknowledgeFields::default()
            .with_group_id(Some(GroupId(text(GROUP))))
            .with_member_id(Some(text(&self.name)))
            .with_share_session_epoch(place.epoch)
            .with_topics(if said.is_empty() { Vec::new() } else { vec![topic] });
        let renews = said.iter().any(|(_, _, word)| *word == Word::Renew);
        place.epoch += 1;
        let request = ShareAcknowledgeRequest { fields, renews };
        let answer = place.connection.call(SHARE_VERSION, &request, DEADLINE).await?.fields;
        checked("ShareAcknowledge", answer.error_code)?;
        if let Some(of) = answer.responses.iter().flat_map(|topic| &topic.partitions).next() {
            self.note_outcome(place.partition, &said, of.error_code)?;
        }
        self.note_epoch(place).await
    }

    /// Writes down whether the member's words count. That a record is not the member's is no reason to leave.
    fn note_outcome(&self, partition: i32, said: &Words, code: i16) -> io::Result<()> {
        match ErrorCode::from_code(code) {
            ErrorCode::None => self.note_words(Kind::Ok, partition, said),
            ErrorCode::InvalidRecordState => self.note_words(Kind::Fail, partition, said),
            code => return Err(refused("acknowledging", code)),
        }
        Ok(())
    }

    fn note_words(&self, kind: Kind, partition: i32, said: &Words) {
        for word in [Word::Accept, Word::Release, Word::Reject, Word::Renew] {
            let of_it = said.iter().filter(|(_, _, of)| *of == word);
            let ranges: Vec<(i64, i64)> = of_it.map(|(first, last, _)| (*first, *last)).collect();
            if !ranges.is_empty() {
                let topic = self.desk.topic.to_string();
                let op = Op::Say(Said { topic, partition, word, ranges });
                self.desk.history.record(&self.name, kind, op);
            }
        }
    }

    /// Tells of every dead letter; where nobody made their topic there is none.
    async fn read_letters(&mut self) -> io::Result<()> {
        let mut is_there = false;
        for node in self.desk.nodes.iter() {
            let mut connection = Connection::open(&Desk::host(*node), DEADLINE).await?;
            let metadata = connection.metadata(LETTERS).await?;
            let code = metadata.topics.first().ok_or(ErrorKind::UnexpectedEof)?.error_code;
            is_there |= ErrorCode::from_code(code) != ErrorCode::UnknownTopicOrPartition;
        }
        if !is_there {
            return Ok(());
        }
        let desk = self.desk.beside(LETTERS, 1, Keeps::All);
        let node = desk.leader(0, &mut self.random).await.ok_or(ErrorKind::HostUnreachable)?;
        let mut connection = Connection::open(&Desk::host(node), DEADLINE).await?;
        let of = Target { topic: LETTERS, partition: 0 };
        let (mut from, end) = (0, connection.latest(of).await?);
        let mut letters = Vec::new();
        while from < end {
            let fetched =
                connection.fetch_batches(Isolation::ReadUncommitted, of, from, 64 << 10).await?;
            checked("Fetch", fetched.error_code)?;
            from = letters_of(&fetched.records.unwrap_or_default(), from, &mut letters)?;
        }
        for (partition, offset, deliveries) in letters {
            let topic = self.desk.topic.to_string();
            let op = Op::Letter { topic, partition, offset, deliveries };
            self.desk.history.record(&self.name, Kind::Ok, op);
        }
        Ok(())
    }
}

/// Reads whose letters these are: partition, offset and number of deliveries; gives the offset behind them.
fn letters_of(
    mut bytes: &[u8],
    mut next: i64,
    letters: &mut Vec<(i32, i64, i16)>,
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
            letters.push((
                partition.map_err(Error::other)?,
                number("__dlq.errors.offset")?,
                deliveries.map_err(Error::other)?,
            ));
        }
        bytes = bytes.get(batch.bytes().len()..).unwrap_or_default();
    }
    Ok(next)
}
