//! `ottla bench consume`: fetches a topic from start to end, repeatedly.
//!
//! Records are counted from the batch headers. They are not decompressed or decoded, because that would
//! measure the consumer and not the broker.

use std::collections::BTreeMap;
use std::time::Instant;

use clap::Args;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST};
use ottla_client::text;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::records::BatchIter;
use tokio::task::JoinSet;

use super::connection::BlockingConnection;
use super::rate_limit::Window;
use super::stats::Stats;
use super::{BenchArgs, BenchTarget};
use crate::failure::Failure;

/// Kafka's defaults of `fetch.max.bytes`, `max.partition.fetch.bytes` and `fetch.max.wait.ms`.
const FETCH_BYTES: i32 = 50 << 20;
const PARTITION_BYTES: i32 = 1 << 20;
const WAIT_MS: i32 = 500;

#[derive(Args, Debug)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(super) common: BenchArgs,
    /// Number of records to write to the temporary topic first
    #[arg(long, default_value_t = 500_000)]
    pub(super) records: u64,
    /// Connections per broker, each of which reads everything
    #[arg(long, default_value_t = 1)]
    clients: usize,
}

/// The fetch positions of one connection.
#[derive(Clone, Debug)]
pub(super) struct Reader {
    topic: String,
    /// The next offset to fetch, by partition.
    pub(super) positions: BTreeMap<i32, i64>,
}

pub(super) async fn run(
    target: &BenchTarget,
    args: &ConsumeArgs,
    common: &BenchArgs,
) -> Result<Stats, Failure> {
    if args.clients == 0 {
        return Err(Failure::usage("--clients must be above 0"));
    }
    let (starts, ends) = (target.offsets(EARLIEST).await?, target.offsets(LATEST).await?);
    if starts == ends {
        return Err(Failure::item(target.name(), "EMPTY", "the topic has no records to read")
            .fix("fill it with `ottla bench produce --topic`, or leave --topic out"));
    }
    let mut connections = Vec::new();
    for (leader, partitions) in target.partitions_by_leader()? {
        let for_leader = |all: &BTreeMap<i32, i64>| -> BTreeMap<i32, i64> {
            partitions.iter().filter_map(|p| Some((*p, *all.get(p)?))).collect()
        };
        for _ in 0..args.clients {
            let connection =
                BlockingConnection::open::<FetchRequest>(&target.client, leader).await?;
            connections.push((connection, for_leader(&starts), for_leader(&ends)));
        }
    }
    let window = Window::start(common);
    let mut workers = JoinSet::new();
    for (connection, starts, ends) in connections {
        let topic = target.name().to_owned();
        workers.spawn_blocking(move || run_reader(&connection, topic, &starts, &ends, window));
    }
    super::join_workers(workers).await
}

fn run_reader(
    connection: &BlockingConnection,
    topic: String,
    starts: &BTreeMap<i32, i64>,
    ends: &BTreeMap<i32, i64>,
    window: Window,
) -> Result<Stats, Failure> {
    let (mut stats, mut reader) = (Stats::default(), Reader { topic, positions: starts.clone() });
    while !window.is_over() {
        let started = Instant::now();
        connection.send(&connection.encode(&reader.request(WAIT_MS))?)?;
        let response = connection.receive::<FetchRequest>()?;
        let mut sample = Stats::default();
        sample.requests = 1;
        reader.handle_response(response, |_, batches| {
            for batch in BatchIter::new(batches).map_while(Result::ok) {
                sample.records += u64::from(batch.header().records_count.unsigned_abs());
                sample.bytes += batch.bytes().len() as u64;
            }
        })?;
        sample.record_latency(started.elapsed());
        if window.contains(Instant::now()) {
            stats.merge(sample);
        }
        reader
            .positions
            .retain(|partition, position| ends.get(partition).is_some_and(|end| *position < *end));
        if reader.positions.is_empty() {
            reader.positions.clone_from(starts);
        }
    }
    Ok(stats)
}

impl Reader {
    pub(super) fn new(topic: &str, positions: BTreeMap<i32, i64>) -> Self {
        Self { topic: topic.to_owned(), positions }
    }

    pub(super) fn request(&self, wait_ms: i32) -> FetchRequest {
        let partitions = self.positions.iter().map(|(partition, offset)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(PARTITION_BYTES)
        });
        let topic = FetchTopic::default()
            .with_topic(TopicName(text(&self.topic)))
            .with_partitions(partitions.collect());
        FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_topics(vec![topic])
    }

    /// Passes each partition's batches to `visit`, and advances the position past them.
    pub(super) fn handle_response(
        &mut self,
        response: FetchResponse,
        mut visit: impl FnMut(i32, &[u8]),
    ) -> Result<(), Failure> {
        let check = |code: i16, what: &str| match ErrorCode::from_code(code) {
            ErrorCode::None => Ok(()),
            code => Err(Failure::rejected(what, code, None)),
        };
        check(response.error_code, "fetch")?;
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            check(data.error_code, &format!("{}-{}", self.topic, data.partition_index))?;
            let batches = data.records.unwrap_or_default();
            visit(data.partition_index, &batches);
            let last = BatchIter::new(&batches).map_while(Result::ok).last();
            if let (Some(batch), Some(position)) =
                (last, self.positions.get_mut(&data.partition_index))
            {
                *position = batch.header().next_offset().0;
            }
        }
        Ok(())
    }
}

impl BenchTarget {
    /// The offset of each partition at `time`, which is one of the special timestamps of ListOffsets.
    pub(super) async fn offsets(&self, time: i64) -> Result<BTreeMap<i32, i64>, Failure> {
        let query = |index: i32| ((self.name().to_owned(), index), time);
        let queries =
            self.topic.partitions.iter().map(|partition| query(partition.index)).collect();
        let results =
            offsets::list_detailed(&self.client, &queries, Isolation::ReadUncommitted).await?;
        results
            .into_iter()
            .map(|((topic, index), result)| match result {
                Ok(found) => Ok((index, found.offset)),
                Err(error) => Err(Failure::partition(&(topic, index), error)),
            })
            .collect()
    }
}
