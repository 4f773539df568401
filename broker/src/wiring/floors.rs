//! The floors below the edge, made and joined.
//!
//! Owns: who gets which handles. Never: what anybody does with them, or when it begins.

use std::sync::Arc;

use ottla_backup::{self as backup, Restorer};
use ottla_protocol::model::NodeId;
use ottla_replication::replicas::Replicas;
use ottla_tiering::{Tiering, TieringParts};

use super::tiers;
use crate::audit;
use crate::cluster::Cluster;
use crate::cluster::controller::ControllerService;
use crate::cluster::coordinators::Coordinator;
use crate::cluster::directory_failures::DirectoryFailures;
use crate::cluster::ended_tokens::EndedTokens;
use crate::cluster::leaders::Leaders;
use crate::cluster::log_dir_moves::LogDirMoves;
use crate::cluster::orders::Orders;
use crate::cluster::replica_directories::ReplicaDirectories;
use crate::cluster::requests::BrokerRequests;
use crate::cluster::topic_loader::TopicLoader;
use crate::cluster::voters::Voters;
use crate::coordinators::groups::GroupService;
use crate::coordinators::shares::ShareStateService;
use crate::coordinators::sharing::keeper::Keeper;
use crate::coordinators::sharing::{OlderRecords, Sharing};
use crate::coordinators::transactions::TransactionService;
use crate::coordinators::transactions::markers::Markers;
use crate::coordinators::transactions::verification::PartitionVerification;
use crate::maintenance::Upkeep;
use crate::metadata::service::MetadataService;
use crate::metadata::topics::Topics;
use crate::net::limits::ConnectionTable;
use crate::platform::clock::Clock;
use crate::platform::host::Host;
use crate::platform::live_config::LiveConfig;
use crate::platform::metrics::Metrics;
use crate::platform::random::RandomSource;
use crate::platform::stop::Stopping;
use crate::second_tier::{GoneTiers, SecondTier, Served};

/// What the machine and the operator give a broker.
#[derive(Debug)]
pub(super) struct Ground {
    pub(super) me: NodeId,
    pub(super) config: Arc<LiveConfig>,
    pub(super) host: Host,
    pub(super) clock: Clock,
    pub(super) random: Arc<RandomSource>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) stopping: Stopping,
}

/// Every floor but the edge.
#[derive(Debug)]
pub(super) struct Floors {
    pub(super) ground: Ground,
    pub(super) replicas: Arc<Replicas>,
    pub(super) topics: Arc<Topics>,
    pub(super) metadata: Arc<MetadataService>,
    /// Set where there are other brokers.
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) leaders: Arc<Leaders>,
    pub(super) controller: Arc<ControllerService>,
    pub(super) orders: Arc<Orders>,
    pub(super) requests: Arc<BrokerRequests>,
    pub(super) groups: Arc<GroupService>,
    pub(super) transactions: Arc<TransactionService>,
    pub(super) shares: Arc<ShareStateService>,
    pub(super) sharing: Arc<Sharing>,
    pub(super) second_tier: Arc<SecondTier>,
    /// Set where there is an object store.
    bucket: Option<tiers::Bucket>,
}

impl Ground {
    fn second_tier(&self, topics: &Arc<Topics>, tier: Option<tiers::Opened>) -> SecondTier {
        let served = tier.and_then(|tiers::Opened { bucket, reader }| {
            let reader = reader?;
            let tiering = Tiering::new(TieringParts {
                store: bucket.leased,
                topics: Arc::clone(topics),
                config: Arc::clone(&self.config),
                host: self.host.clone(),
                clock: Arc::clone(&self.clock),
                random: Arc::clone(&self.random),
                node: self.me,
                metrics: Arc::clone(&self.metrics),
            });
            Some(Served { reader, tiering })
        });
        SecondTier {
            served,
            config: Arc::clone(&self.config),
            clock: Arc::clone(&self.clock),
            metrics: Arc::clone(&self.metrics),
        }
    }
}

impl Floors {
    pub(super) fn join(
        ground: Ground,
        (replicas, metadata): (Arc<Replicas>, Arc<MetadataService>),
        cluster: Option<Arc<Cluster>>,
        tier: Option<tiers::Opened>,
    ) -> Self {
        let Ground { me, config, host, clock, stopping, .. } = &ground;
        let (topics, others) = (Arc::new(Topics::default()), cluster.as_ref());
        let of_broker = &config.get().broker;
        let groups = Arc::new(GroupService::new(of_broker, clock, host, &topics));
        let transactions = Arc::new(TransactionService::new(of_broker, clock, host, &topics));
        let shares = Arc::new(ShareStateService::new(of_broker, clock, host, &topics));
        let id = replicas.cluster_id();
        let controller = ControllerService::new(*me, id, &metadata, others, config, clock);
        let controller = Arc::new(controller);
        let orders = Arc::new(Orders::new(&controller, &metadata, others, clock, stopping));
        let leaders = Arc::new(Leaders::new(&metadata, others));
        let requests = Arc::new(BrokerRequests::new(*me, others, clock));
        let keeper = Keeper {
            leaders: Arc::clone(&leaders),
            requests: Arc::clone(&requests),
            orders: Arc::clone(&orders),
            clock: Arc::clone(clock),
            stopping: stopping.clone(),
        };
        let bucket = tier.as_ref().map(|tier| tier.bucket.clone());
        let second_tier = Arc::new(ground.second_tier(&topics, tier));
        let older: Arc<dyn OlderRecords> = Arc::<SecondTier>::clone(&second_tier);
        let sharing = Arc::new(Sharing::new(keeper, &topics, &leaders, config, clock, older));
        let floors = Self {
            ground,
            replicas,
            topics,
            metadata,
            cluster,
            leaders,
            controller,
            orders,
            requests,
            groups,
            transactions,
            shares,
            sharing,
            second_tier,
            bucket,
        };
        floors.metadata.set_audience(Arc::new(floors.topic_loader()));
        floors
    }

    /// A new coordinator is one more here.
    fn coordinators(&self) -> Vec<Arc<dyn Coordinator>> {
        vec![
            Arc::clone(&self.groups) as _,
            Arc::clone(&self.transactions) as _,
            Arc::clone(&self.shares) as _,
        ]
    }

    fn topic_loader(&self) -> TopicLoader {
        TopicLoader {
            me: self.ground.me,
            config: Arc::clone(&self.ground.config),
            host: self.ground.host.clone(),
            random: Arc::clone(&self.ground.random),
            metrics: Arc::clone(&self.ground.metrics),
            replicas: Arc::clone(&self.replicas),
            topics: Arc::clone(&self.topics),
            cluster: self.cluster.clone(),
            coordinators: self.coordinators(),
        }
    }

    pub(super) fn directory_failures(&self) -> DirectoryFailures {
        DirectoryFailures {
            replicas: Arc::clone(&self.replicas),
            cluster: self.cluster.clone(),
            orders: Arc::clone(&self.orders),
            coordinators: self.coordinators(),
            stopping: self.ground.stopping.clone(),
        }
    }

    pub(super) fn replica_directories(&self) -> ReplicaDirectories {
        ReplicaDirectories {
            me: self.ground.me,
            metadata: Arc::clone(&self.metadata),
            replicas: Arc::clone(&self.replicas),
            topics: Arc::clone(&self.topics),
            orders: Arc::clone(&self.orders),
            clock: Arc::clone(&self.ground.clock),
        }
    }

    pub(super) fn log_dir_moves(&self, directories: &Arc<ReplicaDirectories>) -> LogDirMoves {
        LogDirMoves {
            replicas: Arc::clone(&self.replicas),
            host: self.ground.host.clone(),
            clock: Arc::clone(&self.ground.clock),
            config: Arc::clone(&self.ground.config),
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            directories: Arc::clone(directories),
        }
    }

    pub(super) fn ended_tokens(&self) -> EndedTokens {
        EndedTokens {
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            config: Arc::clone(&self.ground.config),
            clock: Arc::clone(&self.ground.clock),
        }
    }

    pub(super) fn gone_tiers(&self, backup: &Arc<backup::Keeper>) -> GoneTiers {
        GoneTiers {
            standing: Arc::clone(&backup.standing),
            metadata: Arc::clone(&self.metadata),
            orders: Arc::clone(&self.orders),
        }
    }

    /// Brings a lost cluster back from the object store, where there is one.
    pub(super) fn restorer(&self) -> Option<Arc<Restorer>> {
        let tiers::Bucket { store, address, .. } = self.bucket.clone()?;
        Some(Restorer::new(backup::Means {
            store,
            address,
            me: self.ground.me,
            metadata: Arc::clone(&self.metadata),
            requests: Arc::clone(&self.requests),
            leaders: Arc::clone(&self.leaders),
            groups: Arc::clone(&self.groups),
            clock: Arc::clone(&self.ground.clock),
            host: self.ground.host.clone(),
            random: Arc::clone(&self.ground.random),
        }))
    }

    /// Keeps the cluster's own backup there.
    pub(super) fn backup(&self) -> Option<Arc<backup::Keeper>> {
        let (bucket, served) = (self.bucket.as_ref()?, self.second_tier.served.as_ref()?);
        Some(Arc::new(backup::Keeper {
            store: Arc::clone(&bucket.leased),
            orders: Arc::clone(&self.orders),
            random: Arc::clone(&self.ground.random),
            me: self.ground.me,
            metadata: Arc::clone(&self.metadata),
            groups: Arc::clone(&self.groups),
            topics: Arc::clone(&self.topics),
            tiering: Arc::clone(&served.tiering),
            clock: Arc::clone(&self.ground.clock),
            host: self.ground.host.clone(),
            standing: Arc::default(),
        }))
    }

    pub(super) fn voters(&self) -> Voters {
        Voters {
            me: self.ground.me,
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            replicas: Arc::clone(&self.replicas),
            config: Arc::clone(&self.ground.config),
            clock: Arc::clone(&self.ground.clock),
            stopping: self.ground.stopping.clone(),
        }
    }

    pub(super) fn of_audit(&self, connections: &Arc<ConnectionTable>) -> audit::Means {
        audit::Means {
            leaders: Arc::clone(&self.leaders),
            orders: Arc::clone(&self.orders),
            requests: Arc::clone(&self.requests),
            connections: Arc::clone(connections),
        }
    }

    pub(super) fn markers(&self) -> Markers {
        Markers {
            transactions: Arc::clone(&self.transactions),
            leaders: Arc::clone(&self.leaders),
            requests: Arc::clone(&self.requests),
            clock: Arc::clone(&self.ground.clock),
        }
    }

    pub(super) fn verification(&self) -> PartitionVerification {
        PartitionVerification {
            leaders: Arc::clone(&self.leaders),
            requests: Arc::clone(&self.requests),
            config: Arc::clone(&self.ground.config),
            metrics: Arc::clone(&self.ground.metrics),
            clock: Arc::clone(&self.ground.clock),
        }
    }

    pub(super) fn upkeep(&self) -> Upkeep {
        Upkeep {
            replicas: Arc::clone(&self.replicas),
            topics: Arc::clone(&self.topics),
            config: Arc::clone(&self.ground.config),
            host: self.ground.host.clone(),
            clock: Arc::clone(&self.ground.clock),
            random: Arc::clone(&self.ground.random),
            stopping: self.ground.stopping.clone(),
        }
    }
}
