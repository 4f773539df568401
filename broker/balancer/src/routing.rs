//! Takes an operator's request to the node that can answer it, and serves the calls of other nodes.
//!
//! Changes need the active controller. It also makes the best report, because it has the history; without it,
//! this node reports what it can see.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_balancer::admin::{AnyRequest, ClusterRequest, Request, Response};
use ottla_broker_cluster::json_call::JsonCall;
use ottla_broker_cluster::request_handler::{ResponseFuture, control_error};
use ottla_broker_cluster::{BALANCER_REQUEST, Cluster, NODE_COMMAND, NODE_STATUS};
use ottla_protocol::error_code::ErrorCode;
use ottla_replication::peer::ControlKind;
use serde::{Deserialize, Serialize};

use crate::Balancer;
use crate::admin::{Failure, VisibleTopics};
use crate::integrity::COMMAND;

/// Enough for an observation that waits for a node, and a commit.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request waits for the election of a controller.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Debug, Serialize, Deserialize)]
struct Forwarded {
    request: AnyRequest,
    visible: VisibleTopics,
}

const FORWARD: JsonCall<Forwarded, Response> = JsonCall::new(BALANCER_REQUEST);

/// Returns `None` if no controller responded.
async fn forward(cluster: &Cluster, forwarded: &Forwarded) -> Option<Response> {
    let node = cluster.controller().node.filter(|node| *node != cluster.me)?;
    match FORWARD.send(&cluster.peers, node, forwarded, CALL_TIMEOUT).await {
        Ok(response) => Some(response),
        Err(error) => error.is_unsupported().then_some(Response::Unsupported),
    }
}

impl Balancer {
    /// Answers a request that the caller is authorized to make.
    pub fn handle(
        self: Arc<Self>,
        request: AnyRequest,
        visible: VisibleTopics,
    ) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let forwarded = Forwarded { request, visible };
            match self.forward_to_controller(&forwarded).await {
                Some(response) => response,
                None => self.execute(forwarded.request, forwarded.visible).await,
            }
        })
    }

    /// Returns `None` if this node should answer.
    async fn forward_to_controller(&self, forwarded: &Forwarded) -> Option<Response> {
        let (cluster, clock) = (self.parts.cluster.as_deref()?, &self.parts.clock);
        // A dedicated controller may have no object store in which to look for the backup.
        let reads_backup = matches!(
            forwarded.request,
            AnyRequest::Cluster(ClusterRequest::PreviewUncleanElection { .. })
        );
        if reads_backup && self.parts.backups.is_some() && cluster.controller().node.is_some() {
            return None;
        }
        let deadline = clock.now().mono.plus(ELECTION_TIMEOUT);
        while !self.is_controller() {
            let response = forward(cluster, forwarded).await;
            if let AnyRequest::Balancer(Request::Report | Request::MayStop { .. }) =
                forwarded.request
            {
                return response.filter(|response| *response != Response::Unsupported);
            }
            if response.is_some() {
                return response;
            }
            if clock.now().mono >= deadline {
                let message = "no controller responds; `ottla cluster quorum` shows the voters";
                return Some(Failure::Refused(ErrorCode::NotController, message.to_owned()).into());
            }
            clock.sleep_until(clock.now().mono.plus(RETRY_BACKOFF)).await;
        }
        None
    }

    /// Serves a call that arrived over a peer link.
    pub fn serve(self: Arc<Self>, kind: ControlKind, body: Bytes) -> ResponseFuture {
        Box::pin(async move {
            if kind == NODE_STATUS {
                return Ok(self.local_status(&body).await);
            }
            if kind == NODE_COMMAND {
                let request = COMMAND.request(&body).unwrap_or(ClusterRequest::Unknown);
                return Ok(COMMAND.respond(&self.start_locally(&request)));
            }
            if !self.is_controller() || !self.parts.metadata.is_loaded() {
                return Err(control_error(ErrorCode::NotController, "not the active controller"));
            }
            let Forwarded { request, visible } = FORWARD.request(&body)?;
            Ok(FORWARD.respond(&self.execute(request, visible).await))
        })
    }
}
