//! `ottla broker`: dispatches the subcommands, and lists each broker's API versions.
//!
//! An irreversible change requires confirmation.

mod client_side;
mod list;
mod may_stop;
mod states;

use clap::{Args, Subcommand};
use ottla_client::connection::{Connection, api_name};
use serde::Serialize;

use crate::context::{ConfirmArgs, Context, DryRun};
use crate::failure::Failure;
use crate::output::{Column, Report};
use crate::partition::plan::Reassignment;
use crate::rows;
use crate::select::item_failure;

#[derive(Subcommand, Debug)]
pub(crate) enum BrokerCommand {
    /// List the brokers with their state and load
    #[command(alias = "ls")]
    List,
    /// Check that a broker can stop without an outage; exit code 3 if it cannot
    MayStop(may_stop::MayStopArgs),
    /// Start a broker's maintenance, and wait until it has handed over its leaderships and may stop
    Maintain {
        /// The broker's node.id
        id: i32,
        #[command(flatten)]
        dry_run: DryRun,
    },
    /// Move leadership away from a broker; unless balancing is off, this starts its maintenance
    Drain(DrainArgs),
    /// End a broker's maintenance or drain, or cancel its removal
    Resume {
        /// The broker's node.id
        id: i32,
    },
    /// Move all replicas and the metadata vote off brokers; they are unregistered once stopped
    Remove(RemoveArgs),
    /// List the APIs of each broker with their versions
    Apis(ApisArgs),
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
    /// Start maintenance even with balancing off, and end no other broker's
    #[arg(long)]
    maintenance: bool,
    /// Wait until the leaderships have moved
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    /// The node.id of each broker
    #[arg(value_name = "ID", required = true)]
    ids: Vec<i32>,
    /// Skip ids that never joined the cluster
    #[arg(long)]
    if_exists: bool,
    /// Wait until the replicas and the vote have moved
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
            Self::List => "broker list",
            Self::MayStop(_) => "broker may-stop",
            Self::Maintain { .. } => "broker maintain",
            Self::Resume { .. } => "broker resume",
            Self::Apis(_) => "broker apis",
            Self::Drain(_) => "broker drain",
            Self::Remove(_) => "broker remove",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List => list::COLUMNS,
            Self::MayStop(args) => args.columns(),
            Self::Resume { .. } => states::STATE_COLUMNS,
            Self::Apis(_) => COLUMNS,
            Self::Maintain { .. } | Self::Drain(_) | Self::Remove(_) => MOVE_COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List => list::run(context).await,
            Self::MayStop(args) => may_stop::run(context, args).await,
            Self::Resume { id } => states::resume(context, *id).await,
            Self::Apis(args) => apis(context, args).await,
            Self::Maintain { id, dry_run } => {
                Box::pin(states::maintain(context, *id, *dry_run)).await
            }
            Self::Drain(args) => Box::pin(states::drain(context, args)).await,
            Self::Remove(args) => Box::pin(states::remove(context, args)).await,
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

async fn apis(context: &Context, args: &ApisArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let view = client.metadata(Some(&[])).await?;
    let (mut items, mut features, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    let wanted = view.brokers.iter().filter(|b| args.broker.is_none_or(|id| id == b.id));
    let mut any = false;
    for broker in wanted {
        any = true;
        match client.open_broker(broker).await {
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
