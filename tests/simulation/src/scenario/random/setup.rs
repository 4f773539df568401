//! Draws a run's cluster, topics, pacing and event weights from the seed.
//!
//! Each seed enables only some kinds of events (swarm testing): a rare combination is then frequent in a few
//! seeds, and events that would hide its effect are absent.

mod additions;

use std::collections::BTreeMap;
use std::fmt;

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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum TopicKind {
    Plain,
    Compacted,
    Transactional,
    Tiered,
}

#[derive(Clone, Debug)]
pub(super) struct TopicSpec {
    pub name: String,
    pub kind: TopicKind,
    pub partitions: i32,
    pub replicas: i32,
    pub min_isr: i32,
    pub page_cache: bool,
    pub segment_bytes: u32,
    /// The longest pause between two batches. An idle topic has none, and is written only by probes.
    pub pause_max: Option<u64>,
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
    /// How many of the first topics have a kind that a feature needs.
    pub reserved_topics: usize,
    pub rounds: u64,
    pub burst_events_max: u64,
    pub gap_max: u64,
    pub fault_millis_max: u64,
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
    /// The longest time for which a transaction stays open.
    pub transaction_millis: u64,
    /// The brokers of a second cluster, which restores this one from the store.
    pub successors: i32,
    /// `controller.quorum.voters` lists the voters.
    pub has_static_quorum: bool,
    /// These override all other broker settings.
    pub settings: &'static str,
}

fn one_of<T: Copy>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize]
}

impl Setup {
    pub(super) fn draw(random: &mut Random) -> Self {
        let brokers = one_of(random, &[1, 2, 3, 3, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7]);
        let page_cache_percent = one_of(random, &[0, 0, 50, 100]);
        let idle_percent = one_of(random, &[0, 30, 30, 100]);
        let topics = (0..TOPICS)
            .map(|index| TopicSpec::draw(random, index, brokers, page_cache_percent, idle_percent))
            .collect();
        Self {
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
            lasting_percent: one_of(random, &[5, 20, 50]),
            focus_percent: one_of(random, &[0, 60, 90]),
            events: draw_events(random),
            mirror_actions: Vec::new(),
            table_lag: None,
            applications: None,
            has_dedicated_controllers: false,
            transaction_millis: 300,
            successors: 0,
            has_static_quorum: false,
            settings: "",
            is_standalone: false,
            gather_millis: &[20, 200, 500],
            fault_millis_max: 30_000,
        }
    }

    /// Three brokers, no events, and one table whose topic is written only by probes.
    pub(super) fn for_commits(random: &mut Random) -> Self {
        let topic = TopicSpec {
            name: "t0".to_owned(),
            kind: TopicKind::Plain,
            partitions: 2,
            replicas: 3,
            min_isr: 2,
            page_cache: false,
            segment_bytes: 1 << 20,
            pause_max: None,
        };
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
        let has = |kind| self.topics.iter().any(|topic| topic.kind == kind);
        // A repair may need the backup.
        has(TopicKind::Tiered)
            || self.successors > 0
            || self.has(Feature::DeniedDeletes)
            || self.has(Feature::NoConditionalWrites)
            || self.has(Feature::RepairFromBackup)
            || self.applications.is_some_and(|applications| applications.tiered_storage)
            || has(TopicKind::Compacted) && self.has_fault(|kind| kind == FaultKind::BitRot)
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

impl TopicSpec {
    fn draw(
        random: &mut Random,
        index: usize,
        brokers: i32,
        page_cache_percent: u64,
        idle_percent: u64,
    ) -> Self {
        use TopicKind::{Compacted, Plain, Tiered, Transactional};
        let kind = one_of(random, &[Plain, Plain, Plain, Plain, Compacted, Transactional, Tiered]);
        let replicas = one_of(random, &[1, 2, 3, 3, 3, 3, 4, 5]).min(brokers);
        let is_idle = random.below(100) < idle_percent;
        Self {
            name: format!("t{index}"),
            kind,
            partitions: one_of(random, &[1, 1, 2, 3]),
            replicas,
            min_isr: one_of(random, &[1, 1, 1, 2, 2, replicas]).min(replicas),
            // The search for surviving copies does not see transaction markers.
            page_cache: kind != Transactional && random.below(100) < page_cache_percent,
            segment_bytes: if kind == Plain && random.one_in(2) { 1 << 20 } else { 3_000 },
            pause_max: (!is_idle).then(|| one_of(random, &[150, 500, 1_000])),
        }
    }

    /// Whether its cleanup policy includes `delete`.
    pub(super) fn has_retention(&self) -> bool {
        self.kind != TopicKind::Compacted || self.partitions == 1
    }

    pub(super) fn configs(&self) -> Vec<(&'static str, String)> {
        let durability = if self.page_cache { "page-cache" } else { "fsync" };
        let of_kind: &[_] = match self.kind {
            // Only this policy allows a trim.
            TopicKind::Compacted if self.has_retention() => {
                &[("cleanup.policy", "compact,delete"), ("min.cleanable.dirty.ratio", "0.01")]
            }
            TopicKind::Compacted => {
                &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01")]
            }
            TopicKind::Tiered => {
                &[("remote.storage.enable", "true"), ("local.retention.bytes", "4000")]
            }
            TopicKind::Plain | TopicKind::Transactional => &[],
        };
        let mut configs = vec![
            ("internal.segment.bytes", self.segment_bytes.to_string()),
            ("min.insync.replicas", self.min_isr.to_string()),
            ("ottla.durability", durability.to_owned()),
        ];
        configs.extend(of_kind.iter().map(|(key, value)| (*key, (*value).to_owned())));
        configs
    }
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
