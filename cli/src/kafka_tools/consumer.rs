//! `kafka-console-consumer`: records to stdout, alone or as a member of a group.
//!
//! Owns: which partitions are read from where, and the loop of join, fetch, commit and leave. Never: creates
//! a topic; it waits for one, and reads partitions that appear later from their beginning. Invariant: an
//! offline partition does not hold up the others.

mod formatter;
mod plan;
mod printer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::fetcher::{Event, Fetcher, Place, Span};
use ottla_client::member::{Member, MemberSettings, Standing};
use ottla_client::offsets::{self, EARLIEST, Partition};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::error::{Outcome, ToolError};
use super::options::{Options, Spec, connect};
use super::output::err;
use crate::failure::Failure;
use crate::interruption::interruption;
use formatter::Formatter;
use plan::{Plan, Topics, plan};
use printer::Printer;

pub(super) const SPEC: Spec = Spec {
    values: "topic include partition offset group max-messages timeout-ms isolation-level command-property \
             formatter formatter-property formatter-config key-deserializer value-deserializer",
    // No formatter here can fail, so there is never a message to skip.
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
/// Between two looks for new topics and partitions.
const REFRESH: Duration = Duration::from_secs(1);
/// For a reader of stdout, and then for the coordinator, after a signal.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn run(options: &Options) -> Outcome {
    let isolation = options.one("isolation-level")?.map(|level| format!("isolation.level={level}"));
    let settings = options.settings(isolation.into_iter().collect())?;
    let plan = plan(options, &settings)?;
    let limit = options.number::<i64>("max-messages")?.and_then(|limit| u64::try_from(limit).ok());
    let printer = Printer::new(Formatter::new(options)?, limit.unwrap_or(u64::MAX));
    let mut interrupted = Box::pin(interruption());
    let client = tokio::select! {
        client = connect(&settings) => client?,
        () = &mut interrupted => return Err(ToolError::Interrupted),
    };
    let mut consumer = Consumer {
        client,
        plan,
        printer,
        member: None,
        committed: BTreeMap::new(),
        unavailable: BTreeMap::new(),
        last_record: Instant::now(),
    };
    let outcome = tokio::select! {
        outcome = Box::pin(consumer.consume()) => outcome,
        () = &mut interrupted => Err(ToolError::Interrupted),
    };
    let flushed = timeout(CLOSE_TIMEOUT, consumer.printer.flush()).await.unwrap_or(Ok(()));
    tokio::select! {
        () = consumer.leave() => {}
        () = sleep(CLOSE_TIMEOUT), if outcome.is_err() => {}
        () = interruption() => {}
    }
    err(format!("Processed a total of {} messages", consumer.printer.count));
    outcome.and(flushed)
}

/// The partitions that the options choose, as the cluster is now.
async fn partitions(client: &Client, plan: &Plan) -> Outcome<BTreeSet<Partition>> {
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
    member: Option<&Member>,
    known: &BTreeSet<Partition>,
) -> Outcome {
    let refreshing = async {
        loop {
            sleep(REFRESH).await;
            // If the cluster stays away, the fetches say so.
            if partitions(client, plan).await.is_ok_and(|now| now != *known) {
                return;
            }
        }
    };
    let beating = async {
        let Some(member) = member else { return std::future::pending().await };
        loop {
            sleep(plan.heartbeat).await;
            match member.heartbeat().await {
                Ok(Standing::Stable) => {}
                Err(error) if !error.retriable() => return Err(ToolError::from(error)),
                _ => return Ok(()),
            }
        }
    };
    tokio::select! {
        () = refreshing => Ok(()),
        ended = beating => ended,
    }
}

/// Completes when one of these partitions answers ListOffsets again; never, if there are none.
async fn next_available(client: &Arc<Client>, plan: &Plan, unavailable: &BTreeMap<Partition, i64>) {
    if unavailable.is_empty() {
        return std::future::pending().await;
    }
    loop {
        sleep(REFRESH).await;
        let answers = offsets::list(client, unavailable, plan.fetch.isolation).await;
        if answers.is_ok_and(|answers| answers.values().any(Result::is_ok)) {
            return;
        }
    }
}

struct Consumer {
    client: Arc<Client>,
    plan: Plan,
    printer: Printer,
    /// With the topics that it subscribes to.
    member: Option<(Member, Vec<String>)>,
    /// The group's offsets as this member last read or wrote them.
    committed: BTreeMap<Partition, i64>,
    /// The assigned partitions whose start offset is not known yet, with the time to ask them for.
    unavailable: BTreeMap<Partition, i64>,
    last_record: Instant,
}

impl Consumer {
    async fn consume(&mut self) -> Outcome {
        let first = partitions(&self.client, &self.plan).await?;
        if first.is_empty() {
            err("warning: no such topic or partition yet; waiting for it");
        }
        let mut known = first.clone();
        let mut is_first_round = true;
        while !self.printer.is_done() {
            let assigned = self.assignment(&known).await?;
            let spans = self.spans(&assigned, &first).await?;
            if std::mem::take(&mut is_first_round) {
                // The time to join a group does not count as time without records.
                self.last_record = Instant::now();
            }
            let epochs = self
                .printer
                .positions
                .iter()
                .map(|(partition, place)| (partition.clone(), place.epoch))
                .collect();
            let fetcher =
                Fetcher::resume(Arc::clone(&self.client), self.plan.fetch, spans, &epochs);
            if !self.fetch(fetcher, &known).await? {
                break;
            }
            self.printer.flush().await?;
            self.commit_or_warn().await;
            known = partitions(&self.client, &self.plan).await?;
        }
        Ok(())
    }

    /// This consumer's share of `all`.
    async fn assignment(&mut self, all: &BTreeSet<Partition>) -> Outcome<Vec<Partition>> {
        let Some(settings) = self.plan.member.clone() else {
            return Ok(all.iter().cloned().collect());
        };
        let mut topics: Vec<String> = all.iter().map(|(topic, _)| topic.clone()).collect();
        topics.dedup();
        if self.member.as_ref().is_none_or(|(_, subscribed)| *subscribed != topics) {
            self.leave().await;
            let member = Member::new(
                Arc::clone(&self.client),
                MemberSettings { topics: topics.clone(), ..settings },
            );
            self.member = (!topics.is_empty()).then_some((member, topics));
        }
        let Some((member, _)) = &mut self.member else { return Ok(Vec::new()) };
        let mut retries = self.client.deadline();
        let assigned = loop {
            match member.join().await {
                Err(error) if error.retriable() && retries.pause().await => {}
                joined => break joined?,
            }
        };
        // An offset that has changed meanwhile is another member's, and wins over this one's position.
        for (partition, offset) in member.committed().await? {
            if self.committed.insert(partition.clone(), offset.offset) != Some(offset.offset) {
                self.printer
                    .positions
                    .insert(partition, Place { offset: offset.offset, epoch: offset.epoch });
            }
        }
        Ok(assigned)
    }

    /// Where each partition is read from. `first` are those that existed at the start.
    async fn spans(
        &mut self,
        assigned: &[Partition],
        first: &BTreeSet<Partition>,
    ) -> Outcome<BTreeMap<Partition, Span>> {
        let positions = &mut self.printer.positions;
        let owned: BTreeSet<&Partition> = assigned.iter().collect();
        positions.retain(|partition, _| owned.contains(partition));
        self.committed.retain(|partition, _| owned.contains(partition));
        self.unavailable.clear();
        let mut asked: BTreeMap<Partition, i64> = BTreeMap::new();
        for partition in assigned {
            match self.plan.start {
                _ if positions.contains_key(partition) => {}
                None => {
                    return Err(ToolError::failed(format!(
                        "{}-{} has no committed offset, and auto.offset.reset is none",
                        partition.0, partition.1
                    )));
                }
                Some(offset @ 0..) => drop(positions.insert(partition.clone(), Place::at(offset))),
                Some(time) => drop(asked.insert(
                    partition.clone(),
                    if first.contains(partition) { time } else { EARLIEST },
                )),
            }
        }
        if !asked.is_empty() {
            let answers =
                offsets::list_explained(&self.client, &asked, self.plan.fetch.isolation).await?;
            for (partition, answer) in answers {
                match answer {
                    Ok(found) => {
                        positions.insert(partition, Place::at(found.offset));
                    }
                    Err(error) if error.is_temporary() => {
                        let (topic, index) = &partition;
                        err(format!(
                            "warning: {topic}-{index}: {error}; it is read when it is back"
                        ));
                        self.unavailable.extend(asked.remove_entry(&partition));
                    }
                    Err(error) => return Err(Failure::partition(&partition, error).into()),
                }
            }
        }
        Ok(positions
            .iter()
            .map(|(partition, place)| (partition.clone(), Span { from: place.offset, until: None }))
            .collect())
    }

    /// Prints records. True if the assignment has to be renewed, false at the end.
    async fn fetch(&mut self, mut fetcher: Fetcher, known: &BTreeSet<Partition>) -> Outcome<bool> {
        let Self { client, plan, printer, member, committed, unavailable, last_record } = self;
        let member = member.as_ref().map(|(member, _)| member);
        let printing = async {
            let (mut last_commit, mut has_partitions) = (Instant::now(), true);
            while !printer.is_done() {
                let idle_end = plan.idle_timeout.map(|timeout| *last_record + timeout);
                let next_commit =
                    member.and(plan.commit_interval).map(|interval| last_commit + interval);
                let commit_is_due = sleep_until(next_commit.unwrap_or(last_commit));
                tokio::select! {
                    biased;
                    () = commit_is_due, if next_commit.is_some() => {
                        // The next commit repeats a failed one.
                        commit(member, &printer.positions, committed).await.ok();
                        last_commit = Instant::now();
                    }
                    event = fetcher.next(), if has_partitions => match event.transpose()? {
                        Some(Event::Records(chunk)) => {
                            printer.print(&chunk).await?;
                            *last_record = Instant::now();
                        }
                        Some(Event::Warning(text)) => err(format!("warning: {text}")),
                        None => has_partitions = false,
                    },
                    () = sleep_until(idle_end.unwrap_or(last_commit)), if idle_end.is_some() => {
                        err(TIMED_OUT);
                        break;
                    }
                    else => std::future::pending().await,
                }
            }
            Ok(false)
        };
        tokio::select! {
            ended = printing => ended,
            changed = next_change(client, plan, member, known) => changed.map(|()| true),
            () = next_available(client, plan, unavailable) => Ok(true),
        }
    }

    async fn commit_or_warn(&mut self) {
        let member = self
            .member
            .as_ref()
            .map(|(member, _)| member)
            .filter(|_| self.plan.commit_interval.is_some());
        if let Err(ToolError::Failed(cause)) =
            commit(member, &self.printer.positions, &mut self.committed).await
        {
            err(format!("warning: offsets were not committed: {cause}"));
        }
    }

    async fn leave(&mut self) {
        self.commit_or_warn().await;
        if let Some((member, _)) = self.member.take() {
            // Otherwise the session ends by its timeout.
            member.leave().await.ok();
        }
    }
}

async fn commit(
    member: Option<&Member>,
    positions: &BTreeMap<Partition, Place>,
    committed: &mut BTreeMap<Partition, i64>,
) -> Outcome {
    let Some(member) = member else { return Ok(()) };
    if member.commit(positions).await? != Standing::Stable {
        return Err(ToolError::failed("the group is rebalancing"));
    }
    committed.extend(positions.iter().map(|(partition, place)| (partition.clone(), place.offset)));
    Ok(())
}
