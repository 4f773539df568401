//! Reading partitions from their leaders, all leaders at once.
//!
//! Owns: places, leaders, one long poll per leader, recovery when leaders move or offsets vanish.
//! Never: looks into records beyond batch headers. Invariants: chunks of one partition arrive in
//! offset order without gaps, except where the log itself was trimmed or lost its end with a leader
//! (which is reported); a partition in trouble holds up no other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use ottla_protocol::error_code::ErrorCode;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::epochs::{self, Question};
use crate::error::ClientError;
use crate::leaders::{self, PartitionError};
use crate::offsets::{self, EARLIEST, Isolation, LATEST, Partition};
use crate::records::Chunk;
use crate::wait::Trouble;
use crate::{Client, Lane, text};

/// How long a partition may be unknown: brokers hear of a new one in less, and one that was deleted does
/// not come back.
const UNKNOWN_FOR: Duration = Duration::from_secs(10);
/// Between two looks at what is due, where nothing says when.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How much to ask for, and of what.
#[derive(Clone, Copy, Debug)]
pub struct FetchSettings {
    pub isolation: Isolation,
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    pub min_bytes: i32,
    pub max_wait: Duration,
    pub on_out_of_range: OutOfRange,
}

/// What to do when the log no longer has an offset (`auto.offset.reset`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OutOfRange {
    ToStart,
    ToEnd,
    Fail,
}

/// From where to where a partition is read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub from: i64,
    /// `None`: for ever.
    pub until: Option<i64>,
}

impl Span {
    fn done(self) -> bool {
        self.until.is_some_and(|until| self.from >= until)
    }
}

/// Where to read on: the next offset, and the epoch of the leader under which the record before it was
/// written (-1: unknown).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Place {
    pub offset: i64,
    pub epoch: i32,
}

impl Place {
    /// An offset alone.
    #[must_use]
    pub const fn at(offset: i64) -> Self {
        Self { offset, epoch: -1 }
    }
}

#[derive(Debug)]
pub enum Event {
    Records(Chunk),
    /// Something the user should know, that does not end the reading.
    Warning(String),
}

/// A running reader. Dropping it ends its tasks.
#[derive(Debug)]
pub struct Fetcher {
    events: mpsc::Receiver<Result<Event, ClientError>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Fetcher {
    pub fn start(
        client: Arc<Client>,
        settings: FetchSettings,
        spans: BTreeMap<Partition, Span>,
    ) -> Self {
        Self::resume(client, settings, spans, &BTreeMap::new())
    }

    /// Reads on after records of the given epochs: where the log has lost them since, that is said.
    pub fn resume(
        client: Arc<Client>,
        settings: FetchSettings,
        spans: BTreeMap<Partition, Span>,
        epochs: &BTreeMap<Partition, i32>,
    ) -> Self {
        let (sender, events) = mpsc::channel(2);
        let readings =
            spans.into_iter().filter(|(_, span)| !span.done()).map(|(partition, span)| {
                let epoch = epochs.get(&partition).copied().unwrap_or(-1);
                (partition, Reading::new(span, epoch))
            });
        let reader = Reader {
            client,
            settings,
            readings: readings.collect(),
            polling: BTreeSet::new(),
            polls: JoinSet::new(),
        };
        Self { events, task: tokio::spawn(reader.run(sender)) }
    }

    /// The next event; `None` when every partition is read to its end.
    pub async fn next(&mut self) -> Option<Result<Event, ClientError>> {
        self.events.recv().await
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Leader {
    id: i32,
    epoch: i32,
}

/// What a leader is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Wanted {
    from: i64,
    leader_epoch: i32,
}

/// One partition that is being read.
#[derive(Debug)]
struct Reading {
    span: Span,
    /// Of the last batch that was read.
    epoch: i32,
    leader: Option<Leader>,
    /// The epoch of the latest leader whose log is known to go on where the reading is.
    checked: i32,
    trouble: Option<Trouble>,
    /// Whether the user has been told that the partition waits for a broker.
    is_outage_reported: bool,
}

impl Reading {
    const fn new(span: Span, epoch: i32) -> Self {
        Self { span, epoch, leader: None, checked: -1, trouble: None, is_outage_reported: false }
    }

    /// Whether it is time to look for a leader.
    fn lacks_leader(&self, now: Instant) -> bool {
        self.leader.is_none() && self.trouble.is_none_or(|trouble| trouble.due() <= now)
    }

    /// What to ask a leader that may lack what was read under another one.
    fn unchecked(&self) -> Option<(Leader, Question)> {
        let leader = self.leader.filter(|leader| self.epoch >= 0 && leader.epoch > self.checked)?;
        Some((leader, Question { epoch: self.epoch, leader_epoch: leader.epoch }))
    }

    /// Takes the end of what the leader shares with what was read; answers what is lost.
    fn compare(&mut self, shared: Place) -> Option<std::ops::Range<i64>> {
        self.checked = self.leader.map_or(-1, |leader| leader.epoch);
        // Without any end the log begins later: the next fetch tells.
        if shared.offset < 0 || shared.offset >= self.span.from {
            return None;
        }
        let lost = shared.offset..self.span.from;
        self.span.from = shared.offset;
        self.epoch = shared.epoch;
        Some(lost)
    }
}

type Answer = (i32, BTreeMap<Partition, Wanted>, Result<FetchResponse, ClientError>);

struct Reader {
    client: Arc<Client>,
    settings: FetchSettings,
    readings: BTreeMap<Partition, Reading>,
    /// Leaders with a poll under way.
    polling: BTreeSet<i32>,
    polls: JoinSet<Answer>,
}

type Sender = mpsc::Sender<Result<Event, ClientError>>;

impl Reader {
    async fn run(mut self, sender: Sender) {
        if let Err(error) = self.read(&sender).await {
            // Nobody listens any more: then nobody misses the error.
            sender.send(Err(error)).await.ok();
        }
    }

    async fn read(&mut self, sender: &Sender) -> Result<(), ClientError> {
        while !self.readings.is_empty() {
            let mut events = self.find_leaders().await?;
            events.extend(self.check_logs().await?);
            self.start_polls();
            let due = self.readings.values().filter(|reading| reading.leader.is_none());
            let due = due.filter_map(|reading| reading.trouble).map(|trouble| trouble.due()).min();
            let look = due.unwrap_or_else(|| Instant::now() + LOOK_EVERY);
            if events.is_empty() {
                tokio::select! {
                    Some(answer) = self.polls.join_next() => {
                        let Ok((leader, asked, answer)) = answer else { continue };
                        self.polling.remove(&leader);
                        events = self.take(answer, &asked).await?;
                    }
                    () = tokio::time::sleep_until(look) => {}
                }
            }
            for event in events {
                if sender.send(Ok(event)).await.is_err() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Notes that a partition cannot be read now, and looks for its leader later. False once that goes
    /// on for longer than `most`.
    fn bears(&mut self, partition: &Partition, most: Duration) -> bool {
        let Some(reading) = self.readings.get_mut(partition) else { return true };
        let now = Instant::now();
        let trouble = Trouble::noted(reading.trouble, now);
        reading.leader = None;
        reading.trouble = Some(trouble);
        trouble.lasts_at(now) <= most
    }

    fn bears_code(
        &mut self,
        partition: &Partition,
        error: &PartitionError,
    ) -> Result<(), ClientError> {
        let code = error.code;
        let most = match code {
            ErrorCode::UnknownTopicOrPartition => UNKNOWN_FOR.min(self.client.options().endurance),
            _ => self.client.options().endurance,
        };
        // As Kafka's own consumers: it is what a second tier answers whose store has failed.
        let may_pass = code.retriable() || code == ErrorCode::UnknownServerError;
        if may_pass && self.bears(partition, most) {
            return Ok(());
        }
        Err(error.about(partition))
    }

    /// The error, once one of these partitions has had too many.
    fn bears_error<'a>(
        &mut self,
        partitions: impl Iterator<Item = &'a Partition>,
        error: ClientError,
    ) -> Result<(), ClientError> {
        let most = self.client.options().endurance;
        let mut borne = error.retriable();
        for partition in partitions {
            borne &= self.bears(partition, most);
        }
        if borne { Ok(()) } else { Err(error) }
    }

    /// Looks up the leaders that are not known; returns warnings of partitions that wait for a broker.
    async fn find_leaders(&mut self) -> Result<Vec<Event>, ClientError> {
        let mut warnings = Vec::new();
        let now = Instant::now();
        let lacking = self.readings.iter().filter(|(_, reading)| reading.lacks_leader(now));
        let lacking: Vec<Partition> = lacking.map(|(partition, _)| partition.clone()).collect();
        if lacking.is_empty() {
            return Ok(warnings);
        }
        let mut topics: Vec<&str> = lacking.iter().map(|(topic, _)| topic.as_str()).collect();
        topics.dedup();
        let view = match self.client.metadata(Some(&topics)).await {
            Ok(view) => view,
            Err(error) => return self.bears_error(lacking.iter(), error).map(|()| warnings),
        };
        for partition in &lacking {
            let topic = view.topic(&partition.0);
            let code = topic.map_or(ErrorCode::UnknownTopicOrPartition, |topic| topic.error);
            let found = topic.and_then(|topic| topic.partition(partition.1));
            let code = match found {
                Some(found) if found.leader >= 0 => {
                    if let Some(reading) = self.readings.get_mut(partition) {
                        reading.leader =
                            Some(Leader { id: found.leader, epoch: found.leader_epoch });
                    }
                    continue;
                }
                Some(_) => ErrorCode::LeaderNotAvailable,
                None if code.is_none() => ErrorCode::UnknownTopicOrPartition,
                None => code,
            };
            let error = leaders::explain(&view, partition, code);
            self.bears_code(partition, &error)?;
            if error.outage.as_ref().is_some_and(|outage| outage.needs_broker)
                && let Some(reading) = self.readings.get_mut(partition)
                && !std::mem::replace(&mut reading.is_outage_reported, true)
            {
                let error = error.about(partition);
                warnings.push(Event::Warning(format!("{error}; it is read when it is back")));
            }
        }
        Ok(warnings)
    }

    /// Asks new leaders whether they have what was read under the ones before.
    async fn check_logs(&mut self) -> Result<Vec<Event>, ClientError> {
        let mut by_leader: BTreeMap<i32, BTreeMap<Partition, Question>> = BTreeMap::new();
        for (partition, reading) in &self.readings {
            if let Some((leader, question)) = reading.unchecked() {
                by_leader.entry(leader.id).or_default().insert(partition.clone(), question);
            }
        }
        let mut events = Vec::new();
        for (leader, asked) in by_leader {
            let mut ends = match epochs::ends(&self.client, leader, &asked).await {
                Ok(ends) => ends,
                // Who does not know the question has no better answer than the log.
                Err(ClientError::Unsupported { .. }) => epochs::Ends::new(),
                Err(error) => {
                    self.bears_error(asked.keys(), error)?;
                    continue;
                }
            };
            for partition in asked.keys() {
                let shared = match ends.remove(partition) {
                    Some(Err(code)) => {
                        self.bears_code(partition, &code.into())?;
                        continue;
                    }
                    Some(Ok(shared)) => shared,
                    None => Place::at(-1),
                };
                let reading = self.readings.get_mut(partition);
                if let Some(lost) = reading.and_then(|reading| reading.compare(shared)) {
                    events.push(Event::Warning(format!(
                        "{}-{}: the records {} to {} were lost with a leader; reading goes on at {}",
                        partition.0,
                        partition.1,
                        lost.start,
                        lost.end - 1,
                        lost.start
                    )));
                }
            }
        }
        Ok(events)
    }

    fn start_polls(&mut self) {
        let mut by_leader: BTreeMap<i32, BTreeMap<Partition, Wanted>> = BTreeMap::new();
        for (partition, reading) in &self.readings {
            if let Some(leader) = reading.leader
                && reading.unchecked().is_none()
                && !self.polling.contains(&leader.id)
            {
                let wanted = Wanted { from: reading.span.from, leader_epoch: leader.epoch };
                by_leader.entry(leader.id).or_default().insert(partition.clone(), wanted);
            }
        }
        for (leader, asked) in by_leader {
            self.polling.insert(leader);
            let (client, settings) = (Arc::clone(&self.client), self.settings);
            self.polls.spawn(async move {
                let patience = client.options().request_patience + settings.max_wait;
                let build = |_| request(&settings, &asked);
                let answer =
                    client.broker_in::<FetchRequest>(Lane::Fetch, leader, build, patience).await;
                (leader, asked, answer)
            });
        }
    }

    async fn take(
        &mut self,
        answer: Result<FetchResponse, ClientError>,
        asked: &BTreeMap<Partition, Wanted>,
    ) -> Result<Vec<Event>, ClientError> {
        let response = match answer {
            Ok(response) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => Ok(response),
                code => Err(ClientError::refused("fetch", code)),
            },
            Err(error) => Err(error),
        };
        let mut events = Vec::new();
        match response {
            Ok(response) => {
                for topic in response.responses {
                    for data in topic.partitions {
                        let partition = (topic.topic.0.to_string(), data.partition_index);
                        if asked.contains_key(&partition) {
                            self.take_partition(&partition, data, &mut events).await?;
                        }
                    }
                }
            }
            Err(error) => self.bears_error(asked.keys(), error)?,
        }
        Ok(events)
    }

    async fn take_partition(
        &mut self,
        partition: &Partition,
        data: PartitionData,
        events: &mut Vec<Event>,
    ) -> Result<(), ClientError> {
        match ErrorCode::from_code(data.error_code) {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => {
                let warning = self.out_of_range(partition).await?;
                events.push(Event::Warning(warning));
                return Ok(());
            }
            code => return self.bears_code(partition, &code.into()),
        }
        let Some(reading) = self.readings.get_mut(partition) else { return Ok(()) };
        reading.trouble = None;
        reading.is_outage_reported = false;
        let records = data.records.unwrap_or_default();
        if records.is_empty() {
            return Ok(());
        }
        let aborted = match self.settings.isolation {
            Isolation::ReadUncommitted => Vec::new(),
            Isolation::ReadCommitted => data
                .aborted_transactions
                .unwrap_or_default()
                .into_iter()
                .map(|aborted| (aborted.producer_id.0, aborted.first_offset))
                .collect(),
        };
        let chunk = Chunk {
            topic: partition.0.as_str().into(),
            partition: partition.1,
            records,
            from: reading.span.from,
            until: reading.span.until,
            aborted,
        };
        let next = chunk.next();
        reading.span.from = next.offset;
        reading.epoch = next.epoch.max(reading.epoch);
        // What this leader has given it has.
        reading.checked = reading.leader.map_or(-1, |leader| leader.epoch).max(reading.checked);
        if reading.span.done() {
            self.readings.remove(partition);
        }
        events.push(Event::Records(chunk));
        Ok(())
    }

    async fn out_of_range(&mut self, partition: &Partition) -> Result<String, ClientError> {
        let from = self.readings.get(partition).map_or(0, |reading| reading.span.from);
        let name = format!("{}-{}", partition.0, partition.1);
        let (time, where_to) = match self.settings.on_out_of_range {
            OutOfRange::ToStart => (EARLIEST, "start"),
            OutOfRange::ToEnd => (LATEST, "end"),
            OutOfRange::Fail => {
                return Err(ClientError::Refused {
                    what: name,
                    code: ErrorCode::OffsetOutOfRange,
                    message: Some(format!("offset {from} is not in the log")),
                });
            }
        };
        let question = BTreeMap::from([(partition.clone(), time)]);
        let answers =
            offsets::list_explained(&self.client, &question, self.settings.isolation).await?;
        let found = match answers.get(partition) {
            Some(Ok(found)) => found.offset,
            Some(Err(error)) => return Err(error.about(partition)),
            None => return Err(ClientError::refused(name, ErrorCode::OffsetOutOfRange)),
        };
        if let Some(reading) = self.readings.get_mut(partition) {
            reading.span.from = found;
            reading.epoch = -1;
            if reading.span.done() {
                self.readings.remove(partition);
            }
        }
        Ok(format!(
            "{name}: offset {from} is not in the log; reading goes on at its {where_to}, {found}"
        ))
    }
}

fn request(settings: &FetchSettings, asked: &BTreeMap<Partition, Wanted>) -> FetchRequest {
    let mut topics: BTreeMap<&str, Vec<FetchPartition>> = BTreeMap::new();
    for ((topic, index), wanted) in asked {
        topics.entry(topic).or_default().push(
            FetchPartition::default()
                .with_partition(*index)
                .with_current_leader_epoch(wanted.leader_epoch)
                .with_fetch_offset(wanted.from)
                .with_partition_max_bytes(settings.partition_max_bytes),
        );
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        FetchTopic::default().with_topic(TopicName(text(name))).with_partitions(partitions)
    });
    FetchRequest::default()
        .with_max_wait_ms(i32::try_from(settings.max_wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(settings.min_bytes)
        .with_max_bytes(settings.max_bytes)
        .with_isolation_level(settings.isolation.code())
        .with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(from: i64, epoch: i32, leader: Leader) -> Reading {
        let span = Span { from, until: None };
        Reading { leader: Some(leader), ..Reading::new(span, epoch) }
    }

    #[test]
    fn a_new_leader_is_asked_for_what_was_read() {
        let leader = Leader { id: 1, epoch: 4 };
        assert_eq!(reading(0, -1, leader).unchecked(), None, "nothing was read yet");
        assert_eq!(
            reading(9, 3, Leader { epoch: -1, ..leader }).unchecked(),
            None,
            "an old broker"
        );
        let mut reading = reading(9, 3, leader);
        assert_eq!(reading.unchecked(), Some((leader, Question { epoch: 3, leader_epoch: 4 })));
        assert_eq!(reading.compare(Place { offset: 12, epoch: 3 }), None);
        assert_eq!(reading.unchecked(), None, "once is enough");
        reading.leader = Some(Leader { id: 2, epoch: 5 });
        assert_eq!(reading.compare(Place { offset: 7, epoch: 2 }), Some(7..9));
        assert_eq!((reading.span.from, reading.epoch, reading.checked), (7, 2, 5));
    }

    #[test]
    fn a_leader_is_looked_for_when_it_is_due() {
        let now = Instant::now();
        let mut reading = reading(0, -1, Leader { id: 1, epoch: 0 });
        assert!(!reading.lacks_leader(now));
        reading.leader = None;
        assert!(reading.lacks_leader(now));
        let trouble = Trouble::noted(None, now);
        reading.trouble = Some(trouble);
        assert!(!reading.lacks_leader(now));
        assert!(reading.lacks_leader(trouble.due()));
    }
}
