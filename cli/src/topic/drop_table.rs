//! `ottla topic drop-table`: removes an Iceberg table from the built-in catalog after confirmation.

use clap::Args;
use ottla_client::{Client, admin};
use ottla_iceberg_model::admin::{DropRequest, DropResponse};
use ottla_protocol::error_code::ErrorCode;
use serde_json::json;

use crate::context::{ConfirmArgs, Confirmation, Context};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Report};

pub(super) const COLUMNS: &[Column] = &[
    Column::text("NAME", "name"),
    Column::text("STATE", "state"),
    Column::text("LOCATION", "location"),
];

#[derive(Args, Debug)]
pub(crate) struct DropTableArgs {
    /// The table's name, without the namespace
    table: String,
    #[command(flatten)]
    danger: ConfirmArgs,
}

pub(super) async fn run(context: &Context, args: &DropTableArgs) -> Result<Report, Failure> {
    let client = context.client().await?;
    let request = DropRequest { name: args.table.clone(), is_dry_run: true };
    match context.confirm(send(&client, &request).await?, args.danger, "Drop 1 table") {
        Confirmation::Stop(preview) => Ok(*preview),
        Confirmation::Proceed => send(&client, &DropRequest { is_dry_run: false, ..request }).await,
    }
}

async fn send(client: &Client, request: &DropRequest) -> Result<Report, Failure> {
    let body = admin::drop_table(client, json!(request).to_string().into()).await?;
    match body.and_then(|body| serde_json::from_slice(&body).ok()) {
        Some(DropResponse::Dropped { location }) => {
            let state = if request.is_dry_run { "would be dropped" } else { "dropped" };
            let row = json!({"name": request.name, "state": state, "location": location});
            Ok(Report::table("topic drop-table", COLUMNS, vec![row])
                .note("note: the table's files stay at its location until you delete them"))
        }
        Some(DropResponse::Refused(problem)) => {
            Err(Failure::new("TABLE_NOT_DROPPED", problem.cause, Exit::ItemFailed).fix(problem.fix))
        }
        Some(DropResponse::Denied) => {
            Err(Failure::rejected(&request.name, ErrorCode::ClusterAuthorizationFailed, None))
        }
        None => {
            let message = "only Ottla 0.3.0 or later, built with tables, can drop one";
            Err(Failure::new("UNSUPPORTED_VERSION", message, Exit::ItemFailed))
        }
    }
}
