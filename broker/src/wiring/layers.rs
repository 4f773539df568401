//! Creates and connects the broker's lower layers.
//!
//! Decides which handles each component gets, but not what it does or when it starts.

use std::sync::Arc;
use std::time::Duration;

use ottla_backup::{self as backup, Restorer};
use ottla_broker_balancer::{BackupAge, Balancer, BalancerParts};
use ottla_mirroring::{Mirroring, MirroringParts};
use ottla_protocol::model::NodeId;
use ottla_registry_server::{Registry, RegistryParts};
use ottla_replication::partition::TimeSearches;
use ottla_replication::replicas::Replicas;
use ottla_tiering::{Tiering, TieringParts};

use super::remote_store;
use crate::access_control::AccessControl;
use crate::audit;
use crate::cluster::Cluster;
use crate::cluster::broker_client::BrokerClient;
use crate::cluster::controller::ControllerService;
use crate::cluster::controller_client::ControllerClient;
use crate::cluster::coordinators::Coordinator;
use crate::cluster::directory_failures::DirectoryFailures;
use crate::cluster::leaders::Leaders;
use crate::cluster::log_dir_moves::LogDirMoves;
use crate::cluster::replica_directories::ReplicaDirectories;
use crate::cluster::token_expiry::TokenExpiry;
use crate::cluster::topic_loader::TopicLoader;
use crate::cluster::voters::Voters;
use crate::coordinators::groups::GroupService;
use crate::coordinators::share_partitions::persister::StatePersister;
use crate::coordinators::share_partitions::{RemoteRecords, SharePartitionManager};
use crate::coordinators::share_state::ShareStateService;
use crate::coordinators::transactions::TransactionService;
use crate::coordinators::transactions::markers::MarkerSender;
use crate::coordinators::transactions::verification::PartitionVerifier;
use crate::maintenance::Maintenance;
use crate::metadata::service::MetadataService;
use crate::metadata::topics::Topics;
use crate::net::limits::ConnectionTable;
use crate::platform::clock::Clock;
use crate::platform::failures::{Task, TaskFailures, TaskReporter};
use crate::platform::host::Host;
use crate::platform::live_config::LiveConfig;
use crate::platform::log_limiter::LogLimiter;
use crate::platform::memory::Purpose;
use crate::platform::metrics::Metrics;
use crate::platform::random::RandomSource;
use crate::platform::stop::StopSignal;
use crate::tables::Tables;
use crate::tiered_storage::{DeletedTieredTopics, FailedReads, TieredStorage, TieringHandles};

/// The config and platform services that all layers share.
#[derive(Debug)]
pub(super) struct BaseLayer {
    pub(super) node_id: NodeId,
    pub(super) config: Arc<LiveConfig>,
    pub(super) host: Host,
    pub(super) clock: Clock,
    pub(super) random: Arc<RandomSource>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) failures: TaskFailures,
    pub(super) stopping: StopSignal,
}

/// All layers below connections and handlers.
#[derive(Debug)]
pub(super) struct Layers {
    pub(super) base: BaseLayer,
    pub(super) replicas: Arc<Replicas>,
    pub(super) topics: Arc<Topics>,
    pub(super) metadata: Arc<MetadataService>,
    /// `None` on a standalone broker.
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) leaders: Arc<Leaders>,
    pub(super) controller: Arc<ControllerService>,
    pub(super) commands: Arc<ControllerClient>,
    pub(super) requests: Arc<BrokerClient>,
    pub(super) groups: Arc<GroupService>,
    pub(super) transactions: Arc<TransactionService>,
    pub(super) share_state: Arc<ShareStateService>,
    pub(super) share_partitions: Arc<SharePartitionManager>,
    pub(super) tiered_storage: Arc<TieredStorage>,
    pub(super) registry: Arc<Registry>,
    pub(super) mirroring: Arc<Mirroring>,
    /// Set if an object store is configured.
    bucket: Option<remote_store::Bucket>,
}

impl BaseLayer {
    fn share_persister(
        &self,
        leaders: &Arc<Leaders>,
        requests: &Arc<BrokerClient>,
        commands: &Arc<ControllerClient>,
    ) -> StatePersister {
        StatePersister {
            leaders: Arc::clone(leaders),
            requests: Arc::clone(requests),
            controller: Arc::clone(commands),
            clock: Arc::clone(&self.clock),
            failures: self.failures.clone(),
            stopping: self.stopping.clone(),
        }
    }

    fn registry(
        &self,
        (metadata, topics, replicas): (&Arc<MetadataService>, &Arc<Topics>, &Replicas),
        cluster: Option<&Arc<Cluster>>,
        (leaders, commands, requests): (&Arc<Leaders>, &Arc<ControllerClient>, &Arc<BrokerClient>),
        access: &AccessControl,
    ) -> Arc<Registry> {
        let registry = Arc::new(Registry::new(RegistryParts {
            me: self.node_id,
            memory: replicas.memory().clone(),
            config: Arc::clone(&self.config),
            clock: Arc::clone(&self.clock),
            host: self.host.clone(),
            stopping: self.stopping.clone(),
            metadata: Arc::clone(metadata),
            topics: Arc::clone(topics),
            leaders: Arc::clone(leaders),
            commands: Arc::clone(commands),
            requests: Arc::clone(requests),
            cluster: cluster.cloned(),
            authorizer: access.authorizer().cloned(),
            audit: Arc::new(audit::DecisionLogger(access.audit_log().cloned())),
        }));
        metadata.set_registry(Arc::<Registry>::downgrade(&registry));
        registry
    }

    fn tiered_storage(
        &self,
        topics: &Arc<Topics>,
        tier: Option<remote_store::OpenedStore>,
        replicas: &Replicas,
    ) -> TieredStorage {
        let handles = tier.and_then(|remote_store::OpenedStore { bucket, reader }| {
            let reader = reader?;
            let tiering = Tiering::new(TieringParts {
                store: bucket.leased,
                reader: reader.clone(),
                failures: self.failures.clone(),
                topics: Arc::clone(topics),
                config: Arc::clone(&self.config),
                host: self.host.clone(),
                clock: Arc::clone(&self.clock),
                random: Arc::clone(&self.random),
                node: self.node_id,
                metrics: Arc::clone(&self.metrics),
            });
            Some(TieringHandles { reader, tiering })
        });
        TieredStorage {
            read_errors: LogLimiter::default(),
            failed_reads: FailedReads::default(),
            searches: TimeSearches::new(replicas.memory().pool(Purpose::Decompression).clone()),
            handles,
            config: Arc::clone(&self.config),
            clock: Arc::clone(&self.clock),
            metrics: Arc::clone(&self.metrics),
        }
    }
}

impl Layers {
    pub(super) fn new(
        base: BaseLayer,
        (replicas, metadata): (Arc<Replicas>, Arc<MetadataService>),
        cluster: Option<Arc<Cluster>>,
        tier: Option<remote_store::OpenedStore>,
        access: &AccessControl,
    ) -> Self {
        let BaseLayer { node_id, config, host, clock, stopping, failures, .. } = &base;
        let (topics, others) = (Arc::new(Topics::default()), cluster.as_ref());
        let (broker, id) = (&config.get().broker, replicas.cluster_id());
        let pool = replicas.memory().pool(Purpose::Coordinators);
        let groups = Arc::new(GroupService::new(config, clock, host, &topics, pool));
        let transactions = Arc::new(TransactionService::new(broker, clock, host, &topics, pool));
        let share_state = Arc::new(ShareStateService::new(broker, clock, host, &topics, pool));
        let controller = ControllerService::new(*node_id, id, &metadata, others, config, clock);
        let controller = Arc::new(controller);
        let commands =
            ControllerClient::new(&controller, &metadata, others, clock, stopping, failures);
        let commands = Arc::new(commands);
        let leaders = Arc::new(Leaders::new(&metadata, others));
        let requests = Arc::new(BrokerClient::new(*node_id, others, clock));
        let persister = base.share_persister(&leaders, &requests, &commands);
        let bucket = tier.as_ref().map(|tier| tier.bucket.clone());
        let tiered_storage = Arc::new(base.tiered_storage(&topics, tier, &replicas));
        let remote: Arc<dyn RemoteRecords> = Arc::<TieredStorage>::clone(&tiered_storage);
        let shares = SharePartitionManager::new(persister, &topics, &leaders, config, remote, pool);
        let share_partitions = Arc::new(shares);
        let clients = (&leaders, &commands, &requests);
        let registry = base.registry((&metadata, &topics, &replicas), others, clients, access);
        let mirroring = Mirroring::new(MirroringParts {
            me: *node_id,
            memory: ottla_mirroring::MirrorMemory::new(replicas.memory()),
            metadata: Arc::clone(&metadata),
            cluster: cluster.clone(),
            leaders: Arc::clone(&leaders),
            topics: Arc::clone(&topics),
            groups: Arc::clone(&groups),
            requests: Arc::clone(&requests),
            has_object_store: bucket.is_some() || broker.iceberg.may_share_store(),
            config: Arc::clone(config),
            clock: Arc::clone(clock),
            host: host.clone(),
        });
        let layers = Self {
            base,
            replicas,
            topics,
            metadata,
            cluster,
            leaders,
            controller,
            commands,
            requests,
            groups,
            transactions,
            share_state,
            share_partitions,
            tiered_storage,
            registry,
            mirroring,
            bucket,
        };
        layers.metadata.set_listener(Arc::new(layers.topic_loader()));
        layers
    }

    /// All coordinators. Add a new one here.
    fn coordinators(&self) -> Vec<Arc<dyn Coordinator>> {
        vec![
            Arc::clone(&self.groups) as _,
            Arc::clone(&self.transactions) as _,
            Arc::clone(&self.share_state) as _,
        ]
    }

    fn topic_loader(&self) -> TopicLoader {
        TopicLoader {
            me: self.base.node_id,
            config: Arc::clone(&self.base.config),
            host: self.base.host.clone(),
            random: Arc::clone(&self.base.random),
            metrics: Arc::clone(&self.base.metrics),
            failures: self.base.failures.clone(),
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
            controller_client: Arc::clone(&self.commands),
            coordinators: self.coordinators(),
            stopping: self.base.stopping.clone(),
        }
    }

    pub(super) fn replica_directories(&self) -> ReplicaDirectories {
        ReplicaDirectories {
            failures: self.base.failures.of(Task::DirectoryAssignment).clone(),
            me: self.base.node_id,
            metadata: Arc::clone(&self.metadata),
            replicas: Arc::clone(&self.replicas),
            topics: Arc::clone(&self.topics),
            controller_client: Arc::clone(&self.commands),
            clock: Arc::clone(&self.base.clock),
        }
    }

    pub(super) fn log_dir_moves(&self, directories: &Arc<ReplicaDirectories>) -> LogDirMoves {
        LogDirMoves {
            failures: self.base.failures.clone(),
            replicas: Arc::clone(&self.replicas),
            host: self.base.host.clone(),
            clock: Arc::clone(&self.base.clock),
            config: Arc::clone(&self.base.config),
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            directories: Arc::clone(directories),
        }
    }

    pub(super) fn token_expiry(&self) -> TokenExpiry {
        TokenExpiry {
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            config: Arc::clone(&self.base.config),
            clock: Arc::clone(&self.base.clock),
        }
    }

    pub(super) fn deleted_topics(&self, backup: &Arc<backup::BackupWriter>) -> DeletedTieredTopics {
        DeletedTieredTopics {
            backup_state: Arc::clone(&backup.backup_state),
            metadata: Arc::clone(&self.metadata),
            commands: Arc::clone(&self.commands),
        }
    }

    /// The service that restores a lost cluster, if an object store is configured.
    pub(super) fn restorer(&self) -> Option<Arc<Restorer>> {
        let remote_store::Bucket { store, address, .. } = self.bucket.clone()?;
        Some(Restorer::new(backup::RestorerParts {
            memory: self.replicas.memory().clone(),
            store,
            address,
            registry: Arc::clone(&self.registry),
            me: self.base.node_id,
            metadata: Arc::clone(&self.metadata),
            requests: Arc::clone(&self.requests),
            leaders: Arc::clone(&self.leaders),
            groups: Arc::clone(&self.groups),
            clock: Arc::clone(&self.base.clock),
            host: self.base.host.clone(),
            random: Arc::clone(&self.base.random),
        }))
    }

    pub(super) fn stored_copies(&self) -> Option<Arc<dyn crate::cluster::repair::StoredCopies>> {
        Some(Arc::new(backup::StoreReader {
            store: Arc::clone(&self.bucket.as_ref()?.store),
            reader: self.tiered_storage.handles.as_ref()?.reader.clone(),
            host: self.base.host.clone(),
            clock: Arc::clone(&self.base.clock),
        }))
    }

    /// The service that maintains the cluster's backup in the object store.
    pub(super) fn backup(&self) -> Option<Arc<backup::BackupWriter>> {
        let (bucket, served) = (self.bucket.as_ref()?, self.tiered_storage.handles.as_ref()?);
        Some(Arc::new(backup::BackupWriter {
            store: Arc::clone(&bucket.leased),
            config: Arc::clone(&self.base.config),
            replicas: Arc::clone(&self.replicas),
            commands: Arc::clone(&self.commands),
            random: Arc::clone(&self.base.random),
            me: self.base.node_id,
            metadata: Arc::clone(&self.metadata),
            groups: Arc::clone(&self.groups),
            topics: Arc::clone(&self.topics),
            registry: Arc::clone(&self.registry),
            tiering: Arc::clone(&served.tiering),
            clock: Arc::clone(&self.base.clock),
            host: self.base.host.clone(),
            raft_groups: self.cluster.as_ref().map(|cluster| Arc::clone(&cluster.groups)),
            failures: self.base.failures.clone(),
            backup_state: Arc::new(backup::BackupState::load(&self.replicas)),
        }))
    }

    pub(super) fn balancer(
        &self,
        writer: Option<Arc<backup::BackupWriter>>,
        tables: Tables,
    ) -> Arc<Balancer> {
        let backups = writer.clone().map(|writer| writer as _);
        let backup_age = writer.map(|writer| -> BackupAge {
            Box::new(move || Duration::from_secs(writer.status().backup_age_seconds))
        });
        let mirroring = Arc::clone(&self.mirroring);
        Balancer::new(BalancerParts {
            me: self.base.node_id,
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            leaders: Arc::clone(&self.leaders),
            voters: self.voters(),
            replicas: Arc::clone(&self.replicas),
            topics: Arc::clone(&self.topics),
            backup_age,
            backups,
            backup_age_max: backup::status::BACKUP_AGE_MAX,
            mirrors: Box::new(move || mirroring.latest()),
            failures: self.base.failures.clone(),
            tables: Box::new(move || tables.statuses()),
            config: Arc::clone(&self.base.config),
            clock: Arc::clone(&self.base.clock),
            host: self.base.host.clone(),
        })
    }

    pub(super) fn voters(&self) -> Voters {
        Voters {
            me: self.base.node_id,
            metadata: Arc::clone(&self.metadata),
            cluster: self.cluster.clone(),
            replicas: Arc::clone(&self.replicas),
            config: Arc::clone(&self.base.config),
            clock: Arc::clone(&self.base.clock),
            stopping: self.base.stopping.clone(),
        }
    }

    pub(super) fn audit_parts(
        &self,
        connections: &Arc<ConnectionTable>,
        failures: TaskReporter,
    ) -> audit::WriterParts {
        audit::WriterParts {
            failures,
            leaders: Arc::clone(&self.leaders),
            commands: Arc::clone(&self.commands),
            requests: Arc::clone(&self.requests),
            connections: Arc::clone(connections),
            registry: Arc::clone(&self.registry),
        }
    }

    pub(super) fn markers(&self) -> MarkerSender {
        MarkerSender {
            transactions: Arc::clone(&self.transactions),
            leaders: Arc::clone(&self.leaders),
            commands: Arc::clone(&self.commands),
            requests: Arc::clone(&self.requests),
            clock: Arc::clone(&self.base.clock),
        }
    }

    pub(super) fn verification(&self) -> PartitionVerifier {
        PartitionVerifier {
            me: self.base.node_id,
            leaders: Arc::clone(&self.leaders),
            requests: Arc::clone(&self.requests),
            config: Arc::clone(&self.base.config),
            metrics: Arc::clone(&self.base.metrics),
            clock: Arc::clone(&self.base.clock),
        }
    }

    pub(super) fn maintenance(&self, tables: Tables) -> Maintenance {
        Maintenance {
            tables: Box::new(tables),
            metadata: Arc::clone(&self.metadata),
            replicas: Arc::clone(&self.replicas),
            topics: Arc::clone(&self.topics),
            config: Arc::clone(&self.base.config),
            host: self.base.host.clone(),
            clock: Arc::clone(&self.base.clock),
            random: Arc::clone(&self.base.random),
            stopping: self.base.stopping.clone(),
        }
    }
}
