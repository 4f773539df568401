//! `kafka-console-consumer`: prints records to stdout, standalone or as a group member.
//!
//! This file chooses the partitions and start offsets, and fetches. It waits for a missing topic instead of
//! creating it, and reads partitions that appear later from their beginning.
//! Invariant: an offline partition does not block the others.

mod formatter;
mod internal_formatter;
mod plan;
mod printer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::fetcher::{Event, FetchPosition, FetchRange, Fetcher};
use ottla_client::member::MemberStatus;
use ottla_client::offsets::{self, EARLIEST, Partition};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::error::{ToolError, ToolResult};
use super::options::{Options, Spec, connect};
use super::output::err;
use crate::failure::Failure;
use crate::group_consumer::{GroupConsumer, Resumed};
use crate::signals::Interrupt;
use formatter::Formatter;
use plan::{Plan, Topics, plan};
use printer::Printer;

pub(super) const SPEC: Spec = Spec {
    values: "topic include partition offset group max-messages timeout-ms isolation-level command-property \
             formatter formatter-property formatter-config key-deserializer value-deserializer",
    flags: "from-beginning skip-message-on-error",
    aliases: &[
        ("whitelist", "include"),
        ("consumer.config", "command-config"),
        ("consumer-property", "command-property"),
        ("property", "formatter-property"),
    ],
    ..Spec::NONE
};

/// Scripts look for the name of the exception.
const TIMED_OUT: &str =
    "org.apache.kafka.common.errors.TimeoutException: no record within --timeout-ms";
/// The interval between checks for new topics and partitions.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait at the end for the reader of stdout and, after a failure, for the coordinator.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for the reader of stdout after a signal. The rest of the grace period is for the commit.
const SIGNAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(options: &Options) -> ToolResult {
    let isolation =
        options.value("isolation-level")?.map(|level| format!("isolation.level={level}"));
    let settings = options.settings(isolation.into_iter().collect())?;
    let plan = plan(options, &settings)?;
    let limit = options.number::<i64>("max-messages")?.and_then(|limit| u64::try_from(limit).ok());
    let printer = Printer::new(
        Formatter::new(options)?,
        limit.unwrap_or(u64::MAX),
        options.has("skip-message-on-error"),
    );
    let interrupt = Interrupt::install()?;
    let connected = interrupt.until_signal(connect(&settings)).await;
    let client = connected.unwrap_or(Err(ToolError::Interrupted))?;
    let new_group = |settings| GroupConsumer::new(&client, settings, printer.positions.clone());
    let group = plan.group.clone().map(new_group);
    let mut consumer = Consumer {
        client,
        plan,
        printer,
        group,
        unavailable: BTreeMap::new(),
        last_record: Instant::now(),
    };
    let outcome =
        interrupt.until_signal(consumer.consume()).await.unwrap_or(Err(ToolError::Interrupted));
    let flush_timeout =
        if outcome == Err(ToolError::Interrupted) { SIGNAL_FLUSH_TIMEOUT } else { CLOSE_TIMEOUT };
    let flushed = timeout(flush_timeout, consumer.printer.flush()).await.unwrap_or(Ok(()));
    tokio::select! {
        _ = interrupt.with_grace(consumer.leave()) => {}
        () = sleep(CLOSE_TIMEOUT), if outcome.is_err() => {}
    }
    err(format!("Processed a total of {} messages", consumer.printer.printed()));
    outcome.and(flushed)
}

/// The partitions that currently match the options.
async fn matching_partitions(client: &Client, plan: &Plan) -> ToolResult<BTreeSet<Partition>> {
    let view = match &plan.topics {
        Topics::Named(name) => client.metadata(Some(&[name])).await?,
        Topics::Matching(_) => client.metadata(None).await?,
    };
    let mut all = BTreeSet::new();
    for topic in view.topics {
        if !topic.error.is_none() && !topic.error.retriable() {
            return Err(ToolError::failed(format!(
                "topic {}: {}",
                topic.name,
                topic.error.message()
            )));
        }
        if let Topics::Matching(filter) = &plan.topics
            && (topic.internal || !filter.matches(&topic.name))
        {
            continue;
        }
        let indexes = topic.partitions.iter().map(|partition| partition.index);
        all.extend(
            indexes
                .filter(|index| plan.partition.is_none_or(|only| only == *index))
                .map(|index| (topic.name.clone(), index)),
        );
    }
    Ok(all)
}

/// Completes when there are other partitions than `known`, or the group rebalances.
async fn next_change(
    client: &Client,
    plan: &Plan,
    group: Option<&GroupConsumer>,
    known: &BTreeSet<Partition>,
) -> ToolResult {
    let refreshing = async {
        loop {
            sleep(REFRESH_INTERVAL).await;
            // If the cluster stays unavailable, the fetches report it.
            if matching_partitions(client, plan).await.is_ok_and(|now| now != *known) {
                return;
            }
        }
    };
    let rejoining = async {
        let Some(group) = group else { return std::future::pending().await };
        group.until_rejoin().await
    };
    tokio::select! {
        () = refreshing => Ok(()),
        result = rejoining => Ok(result?),
    }
}

/// Completes when ListOffsets succeeds again for one of these partitions. Never completes if there are none.
async fn next_available(client: &Arc<Client>, plan: &Plan, unavailable: &BTreeMap<Partition, i64>) {
    if unavailable.is_empty() {
        return std::future::pending().await;
    }
    loop {
        sleep(REFRESH_INTERVAL).await;
        let results = offsets::list(client, unavailable, plan.fetch.isolation).await;
        if results.is_ok_and(|results| results.values().any(Result::is_ok)) {
            return;
        }
    }
}

struct Consumer {
    client: Arc<Client>,
    plan: Plan,
    printer: Printer,
    group: Option<GroupConsumer>,
    /// The assigned partitions whose start offset is not known yet, each with its ListOffsets timestamp.
    unavailable: BTreeMap<Partition, i64>,
    last_record: Instant,
}

impl Consumer {
    async fn consume(&mut self) -> ToolResult {
        let first = matching_partitions(&self.client, &self.plan).await?;
        if first.is_empty() {
            err("warning: no such topic or partition yet; waiting for it");
        }
        let mut known = first.clone();
        let mut is_first_round = true;
        while !self.printer.is_done() {
            let (assigned, resumed) = self.assignment(&known).await?;
            let positions = self.start_positions(&assigned, &resumed, &first).await?;
            if std::mem::take(&mut is_first_round) {
                // The time to join a group does not count as time without records.
                self.last_record = Instant::now();
            }
            let (spans, epochs) = positions
                .iter()
                .map(|(partition, position)| {
                    let span = FetchRange { from: position.offset, until: None };
                    ((partition.clone(), span), (partition.clone(), position.epoch))
                })
                .unzip();
            match &self.group {
                Some(group) => group.begin(&resumed, positions),
                None => self.printer.positions.reset(positions),
            }
            let fetcher =
                Fetcher::resume(Arc::clone(&self.client), self.plan.fetch, spans, &epochs);
            if !self.fetch(fetcher, &known).await? {
                break;
            }
            self.printer.flush().await?;
            self.commit_or_warn().await;
            known = matching_partitions(&self.client, &self.plan).await?;
        }
        Ok(())
    }

    /// The partitions of `all` that are assigned to this consumer, and the positions that are known.
    async fn assignment(
        &mut self,
        all: &BTreeSet<Partition>,
    ) -> ToolResult<(Vec<Partition>, Resumed)> {
        let Some(group) = &mut self.group else {
            let mut positions = self.printer.positions.positions();
            positions.retain(|partition, _| all.contains(partition));
            return Ok((all.iter().cloned().collect(), positions.into()));
        };
        let mut topics: Vec<String> = all.iter().map(|(topic, _)| topic.clone()).collect();
        topics.dedup();
        if group.topics() != topics {
            group.subscribe(topics).await;
        }
        let assigned = if all.is_empty() { Vec::new() } else { group.join().await? };
        let resumed = group.resume(&assigned).await?;
        Ok((assigned, resumed))
    }

    /// Resolves each partition's start offset. `first` has the partitions that existed at startup.
    async fn start_positions(
        &mut self,
        assigned: &[Partition],
        resumed: &Resumed,
        first: &BTreeSet<Partition>,
    ) -> ToolResult<BTreeMap<Partition, FetchPosition>> {
        let mut positions = resumed.positions.clone();
        self.unavailable.clear();
        let mut queries: BTreeMap<Partition, i64> = BTreeMap::new();
        for partition in assigned {
            match self.plan.start {
                _ if positions.contains_key(partition) => {}
                None => {
                    return Err(ToolError::failed(format!(
                        "{}-{} has no committed offset, and auto.offset.reset is none",
                        partition.0, partition.1
                    )));
                }
                Some(offset @ 0..) => {
                    positions.insert(partition.clone(), FetchPosition::at(offset));
                }
                Some(time) => drop(queries.insert(
                    partition.clone(),
                    if first.contains(partition) { time } else { EARLIEST },
                )),
            }
        }
        if !queries.is_empty() {
            let results =
                offsets::list_detailed(&self.client, &queries, self.plan.fetch.isolation).await?;
            for (partition, result) in results {
                match result {
                    Ok(found) => {
                        positions.insert(partition, FetchPosition::at(found.offset));
                    }
                    Err(error) if error.is_temporary() => {
                        let (topic, index) = &partition;
                        err(format!(
                            "warning: {topic}-{index}: {error}; retrying until the partition is \
                             available"
                        ));
                        self.unavailable.extend(queries.remove_entry(&partition));
                    }
                    Err(error) => return Err(Failure::partition(&partition, error).into()),
                }
            }
        }
        Ok(positions)
    }

    /// Prints records. True if the assignment has to be renewed, false at the end.
    async fn fetch(
        &mut self,
        mut fetcher: Fetcher,
        known: &BTreeSet<Partition>,
    ) -> ToolResult<bool> {
        let Self { client, plan, printer, group, unavailable, last_record } = self;
        // A member without topics has not joined.
        let group = group.as_ref().filter(|group| !group.topics().is_empty());
        let printing = async {
            let mut has_partitions = true;
            while !printer.is_done() {
                let idle_end = plan.idle_timeout.map(|timeout| *last_record + timeout);
                tokio::select! {
                    biased;
                    event = fetcher.next(), if has_partitions => match event.transpose()? {
                        Some(Event::Records(chunk)) => {
                            printer.print(&chunk).await?;
                            *last_record = Instant::now();
                        }
                        Some(Event::Warning(text)) => err(format!("warning: {text}")),
                        None => has_partitions = false,
                    },
                    () = sleep_until(idle_end.unwrap_or(*last_record)), if idle_end.is_some() => {
                        err(TIMED_OUT);
                        break;
                    }
                    else => std::future::pending().await,
                }
            }
            Ok(false)
        };
        tokio::select! {
            result = printing => result,
            changed = next_change(client, plan, group, known) => changed.map(|()| true),
            () = next_available(client, plan, unavailable) => Ok(true),
        }
    }

    async fn commit_or_warn(&self) {
        let Some(group) = &self.group else { return };
        let cause = match group.commit().await {
            Ok(MemberStatus::Stable) => return,
            Ok(MemberStatus::Rejoin) => "the group is rebalancing".to_owned(),
            Err(error) => error.to_string(),
        };
        err(format!("warning: offsets were not committed: {cause}"));
    }

    async fn leave(&self) {
        self.commit_or_warn().await;
        if let Some(group) = &self.group {
            group.leave().await;
        }
    }
}
