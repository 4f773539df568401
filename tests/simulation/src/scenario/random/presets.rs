//! The presets of the random scenario: fixed clusters and busy applications under some of its faults.
//!
//! Most have one burst of the requested length. All faults then end, and the applications must finish before
//! the operator does anything.

mod balancing;
mod deposed;
mod lasting_faults;
mod planned;
mod saturation;

use std::rc::Rc;

use ottla_planted_bugs::PlantedBug;

use self::saturation::Case;
use super::actions::Action;
use super::faults::{self, FOREVER, FaultKind};
use super::mirroring::actions::MirrorAction;
use super::restore::{self, Loss};
use super::setup::{Event, Setup, one_of};
use super::world::{World, now, sleep, wait_until};
use super::{admin, applications, corruption, recover, settling, start_event, tuning};
use crate::applications::Applications;
use crate::random::Random;
use crate::scenario::RunOptions;
use crate::workload::Replays;

/// The default faults, as often as they are listed.
const FAULTS: &[FaultKind] = &[
    FaultKind::PowerLoss,
    FaultKind::PowerLoss,
    FaultKind::PowerLoss,
    FaultKind::Kill,
    FaultKind::PowerLossInCall,
    FaultKind::CutClients,
    FaultKind::Pause,
    FaultKind::FullDisk,
    FaultKind::FailingSyncs,
    FaultKind::FailingWrites,
    FaultKind::ShortReads,
    FaultKind::SlowSyncs,
    FaultKind::ClockJump,
    FaultKind::Isolate,
    FaultKind::CutLink,
    FaultKind::CutOneWay,
];
const MOVES: &[Event] = &[
    Event::Action(Action::Move),
    Event::Action(Action::ChangeFactor),
    Event::Action(Action::Cancel),
    Event::Action(Action::ElectPreferred),
];
/// The longest gap between events, and the longest fault. Most seeds restart brokers faster than an election,
/// and some leave time to make progress.
const PACES: [(u64, u64); 4] = [(700, 500), (700, 500), (1_600, 1_200), (3_000, 2_000)];

const TIMEOUT: u64 = 400_000;
const RESTORE_SETTINGS: &str =
    "log.retention.check.interval.ms=300 remote.log.manager.task.interval.ms=100";

/// What a preset does and checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Course {
    Burst,
    /// One broker is lost first. The others must stay available, whichever changes are accepted.
    BurstAfterLoss,
    /// A leader then loses entries that it has sent but not synced.
    BurstOnSlowDisks,
    /// A sole replica is damaged between two bursts.
    Rot,
    Balancing,
    Deposed,
    Replaced,
    Planned,
    PlannedOnSlowDisks,
    Lasting(FaultKind),
    Saturation(Case),
    Restore(Loss),
}

/// What a preset fixes. The seed draws the rest.
#[derive(Clone, Copy, Debug)]
pub struct Preset {
    /// A single broker is standalone.
    brokers: i32,
    /// The replication factor of its topics.
    replicas: i32,
    applications: Option<Applications>,
    faults: &'static [FaultKind],
    /// These make up about half of the events.
    events: &'static [Event],
    course: Course,
    /// Without it, the seed picks one of [`PACES`].
    pace: Option<(u64, u64)>,
}

impl Preset {
    /// With the suffix `-rf2` or `-rf4`, the topics have that many replicas and a witness.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        match name.rsplit_once("-rf") {
            Some((name, "2")) => Self::named(name)?.with_replicas(2),
            Some((name, "4")) => Self::named(name)?.with_replicas(4),
            _ => Self::with_three_replicas(name),
        }
    }

    /// `None` if its steps or checks need three replicas.
    fn with_replicas(self, replicas: i32) -> Option<Self> {
        let is_possible = match self.course {
            Course::Burst | Course::BurstOnSlowDisks => self.brokers > 1,
            Course::Lasting(_) | Course::Deposed => replicas == 2,
            _ => false,
        };
        let applications = self.applications.map(|all| Applications { replicas, ..all });
        is_possible.then_some(Self {
            brokers: self.brokers.max(replicas),
            replicas,
            applications,
            ..self
        })
    }

    fn with_three_replicas(name: &str) -> Option<Self> {
        Self::with_default_faults(name)
            .or_else(|| Self::with_own_faults(name))
            .or_else(|| Self::with_lasting_fault(name))
    }

    const fn new(brokers: i32, course: Course) -> Self {
        Self {
            brokers,
            replicas: 3,
            applications: None,
            faults: &[],
            events: &[],
            course,
            pace: None,
        }
    }

    fn on(brokers: i32, applications: Applications) -> Self {
        let applications = Some(Applications { replicas: brokers.min(3), ..applications });
        Self { applications, faults: FAULTS, ..Self::new(brokers, Course::Burst) }
    }

    fn with_default_faults(name: &str) -> Option<Self> {
        let on = Self::on;
        let plain = Applications::new(1);
        let groups = Applications { groups: true, ..plain };
        // Copiers and share groups are far slower than producers.
        let pause_millis = (100, 400);
        let copiers = Applications { transactions: true, pause_millis, ..plain };
        let share_group = Applications { share_group: true, pause_millis, ..plain };
        let tiered = Applications { tiered_storage: true, ..plain };
        let replays = Replays::Sometimes;
        Some(match name {
            "single" => on(1, groups),
            "cluster" => on(3, groups),
            "repeats" => on(3, Applications { replays, ..groups }),
            "decay" => Self { events: &[Event::Fault(FaultKind::BitRot)], ..on(3, groups) },
            "absences" => Self {
                events: &[Event::Fault(FaultKind::PowerLoss)],
                pace: Some((1_600, 2_500)),
                ..on(3, Applications { deletes_old_records: true, ..groups })
            },
            "gone" => Self {
                events: &[
                    Event::Action(Action::Move),
                    Event::Action(Action::ChangeFactor),
                    Event::Action(Action::ElectPreferred),
                    Event::Action(Action::ChangeVoters),
                ],
                course: Course::BurstAfterLoss,
                ..on(4, groups)
            },
            "spares" => Self {
                events: &[Event::Fault(FaultKind::Isolate)],
                pace: Some((2_500, 2_500)),
                ..on(3, Applications { pause_millis: (1, 10), ..plain })
            },
            "copies" => on(1, copiers),
            "handovers" => on(3, Applications { replays, ..copiers }),
            "queue" => on(1, share_group),
            "queues" => on(3, share_group),
            "tier" => on(1, tiered),
            "tiers" => Self { events: MOVES, ..on(3, tiered) },
            "archives" => on(3, Applications { tiered_storage: true, ..copiers }),
            "topics" => on(1, Applications { multi_topic_share: true, ..tiered }),
            _ => return None,
        })
    }

    fn with_own_faults(name: &str) -> Option<Self> {
        use Course::{Balancing, Burst, BurstOnSlowDisks, Restore, Rot};
        use FaultKind::{
            CutLink, CutOneWay, Isolate, Kill, PowerLoss, PowerLossInCall, ShortPowerLoss,
        };
        let plain = Applications::new(1);
        let groups = Self::on(3, Applications { groups: true, ..plain });
        let copiers =
            Self::on(3, Applications { transactions: true, pause_millis: (100, 400), ..plain });
        let with = |base: Self, course, pace, faults: &'static [_]| Self {
            course,
            pace: Some(pace),
            faults,
            ..base
        };
        Some(match name {
            "rot" => {
                with(Self::on(1, plain), Rot, (2_000, 300), &[Kill, PowerLoss, PowerLossInCall])
            }
            "restarts" => Self {
                events: &[Event::Fault(ShortPowerLoss)],
                ..with(
                    groups,
                    BurstOnSlowDisks,
                    (700, 700),
                    &[ShortPowerLoss, Isolate, CutOneWay, PowerLossInCall],
                )
            },
            "elections" => with(groups, Burst, (1_000, 0), &[FaultKind::PowerLossAfterVote]),
            "ends" => {
                with(copiers, BurstOnSlowDisks, (1_000, 300), &[FaultKind::PowerLossAfterWrite])
            }
            "markers" => with(copiers, Burst, (1_500, 0), &[FaultKind::NoOutboundBeforeMarker]),
            "balancing" => with(groups, Balancing, (3_000, 3_000), &[PowerLoss, Isolate, CutLink]),
            "restore" => Self::new(1, Restore(Loss::Power)),
            "restores" => Self::new(3, Restore(Loss::Power)),
            "cut-off" => Self::new(1, Restore(Loss::CutOff)),
            "deposed" => Self::new(3, Course::Deposed),
            "planned" => Self::new(3, Course::Planned),
            "planned-slow" => Self::new(3, Course::PlannedOnSlowDisks),
            "replaced" => Self::new(3, Course::Replaced),
            "catch-up" => Self::new(3, Course::Saturation(Case::ReturningFollower)),
            "slow-follower" => Self::new(3, Course::Saturation(Case::SlowFollower)),
            "busy-table" => Self::new(3, Course::Saturation(Case::CompactedTable)),
            "hot-partition" => Self::new(3, Course::Saturation(Case::HotPartition)),
            _ => return None,
        })
    }

    fn with_lasting_fault(name: &str) -> Option<Self> {
        let kind = match name {
            "isolated" => FaultKind::Isolate,
            "link" => FaultKind::CutLink,
            "one-way" => FaultKind::CutOneWay,
            "no-outbound" => FaultKind::NoOutbound,
            "blocked-port" => FaultKind::BlockedPort,
            "hanging-syncs" => FaultKind::HangingSyncs,
            "paused" => FaultKind::Pause,
            "returning" => FaultKind::SlowLinks,
            "replaced-disks" => FaultKind::ReplaceDisks,
            "full-disk" => FaultKind::NoSpace,
            "out-of-files" => FaultKind::OutOfFiles,
            "slow-disk" => FaultKind::SlowSyncs,
            "slow-network" => FaultKind::SlowNetwork,
            "all-outage" => FaultKind::OutageOfAll,
            "all-stall" => FaultKind::StallOfAll,
            "all-slow" => FaultKind::SlowSyncsOfAll,
            _ => return None,
        };
        Some(Self::new(3, Course::Lasting(kind)))
    }

    pub(super) fn setup(self, random: &mut Random) -> Setup {
        let applies =
            |kind: &FaultKind| self.brokers > 1 || kind.pauses() || !kind.separates_brokers();
        let mut events: Vec<_> =
            self.faults.iter().copied().filter(applies).map(Event::Fault).collect();
        events.extend(self.events.iter().cycle().take(events.len()));
        let drawn = PACES[random.below(PACES.len() as u64) as usize];
        let (gap_max, fault_millis_max) = self.pace.unwrap_or(drawn);
        let is_busy = self.applications.is_some_and(|all| all.pause_millis.1 <= 10);
        let setup = Setup {
            brokers: self.brokers,
            voters: self.brokers.min(3),
            is_standalone: self.brokers == 1,
            racks: 0,
            log_dirs: &["/data"],
            balance: "off",
            // Simulated links are slow, so only a long wait gives a leader a spare follower.
            gather_millis: if is_busy { &[500] } else { &[20, 200, 500] },
            replays: self.applications.is_some_and(|all| all.replays == Replays::Sometimes),
            topics: Vec::new(),
            initial_topics: 0,
            gap_max,
            fault_millis_max,
            lag_millis: one_of(random, &[2_000, 5_000, 30_000]),
            lasting_percent: one_of(random, &[5, 20, 50]),
            events,
            applications: self.applications,
            has_static_quorum: matches!(self.course, Course::BurstOnSlowDisks | Course::Restore(_)),
            ..Setup::draw(random)
        };
        match self.course {
            Course::Balancing => Setup {
                balance: "on",
                absent_millis: 2_000,
                settings: balancing::SETTINGS,
                ..setup
            },
            Course::Lasting(kind) => Setup {
                events: vec![Event::Fault(kind)],
                settings: lasting_faults::SETTINGS,
                ..setup
            },
            Course::Saturation(_) => Setup {
                events: vec![Event::Fault(FaultKind::SlowNetwork)],
                settings: saturation::SETTINGS,
                ..setup
            },
            Course::Replaced => {
                Setup { events: vec![Event::Fault(FaultKind::NoOutbound)], ..setup }
            }
            // A run with such an action has a mirror.
            Course::Planned => Setup { mirror_actions: vec![MirrorAction::ALL[0].0], ..setup },
            Course::Restore(_) => {
                Setup { successors: self.brokers, settings: RESTORE_SETTINGS, ..setup }
            }
            _ => setup,
        }
    }

    /// Whether its checks bound times or count elections, or its steps rely on the brokers' timers.
    pub(super) const fn measures_time(self) -> bool {
        !matches!(self.course, Course::Burst | Course::BurstAfterLoss | Course::BurstOnSlowDisks)
    }

    /// Called before the mirror and the applications start.
    pub(super) fn prepare(self, world: &Rc<World>) {
        if matches!(self.course, Course::Planned | Course::PlannedOnSlowDisks) {
            planned::watch(world);
        }
    }

    pub(super) async fn run(self, world: &Rc<World>, plan: &RunOptions) {
        match self.course {
            Course::Balancing => {
                world.require("balancing", TIMEOUT, balancing::run(world, plan)).await
            }
            Course::Lasting(kind) => {
                world
                    .require(
                        "liveness",
                        TIMEOUT,
                        lasting_faults::run(world, kind, self.replicas, plan.seed),
                    )
                    .await;
            }
            Course::Saturation(case) => {
                world.require("run", TIMEOUT, saturation::run(world, case, plan.seed)).await;
            }
            Course::Deposed => {
                world.require("liveness", TIMEOUT, deposed::run(world, self.replicas)).await
            }
            Course::Replaced => {
                world.require("liveness", TIMEOUT, deposed::return_replaced(world)).await
            }
            Course::Planned => world.require("liveness", TIMEOUT, planned::run(world)).await,
            Course::PlannedOnSlowDisks => {
                world.require("liveness", TIMEOUT, planned::stop_on_slow_disks(world)).await;
            }
            Course::Restore(loss) => restore::run_preset(world, loss).await,
            _ => self.run_burst(world, plan.millis).await,
        }
    }

    async fn run_burst(self, world: &Rc<World>, millis: u64) {
        // Gives the faults something to destroy.
        sleep(500).await;
        admin::refresh_view(world).await;
        match self.course {
            Course::BurstAfterLoss => {
                faults::start(world, FaultKind::LoseBroker, world.pick_broker(), FOREVER)
            }
            Course::BurstOnSlowDisks => world.nodes().into_iter().for_each(|node| {
                faults::start_exactly(world, FaultKind::SlowSyncs, (node, node), 0, millis);
            }),
            Course::Rot => return rot(world, millis).await,
            _ => {}
        }
        // The two candidates must not learn of each other.
        let has_two_candidates = self.faults.contains(&FaultKind::PowerLossAfterVote);
        let _no_relay = has_two_candidates.then(|| PlantedBug::NoRelay.activate());
        if world.setup.has_tiered_storage() {
            faults::start(world, FaultKind::ObjectStore, 1, millis);
        }
        burst(world, millis).await;
        applications::finish(world).await;
        corruption::check_repaired(world).await;
        if recover(world).await {
            applications::record_replicas(world).await;
            settling::check(world).await;
        }
    }
}

/// Draws events for this long, and then ends all faults but the loss of a broker.
async fn burst(world: &Rc<World>, millis: u64) {
    let end = now() + millis;
    tuning::set_burst(true);
    while now() < end {
        start_event(world);
        sleep(world.below(world.setup.gap_max).min(end - now())).await;
    }
    tuning::set_burst(false);
    world.quiet.set(true);
    wait_until(20_000, || {
        faults::end(world, |fault| fault.kind != FaultKind::LoseBroker);
        world.events_running.get() == 0
    })
    .await;
}

async fn rot(world: &Rc<World>, millis: u64) {
    burst(world, millis / 2).await;
    if corruption::damage_sole_replica(world).await.is_none() {
        world.fail("run", "no batch was damaged");
    }
    sleep(1_000).await;
    burst(world, millis / 2).await;
    applications::finish_if_possible(world).await;
}
