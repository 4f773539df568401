//! The operator actions that a burst draws. Each is tried once, and the cluster may refuse it.

use std::io::{self, ErrorKind};
use std::rc::Rc;

use ottla_balancer::admin::{ClusterRequest, Request, Response};
use ottla_protocol::ErrorCode;

use super::admin::{self, Election, PartitionView};
use super::faults::{self, FaultKind};
use super::machine::Role;
use super::world::{ADDED_BROKERS_MAX, World};
use super::{
    clients, controller_clients, disk_moves, holder_faults, maintenance, manual_drains, mistakes,
    moves, new_controllers, stale_election, tables, topics, truth, witnesses,
};
use crate::voters;

/// A replication rate that no run reaches.
pub(super) const UNTHROTTLED: &str = "1000000000";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    Move,
    Redirect,
    Cancel,
    ChangeFactor,
    MoveBetweenDisks,
    CordonDirectory,
    ElectPreferred,
    ElectUnclean,
    Drain,
    Resume,
    RemoveBroker,
    AddBroker,
    ChangeVoters,
    CreateTopic,
    GrowTopic,
    Trim,
    DeleteTopic,
    SwitchBalancer,
    Unpin,
    Throttle,
    StopIfAllowed,
    Compact,
    SwitchWal,
    FinalizeUpgrade,
    /// Only runs with tables draw these four.
    SwitchTable,
    RenameTable,
    RepartitionTable,
    EraseRows,
    /// Only the features for them draw these.
    AddController,
    EmptyBroker,
    ChangeDefaults,
    SwitchWitnesses,
    FailHolder,
    RepeatWitnessCommands,
    ElectStale,
    UseController,
    MakeMistake,
}

impl Action {
    /// Each action with its relative frequency.
    pub(super) const ALL: [(Self, u64); 24] = [
        (Self::Move, 2),
        (Self::Redirect, 1),
        (Self::Cancel, 2),
        (Self::ChangeFactor, 2),
        (Self::MoveBetweenDisks, 1),
        (Self::CordonDirectory, 1),
        (Self::ElectPreferred, 1),
        (Self::ElectUnclean, 1),
        (Self::Drain, 1),
        (Self::Resume, 1),
        (Self::RemoveBroker, 1),
        (Self::AddBroker, 1),
        (Self::ChangeVoters, 1),
        (Self::CreateTopic, 2),
        (Self::GrowTopic, 1),
        (Self::Trim, 1),
        (Self::DeleteTopic, 1),
        (Self::SwitchBalancer, 1),
        (Self::Unpin, 1),
        (Self::Throttle, 1),
        (Self::StopIfAllowed, 1),
        (Self::Compact, 1),
        (Self::SwitchWal, 1),
        (Self::FinalizeUpgrade, 1),
    ];
}

pub(super) async fn run(world: &Rc<World>, action: Action) {
    if let Err(error) = try_run(world, action).await {
        world.note(format!("{action:?} failed: {error}"));
    }
}

#[allow(clippy::cognitive_complexity, reason = "one flat match, in which each await counts")]
async fn try_run(world: &Rc<World>, action: Action) -> io::Result<()> {
    let partition = async || {
        let mut all =
            admin::refresh_view(world).await.ok_or(ErrorKind::HostUnreachable)?.partitions;
        if action == Action::ElectUnclean && all.iter().any(|one| one.leader < 0) {
            all.retain(|one| one.leader < 0);
        }
        world.pick_partition(&all).ok_or_else(|| io::Error::from(ErrorKind::NotFound))
    };
    match action {
        Action::Move | Action::Redirect | Action::Cancel | Action::ChangeFactor => {
            moves::run(world, action).await?;
        }
        Action::MoveBetweenDisks => disk_moves::start_any(world, &partition().await?).await?,
        Action::CordonDirectory => disk_moves::cordon(world).await?,
        Action::ElectPreferred => {
            admin::elect(world, &partition().await?, Election::Preferred).await?;
        }
        Action::ElectUnclean => {
            admin::elect(world, &partition().await?, Election::Unclean).await?;
        }
        Action::Drain | Action::Resume | Action::RemoveBroker => {
            change_state(world, action).await?
        }
        Action::AddBroker => add_broker(world, world.setup.brokers + ADDED_BROKERS_MAX),
        Action::ChangeVoters => change_voters(world).await?,
        Action::AddController => new_controllers::add_next(world).await?,
        Action::EmptyBroker => manual_drains::start(world).await?,
        Action::CreateTopic => {
            if let Some(index) = world.topics.iter().position(|one| one.id.get().is_none()) {
                topics::create(world, index).await?;
            }
        }
        Action::GrowTopic => topics::grow(world, &partition().await?).await?,
        Action::Trim => trim(world, &partition().await?).await?,
        Action::DeleteTopic => topics::delete(world, &partition().await?).await?,
        Action::SwitchBalancer => {
            let mode = world.pick(&["on", "repair", "off"]).unwrap_or_default();
            world.balancer_may_move.update(|may| may || mode != "off");
            admin::set_configs(world, None, &[("ottla.balance", mode)]).await?;
        }
        Action::Unpin => {
            send(world, &Request::Unpin { topic: None, partitions: Vec::new() }).await?;
        }
        Action::Throttle => {
            let configs = [("leader.replication.throttled.replicas", "*")];
            admin::set_configs(world, Some(&partition().await?.topic), &configs).await?;
            throttle(world, world.pick(&["2000", "20000", UNTHROTTLED]).unwrap_or_default())
                .await?;
        }
        Action::Compact => maintenance::compact(world).await?,
        Action::SwitchWal => maintenance::switch_wal(world).await?,
        Action::SwitchWitnesses => maintenance::switch_witnesses(world).await?,
        Action::FailHolder => drop(holder_faults::run(world).await),
        Action::RepeatWitnessCommands => drop(witnesses::repeat_commands(world).await),
        Action::FinalizeUpgrade => maintenance::finalize_upgrade(world).await?,
        Action::ChangeDefaults => maintenance::change_defaults(world, &partition().await?).await?,
        Action::ElectStale => stale_election::run(world).await?,
        Action::UseController => controller_clients::run(world).await?,
        Action::MakeMistake => mistakes::make(world).await?,
        Action::SwitchTable => tables::switch(world).await?,
        Action::RenameTable => tables::rename(world).await?,
        Action::RepartitionTable => tables::repartition(world).await?,
        Action::EraseRows => tables::erasure::start(world),
        Action::StopIfAllowed => {
            let broker = world.pick_broker();
            if truth::ask_may_stop(world, broker).await.is_some() {
                faults::start(world, FaultKind::CleanStop, broker, faults::draw_duration(world));
            }
        }
    }
    Ok(())
}

pub(super) async fn throttle(world: &World, rate: &str) -> io::Result<()> {
    admin::set_configs(world, None, &[("leader.replication.throttled.rate", rate)]).await
}

/// Sends a change to the balancer, and adds it to the timeline.
pub(super) async fn send(world: &World, request: &Request) -> io::Result<Response> {
    world.balancer_may_move.update(|may| may || matches!(request, Request::Remove { .. }));
    let response = admin::ask_balancer(world, request).await;
    world.note(format!("{request:?}: {response:?}"));
    response
}

/// Sends a change that is not about balancing, and adds it to the timeline.
pub(super) async fn administer(world: &World, request: &ClusterRequest) -> io::Result<Response> {
    let response = admin::ask_balancer(world, request).await;
    world.note(format!("{request:?}: {response:?}"));
    response
}

pub(super) fn add_broker(world: &World, id_max: i32) {
    let mut brokers = world.machines.iter().filter(|one| one.role == Role::Broker);
    if let Some(machine) = brokers.find(|one| !one.joined.get() && one.id <= id_max) {
        world.note(format!("add broker {}", machine.id));
        machine.joined.set(true);
    }
}

/// A run that destroys disks keeps three voters, or a voter change could race with a destruction.
fn voters_min(world: &World) -> usize {
    if world.setup.has_fault(FaultKind::destroys) { 3 } else { 1 }
}

async fn change_state(world: &World, action: Action) -> io::Result<()> {
    let broker = world.pick_broker();
    let (drained, active): (Vec<i32>, Vec<i32>) =
        world.members().into_iter().partition(|id| world.machine(*id).was_drained.get());
    let request = match action {
        Action::Resume => Request::Resume { broker: world.pick(&drained).unwrap_or(broker) },
        Action::Drain => Request::Drain { broker },
        _ if active.iter().filter(|id| **id != broker).count() < voters_min(world) => return Ok(()),
        _ => Request::Remove { brokers: vec![broker], if_exists: false },
    };
    world.machine(broker).was_drained.update(|was| was || action != Action::Resume);
    send(world, &request).await.map(drop)
}

async fn change_voters(world: &World) -> io::Result<()> {
    let mut connection = admin::connect(world).await?;
    let (voters, observers) = voters::describe(&mut connection).await?;
    let removes = voters.len() > voters_min(world) && world.one_in(2);
    let Some(voter) = world.pick(if removes { &voters } else { &observers }) else { return Ok(()) };
    let (verb, code) = match removes {
        true => ("remove", voters::remove(&mut connection, voter).await),
        false => ("add", voters::add(&mut connection, voter).await),
    };
    world.note(format!("{verb} voter n{}: {:?}", voter.node, code.map(ErrorCode::from_code)));
    Ok(())
}

async fn trim(world: &World, view: &PartitionView) -> io::Result<()> {
    let Some(partition) = world.partition(view) else { return Ok(()) };
    let mut leader = clients::connect_to_leader(world, &partition).await?;
    let before = world.below(partition.last_offset.get().unsigned_abs() + 2).cast_signed();
    partition.ledger.borrow_mut().trim(before);
    let code = leader.delete_records(partition.target(), before).await;
    world.note(format!("trim {} before {before}: {code:?}", view.name));
    Ok(())
}
