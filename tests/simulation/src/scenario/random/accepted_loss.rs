//! Destroys every local copy of one batch, and accepts its loss while brokers are killed.
//!
//! The ledger excuses only the records of that batch, and only if a loss had to be accepted.

use std::collections::{BTreeSet, VecDeque};

use ottla_balancer::RepairStatus;
use ottla_balancer::admin::ClusterRequest;
use ottla_protocol::records::{BatchHeader, HEADER};

use super::corruption::{DURABLE_AFTER, batch_ranges, is_log};
use super::faults::{self, FaultKind};
use super::world::{World, now, sleep};
use super::{actions, admin, copies, scrubs};
use crate::client::decode_records;

const TIMEOUT: u64 = 60_000;

/// Returns `None` if nothing was damaged.
pub(super) async fn run(world: &World) -> Option<()> {
    sleep(DURABLE_AFTER).await;
    let mut all = admin::refresh_view(world).await?.partitions;
    all.retain(|view| world.partition(view).is_some_and(|one| !one.spec.page_cache));
    let view = world.pick(&all)?;
    let partition = world.partition(&view)?;
    let logs = |node| {
        copies::files(world, world.machine(node), &view.name)
            .into_iter()
            .filter(|(path, _)| is_log(path))
    };
    let (_, bytes) = world.pick(&logs(world.pick(&view.isr)?).collect::<Vec<_>>())?;
    let has_records =
        |header: BatchHeader| !header.attributes.is_control() && header.records_count > 0;
    let mut batches = Vec::from_iter(batch_ranges(&bytes).into_iter().map(|at| bytes.slice(at)));
    batches.retain(|batch| BatchHeader::parse(batch).is_ok_and(has_records));
    let batch = world.pick(&batches)?;
    let header = BatchHeader::parse(&batch).ok()?;
    let (records, _) =
        decode_records(view.target(), &batch, header.base_offset.get(), VecDeque::new()).ok()?;
    world.note(format!(
        "fault: offset {} of {} is damaged on all replicas",
        header.base_offset, view.name
    ));
    for node in &view.replicas {
        for (path, bytes) in logs(*node) {
            let Some(at) = bytes.windows(batch.len()).position(|some| some == batch) else {
                continue;
            };
            world.machine(*node).tamper().flip_bit(&path, 8 * (at + HEADER) as u64).ok()?;
        }
    }
    // A pass that is already running may be past the batch.
    scrubs::await_end(world, &view.replicas).await;
    scrubs::request(world, &view.replicas).await;
    scrubs::await_end(world, &view.replicas).await;
    if accept(world, &view.replicas).await {
        world.note(format!("the loss in {} is accepted", view.name));
        world.model.accept_loss(&view.name, header.base_offset.0..header.next_offset().0);
        partition
            .ledger
            .borrow_mut()
            .excuse(&records.iter().map(|(_, value)| *value).collect::<BTreeSet<_>>());
    }
    Some(())
}

/// Follows the steps of `ottla partition accept-loss` until no damage is left. Returns whether it took any.
async fn accept(world: &World, replicas: &[i32]) -> bool {
    let (deadline, mut kills, mut good_reports, mut has_accepted) =
        (now() + TIMEOUT, world.below(3), 0, false);
    while good_reports < 4 {
        sleep(1_500).await;
        let report = admin::report(world).await;
        if now() > deadline {
            world.fail("progress-accept-loss", format!("{:?}", report.map(|report| report.damage)));
            break;
        }
        let Some(report) = report else { continue };
        let is_known = report
            .brokers
            .iter()
            .all(|one| !replicas.contains(&one.id) || one.damaged_ranges.is_some());
        good_reports = if is_known && report.damage.is_empty() { good_reports + 1 } else { 0 };
        let is_settled =
            is_known && report.damage.iter().all(|range| range.status != RepairStatus::Repairing);
        let Some(range) = report.damage.into_iter().next().filter(|_| is_settled) else { continue };
        let (broker, topic, partition, from) =
            (range.broker, range.topic, range.partition, range.from);
        let to = range.to.unwrap_or(from);
        has_accepted = true;
        actions::administer(
            world,
            &ClusterRequest::AcceptLoss { broker, topic, partition, from, to, may_lose: true },
        )
        .await
        .ok();
        if kills > 0 && world.one_in(2) {
            kills -= 1;
            sleep(world.below(1_200)).await;
            let kind = if world.one_in(2) { FaultKind::Kill } else { FaultKind::PowerLoss };
            faults::start(world, kind, world.pick(replicas).unwrap_or(broker), 0);
        }
    }
    has_accepted
}
