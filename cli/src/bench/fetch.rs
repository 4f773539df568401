//! `ottla bench consume`: fetches a topic from start to end, repeatedly.
//!
//! Records are counted from the batch headers. They are not decompressed or decoded, because that would
//! measure the consumer and not the broker.

use std::collections::BTreeMap;
use std::time::Instant;

use clap::Args;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use ottla_client::fetcher::FetchSettings;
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
    settings: FetchSettings,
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
    let isolation = target.settings.fetch.isolation;
    let starts = target.offsets(EARLIEST, isolation).await?;
    let ends = target.offsets(LATEST, isolation).await?;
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
            let connection = target.fetch_connection(leader).await?;
            connections.push((connection, for_leader(&starts), for_leader(&ends)));
        }
    }
    let window = Window::start(common);
    let mut workers = JoinSet::new();
    for (connection, starts, ends) in connections {
        let reader = Reader::new(target, starts);
        workers.spawn_blocking(move || run_reader(&connection, reader, &ends, window));
    }
    super::join_workers(workers).await
}

fn run_reader(
    connection: &BlockingConnection,
    mut reader: Reader,
    ends: &BTreeMap<i32, i64>,
    window: Window,
) -> Result<Stats, Failure> {
    let (mut stats, starts) = (Stats::default(), reader.positions.clone());
    while !window.is_over() {
        let started = Instant::now();
        connection.send(&connection.encode(&reader.request())?)?;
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
            reader.positions.clone_from(&starts);
        }
    }
    Ok(stats)
}

impl Reader {
    pub(super) fn new(target: &BenchTarget, positions: BTreeMap<i32, i64>) -> Self {
        Self { topic: target.name().to_owned(), settings: target.settings.fetch, positions }
    }

    pub(super) fn request(&self) -> FetchRequest {
        let partitions = self.positions.iter().map(|(partition, offset)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(*offset)
                .with_partition_max_bytes(self.settings.partition_max_bytes)
        });
        let topic = FetchTopic::default()
            .with_topic(TopicName(text(&self.topic)))
            .with_partitions(partitions.collect());
        FetchRequest::default()
            .with_max_wait_ms(i32::try_from(self.settings.max_wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(self.settings.min_bytes)
            .with_max_bytes(self.settings.max_bytes)
            .with_isolation_level(self.settings.isolation.code())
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
    /// Opens a connection whose timeout allows for `fetch.max.wait.ms`.
    pub(super) async fn fetch_connection(
        &self,
        leader: i32,
    ) -> Result<BlockingConnection, Failure> {
        let connection = BlockingConnection::open::<FetchRequest>(&self.client, leader).await?;
        let timeout = self.client.options().request_timeout;
        connection.set_read_timeout(timeout.saturating_add(self.settings.fetch.max_wait))?;
        Ok(connection)
    }

    /// The offset of each partition at `time`, which is one of the special timestamps of ListOffsets.
    pub(super) async fn offsets(
        &self,
        time: i64,
        isolation: Isolation,
    ) -> Result<BTreeMap<i32, i64>, Failure> {
        let query = |index: i32| ((self.name().to_owned(), index), time);
        let queries =
            self.topic.partitions.iter().map(|partition| query(partition.index)).collect();
        let results = offsets::list_detailed(&self.client, &queries, isolation).await?;
        results
            .into_iter()
            .map(|((topic, index), result)| match result {
                Ok(found) => Ok((index, found.offset)),
                Err(error) => Err(Failure::partition(&(topic, index), error)),
            })
            .collect()
    }
}
