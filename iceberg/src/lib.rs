//! Keeps an Iceberg table of each topic that asks for one.
//!
//! ```text
//!   coordinator ──calls──> writer, on each partition leader ──> data files, manifests
//!      ├──> table ──> catalog: in the store, or external <── server <── query engines
//!      ├──> lifecycle ──> the cluster's metadata
//!      ╰──> maintenance, erasure, sweep
//! ```
//!
//! `ottla_iceberg_model` makes the decisions, and `ottla_iceberg_files` encodes the files.
//! Invariant: a table holds its own offsets, so any task may be dropped at any point. Without a table, the
//! tasks wait for the metadata to change.

mod before_finalizing;
mod calls;
mod catalog;
mod context;
mod coordinator;
mod deletion;
mod erasure;
mod erasure_requests;
mod last_gaps;
mod lifecycle;
mod maintenance;
mod node_files;
mod objects;
mod parts;
mod reports;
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
use futures_util::future::{BoxFuture, join3};
use ottla_iceberg_model::admin::{DropRequest, DropResponse};
use ottla_iceberg_model::erasure::{EraseRequest, EraseResponse};
use ottla_iceberg_model::status::TableStatus;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{Offset, PartitionId, Uuid};
use ottla_replication::movable::movable;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use self::calls::Call;
use self::context::{Context, TopicTable};
use self::erasure::UnwrittenTables;
pub use self::parts::{IcebergParts, TableStore};
use self::survey::{Published, Survey};

/// How soon a new coordinator begins its work.
const TICK: Duration = Duration::from_millis(250);
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// A coordinator, which stops when this is dropped.
struct Running {
    table: TopicTable,
    published: Arc<Mutex<Published>>,
    task: JoinSet<()>,
}

/// One node's part in all tables.
#[derive(Debug)]
pub struct Iceberg {
    context: Arc<Context>,
    survey: Arc<Survey>,
    unwritten: UnwrittenTables,
}

impl Iceberg {
    #[must_use]
    pub fn new(parts: IcebergParts) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::new(Context::new(parts)),
            survey: Arc::default(),
            unwritten: UnwrittenTables::default(),
        })
    }

    pub fn run(self: Arc<Self>, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let context = &self.context;
            let lifecycle = async {
                before_finalizing::keep_files(context, &self.survey).await;
                lifecycle::keep_reporting_starts(context).await;
            };
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = context.reports.keep_sending(&context.parts) => {}
                () = last_gaps::keep_committing(context, &self.survey) => {}
                () = self.unwritten.keep_erasing(context) => {}
                _ = join3(lifecycle, self.coordinate(), self.observe()) => {}
            }
        })
    }

    /// Runs a coordinator for each table that is this broker's, and restarts it when its config changes.
    async fn coordinate(&self) {
        let context = &self.context;
        let mut running = BTreeMap::<Uuid, Running>::new();
        loop {
            let (mut before, me) = (std::mem::take(&mut running), Some(context.parts.me));
            for table in context.tables().iter().filter(|table| context.coordinator(table) == me) {
                let kept = before.remove(&table.topic_id).and_then(|mut old| {
                    (old.table == *table && old.task.try_join_next().is_none()).then_some(old)
                });
                running.insert(table.topic_id, kept.unwrap_or_else(|| self.start(table)));
            }
            for (topic, Running { table, published, .. }) in before {
                if context.parts.metadata.image().topic_by_id(topic).is_none() {
                    deletion::close(context, &table, &published.lock());
                } else if !context.is_configured(&table.id)
                    && let offsets @ 1.. = published.lock().missing_offsets()
                {
                    let topic = table.id.topic;
                    tracing::warn!(
                        topic,
                        offsets,
                        "an Iceberg table was switched off before it had all records"
                    );
                }
            }
            self.pause(TICK, running.is_empty()).await;
        }
    }

    fn start(&self, table: &TopicTable) -> Running {
        let published = self.survey.register(table);
        let work = coordinator::run(
            Arc::clone(&self.context),
            Arc::clone(&self.survey),
            table.clone(),
            Arc::clone(&published),
        );
        Running {
            table: table.clone(),
            published,
            task: JoinSet::from_iter([movable(Box::pin(work))]),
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

    /// Brings the topics' tables up to date. Returns a warning for each that may still lack records.
    pub fn prepare_deletion(
        self: Arc<Self>,
        topics: Vec<Uuid>,
        timeout: Duration,
    ) -> BoxFuture<'static, BTreeMap<Uuid, String>> {
        Box::pin(
            async move { deletion::prepare(&self.context, &self.survey, &topics, timeout).await },
        )
    }

    pub fn drop_table(self: Arc<Self>, request: DropRequest) -> BoxFuture<'static, DropResponse> {
        Box::pin(async move {
            let dropped = deletion::drop_table(&self.context, &request).await;
            dropped
                .map_or_else(DropResponse::Refused, |location| DropResponse::Dropped { location })
        })
    }

    /// Starts an erasure, or returns its status. `may_delete` says for which topics the caller is authorized.
    pub fn erase_rows(
        self: Arc<Self>,
        request: EraseRequest,
        may_delete: Box<dyn Fn(&str) -> bool + Send + Sync>,
    ) -> BoxFuture<'static, EraseResponse> {
        Box::pin(async move { erasure::forward(&self.context, request, &may_delete).await })
    }

    /// Answers another node, or this one. The response is empty for an unknown call.
    pub fn serve(self: Arc<Self>, call: Bytes) -> BoxFuture<'static, Bytes> {
        Box::pin(async move {
            match serde_json::from_slice(&call) {
                Ok(Call::Report) => survey::REPORT.respond(&self.survey.report(&self.context)),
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
                        converted = work => calls::CONVERT.respond_if_finished(converted.as_ref()),
                    }
                }
                Ok(Call::Flush(tables, timeout)) => calls::FLUSH
                    .respond(&deletion::flush(&self.context, &self.survey, &tables, timeout).await),
                Ok(Call::Dropped(table)) => {
                    self.context.node_files.ends.on_dropped(&table);
                    calls::DROPPED.respond(&())
                }
                Ok(Call::Erase(table, request)) => calls::ERASE
                    .respond(&erasure::receive(self.survey.published(&table).as_deref(), request)),
                Ok(Call::EraseUnwritten(table, request)) => {
                    let now = self.context.parts.clock.mono();
                    calls::ERASE_UNWRITTEN.respond(&self.unwritten.receive(table, request, now))
                }
                Err(_) => Bytes::new(),
            }
        })
    }
}
