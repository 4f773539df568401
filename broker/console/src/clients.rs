//! The page of clients, and the writers and readers on a topic's page. Every broker is asked as the viewer.

use ottla_client::clients::{self, Application, Query};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::QueryContext;
use crate::error::ConsoleError;

const PAGE_ROWS: usize = 100;

#[derive(Debug, Deserialize)]
pub(crate) struct ClientArgs {
    #[serde(flatten)]
    query: Query,
    #[serde(default)]
    page: usize,
}

pub(crate) async fn list(context: &QueryContext, args: ClientArgs) -> Result<Value, ConsoleError> {
    let list = clients::list(&context.user, &args.query).await?;
    let show = |row: &Application| {
        let mut shown = json!(row);
        shown["client_id"] = row.client_id().into();
        shown
    };
    let page = list.rows.iter().skip(args.page.saturating_mul(PAGE_ROWS)).take(PAGE_ROWS);
    Ok(json!({
        "rows": Vec::from_iter(page.map(show)),
        "count": list.rows.len(),
        "connections": list.rows.iter().map(|row| row.connections).sum::<u64>(),
        "unanswered": list.unanswered,
        "omitted": list.omitted,
    }))
}
