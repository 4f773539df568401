//! The broker's services that the registry uses, and timeouts and peer calls on top of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_broker_cluster::broker_client::BrokerClient;
use ottla_broker_cluster::controller_client::ControllerClient;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_cluster::{Cluster, SCHEMA_REGISTRY};
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_platform::memory::MemoryBudget;
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::NodeId;
use ottla_registry::Audit;
use ottla_replication::peer::{Fault, PeerError};
use ottla_security::acl::{AccessDecision, AccessRequest, Authorizer};
use serde::de::DeserializeOwned;

use crate::error::RegistryError;
use crate::message::{self, Caller, LeaderCall};

/// Longer than a failover, and shorter than the serializers' own timeouts.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Receives the events for the audit log.
pub trait AuditSink: ottla_http::LoginAudit {
    /// A decision by the ACLs, logged like that for a Kafka request.
    fn record_access(&self, query: AccessRequest<'_>, verdict: AccessDecision<'_>);
    /// A change, a failed change or a denied request.
    fn record_request(&self, caller: &Caller, event: &Audit);
}

/// Constructor arguments of `Registry`.
#[derive(Debug)]
pub struct RegistryParts {
    pub me: NodeId,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub memory: MemoryBudget,
    pub host: Host,
    pub stopping: StopSignal,
    pub metadata: Arc<MetadataService>,
    pub topics: Arc<Topics>,
    pub leaders: Arc<Leaders>,
    pub commands: Arc<ControllerClient>,
    pub requests: Arc<BrokerClient>,
    /// `None` on a standalone broker.
    pub cluster: Option<Arc<Cluster>>,
    /// `None` allows every request.
    pub authorizer: Option<Arc<Authorizer>>,
    pub audit: Arc<dyn AuditSink>,
}

impl RegistryParts {
    /// Repeats an attempt while the registry is unavailable. At the timeout, returns the last cause.
    pub(crate) async fn retry<T, F: Future<Output = Result<T, RegistryError>>>(
        &self,
        timeout: Duration,
        attempt: impl Fn() -> F,
    ) -> Result<T, RegistryError> {
        let (mut cause, mut stopping) = (None, self.stopping.clone());
        let attempts = async {
            loop {
                match Box::pin(attempt()).await {
                    Err(error @ RegistryError::Unavailable(_)) => cause = Some(error),
                    result => return result,
                }
                if stopping.pause(&self.clock, RETRY_BACKOFF).await.is_break() {
                    return Err(RegistryError::unavailable("the broker is stopping"));
                }
            }
        };
        let result = self.clock.timeout(timeout, attempts).await;
        let timed_out = || RegistryError::Unavailable(format!("timed out after {timeout:?}"));
        result.unwrap_or_else(|| Err(cause.unwrap_or_else(timed_out)))
    }

    /// Calls another broker, and returns the header and payload of its reply.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: &LeaderCall,
        payload: &[u8],
        timeout: Duration,
    ) -> Result<(T, Bytes), RegistryError> {
        let Some(cluster) = &self.cluster else {
            return Err(RegistryError::Unavailable(format!("there is no broker {node}")));
        };
        let body = message::encode(call, payload);
        let reply = cluster.peers.call_unless_down(node, SCHEMA_REGISTRY, body, timeout).await;
        let reply = reply.map_err(|error| from_peer_error(node, &error))?;
        let (result, payload) =
            message::decode::<Result<T, RegistryError>>(reply).ok_or_else(|| {
                RegistryError::Uncertain(format!("broker {node} sent a malformed reply"))
            })?;
        Ok((result?, payload))
    }
}

fn from_peer_error(node: NodeId, error: &PeerError) -> RegistryError {
    match error {
        PeerError::Fault(Fault::Control { code, .. })
            if *code == ErrorCode::UnsupportedVersion.code().unsigned_abs() =>
        {
            RegistryError::Store(format!(
                "its leader, broker {node}, runs a release without a schema registry: \
                 upgrade that broker"
            ))
        }
        _ => RegistryError::Uncertain(format!("broker {node} does not respond: {error}")),
    }
}
