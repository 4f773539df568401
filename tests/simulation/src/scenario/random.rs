//! The scenario that draws everything from its seed: the cluster, its topics, actions and faults.
//!
//! ```text
//!   start ─> ( burst of actions and faults ─> quiet period ) × rounds ─> operator ─> final reads
//! ```
//!
//! This file owns that order and the report of a run. Faults persist through a quiet period, in which
//! `truth` compares health and may-stop with what clients see. No sequence of events is scripted.
//!
//! | checks | what must hold |
//! |---|---|
//! | `safety-*` | No unexcused loss, no duplicate, reordered or aborted record, and every replica matches the `model`. |
//! | `progress-*` | Moves and removals end, each partition is written and read, and every replica settles. |
//! | `cause-*` | No broker exits, fails a log directory or stops compacting a log without an injected cause. |
//! | `truth-*` | Health names an unavailable topic, may-stop is right, and the advice leads to `healthy`. |
//! | `mirror-*` | The copy has the source's offsets and bytes. A promotion loses nothing. |
//! | `table-*` | A table has each committed record once or reports a gap. Every snapshot is readable. |
//!
//! A mirror's failover must leave a prefix of the source's log without open transactions.

mod accepted_loss;
mod actions;
mod admin;
mod applications;
mod causes;
mod clients;
mod clones;
mod combined_damage;
mod conditional_writes;
mod controller_clients;
mod copies;
mod corruption;
mod disk_moves;
mod earlier_logs;
mod early_expiry;
mod expiry;
mod failing_calls;
mod failing_tasks;
mod faults;
mod features;
mod holder_faults;
mod hosts;
mod initial_users;
mod last_copy;
mod ledger;
mod long_fault;
mod machine;
mod maintenance;
mod manual_drains;
mod memory;
mod metadata_loss;
mod mirroring;
mod mistakes;
mod model;
mod moves;
mod new_controllers;
mod new_partitions;
mod old_copies;
mod operator;
mod pipelined;
mod presets;
mod records;
mod rest_clients;
mod restore;
mod scrubs;
mod segments;
mod settling;
mod setup;
mod shared_faults;
mod stale_election;
mod tables;
mod timed_faults;
mod tombstones;
mod topics;
mod transactional;
mod truth;
mod tuning;
mod vanished_objects;
mod witnesses;
mod world;

use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;
use turmoil::{Builder, Sim};

pub use self::features::{Feature, Features};
use self::mirroring::source;
pub use self::presets::Preset;
use self::setup::{Event, Setup};
use self::tuning::Tuning;
use self::world::{CLIENTS, World, now, sleep, wait_until};
use super::{Outcome, RunOptions, RunStats};
use crate::check::{Counts, Violation};
use crate::client::with_timeout;
use crate::disk::CopyKind;
use crate::random::Random;
use crate::workload::Workload;
use crate::{clock, delays};

/// All times in this scenario are in simulated milliseconds.
const TICK: u64 = 5;
/// The shortest and longest latency of a healthy link.
const LATENCY_MILLIS: [u64; 2] = [1, 6];
const START_TIMEOUT: u64 = 30_000;
/// Every phase has its own timeout, so only a fault of the scenario reaches this.
const RUN_TIMEOUT: u64 = 1_500_000;

/// What happens once the cluster works.
#[derive(Clone, Copy)]
enum Course {
    Rounds,
    Preset(Preset),
    Commits(u64),
}

/// Runs one seed. The text has the setup, the timeline and the cluster's last known state.
#[must_use]
pub fn run(plan: &RunOptions, features: Features) -> (Outcome, String) {
    let mut random = Random::new(plan.seed);
    let setup = Setup::draw(&mut random).with(features, &mut random);
    simulate(plan, setup, random, Course::Rounds)
}

/// Runs one seed of a preset.
#[must_use]
pub fn run_preset(plan: &RunOptions, preset: Preset) -> (Outcome, String) {
    let mut random = Random::new(plan.seed);
    let setup = preset.setup(&mut random).with(Features::draw_for_preset(plan.seed), &mut random);
    simulate(plan, setup, random, Course::Preset(preset))
}

/// Runs one case of the scenario `commits`, which has this scenario's hosts, clients and checks.
#[must_use]
pub fn run_commits(plan: &RunOptions, case: u64) -> (Outcome, String) {
    let mut random = Random::new(plan.seed);
    let setup = Setup::for_commits(&mut random);
    let (outcome, details) = simulate(plan, setup, random, Course::Commits(case));
    (Outcome { seed: case, ..outcome }, details)
}

/// A network with the seed's latencies.
fn build_sim<'a>(seed: u64) -> Sim<'a> {
    Builder::new()
        .simulation_duration(Duration::from_secs(100_000))
        .tick_duration(Duration::from_millis(TICK))
        .min_message_latency(Duration::from_millis(LATENCY_MILLIS[0]))
        .max_message_latency(Duration::from_millis(LATENCY_MILLIS[1]))
        .tcp_capacity(65_536)
        .rng_seed(seed)
        .enable_random_order()
        .build()
}

fn simulate(plan: &RunOptions, setup: Setup, random: Random, course: Course) -> (Outcome, String) {
    let tuning = match course {
        Course::Rounds if setup.has(Feature::InterruptedTransfers) => {
            Tuning::draw(plan.seed).with_slow_snapshots()
        }
        Course::Rounds => Tuning::draw(plan.seed),
        Course::Preset(preset) if !preset.measures_time() => Tuning::draw(plan.seed),
        Course::Preset(_) | Course::Commits(_) => Tuning::fixed(),
    };
    tuning.install();
    let world = Rc::new(World::new(setup, tuning, plan.history.clone(), random));
    let mut sim = build_sim(plan.seed);
    for machine in &world.machines {
        let (world, id) = (Rc::clone(&world), machine.id);
        sim.host(Workload::host(id), move || machine::serve(Rc::clone(&world), id));
    }
    if world.mirror.is_some() {
        source::add(&mut sim, &world);
    }
    let (shared, options) = (Rc::clone(&world), plan.clone());
    sim.client(CLIENTS, async move {
        Box::pin(run_phases(&shared, course, &options)).await;
        shared.done.set(true);
        Ok(())
    });
    let mut stats = RunStats::default();
    while !world.done.get() && stats.violations.is_empty() {
        witnesses::step(&world);
        hosts::step(&world, &mut sim);
        applications::step(&world);
        clock::set_elapsed(sim.elapsed());
        if let Err(error) = delays::threads::step(|| sim.step()) {
            stats.violations.push(Violation { check: "run", message: error.to_string() });
        }
        stats.violations.extend(clock::take_panics());
        if now() > RUN_TIMEOUT {
            world.fail("run", "the scenario did not end");
            break;
        }
    }
    if world.machines.iter().any(|machine| machine.disk.backpressure_waits() > 0) {
        world.note("producers have waited for a disk");
    }
    let copies = |kind| world.machines.iter().map(|one| one.disk.copies(kind)).sum::<usize>();
    let [partial, resumed, whole] =
        [CopyKind::Partial, CopyKind::Resumed, CopyKind::Whole].map(copies);
    world.note(format!("copies: partial={partial} whole={whole}"));
    if resumed > 0 {
        world.note(format!("{resumed} interrupted copies were resumed"));
    }
    world.note(format!("the run ends after {} delays", delays::count()));
    if (world.mirror.is_some() || world.setup.has(Feature::Secret))
        && let Err(error) = std::fs::remove_dir_all(machine::config_dir())
    {
        world.fail("run", format!("removing the brokers' config files failed: {error}"));
    }
    stats.violations.splice(..0, world.violations.take());
    for machine in &world.machines {
        stats.faults += machine.faults.get();
        stats.crashes += machine.stops.get();
        stats.shortages += machine.pools.shortages();
        stats.snapshots += machine.disk.snapshots_installed();
        stats.disk_hashes.push(machine.disk.sim().trace_hash());
    }
    let mut outcome = Outcome::new(plan, stats);
    let (counts, recorded) = (*world.counts.borrow(), outcome.counts);
    outcome.counts = Counts {
        acknowledged: counts.acknowledged + recorded.acknowledged,
        commits: counts.commits + recorded.commits,
        taken: recorded.taken,
        evicted: recorded.evicted,
        ..counts
    };
    (outcome, world.describe())
}

async fn run_phases(world: &Rc<World>, course: Course, plan: &RunOptions) {
    if !start(world).await {
        return world.fail("progress-start", "the cluster does not work before the first fault");
    }
    if let Course::Preset(preset) = course {
        preset.prepare(world);
    }
    let timeout = Duration::from_millis(START_TIMEOUT);
    if let Err(error) = with_timeout(timeout, mirroring::start(world)).await {
        return world.fail("progress-start", format!("the mirror does not start: {error}"));
    }
    initial_users::start(world).await;
    tables::start(world).await;
    if let Some(wanted) = world.setup.applications
        && tokio::time::timeout(timeout, applications::start(world, wanted)).await.is_err()
    {
        return world.fail("progress-start", "the applications' topics are not created");
    }
    match course {
        Course::Rounds => run_rounds(world).await,
        Course::Preset(preset) => preset.run(world, plan).await,
        Course::Commits(case) => tables::commits::run(world, case).await,
    }
}

async fn run_rounds(world: &Rc<World>) {
    if world.setup.successors > 0 {
        sleep(restore::METADATA_BACKUP_MILLIS).await;
    }
    run_faults(world).await;
    // Without a quiet period, the operator starts in the middle of elections and moves.
    if world.one_in(2) {
        burst(world).await;
    }
    if recover(world).await {
        clients::check_final_state(world).await;
        rest_clients::check(world).await;
        applications::finish(world).await;
        applications::record_replicas(world).await;
        corruption::check_repaired(world).await;
        expiry::check(world).await;
        run_disasters(world).await;
        check_background_work(world).await;
        recover_from(world, early_expiry::run(world).await).await;
        initial_users::check(world).await;
        check_settling(world).await;
        restore::run(world).await;
    }
    admin::report(world).await;
    admin::refresh_view(world).await;
    admin::list_clients(world).await;
}

async fn run_faults(world: &Rc<World>) {
    let rounds = async {
        for _ in 0..world.setup.rounds {
            run_round(world).await;
        }
    };
    model::compare_new_copies_during(world, rounds).await;
}

async fn run_round(world: &Rc<World>) {
    let before = new_partitions::Before::of(world);
    let is_long = world.below(100) < world.setup.long_fault_percent;
    if !is_long || long_fault::run_among_clients(world).await.is_none() {
        burst(world).await;
    }
    truth::quiet_period(world).await;
    model::compare_reachable(world).await;
    new_partitions::check(world, &before).await;
    tables::checks::check_health(world).await;
}

async fn check_settling(world: &Rc<World>) {
    // The second fault meets the logs that the first one's copies have left.
    for _ in 0..2 {
        long_fault::run_among_compactions(world).await;
    }
    if settling::check(world).await.is_some() {
        model::compare_all(world).await;
    }
}

async fn check_background_work(world: &Rc<World>) {
    maintenance::reset_defaults(world).await;
    mirroring::final_state::check(world).await;
    tables::checks::check_final_state(world).await;
    conditional_writes::check(world).await;
    failing_tasks::deny_deletes(world).await;
    failing_tasks::check_cleared(world).await;
}

/// Each of these needs a healthy cluster, so they come one after another.
async fn run_disasters(world: &Rc<World>) {
    recover_from(world, shared_faults::check_recovery(world).await).await;
    world.witnesses.borrow_mut().set_paused(true);
    let has_corruption = world.setup.has_fault(|kind| kind == faults::FaultKind::BitRot);
    if has_corruption || world.setup.has(Feature::RepairFromBackup) {
        recover_from(world, last_copy::run(world).await).await;
    }
    if has_corruption || world.setup.has(Feature::AcceptedLoss) {
        recover_from(world, accepted_loss::run(world).await).await;
    }
    recover_from(world, new_controllers::check(world).await).await;
    recover_from(world, manual_drains::check(world).await).await;
    recover_from(world, clones::run(world).await).await;
    recover_from(world, old_copies::restore_one_broker(world).await).await;
    recover_from(world, old_copies::restore_all_nodes(world).await).await;
    world.witnesses.borrow_mut().set_paused(false);
    recover_from(world, metadata_loss::lose_majority(world).await).await;
    if world.one_in(3) {
        recover_from(world, metadata_loss::run(world).await).await;
    }
}

async fn recover_from(world: &Rc<World>, disaster: Option<()>) {
    if disaster.is_some() && recover(world).await {
        clients::check_final_state(world).await;
    }
}

/// Health may show an outage only after the detection time, so the operator gets a second attempt.
async fn recover(world: &Rc<World>) -> bool {
    for _ in 0..2 {
        if !operator::restore_health(world).await {
            return false;
        }
        truth::check_health(world).await;
        if admin::report(world).await.is_some_and(|report| truth::is_healthy(&report)) {
            break;
        }
    }
    true
}

async fn start(world: &Rc<World>) -> bool {
    while admin::refresh_view(world).await.is_none_or(|view| view.unfenced != world.members()) {
        if now() > START_TIMEOUT {
            return false;
        }
        sleep(200).await;
    }
    world.formed.set(true);
    let count = world.setup.initial_topics;
    for index in 0..count {
        let world = Rc::clone(world);
        spawn_local(async move { topics::create(&world, index).await });
    }
    let exist = || world.topics[..count].iter().all(|topic| topic.id.get().is_some());
    wait_until(START_TIMEOUT, exist).await && clients::probe(world, START_TIMEOUT).await.is_empty()
}

/// Starts events without waiting for them, so that they overlap.
async fn burst(world: &Rc<World>) {
    world.quiet.set(false);
    tuning::set_burst(true);
    admin::refresh_view(world).await;
    for _ in 0..=world.below(world.setup.burst_events_max) {
        let gap_max = if world.one_in(8) { 2_000 } else { world.setup.gap_max };
        sleep(world.below(gap_max)).await;
        mirroring::actions::draw(world);
        if world.setup.events.is_empty() {
            return;
        }
        start_event(world);
    }
    sleep(world.below(1_500)).await;
    wait_until(20_000, || world.events_running.get() == 0).await;
    tuning::set_burst(false);
}

fn start_event(world: &Rc<World>) {
    let Some(event) = world.pick(&world.setup.events) else { return };
    let world = Rc::clone(world);
    world.events_running.update(|count| count + 1);
    spawn_local(async move {
        match event {
            Event::Action(action) => actions::run(&world, action).await,
            Event::Fault(faults::FaultKind::FailingCalls) => failing_calls::inject(&world).await,
            Event::Fault(kind) => faults::inject(&world, kind).await,
        }
        world.events_running.update(|count| count - 1);
    });
}
