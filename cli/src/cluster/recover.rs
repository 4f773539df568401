//! `ottla cluster recover`: continues from one node after the metadata quorum has permanently lost its
//! majority.
//!
//! This file has the safety checks, the confirmation, and the report of possible data loss.
//! `ottla_broker::recovery` decides the outcome for each partition.

mod partition_loss;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use ottla_broker::clock::SystemClock;
use ottla_broker::recovery::{PartitionRecovery, SurvivingNode};
use ottla_broker::{BackupEnds, backups_for_recovery};
use ottla_config::BrokerConfig;
use ottla_protocol::model::{NodeId, TopicPartition};
use ottla_quorum::QuorumRule;
use ottla_storage::fs::OsFileSystem;
use serde_json::{Value, json};

use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Format, Report};
use crate::server::config;
use crate::settings::environment;

pub(super) const NAME: &str = "cluster recover";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::text("OUTCOME", "outcome"),
    Column::text("MAY-BE-LOST", "lost"),
];

#[derive(Args, Debug)]
pub(super) struct NodeArgs {
    /// The configuration of the stopped node, as for `ottla serve`
    #[arg(long = "config", short = 'c', value_name = "FILE")]
    file: Option<PathBuf>,
    /// A configuration key, as for `ottla serve`; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

impl NodeArgs {
    pub(super) fn load(&self) -> Result<BrokerConfig, Vec<Failure>> {
        let loaded = config::load_file(self.file.as_deref(), environment(), &self.settings)?;
        if !loaded.values.contains_key("log.dirs") && !loaded.values.contains_key("log.dir") {
            let fix = "name the node's configuration with -c";
            return Err(vec![Failure::usage("log.dirs is not set").fix(fix)]);
        }
        BrokerConfig::from_layers(&loaded.layers())
            .map_err(|error| vec![Failure::usage(error.to_string())])
    }
}

pub(super) fn failed(error: impl ToString) -> Failure {
    Failure::new("NOT_RECOVERED", error.to_string(), Exit::ItemFailed)
}

#[derive(Args, Debug)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// The nodes whose data is lost; by default all other metadata voters
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    lost: Vec<i32>,
    #[command(flatten)]
    danger: ConfirmArgs,
}

pub(super) async fn run(context: &Context, args: &RecoverArgs) -> Result<Report, Failure> {
    let config = match args.node.load() {
        Ok(config) => config,
        Err(errors) => return Ok(Report::table(NAME, COLUMNS, Vec::new()).with_errors(errors)),
    };
    if !config.node.quorum.is_controller {
        let fix = "use a surviving controller; if there is none, give this node that role and a controller listener";
        return Err(Failure::usage("process.roles does not include controller").fix(fix));
    }
    let (node, now) = (NodeId(config.node.node_id), SystemClock::shared().now());
    let mut survivor =
        SurvivingNode::open(Arc::new(OsFileSystem::new()), config.log.dirs.clone(), node, now)
            .map_err(failed)?;
    let unknown = ask_brokers(&config, &mut survivor, &args.lost).await?;
    let lost = survivor.lost(&args.lost).map_err(|error| match &unknown {
        Some(unknown) => failed(format!("{error}; {unknown}")),
        None => failed(error),
    })?;
    let names = if lost.is_empty() { "(none)".to_owned() } else { join(&lost) };
    let backups = backups_for_recovery(&config, &survivor.image, &lost).await;
    let rows = collapse_internal(rows(&survivor, &lost, &backups), context.format);
    let offline = survivor.offline_dirs.iter().map(ToString::to_string);
    let warnings = Vec::from_iter(unknown.into_iter().chain(offline));
    let plan = || {
        let report = Report::table(NAME, COLUMNS, rows.clone()).note(format!(
            "node {node} becomes the only metadata voter. Nodes {names} are treated as lost; if they \
             return, they discard their metadata and their logs of the recovered partitions"
        ));
        warnings.iter().fold(report, |report, warning| report.note(warning.clone()))
    };
    if let Some(failure) = check_majority_is_down(&config, &survivor).await {
        return Ok(plan().with_errors(vec![failure]));
    }
    context.set_target(format!("cluster {}", survivor.image.cluster_id()));
    let prompt = format!("Treat nodes {names} as lost and continue from node {node}");
    if let Confirmation::Stop(report) = context.confirm(plan(), args.danger, &prompt) {
        return Ok(*report);
    }
    survivor.recover(&lost).map_err(failed)?;
    Ok(plan()
        .note("start this node, then the others or their replacements")
        .note("retention is paused: check the topics' limits, then run \
             `ottla config unset --broker default ottla.retention.paused`")
        .note("the controllers get their votes back automatically; if balancing is off, \
             run `ottla cluster quorum add ID` for each")
        .note("producers with acks=all are rejected until a partition has min.insync.replicas again")
        .note("committed offsets and transactions may have gone back: check `ottla group lag` and `ottla txn hanging`"))
}

fn join(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Takes the newest metadata of the running brokers. Returns a warning if some could not be asked.
async fn ask_brokers(
    config: &BrokerConfig,
    survivor: &mut SurvivingNode,
    lost: &[i32],
) -> Result<Option<String>, Failure> {
    let dial = match ottla_broker::peer_dial(config) {
        Ok(dial) => dial,
        Err(error) => {
            return Ok(Some(format!("no broker can be asked for newer metadata: {error}")));
        }
    };
    let silent = survivor.take_newest_metadata(config, dial, SystemClock::shared(), lost).await;
    let silent = silent.map_err(failed)?;
    Ok((!silent.is_empty()).then(|| {
        format!(
            "brokers {} did not respond. Any newer metadata that they have is lost, unless you \
             start them before you recover",
            join(&silent)
        )
    }))
}

/// A failure if a majority of the controllers may still be running. A recovery would make that majority
/// discard the writes that it has acknowledged since this node stopped.
async fn check_majority_is_down(
    config: &BrokerConfig,
    survivor: &SurvivingNode,
) -> Option<Failure> {
    let probes = config.node.quorum.addresses().into_iter().map(async |address| {
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, ottla_dial::connect(&address)).await;
        matches!(connected, Ok(Ok(_))).then_some(address)
    });
    let running: Vec<String> = join_all(probes).await.into_iter().flatten().collect();
    let votes = running.len() + usize::from(survivor.voters.contains(&survivor.node));
    let has_majority = QuorumRule::majority_of(survivor.voters.len()).is_met_by(votes);
    (!running.is_empty() && has_majority).then(|| {
        let message =
            format!("controllers run at {}, so the majority may not be lost", running.join(", "));
        Failure::new("CONTROLLERS_RUNNING", message, Exit::ItemFailed).fix(
            "if they have their disks, just start this node; otherwise stop them and repeat this",
        )
    })
}

/// One row for the metadata log, and one for each partition that has lost its majority.
fn rows(survivor: &SurvivingNode, lost: &[NodeId], backups: &BackupEnds) -> Vec<Value> {
    let row = |topic: &str, partition: i32, outcome: &str, lost: &str| json!({ "topic": topic, "partition": partition, "outcome": outcome, "lost": lost });
    let (image, here) = (&survivor.image, format!("continues from node {}", survivor.node));
    let (source, end) = survivor.metadata_source();
    let changes = format!("changes to topics, configs, users and ACLs from offset {end} on");
    let mut rows =
        vec![row("__cluster_metadata", 0, &format!("continues from node {source}"), &changes)];
    for topic in image.topics() {
        for (partition, state) in topic.iter() {
            let mut add =
                |outcome: &str, lost: &str| rows.push(row(&topic.name, partition.0, outcome, lost));
            let backup = backups.get(&(topic.id, partition));
            match image.recovery_of(state, lost) {
                PartitionRecovery::Intact => {}
                PartitionRecovery::From(node) if node == survivor.node => {
                    let name = TopicPartition { topic: Arc::clone(&topic.name), partition };
                    add(&here, &partition_loss::here(survivor.log_end_and_epoch(&name), backup));
                }
                PartitionRecovery::From(node) => {
                    add(&format!("continues from node {node}"), &partition_loss::elsewhere(backup))
                }
                PartitionRecovery::NeedsElection => add(
                    "needs `partition elect --unclean`",
                    "records that the remaining replicas lack",
                ),
                PartitionRecovery::Offline => add("offline: no replica is left", "all records"),
            }
        }
    }
    rows
}

/// In the default table, merges the partitions of an internal topic that have the same outcome.
fn collapse_internal(rows: Vec<Value>, format: Format) -> Vec<Value> {
    if format != Format::Table {
        return rows;
    }
    let (mut internal, others): (Vec<Value>, Vec<Value>) = rows
        .into_iter()
        .partition(|row| row["topic"].as_str().is_some_and(|name| name.starts_with("__")));
    let key = |row: &Value| (row["topic"].to_string(), row["outcome"].to_string());
    internal.sort_by_cached_key(key);
    let merge = |group: &[Value]| {
        let mut merged = group[0].clone();
        if group.len() > 1 {
            merged["partition"] = json!(format!("{} partitions", group.len()));
        }
        if group.iter().any(|row| row["lost"] != group[0]["lost"]) {
            merged["lost"] = json!("differs by partition: see --format wide");
        }
        merged
    };
    internal.chunk_by(|a, b| key(a) == key(b)).map(merge).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(topic: &str, partition: i32, outcome: &str) -> Value {
        json!({ "topic": topic, "partition": partition, "outcome": outcome, "lost": partition })
    }

    #[test]
    fn only_the_table_collapses_internal_partitions_with_the_same_outcome() {
        let rows = vec![
            row("t", 0, "continues"),
            row("t", 1, "continues"),
            row("__consumer_offsets", 0, "continues"),
            row("__consumer_offsets", 1, "offline"),
            row("__consumer_offsets", 2, "continues"),
        ];
        let table = collapse_internal(rows.clone(), Format::Table);
        assert_eq!(table[0]["partition"], "2 partitions");
        assert_eq!(table[0]["lost"], "differs by partition: see --format wide");
        assert_eq!(table[1], rows[3]);
        assert_eq!(table[2..], rows[..2]);
        for format in [Format::Wide, Format::Json, Format::Yaml, Format::Tsv] {
            assert_eq!(collapse_internal(rows.clone(), format), rows);
        }
    }
}
