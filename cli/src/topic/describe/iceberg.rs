//! The Iceberg section of `ottla topic describe`: the table's status, problems, gaps and a query.

use ottla_client::{Client, admin};
use ottla_iceberg_model::admin::{DENIAL, Description, Response, Tables};
use ottla_iceberg_model::health::TableState;
use ottla_iceberg_model::queries::{Engine, Query};
use serde::Serialize;
use serde_json::json;

use crate::output::{CellKind, Column, Report};
use crate::rows;

const STATUS_COLUMNS: &[Column] = &[
    Column::text("NAME", "name"),
    Column::text("MODE", "mode"),
    Column::text("STATE", "state"),
    Column::number("LAG", "lag_records"),
    Column::new("BEHIND", "lag_ms", CellKind::Millis),
    Column::number("ROWS", "contents.rows"),
    Column::number("ERROR ROWS", "contents.error_rows"),
    Column::number("MISSED", "contents.missed_offsets"),
    Column::number("FILES", "contents.files"),
    Column::new("SIZE", "contents.bytes", CellKind::Bytes),
    Column::number("COORDINATOR", "coordinator").wide(),
    Column::new("COMMITTED", "contents.committed_at_ms", CellKind::Time).wide(),
    Column::text("LOCATION", "contents.location").wide(),
];
const PROBLEM_COLUMNS: &[Column] = &[Column::text("CAUSE", "cause"), Column::text("FIX", "fix")];
const GAP_COLUMNS: &[Column] =
    &[Column::new("FOUND", "found_at_ms", CellKind::Time), Column::text("GAP", "text")];
const QUERY_COLUMNS: &[Column] = &[Column::text("DUCKDB", "line")];

#[derive(Serialize, Debug)]
#[serde(untagged)]
pub(super) enum TableItem {
    Reported(Box<Description>),
    /// The topic's config asks for a table, but the cluster gave no status.
    Unavailable {
        mode: String,
        state: TableState,
        unavailable: String,
    },
}

/// The status of one topic's table or of all tables, or why there is none.
pub(in crate::topic) async fn fetch(
    client: &Client,
    topic: Option<&str>,
) -> Result<Tables, String> {
    let body = admin::table_status(client, topic).await.map_err(|error| error.to_string())?;
    match body.and_then(|body| serde_json::from_slice(&body).ok()) {
        Some(Response::Status(tables)) => Ok(tables),
        Some(Response::Denied) => Err(DENIAL.to_owned()),
        None => {
            Err("cannot read the status; use the `ottla` binary of the brokers' release".into())
        }
    }
}

impl TableItem {
    /// `mode` is `None` if it is off or the topic's configs are unknown.
    pub(super) fn new(
        topic: &str,
        mode: Option<&str>,
        tables: &Result<Tables, String>,
    ) -> Option<Self> {
        let unavailable = match tables.as_ref().map(|tables| tables.describe(topic)) {
            Ok(Some(table)) => return Some(Self::Reported(Box::new(table))),
            Ok(None) => {
                "the broker does not know the table yet, or was built without tables".into()
            }
            Err(cause) => cause.clone(),
        };
        Some(Self::Unavailable { mode: mode?.to_owned(), state: TableState::Unknown, unavailable })
    }

    pub(super) fn add_to(&self, report: Report, topic: &str) -> Report {
        let title = |part: &str| format!("Iceberg {part} of {topic}");
        let subject = title("table");
        let mut report = report.with_view(&subject, STATUS_COLUMNS, vec![rows::from_item(self)]);
        let Description { status, queries, current_state, .. } = match self {
            Self::Reported(table) => &**table,
            Self::Unavailable { unavailable, .. } => {
                return report.note(format!("warning: {subject}: {unavailable}"));
            }
        };
        report.notes.extend(status.notes.iter().map(|note| format!("note: {subject}: {note}")));
        let gaps = status.contents.iter().flat_map(|contents| &contents.gaps);
        let gaps =
            gaps.map(|gap| json!({ "found_at_ms": gap.found_at_ms, "text": gap.to_string() }));
        let lines = |queries: &[Query]| {
            let duckdb = queries.iter().filter(|query| query.engine == Engine::DuckDb);
            duckdb
                .flat_map(|query| query.text.lines())
                .map(|line| json!({ "line": line }))
                .collect()
        };
        report
            .with_view(title("problems"), PROBLEM_COLUMNS, rows::from_items(&status.problems))
            .with_view(title("gaps"), GAP_COLUMNS, gaps.collect())
            .with_view(title("query"), QUERY_COLUMNS, lines(queries))
            .with_view(title("query for the current state"), QUERY_COLUMNS, lines(current_state))
    }
}
