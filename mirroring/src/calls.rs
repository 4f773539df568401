//! The calls between the active controller and other nodes, as JSON in a tagged field of DescribeCluster.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_mirroring_model::admin::Request;
use ottla_mirroring_model::progress::Report;
use ottla_mirroring_model::throttle::Demand;
use ottla_protocol::extensions::MIRROR_CALL;
use ottla_protocol::model::{NodeId, Offset};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::parts::MirroringParts;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Admin(Request),
    /// The end of the committed metadata.
    MetadataEnd,
    Poll(Poll),
}

/// Asks a broker about the partitions that it leads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Poll {
    pub(crate) mirror: String,
    /// The broker's part of the mirror's byte rate.
    pub(crate) share: Option<f64>,
    /// A verification to start, and the ids of its topics.
    pub(crate) verify: Option<(u64, Vec<u128>)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Polled {
    pub(crate) demand: Option<Demand>,
    pub(crate) reports: Vec<(u128, i32, Report)>,
}

pub(crate) fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
}

/// `None` without a usable response.
pub(crate) async fn to_node<T: DeserializeOwned>(
    parts: &MirroringParts,
    node: NodeId,
    call: &Call,
    timeout: Duration,
) -> Option<T> {
    let tag = MIRROR_CALL.tag();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, encode(call));
    let response = parts.requests.send(node, 0, &request, timeout).await;
    let response =
        response.inspect_err(|error| tracing::debug!(%error, "a mirror call failed")).ok()?;
    serde_json::from_slice(response.unknown_tagged_fields.get(&tag)?).ok()
}

pub(crate) async fn to_controller<T: DeserializeOwned>(
    parts: &MirroringParts,
    call: &Call,
    timeout: Duration,
) -> Option<T> {
    to_node(parts, parts.controller()?, call, timeout).await
}

/// `None` unless this node is still the active controller.
pub(crate) async fn metadata_end(parts: &MirroringParts) -> Option<i64> {
    let Some(cluster) = &parts.cluster else { return Some(parts.metadata.image().end().0) };
    cluster.metadata.confirm_leadership().await.ok()?;
    parts.is_controller().then(|| parts.metadata.partition().high_watermark().0)
}

/// Waits until this node has all metadata that was committed before the call, and returns whether it has.
pub(crate) async fn catch_up(parts: &MirroringParts) -> bool {
    let Some(end) = to_controller(parts, &Call::MetadataEnd, TIMEOUT).await else { return false };
    parts.metadata.applied(Offset(end)).await;
    parts.metadata.image().end() >= Offset(end)
}
