//! Takes an erasure's request from any broker to the table's coordinator, and its status back.
//!
//! Nothing here is stored. A client repeats its request until it is done, so a new coordinator gets it too.

use std::time::Duration;

use ottla_coordinator::metadata::StoredFormat;
use ottla_iceberg_model::erasure::{EraseRequest, EraseResponse, EraseStatus, Step};
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::status::Problem;

use crate::calls::{self, Call};
use crate::context::Context;
use crate::survey::Survey;

const TIMEOUT: Duration = Duration::from_secs(5);

fn waiting(problem: Option<Problem>) -> EraseResponse {
    EraseResponse::Status(EraseStatus { problem, ..EraseStatus::default() })
}

pub(crate) async fn forward(context: &Context, request: EraseRequest) -> EraseResponse {
    if let Err(error) = context.parts.metadata.image().require_format(StoredFormat::TableErasure) {
        return EraseResponse::Refused(Problem::new(
            error.to_string(),
            "run the command again afterwards",
        ));
    }
    let tables = context.tables();
    let Some(table) = tables.iter().find(|table| table.id.topic == request.topic) else {
        return EraseResponse::Refused(Problem::new(
            format!("there is no topic {} that writes a table", request.topic),
            "if its ottla.iceberg.mode is off, set it again; if the topic is gone, drop the table and delete its files",
        ));
    };
    let Some(node) = context.coordinator(table) else {
        return waiting(Some(Problem::in_partition(0, "it has no leader")));
    };
    let call = Call::Erase(table.id.clone(), request);
    calls::send(&context.parts, node, &call, TIMEOUT)
        .await
        .unwrap_or_else(|problem| waiting(Some(problem)))
}

/// On the coordinator's broker.
pub(crate) fn receive(survey: &Survey, table: &TableId, request: EraseRequest) -> EraseResponse {
    let Some(published) = survey.published(table) else { return waiting(None) };
    let mut published = published.lock();
    let known = published.erasures.responses.iter().find(|(id, _)| *id == request.id);
    let known = known.map(|(_, response)| response.clone());
    let mut response = known.unwrap_or_else(|| {
        published.is_round_requested |= published.erasures.request.is_none();
        published.erasures.request.get_or_insert(request);
        waiting(None)
    });
    if let EraseResponse::Status(status) = &mut response
        && status.step != Step::Done
    {
        status.problem = status.problem.take().or_else(|| published.problems.first().cloned());
    }
    response
}
