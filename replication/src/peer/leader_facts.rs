//! Gathers the [`Facts`] about a group's local replica, from its role, its disk and the nodes' fitness.
//!
//! It decides nothing, and waits for no lock that a disk can block.

use std::sync::atomic::Ordering;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::NodeId;
use ottla_quorum::QuorumRule;

use super::groups::{GroupRpc, WitnessUse};
use super::shared::Shared;
use crate::condition::Resource;
use crate::leader_step::{BetterOff, Facts, Majority, Problem};

/// Returns the facts, and the other voters that are `eligible` and better off.
pub(super) fn gather(
    shared: &Shared,
    group: &dyn GroupRpc,
    (majority, has_transfer_failed): (Majority, bool),
    eligible: &dyn Fn(NodeId) -> bool,
) -> (Facts, Vec<NodeId>) {
    let is_on_slow_disk = || group.disk().is_none_or(|it| it.is_outlier.load(Ordering::Relaxed));
    let slow = *shared.slow.borrow();
    let problem = match slow {
        _ if group.is_blocked_by_disk() => Problem::DiskHangs,
        Some(Resource::Disk) if !is_on_slow_disk() => Problem::None,
        Some(_) => Problem::Slow { has_transfer_failed },
        None => Problem::None,
    };
    let mut better = if problem == Problem::None { Vec::new() } else { group.voters() };
    let rule = QuorumRule::majority_of(better.len())
        .with_witness(problem != Problem::None && group.witness() == WitnessUse::Ready);
    better.retain(|node| *node != shared.me && eligible(*node));
    better.retain(|node| match group.disk().filter(|_| problem == Problem::DiskHangs) {
        Some(_) if PlantedBug::ResignWithoutComparing.is_active() => true,
        Some(disk) => {
            let stall = disk.load.lock().stall;
            shared.fitness.lock().escapes_stall(*node, stall)
        }
        None => shared.fitness.lock().is_faster(*node),
    });
    let (role, better_off) = (group.role(), BetterOff::of(better.len(), rule));
    (Facts { role, majority, problem, better_off, is_metadata: group.is_metadata() }, better)
}
