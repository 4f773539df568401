//! Renders the Prometheus metrics for `/metrics`.
//!
//! Combines event counters ([`crate::platform::metrics`]), the broker's state at the time of the scrape, and
//! rates measured between scrapes. Only [`lag`] sends requests to other brokers.
//! Invariant: a partition is reported by its leader, a group by its coordinator and the cluster by the active
//! controller, so that sums over all brokers are correct.

mod backup;
mod balancing;
mod certificates;
mod cleaner;
mod coordinators;
mod disk_queue;
mod exposition;
mod iceberg;
mod integrity;
mod lag;
mod limits;
mod memory;
mod mirrors;
mod partitions;
mod process;
mod quorum;
mod rate_window;
mod requests;
mod rest;
mod schema_registry;
mod stream;
mod tiered_storage;
mod wal;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use ottla_storage::activity::DiskCondition;
use ottla_storage::fs::DiskSpace;
use parking_lot::Mutex;
use tokio::runtime::RuntimeMetrics;

use self::certificates::CertificateRefresh;
use self::exposition::{Exposition, Labels, MetricType};
pub(crate) use self::exposition::{Format, quality};
use self::lag::GroupLag;
use self::rate_window::RateWindow;
pub(crate) use self::stream::FallibleBody;
use self::stream::ScrapeSlots;
use crate::platform::failures::Task;
use crate::platform::sockets::join_host_port;
use crate::services::Services;

/// Serves scrapes.
#[derive(Debug)]
pub(crate) struct Scraper {
    slots: ScrapeSlots,
    /// Locked during the requests that precede a scrape, so that concurrent scrapes do not repeat them.
    certificates: tokio::sync::Mutex<CertificateRefresh>,
    rates: Arc<Mutex<Rates>>,
}

/// The samples for rates between scrapes.
#[derive(Debug)]
struct Rates {
    runtime: RuntimeMetrics,
    /// The workers' total busy time, in seconds.
    busy: RateWindow,
    quorum: quorum::Rates,
}

impl Scraper {
    /// To be called within the runtime that serves clients.
    pub(crate) fn new(now: MonoTime) -> Self {
        let runtime = tokio::runtime::Handle::current().metrics();
        let busy = RateWindow::new(now, busy(&runtime).as_secs_f64());
        let rates = Arc::new(Mutex::new(Rates { runtime, busy, quorum: quorum::Rates::default() }));
        Self { slots: ScrapeSlots::default(), certificates: Default::default(), rates }
    }

    /// Returns all metrics as a body that is rendered while the client reads it.
    pub(crate) async fn scrape(
        &self,
        services: &Arc<Services>,
        format: Format,
        gzip: bool,
    ) -> io::Result<FallibleBody> {
        let slot = self.slots.acquire().await;
        let certificates = self.certificates.lock().await;
        services.balancer.refresh_report().await;
        certificates.run(services).await;
        drop(certificates);
        let lag = GroupLag::collect(services, slot.clone()).await?;
        let (services, rates) = (Arc::clone(services), Arc::clone(&self.rates));
        slot.stream((format, gzip), move |out| {
            let buffered = rates.lock().encode(&services);
            out.append(buffered);
            encode_state(out, &services);
            lag.encode(out);
            coordinators::encode(out, &services);
        })
        .await
    }
}

fn encode_state(out: &mut Exposition, services: &Services) {
    process::encode(out);
    memory::encode(out, services.replicas.memory(), services.host.resident_memory());
    limits::encode(out, &crate::limit_usage::collect(services));
    encode_broker(out, services);
    requests::encode(out, services);
    partitions::encode(out, services);
    cleaner::encode(out, services);
    wal::encode(out, services);
    disk_queue::encode(out, services);
    integrity::encode(out, services);
    tiered_storage::encode(out, services);
    schema_registry::encode(out, services);
    rest::encode(out, services);
    backup::encode(out, services);
    mirrors::encode(out, &services.mirroring.latest());
    iceberg::encode(out, services.node_id, services.tables.latest());
    if let Some(report) = services.balancer.latest_report() {
        balancing::encode(out, &report);
    }
}

impl Rates {
    /// Renders the rates and the event counters into memory, because both are read under locks.
    fn encode(&mut self, services: &Services) -> Exposition {
        let mut out = Exposition::default();
        // Writing to a string does not fail.
        let _written = services.metrics.encode(&mut out.0);
        self.encode_threads(&mut out, services);
        self.quorum.encode(&mut out, services);
        out
    }

    /// Reports one idle ratio under two names. The same threads read sockets and handle requests here, but
    /// Kafka has two pools and dashboards have a panel for each.
    fn encode_threads(&mut self, out: &mut Exposition, services: &Services) {
        let now = services.clock.now().mono;
        let busy = self.busy.rate(now, busy(&self.runtime).as_secs_f64());
        let idle = (1.0 - busy / self.runtime.num_workers() as f64).clamp(0.0, 1.0);
        let help = "Fraction of time that the threads serving clients were idle";
        for name in [
            "kafka_network_socketserver_networkprocessoravgidle_percent",
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
        ] {
            out.gauge(name, help, idle);
        }
    }
}

fn busy(runtime: &RuntimeMetrics) -> Duration {
    (0..runtime.num_workers()).map(|worker| runtime.worker_total_busy_duration(worker)).sum()
}

/// Encodes the metrics that concern neither partitions nor groups.
fn encode_broker(out: &mut Exposition, services: &Services) {
    let now = services.clock.now();
    let started = now.wall.0 as f64 / 1_000.0 - now.mono.since(MonoTime::default()).as_secs_f64();
    out.gauge(
        "process_start_time_seconds",
        "When the broker started, in seconds since 1970",
        started,
    );
    let image = services.metadata.image();
    if let Some(broker) = image.broker(services.node_id) {
        let endpoint = broker.registration.endpoints.first();
        let address = endpoint.map(|end| join_host_port(&end.host, end.port)).unwrap_or_default();
        let labels = Labels::new(&[("id", &services.node_id), ("address", &address)]);
        let help = "The id and advertised address of this broker";
        out.family("kafka_broker_info", MetricType::Gauge, help).series(&labels, 1);
    }
    let labels = Labels::new(&[("version", &env!("CARGO_PKG_VERSION"))]);
    out.family("ottla_build_info", MetricType::Gauge, "The version of this node")
        .series(&labels, 1);
    let connections = services.connections.open();
    let name = "kafka_server_socket_server_metrics_connection_count";
    let labels = Labels::new(&[("listener", &"all")]);
    out.family(name, MetricType::Gauge, "Open client connections").series(&labels, connections);
    encode_security(out, services);
    encode_failing_tasks(out, services);
    out.gauge(
        "kafka_log_logmanager_offlinelogdirectorycount",
        "Log directories that failed",
        services.replicas.offline_directories().len(),
    );
    encode_disks(out, services);
    encode_flushes(out, services);
    let (sessions, partitions) = services.fetch_sessions.counts();
    out.gauge(
        "kafka_server_fetchsessioncache_numincrementalfetchsessions",
        "Incremental fetch sessions",
        sessions,
    );
    out.gauge(
        "kafka_server_fetchsessioncache_numincrementalfetchpartitionscached",
        "Partitions in incremental fetch sessions",
        partitions,
    );
}

/// Every task has a series even at 0, so that alerts resolve.
fn encode_failing_tasks(out: &mut Exposition, services: &Services) {
    let help = "Partitions, topics or directories on which a task of this broker keeps failing";
    let mut family = out.family("ottla_task_failing", MetricType::Gauge, help);
    for task in Task::ALL {
        let severity = if task.is_error() { "error" } else { "warning" };
        let labels = Labels::new(&[("task", &task.name()), ("severity", &severity)]);
        family.series(&labels, services.task_failures.of(*task).failing().len());
    }
}

fn encode_security(out: &mut Exposition, services: &Services) {
    let name = "kafka_server_socket_server_metrics_failed_authentication";
    let mut failures = out.family(name, MetricType::Counter, "Rejected logins and TLS handshakes");
    for (listener, authenticator) in services.access.authenticators() {
        failures.series(&Labels::new(&[("listener", &listener)]), authenticator.failures());
    }
    let help = "When a listener's certificate expires, in seconds since 1970";
    let mut expiries = out.family("ottla_certificate_end_seconds", MetricType::Gauge, help);
    for (listener, seconds) in services.access.certificate_expiries() {
        expiries.series(&Labels::new(&[("listener", &listener)]), seconds);
    }
    if let Some(audit_log) = services.access.audit_log() {
        let help = "Lines of the audit log that were never written";
        out.counter("ottla_audit_lines_lost", help, audit_log.lost());
    }
}

fn encode_disks(out: &mut Exposition, services: &Services) {
    let help = "0 with enough free space, 1 when the disk is nearly full, 2 when produce requests are \
         rejected";
    let mut levels = out.family("ottla_log_directory_space_level", MetricType::Gauge, help);
    for (path, level) in services.replicas.space_levels() {
        levels.series(&Labels::new(&[("directory", &path.display())]), level as u8);
    }
    let directories = services.replicas.directories();
    for (name, help, conditions) in [
        (
            "saturated",
            "1 while a log directory's disk gets more writes than it can take",
            &[DiskCondition::Saturated][..],
        ),
        (
            "slow",
            "1 while a log directory is very slow or hangs",
            &[DiskCondition::Slow, DiskCondition::Hanging],
        ),
        (
            "hanging",
            "1 while an operation on a log directory does not return",
            &[DiskCondition::Hanging],
        ),
    ] {
        let mut family =
            out.family(&format!("ottla_log_directory_{name}"), MetricType::Gauge, help);
        for directory in &directories {
            let labels = Labels::new(&[("directory", &directory.path.display())]);
            family.series(&labels, u8::from(conditions.contains(&directory.condition)));
        }
    }
    for (suffix, help, value) in [
        ("total", "Size of a log directory's disk", (|space| space.total) as fn(&DiskSpace) -> u64),
        ("usable", "Free space for logs on a log directory's disk", |space| space.available),
    ] {
        let mut family =
            out.family(&format!("ottla_log_directory_{suffix}_bytes"), MetricType::Gauge, help);
        for (path, space) in
            directories.iter().filter_map(|dir| Some((&dir.path, dir.space.as_ref()?)))
        {
            family.series(&Labels::new(&[("directory", &path.display())]), value(space));
        }
    }
}

fn encode_flushes(out: &mut Exposition, services: &Services) {
    let directories: Vec<_> = services.replicas.flush_totals().collect();
    let help = "Flushes of a log directory's disk";
    let mut counts = out.family("ottla_log_directory_flushes", MetricType::Counter, help);
    for (path, totals) in &directories {
        counts.series(&Labels::new(&[("directory", &path.display())]), totals.count);
    }
    let help = "Time spent flushing a log directory's disk";
    let mut times = out.family("ottla_log_directory_flush_seconds", MetricType::Counter, help);
    for (path, totals) in &directories {
        times.series(&Labels::new(&[("directory", &path.display())]), totals.time.as_secs_f64());
    }
}

/// Whether this broker reports the cluster-wide metrics.
fn is_active_controller(services: &Services) -> bool {
    services.cluster().is_none_or(|cluster| cluster.controller().is_local)
}
