//! Collects the status of every table: its offsets from its coordinator, and the topic's from the leaders.
//!
//! Every node does this for itself, because each replica's log cleaner has to wait for the table.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_broker_cluster::service_call::{Method, encode};
use ottla_iceberg_model::current_state;
use ottla_iceberg_model::erasure::Ends;
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::status::{Contents, Problem, TableStatus};
use ottla_protocol::extensions::TABLE_CALL;
use ottla_protocol::model::{MonoTime, NodeId, Offset};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::calls::{self, Call};
use crate::context::{Context, TopicTable, Warehouse};
use crate::erasure_requests::ErasureRequests;
use crate::lifecycle;

const TIMEOUT: Duration = Duration::from_secs(2);
/// A table that is this late no longer holds up log compaction, so that it cannot fill the disks.
const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(3_600);
const BACKFILL_MAX: Duration = Duration::from_secs(3_600);
const ROUND_MAX: Duration = Duration::from_secs(120);
const PROBLEMS_MAX: usize = 10;

/// What a coordinator knows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(crate) contents: Option<Contents>,
    /// The first offset of each partition that the table lacks.
    pub(crate) offsets: BTreeMap<i32, i64>,
    /// When the last round began that reached the end of all partitions.
    #[serde(skip)]
    pub(crate) complete_at: Option<MonoTime>,
    #[serde(skip)]
    first_round_began: Option<MonoTime>,
    /// Set while a round runs.
    #[serde(skip)]
    pub(crate) round_began: Option<MonoTime>,
    #[serde(skip)]
    pub(crate) is_round_requested: bool,
    #[serde(skip)]
    pub(crate) erasures: ErasureRequests,
    /// From the first offset that the table is owed to each partition's last known end, for a deletion.
    #[serde(skip)]
    pub(crate) logs: BTreeMap<i32, Range<i64>>,
    pub(crate) problems: Vec<Problem>,
    pub(crate) maintenance_problems: Vec<Problem>,
    pub(crate) notes: Vec<String>,
}

impl Published {
    /// The offsets that are no rows yet, including those behind an open transaction.
    pub(crate) fn missing_offsets(&self) -> u64 {
        let missing = self.logs.iter().map(|(partition, log)| {
            (log.end - self.offsets.get(partition).unwrap_or(&log.start)).max(0).unsigned_abs()
        });
        missing.sum()
    }

    /// Returns whether a deletion has requested the round.
    pub(crate) fn begin_round(&mut self, now: MonoTime) -> bool {
        self.first_round_began.get_or_insert(now);
        self.round_began = Some(now);
        std::mem::take(&mut self.is_round_requested)
    }

    /// A table that has never caught up is unknown at first, and then at least as late as it has tried.
    fn lag(&self, now: MonoTime) -> Option<Duration> {
        let trying = self
            .first_round_began
            .map(|began| now.since(began))
            .filter(|span| *span > BACKFILL_MAX);
        self.complete_at.map(|at| now.since(at)).or(trying)
    }

    /// A round that hangs cannot report that itself.
    fn at(mut self, now: MonoTime) -> Self {
        if let Some(span) =
            self.round_began.map(|began| now.since(began)).filter(|span| *span > ROUND_MAX)
        {
            let fix = "check the store, and whether the brokers have CPU time to spare";
            self.problems.push(Problem::new(
                format!("an update has been running for {} s", span.as_secs()),
                fix,
            ));
        }
        self
    }
}

/// One broker's knowledge of one table.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    node: i32,
    coordinated: Option<Published>,
    lag: Option<Duration>,
    /// From log start to last stable offset, for the partitions that it leads.
    readable: BTreeMap<i32, Range<i64>>,
    /// The high watermarks of those with an open transaction.
    #[serde(default)]
    unstable_ends: BTreeMap<i32, i64>,
    /// Where its coordinator knows the table to be, even if it cannot load it now. Only for `node_files`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    known_at: Option<String>,
}

impl Report {
    /// Brokers have different stores while they restart with a new one.
    fn knows_table_at(&self, uri: &str) -> bool {
        match &self.known_at {
            Some(known) => known == uri,
            None => self.coordinated.as_ref().is_some_and(|one| one.contents.is_some()),
        }
    }

    fn logs(&self) -> impl Iterator<Item = (i32, Range<i64>)> {
        self.readable.iter().map(|(index, range)| {
            (*index, range.start..*self.unstable_ends.get(index).unwrap_or(&range.end))
        })
    }
}

/// By the table's directory.
type ByTable<T> = BTreeMap<String, T>;

pub(crate) const REPORT: Method<(), ByTable<Report>> =
    Method::new(&TABLE_CALL, |()| encode(&Call::Report));

#[derive(Debug)]
struct Observed {
    status: TableStatus,
    asked_at: MonoTime,
    /// `None` until some coordinator has loaded the table.
    offsets: Option<BTreeMap<i32, i64>>,
    /// As [`Published::logs`].
    logs: BTreeMap<i32, Range<i64>>,
    /// When the table was last known to be complete, or first seen.
    complete_at: MonoTime,
}

#[derive(Debug, Default)]
pub(crate) struct Survey {
    coordinators: Mutex<ByTable<Weak<Mutex<Published>>>>,
    observed: Mutex<ByTable<Observed>>,
}

impl Survey {
    /// This broker reports the table as long as the result exists.
    pub(crate) fn register(&self, table: &TopicTable) -> Arc<Mutex<Published>> {
        let (published, mut all) = (Arc::default(), self.coordinators.lock());
        all.retain(|_, published| published.strong_count() > 0);
        all.insert(table.id.directory(), Arc::downgrade(&published));
        published
    }

    /// `None` unless this broker coordinates the table.
    pub(crate) fn published(&self, table: &TableId) -> Option<Arc<Mutex<Published>>> {
        self.coordinators.lock().get(&table.directory())?.upgrade()
    }

    pub(crate) fn report(&self, context: &Context) -> ByTable<Report> {
        let parts = &context.parts;
        let report = |table: &TopicTable| {
            let (key, entry) = (table.id.directory(), parts.topics.by_id(table.topic_id)?);
            let published = self.published(&table.id);
            let coordinated =
                published.map(|published| published.lock().clone().at(parts.clock.mono()));
            let lag = coordinated.as_ref().and_then(|one| one.lag(parts.clock.mono()));
            let (mut readable, mut unstable_ends) = (BTreeMap::new(), BTreeMap::new());
            for (index, _) in entry.partitions() {
                let Ok(leader) = entry.leader_partition(index) else { continue };
                let marks = leader.watermarks();
                readable.insert(index, marks.log_start.0..marks.last_stable.0);
                if marks.last_stable < marks.high_watermark {
                    unstable_ends.insert(index, marks.high_watermark.0);
                }
            }
            let known_at = (context.warehouse().ok())
                .filter(|_| coordinated.is_some() && table.epoch.is_none())
                .map(|warehouse| warehouse.objects.uri(&key))
                .filter(|uri| context.node_files.known_tables.contains(uri));
            let node = parts.me.0;
            Some((key, Report { node, coordinated, lag, readable, unstable_ends, known_at }))
        };
        context.tables().iter().filter_map(report).collect()
    }

    pub(crate) async fn refresh(&self, context: &Context) -> Vec<TableStatus> {
        let (parts, tables) = (&context.parts, context.tables());
        let asked_at = parts.clock.mono();
        let nodes: BTreeSet<NodeId> =
            tables.iter().flat_map(|table| context.leaders(table)).flatten().collect();
        let request = REPORT.request(());
        let calls = nodes.into_iter().map(|node| calls::send(parts, node, &request, TIMEOUT));
        let mut responses: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
        let mut observed = self.observed.lock();
        let mut before = std::mem::take(&mut *observed);
        for table in tables.iter() {
            let key = table.id.directory();
            let reports: Vec<Report> =
                responses.iter_mut().filter_map(|response| response.remove(&key)).collect();
            if table.epoch.is_none() {
                update_node_files(context, table, &reports);
            }
            let old_logs = before.get_mut(&key).map(|old| std::mem::take(&mut old.logs));
            let mut logs = old_logs.unwrap_or_default();
            logs.extend(reports.iter().flat_map(Report::logs).map(|(index, log)| {
                let first = lifecycle::start(context, table, index).map(|then| then.start);
                (index, first.map_or(log.start, |first| first.min(log.start))..log.end)
            }));
            if let Some(published) = self.published(&table.id) {
                published.lock().logs.clone_from(&logs);
            }
            let (status, offsets) = combine(context, table, &reports);
            let (old_offsets, old_time) =
                before.remove(&key).map(|old| (old.offsets, old.complete_at)).unzip();
            let is_on_time = status.lag_ms.is_some_and(|lag| lag <= status.lag_target_ms);
            let complete_at = old_time.filter(|_| !is_on_time).unwrap_or(asked_at);
            let offsets = offsets.or_else(|| old_offsets.flatten());
            observed.insert(key, Observed { status, asked_at, offsets, logs, complete_at });
        }
        if let Ok(Warehouse { objects, .. }) = context.warehouse() {
            // These were switched off, which allows a new table in their place.
            for directory in before.keys() {
                context.node_files.known_tables.remove(&objects.uri(directory));
            }
        }
        drop(observed);
        self.latest()
    }

    /// For a table that was switched off while this node was down, or before its first survey.
    /// [`Self::refresh`] forgets the others.
    pub(crate) fn forget_if_unobserved(&self, context: &Context, directory: &str) {
        if let Ok(Warehouse { objects, .. }) = context.warehouse()
            && !self.observed.lock().contains_key(directory)
        {
            context.node_files.known_tables.remove(&objects.uri(directory));
        }
    }

    pub(crate) fn latest(&self) -> Vec<TableStatus> {
        self.observed.lock().values().map(|one| one.status.clone()).collect()
    }

    pub(crate) fn status(&self, table: &TableId) -> Option<TableStatus> {
        self.observed.lock().get(&table.directory()).map(|one| one.status.clone())
    }

    /// The offsets of a table and its topic, for when its coordinator does not respond.
    pub(crate) fn last_seen(&self, table: &TableId) -> Option<Published> {
        self.observed.lock().get(&table.directory()).map(|one| Published {
            offsets: one.offsets.clone().unwrap_or_default(),
            logs: one.logs.clone(),
            ..Published::default()
        })
    }

    pub(crate) fn has_seen_lag(&self, table: &TopicTable, since: MonoTime) -> bool {
        let observed = self.observed.lock();
        observed
            .get(&table.id.directory())
            .is_some_and(|one| one.asked_at > since && one.status.lag_records > Some(0))
    }

    pub(crate) fn compaction_limit(
        &self,
        table: &TopicTable,
        partition: i32,
        now: MonoTime,
    ) -> Option<Offset> {
        let observed = self.observed.lock();
        let Some(one) = observed.get(&table.id.directory()) else { return Some(Offset::ZERO) };
        let offset = Offset(
            one.offsets.as_ref().and_then(|all| all.get(&partition)).copied().unwrap_or_default(),
        );
        (now.since(one.complete_at) < COMPACTION_WAIT_MAX).then_some(offset)
    }
}

fn update_node_files(context: &Context, table: &TopicTable, reports: &[Report]) {
    let readable = reports.iter().flat_map(|report| report.readable.clone());
    context.node_files.baselines.record(&table.id, readable);
    if let Ok(Warehouse { objects, .. }) = context.warehouse()
        && let uri = objects.uri(&table.id.directory())
        && reports.iter().any(|report| report.knows_table_at(&uri))
    {
        context.node_files.known_tables.insert(uri);
    }
}

/// Asks the leaders of a table's partitions. `None` unless each has responded.
pub(crate) async fn high_watermarks(context: &Context, table: &TopicTable) -> Option<Ends> {
    let (leaders, mut ends) = (context.leaders(table), Ends::new());
    let request = REPORT.request(());
    let calls = BTreeSet::from_iter(leaders.iter().flatten())
        .into_iter()
        .map(|node| calls::send(&context.parts, *node, &request, TIMEOUT));
    let responses = join_all(Vec::from_iter(calls)).await;
    let reports = responses.iter().flatten().filter_map(|all| all.get(&table.id.directory()));
    for (partition, log) in reports.flat_map(Report::logs) {
        let end = ends.entry(partition).or_default();
        *end = log.end.max(*end);
    }
    (ends.len() == leaders.len()).then_some(ends)
}

/// The status, and the table's offsets if they are known.
fn combine(
    context: &Context,
    table: &TopicTable,
    reports: &[Report],
) -> (TableStatus, Option<BTreeMap<i32, i64>>) {
    let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let unknown = TableStatus {
        topic: table.id.topic.clone(),
        namespace: context.parts.config.get().broker.iceberg.namespace.clone(),
        name: table.id.name.clone(),
        mode: table.config.mode.name().to_owned(),
        lag_target_ms: millis(table.config.lag),
        ..TableStatus::default()
    };
    let coordinators =
        reports.iter().filter_map(|report| Some((report, report.coordinated.clone()?)));
    let newest = coordinators
        .max_by_key(|(_, one)| one.contents.as_ref().map(|contents| contents.committed_at_ms));
    let Some((report, mut published)) = newest else { return (unknown, None) };
    if let Some(changelog) = published.contents.as_mut().and_then(|one| one.changelog.as_mut()) {
        changelog.has_expiry |= table.config.retention.is_some();
    }
    let offsets = published.contents.is_some().then_some(published.offsets);
    let lag = |partition: i32| {
        let readable = reports
            .iter()
            .filter_map(|report| report.readable.get(&partition))
            .max_by_key(|range| range.end)?;
        let next = offsets.as_ref()?.get(&partition).copied().unwrap_or_default();
        Some(readable.end.abs_diff(next.clamp(readable.start.min(readable.end), readable.end)))
    };
    let lag_records: Option<u64> = (0..).take(context.leaders(table).len()).map(lag).sum();
    let rest_rows = published.contents.as_ref().map(|one| one.rest_rows).filter(|rows| *rows > 0);
    let rest = rest_rows.map(|rows| format!("rows with values in _kafka_rest: {rows}"));
    let state_notes = Vec::from_iter(published.contents.iter().flat_map(current_state::notes));
    let status = TableStatus {
        coordinator: Some(report.node),
        contents: published.contents,
        lag_records,
        lag_ms: if lag_records == Some(0) { Some(0) } else { report.lag.map(millis) },
        problems: published
            .problems
            .into_iter()
            .take(PROBLEMS_MAX)
            .chain(published.maintenance_problems)
            .collect(),
        notes: published.notes.into_iter().chain(rest).chain(state_notes).collect(),
        ..unknown
    };
    (status, offsets)
}
