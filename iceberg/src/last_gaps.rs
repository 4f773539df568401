//! The offsets that the tables of deleted topics never got, until each table has them as gaps.
//!
//! They are kept in the file `ottla-table-ends`, because the store may be unavailable beyond a restart.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::snapshot::Edit;
use ottla_iceberg_model::status::Problem;
use ottla_platform::failures::{Subject, Task};
use ottla_protocol::model::{Timestamp, Uuid};
use ottla_replication::replicas::Replicas;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::context::Context;
use crate::parts::IcebergParts;
use crate::state_file;
use crate::survey::{Published, Survey};
use crate::table::Table;

const FILE: &str = "ottla-table-ends";
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// If the topic still exists after this time, its deletion has failed.
const DELETION_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Someone may have deleted the table too, which looks like an unmounted store.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3_600);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TopicEnd {
    table: TableId,
    logs: BTreeMap<i32, Range<i64>>,
    has_table: bool,
    /// The end of metadata that had the topic. After a restart, a node may have older metadata at first.
    seen_at: i64,
    at_ms: i64,
}

/// By the table's directory.
#[derive(Debug)]
pub(crate) struct LastGaps(watch::Sender<BTreeMap<String, TopicEnd>>);

impl LastGaps {
    pub(crate) fn load(replicas: &Replicas) -> Self {
        Self(watch::Sender::new(state_file::load_map(replicas, FILE)))
    }

    /// Call it before a deletion, which a crash may follow, and again afterwards.
    pub(crate) fn record(&self, context: &Context, table: &TableId, last: &Published) {
        if last.missing_offsets() == 0 {
            return;
        }
        let is_known = context.warehouse().is_ok_and(|warehouse| {
            context.known_tables.contains(&warehouse.objects.uri(&table.directory()))
        });
        self.0.send_modify(|all| {
            let had_table = all.get(&table.directory()).is_some_and(|old| old.has_table);
            let end = TopicEnd {
                table: table.clone(),
                logs: last.logs.clone(),
                has_table: had_table || is_known || last.contents.is_some(),
                seen_at: context.parts.metadata.image().end().0,
                at_ms: context.parts.clock.now().wall.0,
            };
            all.insert(table.directory(), end);
        });
    }

    /// The files of a dropped table may be deleted, so their absence is no failure any more.
    pub(crate) fn on_dropped(&self, table: &TableId) {
        self.0.send_if_modified(|all| {
            all.get_mut(&table.directory()).is_some_and(|end| std::mem::take(&mut end.has_table))
        });
    }

    pub(crate) async fn keep_saved(&self, parts: &IcebergParts) {
        state_file::keep_saved(parts, FILE, self.0.subscribe()).await;
    }

    pub(crate) async fn keep_committing(&self, context: &Context, survey: &Survey) {
        let (mut changes, started) = (self.0.subscribe(), context.parts.clock.now().wall);
        while changes.wait_for(|all| !all.is_empty()).await.is_ok() {
            let pending = changes.borrow().clone();
            let mut failed = Vec::new();
            for (directory, end) in pending {
                match Box::pin(end.finish(context, survey, started)).await {
                    Ok(true) => {
                        self.0.send_if_modified(|all| {
                            all.get(&directory) == Some(&end) && all.remove(&directory).is_some()
                        });
                    }
                    Ok(false) => {}
                    Err(problem) => {
                        failed.push((Subject::Topic(end.table.topic.into()), problem.to_string()));
                    }
                }
            }
            context.parts.failures.of(Task::TableGaps).record_round(failed);
            context.parts.sleep(RETRY_INTERVAL).await;
        }
    }
}

impl TopicEnd {
    /// Returns whether nothing remains to be done.
    async fn finish(
        &self,
        context: &Context,
        survey: &Survey,
        started: Timestamp,
    ) -> Result<bool, Problem> {
        let image = context.parts.metadata.image();
        let since = started.max(Timestamp(self.at_ms));
        let has_waited = |span| context.parts.clock.now().wall > since.plus(span);
        if Uuid::parse_str(&self.table.topic_id).is_ok_and(|id| image.topic_by_id(id).is_some()) {
            return Ok(has_waited(DELETION_TIMEOUT));
        }
        // A coordinator that still runs will record newer offsets.
        if image.end().0 < self.seen_at || survey.published(&self.table).is_some() {
            return Ok(false);
        }
        match self.commit(context).await {
            Err(problem) if has_waited(COMMIT_TIMEOUT) => {
                let topic = &self.table.topic;
                tracing::warn!(topic, %problem, "cannot record an Iceberg table's last gaps");
            }
            result => result?,
        }
        Ok(true)
    }

    async fn commit(&self, context: &Context) -> Result<(), Problem> {
        let mut table = match Table::find(context, &self.table).await? {
            Some(table) => table,
            None if self.has_table => {
                return Err(Problem::new(
                    "the table has vanished",
                    "check that the store is mounted",
                ));
            }
            None => return Ok(()),
        };
        let mut progress = table.progress()?;
        progress.close(&self.logs, Timestamp(self.at_ms));
        if progress != table.progress()? {
            table.commit_snapshot(&table.target(), &Edit::default(), Some(&progress)).await?;
        }
        Ok(())
    }
}
