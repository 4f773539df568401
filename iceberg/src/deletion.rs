//! The end of a table: its last round before a topic's deletion, and dropping its name.
//!
//! Invariant: a table delays its topic's deletion for a limited time, and never prevents it.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use ottla_coordinator::metadata::TableReport;
use ottla_iceberg_model::admin::DropRequest;
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::Uuid;

use crate::calls;
use crate::catalog::builtin;
use crate::context::{Context, TopicTable};
use crate::survey::{Published, Survey};
use crate::{before_finalizing, last_gaps};

const POLL: Duration = Duration::from_millis(50);
/// After this time a report is left to its retries.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Has the coordinators flush the topics' tables. Returns a warning for each that may still lack records.
pub(crate) async fn prepare(
    context: &Context,
    survey: &Survey,
    topics: &[Uuid],
    timeout: Duration,
) -> BTreeMap<Uuid, String> {
    let mut by_node = BTreeMap::<_, Vec<TopicTable>>::new();
    for table in context.tables().iter().filter(|table| topics.contains(&table.topic_id)) {
        by_node.entry(context.coordinator(table)).or_default().push(table.clone());
    }
    if by_node.is_empty() {
        return BTreeMap::new();
    }
    let calls = by_node.iter().map(|(node, tables)| async move {
        let ids = tables.iter().map(|table| table.id.clone()).collect();
        let call = calls::FLUSH.request((ids, timeout * 2 / 3));
        calls::send(&context.parts, (*node)?, &call, timeout).await.ok()
    });
    let refresh = context.parts.clock.timeout(timeout, survey.refresh(context));
    let ((responses, _), mut warnings) = (join(join_all(calls), refresh).await, BTreeMap::new());
    for (tables, lags) in by_node.values().zip(responses) {
        for (at, table) in tables.iter().enumerate() {
            let state = match lags.as_ref().and_then(|lags| *lags.get(at)?) {
                Some(0) => continue,
                Some(lag) => format!("lacks the topic's last {lag} offsets"),
                None => "may lack records: its lag was unknown".to_owned(),
            };
            // The coordinator may have failed, or may never return. A dedicated controller without the store
            // cannot commit gaps from its own file.
            if (table.epoch.is_some() || lags.is_none() || context.warehouse().is_ok())
                && let Some(seen) = survey.last_seen(&table.id)
            {
                last_gaps::record(context, table, &seen);
            }
            warnings.insert(table.topic_id, format!("the Iceberg table {} {state}", table.id.name));
        }
    }
    context.parts.clock.timeout(REPORT_TIMEOUT.min(timeout), context.reports.await_sent()).await;
    warnings
}

/// Waits for a complete round of each table that works. Returns the offsets that each lacks then.
pub(crate) async fn flush(
    context: &Context,
    survey: &Survey,
    tables: &[TableId],
    timeout: Duration,
) -> Vec<Option<u64>> {
    let (parts, began) = (&context.parts, context.parts.clock.mono());
    let is_done = |table: &TableId| {
        survey.published(table).is_some_and(|published| {
            let mut published = published.lock();
            let is_done = published.complete_at > Some(began) || !published.problems.is_empty();
            published.is_round_requested |= !is_done;
            is_done
        })
    };
    let mut waiting = tables.to_vec();
    while !waiting.is_empty() && parts.clock.mono().since(began) < timeout {
        waiting.retain(|table| !is_done(table));
        parts.sleep(POLL).await;
    }
    survey.refresh(context).await;
    for table in context.tables().iter().filter(|table| tables.contains(&table.id)) {
        if let Some(published) = survey.published(&table.id) {
            last_gaps::record(context, table, &published.lock());
        }
    }
    let missing = |table| {
        let lag = survey.status(table)?.lag_records?;
        Some(survey.published(table).map_or(lag, |one| one.lock().missing_offsets().max(lag)))
    };
    tables.iter().map(missing).collect()
}

/// Records the offsets that a deleted topic's table never got, in the log and as gaps.
pub(crate) fn close(context: &Context, table: &TopicTable, last: &Published) {
    let offsets_max @ 1.. = last.missing_offsets() else { return };
    tracing::warn!(
        topic = table.id.topic,
        offsets_max,
        "a topic was deleted before its Iceberg table had all records"
    );
    last_gaps::record(context, table, last);
}

/// Removes a table from the built-in catalog, or gives up the gaps of one that has vanished. Returns the
/// location of its files.
pub(crate) async fn drop_table(
    context: &Context,
    request: &DropRequest,
) -> Result<String, Problem> {
    let (warehouse, name) = (context.warehouse()?, &request.name);
    let is_shared = warehouse.catalog.is_shared();
    let listed =
        if is_shared { None } else { builtin::read_entry(&warehouse.objects, name).await? };
    let is_listed = listed.is_some();
    let table = if is_listed { listed } else { last_gaps::find_vanished(context, name).await? };
    let table = table.ok_or_else(|| match is_shared {
        true => Problem::new("the tables are in an external catalog", "drop the table there"),
        false => Problem::new(
            format!("the catalog has no table {name}"),
            "give its name without the namespace",
        ),
    })?;
    if context.is_configured(&table) {
        return Err(Problem::new(
            format!("a topic still writes to the table {name}"),
            "set its ottla.iceberg.mode=off first",
        ));
    }
    if !request.is_dry_run {
        if is_listed {
            builtin::remove(&warehouse.objects, name).await?;
        }
        tracing::info!(name, topic = table.topic, "dropped an Iceberg table");
        report_drop(context, table.clone()).await;
    }
    Ok(warehouse.objects.uri(&table.directory()))
}

/// The table may still wait for its last gaps.
async fn report_drop(context: &Context, table: TableId) {
    let parts = &context.parts;
    if !parts.metadata.image().stores_tables() {
        return before_finalizing::announce_drop(parts, &table).await;
    }
    if let Ok(topic_id) = Uuid::parse_str(&table.topic_id) {
        context.reports.push(TableReport::Dropped { topic_id, name: table.name });
        parts.clock.timeout(REPORT_TIMEOUT, context.reports.await_sent()).await;
    }
}
