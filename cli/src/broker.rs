//! `ottla broker`: lists a broker's API versions, drains its leaderships, or removes it from the cluster.
//!
//! Reassignments are planned in `partition::plan`. An irreversible change requires confirmation.

use clap::{Args, Subcommand};
use ottla_client::configs::{self, Change, Resource};
use ottla_client::connection::{Connection, api_name};
use ottla_client::metadata::ClusterView;
use ottla_client::offsets::Partition;
use ottla_client::quorum::{self, Quorum};
use ottla_client::{Client, admin, replicas};
use ottla_protocol::error_code::ErrorCode;
use serde::Serialize;

use crate::context::{ConfirmArgs, Confirmation, Context, DryRun, Wait};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::partition::plan::{self, Reassignment};
use crate::select::item_failure;
use crate::{partition, rows, units};

#[derive(Subcommand, Debug)]
pub(crate) enum BrokerCommand {
    /// List the APIs of each broker with their versions
    Apis(ApisArgs),
    /// Move leadership away from a broker, so that it can be stopped without a pause
    Drain(DrainArgs),
    /// Move all replicas off a broker; once it is stopped, unregister it from the cluster
    Remove(RemoveArgs),
}

const COLUMNS: &[Column] = &[
    Column::number("BROKER", "broker"),
    Column::number("KEY", "key"),
    Column::text("API", "api"),
    Column::number("MIN", "min"),
    Column::number("MAX", "max"),
];

const MOVE_COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("FROM", "from"),
    Column::text("TO", "to"),
];

const FEATURE_COLUMNS: &[Column] = &[
    Column::number("BROKER", "broker"),
    Column::text("FEATURE", "feature"),
    Column::number("LEVEL", "level"),
    Column::number("MIN", "min"),
    Column::number("MAX", "max"),
];

#[derive(Args, Debug)]
pub(crate) struct ApisArgs {
    /// Only this broker
    #[arg(long)]
    broker: Option<i32>,
}

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    id: i32,
    /// Wait until the leaderships have moved
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    id: i32,
    /// Wait until the replicas have moved
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Serialize, Debug)]
struct Item {
    broker: i32,
    key: i16,
    api: String,
    min: i16,
    max: i16,
}

#[derive(Serialize, Debug)]
struct Feature {
    broker: i32,
    feature: String,
    /// `None` if the feature is not finalized.
    level: Option<i16>,
    min: i16,
    max: i16,
}

impl BrokerCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Apis(_) => "broker apis",
            Self::Drain(_) => "broker drain",
            Self::Remove(_) => "broker remove",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::Apis(_) => COLUMNS,
            Self::Drain(_) | Self::Remove(_) => MOVE_COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::Apis(args) => apis(context, args).await,
            Self::Drain(args) => drain(context, args).await,
            Self::Remove(args) => remove(context, args).await,
        }
    }
}

fn moves_report(command: &'static str, steps: &[Reassignment]) -> Report {
    let ids = |nodes: &[i32]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let rows = steps.iter().map(|step| {
        let (topic, partition) = &step.partition;
        let (from, to) = (ids(&step.from), ids(&step.to));
        serde_json::json!({ "topic": topic, "partition": partition, "from": from, "to": to })
    });
    Report::table(command, MOVE_COLUMNS, rows.collect())
}

fn no_such_broker(id: i32) -> Failure {
    Failure::item(format!("broker {id}"), "BROKER_NOT_AVAILABLE", "there is no such broker")
}

fn led_by(view: &ClusterView, id: i32) -> Vec<Partition> {
    let all = view.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(move |partition| (topic.name.clone(), partition))
    });
    let led = all.filter(|(_, partition)| partition.leader == id && partition.replicas.len() > 1);
    led.map(|(topic, partition)| (topic, partition.index)).collect()
}

/// Makes another replica the preferred leader of this broker's partitions, then runs a preferred election.
/// Partitions with one replica keep their leader, because no other broker has them.
async fn drain(context: &Context, args: &DrainArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(None).await?;
    if !view.brokers.iter().any(|broker| broker.id == args.id) {
        return Err(no_such_broker(args.id));
    }
    let plan = plan::demote(&view, args.id);
    let led = led_by(&view, args.id);
    let mut report = moves_report("broker drain", &plan);
    if args.dry_run.dry_run {
        report.dry_run = true;
        return Ok(report);
    }
    let mut failures = partition::execute_plan(&client, &plan, Wait::No).await?;
    if !led.is_empty() && failures.is_empty() {
        let results = replicas::elect(&client, replicas::ElectionType::Preferred, &led).await?;
        let succeeded = |result: &replicas::PartitionOutcome| {
            result.code.is_none() || result.code == ErrorCode::ElectionNotNeeded
        };
        failures.extend(results.into_iter().filter(|result| !succeeded(result)).map(|result| {
            let target = format!("{}-{}", result.partition.0, result.partition.1);
            Failure::rejected(target, result.code, result.message.as_deref())
        }));
    }
    let drained = async || Ok(led_by(&client.metadata(None).await?, args.id).is_empty());
    if failures.is_empty() && !context.wait(args.wait).until(drained).await? {
        let text = format!("broker {} still leads partitions", args.id);
        let timed_out = Failure::new("TIMED_OUT", text, Exit::ConditionNotMet);
        failures.push(timed_out.fix("`ottla partition list --broker` shows them"));
    }
    let note = format!(
        "broker {} transfers the leadership of {}; to undo this later, run `ottla partition \
         rebalance --apply` and `ottla partition elect`",
        args.id,
        units::count(led.len(), "partition")
    );
    let done = failures.is_empty();
    let report = report.with_errors(failures);
    Ok(if done { report.note(note) } else { report })
}

/// A failure that names the partitions without a replica on any live broker, if there are any.
fn check_live_replicas(view: &ClusterView, id: i32, plan: &[Reassignment]) -> Option<Failure> {
    let is_alive = |id: &i32| view.brokers.iter().any(|broker| broker.id == *id);
    let lost = plan.iter().filter(|step| !step.from.iter().any(is_alive));
    let lost: Vec<String> = lost
        .map(|Reassignment { partition: (topic, index), .. }| format!("{topic}-{index}"))
        .collect();
    let message =
        format!("broker {id} is down, and no live broker has a replica of {}", lost.join(", "));
    let failure = Failure::new("NO_COPY", message, Exit::ItemFailed);
    let fix = "start the broker with its disk first, or delete these topics";
    (!lost.is_empty()).then(|| failure.fix(fix))
}

/// Keeps new partitions off a broker (KIP-1066) and returns a note. On older clusters without cordoning, the
/// note is a warning and the removal continues.
async fn cordon(client: &Client, id: i32) -> String {
    let change = [("cordoned.log.dirs".to_owned(), Change::Set("*".to_owned()))];
    match configs::alter(client, &Resource::Broker(Some(id)), &change, admin::ApplyMode::Apply)
        .await
    {
        Ok(result) if result.code.is_none() => {
            format!("broker {id} gets no new partitions while it has cordoned.log.dirs=*")
        }
        _ => format!("warning: broker {id} could not be cordoned and may get new partitions"),
    }
}

async fn remove(context: &Context, args: &RemoveArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(None).await?;
    let replica_count = |id: i32| {
        let partitions = view.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.filter(|partition| partition.replicas.contains(&id)).count()
    };
    let alive = view.brokers.iter().any(|broker| broker.id == args.id);
    let sizes = admin::replica_sizes(&client, &view).await.partition_sizes(&view);
    let plan: Vec<Reassignment> = plan::rebalance(&view, &sizes, &[args.id], &[], usize::MAX)
        .into_iter()
        .filter(|step| step.from.contains(&args.id) && !step.to.contains(&args.id))
        .collect();
    let report = moves_report("broker remove", &plan);
    if replica_count(args.id) > plan.len() {
        let message = format!(
            "broker {} holds {} partitions, and only {} of them fit on the others",
            args.id,
            replica_count(args.id),
            plan.len()
        );
        let failure = Failure::new("NO_ROOM", message, Exit::ItemFailed)
            .fix("add a broker, or lower the replication factor of those topics first");
        return Ok(report.with_errors(vec![failure]));
    }
    if let Some(failure) = check_live_replicas(&view, args.id, &plan) {
        return Ok(report.with_errors(vec![failure]));
    }
    let prompt = format!("Remove broker {} from the cluster", args.id);
    let report = match context.confirm(report, args.danger, &prompt) {
        Confirmation::Stop(result) => return Ok(*result),
        Confirmation::Proceed => moves_report("broker remove", &plan),
    };
    let report = if alive { report.note(cordon(&client, args.id).await) } else { report };
    if !plan.is_empty() {
        let failures = partition::execute_plan(&client, &plan, context.wait(args.wait)).await?;
        if !failures.is_empty() {
            return Ok(report.with_errors(failures));
        }
        if !args.wait {
            let note = "the replicas are moving; when they have moved, stop the broker and repeat this \
                 command";
            return Ok(report.note(note));
        }
    }
    if alive {
        return Ok(report.note("the broker has no replicas left; stop it and repeat this command"));
    }
    let (code, error_message) = replicas::unregister(&client, args.id).await?;
    if code.is_none() {
        let report = report.note(format!("broker {} was removed from the cluster", args.id));
        // Unregistering a broker does not remove its vote. Without this note it would remain as a missing
        // voter.
        let quorum = quorum::describe(&client).await;
        let is_voter = |of: Quorum| of.voter(args.id).is_some();
        let voter_note = format!(
            "the node is still a metadata voter; remove it with `ottla cluster quorum remove {}`",
            args.id
        );
        return Ok(if quorum.is_ok_and(is_voter) { report.note(voter_note) } else { report });
    }
    let target = format!("broker {}", args.id);
    Ok(report.with_errors(vec![Failure::rejected(target, code, error_message.as_deref())]))
}

async fn apis(context: &Context, args: &ApisArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(Some(&[])).await?;
    let (mut items, mut features, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    let wanted = view.brokers.iter().filter(|b| args.broker.is_none_or(|id| id == b.id));
    let mut any = false;
    for broker in wanted {
        any = true;
        match client.open(&broker.address()).await {
            Ok(connection) => {
                collect_api_versions(broker.id, &connection, &mut items, &mut features)
            }
            Err(error) => failures.push(item_failure(&format!("broker {}", broker.id), error)),
        }
    }
    if let (Some(id), false) = (args.broker, any) {
        failures.push(no_such_broker(id));
    }
    let report = Report::table("broker apis", COLUMNS, rows::from_items(&items));
    Ok(report
        .with_view("Features", FEATURE_COLUMNS, rows::from_items(&features))
        .with_errors(failures))
}

fn collect_api_versions(
    id: i32,
    connection: &Connection,
    items: &mut Vec<Item>,
    features: &mut Vec<Feature>,
) {
    let response = connection.api_versions();
    let mut apis: Vec<Item> = response
        .api_keys
        .iter()
        .map(|api| Item {
            broker: id,
            key: api.api_key,
            api: api_name(api.api_key),
            min: api.min_version,
            max: api.max_version,
        })
        .collect();
    apis.sort_by_key(|item| item.key);
    items.append(&mut apis);
    let mut supported: Vec<Feature> = response
        .supported_features
        .iter()
        .map(|feature| Feature {
            broker: id,
            feature: feature.name.to_string(),
            level: response
                .finalized_features
                .iter()
                .find(|finalized| finalized.name == feature.name)
                .map(|finalized| finalized.max_version_level),
            min: feature.min_version,
            max: feature.max_version,
        })
        .collect();
    supported.sort_by(|voter_note, right| voter_note.feature.cmp(&right.feature));
    features.append(&mut supported);
}
