//! The background tasks of the memory budget: they take back borrowed memory, and report shortages.

use std::sync::Arc;
use std::time::Duration;

use crate::platform::failures::{Task, TaskReporter};
use crate::platform::memory::ShortageDetector;
use crate::services::Services;

const WATCH_INTERVAL: Duration = Duration::from_secs(5);
const RECLAIM_INTERVAL: Duration = Duration::from_secs(1);

/// A cache that is in use shrinks by itself. This shrinks the others, and closes stalled connections.
pub(super) async fn reclaim(services: Arc<Services>) {
    let mut stopping = services.stopping.clone();
    while stopping.pause(&services.clock, RECLAIM_INTERVAL).await.is_continue() {
        services.replicas.shrink_tail_caches();
        services.registry.shrink_cache();
        if let Some(tiered) = &services.tiered_storage.handles {
            tiered.reader.shrink_caches();
        }
        services.fetch_sessions.shrink();
        services.limits.responses.close_stalled(services.clock.mono());
    }
}

pub(super) async fn watch(services: Arc<Services>, failures: TaskReporter) {
    let (mut stopping, mut detector) = (services.stopping.clone(), ShortageDetector::default());
    while stopping.pause(&services.clock, WATCH_INTERVAL).await.is_continue() {
        let short = detector.sample(services.replicas.memory(), services.clock.now().mono);
        services.task_failures.of(Task::StateMemory).record_round(short.state);
        failures.record_round(short.others);
    }
}

/// A task of its own, because it may wait for a partition whose disk has begun to hang.
pub(super) async fn expire_idle_producers(services: Arc<Services>) {
    let mut stopping = services.stopping.clone();
    while stopping.pause(&services.clock, WATCH_INTERVAL).await.is_continue() {
        if !services.replicas.needs_early_expiry() {
            continue;
        }
        let (replicas, now) = (Arc::clone(&services.replicas), services.clock.now());
        let expire = move || replicas.expire_idle_producers(now);
        if let Ok(expired @ 1..) = services.host.run_blocking(expire).await {
            services.metrics.producers_expired_early.inc_by(expired as u64);
            tracing::warn!(
                expired,
                "expired idle producers early, because memory is short: raise ottla.memory.bytes, or \
                 lower producer.id.expiration.ms"
            );
        }
    }
}
