//! Runs automatic balancing on the active controller, and answers operators' admin requests on any broker.
//!
//! ```text
//!   status of each node ──┐
//!   metadata image ───────┼──> snapshot ──> ottla_balancer::plan ──> steps ──> metadata log, Raft groups
//!   history (in memory) ──┘
//! ```
//!
//! `ottla_balancer` makes the decisions, and the controller's commands check them again.
//! Invariant: what must survive a controller failover is in the metadata log. Losing the rest only delays
//! moves.

mod admin;
mod compaction;
mod failing_tasks;
mod history;
mod integrity;
mod probes;
mod rounds;
mod routing;
mod snapshot;
mod status;
mod steps;
mod upgrade;
mod voters;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_balancer::{Millis, Report, StopVerdict};
use ottla_broker_cluster::Cluster;
use ottla_broker_cluster::leaders::Leaders;
use ottla_broker_cluster::unclean_election::CompactedBackups;
use ottla_broker_cluster::voters::Voters;
use ottla_broker_metadata::service::MetadataService;
use ottla_broker_metadata::topics::Topics;
use ottla_iceberg_model::status::TableStatus;
use ottla_mirroring_model::admin::MirrorStatus;
use ottla_platform::clock::Clock;
use ottla_platform::failures::TaskFailures;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, NodeId};
use ottla_replication::replicas::Replicas;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;

pub use self::admin::VisibleTopics;
use self::history::History;

/// Added to the monotonic clock, so that times before this process started are positive too.
const CLOCK_OFFSET: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Returns the age of this broker's part of the backup.
pub type BackupAge = Box<dyn Fn() -> Duration + Send + Sync>;

/// Returns the latest status of each mirror that this node knows, without I/O.
pub type MirrorStatuses = Box<dyn Fn() -> Vec<Arc<MirrorStatus>> + Send + Sync>;

/// Asks the brokers for the status of each Iceberg table.
pub type TableStatuses = Box<dyn Fn() -> BoxFuture<'static, Vec<TableStatus>> + Send + Sync>;

/// Constructor arguments of [`Balancer`].
pub struct BalancerParts {
    pub me: NodeId,
    pub metadata: Arc<MetadataService>,
    /// `None` on a standalone broker.
    pub cluster: Option<Arc<Cluster>>,
    pub leaders: Arc<Leaders>,
    pub voters: Voters,
    pub replicas: Arc<Replicas>,
    pub topics: Arc<Topics>,
    /// `None` without an object store.
    pub backup_age: Option<BackupAge>,
    pub backups: Option<Arc<dyn CompactedBackups>>,
    /// The age from which a backup is stale.
    pub backup_age_max: Duration,
    pub mirrors: MirrorStatuses,
    pub tables: TableStatuses,
    pub failures: TaskFailures,
    pub config: Arc<LiveConfig>,
    pub clock: Clock,
    pub host: Host,
}

impl fmt::Debug for BalancerParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalancerParts").field("me", &self.me).finish_non_exhaustive()
    }
}

/// One node's balancer.
#[derive(Debug)]
pub struct Balancer {
    parts: BalancerParts,
    /// Held during an observation, so that observations are in order and use one thread at most.
    history: Arc<AsyncMutex<History>>,
    /// Held while the disks are measured, so that a hanging one blocks one thread at most.
    measuring: Arc<AsyncMutex<()>>,
    /// Held during an operator's change: two removals may each be possible, but not both.
    changing: AsyncMutex<()>,
    /// The last verdict of the HTTP probe, and when its observation began.
    verdict: AsyncMutex<Option<(MonoTime, StopVerdict)>>,
    /// When the report for the metrics was last refreshed. Held during a refresh.
    refreshed: Arc<AsyncMutex<Option<MonoTime>>>,
    report: Mutex<Option<Arc<Report>>>,
}

impl Balancer {
    #[must_use]
    pub fn new(parts: BalancerParts) -> Arc<Self> {
        let history = History::new(planner_time(&parts.clock));
        Arc::new(Self {
            parts,
            history: Arc::new(AsyncMutex::new(history)),
            measuring: Arc::default(),
            changing: AsyncMutex::default(),
            verdict: AsyncMutex::default(),
            refreshed: Arc::default(),
            report: Mutex::default(),
        })
    }

    fn is_controller(&self) -> bool {
        self.parts.cluster.as_ref().is_none_or(|cluster| cluster.controller().is_local)
    }

    /// Runs work that visits every partition, off the threads that serve clients and Raft.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        self.parts.host.run_blocking(work).await.map_err(|_| ErrorCode::UnknownServerError)
    }
}

fn planner_time(clock: &Clock) -> Millis {
    millis(clock.now().mono.plus(CLOCK_OFFSET).since_start())
}

fn millis(span: Duration) -> Millis {
    Millis::try_from(span.as_millis()).unwrap_or(Millis::MAX)
}
