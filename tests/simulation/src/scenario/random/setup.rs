//! Draws a run's cluster, topics, pacing and event weights from the seed.
//!
//! Each seed enables only some kinds of events (swarm testing): a rare combination is then frequent in a few
//! seeds, and events that would hide its effect are absent.

mod additions;
mod topic_spec;

use std::collections::BTreeMap;
use std::fmt;

use self::topic_spec::Tendencies;
pub(super) use self::topic_spec::{SMALL_SEGMENT, TopicSpec, Transactions};
use super::actions::Action;
use super::faults::FaultKind;
use super::features::{Feature, Features};
use super::memory::Budget;
use super::mirroring::actions::MirrorAction;
use crate::applications::Applications;
use crate::random::Random;

/// With an internal topic, may-stop can still name every topic.
const TOPICS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Action(Action),
    Fault(FaultKind),
}

#[derive(Debug)]
pub(super) struct Setup {
    pub features: Features,
    pub brokers: i32,
    pub voters: i32,
    /// The voters are nodes of their own, whose ids follow those of all possible brokers.
    pub has_dedicated_controllers: bool,
    /// The only broker has no controller listener, as by default.
    pub is_standalone: bool,
    /// 0 means that brokers have no rack.
    pub racks: i32,
    pub log_dirs: &'static [&'static str],
    pub balance: &'static str,
    pub absent_millis: u64,
    pub lag_millis: u64,
    /// The values of `ottla.replica.gather.ms`, of which each broker has one.
    pub gather_millis: &'static [u64],
    pub replays: bool,
    pub topics: Vec<TopicSpec>,
    /// Actions create the other topics.
    pub initial_topics: usize,
    /// How many of the first topics have a property that a feature needs.
    pub reserved_topics: usize,
    pub rounds: u64,
    pub burst_events_max: u64,
    pub gap_max: u64,
    pub fault_millis_max: u64,
    /// The longest time by which a quiet period is drawn out before its checks.
    pub quiet_millis_max: u64,
    /// How many rounds have one long fault instead of a burst.
    pub long_fault_percent: u64,
    /// How many faults outlast their burst.
    pub lasting_percent: u64,
    /// How often an event takes the previous event's partition or one of its brokers.
    pub focus_percent: u64,
    /// Each event appears as often as its weight says.
    pub events: Vec<Event>,
    /// Weighted like the events. Empty in a run without a mirror.
    pub mirror_actions: Vec<MirrorAction>,
    /// `ottla.iceberg.lag.ms`, in a run with tables.
    pub table_lag: Option<u64>,
    pub applications: Option<Applications>,
    /// The brokers of a second cluster, which restores this one from the store.
    pub successors: i32,
    /// `controller.quorum.voters` lists the voters.
    pub has_static_quorum: bool,
    /// These override all other broker settings.
    pub settings: &'static str,
}

pub(super) fn one_of<T: Copy>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize]
}

impl Setup {
    pub(super) fn draw(random: &mut Random) -> Self {
        let brokers = one_of(random, &[1, 2, 3, 3, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7]);
        let run = Tendencies::draw(random, brokers);
        let topics = (0..TOPICS).map(|index| TopicSpec::draw(random, index, run)).collect();
        let mut setup = Self {
            features: Features::default(),
            reserved_topics: 0,
            brokers,
            voters: one_of(random, &[1, 3, 3, 3, 3, 5, 5]).min(brokers),
            racks: one_of(random, &[0, 0, 2, 3, brokers]),
            log_dirs: one_of(random, &[&["/data"][..], &["/data", "/disk2"]]),
            balance: one_of(random, &["on", "on", "repair", "off", "off"]),
            absent_millis: one_of(random, &[2_000, 6_000, 900_000]),
            lag_millis: one_of(random, &[2_000, 5_000, 30_000]),
            replays: random.one_in(8),
            topics,
            initial_topics: one_of(random, &[1, 2, 2, 3]),
            rounds: random.between(2..5),
            burst_events_max: one_of(random, &[6, 12, 24]),
            gap_max: one_of(random, &[40, 150, 400, 1_200]),
            long_fault_percent: 25,
            lasting_percent: one_of(random, &[5, 20, 50]),
            focus_percent: one_of(random, &[0, 60, 90]),
            events: draw_events(random),
            mirror_actions: Vec::new(),
            table_lag: None,
            applications: None,
            has_dedicated_controllers: false,
            successors: 0,
            has_static_quorum: false,
            settings: "",
            is_standalone: false,
            gather_millis: &[20, 200, 500],
            fault_millis_max: 30_000,
            quiet_millis_max: 3_000,
        };
        if run.is_tiny {
            setup.prefer_long_outages(random);
        }
        setup
    }

    /// Few events, of which many take a broker away for longer than its leaders wait for it.
    fn prefer_long_outages(&mut self, random: &mut Random) {
        let outages = [FaultKind::Kill, FaultKind::Isolate].map(Event::Fault);
        let count = 2 + self.events.len();
        self.events.extend(outages.iter().cycle().take(count));
        self.burst_events_max = one_of(random, &[2, 4]);
        self.gap_max = one_of(random, &[1_200, 3_000]);
        self.long_fault_percent = 60;
        self.lasting_percent = 70;
        self.quiet_millis_max = 12_000;
        self.lag_millis = one_of(random, &[1_000, 2_000]);
        self.initial_topics = self.initial_topics.max(2);
    }

    /// Three brokers, no events, and one table whose topic is written only by probes.
    pub(super) fn for_commits(random: &mut Random) -> Self {
        let topic = TopicSpec::plain("t0".to_owned(), 2, 3);
        Self {
            brokers: 3,
            voters: 3,
            racks: 0,
            balance: "off",
            lag_millis: 2_000,
            replays: false,
            topics: vec![topic],
            initial_topics: 1,
            events: Vec::new(),
            table_lag: Some(500),
            ..Self::draw(random)
        }
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    pub(super) fn budget(&self) -> Budget {
        if self.has(Feature::SmallMemory) { Budget::Small } else { Budget::Ample }
    }

    pub(super) const fn has_tables(&self) -> bool {
        self.table_lag.is_some()
    }

    pub(super) fn has_fault(&self, matches: impl Fn(FaultKind) -> bool) -> bool {
        self.events.iter().any(|event| matches!(event, Event::Fault(kind) if matches(*kind)))
    }

    pub(super) fn has_tiered_storage(&self) -> bool {
        let has = |property: fn(&TopicSpec) -> bool| self.topics.iter().any(property);
        // A repair may need the backup.
        has(TopicSpec::is_tiered)
            || self.successors > 0
            || self.has(Feature::DeniedDeletes)
            || self.has(Feature::NoConditionalWrites)
            || self.has(Feature::RepairFromBackup)
            || self.applications.is_some_and(|applications| applications.tiered_storage)
            || has(TopicSpec::is_compacted) && self.has_fault(|kind| kind == FaultKind::BitRot)
    }
}

/// Whether it could destroy the last intact copy of a damaged batch.
const fn reduces_copies(event: &Event) -> bool {
    match event {
        Event::Action(one) => matches!(one, Action::ChangeFactor | Action::ElectUnclean),
        Event::Fault(kind) => kind.destroys(),
    }
}

fn draw_events(random: &mut Random) -> Vec<Event> {
    let mut events = Vec::new();
    while events.is_empty() {
        let action_percent = one_of(random, &[0, 15, 30, 60]);
        let fault_percent = one_of(random, &[0, 8, 15, 15, 40]);
        let actions = Action::ALL.map(|(one, rank)| (Event::Action(one), rank, action_percent));
        let faults = FaultKind::ALL.map(|(one, rank)| (Event::Fault(one), rank, fault_percent));
        for (event, frequency, percent) in actions.into_iter().chain(faults) {
            if random.below(100) < percent * frequency {
                let weight = frequency * one_of(random, &[1, 2, 5]);
                events.extend((0..weight).map(|_| event));
            }
        }
    }
    if events.iter().any(reduces_copies) {
        events.retain(|event| *event != Event::Fault(FaultKind::BitRot));
    }
    events
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { brokers, voters, racks, log_dirs, balance, absent_millis, .. } = self;
        let Self { lag_millis, replays, gap_max, focus_percent, features, .. } = self;
        writeln!(
            f,
            "setup: brokers={brokers} voters={voters} racks={racks} log.dirs={log_dirs:?} \
             balance={balance} absent.ms={absent_millis} lag.ms={lag_millis} replays={replays} \
             gap.ms={gap_max} focus={focus_percent}% features={features}"
        )?;
        self.topics.iter().try_for_each(|topic| writeln!(f, "    {topic:?}"))?;
        if self.has_dedicated_controllers {
            writeln!(f, "    the voters are dedicated controllers")?;
        }
        self.applications.iter().try_for_each(|all| writeln!(f, "    {all:?}"))?;
        let mut weights = BTreeMap::<String, u32>::new();
        for event in &self.events {
            let name = match event {
                Event::Action(action) => format!("{action:?}"),
                Event::Fault(kind) => format!("{kind:?}"),
            };
            *weights.entry(name).or_default() += 1;
        }
        write!(f, "    weights: {weights:?}")
    }
}
