//! Erases rows from a table: rewrites their files, expires the earlier snapshots, and deletes what those had.
//!
//! The coordinator does it between rounds. Each step commits its progress, and can be repeated.

mod admission;
mod forwarding;
mod search;
mod target;
mod unwritten;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_iceberg_model::erasure::{Ends, EraseRequest, EraseResponse, EraseStatus, Erasure, Step};
use ottla_iceberg_model::expiry::Garbage;
use ottla_iceberg_model::metadata::{Change, ERASURE_PROPERTY, Properties, json_property};
use ottla_iceberg_model::snapshot::Operation;
use ottla_iceberg_model::status::Problem;
use parking_lot::Mutex;

pub(crate) use self::admission::Admission;
pub(crate) use self::forwarding::{forward, receive};
use self::search::Search;
pub(crate) use self::unwritten::UnwrittenTables;
use crate::context::Context;
use crate::maintenance::{Failures, Rewrite};
use crate::survey::Published;
use crate::sweep::{self, Sweep};
use crate::table::Table;
use crate::workers::JOB_BYTES;

/// How long a step may delay the next round.
const TIME_SLICE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Eraser {
    /// It is stored nowhere, so the next coordinator begins it again.
    dry_run: Option<Erasure>,
    search: Search,
    /// With the id of its erasure.
    sweep: Option<(u64, Sweep)>,
    failures: Failures,
    /// Whether the last run left an erasure or a dry run unfinished.
    is_busy: bool,
}

fn properties(erasure: &Erasure) -> Properties {
    Properties::from([json_property(ERASURE_PROPERTY, erasure)])
}

fn stored(table: &Table<'_>) -> Option<Erasure> {
    table.metadata().parse_property(ERASURE_PROPERTY).ok()
}

impl Eraser {
    pub(crate) fn problem(&self) -> Option<Problem> {
        self.failures.problem()
    }

    /// Continues the table's erasure, or begins the requested one. Returns whether it has more to do at once.
    ///
    /// A request comes with the offsets of its time that the table has not reached.
    pub(crate) async fn run(
        &mut self,
        context: &Arc<Context>,
        table: &mut Table<'_>,
        published: &Mutex<Published>,
        requested: Option<(EraseRequest, Ends)>,
    ) -> bool {
        let (now, last) = (context.parts.clock.mono(), stored(table));
        let requested =
            requested.filter(|(request, _)| last.as_ref().is_none_or(|last| last.id != request.id));
        let result = match (last.filter(|last| last.step != Step::Done), requested) {
            _ if self.failures.is_backing_off(now) => None,
            (Some(unfinished), _) => Some(self.advance(context, table, unfinished).await),
            (None, Some((request, ends))) if self.dry_run.is_none() || !request.is_dry_run => {
                Some(self.begin(table, &request, ends, published).await)
            }
            (None, _) => {
                self.continue_dry_run(table, published).await;
                Some(Ok(()))
            }
        };
        let has_advanced = result == Some(Ok(()));
        if let Some(result) = result {
            self.failures.record("erase rows", result, now);
        }
        let last = stored(table);
        if let Some(last) = &last {
            published.lock().erasures.respond(last.id, self.status(table, last));
        }
        self.is_busy = self.dry_run.is_some() || last.is_some_and(|last| last.step != Step::Done);
        has_advanced && self.is_busy
    }

    fn status(&self, table: &Table<'_>, erasure: &Erasure) -> EraseResponse {
        let total =
            table.metadata().current_snapshot().map_or(0, |one| one.summary.total_records.0);
        EraseResponse::Status(EraseStatus {
            step: erasure.step,
            table: table.metadata().location.clone(),
            columns: erasure.columns.values().cloned().collect(),
            rows: erasure.rows,
            files: erasure.files,
            searched: (
                if erasure.step == Step::Rewriting { self.search.rows.min(total) } else { total },
                total,
            ),
            left: erasure.left(table.metadata()),
            counts_unsearched: true,
            topic: None,
            problem: self.failures.problem(),
        })
    }

    async fn begin(
        &mut self,
        table: &mut Table<'_>,
        request: &EraseRequest,
        ends: Ends,
        published: &Mutex<Published>,
    ) -> Result<(), Problem> {
        let manifests = table.manifests().await?;
        let salt = table.context.parts.random.next_u64();
        let checked = search::check_rewritable(table, &manifests).and_then(|()| {
            Erasure::begin(request, &table.metadata().columns()?, ends, (search::hash, salt))
        });
        let erasure = match checked {
            Ok(erasure) => erasure,
            Err(problem) => {
                published.lock().erasures.respond(request.id, EraseResponse::Refused(problem));
                return Ok(());
            }
        };
        if let Some(replaced) = self.dry_run.take() {
            published.lock().erasures.forget(replaced.id);
        }
        if request.is_dry_run {
            published.lock().erasures.respond(erasure.id, self.status(table, &erasure));
            self.dry_run = Some(erasure);
            return Ok(());
        }
        table.commit(Change { properties: properties(&erasure), ..Change::default() }).await?;
        tracing::info!(
            topic = request.topic,
            id = request.id,
            "began to erase rows from an Iceberg table"
        );
        Ok(())
    }

    async fn continue_dry_run(&mut self, table: &Table<'_>, published: &Mutex<Published>) {
        let Some(mut erasure) = self.dry_run.take() else { return };
        let (id, response) = match self.search.count(table, &mut erasure).await {
            Ok(is_complete) => {
                erasure.step = if is_complete { Step::Done } else { Step::Rewriting };
                let found = (erasure.id, self.status(table, &erasure));
                self.dry_run = (!is_complete).then_some(erasure);
                found
            }
            Err(problem) => (erasure.id, EraseResponse::Refused(problem)),
        };
        published.lock().erasures.respond(id, response);
    }

    async fn advance(
        &mut self,
        context: &Arc<Context>,
        table: &mut Table<'_>,
        mut erasure: Erasure,
    ) -> Result<(), Problem> {
        if erasure.step == Step::Rewriting {
            if !self.search.rewrite(table, &mut erasure).await? {
                return Ok(());
            }
            drop_deleted_entries(table).await?;
            std::mem::take(&mut self.search).end(table, &mut erasure)?;
            table.expire_earlier(properties(&erasure)).await?;
        }
        if !self.sweep(context, table, erasure.id).await? {
            return Ok(());
        }
        erasure.step = Step::Done;
        table.commit(Change { properties: properties(&erasure), ..Change::default() }).await?;
        tracing::info!(
            location = table.metadata().location,
            id = erasure.id,
            rows = erasure.rows,
            "erased rows from an Iceberg table"
        );
        // They have the hash, from which a value can be guessed.
        table.delete_old_versions().await
    }

    /// Returns whether the files of the expired snapshots are gone.
    async fn sweep(
        &mut self,
        context: &Arc<Context>,
        table: &Table<'_>,
        id: u64,
    ) -> Result<bool, Problem> {
        let mut running = match (self.sweep.take(), Garbage::of(table.metadata())) {
            (Some((own, running)), _) if own == id => running,
            (_, Some(garbage)) => sweep::start(context, table.metadata(), garbage),
            (_, None) => return Ok(true),
        };
        let Some(ended) = context.parts.clock.timeout(TIME_SLICE, running.join_next()).await else {
            self.sweep = Some((id, running));
            return Ok(false);
        };
        ended.transpose().map_err(Problem::internal)?.transpose().map(|swept| swept.is_some())
    }
}

/// The entry of a deleted file has its bounds and its partition, which can be the value. The commit also
/// makes the files of failed rounds old enough for a sweep.
async fn drop_deleted_entries(table: &mut Table<'_>) -> Result<(), Problem> {
    let all = table.manifests().await?;
    let manifests =
        all.iter().filter(|one| one.deleted.files > 0 && one.live().files > 0).collect();
    let _worker = table.context.workers.reserve(JOB_BYTES).await;
    let (edit, target) = (Operation::Replace.into(), table.target());
    Rewrite { edit, target, manifests, is_removed: &|_| false, added: BTreeMap::new() }
        .commit(table)
        .await
}
