//! Measures this node's CPU, disks and links for its heartbeats, and keeps the fitness table current.
//!
//! It logs when this node becomes slow or recovers. The election driver and the broker act on the table.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_leaders::delay::DelayWindow;
use ottla_protocol::model::NodeId;
use ottla_storage::activity::{DiskActivity, DiskLoad};
use tokio::time::Instant;

use super::driver::TICK;
use super::shared::Shared;
use crate::condition::{Condition, Resource};
use crate::fitness::Contact;

/// Runs until the links stop.
pub(super) async fn run(shared: Arc<Shared>, disks: Vec<Arc<DiskActivity>>) {
    let (mut lateness, mut before) = (DelayWindow::default(), Condition::default());
    loop {
        let tick = shared.next_tick(TICK);
        tokio::select! {
            biased;
            () = shared.stopped() => return,
            () = tokio::time::sleep_until(tick) => {}
        }
        let now = shared.now();
        // A timer's task waits for a thread like any request, whatever takes the CPU.
        lateness.record(Instant::now().saturating_duration_since(tick), now);
        let measured = Condition {
            has_partitions: shared.groups.has_partitions(),
            cpu: lateness.typical(now),
            network: shared.network_delay(now),
            ..Condition::default()
        };
        let own = update_fitness(&shared, measured, &disks);
        if own.disk_hangs != before.disk_hangs {
            shared.groups.request_scan();
        }
        if own.slow != before.slow {
            shared.slow.send_replace(own.slow);
        }
        if own.slow.is_some() != before.slow.is_some() {
            log_change(shared.me, &own);
        }
        if let Some(cause) = own.busy.filter(|_| before.busy.is_none()) {
            tracing::warn!(node = %shared.me, cause = cause.name(),
                "this node is much slower than its peers, but keeps its leaders, because the slowness \
                 came with them; `ottla cluster health` names the partition and its clients");
        }
        before = own;
    }
}

fn with_disk(measured: Condition, load: DiskLoad) -> Condition {
    Condition { disk: load.latency, disk_bytes_per_second: load.bytes_per_second, ..measured }
}

/// Returns this node's new condition.
fn update_fitness(shared: &Shared, measured: Condition, disks: &[Arc<DiskActivity>]) -> Condition {
    let loads: Vec<DiskLoad> = disks.iter().map(|disk| *disk.load.lock()).collect();
    let slowest = loads.iter().copied().max_by_key(|load| load.latency).unwrap_or_default();
    let measured = Condition {
        stall: loads.iter().map(|load| load.stall).min().unwrap_or_default(),
        disk_hangs: disks.iter().any(|disk| disk.hangs()),
        ..with_disk(measured, slowest)
    };
    let silent = shared.liveness.lock().silent();
    let stopped = Vec::from_iter(
        silent.iter().filter(|node| shared.addresses.has_announced_shutdown(**node)),
    );
    let contact = |node| match silent.contains(&node) {
        true if stopped.contains(&&node) => Contact::Stopped,
        true => Contact::Silent,
        false => Contact::Responds,
    };
    let mut fitness = shared.fitness.lock();
    fitness.tick(measured, contact, shared.now());
    for (disk, load) in disks.iter().zip(loads) {
        let is_outlier = fitness.is_outlier(&with_disk(measured, load), Resource::Disk);
        disk.is_outlier.store(is_outlier, Ordering::Relaxed);
    }
    fitness.condition(shared.me).unwrap_or(measured)
}

fn log_change(node: NodeId, own: &Condition) {
    let Some(cause) = own.slow else {
        return tracing::info!(%node, "node {node} is no longer slower than its peers");
    };
    let delay_ms = own.delay(cause).unwrap_or_default().as_millis();
    tracing::warn!(%node, cause = cause.name(), delay_ms,
        "node {node} is much slower than its peers, and gives up its leaders; check its {cause}");
}
