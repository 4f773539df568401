//! Tests of uploads and deletions with leaders that crash or pause, and with a failing store.
//!
//! At all times, no record leaves the disk before the store has it. Eventually, the store has exactly the
//! listed segments. A failure prints its seed with the command that replays it.

mod deleted_topics;
mod edge_cases;
mod failing;
mod leaders;
mod paging;
mod partition;
mod restored;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Poll;
use std::time::Duration;

use futures_util::poll;
use ottla_config::ConfigLayers;
use ottla_object_store::memory::MemoryStore;
use ottla_platform::clock::{Clock, ManualClock};
use ottla_platform::failures::TaskFailures;
use ottla_platform::host::{Host, NetworkFuture, SimulatedListener, SimulatedNetwork};
use ottla_platform::live_config::{Configuration, LiveConfig};
use ottla_platform::metrics::Metrics;
use ottla_platform::random::RandomSource;
use ottla_platform::stream::ByteStream;
use ottla_protocol::model::NodeId;
use ottla_storage::fs::memory::MemoryFileSystem;
use ottla_tiering_model::retention::RetentionLimits;
use ottla_tiering_model::upload_policy::UploadPolicy;

use crate::context::TieringContext;
use crate::error::TieringError;
use crate::leader_partition::LeaderPartition;
use crate::policy::TieringPolicy;
use crate::rate_limit::RateLimiter;
use crate::reader::{RemoteReader, RemoteReaderParts};
use crate::stats::TieringStats;
use crate::worker::{PartitionWorker, RoundKind, RoundOutcome};

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Uploads immediately, and retains records for an hour.
const RULES: TieringPolicy = TieringPolicy {
    is_tiered: true,
    max_lag: None,
    upload: Some(UploadPolicy { bytes_max: 1_000, lag: Some(Duration::ZERO), lag_bytes: None }),
    limits: RetentionLimits { age: Some(HOUR), bytes: None },
};

/// A simulated host with instant disk I/O and no network.
#[derive(Debug)]
struct NoNetwork;

impl SimulatedNetwork for NoNetwork {
    fn bind(&self, _: std::net::SocketAddr) -> NetworkFuture<'_, Box<dyn SimulatedListener>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }

    fn dial<'a>(&'a self, _: &'a str) -> NetworkFuture<'a, Box<dyn ByteStream>> {
        Box::pin(async { Err(std::io::ErrorKind::Unsupported.into()) })
    }
}

/// The context of a broker that uses this store client.
fn test_context(store: &Arc<MemoryStore>, clock: &Arc<ManualClock>, seed: u64) -> TieringContext {
    let configuration = Configuration::from_layers(ConfigLayers::default()).expect("defaults");
    let (config, clock) = (Arc::new(LiveConfig::new(configuration)), Arc::clone(clock) as Clock);
    let host = Host::Simulated(Arc::new(NoNetwork));
    let reader = RemoteReader::new(RemoteReaderParts {
        store: Arc::clone(store) as _,
        clock: Arc::clone(&clock),
        host: host.clone(),
        config: Arc::clone(&config),
        files: Arc::new(MemoryFileSystem::new()),
        memory: Default::default(),
        cache_dir: "/cache".into(),
    });
    TieringContext {
        store: Arc::clone(store) as _,
        reader: reader.expect("a cache in memory"),
        failures: TaskFailures::new(&clock),
        config,
        clock,
        host,
        random: Arc::new(RandomSource::seeded(seed)),
        node: NodeId(1),
        metrics: Arc::new(Metrics::new(&[])),
        rate_limiter: RateLimiter::default(),
        stats: TieringStats::default(),
        is_suspended: AtomicBool::new(false),
    }
}

/// Runs a check and the round that is due, like the scheduler. Returns whether there may be more work.
async fn step(
    worker: &mut PartitionWorker,
    context: &TieringContext,
    leader: &Arc<dyn LeaderPartition>,
    rules: &TieringPolicy,
) -> Result<bool, TieringError> {
    let mut checked = worker.run_round(context, leader, rules, RoundKind::Check).await?;
    if checked == RoundOutcome::Next(RoundKind::Verify) {
        worker.run_round(context, leader, rules, RoundKind::Verify).await?;
        checked = worker.run_round(context, leader, rules, RoundKind::Check).await?;
    }
    let RoundOutcome::Next(kind) = checked else { return Ok(false) };
    assert_ne!(kind, RoundKind::Check, "the check has just run");
    worker
        .run_round(context, leader, rules, kind)
        .await
        .map(|done| matches!(done, RoundOutcome::Next(_)))
}

/// Advances the clock until the future completes. Returns `None` as soon as `is_paused` is true.
async fn drive<F: Future>(
    clock: &ManualClock,
    future: F,
    is_paused: impl Fn() -> bool,
) -> Option<F::Output> {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(done) = poll!(&mut future) {
            return Some(done);
        }
        if is_paused() {
            return None;
        }
        clock.advance(Duration::from_millis(20));
        // Yield to reset tokio's cooperative budget.
        tokio::task::yield_now().await;
    }
}

/// Prints the seed if a test panics.
struct SeedGuard(u64);

impl Drop for SeedGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let seed = self.0;
            eprintln!("replay with OTTLA_SEED={seed} cargo test -p ottla-tiering --lib failing");
        }
    }
}
