//! The calls between the active controller and other nodes.

use std::time::Duration;

pub(crate) use ottla_broker_cluster::service_call::encode;
use ottla_broker_cluster::service_call::{CallError, Method, ServiceRequest};
use ottla_mirroring_model::admin::{Findings, Problem, Refusal, Request, Response};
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

pub(crate) const ADMIN: Method<Request, Response> =
    Method::new(&MIRROR_CALL, |request| encode(&Call::Admin(request)));
/// The end of the committed metadata.
pub(crate) const METADATA_END: Method<(), i64> =
    Method::new(&MIRROR_CALL, |()| encode(&Call::MetadataEnd));
pub(crate) const POLL: Method<Poll, Polled> =
    Method::new(&MIRROR_CALL, |poll| encode(&Call::Poll(poll)));
/// The id of the cluster that the node's client file for this mirror leads to.
pub(crate) const SOURCE_ID: Method<String, Result<String, Problem>> =
    Method::new(&MIRROR_CALL, |mirror| encode(&Call::SourceId(mirror)));
/// For the partitions of these topic ids that the broker leads.
pub(crate) const PREVIEW: Method<Vec<(u128, Intent)>, Previews> =
    Method::new(&MIRROR_CALL, |topics| encode(&Call::Preview(topics)));

/// By topic id and partition.
type Previews = Vec<((u128, i32), Findings)>;

/// The wire format of the requests above.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Admin(Request),
    MetadataEnd,
    Poll(Poll),
    SourceId(String),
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
    call: &ServiceRequest<T>,
    timeout: Duration,
) -> Result<T, CallError> {
    let result = parts.requests.call(node, call, timeout).await;
    result.inspect_err(|error| tracing::debug!(%error, "a mirror call failed"))
}

pub(crate) async fn to_controller<T: DeserializeOwned>(
    parts: &MirroringParts,
    call: &ServiceRequest<T>,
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
    let Ok(end) = to_controller(parts, &METADATA_END.request(()), TIMEOUT).await else {
        return false;
    };
    parts.metadata.applied(Offset(end)).await;
    parts.metadata.image().end() >= Offset(end)
}
