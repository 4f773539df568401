//! Applies the active faults to processes, disks and links between two ticks, and restarts brokers.
//!
//! Links and disks are reconfigured from all active faults, so the end of one fault never heals another.
//! Invariant: a disk loses power before its host's tasks are dropped, so that destructors write nothing.

use std::path::Path;
use std::time::Duration;

use ottla_storage::fs::FileSystem as _;
use ottla_storage::fs::sim::{DiskError, FaultRates, Op, OpMatcher};
use turmoil::Sim;

use super::copies::{self, Loss};
use super::faults::{self, ActiveFault, FaultKind, IN_SWAP};
use super::machine::{Machine, Process};
use super::mirroring::source;
use super::world::{CLIENTS, World, now};
use super::{LATENCY_MILLIS, TICK, failing_calls, tables, witnesses};
use crate::disk::{Bandwidth, SyncLatency};
use crate::firewall::Rule;
use crate::object_store::FaultDuration;
use crate::workload::Workload;

/// A supervisor kills a broker whose controlled shutdown takes longer.
pub(super) const SHUTDOWN_TIMEOUT: u64 = 10_000;
/// The pause before a broker that has exited is started again.
const RESTART_DELAY: u64 = 2_000;

/// Where an unmounted disk waits.
const UNMOUNTED: &str = "/unmounted";

pub(super) fn step(world: &World, sim: &mut Sim<'_>) {
    let (mut begun, mut ended) = (Vec::new(), Vec::new());
    world.faults.borrow_mut().retain_mut(|fault| {
        if !std::mem::replace(&mut fault.is_applied, true) {
            begun.push(*fault);
        } else if fault.millis_left == 0 {
            ended.push(*fault);
            return false;
        } else if !world.quiet.get() {
            fault.millis_left = fault.millis_left.saturating_sub(TICK);
        }
        true
    });
    begun.iter().for_each(|fault| begin(world, sim, fault));
    ended.iter().for_each(|fault| end(world, sim, fault));
    for fault in begun.iter().chain(&ended) {
        set_up_disk(world, world.machine(fault.node));
        set_up_links(world, sim);
        if fault.kind == FaultKind::SlowNetwork {
            set_up_latencies(world, sim, fault.node);
        }
        if fault.kind == FaultKind::Freeze {
            let is_frozen = world.has_fault(fault.node, |kind| kind == FaultKind::Freeze);
            world.machine(fault.node).timers.set_paused(is_frozen);
        }
        if fault.kind == FaultKind::BorrowedMemory {
            let is_borrowed = world.has_fault(fault.node, |kind| kind == FaultKind::BorrowedMemory);
            let share = is_borrowed.then(|| world.below(4) as usize);
            world.machine(fault.node).pools.borrow(share);
        }
        set_up_source(world, sim);
        for node in world.nodes() {
            if let Some(store) = world.bucket.current_client(node) {
                store.set_mounted(faults::is_store_mounted(world, node));
            }
        }
        if fault.kind.affects_store() {
            tables::set_up_store(world);
        }
    }
    if world.faults.borrow().iter().any(|fault| fault.kind == FaultKind::ObjectStore)
        && !world.quiet.get()
        && world.bucket.step(now(), &world.history) == Some(FaultDuration::Day)
        && world.setup.applications.is_some()
    {
        world.machines.iter().for_each(|machine| machine.skew.jump(24 * 3_600_000));
    }
    for machine in world.machines.iter().filter(|machine| machine.joined.get()) {
        supervise(world, sim, machine);
    }
}

fn begin(world: &World, sim: &mut Sim<'_>, fault: &ActiveFault) {
    let (machine, dirs) = (world.machine(fault.node), world.setup.log_dirs);
    match fault.kind {
        FaultKind::CleanStop if machine.process.get() == Process::Serving => {
            machine.process.set(Process::Stopping { deadline: now() + SHUTDOWN_TIMEOUT });
        }
        FaultKind::Kill | FaultKind::CleanStop => kill(world, sim, machine),
        FaultKind::PowerLoss => cut_power(world, sim, machine),
        FaultKind::ReplaceDisks | FaultKind::LoseBroker => {
            machine.replacements.update(|count| count + 1);
            erase(world, sim, machine, &[dirs, &[UNMOUNTED]].concat())
        }
        FaultKind::UnmountSecondDisk => move_disk(world, sim, machine, dirs[1], UNMOUNTED),
        FaultKind::RemountSecondDisk => move_disk(world, sim, machine, UNMOUNTED, dirs[1]),
        FaultKind::ReplaceSecondDisk => erase(world, sim, machine, &dirs[1..]),
        FaultKind::NoSpace => fill(world, machine),
        _ => {}
    }
}

fn end(world: &World, sim: &mut Sim<'_>, fault: &ActiveFault) {
    let machine = world.machine(fault.node);
    if !fault.kind.keeps_down() {
        world.note(format!("healed: {fault}"));
    }
    match fault.kind {
        FaultKind::ObjectStore => world.bucket.heal(),
        // A failed log directory stays offline until a restart.
        kind if kind.fails_log_dir() => kill(world, sim, machine),
        _ => {}
    }
}

fn supervise(world: &World, sim: &mut Sim<'_>, machine: &Machine) {
    let id = machine.id;
    if machine.had_disk_fault.get() && !machine.disk.has_power() {
        cut_power(world, sim, machine);
        faults::end(world, |fault| fault.node == id && fault.kind == FaultKind::PowerLossInCall);
        faults::start(world, FaultKind::PowerLoss, id, faults::draw_duration(world));
    }
    match machine.process.get() {
        Process::Stopping { deadline } if now() >= deadline => {
            world.note(format!("n{id} is killed, because its shutdown does not end"));
            kill(world, sim, machine);
        }
        Process::Exited => {
            world.note(format!("n{id} has exited"));
            kill(world, sim, machine);
            // Once the faults have ended, a restart delay would last until the operator comes.
            if !world.has_fault(id, FaultKind::keeps_down) && !machine.causes.is_inherited() {
                faults::start(world, FaultKind::Kill, id, world.below(RESTART_DELAY));
            }
        }
        Process::Down if !world.has_fault(id, FaultKind::keeps_down) => {
            world.note(format!("n{id} starts"));
            world.history.started(id, world.setup.brokers.unsigned_abs() as usize);
            world.changed_at.set(now());
            world.model.on_start(id);
            let had_failed_sync = machine.had_disk_fault.get() && machine.had_failed_sync.get();
            machine.had_disk_fault.set(machine.causes.on_start(had_failed_sync));
            set_up_disk(world, machine);
            machine.process.set(Process::Starting);
            sim.bounce(Workload::host(id));
        }
        _ => {}
    }
}

fn kill(world: &World, sim: &mut Sim<'_>, machine: &Machine) {
    // After a failed sync the next start drops unsynced records. A power loss drops them now, where the
    // search for surviving copies sees it.
    let drops_records =
        machine.had_failed_sync.get() && world.setup.topics.iter().any(|topic| topic.page_cache);
    if drops_records || !machine.disk.has_power() {
        world.note(format!("n{} also loses power", machine.id));
        cut_power(world, sim, machine);
    } else if machine.process.get() != Process::Down {
        machine.disk.sim().kill_process();
        drop_tasks(world, sim, machine);
        sim.bounce(Workload::host(machine.id));
    }
}

fn cut_power(world: &World, sim: &mut Sim<'_>, machine: &Machine) {
    copies::check_wal(world, machine);
    copies::track(world, machine, Loss::Unsynced, || machine.disk.sim().crash());
    machine.had_failed_sync.set(false);
    drop_tasks(world, sim, machine);
    if world.one_in(4) {
        // As with `ottla log replay`. The broker's start repeats one that a fault has interrupted.
        for dir in world.setup.log_dirs {
            let replayed = ottla_storage::wal::replay(&machine.disk, Path::new(dir));
            world.note(format!("n{} replays {dir} offline: {}", machine.id, replayed.is_ok()));
        }
    }
}

fn drop_tasks(world: &World, sim: &mut Sim<'_>, machine: &Machine) {
    witnesses::before_kill(world, machine);
    sim.crash(Workload::host(machine.id));
    if machine.process.replace(Process::Down) != Process::Down {
        machine.stops.update(|count| count + 1);
        world.changed_at.set(now());
    }
}

fn erase(world: &World, sim: &mut Sim<'_>, machine: &Machine, dirs: &[&str]) {
    kill(world, sim, machine);
    machine.was_erased.set(true);
    let disk = &machine.disk;
    disk.heal();
    copies::track(world, machine, Loss::Disk, || {
        for dir in dirs.iter().map(Path::new).filter(|dir| disk.exists(dir).unwrap_or(false)) {
            let erased = disk.remove_dir_all(dir).and_then(|()| disk.create_dir_all(dir));
            if let Err(error) = erased.and_then(|()| disk.sync_dir(Path::new("/"))) {
                world.fail("run", format!("erasing {} failed: {error}", dir.display()));
            }
        }
    });
}

/// Puts the contents of one directory in place of another's, and leaves the first empty.
fn move_disk(world: &World, sim: &mut Sim<'_>, machine: &Machine, from: &str, to: &str) {
    kill(world, sim, machine);
    machine.was_erased.set(true);
    machine.disk.heal();
    let (disk, from, to) = (machine.disk.sim(), Path::new(from), Path::new(to));
    let swap = || {
        disk.create_dir_all(from)?;
        // An unmount writes everything back, so no later fault can reach those files.
        disk.sync_disk(from)?;
        disk.create_dir_all(to)?;
        disk.remove_dir_all(to)?;
        disk.rename(from, to)?;
        disk.create_dir_all(from)?;
        disk.sync_dir(Path::new("/"))
    };
    copies::track(world, machine, Loss::Disk, || {
        if let Err(error) = swap() {
            world.fail("run", format!("moving {} failed: {error}", from.display()));
        }
    });
}

fn fill(world: &World, machine: &Machine) {
    match machine.disk.fill() {
        Ok(capacity) => machine.capacity.set(capacity),
        Err(error) => world.fail("run", format!("filling a disk failed: {error}")),
    }
}

fn set_up_disk(world: &World, machine: &Machine) {
    let (disk, sim) = (&machine.disk, machine.disk.sim());
    disk.heal();
    for fault in world.faults.borrow().iter().filter(|fault| fault.node == machine.id) {
        machine.had_disk_fault.update(|had| had || fault.kind.fails_disk_calls());
        machine.causes.on_fault(fault, world.setup.log_dirs);
        match fault.kind {
            FaultKind::PowerLossInCall if fault.level == IN_SWAP => disk.cut_power_in_swap(),
            FaultKind::PowerLossInCall => disk.cut_power_soon([10, 40, 300][fault.level]),
            FaultKind::Pause | FaultKind::Freeze | FaultKind::HangingSyncs => disk.hang(),
            FaultKind::SlowSyncs => {
                let (sync_millis_min, sync_millis_max) =
                    [(0, 50), (0, 300), (0, 1_500), (120, 160), (400, 800)][fault.level];
                disk.set_latency(SyncLatency { sync_millis_min, sync_millis_max });
            }
            FaultKind::SaturatedDisk => {
                disk.set_latency(SyncLatency { sync_millis_min: 20, sync_millis_max: 80 });
                disk.saturate();
            }
            FaultKind::LimitedDisk => {
                let (bytes_per_second, burst_millis) = faults::BANDWIDTHS[fault.level];
                let burst = Duration::from_millis(burst_millis);
                disk.limit(Bandwidth { bytes_per_second, burst });
                if fault.level < faults::BULK_RATE {
                    // The ordinary workloads have no large writes.
                    disk.saturate();
                }
            }
            FaultKind::FailingSyncs => {
                machine.had_failed_sync.set(true);
                sim.fail_always(OpMatcher::op(Op::SyncData), DiskError::Io);
                sim.fail_always(OpMatcher::op(Op::SyncDisk), DiskError::Io);
            }
            FaultKind::FailingWrites => {
                let dir = world.setup.log_dirs.last().copied().unwrap_or_default();
                sim.fail_always(OpMatcher::op(Op::Write).on(dir), DiskError::Io);
            }
            FaultKind::FailingCalls => failing_calls::apply(world, machine, fault.level),
            FaultKind::ShortReads => {
                sim.set_rates(FaultRates { short_read: 200_000, ..FaultRates::default() });
            }
            FaultKind::FullDisk => {
                // The broker rejects producers, then followers too; at the last level every write fails.
                disk.report_free_percent([8, 4, 0][fault.level]);
                if fault.level == 2 {
                    fill(world, machine);
                }
            }
            FaultKind::NoSpace => sim.set_capacity(machine.capacity.get()),
            FaultKind::OutOfFiles => disk.run_out_of_files(),
            _ => {}
        }
    }
}

/// A broker that is cut off from the others still reaches the source, so a deposed leader goes on copying.
fn set_up_source(world: &World, sim: &mut Sim<'_>) {
    let (Some(mirror), faults) = (&world.mirror, world.faults.borrow()) else { return };
    mirror.source.set_down(sim, faults.iter().any(|one| one.kind == FaultKind::SourcePowerLoss));
    for machine in &world.machines {
        let host = &*Workload::host(machine.id);
        let cut_level = faults.iter().filter_map(|one| match one.kind {
            FaultKind::Pause if one.node == machine.id => Some(0),
            FaultKind::CutSource if one.node == machine.id || one.level == 2 => Some(one.level),
            _ => None,
        });
        match cut_level.max() {
            None => sim.release(host, source::HOST),
            Some(0) => sim.hold(host, source::HOST),
            Some(_) => sim.partition(host, source::HOST),
        }
    }
}

fn set_up_latencies(world: &World, sim: &Sim<'_>, node: i32) {
    let faults = world.faults.borrow();
    for other in world.machines.iter().map(|other| other.id).filter(|other| *other != node) {
        let slow = faults.iter().filter(|one| one.kind == FaultKind::SlowNetwork);
        let level = slow.filter(|one| [node, other].contains(&one.node)).map(|one| one.level).max();
        let added = level.map_or(0, |level| [10, 30, 60][level]);
        let [min, max] = LATENCY_MILLIS.map(|millis| Duration::from_millis(millis + added));
        let (from, to) = (&*Workload::host(node), &*Workload::host(other));
        sim.set_link_latency(from, to, min);
        sim.set_link_max_message_latency(from, to, max);
    }
}

fn set_up_links(world: &World, sim: &Sim<'_>) {
    let is_paused = |node| world.has_fault(node, FaultKind::pauses);
    // Releasing a link also repairs it.
    let reset = |from: &str, to: &str, is_held| match is_held {
        true => sim.hold(from, to),
        false => sim.release(from, to),
    };
    for machine in &world.machines {
        let (id, host) = (machine.id, Workload::host(machine.id));
        machine.firewall.clear();
        reset(&host, CLIENTS, is_paused(id));
        (1..id).for_each(|to| reset(&host, &Workload::host(to), is_paused(id) || is_paused(to)));
    }
    for &ActiveFault { kind, node, peer, level, .. } in world.faults.borrow().iter() {
        let host = &*Workload::host(node);
        if kind == FaultKind::CutClients {
            sim.partition_oneway(host, CLIENTS);
        }
        for other in world.machines.iter().filter(|other| other.id != node) {
            let (to, is_peer) = (&*Workload::host(other.id), other.id == peer);
            match kind {
                FaultKind::Isolate => sim.partition(host, to),
                FaultKind::Split if !is_peer => {
                    sim.partition(host, to);
                    sim.partition(Workload::host(peer), to);
                }
                FaultKind::CutLink if is_peer => sim.partition(host, to),
                FaultKind::CutOneWay if is_peer => sim.partition_oneway(host, to),
                FaultKind::NoOutbound => world.machine(node).firewall.set(other.id, Rule::Drop),
                FaultKind::BlockedPort => other.firewall.set(node, Rule::Drop),
                FaultKind::SlowLinks => {
                    other
                        .firewall
                        .set(node, Rule::Throttle { bytes_per_milli: [50, 15, 5][level] });
                }
                _ => {}
            }
        }
    }
}
