//! The calls between brokers about tables.

use std::time::Duration;

use ottla_broker_cluster::service_call::{Method, ServiceRequest, encode};
use ottla_iceberg_model::erasure::{EraseRequest, EraseResponse};
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::round::{Assignment, Converted};
use ottla_iceberg_model::status::Problem;
use ottla_protocol::extensions::TABLE_CALL;
use ottla_protocol::model::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::parts::IcebergParts;

/// Includes the wait for other tables. A call to a broker that goes down ends sooner.
pub(crate) const CONVERT_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) const CONVERT: Method<Box<Assignment>, Result<Converted, Problem>> =
    Method::new(&TABLE_CALL, |assignment| encode(&Call::Convert(assignment)));
/// Asks a coordinator to bring its tables up to date within this time. The response has their lags.
pub(crate) const FLUSH: Method<(Vec<TableId>, Duration), Vec<Option<u64>>> =
    Method::new(&TABLE_CALL, |(tables, timeout)| encode(&Call::Flush(tables, timeout)));
/// Tells a node that a table was dropped, until the upgrade to 0.5.0 is finalized.
pub(crate) const DROPPED: Method<TableId, ()> =
    Method::new(&TABLE_CALL, |table| encode(&Call::Dropped(table)));
/// Gives a coordinator an erasure, or asks for its status.
pub(crate) const ERASE: Method<(TableId, EraseRequest), EraseResponse> =
    Method::new(&TABLE_CALL, |(table, request)| encode(&Call::Erase(table, request)));
/// Erases rows of a table that no topic writes to. 0.4.0 does not know it.
pub(crate) const ERASE_UNWRITTEN: Method<(TableId, EraseRequest), EraseResponse> =
    Method::new(&TABLE_CALL, |(table, request)| encode(&Call::EraseUnwritten(table, request)));

/// The wire format of the requests above, and of `survey::REPORT`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Convert(Box<Assignment>),
    Report,
    Flush(Vec<TableId>, Duration),
    Dropped(TableId),
    Erase(TableId, EraseRequest),
    EraseUnwritten(TableId, EraseRequest),
}

pub(crate) async fn send<T: DeserializeOwned>(
    parts: &IcebergParts,
    node: NodeId,
    call: &ServiceRequest<T>,
    timeout: Duration,
) -> Result<T, Problem> {
    let fix =
        "check that broker; the table continues when it is back or its partitions have new leaders";
    let result = parts.requests.call(node, call, timeout).await;
    result.map_err(|error| Problem::new(error.to_string(), fix))
}
