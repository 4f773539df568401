//! The service handles that connections and API handlers use, created at startup.
//!
//! Apart from the readiness checks and the controllers' ids and endpoints, this module has no logic. It names
//! no type of a higher layer (a handler, the API table, a connection task).
//! Invariant: only the request-serving layers use this struct; lower layers get just the handles that they
//! need.

use std::ops::RangeInclusive;
use std::sync::Arc;

use kafka_protocol::messages::BrokerId;
use ottla_backup::{BackupWriter, Restorer};
use ottla_broker_balancer::Balancer;
use ottla_coordinator::metadata::Endpoint;
use ottla_faults::Faults;
use ottla_mirroring::Mirroring;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_registry_server::Registry;
use ottla_replication::peer::AddressBook as _;
use ottla_replication::replicas::Replicas;

use crate::access_control::AccessControl;
use crate::cluster::Cluster;
use crate::cluster::addresses::preferred_endpoint;
use crate::cluster::controller_client::ControllerClient;
use crate::cluster::leaders::Leaders;
use crate::cluster::producer_ids::ProducerIds;
use crate::cluster::readiness::CatchUp;
use crate::cluster::start::peer_listeners;
use crate::cluster::voters::Voters;
use crate::coordinators::groups::GroupService;
use crate::coordinators::share_partitions::SharePartitionManager;
use crate::coordinators::share_state::ShareStateService;
use crate::coordinators::transactions::TransactionService;
use crate::coordinators::transactions::verification::PartitionVerifier;
use crate::endpoints::Endpoints;
use crate::loggers::LogFilter;
use crate::metadata::service::MetadataService;
use crate::metadata::topics::Topics;
use crate::net::RequestLimits;
use crate::net::client_state::auto_creations::AutoCreations;
use crate::net::client_state::batch_order::BatchOrder;
use crate::net::client_state::client_table::ClientTable;
use crate::net::client_state::fetch_sessions::FetchSessions;
use crate::net::client_state::rejected_batches::RejectedBatches;
use crate::net::client_state::user_requests::UserRequestLimits;
use crate::net::limits::ConnectionTable;
use crate::platform::background::BackgroundThread;
use crate::platform::clock::Clock;
use crate::platform::failures::TaskFailures;
use crate::platform::host::Host;
use crate::platform::live_config::{Configuration, LiveConfig};
use crate::platform::log_limiter::LogLimiter;
use crate::platform::memory::{Pool, Purpose};
use crate::platform::metrics::Metrics;
use crate::platform::random::RandomSource;
use crate::platform::stop::StopSignal;
use crate::quotas::ClientQuotas;
use crate::tables::Tables;
use crate::tiered_storage::TieredStorage;

/// An API as ApiVersions reports it.
#[derive(Clone, Debug)]
pub(crate) struct SupportedApi {
    pub key: i16,
    pub versions: RangeInclusive<i16>,
    pub on_controller_listener: bool,
}

/// The broker, as its handlers see it.
#[derive(Debug)]
pub(crate) struct Services {
    pub config: Arc<LiveConfig>,
    pub node_id: NodeId,
    pub clock: Clock,
    /// Runs blocking disk operations.
    pub(crate) host: Host,
    /// Every entry of the API table, in order.
    pub supported_apis: Vec<SupportedApi>,
    pub limits: RequestLimits,
    pub endpoints: Endpoints,
    pub(crate) access: AccessControl,
    pub(crate) quotas: ClientQuotas,
    pub(crate) hot_partitions: crate::hot_partitions::HotPartitions,
    pub connections: Arc<ConnectionTable>,
    pub(crate) clients: ClientTable,
    pub(crate) user_requests: UserRequestLimits,
    pub(crate) rest_metrics: Arc<ottla_rest::RestMetrics>,
    pub metrics: Arc<Metrics>,
    pub task_failures: TaskFailures,
    pub topics: Arc<Topics>,
    pub replicas: Arc<Replicas>,
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone broker.
    pub cluster: Option<Arc<Cluster>>,
    pub leaders: Arc<Leaders>,
    pub(crate) catch_up: CatchUp,
    pub commands: Arc<ControllerClient>,
    pub voters: Voters,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) mirroring: Arc<Mirroring>,
    pub(crate) tables: Tables,
    pub groups: Arc<GroupService>,
    pub transactions: Arc<TransactionService>,
    pub share_state: Arc<ShareStateService>,
    pub share_partitions: Arc<SharePartitionManager>,
    pub verification: PartitionVerifier,
    pub producer_ids: ProducerIds,
    pub(crate) registry: Arc<Registry>,
    pub(crate) tiered_storage: Arc<TieredStorage>,
    pub(crate) fetch_sessions: FetchSessions,
    /// Ends long polls at shutdown, so that they do not delay the drain.
    pub(crate) stopping: StopSignal,
    pub(crate) random: Arc<RandomSource>,
    pub(crate) batch_order: BatchOrder,
    pub(crate) creations: AutoCreations,
    pub(crate) rejected_batches: RejectedBatches,
    /// Limits the log lines about failed requests and connections, by cause.
    pub(crate) log_limiter: LogLimiter<&'static str>,
    /// Runs the console searches that other brokers forward.
    pub(crate) search_thread: BackgroundThread,
    /// Set if an object store is configured.
    pub(crate) restorer: Option<Arc<Restorer>>,
    /// Set if an object store is configured and this node is a broker.
    pub(crate) backup: Option<Arc<BackupWriter>>,
    /// Set if a test can inject faults into this broker.
    pub(crate) faults: Option<Arc<Faults>>,
    /// Set where the process lets the broker change log levels.
    pub(crate) log_filter: Option<Arc<dyn LogFilter>>,
}

impl Services {
    /// Logs why a valid request gets an error, if the rate limit allows. `subject` is an API or a partition.
    pub(crate) fn log_failure(
        &self,
        subject: &dyn std::fmt::Display,
        code: ErrorCode,
        cause: &'static str,
    ) {
        if let Some(suppressed) = self.log_limiter.record(cause, self.clock.now().mono) {
            tracing::warn!(%subject, error = code.name(), cause, suppressed, "a request failed");
        }
    }

    pub(crate) fn pool(&self, purpose: Purpose) -> &Pool {
        self.replicas.memory().pool(purpose)
    }

    /// The current configuration.
    #[must_use]
    pub(crate) fn configuration(&self) -> Arc<Configuration> {
        self.config.get()
    }

    /// The cluster; `None` on a standalone broker.
    #[must_use]
    pub(crate) fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    #[must_use]
    pub(crate) fn is_draining(&self) -> bool {
        self.stopping.is_triggered()
    }

    /// The id of the active controller, or -1 if there is none.
    #[must_use]
    pub(crate) fn controller_id(&self) -> NodeId {
        match &self.cluster {
            None => self.node_id,
            Some(cluster) => cluster.controller().node.unwrap_or(NodeId(-1)),
        }
    }

    /// The endpoint at which a node's peers reach it, if it is known.
    pub(crate) fn controller_endpoint(&self, node: NodeId) -> Option<Endpoint> {
        let names = peer_listeners(&self.configuration().broker);
        let image = self.metadata.image();
        let endpoints = image.broker(node).map(|broker| &broker.registration.endpoints);
        if let Some(registered) = endpoints.and_then(|all| preferred_endpoint(&names, all)) {
            return Some(registered.clone());
        }
        // A dedicated controller has no broker registration.
        let address = self.cluster()?.addresses.address(node)?;
        let (host, port) = address.rsplit_once(':')?;
        Some(Endpoint {
            listener: names.first()?.clone(),
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
            protocol: String::new(),
        })
    }

    /// The checks of `/readyz`, by name.
    #[must_use]
    pub(crate) fn readiness(&self) -> Vec<(&'static str, bool)> {
        let mut checks = vec![
            ("log recovery", true),
            ("metadata", self.metadata.is_loaded()),
            ("log directories", self.replicas.any_online()),
            ("connected to the cluster", !self.leaders.is_isolated()),
            ("replicas in sync", self.catch_up.is_done(&self.leaders)),
            ("not draining", !self.is_draining()),
        ];
        if self.faults.as_ref().is_some_and(|faults| faults.is_applying()) {
            checks.push(("files applied", false));
        }
        checks
    }
}

/// The controller to name beside the `listed` brokers, given [`Services::controller_id`]. Admin clients send
/// their requests there, and wait forever for a node that is not listed, such as a dedicated controller. Any
/// broker forwards those requests.
pub(crate) fn controller_for_clients(active: NodeId, me: NodeId, listed: &[BrokerId]) -> BrokerId {
    let (active, me) = (BrokerId(active.0), BrokerId(me.0));
    if active.0 < 0 || listed.contains(&active) {
        active
    } else if listed.contains(&me) {
        me
    } else {
        listed.first().copied().unwrap_or(BrokerId(-1))
    }
}

impl ottla_authorization::TopicLookup for Services {
    fn name_of(&self, id: Uuid) -> Option<String> {
        self.topics.by_id(id).map(|topic| topic.name.to_string())
    }

    fn exists(&self, name: &str) -> bool {
        self.topics.by_name(name).is_some()
    }

    fn would_auto_create(&self, name: &str) -> bool {
        self.configuration().broker.topics.auto_create && self.topics.by_name(name).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_a_listed_broker_as_the_controller() {
        let named = |active, listed: &[i32]| {
            let listed: Vec<_> = listed.iter().copied().map(BrokerId).collect();
            controller_for_clients(NodeId(active), NodeId(2), &listed).0
        };
        assert_eq!(named(3, &[1, 2, 3]), 3);
        assert_eq!(named(101, &[1, 2, 3]), 2);
        assert_eq!(named(101, &[1, 3]), 1);
        assert_eq!(named(101, &[]), -1);
        assert_eq!(named(-1, &[1, 2, 3]), -1);
    }
}
