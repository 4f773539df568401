//! Keeps an Iceberg table of each topic that asks for one.
//!
//! ```text
//!   coordinator ──calls──> writer, on each partition leader ──> data files, manifests
//!      ├──> table ──> catalog: in the store, or external <── server <── query engines
//!      ╰──> maintenance, sweep
//! ```
//!
//! `ottla_iceberg_model` makes the decisions, and `ottla_iceberg_files` encodes the files.
//! Invariant: a table holds its own offsets, so any task may be dropped at any point. Without a table, one
//! task waits for the metadata to change.

mod calls;
mod catalog;
mod context;
mod coordinator;
mod known_tables;
mod maintenance;
mod objects;
mod parts;
pub mod server;
mod survey;
mod sweep;
mod table;
mod workers;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use ottla_iceberg_model::status::TableStatus;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{Offset, PartitionId, Uuid};
use ottla_replication::movable::movable;
use tokio::task::JoinSet;

use self::calls::Call;
use self::context::{Context, TopicTable};
pub use self::parts::{IcebergParts, TableStore};
use self::survey::Survey;

/// How soon a new coordinator begins its work.
const TICK: Duration = Duration::from_millis(250);
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// One node's part in all tables.
#[derive(Debug)]
pub struct Iceberg {
    context: Arc<Context>,
    survey: Arc<Survey>,
}

impl Iceberg {
    #[must_use]
    pub fn new(parts: IcebergParts) -> Arc<Self> {
        Arc::new(Self { context: Arc::new(Context::new(parts)), survey: Arc::default() })
    }

    pub fn run(self: Arc<Self>, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = self.context.known_tables.keep_saved(&self.context.parts) => {}
                _ = join(self.coordinate(), self.observe()) => {}
            }
        })
    }

    /// Runs a coordinator for each table that is this broker's, and restarts it when its config changes.
    async fn coordinate(&self) {
        let context = &self.context;
        let mut running: BTreeMap<Uuid, (TopicTable, JoinSet<()>)> = BTreeMap::new();
        loop {
            let mut before = std::mem::take(&mut running);
            for table in context.tables().iter().filter(|table| context.is_coordinator(table)) {
                let kept = before.remove(&table.topic_id).and_then(|(old, mut task)| {
                    (old == *table && task.try_join_next().is_none()).then_some(task)
                });
                let task = kept.unwrap_or_else(|| {
                    let work = coordinator::run(
                        Arc::clone(context),
                        Arc::clone(&self.survey),
                        table.clone(),
                    );
                    JoinSet::from_iter([movable(Box::pin(work))])
                });
                running.insert(table.topic_id, (table.clone(), task));
            }
            drop(before);
            self.pause(TICK, running.is_empty()).await;
        }
    }

    async fn observe(&self) {
        loop {
            let statuses = self.survey.refresh(&self.context).await;
            self.pause(SURVEY_INTERVAL, statuses.is_empty()).await;
        }
    }

    /// An idle task also waits until there is a table, or the metadata changes.
    async fn pause(&self, span: Duration, is_idle: bool) {
        let parts = &self.context.parts;
        let seen = parts.metadata.image().end();
        if is_idle && self.context.tables().is_empty() {
            parts.metadata.await_change_after(seen).await;
        }
        parts.sleep(span).await;
    }

    /// Asks all brokers for the status of every table, which takes two seconds at most.
    pub fn statuses(self: Arc<Self>) -> BoxFuture<'static, Vec<TableStatus>> {
        Box::pin(async move { self.survey.refresh(&self.context).await })
    }

    /// The status of every table a moment ago.
    #[must_use]
    pub fn latest(&self) -> Vec<TableStatus> {
        self.survey.latest()
    }

    /// The offset at which log compaction has to wait for the topic's table.
    #[must_use]
    pub fn compaction_limit(&self, topic: Uuid, partition: PartitionId) -> Option<Offset> {
        let tables = self.context.tables();
        let table = tables.iter().find(|table| table.topic_id == topic)?;
        self.survey.compaction_limit(table, partition.0, self.context.parts.clock.mono())
    }

    /// Answers another node, or this one. The response is empty for an unknown call.
    pub fn serve(self: Arc<Self>, call: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            match serde_json::from_slice(&call) {
                Ok(Call::Report) => calls::encode(&self.survey.report(&self.context)),
                Ok(Call::Convert(assignment)) => {
                    let parts = &self.context.parts;
                    let mut stopping = parts.stopping.clone();
                    let work = parts.clock.timeout(
                        calls::CONVERT_TIMEOUT,
                        writer::convert(&self.context, &assignment),
                    );
                    tokio::select! {
                        biased;
                        () = stopping.stopped() => Bytes::new(),
                        converted = work => calls::encode(&converted),
                    }
                }
                Err(_) => Bytes::new(),
            }
        })
    }
}
