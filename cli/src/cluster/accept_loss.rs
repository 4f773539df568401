//! `ottla cluster accept-loss`: lets a stopped node start without the damaged part of its metadata log.

use std::ops::ControlFlow;
use std::sync::Arc;

use clap::Args;
use ottla_broker::clock::SystemClock;
use ottla_broker::recovery::MetadataLoss;
use ottla_offline::Severity;
use ottla_offline::verify::verify;
use ottla_protocol::model::NodeId;
use ottla_storage::fs::OsFileSystem;
use serde_json::json;

use super::recover::{NodeArgs, failed};
use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::failure::Failure;
use crate::output::{Column, Report};

pub(super) const NAME: &str = "cluster accept-loss";

pub(super) const COLUMNS: &[Column] =
    &[Column::text("TOPIC", "topic"), Column::text("LOST", "lost")];

#[derive(Args, Debug)]
pub(crate) struct AcceptLossArgs {
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    danger: ConfirmArgs,
}

pub(super) fn run(context: &Context, args: &AcceptLossArgs) -> Result<Report, Failure> {
    let empty = Report::table(NAME, COLUMNS, Vec::new());
    let config = match args.node.load() {
        Ok(config) => config,
        Err(errors) => return Ok(empty.with_errors(errors)),
    };
    let (node, now) = (NodeId(config.node.node_id), SystemClock::shared().now());
    let fs = Arc::new(OsFileSystem::new());
    let loss = MetadataLoss::preview(fs.clone(), &config.log.dirs, node, now).map_err(failed)?;
    let found = verify(&*fs, &loss.folder, &mut |_| ControlFlow::Continue(())).map_err(failed)?;
    if found.max_severity() < Some(Severity::DataLoss) {
        return Ok(empty.note("the metadata log is intact; nothing to do"));
    }
    let changes =
        format!("changes to topics, configs, users and ACLs from offset {} on", loss.from);
    let mut rows = vec![json!({ "topic": "__cluster_metadata", "lost": changes })];
    let lost = "its creation, deletion or move; first save its records with `ottla log export`";
    rows.extend(loss.topics.iter().map(|topic| json!({ "topic": topic, "lost": lost })));
    let folder = loss.folder.display().to_string();
    let plan = || {
        Report::table(NAME, COLUMNS, rows.clone())
            .note("earlier passwords, ACLs and retention limits apply again")
            .note("transactions may be left open: check `ottla txn producers` afterwards")
            .note(format!("`ottla log export {folder}` shows the changes that are still readable"))
    };
    context.set_target(format!("the cluster with its metadata in {folder}"));
    let prompt = format!("Give up the metadata of node {node} from offset {} on", loss.from);
    if let Confirmation::Stop(report) = context.confirm(plan(), args.danger, &prompt) {
        return Ok(*report);
    }
    let next = match loss.is_standalone {
        true => "start this node",
        false => {
            "do this on every damaged node, then `ottla cluster recover` on the one that loses least"
        }
    };
    loss.accept().map_err(failed)?;
    Ok(plan().note(next))
}
