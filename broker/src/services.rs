//! What the edge asks: one struct of handles, made by the wiring.
//!
//! Owns: nothing but the handles and readiness. Never: behaviour of its parts, or the type of anything that
//! stands above it (a handler, the table of APIs, a connection's task). Invariant: only the edge knows it;
//! whatever sits below gets the handles that it needs.

use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_backup::{Keeper, Restorer};
use ottla_faults::Faults;
use ottla_protocol::model::{NodeId, Uuid};
use ottla_replication::replicas::Replicas;

use crate::access::Access;
use crate::cluster::Cluster;
use crate::cluster::leaders::Leaders;
use crate::cluster::orders::Orders;
use crate::cluster::producer_ids::ProducerIds;
use crate::cluster::readiness::CatchUp;
use crate::cluster::voters::Voters;
use crate::coordinators::groups::GroupService;
use crate::coordinators::shares::ShareStateService;
use crate::coordinators::sharing::Sharing;
use crate::coordinators::transactions::TransactionService;
use crate::coordinators::transactions::verification::PartitionVerification;
use crate::endpoints::Endpoints;
use crate::loggers::LogFilter;
use crate::metadata::service::MetadataService;
use crate::metadata::topics::Topics;
use crate::net::EdgeLimits;
use crate::net::limits::ConnectionTable;
use crate::net::remembered::creations::Creations;
use crate::net::remembered::fetch_sessions::FetchSessions;
use crate::net::remembered::refused_batches::RefusedBatches;
use crate::net::remembered::turns::Turns;
use crate::platform::clock::Clock;
use crate::platform::host::Host;
use crate::platform::lane::Lane;
use crate::platform::live_config::{Configuration, LiveConfig};
use crate::platform::metrics::Metrics;
use crate::platform::random::RandomSource;
use crate::platform::stop::Stopping;
use crate::quotas::ClientQuotas;
use crate::second_tier::SecondTier;

/// An API as ApiVersions tells of it.
#[derive(Clone, Debug)]
pub(crate) struct ServedApi {
    pub key: i16,
    pub versions: RangeInclusive<i16>,
}

/// The broker, as its handlers see it.
#[derive(Debug)]
pub(crate) struct Services {
    pub config: Arc<LiveConfig>,
    pub node_id: NodeId,
    pub clock: Clock,
    /// For what waits for a disk.
    pub(crate) host: Host,
    /// Every row of the table of APIs, in its order.
    pub served: Vec<ServedApi>,
    pub edge: EdgeLimits,
    pub endpoints: Endpoints,
    pub(crate) access: Access,
    pub(crate) quotas: ClientQuotas,
    pub connections: Arc<ConnectionTable>,
    pub metrics: Arc<Metrics>,
    pub topics: Arc<Topics>,
    pub replicas: Arc<Replicas>,
    pub metadata: Arc<MetadataService>,
    /// Set where there are other brokers.
    pub cluster: Option<Arc<Cluster>>,
    pub leaders: Arc<Leaders>,
    pub(crate) catch_up: CatchUp,
    pub orders: Arc<Orders>,
    pub voters: Voters,
    pub groups: Arc<GroupService>,
    pub transactions: Arc<TransactionService>,
    pub shares: Arc<ShareStateService>,
    pub sharing: Arc<Sharing>,
    pub verification: PartitionVerification,
    pub producer_ids: ProducerIds,
    pub(crate) second_tier: Arc<SecondTier>,
    pub(crate) fetch_sessions: FetchSessions,
    /// Long polls end with it: they would hold up the drain.
    pub(crate) stopping: Stopping,
    pub(crate) random: Arc<RandomSource>,
    pub(crate) turns: Turns,
    pub(crate) creations: Creations,
    pub(crate) refused: RefusedBatches,
    /// For those that the consoles of other brokers pass on.
    pub(crate) searches: Lane,
    /// Set where there is an object store.
    pub(crate) restorer: Option<Arc<Restorer>>,
    /// The same, on a broker.
    pub(crate) backup: Option<Arc<Keeper>>,
    /// Set where a test has the broker to itself.
    pub(crate) faults: Option<Arc<Faults>>,
    /// Set where the process lets the broker change log levels.
    pub(crate) log_filter: Option<Arc<dyn LogFilter>>,
}

impl Services {
    /// The configuration as it is now.
    #[must_use]
    pub(crate) fn configuration(&self) -> Arc<Configuration> {
        self.config.get()
    }

    /// The other brokers, where there are any.
    #[must_use]
    pub(crate) fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    #[must_use]
    pub(crate) fn is_draining(&self) -> bool {
        self.stopping.has_begun()
    }

    /// The node that decides on metadata; -1 while nobody does.
    #[must_use]
    pub(crate) fn controller_id(&self) -> NodeId {
        match &self.cluster {
            None => self.node_id,
            Some(cluster) => cluster.controller().node.unwrap_or(NodeId(-1)),
        }
    }

    /// The checks of `/readyz`, by name.
    #[must_use]
    pub(crate) fn readiness(&self) -> Vec<(&'static str, bool)> {
        vec![
            ("log recovery", true),
            ("metadata", self.metadata.is_loaded()),
            ("log directories", self.replicas.any_online()),
            ("connected to the cluster", !self.leaders.is_isolated()),
            ("replicas in sync", self.catch_up.is_done(&self.leaders)),
            ("not draining", !self.is_draining()),
        ]
    }
}

impl ottla_rights::Topics for Services {
    fn name_of(&self, id: Uuid) -> Option<String> {
        self.topics.by_id(id).map(|topic| topic.name.to_string())
    }

    fn exists(&self, name: &str) -> bool {
        self.topics.by_name(name).is_some()
    }

    fn is_missing(&self, name: &str) -> bool {
        self.configuration().broker.topics.auto_create && self.topics.by_name(name).is_none()
    }
}
