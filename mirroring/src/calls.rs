//! The calls between the active controller and other nodes.

use std::time::Duration;

use ottla_broker_cluster::service_call::CallError;
pub(crate) use ottla_broker_cluster::service_call::encode;
use ottla_mirroring_model::admin::{Refusal, Request};
use ottla_mirroring_model::progress::Report;
use ottla_mirroring_model::throttle::Demand;
use ottla_mirroring_model::write_limits::WriteLimits;
use ottla_protocol::error_code::ErrorCode;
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
    /// The id of the cluster that the node's client file for this mirror leads to.
    SourceId(String),
    /// For the partitions of these topic ids that the broker leads.
    Preview(Vec<(u128, Intent)>),
}

/// The operation of a dry run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Intent {
    Promote,
    Reverse { finish: bool, limits: WriteLimits },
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

pub(crate) async fn to_node<T: DeserializeOwned>(
    parts: &MirroringParts,
    node: NodeId,
    call: &Call,
    timeout: Duration,
) -> Result<T, CallError> {
    let result = parts.requests.call(node, &MIRROR_CALL, call, timeout).await;
    result.inspect_err(|error| tracing::debug!(%error, "a mirror call failed"))
}

pub(crate) async fn to_controller<T: DeserializeOwned>(
    parts: &MirroringParts,
    call: &Call,
    timeout: Duration,
) -> Result<T, Refusal> {
    let node = parts.controller().ok_or(ErrorCode::NotController)?;
    to_node(parts, node, call, timeout).await.map_err(|error| {
        let (code, fix) = match error {
            CallError::Request(_) | CallError::Unfinished(_) => (
                ErrorCode::NotController,
                "check `ottla cluster health`, and run the command again",
            ),
            _ => (ErrorCode::UnsupportedVersion, "run the same release on all nodes"),
        };
        Refusal::new(code, format!("the active controller gave no result: {error}"), fix)
    })
}

/// `None` unless this node is still the active controller.
pub(crate) async fn metadata_end(parts: &MirroringParts) -> Option<i64> {
    let Some(cluster) = &parts.cluster else { return Some(parts.metadata.image().end().0) };
    cluster.metadata.confirm_leadership().await.ok()?;
    parts.is_controller().then(|| parts.metadata.partition().high_watermark().0)
}

/// Waits until this node has all metadata that was committed before the call, and returns whether it has.
pub(crate) async fn catch_up(parts: &MirroringParts) -> bool {
    let Ok(end) = to_controller(parts, &Call::MetadataEnd, TIMEOUT).await else { return false };
    parts.metadata.applied(Offset(end)).await;
    parts.metadata.image().end() >= Offset(end)
}
