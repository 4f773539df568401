//! Limits a preview to the moves that can all run at the same time.
//!
//! A preview assumes that earlier moves have freed their space, and ignores the copy rate.

use std::collections::BTreeMap;

use crate::cluster::{Broker, BrokerId, Cluster};
use crate::plan::{Action, Blocker, BlockerKind, Plan};
use crate::settings::{MOVE_RATE_MIN, Settings};
use crate::text;

/// What is being copied into one broker.
#[derive(Clone, Copy, Default)]
struct Incoming {
    moves: u64,
    bytes: u64,
}

impl Incoming {
    fn with(self, bytes: u64) -> Self {
        Self { moves: self.moves + u64::from(bytes > 0), bytes: self.bytes.saturating_add(bytes) }
    }

    fn fits(self, broker: &Broker, settings: &Settings) -> bool {
        // As for repairs. The broker's own moves bring it back below the limit.
        let percent = settings.disk_percent.midpoint(100);
        self.moves <= (settings.bytes_per_second / MOVE_RATE_MIN).max(1)
            && broker.disk.is_some_and(|disk| {
                disk.used_bytes.saturating_add(self.bytes) <= disk.bytes_at(percent)
            })
    }
}

/// Removes the moves that would exceed a broker's disk or copy rate, or block a broker whose disk hangs.
/// A blocker says how many they are.
pub fn retain_startable(plan: &mut Plan, cluster: &Cluster, settings: &Settings) {
    let mut incoming: BTreeMap<BrokerId, Incoming> = BTreeMap::new();
    for (_, partition) in cluster.partitions() {
        for id in partition.adding() {
            let total = incoming.entry(*id).or_default();
            *total = total.with(partition.bytes_left());
        }
    }
    let planned = plan.steps.len();
    plan.steps.retain(|step| {
        let Action::Move { from, to, bytes, .. } = &step.action else { return true };
        let added = to.iter().filter(|id| !from.contains(id));
        let after: Vec<(BrokerId, Incoming)> = added
            .map(|id| (*id, incoming.get(id).copied().unwrap_or_default().with(*bytes)))
            .collect();
        let can_start = !from.iter().filter_map(|id| cluster.broker(*id)).any(Broker::disk_hangs)
            && after.iter().all(|(id, total)| {
                cluster.broker(*id).is_some_and(|broker| total.fits(broker, settings))
            });
        if can_start {
            incoming.extend(after);
        }
        can_start
    });
    let partitions = (planned - plan.steps.len()) as u64;
    if partitions > 0 {
        let message = format!(
            "{} did not start, because the disks or the copy rate allow no more at once; run \
             `ottla partition rebalance --apply` again when the others have finished",
            text::count(partitions, "move")
        );
        let kind = BlockerKind::Queued;
        plan.blockers.push(Blocker { kind, partitions, message, ..Blocker::default() });
    }
}
