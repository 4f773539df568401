//! Routes control calls from other brokers to their handlers, and serves this node's node info.
//!
//! The calls themselves are implemented elsewhere.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_broker_metadata::service::MetadataService;
use ottla_coordinator::formation::FormationStatus;
use ottla_coordinator::metadata::Release;
use ottla_platform::host::Host;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_replication::peer::{ControlError, ControlKind, ControlService};
use ottla_replication::raft::GroupId;
use ottla_replication::replicas::Replicas;
use parking_lot::RwLock;

use crate::controller::ControllerService;
use crate::groups::METADATA_GROUP;
use crate::leaders::Leaders;
use crate::request_handler::{RequestHandler, ResponseFuture, control_error};
use crate::{
    BALANCER_REQUEST, BROKER_REQUEST, COMMAND, COMMIT_CHECK, Cluster, FORWARD, LAST_ENTRY,
    METADATA_COPY, NODE_COMMAND, NODE_STATUS, READ_REPLICA, REPLICA_STATUS, SCHEMA_REGISTRY,
    TRANSFER, VOTER_ADDRESSES, commit_check, groups, metadata_copy, repair, replica_reports,
    voter_addresses,
};

/// The handlers of control calls. The references are weak, because the peer links hold them and must not keep
/// the broker alive.
#[derive(Clone, Debug)]
pub struct ControlHandlers {
    pub cluster: Weak<Cluster>,
    pub leaders: Weak<Leaders>,
    pub controller: Weak<ControllerService>,
    pub requests: Weak<dyn RequestHandler>,
}

/// The control service that peers call.
#[derive(Debug)]
pub struct ControlRouter {
    node_info: RwLock<FormationStatus>,
    /// Set once the broker can handle calls.
    handlers: OnceLock<ControlHandlers>,
    /// Set once the log directories are open, so that starting nodes can repair each other's metadata logs.
    pub(crate) logs: OnceLock<(Weak<Replicas>, Host)>,
    /// Set before this node votes for a controller.
    pub(crate) metadata: OnceLock<Weak<MetadataService>>,
}

impl ControlRouter {
    pub(crate) fn new(node_info: FormationStatus) -> Arc<Self> {
        Arc::new(Self {
            node_info: RwLock::new(node_info),
            handlers: OnceLock::new(),
            logs: OnceLock::new(),
            metadata: OnceLock::new(),
        })
    }

    /// Updates the node info that peers receive.
    pub(crate) fn update_node_info(&self, change: impl FnOnce(&mut FormationStatus)) {
        change(&mut self.node_info.write());
    }

    fn read_replica(&self, body: Bytes) -> Option<ResponseFuture> {
        let (replicas, host) = self.logs.get()?;
        let (replicas, host) = (replicas.upgrade()?, host.clone());
        Some(Box::pin(async move {
            let read = host.run_blocking(move || repair::calls::serve(&replicas, &body)).await;
            read.map_err(|_| control_error(ErrorCode::UnknownServerError, "the read panicked"))?
        }))
    }

    /// Starts handling calls.
    pub fn set_handlers(&self, handlers: ControlHandlers) {
        // Called only once; a second call would be ignored.
        let _first = self.handlers.set(handlers);
    }
}

impl ControlService for ControlRouter {
    fn node_info(&self) -> Bytes {
        serde_json::to_vec(&*self.node_info.read()).unwrap_or_default().into()
    }

    /// A dedicated controller of an earlier release replicates the finalized metadata, but cannot read it.
    fn may_elect(&self, group: GroupId, node_info: &[u8]) -> bool {
        let metadata =
            self.metadata.get().filter(|_| group == METADATA_GROUP).and_then(Weak::upgrade);
        metadata.is_none_or(|metadata| {
            newest_release(node_info) >= metadata.image().finalized_release()
        })
    }

    fn handle(
        &self,
        from: NodeId,
        kind: ControlKind,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, ControlError>> {
        let response = match kind {
            READ_REPLICA => self.read_replica(body),
            _ => self.handlers.get().and_then(|handlers| handlers.dispatch(from, kind, body)),
        };
        response.unwrap_or_else(|| {
            let error = control_error(ErrorCode::NotController, "this broker is still starting");
            Box::pin(std::future::ready(Err(error)))
        })
    }
}

/// The newest release that can have sent this node info.
fn newest_release(node_info: &[u8]) -> Release {
    let level =
        serde_json::from_slice::<FormationStatus>(node_info).ok().and_then(|one| one.release);
    level.map_or(Release::V0_3, Release::from_level)
}

impl ControlHandlers {
    /// Returns `None` if the broker has shut down.
    fn dispatch(&self, from: NodeId, kind: ControlKind, body: Bytes) -> Option<ResponseFuture> {
        let (cluster, leaders) = (self.cluster.upgrade()?, self.leaders.upgrade()?);
        let (controller, requests) = (self.controller.upgrade()?, self.requests.upgrade()?);
        Some(Box::pin(async move {
            match kind {
                BROKER_REQUEST => requests.handle_request(from, body).await,
                SCHEMA_REGISTRY => requests.handle_registry_call(body).await,
                FORWARD => requests.handle_forwarded(body).await,
                NODE_STATUS | BALANCER_REQUEST | NODE_COMMAND => {
                    requests.handle_balancer_call(kind, body).await
                }
                COMMAND => controller.serve(from, &body).await,
                TRANSFER => groups::serve_transfer(&cluster, &body).await,
                LAST_ENTRY => groups::lost_entries::serve(&cluster, &body),
                REPLICA_STATUS => replica_reports::serve(&cluster, &leaders.image(), &body),
                COMMIT_CHECK => commit_check::serve(&cluster, &leaders.image(), from, &body),
                VOTER_ADDRESSES => Ok(voter_addresses::serve(&cluster)),
                METADATA_COPY => {
                    metadata_copy::serve(cluster.me.0, cluster.metadata.partition(), &body)
                }
                ControlKind(other) => {
                    let text = format!("this version does not support control call kind {other}");
                    Err(control_error(ErrorCode::UnsupportedVersion, text))
                }
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_names_no_release_runs_at_most_0_3() {
        let earlier = r#"{"node":1,"directory":2,"incarnation":3,"list":[],"formation":null}"#;
        assert_eq!(newest_release(earlier.as_bytes()), Release::V0_3);
        let status: FormationStatus = serde_json::from_str(earlier).unwrap();
        let release = Some(Release::CURRENT.level());
        let router = ControlRouter::new(FormationStatus { release, ..status });
        assert_eq!(newest_release(&router.node_info()), Release::CURRENT);
    }
}
