//! `ottla partition accept-loss`: shows the damaged records that no replica can repair, and gives them up.
//!
//! Replicas give up one range at a time, the one that ends first. A later replica takes the earlier one's
//! batches, so the records that any of them has intact stay.
//!
//! Invariant: only offsets and transactions that the preview showed are given up.

mod running_transactions;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use ottla_balancer::admin::ClusterRequest;
use ottla_balancer::{DamagedRange, RepairStatus};
use ottla_client::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::balancer;
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::select::{self, PartitionSelector};

pub(super) const NAME: &str = "partition accept-loss";
pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("FIRST", "first_offset"),
    Column::number("LAST", "last_offset"),
    Column::text("OPEN TRANSACTIONS", "transactions"),
];
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The longest wait for one step.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
pub(crate) struct AcceptLossArgs {
    /// TOPIC, TOPIC:PARTITIONS or a pattern
    #[arg(required = true)]
    topics: Vec<String>,
    /// Also if a replica that is down may have the records; it must not return with its old disk
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
}

fn contains(outer: &DamagedRange, inner: &DamagedRange) -> bool {
    (&outer.topic, outer.partition) == (&inner.topic, inner.partition)
        && outer.from <= inner.from
        && inner.to <= outer.to
}

/// The ranges that are lost: those that contain no other replica's smaller range.
fn losses(ranges: &[DamagedRange]) -> Vec<&DamagedRange> {
    let mut lost: Vec<&DamagedRange> = Vec::new();
    for range in ranges {
        if !lost.iter().any(|earlier| contains(range, earlier)) {
            lost.push(range);
        }
    }
    lost
}

/// Whether the preview had these offsets, and every transaction that their loss would abort.
fn was_shown(shown: &[DamagedRange], range: &DamagedRange) -> bool {
    let mut aborted = range.transactions.iter().flatten().filter(|txn| txn.loses_outcome);
    let earlier = shown.iter().find(|one| one.broker == range.broker && contains(one, range));
    earlier.is_some_and(|one| {
        aborted.all(|txn| one.transactions.iter().flatten().any(|known| known == txn))
    })
}

fn row(range: &&DamagedRange) -> Value {
    let transactions = range.transactions.as_ref().map(|all| {
        let texts = all.iter().map(|txn| {
            let outcome =
                if txn.loses_outcome { "outcome unknown, is aborted" } else { "keeps its outcome" };
            format!("producer {} from offset {} ({outcome})", txn.producer_id, txn.first_offset)
        });
        if all.is_empty() { "none".to_owned() } else { texts.collect::<Vec<_>>().join(", ") }
    });
    json!({
        "topic": range.topic,
        "partition": range.partition,
        "first_offset": range.from,
        "last_offset": range.to.map(|to| to - 1),
        "transactions": transactions.as_deref().unwrap_or("unknown"),
    })
}

/// The selected partitions, by topic. No partitions means all.
struct Selection<'a> {
    client: &'a Client,
    topics: Vec<(String, Vec<i32>)>,
    /// The brokers of each partition of these topics.
    replicas: BTreeMap<(String, i32), Vec<i32>>,
    timeout: Duration,
}

impl<'a> Selection<'a> {
    async fn resolve(
        client: &'a Client,
        selectors: &[String],
        timeout: Duration,
    ) -> Result<Self, Failure> {
        let (mut topics, mut replicas) = (Vec::new(), BTreeMap::new());
        for selector in PartitionSelector::parse_all(selectors)? {
            let found =
                select::topics_to_change(client, std::slice::from_ref(&selector.topic)).await?;
            found.failures.into_iter().try_for_each(Err)?;
            for topic in &found.topics {
                selector.resolve(topic)?;
                topics.push((topic.name.clone(), selector.partitions.clone()));
                for partition in &topic.partitions {
                    replicas
                        .insert((topic.name.clone(), partition.index), partition.replicas.clone());
                }
            }
        }
        Ok(Self { client, topics, replicas, timeout })
    }

    /// The damaged ranges, ordered by their ends, once no repair is running and `given_up` is gone.
    async fn settled_ranges(
        &self,
        given_up: Option<&DamagedRange>,
    ) -> Result<Vec<DamagedRange>, Failure> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let report = balancer::report_for_planning(self.client).await?;
            let report = report
                .filter(|report| report.brokers.iter().any(|one| one.scrub.is_some()))
                .ok_or_else(|| {
                    Failure::new(
                        "UNSUPPORTED",
                        "Apache Kafka and earlier Ottla releases do not report damaged records",
                        Exit::ItemFailed,
                    )
                })?;
            let mut ranges = report.damage;
            ranges.retain(|range| {
                self.topics.iter().any(|(topic, some)| {
                    *topic == range.topic && (some.is_empty() || some.contains(&range.partition))
                })
            });
            let is_pending = given_up.is_some_and(|gone| {
                report
                    .brokers
                    .iter()
                    .any(|one| one.id == gone.broker && one.damaged_ranges.is_none())
                    || ranges
                        .iter()
                        .any(|range| range.broker == gone.broker && contains(range, gone))
            });
            if !is_pending && ranges.iter().all(|range| range.status != RepairStatus::Repairing) {
                let responds = |id: &i32| {
                    report.brokers.iter().any(|one| one.id == *id && one.damaged_ranges.is_some())
                };
                for range in &mut ranges {
                    // "No intact copy" may date from before a broker went down.
                    let brokers = self.replicas.get(&(range.topic.clone(), range.partition));
                    if !brokers.into_iter().flatten().all(responds) {
                        range.status = RepairStatus::Waiting;
                    }
                }
                ranges.sort_by_key(|range| {
                    (range.topic.clone(), range.partition, range.to, -range.from)
                });
                return Ok(ranges);
            }
            if Instant::now() >= deadline {
                return Err(Failure::new(
                    "TIMED_OUT",
                    "a replica is still working on its damaged records",
                    Exit::ConditionNotMet,
                )
                .fix("see `ottla cluster health` and that broker's log, then repeat the command"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) async fn run(context: &Context, args: &AcceptLossArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let timeout = context.settings.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let selection = Selection::resolve(&client, &args.topics, timeout).await?;
    let shown = selection.settled_ranges(None).await?;
    let lost = losses(&shown);
    let table = |notes: Vec<String>| Report {
        notes,
        ..Report::table(NAME, COLUMNS, lost.iter().map(row).collect())
    };
    if lost.is_empty() {
        return Ok(table(vec![
            "no damage is known; `ottla cluster scrub` looks for it".to_owned(),
        ]));
    }
    let warning =
        "a replica that is down, or was compacted differently, may still have these records";
    let may_have_copy = lost.iter().any(|range| range.status == RepairStatus::Waiting);
    if may_have_copy && !args.force && !args.danger.dry_run {
        return Err(Failure::new("COPY_MAY_EXIST", warning, Exit::ItemFailed).fix(
            "start the partition's brokers; if that is impossible or does not help, add --force",
        ));
    }
    let (running, mut notes) = running_transactions::find(&client, &lost).await;
    let mut plan = table(notes.clone());
    plan.notes.extend(
        running.iter().map(|one| format!("this aborts the running transaction of {}", one.id)),
    );
    plan.notes.extend(may_have_copy.then(|| warning.to_owned()));
    if let Confirmation::Stop(report) = context.confirm(plan, args.danger, "Give up these records")
    {
        return Ok(*report);
    }
    for transaction in &running {
        notes.push(running_transactions::abort(&client, transaction).await);
    }
    let mut left = shown.clone();
    while let Some(range) = left.first().filter(|range| was_shown(&shown, range)) {
        let DamagedRange { broker, topic, partition, from, to, .. } = range.clone();
        let to = to.ok_or_else(balancer::bad_response)?;
        let may_lose = lost.iter().any(|one| contains(one, range));
        let request = ClusterRequest::AcceptLoss { broker, topic, partition, from, to, may_lose };
        balancer::send(&client, &request).await?.ok_or_else(balancer::bad_response)?;
        left = selection.settled_ranges(Some(range)).await?;
    }
    let note = if left.is_empty() {
        "consumers now skip these offsets"
    } else {
        "stopped before a loss that was not shown; repeat the command to see it"
    };
    notes.push(note.to_owned());
    Ok(Report { condition_failed: !left.is_empty(), ..table(notes) })
}
