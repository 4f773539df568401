//! Takes an erasure's request from any broker to the one that runs it, and its status back.
//!
//! Nothing here is stored. A client repeats its request until it is done, so a new coordinator gets it too.
//! Invariant: only a caller that may delete from a table's topic gets a search or an erasure there.

use std::time::Duration;

use ottla_broker_cluster::service_call::ServiceRequest;
use ottla_coordinator::metadata::StoredFormat;
use ottla_iceberg_model::erasure::{
    EraseRequest, EraseResponse, EraseStatus, NOT_CHECKED, Step, TopicTables,
};
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::NodeId;
use parking_lot::Mutex;

use super::target;
use crate::calls;
use crate::context::Context;
use crate::survey::Published;

const TIMEOUT: Duration = Duration::from_secs(5);

fn waiting(problem: Option<Problem>) -> EraseResponse {
    EraseResponse::Status(EraseStatus { problem, ..EraseStatus::default() })
}

/// `may_delete` says whether the caller may delete from the topic with a name.
pub(crate) async fn forward(
    context: &Context,
    request: EraseRequest,
    may_delete: &(dyn Fn(&str) -> bool + Send + Sync),
) -> EraseResponse {
    let table = match target::find(context, &request).await {
        Ok(Some(table)) if may_delete(&table.topic) => table,
        Ok(None) if may_delete(request.name()) => {
            return EraseResponse::Refused(target::not_found(context, &request).await);
        }
        Ok(_) => return EraseResponse::Denied,
        Err(problem) if may_delete(request.name()) => return waiting(Some(problem)),
        Err(_) => return waiting(Some(Problem::internal("cannot read the catalog"))),
    };
    if let Err(error) = context.parts.metadata.image().require_format(StoredFormat::TableErasure) {
        return EraseResponse::Refused(Problem::new(
            error.to_string(),
            "run the command again afterwards",
        ));
    }
    let sent = async {
        let request = EraseRequest { topic: table.topic.clone(), table: None, ..request };
        let (node, call) = route(context, &table, request)?;
        calls::send(&context.parts, node, &call, TIMEOUT).await
    };
    let mut response = sent.await.unwrap_or_else(|problem| waiting(Some(problem)));
    if let EraseResponse::Status(status @ EraseStatus { step: Step::Done, .. }) = &mut response {
        status.left.extend((!status.counts_unsearched).then(|| NOT_CHECKED.to_owned()));
        let places = target::other_places(context, &table).await;
        let (other_tables, left) = places.unwrap_or_else(|problem| {
            (Vec::new(), vec![format!("the topic's other tables are unknown: {problem}")])
        });
        status.left.extend(left);
        status.topic = Some(TopicTables { name: table.topic, other_tables });
    }
    response
}

/// A table without a coordinator goes to the first broker, so that all polls reach the same one.
fn route(
    context: &Context,
    table: &TableId,
    request: EraseRequest,
) -> Result<(NodeId, ServiceRequest<EraseResponse>), Problem> {
    if let Some(written) = context.tables().iter().find(|written| written.id == *table) {
        let node = context.coordinator(written);
        let node = node.ok_or_else(|| Problem::in_partition(0, "it has no leader"))?;
        return Ok((node, calls::ERASE.request((table.clone(), request))));
    }
    let node = Context::first_broker(&context.parts.metadata.image());
    let node = node.ok_or_else(|| Problem::new("no broker is active", "start one"))?;
    Ok((node, calls::ERASE_UNWRITTEN.request((table.clone(), request))))
}

/// On the broker that runs the erasure. `published` is `None` until its coordinator has started.
pub(crate) fn receive(
    published: Option<&Mutex<Published>>,
    request: EraseRequest,
) -> EraseResponse {
    let Some(published) = published else { return waiting(None) };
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
