//! `ottla partition`: lists partitions, reassigns replicas and elects leaders.
//!
//! The cluster plans a rebalance if it can, and `partition/plan.rs` otherwise. Every reassignment can be
//! previewed before it is made.

mod accept_loss;
pub(crate) mod copying;
pub(crate) mod damage;
mod dirs;
pub(crate) mod min_isr;
pub(crate) mod plan;
mod propagation;
mod rebalance;
mod unclean_preview;
mod unpin;
mod verify;

use clap::{Args, Subcommand};
use ottla_client::configs::{self, Resource};
use ottla_client::error::ClientError;
use ottla_client::metadata::{ClusterView, PartitionView};
use ottla_client::offsets::Partition;
use ottla_client::replicas::{self, ElectionType, PartitionOutcome};
use ottla_client::{Client, admin};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use crate::context::{ConfirmArgs, Confirmation, Context, DryRun, Wait, warn};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Format, Report};
use crate::select::PartitionSelector;
use crate::{balancer, rows, select, units};
use copying::AddingReplicas;
use min_isr::MinIsr;
use plan::{PartitionSizes, Reassignment};

#[derive(Subcommand, Debug)]
pub(crate) enum PartitionCommand {
    /// List partitions with their leaders and replicas
    List(ListArgs),
    /// Show the log directory and the size of each replica
    Dirs(dirs::DirsArgs),
    /// Reassign partitions to the given brokers and pin them; the first one is the preferred leader
    Move(MoveArgs),
    /// Balance replicas and preferred leaders across brokers; only shows the plan without --apply
    Rebalance(RebalanceArgs),
    /// Elect the preferred leaders, or with --unclean recover from a lost majority
    Elect(ElectArgs),
    /// List ongoing reassignments
    Moves,
    /// Cancel ongoing reassignments
    Cancel(CancelArgs),
    /// Let automatic balancing move partitions that were placed by hand
    Unpin(unpin::UnpinArgs),
    /// Compare what consumers would get from each replica, and say how to replace one that differs
    Verify(verify::VerifyArgs),
    /// Give up damaged records that have no intact copy, so that consumers skip them
    AcceptLoss(accept_loss::AcceptLossArgs),
}

const LIST_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("LEADER", "leader"),
    Column::number("EPOCH", "epoch"),
    Column::text("REPLICAS", "replicas"),
    Column::text("IN-SYNC", "in_sync"),
    Column::text("STATE", "state"),
];

const PLAN_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("FROM", "from"),
    Column::text("TO", "to"),
    Column::new("COPIES", "bytes", CellKind::Bytes),
];

const MOVE_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("REPLICAS", "replicas"),
    Column::text("ADDING", "adding"),
    Column::text("REMOVING", "removing"),
    Column::new("COPIED", "bytes_copied", CellKind::Bytes),
    Column::new("OF", "bytes", CellKind::Bytes),
];

const ELECT_COLUMNS: &[Column] =
    &[Column::text("TOPIC", "topic"), Column::number("PARTITION", "partition")];

const UNCLEAN_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("LOST", "lost"),
];

#[derive(Args, Debug)]
pub(crate) struct ListArgs {
    /// TOPIC, TOPIC:PARTITIONS or a pattern; all topics by default
    topics: Vec<String>,
    /// Only partitions with a replica on this broker
    #[arg(long)]
    broker: Option<i32>,
    /// Only leaderless, under-replicated or damaged partitions
    #[arg(long)]
    unhealthy: bool,
}

#[derive(Args, Debug)]
pub(crate) struct MoveArgs {
    /// TOPIC or TOPIC:PARTITIONS
    #[arg(value_name = "TOPIC[:PARTITIONS]")]
    topic: String,
    /// The new replicas, as broker ids such as 1,2,3
    #[arg(long, value_delimiter = ',', required = true)]
    to: Vec<i32>,
    /// Wait until the reassignment is complete
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Args, Debug)]
pub(crate) struct RebalanceArgs {
    /// Move all replicas off this broker; may be repeated
    #[arg(long, value_name = "ID")]
    exclude_broker: Vec<i32>,
    /// Reassign at most this many partitions
    #[arg(long, value_name = "N")]
    max_moves: Option<usize>,
    /// Do not move partitions that were placed by hand
    #[arg(long)]
    skip_pinned: bool,
    /// Execute the plan, and end the maintenance of running brokers
    #[arg(long)]
    apply: bool,
    /// Wait until the reassignments are complete
    #[arg(long, requires = "apply")]
    wait: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ElectArgs {
    /// TOPIC, TOPIC:PARTITIONS or a pattern; all topics by default
    #[arg(required_if_eq("unclean", "true"))]
    topics: Vec<String>,
    /// If a majority of the replicas is permanently lost, continue with the best remaining one and lose the
    /// records that it lacks. Replicas that return later set those records aside
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Args, Debug)]
pub(crate) struct CancelArgs {
    /// Only reassignments of these topics
    topics: Vec<String>,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Serialize, Debug)]
struct Item {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    epoch: Option<i32>,
    replicas: String,
    in_sync: String,
    state: String,
    /// The new replicas of a reassignment that are not in sync yet; `None` if that is unknown.
    copying_to: Option<String>,
    /// Whether the ISR is too small for `acks=all` writes; `None` if there is no leader, or that is unknown.
    under_min_isr: Option<bool>,
}

#[derive(Serialize, Debug)]
struct PlanItem {
    topic: String,
    partition: i32,
    from: String,
    to: String,
    /// The bytes to copy over the network; `None` if no broker reports the partition's size.
    bytes: Option<i64>,
}

#[derive(Serialize, Debug)]
struct MoveItem {
    topic: String,
    partition: i32,
    replicas: String,
    adding: String,
    removing: String,
    /// The bytes that the new replicas have so far, and the total to copy, if the brokers report them.
    bytes_copied: Option<i64>,
    bytes: Option<i64>,
}

impl PartitionCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List(_) => "partition list",
            Self::Dirs(_) => "partition dirs",
            Self::Move(_) => "partition move",
            Self::Rebalance(_) => "partition rebalance",
            Self::Elect(_) => "partition elect",
            Self::Moves => "partition moves",
            Self::Cancel(_) => "partition cancel",
            Self::Unpin(_) => "partition unpin",
            Self::Verify(_) => verify::NAME,
            Self::AcceptLoss(_) => accept_loss::NAME,
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List(_) => LIST_COLUMNS,
            Self::Dirs(_) => dirs::COLUMNS,
            Self::Move(_) | Self::Rebalance(_) => PLAN_COLUMNS,
            Self::Elect(args) if args.unclean => UNCLEAN_COLUMNS,
            Self::Elect(_) => ELECT_COLUMNS,
            Self::Moves | Self::Cancel(_) => MOVE_COLUMNS,
            Self::Unpin(_) => unpin::COLUMNS,
            Self::Verify(_) => verify::COLUMNS,
            Self::AcceptLoss(_) => accept_loss::COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => list(context, args).await,
            Self::Dirs(args) => dirs::run(context, args).await,
            Self::Move(args) => move_to(context, args).await,
            Self::Rebalance(args) => rebalance(context, args).await,
            Self::Elect(args) if args.unclean => elect_unclean(context, args).await,
            Self::Elect(args) => elect(context, args).await,
            Self::Moves => {
                let client = context.client().await?;
                moves_report(
                    "partition moves",
                    &client,
                    &replicas::list_reassignments(&client).await?,
                )
                .await
            }
            Self::Cancel(args) => cancel(context, args).await,
            Self::Unpin(args) => unpin::run(context, args).await,
            Self::Verify(args) => verify::run(context, args).await,
            Self::AcceptLoss(args) => accept_loss::run(context, args).await,
        }
    }
}

fn join_ids(nodes: &[i32]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn state(partition: &PartitionView) -> &'static str {
    match partition {
        _ if partition.leader < 0 => "leaderless",
        _ if partition.under_replicated() => "behind",
        _ if partition.replicas.first() != Some(&partition.leader) => "not preferred",
        _ => "ok",
    }
}

/// The selected partitions, each with its metadata.
type Selected = (Vec<(Partition, PartitionView)>, Vec<Failure>);

async fn select_partitions(client: &Client, topics: &[String]) -> Result<Selected, Failure> {
    select_with(client, topics, select::topics).await
}

async fn select_to_change(client: &Client, topics: &[String]) -> Result<Selected, Failure> {
    select_with(client, topics, select::topics_to_change).await
}

async fn select_with(
    client: &Client,
    topics: &[String],
    find: impl AsyncFn(&Client, &[String]) -> Result<select::Selection, ClientError>,
) -> Result<Selected, Failure> {
    let wanted = topics.iter().map(|text| PartitionSelector::parse(text));
    let wanted = wanted.collect::<Result<Vec<_>, _>>()?;
    if wanted.is_empty() {
        let view = client.metadata(None).await?;
        let all = view.topics.iter().flat_map(|topic| {
            let name = topic.name.clone();
            topic.partitions.iter().map(move |state| ((name.clone(), state.index), state.clone()))
        });
        return Ok((all.collect(), Vec::new()));
    }
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for selector in &wanted {
        let selection = find(client, std::slice::from_ref(&selector.topic)).await?;
        for topic in &selection.topics {
            for index in selector.resolve(topic)? {
                if let Some(partition) = topic.partition(index) {
                    found.push(((topic.name.clone(), index), partition.clone()));
                }
            }
        }
        failures.extend(selection.failures);
    }
    Ok((found, failures))
}

async fn list(context: &Context, args: &ListArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (found, failures) = select_partitions(&client, &args.topics).await?;
    let adding = AddingReplicas::fetch(&client, found.iter().map(|(_, info)| info).collect()).await;
    let named: Vec<_> = found.iter().map(|((topic, _), info)| (topic.as_str(), info)).collect();
    let min_isr = MinIsr::fetch(&client, &named).await;
    let minorities = min_isr::without_majority(&client, &named, &adding).await;
    let mut damaged = damage::fetch(&client, &named).await;
    let mut items: Vec<Item> = found
        .into_iter()
        .filter(|(_, info)| args.broker.is_none_or(|id| info.replicas.contains(&id)))
        .map(|((topic, partition), info)| Item {
            copying_to: adding.copying_to(&topic, &info).map(|ids| join_ids(&ids)),
            under_min_isr: min_isr.is_under(&topic, &info, &adding),
            topic,
            partition,
            leader: (info.leader >= 0).then_some(info.leader),
            epoch: (info.leader_epoch >= 0).then_some(info.leader_epoch),
            replicas: join_ids(&info.replicas),
            in_sync: join_ids(&info.in_sync),
            state: state(&info).to_owned(),
        })
        .collect();
    let mut notes = Vec::new();
    for item in &mut items {
        if let Some(text) = damaged.remove(&(item.topic.clone(), item.partition)) {
            "damaged".clone_into(&mut item.state);
            notes.push(format!("warning: {text}"));
        }
    }
    if args.unhealthy {
        items.retain(|item| ["leaderless", "behind", "damaged"].contains(&item.state.as_str()));
    }
    for item in &mut items {
        let lacks_majority = minorities.contains(&(item.topic.clone(), item.partition));
        // Scripts compare the state, so only tables extend it.
        if matches!(context.format, Format::Table | Format::Wide) {
            if let Some(ids) = item.copying_to.as_ref().filter(|ids| !ids.is_empty()) {
                item.state = format!("{} (moving to {ids})", item.state);
            }
            if item.under_min_isr == Some(true) {
                item.state.push_str(" (under min.insync.replicas: acks=all writes are refused)");
            } else if lacks_majority {
                item.state.push_str(" (no majority in sync: see `ottla cluster health`)");
            }
        }
        if lacks_majority {
            item.under_min_isr = Some(true);
        }
    }
    let report = Report::table("partition list", LIST_COLUMNS, rows::from_items(&items));
    Ok(Report { notes, ..report }.with_errors(failures))
}

fn plan_report(command: &'static str, steps: &[Reassignment], sizes: &PartitionSizes) -> Report {
    let item = |step: &Reassignment| PlanItem {
        topic: step.partition.0.clone(),
        partition: step.partition.1,
        from: join_ids(&step.from),
        to: join_ids(&step.to),
        bytes: plan::bytes_to_copy(step, sizes),
    };
    let items: Vec<PlanItem> = steps.iter().map(item).collect();
    Report::table(command, PLAN_COLUMNS, rows::from_items(&items))
}

/// The failures among the per-partition results.
fn collect_failures(results: Vec<PartitionOutcome>) -> Vec<Failure> {
    let failed = results.into_iter().filter(|result| !result.code.is_none());
    failed
        .map(|result| {
            let target = format!("{}-{}", result.partition.0, result.partition.1);
            Failure::rejected(target, result.code, result.message.as_deref())
        })
        .collect()
}

/// Adds the failures, and a note that says `action` and for how many partitions it succeeded.
fn with_outcomes(mut report: Report, action: &str, results: Vec<PartitionOutcome>) -> Report {
    let done = results.iter().filter(|result| result.code.is_none()).count();
    if done > 0 {
        report = report.note(format!("{action} {}", units::count(done, "partition")));
    }
    report.with_errors(collect_failures(results))
}

/// Starts the reassignments of a plan, optionally waits for them, and returns the failures.
pub(crate) async fn execute_plan(
    client: &Client,
    steps: &[Reassignment],
    wait: Wait,
) -> Result<Vec<Failure>, Failure> {
    let wanted: Vec<(Partition, Option<Vec<i32>>)> =
        steps.iter().map(|step| (step.partition.clone(), Some(step.to.clone()))).collect();
    let mut failures = collect_failures(replicas::reassign(client, &wanted).await?);
    let is_complete = async || {
        let ongoing = replicas::list_reassignments(client).await?;
        Ok(!ongoing
            .iter()
            .any(|moving| steps.iter().any(|step| step.partition == moving.partition)))
    };
    if failures.is_empty() && !wait.until(is_complete).await? {
        let timed_out =
            Failure::new("TIMED_OUT", "replicas are still moving", Exit::ConditionNotMet);
        failures.push(timed_out.fix("`ottla partition moves` shows the progress"));
    }
    if failures.is_empty() {
        propagation::wait_for_isr(client, steps, wait).await;
    }
    Ok(failures)
}

/// Pins partitions by reassigning them to their current replicas. A failure is only a warning, because the
/// replicas are already on the requested brokers.
async fn pin_in_place(client: &Client, steps: Vec<Reassignment>) {
    let wanted: Vec<_> = steps.into_iter().map(|step| (step.partition, Some(step.to))).collect();
    match replicas::reassign(client, &wanted).await {
        Ok(results) => {
            for failure in collect_failures(results) {
                warn(&format!("cannot pin {}: {}", failure.target, failure.message));
            }
        }
        Err(error) => warn(&format!("cannot pin the partitions that need no move: {error}")),
    }
}

async fn move_to(context: &Context, args: &MoveArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (found, mut failures) =
        select_to_change(&client, std::slice::from_ref(&args.topic)).await?;
    // The metadata also lists replicas that are not copied yet, or are being removed.
    let mut ongoing = Vec::new();
    let may_be_moving = |replicas: &[i32]| replicas == args.to || replicas.len() > args.to.len();
    if found.iter().any(|(_, info)| may_be_moving(&info.replicas)) {
        ongoing = replicas::list_reassignments(&client).await?;
    }
    let (steps, in_place): (Vec<Reassignment>, Vec<Reassignment>) = found
        .into_iter()
        .map(|(partition, info)| Reassignment {
            partition,
            from: info.replicas,
            to: args.to.clone(),
        })
        .partition(|step| {
            step.from != step.to || ongoing.iter().any(|one| one.partition == step.partition)
        });
    if !in_place.is_empty() && !args.dry_run.dry_run {
        pin_in_place(&client, in_place).await;
    }
    if steps.is_empty() {
        let mut report =
            Report::table("partition move", PLAN_COLUMNS, Vec::new()).with_errors(failures);
        report.dry_run = args.dry_run.dry_run;
        let note = format!("{} already has these replicas; nothing to move", args.topic);
        return Ok(if report.errors.is_empty() { report.note(note) } else { report });
    }
    let view = client.metadata(None).await?;
    let sizes = admin::replica_sizes(&client, &view).await.partition_sizes(&view);
    let mut report = plan_report("partition move", &steps, &sizes);
    let reduced = steps.iter().filter(|step| step.lowers_factor(&ongoing)).count();
    if reduced > 0 {
        let (count, factor) = (units::count(reduced, "partition"), args.to.len());
        warn(&format!(
            "--to names all replicas: this lowers the replication factor of {count} to {factor}"
        ));
    }
    if args.dry_run.dry_run {
        // The controller cannot validate a reassignment without starting it.
        for (index, id) in args.to.iter().enumerate() {
            if args.to[..index].contains(id) {
                let message = format!("broker {id} is named twice");
                failures.push(Failure::item(&args.topic, "INVALID_REPLICA_ASSIGNMENT", message));
            } else if view.brokers.iter().all(|broker| broker.id != *id) {
                warn(&format!("broker {id} is down or does not exist"));
            }
        }
        report.dry_run = true;
        return Ok(report.with_errors(failures));
    }
    failures.extend(execute_plan(&client, &steps, context.wait(args.wait)).await?);
    let note =
        if args.wait { "the reassignment is complete" } else { "see `ottla partition moves`" };
    let done = failures.is_empty();
    let report = report.with_errors(failures);
    Ok(if done { report.note(note) } else { report })
}

/// The brokers whose log directories are all cordoned. A broker whose configs cannot be read counts as not
/// cordoned.
async fn cordoned_brokers(client: &Client, view: &ClusterView) -> Vec<i32> {
    let mut cordoned = Vec::new();
    for broker in &view.brokers {
        let resource = Resource::Broker(Some(broker.id));
        let entries = configs::describe(client, &resource).await.unwrap_or_default();
        let list = |name: &str| {
            let value = entries.iter().find(|entry| entry.name == name)?.value.as_deref()?;
            Some(Vec::from_iter(value.split(',').map(str::trim)))
        };
        let closed = list("cordoned.log.dirs").unwrap_or_default();
        let all = list("log.dirs").or_else(|| list("log.dir"));
        if closed.contains(&"*")
            || all.is_some_and(|all| all.iter().all(|dir| closed.contains(dir)))
        {
            cordoned.push(broker.id);
        }
    }
    cordoned
}

async fn rebalance(context: &Context, args: &RebalanceArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    if let Some(report) = Box::pin(rebalance::run(context, &client, args)).await? {
        return Ok(report);
    }
    if args.skip_pinned {
        return Err(Failure::usage(
            "--skip-pinned needs a balancer, which this cluster does not offer",
        ));
    }
    let view = client.metadata(None).await?;
    let max_moves = args.max_moves.unwrap_or(usize::MAX);
    let sizes = admin::replica_sizes(&client, &view).await.partition_sizes(&view);
    let cordoned = cordoned_brokers(&client, &view).await;
    let steps = plan::rebalance(&view, &sizes, &args.exclude_broker, &cordoned, max_moves);
    let mut report = plan_report("partition rebalance", &steps, &sizes);
    if steps.is_empty() {
        return Ok(
            report.note("replicas and preferred leaders are already balanced; nothing to do")
        );
    }
    let size =
        |bytes| if sizes.is_empty() { "an unknown size".to_owned() } else { units::bytes(bytes) };
    for (id, (before, after)) in plan::broker_usage(&view, &sizes, &steps) {
        let share = |usage: plan::BrokerUsage| {
            format!(
                "{} and is the preferred leader of {}",
                size(usage.bytes),
                units::count(usage.preferred_leaders, "partition")
            )
        };
        report = report.note(format!("broker {id} holds {}, then {}", share(before), share(after)));
    }
    if !args.apply {
        report.dry_run = true;
        return Ok(report.note("add --apply to execute this plan"));
    }
    let failures = execute_plan(&client, &steps, context.wait(args.wait)).await?;
    // A single replica becomes the leader without an election request.
    let changes_leader =
        |step: &Reassignment| step.to.len() > 1 && step.from.first() != step.to.first();
    if failures.is_empty() && steps.iter().any(changes_leader) {
        report = report.note(
            "once the replicas have moved, `ottla partition elect` elects the new preferred \
                 leaders",
        );
    }
    Ok(report.with_errors(failures))
}

async fn elect(context: &Context, args: &ElectArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let (found, failures) = select_to_change(&client, &args.topics).await?;
    let cluster = balancer::report(&client).await.ok().flatten().unwrap_or_default();
    let drained = balancer::in_maintenance(&cluster);
    for id in &drained {
        warn(&format!(
            "broker {id} is in maintenance, and is skipped until `ottla broker resume {id}`"
        ));
    }
    let (wanted, states): (Vec<Partition>, Vec<PartitionView>) = found
        .into_iter()
        .filter(|(_, info)| info.replicas.first() != Some(&info.leader))
        .filter(|(_, info)| info.replicas.first().is_none_or(|id| !drained.contains(id)))
        .unzip();
    if wanted.is_empty() {
        let empty =
            Report::table("partition elect", ELECT_COLUMNS, Vec::new()).with_errors(failures);
        let note = "preferred replicas lead already; nothing to do";
        return Ok(if empty.errors.is_empty() { empty.note(note) } else { empty });
    }
    if args.danger.dry_run {
        let mut report =
            Report::table("partition elect", ELECT_COLUMNS, partition_rows(wanted.iter()));
        report.notes.extend(
            wanted
                .iter()
                .zip(&states)
                .filter_map(|(partition, info)| election_warning(partition, info)),
        );
        report.dry_run = true;
        return Ok(report.with_errors(failures));
    }
    let mut results = replicas::elect(&client, ElectionType::Preferred, &wanted).await?;
    // The cluster may have transferred a leadership meanwhile.
    results.retain(|result| result.code != ErrorCode::ElectionNotNeeded);
    let done = results.iter().filter(|result| result.code.is_none());
    let done = partition_rows(done.map(|result| &result.partition));
    let mut report = Report::table("partition elect", ELECT_COLUMNS, done);
    if results.is_empty() {
        report = report.note("preferred replicas lead already; nothing to do");
    }
    Ok(with_outcomes(report.with_errors(failures), "elected the preferred leader of", results))
}

/// A warning if the preferred replica cannot become the leader.
fn election_warning((topic, index): &Partition, info: &PartitionView) -> Option<String> {
    let id = info.replicas.first()?;
    let state = match (info.offline.contains(id), info.in_sync.contains(id)) {
        (true, _) => "offline",
        (false, false) => "not in sync",
        (false, true) => return None,
    };
    Some(format!(
        "warning: {topic}-{index} would fail: its preferred replica on broker {id} is {state}"
    ))
}

fn partition_rows<'a>(partitions: impl Iterator<Item = &'a Partition>) -> Vec<serde_json::Value> {
    let row = |(topic, partition): &Partition| serde_json::json!({ "topic": topic, "partition": partition });
    partitions.map(row).collect()
}

/// Runs unclean elections for partitions that have no leader, or a leader without a majority.
async fn elect_unclean(context: &Context, args: &ElectArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    // Without a controller, no broker is fenced and no leader elected, so the metadata below would be stale.
    if let Some(lost) = ottla_client::quorum::describe(&client)
        .await
        .ok()
        .and_then(|quorum| quorum.no_majority_error())
    {
        return Err(lost.into());
    }
    let (found, failures) = select_to_change(&client, &args.topics).await?;
    let (wanted, losses): (Vec<Partition>, Vec<String>) =
        Box::pin(unclean_preview::losses(&client, &found)).await?.into_iter().unzip();
    let row = |(topic, partition): &Partition, lost: &str| serde_json::json!({ "topic": topic, "partition": partition, "lost": lost });
    let report = |rows| Report::table("partition elect", UNCLEAN_COLUMNS, rows);
    if wanted.is_empty() {
        let empty = report(Vec::new()).with_errors(failures);
        let note = "every partition has a leader; nothing to do";
        return Ok(if empty.errors.is_empty() { empty.note(note) } else { empty });
    }
    let plan = wanted.iter().zip(losses).map(|(partition, lost)| row(partition, &lost)).collect();
    let count = units::count(wanted.len(), "partition");
    let prompt = format!("Run an unclean election for {count} and accept the data loss");
    if let Confirmation::Stop(report) = context.confirm(report(plan), args.danger, &prompt) {
        return Ok(*report);
    }
    let results = replicas::elect(&client, ElectionType::Unclean, &wanted).await?;
    let done = results.iter().filter(|result| result.code.is_none());
    let message = |result: &PartitionOutcome| result.message.clone().unwrap_or_default();
    let done = done.map(|result| row(&result.partition, &message(result))).collect();
    Ok(with_outcomes(report(done).with_errors(failures), "elected a new leader for", results))
}

async fn moves_report(
    command: &'static str,
    client: &Client,
    moves: &[replicas::OngoingReassignment],
) -> Result<Report, Failure> {
    let sizes = match moves {
        [] => admin::ReplicaSizes::default(),
        _ => admin::replica_sizes(client, &client.metadata(None).await?).await,
    };
    let replica_size = |ongoing: &replicas::OngoingReassignment, id: i32| {
        sizes.replica_size(&ongoing.partition, id)
    };
    let item = |ongoing: &replicas::OngoingReassignment| {
        let sources = ongoing.replicas.iter().filter(|id| !ongoing.adding.contains(id));
        let largest = sources.filter_map(|id| replica_size(ongoing, *id)).max();
        let new = i64::try_from(ongoing.adding.len()).unwrap_or(i64::MAX);
        MoveItem {
            topic: ongoing.partition.0.clone(),
            partition: ongoing.partition.1,
            replicas: join_ids(&ongoing.replicas),
            adding: join_ids(&ongoing.adding),
            removing: join_ids(&ongoing.removing),
            bytes_copied: ongoing.adding.iter().map(|id| replica_size(ongoing, *id)).sum(),
            bytes: largest.map(|bytes| bytes.saturating_mul(new)),
        }
    };
    let items: Vec<MoveItem> = moves.iter().map(item).collect();
    let report = Report::table(command, MOVE_COLUMNS, rows::from_items(&items));
    Ok(if items.is_empty() { report.note("nothing is being moved") } else { report })
}

async fn cancel(context: &Context, args: &CancelArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let mut moves = replicas::list_reassignments(&client).await?;
    moves.retain(|ongoing| args.topics.is_empty() || args.topics.contains(&ongoing.partition.0));
    let mut report = moves_report("partition cancel", &client, &moves).await?;
    if !args.topics.is_empty()
        && let Ok(view) = client.metadata(None).await
    {
        let is_moving = |name: &str| moves.iter().any(|ongoing| ongoing.partition.0 == name);
        let unknown =
            args.topics.iter().filter(|name| view.topic(name).is_none() && !is_moving(name));
        report.notes.extend(unknown.map(|name| select::no_such_topic(name, &view).warning()));
    }
    if args.dry_run.dry_run || moves.is_empty() {
        report.dry_run = args.dry_run.dry_run;
        return Ok(report);
    }
    let wanted: Vec<(Partition, Option<Vec<i32>>)> =
        moves.iter().map(|ongoing| (ongoing.partition.clone(), None)).collect();
    let results = replicas::reassign(&client, &wanted).await?;
    let cancelled: std::collections::BTreeSet<_> =
        results.iter().filter(|one| one.code.is_none()).map(|one| &one.partition).collect();
    let left = replicas::list_reassignments(&client).await.unwrap_or_else(|error| {
        report
            .notes
            .push(format!("it is unknown whether partitions are still moving back: {error}"));
        Vec::new()
    });
    let left = left.iter().filter(|ongoing| cancelled.contains(&ongoing.partition)).count();
    if left > 0 {
        report.notes.push(format!(
            "{} still moving back; follow that with `ottla partition moves`",
            units::count(left, "partition")
        ));
    }
    Ok(with_outcomes(report, "cancelled the reassignment of", results))
}
