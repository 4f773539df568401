//! Deletes the files of expired snapshots and failed rounds.
//!
//! A sweep runs beside the rounds, because [`Garbage`] stays correct while the table changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ottla_iceberg_model::expiry::{ForeignFiles, Garbage, Level, SNAPSHOTS_MAX};
use ottla_iceberg_model::metadata::TableMetadata;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::MonoTime;
use ottla_replication::movable::movable;
use tokio::task::JoinSet;

use crate::context::Context;
use crate::maintenance::{Failures, period, read_manifest};
use crate::objects::{CONCURRENCY, Objects};
use crate::table::read_manifest_list;

#[derive(Debug, Default)]
pub(crate) struct Sweeper {
    running: Sweep,
    /// The table's expired manifest lists that the last sweep has dealt with.
    pub(crate) swept: BTreeSet<String>,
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
            let result = ended.map_err(Problem::internal).flatten().map(|lists| self.swept = lists);
            self.last = self.last.filter(|_| result.is_ok());
            self.failures.record("delete the table's unused files", result, now);
        }
        let Some(garbage) = Garbage::of(table) else { return };
        let lists = &table.expired_lists() - &self.swept;
        let is_due = self.last.is_none_or(|(sequence, at)| {
            let expired = garbage.sequence().abs_diff(sequence);
            (expired > 0 || !lists.is_empty()) && now.since(at) >= period(context)
                || expired >= SNAPSHOTS_MAX as u64
        });
        if is_due && self.running.is_empty() && !self.failures.is_backing_off(now) {
            self.last = Some((garbage.sequence(), now));
            self.running = start(context, table, garbage);
        }
    }
}

/// Its result has the expired manifest lists that it has dealt with.
pub(crate) type Sweep = JoinSet<Result<BTreeSet<String>, Problem>>;

pub(crate) fn start(context: &Arc<Context>, table: &TableMetadata, garbage: Garbage) -> Sweep {
    let work = sweep(Arc::clone(context), table.location.clone(), garbage, table.expired_lists());
    JoinSet::from_iter([movable(Box::pin(work))])
}

async fn sweep(
    context: Arc<Context>,
    location: String,
    mut garbage: Garbage,
    expired_lists: BTreeSet<String>,
) -> Result<BTreeSet<String>, Problem> {
    let objects = &context.warehouse()?.objects;
    let prefix = format!("{}/", objects.name(&location)?.trim_end_matches('/'));
    let mut foreign = ForeignFiles::default();
    walk(&context, &expired_lists, Snapshots::Expired, &mut |uri, level| {
        if let Ok(name) = objects.name(uri) {
            foreign.add(&prefix, name, level);
        }
    })
    .await?;
    walk(&context, &std::mem::take(&mut garbage.roots), Snapshots::Retained, &mut |uri, _| {
        garbage.keep(uri);
        foreign.keep(uri);
    })
    .await?;
    for level in [Level::Content, Level::Manifest, Level::List] {
        delete(objects, foreign.unused(level).collect()).await?;
    }
    for name in objects.request(objects.store.list_incomplete(&prefix)).await? {
        if garbage.contains(&name) {
            objects.request(objects.store.abort_and_delete(&name)).await?;
        }
    }
    let mut after: Option<String> = None;
    loop {
        let page = objects.request(objects.store.list(&prefix, after.as_deref())).await?;
        let Some(last) = page.last() else { return Ok(expired_lists) };
        after = Some(last.name.clone());
        let unused = page.iter().filter(|object| garbage.contains(&object.name));
        let unused = unused.map(|object| object.name.as_str()).collect();
        delete(objects, unused).await?;
    }
}

async fn delete(objects: &Objects, names: Vec<&str>) -> Result<(), Problem> {
    let deletes: Vec<_> =
        names.into_iter().map(|name| objects.request(objects.store.delete(name))).collect();
    stream::iter(deletes).buffered(CONCURRENCY).try_collect().await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Snapshots {
    Retained,
    /// An earlier sweep may have deleted some of their files.
    Expired,
}

impl Snapshots {
    async fn may_skip(self, objects: &Objects, uri: &str) -> Result<bool, Problem> {
        Ok(self == Self::Expired
            && (objects.name(uri).is_err() || objects.size(uri).await?.is_none()))
    }
}

/// Visits manifest lists, and all the files that they refer to.
async fn walk(
    context: &Context,
    lists: &BTreeSet<String>,
    snapshots: Snapshots,
    visit: &mut (dyn FnMut(&str, Level) + Send),
) -> Result<(), Problem> {
    let (objects, mut seen) = (&context.warehouse()?.objects, BTreeSet::new());
    for list in lists {
        if snapshots.may_skip(objects, list).await? {
            continue;
        }
        visit(list, Level::List);
        for manifest in read_manifest_list(context, list).await? {
            if !seen.insert(manifest.path.clone())
                || snapshots.may_skip(objects, &manifest.path).await?
            {
                continue;
            }
            visit(&manifest.path, Level::Manifest);
            let entries = read_manifest(context, &manifest).await?;
            for entry in entries.iter().filter(|entry| entry.is_live()) {
                visit(&entry.file.path, Level::Content);
            }
        }
    }
    Ok(())
}
