//! `ottla bench e2e`: measures the end-to-end latency of records produced at a fixed rate.
//!
//! Each broker gets one writer and one reader, and each record carries its scheduled time. Every record is
//! sent in its own request, so the latency includes no batching delay.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use kafka_protocol::messages::{FetchRequest, ProduceRequest, ProduceResponse};
use ottla_client::offsets::{Isolation, LATEST};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, BatchIter, Compression, NewRecord};
use tokio::task::JoinSet;

use super::connection::{BlockingConnection, Frame};
use super::fetch::Reader;
use super::payload::PayloadGenerator;
use super::produce::{check_response, produce_request};
use super::rate_limit::{GRACE_PERIOD, RateLimit, Window};
use super::stats::Stats;
use super::{BenchArgs, BenchTarget};
use crate::context::Context;
use crate::failure::Failure;

/// Size of the timestamp at the start of each value: nanoseconds since the load began.
pub(super) const TIMESTAMP_BYTES: usize = 8;
/// Limit on in-flight requests, high enough for any stall that is worth measuring.
const MAX_IN_FLIGHT: usize = 10_000;
/// A generous limit: the benchmark wrote the batches itself, so they are no larger than the requested size.
const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

#[derive(Args, Debug)]
pub(crate) struct E2eArgs {
    #[command(flatten)]
    pub(super) common: BenchArgs,
    /// Records per second
    #[arg(long, default_value_t = 500.0)]
    pub(super) rate: f64,
    /// Required acknowledgements; overrides -X acks, whose default is all
    #[arg(long, value_parser = ["all", "1"])]
    pub(super) acks: Option<String>,
}

/// State shared by the writer and the reader of one broker.
#[derive(Debug, Default)]
struct Progress {
    acknowledged: AtomicU64,
    writer_done: AtomicBool,
}

pub(super) async fn run(
    target: &BenchTarget,
    args: &E2eArgs,
    common: &BenchArgs,
) -> Result<Stats, Failure> {
    if args.rate.is_nan() || args.rate <= 0.0 {
        return Err(Failure::usage("--rate must be above 0"));
    }
    let ends = target.offsets(LATEST, Isolation::ReadUncommitted).await?;
    let mut pairs = Vec::new();
    for (leader, partitions) in target.partitions_by_leader()? {
        let positions: BTreeMap<i32, i64> =
            partitions.iter().filter_map(|p| Some((*p, *ends.get(p)?))).collect();
        let share = partitions.len() as f64 / target.topic.partitions.len() as f64;
        let write = BlockingConnection::open::<ProduceRequest>(&target.client, leader).await?;
        let read = target.fetch_connection(leader).await?;
        pairs.push((write, read, positions, RateLimit::new(Some(args.rate), share, 1)));
    }
    let window = Window::start(common);
    let mut workers = JoinSet::new();
    for (write_conn, read_conn, positions, rate_limit) in pairs {
        let progress = Arc::new(Progress::default());
        let writer = Writer {
            connection: write_conn,
            topic: target.name().to_owned(),
            partitions: positions.keys().copied().collect(),
            value: PayloadGenerator(1).value(common.size, target.settings.compression),
            acks: target.settings.acks(),
            compression: target.settings.producer.compression,
            progress: Arc::clone(&progress),
        };
        let reader = Reader::new(target, positions);
        workers.spawn_blocking(move || writer.run(rate_limit, window));
        workers.spawn_blocking(move || run_reader(&read_conn, reader, window, &progress));
    }
    super::join_workers(workers).await
}

struct Writer {
    connection: BlockingConnection,
    topic: String,
    partitions: Vec<i32>,
    value: Vec<u8>,
    acks: i16,
    compression: Compression,
    progress: Arc<Progress>,
}

impl Writer {
    /// Produces the records. Returns empty statistics, because the reader does the counting.
    fn run(self, rate_limit: RateLimit, window: Window) -> Result<Stats, Failure> {
        let mut value = self.value.clone();
        let next = |number: u64, due: Instant| -> Result<Frame, Failure> {
            let stamp = due.saturating_duration_since(window.begin).as_nanos();
            let stamp = u64::try_from(stamp).unwrap_or(u64::MAX).to_be_bytes();
            value[..TIMESTAMP_BYTES].copy_from_slice(&stamp);
            let index = usize::try_from(number % self.partitions.len() as u64).unwrap_or(0);
            let batch = build_batch(&value, self.compression)?;
            self.connection.encode(&produce_request(
                &self.topic,
                self.partitions[index],
                self.acks,
                &batch,
            ))
        };
        let on_response = |response: ProduceResponse, _due: Instant| {
            check_response(&response)?;
            self.progress.acknowledged.fetch_add(1, Ordering::Relaxed);
            Ok(())
        };
        let done = self.connection.pipeline::<ProduceRequest>(
            rate_limit,
            window,
            MAX_IN_FLIGHT,
            next,
            on_response,
        );
        // A release store after the last increment, so that the reader sees the final count.
        self.progress.writer_done.store(true, Ordering::Release);
        done.map(|()| Stats::default())
    }
}

fn build_batch(value: &[u8], compression: Compression) -> Result<Bytes, Failure> {
    let mut builder = BatchBuilder::new(compression);
    let record =
        NewRecord { value: Some(value), ..NewRecord::at(Timestamp(Context::clock().now_ms)) };
    let built = builder.push(record).and_then(|()| builder.build());
    built.map_err(|error| Failure::usage(format!("--size {}: {error}", value.len())))
}

fn run_reader(
    connection: &BlockingConnection,
    mut reader: Reader,
    window: Window,
    progress: &Progress,
) -> Result<Stats, Failure> {
    let (mut stats, mut arrived) = (Stats::default(), 0);
    loop {
        let writer_done = progress.writer_done.load(Ordering::Acquire);
        let missing = progress.acknowledged.load(Ordering::Relaxed).saturating_sub(arrived);
        if writer_done && (missing == 0 || Instant::now() > window.until + GRACE_PERIOD * 2) {
            stats.lost = missing;
            return Ok(stats);
        }
        connection.send(&connection.encode(&reader.request())?)?;
        let response = connection.receive::<FetchRequest>()?;
        let now = Instant::now();
        let requests = stats.requests + u64::from(window.contains(now));
        reader.handle_response(response, |_, batches| {
            for batch in BatchIter::new(batches).map_while(Result::ok) {
                let Ok(records) = batch.records(MAX_DECOMPRESSED_BYTES) else { continue };
                for record in records.iter().map_while(Result::ok) {
                    arrived += 1;
                    let Some(due) = scheduled_time(record.value, window.begin) else { continue };
                    // A record that was scheduled inside the window counts, however late it arrives.
                    if window.contains(due) {
                        stats.records += 1;
                        stats.bytes += batch.bytes().len() as u64;
                        stats.record_latency(now.saturating_duration_since(due));
                    }
                }
            }
        })?;
        stats.requests = requests;
    }
}

fn scheduled_time(value: Option<&[u8]>, begin: Instant) -> Option<Instant> {
    let stamp = value?.first_chunk::<TIMESTAMP_BYTES>()?;
    begin.checked_add(Duration::from_nanos(u64::from_be_bytes(*stamp)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_carries_its_scheduled_time() {
        let begin = Instant::now();
        let found = scheduled_time(Some(&[0, 0, 0, 0, 0, 0, 1, 0, 9, 9]), begin);
        assert_eq!(found, Some(begin + Duration::from_nanos(256)));
        assert_eq!(scheduled_time(Some(&[1]), begin), None, "another writer's record");
    }
}
