//! `ottla bench produce`: sends batches to every partition and measures the acknowledgement latency.
//!
//! There are no retries: a rejected batch ends the benchmark. The same batch is sent repeatedly, so that the
//! benchmark measures the broker and not batch encoding.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use clap::Args;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use ottla_client::text;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use tokio::task::JoinSet;

use super::connection::{BlockingConnection, Frame};
use super::payload::PayloadGenerator;
use super::rate_limit::{RateLimit, Window};
use super::stats::Stats;
use super::{BenchArgs, BenchTarget};
use crate::context::Context;
use crate::failure::Failure;

/// How long a broker may wait for its replicas.
const TIMEOUT_MS: i32 = 30_000;

#[derive(Args, Debug)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    pub(super) common: BenchArgs,
    /// Batch size in bytes, by default batch.size or 16384; 0 sends one record per batch
    #[arg(long)]
    batch: Option<usize>,
    /// Connections per broker
    #[arg(long, default_value_t = 1)]
    clients: usize,
    /// In-flight requests per connection
    #[arg(long, default_value_t = 5)]
    in_flight: usize,
    /// Records per second over all connections; unlimited by default
    #[arg(long)]
    pub(super) rate: Option<f64>,
    /// Required acknowledgements; overrides -X acks, whose default is all
    #[arg(long, value_parser = ["all", "1"])]
    pub(super) acks: Option<String>,
    /// Compress batches with gzip, snappy, lz4 or zstd, and send JSON log lines instead of random bytes
    #[arg(long, short = 'z', value_name = "CODEC[:LEVEL]")]
    pub(super) compression: Option<String>,
}

/// One connection, which sends the frames of its partitions round-robin.
struct Sender {
    connection: BlockingConnection,
    frames: Vec<Frame>,
    batch: Batch,
    rate_limit: RateLimit,
}

/// A batch to be sent many times.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    bytes: Bytes,
    records: usize,
}

pub(super) async fn run(
    target: &BenchTarget,
    args: &ProduceArgs,
    window: Window,
) -> Result<Stats, Failure> {
    if args.clients == 0 || args.in_flight == 0 {
        return Err(Failure::usage("--clients and --in-flight must be above 0"));
    }
    let settings = &target.settings;
    let batch_bytes = args.batch.unwrap_or(settings.producer.batch_bytes);
    let batch = Batch::new(args.common.size, batch_bytes, settings.compression)?;
    let acks = settings.acks();
    let mut senders = Vec::new();
    for (leader, partitions) in target.partitions_by_leader()? {
        for _ in 0..args.clients {
            let connection =
                BlockingConnection::open::<ProduceRequest>(&target.client, leader).await?;
            let frames: Result<Vec<Frame>, Failure> = partitions
                .iter()
                .map(|partition| {
                    connection.encode(&produce_request(
                        target.name(),
                        *partition,
                        acks,
                        &batch.bytes,
                    ))
                })
                .collect();
            let led = partitions.len() as f64 / target.topic.partitions.len() as f64;
            let rate_limit = RateLimit::new(args.rate, led / args.clients as f64, batch.records);
            senders.push(Sender { connection, frames: frames?, batch: batch.clone(), rate_limit });
        }
    }
    let mut workers = JoinSet::new();
    for sender in senders {
        let in_flight = args.in_flight;
        workers.spawn_blocking(move || sender.run(window, in_flight));
    }
    super::join_workers(workers).await
}

/// Writes `records` records, unmeasured.
pub(super) async fn fill_topic(
    target: &BenchTarget,
    size: usize,
    records: u64,
) -> Result<(), Failure> {
    let batch =
        Batch::new(size, target.settings.producer.batch_bytes, target.settings.compression)?;
    let batches = records.div_ceil(batch.records as u64);
    let (leaders, partitions) =
        (target.partitions_by_leader()?, target.topic.partitions.len() as u64);
    for (leader, led) in leaders {
        let connection = BlockingConnection::open::<ProduceRequest>(&target.client, leader).await?;
        let frames: Result<Vec<Frame>, Failure> = led
            .iter()
            .map(|p| connection.encode(&produce_request(target.name(), *p, -1, &batch.bytes)))
            .collect();
        let frames = frames?;
        let filled = tokio::task::spawn_blocking(move || -> Result<(), Failure> {
            for frame in &frames {
                for _ in 0..batches.div_ceil(partitions) {
                    connection.send(frame)?;
                    check_response(&connection.receive::<ProduceRequest>()?)?;
                }
            }
            Ok(())
        });
        filled.await.map_err(|error| Failure::item("", "INTERNAL", error.to_string()))??;
    }
    Ok(())
}

impl Sender {
    fn run(self, window: Window, in_flight: usize) -> Result<Stats, Failure> {
        let mut stats = Stats::default();
        let (frames, batch) = (&self.frames, &self.batch);
        let next = |number: u64, _due: Instant| -> Result<Frame, Failure> {
            let index = usize::try_from(number % frames.len() as u64).unwrap_or(0);
            Ok(frames[index].clone())
        };
        let on_response = |response: ProduceResponse, due: Instant| {
            check_response(&response)?;
            let now = Instant::now();
            if window.contains(self.rate_limit.sample_time(due, now)) {
                stats.records += batch.records as u64;
                stats.bytes += batch.bytes.len() as u64;
                stats.requests += 1;
                stats.record_latency(now.saturating_duration_since(due));
            }
            Ok(())
        };
        self.connection.pipeline::<ProduceRequest>(
            self.rate_limit,
            window,
            in_flight,
            next,
            on_response,
        )?;
        Ok(stats)
    }
}

impl Batch {
    /// Builds a batch with as many values of `size` bytes as fit in `max_bytes`, and at least one. As in
    /// producers, the limit applies before compression.
    fn new(
        size: usize,
        max_bytes: usize,
        compression: Option<Compression>,
    ) -> Result<Self, Failure> {
        let mut builder = BatchBuilder::new(compression.unwrap_or(Compression::NONE));
        let mut generator = PayloadGenerator(0x9e37_79b9_7f4a_7c15);
        let timestamp = Timestamp(Context::clock().now_ms);
        loop {
            let value = generator.value(size, compression);
            let record = NewRecord { value: Some(&value), ..NewRecord::at(timestamp) };
            let pushed = builder.push(record);
            pushed.map_err(|error| Failure::usage(format!("--size {size}: {error}")))?;
            if builder.size() + size > max_bytes {
                break;
            }
        }
        let records = usize::try_from(builder.records_count()).unwrap_or(1);
        let built = builder.build();
        let bytes =
            built.map_err(|error| Failure::usage(format!("--batch {max_bytes}: {error}")))?;
        Ok(Self { bytes, records })
    }
}

/// A request with one batch.
pub(super) fn produce_request(
    topic: &str,
    partition: i32,
    acks: i16,
    batch: &Bytes,
) -> ProduceRequest {
    let data =
        PartitionProduceData::default().with_index(partition).with_records(Some(batch.clone()));
    let topic = TopicProduceData::default()
        .with_name(TopicName(text(topic)))
        .with_partition_data(vec![data]);
    ProduceRequest::default()
        .with_acks(acks)
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_data(vec![topic])
}

/// Fails if a partition rejected its batch.
pub(super) fn check_response(response: &ProduceResponse) -> Result<(), Failure> {
    for topic in &response.responses {
        for partition in &topic.partition_responses {
            let code = ErrorCode::from_code(partition.error_code);
            if !code.is_none() {
                let name = format!("{}-{}", topic.name.0, partition.index);
                return Err(Failure::rejected(name, code, partition.error_message.as_deref()));
            }
        }
    }
    Ok(())
}

impl BenchTarget {
    pub(super) fn name(&self) -> &str {
        &self.topic.name
    }

    /// The topic's partitions, grouped by leader.
    pub(super) fn partitions_by_leader(&self) -> Result<BTreeMap<i32, Vec<i32>>, Failure> {
        let mut found: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in &self.topic.partitions {
            if partition.leader < 0 {
                let name = format!("{}-{}", self.name(), partition.index);
                return Err(Failure::rejected(name, ErrorCode::LeaderNotAvailable, None));
            }
            found.entry(partition.leader).or_default().push(partition.index);
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::Codec;

    use super::*;

    #[test]
    fn a_batch_holds_what_fits_and_one_at_least() {
        assert_eq!(Batch::new(1000, 0, None).unwrap().records, 1);
        let batch = Batch::new(1000, 16_384, None).unwrap();
        assert_eq!(batch.records, 16);
        assert!(batch.bytes.len() <= 16_384);
    }

    #[test]
    fn a_compressed_batch_has_as_many_records_in_fewer_bytes() {
        let batch = Batch::new(1000, 16_384, Some(Compression::new(Codec::Lz4, None))).unwrap();
        assert_eq!(batch.records, 16);
        assert!((4_000..11_000).contains(&batch.bytes.len()), "{} bytes", batch.bytes.len());
    }
}
