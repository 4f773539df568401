//! The calls between brokers, as JSON in a tagged field of DescribeCluster.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_iceberg_model::names::TableId;
use ottla_iceberg_model::round::Assignment;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::extensions::TABLE_CALL;
use ottla_protocol::model::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::parts::IcebergParts;

/// Includes the wait for other tables. A call to a broker that goes down ends sooner.
pub(crate) const CONVERT_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Convert(Box<Assignment>),
    Report,
    /// Asks a coordinator to bring its tables up to date within this time. The response has their lags.
    Flush(Vec<TableId>, Duration),
}

pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
}

pub(crate) async fn send<T: DeserializeOwned>(
    parts: &IcebergParts,
    node: NodeId,
    call: &Call,
    timeout: Duration,
) -> Result<T, Problem> {
    let failed = |cause: String| {
        Problem::new(
            cause,
            "check that broker; the table continues when it is back or its partitions have new leaders",
        )
    };
    let tag = TABLE_CALL.tag();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, encode(call));
    let response = parts
        .requests
        .send(node, 0, &request, timeout)
        .await
        .map_err(|error| failed(error.to_string()))?;
    let parsed = response
        .unknown_tagged_fields
        .get(&tag)
        .and_then(|field| serde_json::from_slice(field).ok());
    parsed.ok_or_else(|| {
        failed(format!("broker {node} is stopping, overloaded or built without tables"))
    })
}
