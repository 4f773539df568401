//! Fetches a group's time lag: the age of the oldest record at or after each committed offset.
//!
//! Invariant: a partition that is behind has [`TimeLag::NoRecord`] only if its log was searched to the end.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::fetcher::{Event, FetchRange, FetchSettings, Fetcher, OutOfRange};
use ottla_client::first_batches::{self, FirstBatch, Position};
use ottla_client::offsets::{self, EARLIEST, Isolation, Partition};
use ottla_client::records::{Chunk, Step};
use ottla_protocol::error_code::ErrorCode;

use super::GroupOffsets;
use crate::failure::Failure;

const ONE_BATCH: FetchSettings = FetchSettings {
    isolation: Isolation::ReadUncommitted,
    max_bytes: 1 << 20,
    partition_max_bytes: 1,
    min_bytes: 1,
    max_wait: Duration::from_millis(100),
    on_out_of_range: OutOfRange::ToStart,
};

/// The replica id with which a consumer fetches.
const CONSUMER: i32 = -1;
/// How many transaction markers in a row are skipped for all groups together.
const PREFETCH_ROUNDS: usize = 16;

/// The time lag of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum TimeLag {
    Millis(i64),
    /// The remaining offsets are transaction markers, or their records were deleted.
    NoRecord,
    /// Unknown, because the user may not read the topic.
    Denied,
    /// Unknown for this other reason.
    Unknown(String),
}

pub(super) type TimeLags = BTreeMap<Partition, TimeLag>;

/// The result of reading at one offset: the time lag, or the next offset to read.
type Probe = ControlFlow<TimeLag, i64>;

/// What was read for all groups together. Any other position is read alone, which follows a moving leader
/// and explains a failure.
#[derive(Default)]
pub(super) struct Prefetched(BTreeMap<Position, Probe>);

impl Prefetched {
    /// With `has_limit`, also reads at the start of the partitions without a commit.
    pub(super) async fn fetch(
        client: &Arc<Client>,
        groups: &[&GroupOffsets],
        has_limit: bool,
    ) -> Self {
        let mut ends: BTreeMap<Position, i64> = BTreeMap::new();
        for group in groups.iter().filter(|group| !group.committed.is_empty()) {
            let behind = group.committed.iter().filter(|(at, _)| group.lag(at) != Some(0));
            let behind = behind.map(|(partition, committed)| (partition, &committed.offset));
            for (partition, from) in behind.chain(group.starts.iter().filter(|_| has_limit)) {
                let end = group.ends.get(partition).filter(|end| from < *end);
                ends.extend(end.map(|end| ((partition.clone(), *from), *end)));
            }
        }
        let mut prefetched = Self::default();
        for _ in 0..PREFETCH_ROUNDS {
            if ends.is_empty() {
                break;
            }
            prefetched.0.extend(probe_together(client, &ends).await.unwrap_or_default());
            let further = ends.into_iter().filter_map(|(position, end)| {
                let next = prefetched.0.get(&position)?.clone().continue_value()?;
                (next < end).then_some(((position.0, next), end))
            });
            ends = further.filter(|(position, _)| !prefetched.0.contains_key(position)).collect();
        }
        prefetched
    }

    /// Continues a probe as far as the prefetched results go.
    fn advance(&self, partition: &Partition, mut probe: Probe, end: i64) -> Probe {
        while let Probe::Continue(from) = probe
            && from < end
            && let Some(next) = self.0.get(&(partition.clone(), from))
        {
            probe = next.clone();
        }
        probe
    }
}

/// Reads one batch at each position. A position is left out after an error that a retry may fix.
async fn probe_together(
    client: &Arc<Client>,
    ends: &BTreeMap<Position, i64>,
) -> Option<BTreeMap<Position, Probe>> {
    let mut names = Vec::from_iter(ends.keys().map(|((topic, _), _)| topic.as_str()));
    names.dedup();
    let topics = client.metadata(Some(&names)).await.ok()?.topics;
    let topics = BTreeMap::from_iter(topics.iter().map(|topic| (&topic.name, topic)));
    let mut by_leader: BTreeMap<i32, BTreeSet<Position>> = BTreeMap::new();
    for position @ ((topic, index), _) in ends.keys() {
        let found = topics.get(topic).and_then(|topic| topic.partition(*index));
        if let Some(partition) = found.filter(|partition| partition.leader >= 0) {
            by_leader.entry(partition.leader).or_default().insert(position.clone());
        }
    }
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let probe = |((topic, index), from): &Position, batch: Result<FirstBatch, ErrorCode>| {
        let (topic, partition, records) = (topic.as_str().into(), *index, batch?.bytes);
        let (from, aborted) = (*from, Vec::new());
        Ok(probe_chunk(&Chunk { topic, partition, records, from, until: None, aborted }, now_ms))
    };
    let (mut probes, mut out_of_range) = (BTreeMap::new(), Vec::new());
    for (position, result) in first_batches::read(&**client, CONSUMER, by_leader, &probe).await {
        match result {
            Ok(probe) => probes.extend([(position, probe)]),
            Err(ErrorCode::TopicAuthorizationFailed) => {
                probes.extend([(position, Probe::Break(TimeLag::Denied))]);
            }
            Err(ErrorCode::OffsetOutOfRange) => out_of_range.push(position),
            Err(_) => {}
        }
    }
    if out_of_range.is_empty() {
        return Some(probes);
    }
    let queries = out_of_range.iter().map(|(partition, _)| (partition.clone(), EARLIEST)).collect();
    let starts = offsets::list(client, &queries, Isolation::ReadUncommitted).await.ok()?;
    for position in out_of_range {
        if let Some(Ok(start)) = starts.get(&position.0)
            && start.offset > position.1
        {
            probes.insert(position, Probe::Continue(start.offset));
        }
    }
    Some(probes)
}

/// The time lag of each partition whose lag in records is known.
///
/// Topics in `unreadable` are not fetched, and each newly denied topic is added to it.
pub(super) async fn fetch(
    client: &Arc<Client>,
    group: &GroupOffsets,
    prefetched: &Prefetched,
    unreadable: &mut BTreeSet<String>,
) -> Result<TimeLags, Failure> {
    loop {
        let failure = match fetch_readable(client, group, prefetched, unreadable).await {
            Err(failure) if failure.code == ErrorCode::TopicAuthorizationFailed.name() => failure,
            result => return result,
        };
        let topic = failure.resource_name.as_deref();
        let is_new = topic.is_some_and(|topic| unreadable.insert(topic.to_owned()));
        if !is_new {
            return Err(failure);
        }
    }
}

async fn fetch_readable(
    client: &Arc<Client>,
    group: &GroupOffsets,
    prefetched: &Prefetched,
    unreadable: &mut BTreeSet<String>,
) -> Result<TimeLags, Failure> {
    let mut probes: Vec<(Partition, Probe)> = Vec::new();
    for (partition, committed) in &group.committed {
        let probe = match group.lag(partition) {
            None => continue,
            Some(0) => Probe::Break(TimeLag::Millis(0)),
            Some(_) if unreadable.contains(&partition.0) => Probe::Break(TimeLag::Denied),
            Some(_) => Probe::Continue(committed.offset),
        };
        let end = group.ends.get(partition).copied().unwrap_or_default();
        let probe = prefetched.advance(partition, probe, end);
        if probe == Probe::Break(TimeLag::Denied) {
            unreadable.insert(partition.0.clone());
        }
        probes.push((partition.clone(), probe));
    }
    let mut lags = TimeLags::new();
    loop {
        let mut positions = BTreeMap::new();
        for (partition, probe) in probes {
            let lag = match (probe, group.ends.get(&partition)) {
                (Probe::Break(lag), _) => lag,
                (Probe::Continue(from), Some(end)) if from < *end => {
                    positions.insert(partition, from);
                    continue;
                }
                (_, Some(_)) => TimeLag::NoRecord,
                (_, None) => TimeLag::Unknown("the end offset is unavailable".to_owned()),
            };
            lags.insert(partition, lag);
        }
        if positions.is_empty() {
            return Ok(lags);
        }
        probes = probe_batches(client, positions).await?;
    }
}

/// Reads one batch at each position. Every partition gets a result.
async fn probe_batches(
    client: &Arc<Client>,
    mut positions: BTreeMap<Partition, i64>,
) -> Result<Vec<(Partition, Probe)>, Failure> {
    let ranges = positions.iter().map(|(partition, &from)| {
        (partition.clone(), FetchRange { from, until: Some(from.saturating_add(1)) })
    });
    let mut fetcher = Fetcher::start(Arc::clone(client), ONE_BATCH, ranges.collect());
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let mut probes = Vec::new();
    while let Some(event) = fetcher.next().await {
        let Event::Records(chunk) = event? else { continue };
        let partition = (chunk.topic.to_string(), chunk.partition);
        let from = positions.remove(&partition);
        let is_stuck = chunk.next_position().offset == chunk.from;
        if let Some(from) = from {
            // The next record may be later than `from` where the log was compacted.
            probes.push((partition, probe_chunk(&Chunk { from, until: None, ..chunk }, now_ms)));
        }
        // The fetcher would repeat a batch with a corrupt header forever, so the others need a new one.
        if is_stuck {
            let others = positions.into_iter();
            probes.extend(others.map(|(partition, from)| (partition, Probe::Continue(from))));
            return Ok(probes);
        }
    }
    // The fetcher returns nothing for a range below the log start.
    if !positions.is_empty() {
        probes.extend(skip_to_log_starts(client, positions).await?);
    }
    Ok(probes)
}

async fn skip_to_log_starts(
    client: &Arc<Client>,
    positions: BTreeMap<Partition, i64>,
) -> Result<Vec<(Partition, Probe)>, Failure> {
    let queries = positions.keys().map(|partition| (partition.clone(), EARLIEST)).collect();
    let starts = offsets::list_detailed(client, &queries, Isolation::ReadUncommitted).await?;
    let probes = positions.into_iter().map(|(partition, from)| {
        let probe = match starts.get(&partition) {
            Some(Ok(start)) if start.offset > from => Probe::Continue(start.offset),
            Some(Err(error)) => unknown(error.to_string()),
            _ => unknown(format!("offset {from} is not in the log")),
        };
        (partition, probe)
    });
    Ok(probes.collect())
}

fn probe_chunk(chunk: &Chunk, now_ms: i64) -> Probe {
    let mut first = None;
    let visited = chunk.visit(|record| {
        first = Some((record.offset, record.timestamp));
        Step::Stop
    });
    if let Err(batch) = visited {
        return unknown(format!(
            "the batch at offset {} is corrupt: {}",
            batch.offset, batch.cause
        ));
    }
    let next = chunk.next_position().offset;
    match first {
        Some((_, time)) if time >= 0 => Probe::Break(TimeLag::Millis((now_ms - time).max(0))),
        Some((offset, _)) => unknown(format!("the record at offset {offset} has no timestamp")),
        None if next > chunk.from => Probe::Continue(next),
        None => unknown(format!("there is no complete batch at offset {}", chunk.from)),
    }
}

const fn unknown(reason: String) -> Probe {
    Probe::Break(TimeLag::Unknown(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_protocol::model::Timestamp;
    use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};

    fn batch(timestamp: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.push(NewRecord::at(Timestamp(timestamp))).expect("small");
        builder.build().expect("built").to_vec()
    }

    fn probe(bytes: Vec<u8>) -> Probe {
        let (topic, records, aborted) = ("t".into(), bytes.into(), Vec::new());
        probe_chunk(&Chunk { topic, partition: 0, records, from: 0, until: None, aborted }, 1000)
    }

    #[test]
    fn only_an_intact_record_with_a_timestamp_has_an_age() {
        assert_eq!(probe(batch(300)), Probe::Break(TimeLag::Millis(700)));
        let (mut corrupt, mut truncated) = (batch(300), batch(300));
        *corrupt.last_mut().expect("not empty") ^= 1;
        truncated.pop();
        for bytes in [corrupt, truncated, batch(-1)] {
            let found = probe(bytes);
            assert!(matches!(found, Probe::Break(TimeLag::Unknown(_))), "{found:?}");
        }
    }
}
