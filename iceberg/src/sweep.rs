//! Deletes the files of expired snapshots and failed rounds.
//!
//! A sweep runs beside the rounds, because [`Garbage`] stays correct while the table changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_iceberg_model::expiry::{Garbage, SNAPSHOTS_MAX};
use ottla_iceberg_model::metadata::TableMetadata;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::MonoTime;
use ottla_replication::movable::movable;
use tokio::task::JoinSet;

use crate::context::Context;
use crate::maintenance::{Failures, period, read_manifest};
use crate::objects::CONCURRENCY;
use crate::table::read_manifest_list;

#[derive(Debug, Default)]
pub(crate) struct Sweeper {
    running: JoinSet<Result<(), Problem>>,
    /// The [`Garbage::sequence`] and the start of the last sweep, unless it failed.
    last: Option<(i64, MonoTime)>,
    failures: Failures,
}

impl Sweeper {
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.failures.problem()
    }

    pub(crate) fn start_if_due(&mut self, context: &Arc<Context>, table: &TableMetadata) {
        let now = context.parts.clock.mono();
        if let Some(ended) = self.running.try_join_next() {
            let result = ended.map_err(Problem::internal).flatten();
            self.last = self.last.filter(|_| result.is_ok());
            self.failures.record("delete the table's unused files", result, now);
        }
        let Some(garbage) = Garbage::of(table) else { return };
        let is_due = self.last.is_none_or(|(sequence, at)| {
            let expired = garbage.sequence().abs_diff(sequence);
            expired > 0 && now.since(at) >= period(context) || expired >= SNAPSHOTS_MAX as u64
        });
        if is_due && self.running.is_empty() && !self.failures.is_backing_off(now) {
            self.last = Some((garbage.sequence(), now));
            self.running.spawn(movable(Box::pin(sweep(
                Arc::clone(context),
                table.location.clone(),
                garbage,
            ))));
        }
    }
}

async fn sweep(
    context: Arc<Context>,
    location: String,
    mut garbage: Garbage,
) -> Result<(), Problem> {
    mark(&context, &mut garbage).await?;
    let objects = &context.warehouse()?.objects;
    let prefix = format!("{}/", objects.name(&location)?.trim_end_matches('/'));
    for name in objects.request(objects.store.list_incomplete(&prefix)).await? {
        if garbage.contains(&name) {
            objects.request(objects.store.abort_and_delete(&name)).await?;
        }
    }
    let mut after: Option<String> = None;
    loop {
        let page = objects.request(objects.store.list(&prefix, after.as_deref())).await?;
        let Some(last) = page.last() else { return Ok(()) };
        after = Some(last.name.clone());
        let unused = page.iter().filter(|object| garbage.contains(&object.name));
        let deletes: Vec<_> =
            unused.map(|object| objects.request(objects.store.delete(&object.name))).collect();
        stream::iter(deletes).buffered(CONCURRENCY).try_collect::<()>().await?;
    }
}

async fn mark(context: &Context, garbage: &mut Garbage) -> Result<(), Problem> {
    let mut seen = BTreeSet::new();
    for list in std::mem::take(&mut garbage.roots) {
        garbage.keep(&list);
        for manifest in read_manifest_list(context, &list).await? {
            garbage.keep(&manifest.path);
            if !manifest.has_deletes && seen.insert(manifest.path.clone()) {
                let entries = read_manifest(context, &manifest).await?;
                entries
                    .iter()
                    .filter(|entry| entry.is_live())
                    .for_each(|entry| garbage.keep(&entry.file.path));
            }
        }
    }
    Ok(())
}
