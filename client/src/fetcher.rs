//! Fetches partitions from their leaders, with one concurrent long poll per leader.
//!
//! The fetcher tracks each partition's position and leader, and recovers from leader changes and out-of-range
//! offsets. It reads only batch headers, not records.
//!
//! Invariants: a partition's chunks arrive in offset order without gaps, unless the start of the log was
//! deleted or a leader change truncated its end, which is reported. A failing partition does not delay the
//! others.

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

use crate::backoff::Backoff;
use crate::epochs::{self, EpochQuery};
use crate::error::ClientError;
use crate::leaders::{self, PartitionError};
use crate::offsets::{self, EARLIEST, Isolation, LATEST, Partition};
pub use crate::position::FetchPosition;
use crate::records::Chunk;
use crate::{Client, ConnectionKind, text};

/// How long to retry an unknown partition. Brokers learn of a new partition sooner than this, and a deleted
/// partition does not come back.
const UNKNOWN_PARTITION_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the fetch loop wakes up when no retry is scheduled.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The isolation level, limits and offset reset policy of a fetcher.
#[derive(Clone, Copy, Debug)]
pub struct FetchSettings {
    pub isolation: Isolation,
    pub max_bytes: i32,
    pub partition_max_bytes: i32,
    pub min_bytes: i32,
    pub max_wait: Duration,
    pub on_out_of_range: OutOfRange,
}

impl Default for FetchSettings {
    fn default() -> Self {
        Self {
            isolation: Isolation::ReadUncommitted,
            max_bytes: 16 << 20,
            partition_max_bytes: 1 << 20,
            min_bytes: 1,
            max_wait: Duration::from_millis(500),
            on_out_of_range: OutOfRange::Fail,
        }
    }
}

/// What to do when the log no longer has an offset (`auto.offset.reset`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OutOfRange {
    ToStart,
    ToEnd,
    Fail,
}

/// The range of offsets to read from a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchRange {
    pub from: i64,
    /// The exclusive end offset, or `None` to read indefinitely.
    pub until: Option<i64>,
}

impl FetchRange {
    fn is_done(self) -> bool {
        self.until.is_some_and(|until| self.from >= until)
    }
}

#[derive(Debug)]
pub enum Event {
    Records(Chunk),
    /// A warning for the user. Fetching continues.
    Warning(String),
}

/// A handle to a running fetch loop. Dropping it aborts the loop's tasks.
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
        ranges: BTreeMap<Partition, FetchRange>,
    ) -> Self {
        Self::resume(client, settings, ranges, &BTreeMap::new())
    }

    /// Resumes fetching after records with the given leader epochs. Emits a warning if those records have
    /// since been truncated from the log.
    pub fn resume(
        client: Arc<Client>,
        settings: FetchSettings,
        ranges: BTreeMap<Partition, FetchRange>,
        epochs: &BTreeMap<Partition, i32>,
    ) -> Self {
        let (sender, events) = mpsc::channel(2);
        let states =
            ranges.into_iter().filter(|(_, range)| !range.is_done()).map(|(partition, range)| {
                let epoch = epochs.get(&partition).copied().unwrap_or(-1);
                (partition, PartitionState::new(range, epoch))
            });
        let fetch_loop = FetchLoop {
            client,
            settings,
            states: states.collect(),
            polling: BTreeSet::new(),
            polls: JoinSet::new(),
        };
        Self { events, task: tokio::spawn(fetch_loop.run(sender)) }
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

/// The fetch offset and current leader epoch of one partition in a Fetch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FetchTarget {
    from: i64,
    leader_epoch: i32,
}

/// The fetch state of one partition.
#[derive(Debug)]
struct PartitionState {
    range: FetchRange,
    /// The leader epoch of the last batch that was read.
    epoch: i32,
    leader: Option<Leader>,
    /// The epoch of the latest leader whose log is known to match up to the current position.
    validated_epoch: i32,
    backoff: Option<Backoff>,
    /// Whether the user has been warned that the partition is waiting for a broker.
    is_outage_reported: bool,
}

impl PartitionState {
    const fn new(range: FetchRange, epoch: i32) -> Self {
        Self {
            range,
            epoch,
            leader: None,
            validated_epoch: -1,
            backoff: None,
            is_outage_reported: false,
        }
    }

    /// Whether the leader is unknown and any backoff has elapsed.
    fn needs_leader_lookup(&self, now: Instant) -> bool {
        self.leader.is_none() && self.backoff.is_none_or(|backoff| backoff.retry_at() <= now)
    }

    /// The epoch query to send, if the leader is new and may lack records that were read from an earlier
    /// leader.
    fn pending_validation(&self) -> Option<(Leader, EpochQuery)> {
        let leader =
            self.leader.filter(|leader| self.epoch >= 0 && leader.epoch > self.validated_epoch)?;
        Some((leader, EpochQuery { epoch: self.epoch, leader_epoch: leader.epoch }))
    }

    /// Compares the position with the leader's end offset for the last epoch read. If the log was truncated,
    /// rewinds the position and returns the lost offsets.
    fn validate_position(&mut self, epoch_end: FetchPosition) -> Option<std::ops::Range<i64>> {
        self.validated_epoch = self.leader.map_or(-1, |leader| leader.epoch);
        // A negative end offset means that the log starts after that epoch. The next fetch shows whether the
        // position is still in range.
        if epoch_end.offset < 0 || epoch_end.offset >= self.range.from {
            return None;
        }
        let lost = epoch_end.offset..self.range.from;
        self.range.from = epoch_end.offset;
        self.epoch = epoch_end.epoch;
        Some(lost)
    }
}

type PollResult = (i32, BTreeMap<Partition, FetchTarget>, Result<FetchResponse, ClientError>);

struct FetchLoop {
    client: Arc<Client>,
    settings: FetchSettings,
    states: BTreeMap<Partition, PartitionState>,
    /// Leaders with a Fetch request in flight.
    polling: BTreeSet<i32>,
    polls: JoinSet<PollResult>,
}

type Sender = mpsc::Sender<Result<Event, ClientError>>;

impl FetchLoop {
    async fn run(mut self, sender: Sender) {
        if let Err(error) = self.read(&sender).await {
            // If the receiver was dropped, the error is no longer needed.
            sender.send(Err(error)).await.ok();
        }
    }

    async fn read(&mut self, sender: &Sender) -> Result<(), ClientError> {
        while !self.states.is_empty() {
            let mut events = self.find_leaders().await?;
            events.extend(self.validate_positions().await?);
            self.start_polls();
            let due = self.states.values().filter(|state| state.leader.is_none());
            let due = due.filter_map(|state| state.backoff).map(|backoff| backoff.retry_at()).min();
            let wake_at = due.unwrap_or_else(|| Instant::now() + CHECK_INTERVAL);
            if events.is_empty() {
                tokio::select! {
                    Some(result) = self.polls.join_next() => {
                        let Ok((leader, requested, result)) = result else { continue };
                        self.polling.remove(&leader);
                        events = self.handle_response(result, &requested).await?;
                    }
                    () = tokio::time::sleep_until(wake_at) => {}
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

    /// Records a failure of the partition and schedules a leader lookup. Returns false once the partition has
    /// been failing for longer than `timeout`.
    fn back_off(&mut self, partition: &Partition, timeout: Duration) -> bool {
        let Some(state) = self.states.get_mut(partition) else { return true };
        let now = Instant::now();
        let backoff = Backoff::after_failure(state.backoff, now);
        state.leader = None;
        state.backoff = Some(backoff);
        backoff.failing_for(now) <= timeout
    }

    fn on_partition_error(
        &mut self,
        partition: &Partition,
        error: &PartitionError,
    ) -> Result<(), ClientError> {
        let code = error.code;
        let timeout = match code {
            ErrorCode::UnknownTopicOrPartition => {
                UNKNOWN_PARTITION_TIMEOUT.min(self.client.options().delivery_timeout)
            }
            _ => self.client.options().delivery_timeout,
        };
        // Retry UNKNOWN_SERVER_ERROR, as Kafka's consumers do: tiered storage returns it when the object
        // store fails. Like them, report CORRUPT_MESSAGE at once: the records have no intact copy.
        let is_retriable = (code.retriable() && code != ErrorCode::CorruptMessage)
            || code == ErrorCode::UnknownServerError;
        if is_retriable && self.back_off(partition, timeout) {
            return Ok(());
        }
        Err(error.to_client_error(partition))
    }

    /// Backs off all partitions of a failed request. Returns the error if it is not retriable, or if one of
    /// the partitions has been failing for too long.
    fn on_request_error<'a>(
        &mut self,
        partitions: impl Iterator<Item = &'a Partition>,
        error: ClientError,
    ) -> Result<(), ClientError> {
        let timeout = self.client.options().delivery_timeout;
        let mut may_retry = error.retriable();
        for partition in partitions {
            may_retry &= self.back_off(partition, timeout);
        }
        if may_retry { Ok(()) } else { Err(error) }
    }

    /// Looks up unknown leaders. Returns warnings for partitions that are waiting for a broker.
    async fn find_leaders(&mut self) -> Result<Vec<Event>, ClientError> {
        let mut warnings = Vec::new();
        let now = Instant::now();
        let leaderless = self.states.iter().filter(|(_, state)| state.needs_leader_lookup(now));
        let leaderless: Vec<Partition> =
            leaderless.map(|(partition, _)| partition.clone()).collect();
        if leaderless.is_empty() {
            return Ok(warnings);
        }
        let mut topics: Vec<&str> = leaderless.iter().map(|(topic, _)| topic.as_str()).collect();
        topics.dedup();
        let view = match self.client.metadata(Some(&topics)).await {
            Ok(view) => view,
            Err(error) => {
                return self.on_request_error(leaderless.iter(), error).map(|()| warnings);
            }
        };
        for partition in &leaderless {
            let topic = view.topic(&partition.0);
            let code = topic.map_or(ErrorCode::UnknownTopicOrPartition, |topic| topic.error);
            let found = topic.and_then(|topic| topic.partition(partition.1));
            let code = match found {
                Some(found) if found.leader >= 0 => {
                    if let Some(state) = self.states.get_mut(partition) {
                        state.leader = Some(Leader { id: found.leader, epoch: found.leader_epoch });
                    }
                    continue;
                }
                Some(_) => ErrorCode::LeaderNotAvailable,
                None if code.is_none() => ErrorCode::UnknownTopicOrPartition,
                None => code,
            };
            let error = leaders::explain(&view, partition, code);
            self.on_partition_error(partition, &error)?;
            if error.outage.as_ref().is_some_and(|outage| outage.needs_broker)
                && let Some(state) = self.states.get_mut(partition)
                && !std::mem::replace(&mut state.is_outage_reported, true)
            {
                let error = error.to_client_error(partition);
                warnings.push(Event::Warning(format!(
                    "{error}; retrying until the partition is available"
                )));
            }
        }
        Ok(warnings)
    }

    /// Checks that new leaders have the records that were read from earlier leaders.
    async fn validate_positions(&mut self) -> Result<Vec<Event>, ClientError> {
        let mut by_leader: BTreeMap<i32, BTreeMap<Partition, EpochQuery>> = BTreeMap::new();
        for (partition, state) in &self.states {
            if let Some((leader, query)) = state.pending_validation() {
                by_leader.entry(leader.id).or_default().insert(partition.clone(), query);
            }
        }
        let mut events = Vec::new();
        for (leader, requested) in by_leader {
            let mut ends = match epochs::end_offsets(&self.client, leader, &requested).await {
                Ok(ends) => ends,
                // The broker does not support OffsetsForLeaderEpoch, so trust its log.
                Err(ClientError::Unsupported { .. }) => epochs::EpochEndOffsets::new(),
                Err(error) => {
                    self.on_request_error(requested.keys(), error)?;
                    continue;
                }
            };
            for partition in requested.keys() {
                let epoch_end = match ends.remove(partition) {
                    Some(Err(code)) => {
                        self.on_partition_error(partition, &code.into())?;
                        continue;
                    }
                    Some(Ok(epoch_end)) => epoch_end,
                    None => FetchPosition::at(-1),
                };
                let state = self.states.get_mut(partition);
                if let Some(lost) = state.and_then(|state| state.validate_position(epoch_end)) {
                    events.push(Event::Warning(format!(
                        "{}-{}: the records {} to {} were lost with a leader change; resuming \
                         at offset {}",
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
        let mut by_leader: BTreeMap<i32, BTreeMap<Partition, FetchTarget>> = BTreeMap::new();
        for (partition, state) in &self.states {
            if let Some(leader) = state.leader
                && state.pending_validation().is_none()
                && !self.polling.contains(&leader.id)
            {
                let target = FetchTarget { from: state.range.from, leader_epoch: leader.epoch };
                by_leader.entry(leader.id).or_default().insert(partition.clone(), target);
            }
        }
        for (leader, requested) in by_leader {
            self.polling.insert(leader);
            let (client, settings) = (Arc::clone(&self.client), self.settings);
            self.polls.spawn(async move {
                let timeout = client.options().request_timeout + settings.max_wait;
                let build = |_| build_request(&settings, &requested);
                let result = client
                    .send_on::<FetchRequest>(ConnectionKind::Fetch, leader, build, timeout)
                    .await;
                (leader, requested, result)
            });
        }
    }

    async fn handle_response(
        &mut self,
        result: Result<FetchResponse, ClientError>,
        requested: &BTreeMap<Partition, FetchTarget>,
    ) -> Result<Vec<Event>, ClientError> {
        let response = match result {
            Ok(response) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => Ok(response),
                code => Err(ClientError::rejected("fetch", code)),
            },
            Err(error) => Err(error),
        };
        let mut events = Vec::new();
        match response {
            Ok(response) => {
                for topic in response.responses {
                    for data in topic.partitions {
                        let partition = (topic.topic.0.to_string(), data.partition_index);
                        if requested.contains_key(&partition) {
                            self.handle_partition(&partition, data, &mut events).await?;
                        }
                    }
                }
            }
            Err(error) => self.on_request_error(requested.keys(), error)?,
        }
        Ok(events)
    }

    async fn handle_partition(
        &mut self,
        partition: &Partition,
        data: PartitionData,
        events: &mut Vec<Event>,
    ) -> Result<(), ClientError> {
        match ErrorCode::from_code(data.error_code) {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange => {
                let warning = self.reset_offset(partition).await?;
                events.push(Event::Warning(warning));
                return Ok(());
            }
            code => return self.on_partition_error(partition, &code.into()),
        }
        let Some(state) = self.states.get_mut(partition) else { return Ok(()) };
        state.backoff = None;
        state.is_outage_reported = false;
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
            from: state.range.from,
            until: state.range.until,
            aborted,
        };
        let next = chunk.next_position();
        state.range.from = next.offset;
        state.epoch = next.epoch.max(state.epoch);
        // These records came from the current leader, so the new position needs no validation.
        state.validated_epoch =
            state.leader.map_or(-1, |leader| leader.epoch).max(state.validated_epoch);
        if state.range.is_done() {
            self.states.remove(partition);
        }
        events.push(Event::Records(chunk));
        Ok(())
    }

    async fn reset_offset(&mut self, partition: &Partition) -> Result<String, ClientError> {
        let from = self.states.get(partition).map_or(0, |state| state.range.from);
        let name = format!("{}-{}", partition.0, partition.1);
        let (time, where_to) = match self.settings.on_out_of_range {
            OutOfRange::ToStart => (EARLIEST, "start"),
            OutOfRange::ToEnd => (LATEST, "end"),
            OutOfRange::Fail => {
                return Err(ClientError::Rejected {
                    what: name,
                    code: ErrorCode::OffsetOutOfRange,
                    message: Some(format!("offset {from} is not in the log")),
                });
            }
        };
        let query = BTreeMap::from([(partition.clone(), time)]);
        let results = offsets::list_detailed(&self.client, &query, self.settings.isolation).await?;
        let found = match results.get(partition) {
            Some(Ok(found)) => found.offset,
            Some(Err(error)) => return Err(error.to_client_error(partition)),
            None => return Err(ClientError::rejected(name, ErrorCode::OffsetOutOfRange)),
        };
        if let Some(state) = self.states.get_mut(partition) {
            state.range.from = found;
            state.epoch = -1;
            if state.range.is_done() {
                self.states.remove(partition);
            }
        }
        Ok(format!("{name}: offset {from} is not in the log; resuming at its {where_to}, {found}"))
    }
}

fn build_request(
    settings: &FetchSettings,
    requested: &BTreeMap<Partition, FetchTarget>,
) -> FetchRequest {
    let mut topics: BTreeMap<&str, Vec<FetchPartition>> = BTreeMap::new();
    for ((topic, index), target) in requested {
        topics.entry(topic).or_default().push(
            FetchPartition::default()
                .with_partition(*index)
                .with_current_leader_epoch(target.leader_epoch)
                .with_fetch_offset(target.from)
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

    fn partition_state(from: i64, epoch: i32, leader: Leader) -> PartitionState {
        let range = FetchRange { from, until: None };
        PartitionState { leader: Some(leader), ..PartitionState::new(range, epoch) }
    }

    #[test]
    fn the_position_is_validated_with_a_new_leader() {
        let leader = Leader { id: 1, epoch: 4 };
        assert_eq!(
            partition_state(0, -1, leader).pending_validation(),
            None,
            "nothing was read yet"
        );
        assert_eq!(
            partition_state(9, 3, Leader { epoch: -1, ..leader }).pending_validation(),
            None,
            "an old broker"
        );
        let mut state = partition_state(9, 3, leader);
        assert_eq!(
            state.pending_validation(),
            Some((leader, EpochQuery { epoch: 3, leader_epoch: 4 }))
        );
        assert_eq!(state.validate_position(FetchPosition { offset: 12, epoch: 3 }), None);
        assert_eq!(state.pending_validation(), None, "a position is validated only once");
        state.leader = Some(Leader { id: 2, epoch: 5 });
        assert_eq!(state.validate_position(FetchPosition { offset: 7, epoch: 2 }), Some(7..9));
        assert_eq!((state.range.from, state.epoch, state.validated_epoch), (7, 2, 5));
    }

    #[test]
    fn a_leader_lookup_waits_for_the_backoff() {
        let now = Instant::now();
        let mut state = partition_state(0, -1, Leader { id: 1, epoch: 0 });
        assert!(!state.needs_leader_lookup(now));
        state.leader = None;
        assert!(state.needs_leader_lookup(now));
        let backoff = Backoff::after_failure(None, now);
        state.backoff = Some(backoff);
        assert!(!state.needs_leader_lookup(now));
        assert!(state.needs_leader_lookup(backoff.retry_at()));
    }
}
