//! `ottla bench`: measures throughput and latency of any Kafka-compatible cluster.
//!
//! This file has the options, the temporary topic, the rounds over one or two clusters, and the report. Each
//! workload sends its requests from its own submodule.
//!
//! Only the time between the end of the warm-up and the end of the load is measured. At a fixed rate, latency
//! counts from the request's scheduled time, so a stall is charged to every request queued behind it. Without
//! a rate limit, latency counts from when the request was written.

mod connection;
mod e2e;
mod fetch;
mod payload;
mod produce;
mod rate_limit;
mod settings;
mod stats;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use ottla_client::admin::{self, ApplyMode, NewTopic};
use ottla_client::metadata::TopicView;
use ottla_client::offsets::{self, Isolation};
use ottla_client::{Client, ClientOptions};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::config::parse_topic_setting;
use crate::context::{Context, warn};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::signals::Interrupt;
use crate::values::parsers;
use crate::{rows, units};

use rate_limit::Window;
use settings::BenchSettings;
use stats::{RoundResult, Stats};

#[derive(Subcommand, Debug)]
pub(crate) enum BenchCommand {
    /// Measure produce throughput and acknowledgement latency, at full speed or a fixed rate
    Produce(produce::ProduceArgs),
    /// Measure fetch throughput and latency by reading a topic repeatedly
    ///
    /// Records are counted from the batch headers, so transaction markers and aborted records count too,
    /// even with `-X isolation.level=read_committed`.
    Consume(fetch::ConsumeArgs),
    /// Measure end-to-end latency at a fixed rate, from a record's scheduled time to its arrival
    #[command(visible_alias = "latency")]
    E2e(e2e::E2eArgs),
    /// Measure transactions per second and commit latency
    #[command(visible_alias = "txn")]
    Transactions(transactions::TransactionsArgs),
}

pub(crate) const COLUMNS: &[Column] = &[
    Column::text("CLUSTER", "cluster"),
    Column::number("ROUND", "round"),
    Column::number("RECORDS/S", "records_per_s"),
    Column::number("MB/S", "mb_per_s"),
    Column::number("REQUESTS/S", "requests_per_s"),
    Column::number("P50 MS", "p50_ms"),
    Column::number("P95 MS", "p95_ms").wide(),
    Column::number("P99 MS", "p99_ms"),
    Column::number("P99.9 MS", "p999_ms"),
    Column::number("MAX MS", "max_ms"),
    Column::number("LOST", "lost"),
];

/// The options that all workloads share.
#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArgs {
    /// Use this existing topic instead of a temporary one that is deleted at the end
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions of the temporary topic
    #[arg(long, short, default_value_t = 1)]
    partitions: i32,
    /// Replication factor of the temporary topic; the default is the cluster's
    #[arg(long, short)]
    replicas: Option<i16>,
    /// A setting of the temporary topic; may be repeated
    #[arg(long = "config", short, value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// How long to measure
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = parsers::parse_duration)]
    duration: Duration,
    /// How long to run the load before measuring
    #[arg(long, value_name = "SPAN", default_value = "2s", value_parser = parsers::parse_duration)]
    warm_up: Duration,
    /// Number of rounds
    #[arg(long, default_value_t = 1)]
    rounds: u32,
    /// Alternate the rounds with this second cluster, and show the ratio of the medians
    #[arg(long, value_name = "HOST:PORT")]
    compare: Option<String>,
    /// Size of a record's value, in bytes
    #[arg(long, default_value_t = 1024)]
    size: usize,
}

/// A workload to run against one topic of one cluster.
#[derive(Clone, Copy, Debug)]
enum Workload<'a> {
    Produce(&'a produce::ProduceArgs),
    Consume(&'a fetch::ConsumeArgs),
    E2e(&'a e2e::E2eArgs),
    Transactions(&'a transactions::TransactionsArgs),
}

/// The cluster, topic and client settings of a round.
#[derive(Clone, Debug)]
struct BenchTarget {
    client: Arc<Client>,
    topic: TopicView,
    settings: BenchSettings,
}

#[derive(Serialize, Debug)]
struct Item {
    load: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    acks: Option<&'static str>,
    /// The bootstrap address, or `ratio` for the second cluster's medians over the first's.
    cluster: String,
    round: Option<u32>,
    #[serde(flatten)]
    figures: RoundResult,
}

impl BenchCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Produce(_) => "bench produce",
            Self::Consume(_) => "bench consume",
            Self::E2e(_) => "bench e2e",
            Self::Transactions(_) => "bench transactions",
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        let (load, common) = match self {
            Self::Produce(args) => (Workload::Produce(args), &args.common),
            Self::Consume(args) => (Workload::Consume(args), &args.common),
            Self::E2e(args) => (Workload::E2e(args), &args.common),
            Self::Transactions(args) => (Workload::Transactions(args), &args.common),
        };
        common.validate()?;
        let settings = BenchSettings::resolve(context.settings.clone(), load)?;
        let acks = (!matches!(load, Workload::Consume(_))).then(|| settings.acks_name());
        let options = context.settings.client_options()?;
        context.name_implicit_profile();
        let mut clusters = vec![(options.bootstrap.join(","), options.clone())];
        if let Some(other) = &common.compare {
            let bootstrap = other.split(',').map(str::to_owned).collect();
            clusters.push((other.clone(), ClientOptions { bootstrap, ..options }));
        }
        let mut rounds: Vec<Vec<RoundResult>> = vec![Vec::new(); clusters.len()];
        let mut items: Vec<Value> = Vec::new();
        let interrupt = Interrupt::install()?;
        for round in 1..=common.rounds {
            for (index, (name, options)) in clusters.iter().enumerate() {
                let figures = run_round(options, common, load, &settings, &interrupt).await?;
                if let Some(warning) = load.rate().and_then(|rate| figures.rate_warning(rate)) {
                    warn(&format!("round {round} on {name} {warning}"));
                }
                let (load, cluster) = (load.name(), name.clone());
                rounds[index].push(figures.clone());
                items.push(rows::from_item(&Item {
                    load,
                    acks,
                    cluster,
                    round: Some(round),
                    figures,
                }));
            }
        }
        if let [first, second] = &rounds[..] {
            let figures = RoundResult::ratio(second, first);
            let (load, cluster) = (load.name(), "ratio".to_owned());
            items.push(rows::from_item(&Item { load, acks, cluster, round: None, figures }));
        }
        let counted = units::duration(common.duration);
        let from = match load {
            Workload::Transactions(_) => "the commit call; a request is one transaction",
            load if load.rate().is_some() => "each request's scheduled time",
            _ => "when each request was sent",
        };
        let acks = acks.map(|acks| format!(", with acks={acks}")).unwrap_or_default();
        let note = format!(
            "{counted} after {} of warm-up{acks}; latencies count from {from}",
            units::duration(common.warm_up)
        );
        Ok(Report::table(self.name(), COLUMNS, items).note(note))
    }
}

impl BenchArgs {
    fn validate(&self) -> Result<(), Failure> {
        if self.duration.is_zero() || self.rounds == 0 || self.partitions < 1 {
            let message = "--duration, --rounds and --partitions must be above 0";
            return Err(Failure::usage(message));
        }
        // The value must be large enough for the record's scheduled time.
        if self.size < e2e::TIMESTAMP_BYTES {
            return Err(Failure::usage(format!(
                "--size must be at least {}",
                e2e::TIMESTAMP_BYTES
            )));
        }
        Ok(())
    }
}

impl Workload<'_> {
    const fn name(&self) -> &'static str {
        match self {
            Self::Produce(_) => "produce",
            Self::Consume(_) => "consume",
            Self::E2e(_) => "e2e",
            Self::Transactions(_) => "transactions",
        }
    }

    /// The requested records per second.
    const fn rate(&self) -> Option<f64> {
        match self {
            Self::Produce(args) => args.rate,
            Self::Consume(_) | Self::Transactions(_) => None,
            Self::E2e(args) => Some(args.rate),
        }
    }
}

/// Runs one round on one cluster, in a temporary topic unless `--topic` is given.
async fn run_round(
    options: &ClientOptions,
    common: &BenchArgs,
    load: Workload<'_>,
    settings: &BenchSettings,
    interrupt: &Interrupt,
) -> Result<RoundResult, Failure> {
    let client = interrupt.until_signal(Client::connect(options.clone())).await??;
    let is_temporary = common.topic.is_none();
    let name = common.topic.clone().unwrap_or_else(|| {
        format!("ottla-bench-{}-{}", std::process::id(), Context::clock().now_ms)
    });
    let warn_of_topic = |_: &Failure| {
        warn(&format!("the temporary topic may remain: `ottla topic delete {name}` deletes it"));
    };
    if is_temporary {
        // A cancelled request could still create the topic, after its deletion.
        let creating = create_topic(&client, &name, common);
        interrupt.with_grace(creating).await.inspect_err(warn_of_topic)??;
    }
    let measured =
        interrupt.until_signal(measure(&client, &name, is_temporary, common, load, settings)).await;
    if is_temporary {
        let deleting = admin::delete_topics(&client, std::slice::from_ref(&name));
        let response = interrupt.with_grace(deleting).await.inspect_err(warn_of_topic)?;
        for result in response.map_err(Failure::from).inspect_err(warn_of_topic)? {
            if !matches!(result.code, ErrorCode::None | ErrorCode::UnknownTopicOrPartition) {
                let cause = Failure::rejected(&name, result.code, result.message.as_deref());
                warn(&format!(
                    "could not delete the temporary topic {name} ({}: {}); use --topic to run \
                     against an existing topic instead",
                    cause.code, cause.message
                ));
            }
        }
    }
    let stats = measured??;
    stats.summarize(common.duration).ok_or_else(|| {
        Failure::item(name, "NOTHING_MEASURED", "no response arrived during the measurement")
            .fix("increase --duration")
    })
}

async fn measure(
    client: &Arc<Client>,
    name: &str,
    is_temporary: bool,
    common: &BenchArgs,
    load: Workload<'_>,
    settings: &BenchSettings,
) -> Result<Stats, Failure> {
    if is_temporary {
        await_leaders(client, name, common.partitions).await?;
    }
    let view = client.metadata(Some(&[name])).await?;
    let topic = view.topic(name).cloned().unwrap_or_default();
    if !topic.error.is_none() {
        return Err(Failure::rejected(name, topic.error, None));
    }
    let target = BenchTarget { client: Arc::clone(client), topic, settings: settings.clone() };
    match load {
        Workload::Produce(args) => produce::run(&target, args, Window::start(common)).await,
        Workload::Consume(args) => {
            if is_temporary {
                produce::fill_topic(&target, common.size, args.records).await?;
            }
            fetch::run(&target, args, common).await
        }
        Workload::E2e(args) => e2e::run(&target, args, common).await,
        Workload::Transactions(args) => transactions::run(&target, args, common).await,
    }
}

/// Creates the temporary topic.
async fn create_topic(client: &Arc<Client>, name: &str, common: &BenchArgs) -> Result<(), Failure> {
    let configs: Result<Vec<(String, String)>, Failure> =
        common.configs.iter().map(|setting| parse_topic_setting(setting)).collect();
    let topic = NewTopic {
        name: name.to_owned(),
        partitions: common.partitions,
        replication_factor: common.replicas.unwrap_or(-1),
        assignment: Vec::new(),
        configs: configs?,
    };
    let response = admin::create_topics(client, &[topic], ApplyMode::Apply).await?;
    for result in &response.topics {
        let code = ErrorCode::from_code(result.error_code);
        if !code.is_none() {
            let failure = Failure::rejected(name, code, result.error_message.as_deref());
            return Err(failure.explain_throttle(response.throttle_time_ms));
        }
    }
    Ok(())
}

async fn await_leaders(client: &Arc<Client>, name: &str, partitions: i32) -> Result<(), Failure> {
    client.await_topics(&[name]).await?;
    // Kafka's metadata can list leaders that do not know the partition yet. ListOffsets retries until they
    // do.
    let queries = (0..partitions).map(|index| ((name.to_owned(), index), offsets::LATEST));
    offsets::list(client, &queries.collect(), Isolation::ReadUncommitted).await?;
    Ok(())
}

/// Waits for all worker threads and merges their statistics. Returns at the first failure.
async fn join_workers(mut workers: JoinSet<Result<Stats, Failure>>) -> Result<Stats, Failure> {
    let mut total = Stats::default();
    while let Some(result) = workers.join_next().await {
        let result = result.map_err(|error| Failure::item("", "INTERNAL", error.to_string()))?;
        total.merge(result?);
    }
    Ok(total)
}
