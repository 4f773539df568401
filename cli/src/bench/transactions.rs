//! `ottla bench transactions`: repeatedly produces to some partitions and commits.
//!
//! Each producer has its own thread and connection. No transaction is aborted, because the benchmark measures
//! a pipeline's normal path. Latency runs from the commit call to the response that confirms the outcome, and
//! includes flushing pending records.

use std::sync::Arc;
use std::time::Instant;

use clap::Args;
use ottla_client::producer::{Producer, ProducerSettings, Target, TransactionSettings};
use ottla_client::{Client, ClientOptions};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::NewRecord;
use tokio::task::JoinSet;

use super::payload::PayloadGenerator;
use super::rate_limit::Window;
use super::stats::Stats;
use super::{BenchArgs, BenchTarget};
use crate::context::Context;
use crate::failure::Failure;

#[derive(Args, Debug)]
pub(crate) struct TransactionsArgs {
    #[command(flatten)]
    pub(super) common: BenchArgs,
    /// Records per transaction
    #[arg(long, default_value_t = 10)]
    records: u32,
    /// Partitions per transaction; records go to them round-robin
    #[arg(long, default_value_t = 1)]
    spread: u32,
    /// Number of producers, each with its own transactional id
    #[arg(long, default_value_t = 1)]
    clients: u32,
}

struct Writer {
    options: ClientOptions,
    topic: String,
    partitions: i32,
    settings: ProducerSettings,
    value: Vec<u8>,
    records: u32,
    spread: u32,
    number: u32,
}

pub(super) async fn run(
    target: &BenchTarget,
    args: &TransactionsArgs,
    common: &BenchArgs,
) -> Result<Stats, Failure> {
    let partitions = i32::try_from(target.topic.partitions.len()).unwrap_or(i32::MAX);
    if args.clients == 0 || args.records == 0 || args.spread == 0 {
        return Err(Failure::usage("--clients, --records and --spread must be above 0"));
    }
    if i64::from(args.spread) > i64::from(partitions) {
        let message = format!("--spread {}: the topic has {partitions} partitions", args.spread);
        return Err(Failure::usage(message).fix("increase --partitions"));
    }
    let mut workers = JoinSet::new();
    for number in 0..args.clients {
        let id = format!("{}-{number}", target.name());
        let timeout = target.settings.transaction_timeout;
        let transaction = Some(TransactionSettings { id, timeout });
        let mut generator = PayloadGenerator(1 + u64::from(number));
        let writer = Writer {
            options: target.client.options().clone(),
            topic: target.name().to_owned(),
            partitions,
            settings: ProducerSettings { transaction, ..target.settings.producer },
            value: generator.value(common.size, target.settings.compression),
            records: args.records,
            spread: args.spread,
            number,
        };
        let common = common.clone();
        workers.spawn_blocking(move || {
            // Connections belong to the runtime that opened them.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime =
                runtime.map_err(|error| Failure::item("", "RUNTIME", error.to_string()))?;
            runtime.block_on(writer.run(&common))
        });
    }
    super::join_workers(workers).await
}

impl Writer {
    async fn run(self, common: &BenchArgs) -> Result<Stats, Failure> {
        let client = Client::connect(self.options.clone()).await?;
        let mut producer = Producer::open(Arc::clone(&client), self.settings).await?;
        producer.add_topic(&self.topic, self.partitions);
        let value = self.value;
        let mut stats = Stats::default();
        let mut first = i32::try_from(self.number).unwrap_or(0);
        let window = Window::start(common);
        while !window.is_over() {
            for record in 0..self.records {
                let slot = i32::try_from(record % self.spread).unwrap_or(0);
                let partition = first.wrapping_add(slot).rem_euclid(self.partitions);
                let now = Timestamp(Context::clock().now_ms);
                let record = NewRecord { value: Some(&value), ..NewRecord::at(now) };
                producer.push(&self.topic, Target::Partition(partition), record).await?;
            }
            first = first.wrapping_add(1);
            let started = Instant::now();
            producer.commit().await?;
            let ended = Instant::now();
            if window.contains(ended) {
                stats.requests += 1;
                stats.records += u64::from(self.records);
                stats.bytes += u64::from(self.records) * value.len() as u64;
                stats.record_latency(ended.duration_since(started));
            }
        }
        let (_, ended) = producer.finish().await;
        ended?;
        Ok(stats)
    }
}
