//! The presets of the random scenario: fixed clusters and busy applications under some of its faults.
//!
//! A run has one burst of the requested length. All faults then end, and the applications must finish before
//! the operator does anything.

use std::rc::Rc;

use super::actions::Action;
use super::faults::{self, FOREVER, FaultKind};
use super::setup::{Event, Setup};
use super::world::{World, now, sleep, wait_until};
use super::{admin, applications, corruption, recover, start_event};
use crate::applications::Applications;
use crate::random::Random;
use crate::workload::Replays;

/// Every preset has these, as often as they are listed.
const FAULTS: [FaultKind; 13] = [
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
];
const CUTS: [FaultKind; 3] = [FaultKind::Isolate, FaultKind::CutLink, FaultKind::CutOneWay];
const MOVES: &[Event] = &[
    Event::Action(Action::Move),
    Event::Action(Action::ChangeFactor),
    Event::Action(Action::Cancel),
    Event::Action(Action::ElectPreferred),
];
/// The longest gap between events, and the longest fault. Most seeds restart brokers faster than an election,
/// and some leave time to make progress.
const PACES: [(u64, u64); 4] = [(700, 500), (700, 500), (1_600, 1_200), (3_000, 2_000)];

/// What a preset fixes. The seed draws the rest.
#[derive(Clone, Copy, Debug)]
pub struct Preset {
    /// A single broker is standalone.
    brokers: i32,
    applications: Applications,
    /// These make up about half of the events.
    events: &'static [Event],
    /// One broker is lost at the start. The others must stay available, whichever changes are accepted.
    loses_broker: bool,
    /// Without it, the seed picks one of [`PACES`].
    pace: Option<(u64, u64)>,
}

impl Preset {
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let on = |brokers: i32, applications| Self {
            brokers,
            applications: Applications { replicas: brokers.min(3), ..applications },
            events: &[],
            loses_broker: false,
            pace: None,
        };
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
                loses_broker: true,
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

    pub(super) fn setup(self, random: &mut Random) -> Setup {
        let cuts = CUTS.into_iter().filter(|_| self.brokers > 1);
        let mut events: Vec<_> = FAULTS.into_iter().chain(cuts).map(Event::Fault).collect();
        events.extend(self.events.iter().cycle().take(events.len()));
        let drawn = PACES[random.below(PACES.len() as u64) as usize];
        let (gap_max, fault_millis_max) = self.pace.unwrap_or(drawn);
        Setup {
            brokers: self.brokers,
            voters: self.brokers.min(3),
            is_standalone: self.brokers == 1,
            racks: 0,
            log_dirs: &["/data"],
            balance: "off",
            // Simulated links are slow, so only a long wait gives a leader a spare follower.
            gather_millis: if self.applications.pause_millis.1 <= 10 {
                &[500]
            } else {
                &[20, 200, 500]
            },
            replays: self.applications.replays == Replays::Sometimes,
            topics: Vec::new(),
            initial_topics: 0,
            gap_max,
            fault_millis_max,
            events,
            applications: Some(self.applications),
            ..Setup::draw(random)
        }
    }

    pub(super) async fn run(self, world: &Rc<World>, millis: u64) {
        // Gives the faults something to destroy.
        sleep(500).await;
        admin::refresh_view(world).await;
        if self.loses_broker {
            faults::start(world, FaultKind::LoseBroker, world.pick_broker(), FOREVER);
        }
        if self.applications.tiered_storage {
            faults::start(world, FaultKind::ObjectStore, 1, millis);
        }
        let end = now() + millis;
        while now() < end {
            start_event(world);
            sleep(world.below(world.setup.gap_max).min(end - now())).await;
        }
        world.quiet.set(true);
        wait_until(20_000, || {
            faults::end(world, |fault| fault.kind != FaultKind::LoseBroker);
            world.events_running.get() == 0
        })
        .await;
        applications::finish(world).await;
        corruption::check_repaired(world).await;
        if recover(world).await {
            applications::record_replicas(world).await;
        }
    }
}
