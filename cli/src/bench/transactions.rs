//! `ottla bench transactions`: records to some partitions and a commit, again and again.
//!
//! Owns: the producers, each with a thread and a connection of its own. Never: aborts: what is measured
//! is the way that a pipeline takes all day. What counts is a commit, from its call to the answer that
//! everything is decided; records that are still on their way are sent by it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use ottla_client::producer::{Producer, ProducerSettings, Target, TransactionSettings};
use ottla_client::{Client, ClientOptions};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::NewRecord;
use tokio::task::JoinSet;

use super::noise::Noise;
use super::pace::Window;
use super::tally::Tally;
use super::{Common, Site};
use crate::context::Context;
use crate::failure::Failure;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct TransactionsArgs {
    #[command(flatten)]
    pub(super) common: Common,
    /// Records of a transaction
    #[arg(long, default_value_t = 10)]
    records: u32,
    /// Partitions of a transaction, which its records go to in turn
    #[arg(long, default_value_t = 1)]
    spread: u32,
    /// Producers, each with a transactional id of its own
    #[arg(long, default_value_t = 1)]
    clients: u32,
}

struct Writer {
    options: ClientOptions,
    topic: String,
    partitions: i32,
    size: usize,
    records: u32,
    spread: u32,
    number: u32,
}

pub(super) async fn run(
    site: &Site,
    args: &TransactionsArgs,
    common: &Common,
) -> Result<Tally, Failure> {
    let partitions = i32::try_from(site.topic.partitions.len()).unwrap_or(i32::MAX);
    if args.clients == 0 || args.records == 0 || args.spread == 0 {
        return Err(Failure::usage("--clients, --records and --spread must be above 0"));
    }
    if i64::from(args.spread) > i64::from(partitions) {
        let what = format!("--spread {}: the topic has {partitions} partitions", args.spread);
        return Err(Failure::usage(what).fix("give it more with --partitions"));
    }
    let mut running = JoinSet::new();
    for number in 0..args.clients {
        let writer = Writer {
            options: site.client.options().clone(),
            topic: site.name().to_owned(),
            partitions,
            size: common.size,
            records: args.records,
            spread: args.spread,
            number,
        };
        let common = common.clone();
        running.spawn_blocking(move || {
            // Connections belong to the runtime that opened them.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime =
                runtime.map_err(|error| Failure::item("", "RUNTIME", error.to_string()))?;
            runtime.block_on(writer.run(&common))
        });
    }
    super::collect(running).await
}

impl Writer {
    async fn run(self, common: &Common) -> Result<Tally, Failure> {
        let client = Client::connect(self.options.clone()).await?;
        let id = format!("{}-{}", self.topic, self.number);
        let transaction = Some(TransactionSettings { id, timeout: TIMEOUT });
        let settings = ProducerSettings { transaction, ..ProducerSettings::default() };
        let mut producer = Producer::open(Arc::clone(&client), settings).await?;
        producer.add_topic(&self.topic, self.partitions);
        let value = Noise(1 + u64::from(self.number)).bytes(self.size);
        let mut tally = Tally::default();
        let mut first = i32::try_from(self.number).unwrap_or(0);
        let window = Window::now(common);
        while !window.is_over() {
            for record in 0..self.records {
                let turn = i32::try_from(record % self.spread).unwrap_or(0);
                let partition = first.wrapping_add(turn).rem_euclid(self.partitions);
                let now = Timestamp(Context::clock().now_ms);
                let record = NewRecord { value: Some(&value), ..NewRecord::at(now) };
                producer.push(&self.topic, Target::Partition(partition), record).await?;
            }
            first = first.wrapping_add(1);
            let began = Instant::now();
            producer.commit().await?;
            let ended = Instant::now();
            if window.counts(ended) {
                tally.requests += 1;
                tally.records += u64::from(self.records);
                tally.bytes += u64::from(self.records) * value.len() as u64;
                tally.latency(ended.duration_since(began));
            }
        }
        let (_, ended) = producer.finish().await;
        ended?;
        Ok(tally)
    }
}
