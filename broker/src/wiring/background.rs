//! Spawns the background tasks of a broker that serves clients.
//!
//! Invariant: every task goes through the [`Supervisor`], so health shows its failures.

use std::sync::Arc;
use std::time::Duration;

use ottla_authentication::Authenticator;
use ottla_config::listener::Listener;
use ottla_config::listener::SecurityProtocol::{SaslPlaintext, SaslSsl};
use ottla_protocol::model::TopicPartition;
use ottla_replication::movable::movable;
use tokio::sync::watch;

use super::layers::Layers;
use super::memory;
use crate::cluster::directory_failures::StartupFailures;
use crate::platform::failures::{RoundFailures, Subject, Supervisor, Task, TaskReporter};
use crate::platform::limits;
use crate::services::Services;
use crate::{limit_usage, maintenance};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

type ReadFailures = fn(&Services) -> RoundFailures;

/// The tasks whose components keep their last errors themselves.
const POLLED: [(Task, ReadFailures); 11] = [
    (Task::HotPartition, hot_partition),
    (Task::Limit, |services| limits::warnings(&limit_usage::collect(services))),
    (Task::Certificate, expired_certificates),
    (Task::ReplicaStart, |services| {
        services.cluster.iter().flat_map(|cluster| cluster.groups.start_failures()).collect()
    }),
    (Task::MetadataSnapshot, |services| {
        Vec::from_iter(services.metadata.snapshot_error().map(|cause| (Subject::Broker, cause)))
    }),
    (Task::CoordinatorLoad, failed_loads),
    (Task::SigningKeys, |services| failed_listeners(services, Authenticator::signing_key_error)),
    (Task::ShareState, |services| {
        services.share_partitions.failed_writes(|errors| errors.state.map(|code| code.to_string()))
    }),
    (Task::DeadLetters, |services| {
        services.share_partitions.failed_writes(|errors| errors.dead_letters)
    }),
    (Task::DroppedDeadLetters, |services| services.share_partitions.take_dropped_dead_letters()),
    (Task::RemoteCache, failed_cache_writes),
];

/// To be called once the restore check has marked the replicas that wait.
pub(super) fn spawn_store_waits(tasks: &mut Supervisor<'_>, services: &Services) {
    let Some(cluster) = services.cluster.clone() else { return };
    let (metadata, clock) = (Arc::clone(&services.metadata), Arc::clone(&services.clock));
    let waits = ottla_broker_cluster::groups::store_waits::run(
        cluster,
        metadata,
        clock,
        services.stopping.clone(),
    );
    tasks.spawn_self_reporting("store_waits", movable(waits));
}

/// Returns the channel that tells why the broker has halted.
pub(super) fn spawn_all(
    tasks: &mut Supervisor<'_>,
    layers: &Layers,
    services: &Arc<Services>,
    early: StartupFailures,
) -> watch::Receiver<Option<String>> {
    let stopping = || layers.base.stopping.clone();
    spawn_coordinators(tasks, layers, services);
    let balancer = Arc::clone(&services.balancer);
    tasks.spawn(Task::Balancing, |failures| movable(balancer.run(failures, stopping())));
    let mirroring = Arc::clone(&services.mirroring).run(stopping());
    tasks.spawn_self_reporting("mirroring", movable(mirroring));
    tasks.spawn(Task::TokenExpiry, |failures| layers.token_expiry().run(failures, stopping()));
    if let (Some(tiered), Some(backup)) = (&services.tiered_storage.handles, &services.backup) {
        tiered.tiering.set_purge_queue(Arc::new(layers.deleted_topics(backup)));
        tiered.tiering.suspend();
        tasks.spawn_self_reporting("tiering", Arc::clone(&tiered.tiering).run(stopping()));
        tasks.spawn_self_reporting("backup", Arc::clone(backup).run(stopping()));
        let (topics, clock) = (Arc::clone(&layers.topics), Arc::clone(&services.clock));
        let eviction = tiered.reader.evict_deleted(topics, clock, stopping());
        tasks.spawn_self_reporting("cache_eviction", eviction);
        let storage = Arc::clone(&services.tiered_storage);
        tasks.spawn(Task::RemoteRead, |failures| storage.retry_reads(failures, stopping()));
    }
    if let Some(writer) = services.access.take_audit_writer() {
        tasks.spawn(Task::AuditLog, |failures| {
            writer.run(layers.audit_parts(&services.connections, failures), stopping())
        });
    }
    for (task, read) in POLLED {
        tasks.spawn(task, |failures| movable(poll(Arc::clone(services), read, failures)));
    }
    tasks.spawn(Task::LostState, |failures| {
        movable(super::lost_state::watch(Arc::clone(services), failures))
    });
    tasks.spawn(Task::Memory, |failures| memory::watch(Arc::clone(services), failures));
    tasks.spawn_self_reporting("memory_reclaim", movable(memory::reclaim(Arc::clone(services))));
    let expiry = memory::expire_idle_producers(Arc::clone(services));
    tasks.spawn_self_reporting("early_producer_expiry", expiry);
    spawn_listener_checks(tasks, services);
    maintenance::spawn(tasks, layers.maintenance(services.tables.clone()));
    let (halt, halted) = watch::channel(None);
    let directories = Arc::new(layers.replica_directories());
    tasks.spawn_self_reporting("log_dir_moves", layers.log_dir_moves(&directories).run(stopping()));
    tasks.spawn_self_reporting("directory_assignment", directories.run(stopping()));
    let failed = layers.directory_failures().run(halt, early);
    tasks.spawn_self_reporting("directory_failures", movable(failed));
    halted
}

fn spawn_listener_checks(tasks: &mut Supervisor<'_>, services: &Arc<Services>) {
    let has_tls = services.access.certificate_expiries().next().is_some();
    let is_sasl = |listener: &Listener| matches!(listener.protocol, SaslPlaintext | SaslSsl);
    let has_sasl = services.config.get().broker.listeners.listeners.iter().any(is_sasl);
    let checks: [(Task, bool, ReadFailures); 4] = [
        (Task::TlsReload, has_tls, |own| own.access.refresh_certificates(&own.config.get().broker)),
        (Task::Listener, has_tls || has_sasl, |own| {
            own.access.closed_listeners(&own.config.get().broker)
        }),
        (Task::SaslSettings, has_sasl, |own| {
            own.access.missing_mechanisms(&own.config.get().broker)
        }),
        (Task::Keytab, has_sasl, |own| failed_listeners(own, Authenticator::kerberos_error)),
    ];
    for (task, _, read) in checks.into_iter().filter(|(_, is_needed, _)| *is_needed) {
        tasks.spawn(task, |failures| poll_files(Arc::clone(services), read, failures));
    }
}

fn spawn_coordinators(tasks: &mut Supervisor<'_>, layers: &Layers, services: &Arc<Services>) {
    let stopping = || layers.base.stopping.clone();
    let timers = Arc::clone(services.groups.runtime()).run_timers(stopping());
    tasks.spawn_self_reporting("group_timers", movable(timers));
    let timers = Arc::clone(services.transactions.runtime()).run_timers(stopping());
    tasks.spawn_self_reporting("transaction_timers", movable(timers));
    let timers = Arc::clone(services.share_state.runtime()).run_timers(stopping());
    tasks.spawn_self_reporting("share_state_timers", movable(timers));
    let share_state = Arc::clone(&services.share_state);
    tasks.spawn(Task::ShareStatePruning, |failures| share_state.prune(failures, stopping()));
    let shares = Arc::clone(&services.share_partitions).run(stopping());
    tasks.spawn_self_reporting("share_partitions", movable(shares));
    tasks.spawn(Task::TransactionMarkers, |failures| {
        movable(layers.markers().run(failures, stopping()))
    });
}

async fn poll(services: Arc<Services>, read: ReadFailures, failures: TaskReporter) {
    let mut stopping = services.stopping.clone();
    loop {
        failures.record_round(read(&services));
        if stopping.pause(&services.clock, POLL_INTERVAL).await.is_break() {
            return;
        }
    }
}

/// Like [`poll`], for a check that may wait for a disk. A listener without new connections would not notice a
/// changed file.
async fn poll_files(services: Arc<Services>, read: ReadFailures, failures: TaskReporter) {
    let mut stopping = services.stopping.clone();
    while stopping.pause(&services.clock, POLL_INTERVAL).await.is_continue() {
        let own = Arc::clone(&services);
        let panicked = |_| vec![(Subject::Broker, "the check has panicked".to_owned())];
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            failed = services.host.run_blocking(move || read(&own)) => {
                failures.record_round(failed.unwrap_or_else(panicked));
            }
        }
    }
}

/// The partition whose traffic makes this broker busy.
fn hot_partition(services: &Services) -> RoundFailures {
    let busy = services.cluster.as_ref().and_then(|cluster| cluster.peers.condition().busy);
    let Some(resource) = busy else {
        services.hot_partitions.stop();
        return Vec::new();
    };
    let slowness =
        format!("its {resource} is much slower than its peers', and that follows the leaders");
    let named = services.hot_partitions.take_hottest().and_then(|hot| {
        let (topic, index) = hot.partition;
        let name = TopicPartition::new(&*services.topics.by_id(topic)?.name, index);
        let cause = format!(
            "{slowness}; this partition has {} % of its clients' bytes, from {}",
            hot.percent, hot.clients
        );
        Some((Subject::partition(&name), cause))
    });
    vec![named.unwrap_or((Subject::Broker, slowness))]
}

fn expired_certificates(services: &Services) -> RoundFailures {
    // An unknown expiry is 0.
    let past = 1..services.clock.now().wall.0 / 1_000;
    let expired = services.access.certificate_expiries().filter(|(_, end)| past.contains(end));
    expired.map(|(name, _)| (Subject::listener(name), "it has expired".to_owned())).collect()
}

fn failed_loads(services: &Services) -> RoundFailures {
    let mut failed = services.groups.runtime().retry_failed_loads();
    failed.extend(services.transactions.runtime().retry_failed_loads());
    failed.extend(services.share_state.runtime().retry_failed_loads());
    failed
}

fn failed_cache_writes(services: &Services) -> RoundFailures {
    let tiered = services.tiered_storage.handles.iter();
    tiered.filter_map(|one| Some((Subject::Broker, one.reader.take_cache_error()?))).collect()
}

fn failed_listeners(
    services: &Services,
    error: fn(&Authenticator) -> Option<String>,
) -> RoundFailures {
    let mut failed = Vec::new();
    for (name, authenticator) in services.access.authenticators() {
        failed.extend(error(&authenticator).map(|cause| (Subject::listener(&name), cause)));
    }
    failed
}
