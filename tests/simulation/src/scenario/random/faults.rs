//! The kinds of faults, and the choice of a fault's victim and duration. `hosts` applies the active faults.
//!
//! Invariant: in a burst, a majority of the metadata voters keeps its disks, because only an offline recovery
//! repairs their loss.

use std::fmt;

use super::world::{World, now, sleep};
use super::{
    admin, corruption, disk_moves, earlier_logs, failing_calls, shared_faults, timed_faults,
    vanished_objects,
};
use crate::voters::{self, Voter};

/// The duration of a fault that only the operator ends.
pub(super) const FOREVER: u64 = u64::MAX / 2;
/// A level of [`FaultKind::SlowSyncs`] that is not drawn, at which no sync is quick.
pub(super) const ALWAYS_SLOW: usize = 3;
/// Another such level, at which an election takes seconds.
pub(super) const VERY_SLOW: usize = 4;
/// The levels of [`FaultKind::LimitedDisk`]: bytes a second, and the milliseconds of a token bucket's burst.
pub(super) const BANDWIDTHS: [(u64, u64); 6] = [
    (200_000, 0),
    (100_000, 100),
    (100_000, 3_000),
    (1_500_000, 0),
    (1_500_000, 200),
    (300_000, 200),
];
/// The levels that are not drawn: for bulk producers at a constant rate, with a token bucket, and much slower.
pub(super) const BULK_RATE: usize = 3;
pub(super) const BULK_BUCKET: usize = 4;
pub(super) const BULK_SLOW: usize = 5;
/// A level of [`FaultKind::PowerLossInCall`] that is not drawn: the call is one of a move's last step.
pub(super) const IN_SWAP: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FaultKind {
    Kill,
    PowerLoss,
    /// The power fails in the middle of one of the next disk calls.
    PowerLossInCall,
    CleanStop,
    ReplaceDisks,
    /// Only the log directory without the metadata is emptied.
    ReplaceSecondDisk,
    /// As [`Self::ReplaceSecondDisk`], but the old disk can return.
    UnmountSecondDisk,
    /// The old disk returns, and hides what was written to its mount point.
    RemountSecondDisk,
    LoseBroker,
    /// The broker sends, receives and syncs nothing. Its timers keep running.
    Pause,
    /// A [`Self::Pause`] in which the timers on the broker's clock wait too. Those of Raft do not.
    Freeze,
    Isolate,
    /// The victim and its peer reach only each other.
    Split,
    CutLink,
    CutOneWay,
    CutClients,
    NoOutbound,
    BlockedPort,
    SlowLinks,
    /// All packets between the victim and the other nodes are late.
    SlowNetwork,
    SlowSyncs,
    /// Syncs are slow, and producers meet backpressure.
    SaturatedDisk,
    /// The disk has one of the [`BANDWIDTHS`].
    LimitedDisk,
    HangingSyncs,
    FailingSyncs,
    /// Writes to the last log directory fail.
    FailingWrites,
    /// See `failing_calls`.
    FailingCalls,
    ShortReads,
    FullDisk,
    OutOfFiles,
    BitRot,
    ObjectStore,
    ClockJump,
    /// The mirror's source is cut off from the victim, or at level 2 from all brokers. At level 0 the
    /// messages arrive when the fault ends.
    CutSource,
    SourcePowerLoss,
    StoreOutage,
    StoreLosesResponses,
    StoreCorruptsReads,
    /// The victim's requests to the store wait until the fault ends.
    StorePause,
    /// An uploaded segment is deleted, until the operator puts it back.
    VanishedObject,
    /// The victim, or at level 2 every node, sees an empty directory in place of the store.
    UnmountStore,
    /// Unlike with [`Self::FullDisk`], space that the broker frees stays free, so it may not exit.
    NoSpace,
    /// One share borrows the victim's memory budget, and the others must work with their minimums.
    BorrowedMemory,
    /// It ends before the victim is suspected.
    ShortPowerLoss,
    /// See `disk_moves`.
    OutageDuringMove,
    /// See `earlier_logs`.
    EarlierLogs,
    /// `timed_faults` describes these five.
    OutageDuringTransfer,
    PowerLossAfterCompaction,
    PowerLossAfterWrite,
    PowerLossAfterVote,
    NoOutboundBeforeMarker,
    /// `shared_faults` describes these four.
    OutageOfAll,
    StallOfAll,
    SlowSyncsOfAll,
    SlowNetworkOfAll,
}

impl FaultKind {
    /// Each kind with its relative frequency.
    pub(super) const ALL: [(Self, u64); 28] = [
        (Self::Kill, 3),
        (Self::PowerLoss, 3),
        (Self::PowerLossInCall, 1),
        (Self::CleanStop, 2),
        (Self::ReplaceDisks, 2),
        (Self::ReplaceSecondDisk, 1),
        (Self::LoseBroker, 2),
        (Self::Pause, 1),
        (Self::Isolate, 1),
        (Self::Split, 1),
        (Self::CutLink, 1),
        (Self::CutOneWay, 1),
        (Self::CutClients, 1),
        (Self::NoOutbound, 1),
        (Self::BlockedPort, 1),
        (Self::SlowLinks, 1),
        (Self::SlowSyncs, 1),
        (Self::HangingSyncs, 1),
        (Self::FailingSyncs, 1),
        (Self::FailingWrites, 1),
        (Self::FailingCalls, 2),
        (Self::ShortReads, 1),
        (Self::FullDisk, 2),
        (Self::OutOfFiles, 1),
        (Self::BitRot, 2),
        (Self::ObjectStore, 2),
        (Self::ClockJump, 1),
        (Self::OutageDuringTransfer, 3),
    ];

    /// Only runs with tables draw these.
    pub(super) const OF_STORE: [Self; 4] =
        [Self::StoreOutage, Self::StoreLosesResponses, Self::StoreCorruptsReads, Self::StorePause];

    pub(super) fn affects_store(self) -> bool {
        Self::OF_STORE.contains(&self)
    }

    pub(super) const fn destroys(self) -> bool {
        matches!(self, Self::ReplaceDisks | Self::ReplaceSecondDisk | Self::LoseBroker)
            || matches!(self, Self::UnmountSecondDisk | Self::RemountSecondDisk)
    }

    pub(super) const fn keeps_down(self) -> bool {
        self.destroys() || matches!(self, Self::Kill | Self::PowerLoss | Self::CleanStop)
    }

    pub(super) const fn pauses(self) -> bool {
        matches!(self, Self::Pause | Self::Freeze)
    }

    pub(super) const fn needs_firewall(self) -> bool {
        matches!(
            self,
            Self::NoOutbound
                | Self::BlockedPort
                | Self::SlowLinks
                | Self::NoOutboundBeforeMarker
                | Self::OutageOfAll
        )
    }

    const fn has_peer(self) -> bool {
        matches!(self, Self::Split | Self::CutLink | Self::CutOneWay)
    }

    pub(super) const fn separates_brokers(self) -> bool {
        self.needs_firewall() || self.has_peer() || self.pauses() || matches!(self, Self::Isolate)
    }

    /// Whether disk calls return errors, so that the broker may exit or fail to start.
    pub(super) const fn fails_disk_calls(self) -> bool {
        self.fails_log_dir()
            || matches!(self, Self::FullDisk | Self::OutOfFiles | Self::PowerLossInCall)
    }

    pub(super) const fn fails_log_dir(self) -> bool {
        matches!(self, Self::FailingSyncs | Self::FailingWrites | Self::FailingCalls)
    }

    /// These faults would make a probe fail although the partition works, or strike during the probe.
    pub(super) const fn disturbs_probes(self) -> bool {
        matches!(
            self,
            Self::CutClients
                | Self::SlowLinks
                | Self::SlowNetwork
                | Self::SlowSyncs
                | Self::SaturatedDisk
                | Self::LimitedDisk
                | Self::PowerLossInCall
        )
    }

    /// Whether health must tell the operator how to end it.
    pub(super) const fn needs_operator(self) -> bool {
        self.keeps_down()
            || self.fails_log_dir()
            || matches!(self, Self::FullDisk | Self::HangingSyncs)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ActiveFault {
    pub kind: FaultKind,
    pub node: i32,
    pub peer: i32,
    /// From 0 to 2: how slow or how full.
    pub level: usize,
    /// Counts down, except in quiet periods.
    pub millis_left: u64,
    pub is_applied: bool,
}

impl fmt::Display for ActiveFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} n{}", self.kind, self.node)?;
        match self.kind {
            kind if kind.has_peer() => write!(f, " n{}", self.peer),
            FaultKind::FailingCalls => write!(f, " {:?}", failing_calls::call_at(self.level)),
            FaultKind::FullDisk
            | FaultKind::SlowSyncs
            | FaultKind::SlowLinks
            | FaultKind::SlowNetwork
            | FaultKind::UnmountStore
            | FaultKind::CutSource => {
                write!(f, " level {}", self.level)
            }
            _ => Ok(()),
        }
    }
}

/// Starts a fault with the next tick.
pub(super) fn start(world: &World, kind: FaultKind, node: i32, millis: u64) {
    let mut others = world.nodes();
    others.retain(|other| *other != node);
    let (peer, level) = (world.pick(&others).unwrap_or(node), world.below(3) as usize);
    start_exactly(world, kind, (node, peer), level, millis);
}

/// As [`start`], but draws nothing.
pub(super) fn start_exactly(
    world: &World,
    kind: FaultKind,
    (node, peer): (i32, i32),
    level: usize,
    millis: u64,
) {
    let fault = ActiveFault { kind, node, peer, level, millis_left: millis, is_applied: false };
    world.note(format!("fault: {fault}"));
    world.machine(node).faults.update(|count| count + 1);
    world.faults.borrow_mut().push(fault);
}

/// Ends the matching faults with the next tick.
pub(super) fn end(world: &World, matches: impl Fn(&ActiveFault) -> bool) {
    for fault in world.faults.borrow_mut().iter_mut().filter(|fault| matches(fault)) {
        fault.millis_left = 0;
    }
}

pub(super) fn is_store_mounted(world: &World, node: i32) -> bool {
    let affects = |one: &ActiveFault| one.node == node || one.level == 2;
    !world.faults.borrow().iter().any(|one| one.kind == FaultKind::UnmountStore && affects(one))
}

/// From shorter than an election to longer than the run.
pub(super) fn draw_duration(world: &World) -> u64 {
    let is_lasting = world.below(100) < world.setup.lasting_percent;
    let longest = world.pick(&[100, 600, 600, 2_500, 2_500, 6_000]).filter(|_| !is_lasting);
    20 + world.below(longest.unwrap_or(u64::MAX).min(world.setup.fault_millis_max))
}

/// A dedicated controller keeps its disk, because the operator does not add voters.
fn pick_victim(world: &World, kind: FaultKind) -> i32 {
    let controllers = world.controllers();
    let hits_controller = !controllers.is_empty() && !kind.destroys() && world.one_in(3);
    hits_controller
        .then(|| world.pick(&controllers))
        .flatten()
        .unwrap_or_else(|| world.pick_broker())
}

pub(super) async fn inject(world: &World, kind: FaultKind) {
    let (node, millis) = (pick_victim(world, kind), draw_duration(world));
    match kind {
        _ if world.is_lost(node) => {}
        _ if shared_faults::KINDS.contains(&kind) => {
            shared_faults::start(world, kind, world.below(3) as usize, millis);
        }
        FaultKind::ReplaceSecondDisk if world.setup.log_dirs.len() < 2 => {}
        FaultKind::ReplaceSecondDisk => take_second_disk(world, node, millis).await,
        FaultKind::OutageDuringMove => {
            disk_moves::interrupt(world).await;
        }
        FaultKind::EarlierLogs => {
            earlier_logs::inject(world, node, millis).await;
        }
        FaultKind::ObjectStore if !world.setup.has_tiered_storage() => {}
        FaultKind::ReplaceDisks => {
            destroy(world, kind, node, millis).await;
        }
        FaultKind::LoseBroker => {
            destroy(world, kind, node, FOREVER).await;
        }
        FaultKind::ShortPowerLoss => start(world, FaultKind::PowerLoss, node, 10 + world.below(60)),
        FaultKind::PowerLossAfterWrite => {
            timed_faults::cut_power_after_write(world, node, millis).await;
        }
        FaultKind::OutageDuringTransfer => {
            timed_faults::interrupt_transfer(world, millis).await;
        }
        FaultKind::PowerLossAfterCompaction => {
            timed_faults::cut_power_after_compaction(world).await;
        }
        FaultKind::PowerLossAfterVote => {
            timed_faults::cut_power_after_vote(world, node).await;
        }
        FaultKind::NoOutboundBeforeMarker => {
            timed_faults::block_before_marker(world).await;
        }
        FaultKind::Kill | FaultKind::PowerLoss | FaultKind::CleanStop if world.one_in(12) => {
            for node in world.nodes() {
                start(world, kind, node, 20 + world.below(1_500));
            }
        }
        FaultKind::ClockJump => {
            let hours = world.pick(&[-2, -1, 1, 2, 24]).unwrap_or(0);
            world.machine(node).skew.jump(hours * 3_600_000 + 17);
            world.history.record("run", crate::history::Kind::Info, crate::history::Op::ClockJump);
            world.note(format!("fault: the clock of n{node} jumps by {hours} h"));
        }
        FaultKind::VanishedObject => {
            vanished_objects::inject(world).await;
        }
        FaultKind::BitRot => {
            corruption::inject(world).await;
        }
        _ => start(world, kind, node, millis),
    }
}

/// The disk is replaced, or it is unmounted and returns.
pub(super) async fn take_second_disk(world: &World, node: i32, millis: u64) {
    if !world.one_in(2) {
        return start(world, FaultKind::ReplaceSecondDisk, node, millis);
    }
    start(world, FaultKind::UnmountSecondDisk, node, millis.min(600));
    sleep(2_000 + world.below(8_000)).await;
    start(world, FaultKind::RemountSecondDisk, node, millis);
}

/// Destroys the node's disks, unless the voters or a repair need them.
async fn destroy(world: &World, kind: FaultKind, node: i32, millis: u64) -> Option<()> {
    let has_bit_rot = world.setup.has_fault(|kind| kind == FaultKind::BitRot);
    if has_bit_rot {
        // Bit rot waits this long too, and the two should meet.
        sleep(corruption::DURABLE_AFTER).await;
    }
    reserve_metadata_loss(world, node).await?;
    // An empty disk has nothing to damage, so its broker would start and gain a vote that is not reserved.
    let may_be_empty = world.has_fault(node, FaultKind::destroys);
    // The disk is replaced because of damage, with which its broker has tried to start.
    if kind == FaultKind::ReplaceDisks && !has_bit_rot && world.one_in(3) && !may_be_empty {
        let replacements = world.machine(node).replacements.get();
        start(world, FaultKind::Kill, node, 50);
        sleep(20).await;
        corruption::damage_directory_file(world, node, true);
        sleep(world.below(3_000)).await;
        // The reservation was for the old disk, and the new one may vote by now.
        (world.machine(node).replacements.get() == replacements).then_some(())?;
    }
    // Dedicated controllers alone could not answer the operator.
    let has_other_broker = world.members().iter().any(|id| *id != node && !world.is_lost(*id));
    (has_other_broker || kind != FaultKind::LoseBroker).then(|| start(world, kind, node, millis))
}

/// Records the node's metadata replica as destroyed, unless its disks are needed.
async fn reserve_metadata_loss(world: &World, node: i32) -> Option<()> {
    let asked_at = now();
    let mut connection = admin::connect(world).await.ok()?;
    let (voters, observers) = voters::describe(&mut connection).await.ok()?;
    let mut destroyed = world.destroyed_voters.borrow_mut();
    let survives = |one: &&Voter| one.node != node && !destroyed.contains(one);
    let survivors = voters.iter().filter(survives).count();
    // Fewer than three voters may be promoting this node, and a late response may be outdated.
    let is_safe = voters.len() >= 3 && survivors > voters.len() / 2 && now() < asked_at + 200;
    (is_safe && corruption::is_repairable_without(world, node))
        .then(|| destroyed.extend(voters.iter().chain(&observers).filter(|one| one.node == node)))
}
