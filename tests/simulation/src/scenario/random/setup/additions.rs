//! Changes a drawn setup for each of the run's features.
//!
//! Features must combine, so each gets its own topic unless one has the property that both need. Events are removed only after all
//! were added, so that no feature brings back what another one cannot have.

use super::topic_spec::{Cleanup, SMALL_SEGMENT};
use super::{Event, Setup, TopicSpec, Transactions, one_of, reduces_copies};
use crate::applications::Applications;
use crate::group_members::GroupProtocol;
use crate::random::Random;
use crate::scenario::random::actions::Action;
use crate::scenario::random::faults::FaultKind;
use crate::scenario::random::features::{Feature, Features};
use crate::scenario::random::mirroring::actions::MirrorAction;
use crate::scenario::random::shared_faults;
use crate::workload::Replays;

/// What a feature needs of a topic. The topic keeps its other properties, if they allow this one.
#[derive(Clone, Copy)]
enum Property {
    Compacted,
    Tiered,
    Transactional,
}

impl Property {
    fn is_of(self, topic: &TopicSpec) -> bool {
        match self {
            Self::Compacted => topic.is_compacted(),
            Self::Tiered => topic.is_tiered(),
            Self::Transactional => topic.has_transactions(),
        }
    }

    fn give_to(self, topic: &mut TopicSpec, random: &mut Random) {
        match self {
            _ if self.is_of(topic) => {}
            Self::Compacted => {
                topic.cleanup = one_of(random, &[Cleanup::Compact, Cleanup::Both]);
                topic.local_bytes = None;
            }
            Self::Tiered => {
                topic.cleanup = Cleanup::Delete;
                topic.local_bytes = Some(4_000);
            }
            Self::Transactional => {
                topic.transactions = Some(Transactions::draw(random));
                topic.page_cache = false;
            }
        }
    }
}

impl Setup {
    pub(in crate::scenario::random) fn with(
        mut self,
        features: Features,
        random: &mut Random,
    ) -> Self {
        features.iter().for_each(|feature| self.add(feature, random));
        features.iter().for_each(|feature| self.remove_events_for(feature));
        self.initial_topics = self.initial_topics.max(self.reserved_topics);
        Self { features, ..self }
    }

    fn add(&mut self, feature: Feature, random: &mut Random) {
        match feature {
            Feature::DedicatedControllers => self.add_controllers(random),
            Feature::NewControllers => {
                self.add_controllers(random);
                let actions = [Action::AddController, Action::ChangeVoters];
                self.events.extend(actions.map(Event::Action));
            }
            Feature::ManualDrains => {
                self.brokers = self.brokers.max(4);
                self.events.push(Event::Action(Action::EmptyBroker));
            }
            Feature::EvenFactors => self.add_even_factors(random),
            Feature::StaleElections => self.add_stale_elections(random),
            Feature::Clone | Feature::LostMajority => self.require_three_voters(),
            Feature::InterruptedMoves => self.add_interrupted_moves(random),
            Feature::EarlierLogs => {
                let topic = self.reserve_busy_topic(Property::Compacted, random);
                Property::Transactional.give_to(topic, random);
                let compact = Event::Action(Action::Compact);
                self.add_main_events(&[Event::Fault(FaultKind::EarlierLogs), compact]);
            }
            Feature::AcceptedLoss => {
                self.reserve_topic(Property::Transactional, random).pause_max = Some(500);
            }
            Feature::BitRotAndLostDisks => self.add_bit_rot_and_lost_disks(),
            Feature::RepairFromBackup => {
                self.brokers = self.brokers.max(2);
                let topic = self.reserve_busy_topic(Property::Compacted, random);
                (topic.replicas, topic.page_cache) = (topic.replicas.max(2), false);
            }
            Feature::DeniedDeletes => {
                self.reserve_topic(Property::Compacted, random);
            }
            Feature::InterruptedCompactions => {
                self.reserve_busy_topic(Property::Compacted, random).page_cache = false;
                let power_loss = Event::Fault(FaultKind::PowerLossAfterCompaction);
                self.add_main_events(&[power_loss, Event::Action(Action::Compact)]);
            }
            Feature::InterruptedTransfers => self.add_interrupted_transfers(random),
            Feature::VanishedObjects => {
                self.reserve_busy_topic(Property::Tiered, random);
                self.add_events(&[Event::Fault(FaultKind::VanishedObject)]);
            }
            Feature::UnmountedStore => {
                self.reserve_busy_topic(Property::Tiered, random);
                let unmount = Event::Fault(FaultKind::UnmountStore);
                self.add_main_events(&[unmount, Event::Fault(FaultKind::Kill), unmount]);
            }
            Feature::Restore => {
                self.reserve_busy_topic(Property::Tiered, random);
                self.successors = one_of(random, &[1, 3]);
            }
            Feature::OldCopiesOfAll => {
                self.reserve_busy_topic(Property::Tiered, random);
            }
            Feature::Expiry => {
                self.replays = false;
                (self.topics[0].segment_bytes, self.topics[0].pause_max) =
                    (SMALL_SEGMENT, Some(150));
                self.add_events(&[Event::Fault(FaultKind::PowerLoss), Event::Action(Action::Move)]);
            }
            // A conflict with a default shows only when a broker opens the topic again.
            Feature::ConflictingDefaults => {
                let change = Event::Action(Action::ChangeDefaults);
                self.add_events(&[change, Event::Fault(FaultKind::Kill), change]);
            }
            Feature::Freezes => self.add_events(&[Event::Fault(FaultKind::Freeze)]),
            Feature::SlowMachines => {
                let of_one = [
                    FaultKind::SlowNetwork,
                    FaultKind::SlowSyncs,
                    FaultKind::SaturatedDisk,
                    FaultKind::LimitedDisk,
                ];
                let faults = of_one.into_iter().chain(shared_faults::KINDS);
                self.add_events(&Vec::from_iter(faults.map(Event::Fault)));
            }
            Feature::Mirror => self.add_mirror(random),
            Feature::Tables => self.add_tables(random),
            Feature::Applications => self.add_applications(random),
            Feature::ControllerClients => self.add_events(&[Event::Action(Action::UseController)]),
            Feature::Mistakes => self.add_events(&[Event::Action(Action::MakeMistake)]),
            Feature::SmallMemory => self.add_events(&[Event::Fault(FaultKind::BorrowedMemory)]),
            Feature::NoConditionalWrites
            | Feature::OldCopyOfOne
            | Feature::Secret
            | Feature::RestApi
            | Feature::InitialUsers
            | Feature::EarlyExpiry => {}
        }
    }

    fn remove_events_for(&mut self, feature: Feature) {
        use Action::{ChangeFactor, CreateTopic, DeleteTopic, GrowTopic};
        match feature {
            Feature::StaleElections => self.remove_events(&[], &[FaultKind::BitRot]),
            // They need their topic. Without a tiered one, a broker takes an empty store for a new one.
            Feature::RepairFromBackup | Feature::DeniedDeletes | Feature::UnmountedStore => {
                self.remove_events(&[DeleteTopic], &[]);
            }
            // After a broker's loss, the backup may lack new partitions for two minutes.
            Feature::Restore => self.remove_events(&[CreateTopic, GrowTopic, DeleteTopic], &[]),
            // Retention could delete the copy that a repair needs.
            Feature::Expiry => self.remove_events(&[], &[FaultKind::ClockJump, FaultKind::BitRot]),
            // That fault tears objects, and a commit relies on an atomic write.
            Feature::Tables => self.remove_events(&[], &[FaultKind::ObjectStore]),
            // Only an unclean election may lose their records, so no disk with a sole replica is destroyed.
            Feature::Applications if self.brokers < 3 => {
                self.events.retain(|event| !matches!(event, Event::Fault(kind) if kind.destroys()));
            }
            Feature::Applications if self.has_fault(FaultKind::destroys) => {
                self.remove_events(&[ChangeFactor], &[]);
            }
            _ => {}
        }
    }

    fn add_controllers(&mut self, random: &mut Random) {
        self.has_dedicated_controllers = true;
        self.voters = one_of(random, &[1, 3, 3]);
    }

    /// A witness needs controllers that outlast a broker.
    fn add_even_factors(&mut self, random: &mut Random) {
        match self.has_dedicated_controllers {
            true => self.brokers = self.brokers.max(2),
            false => self.require_three_voters(),
        }
        for topic in &mut self.topics {
            topic.replicas = if self.brokers >= 4 { one_of(random, &[2, 4]) } else { 2 };
            let half = topic.replicas / 2;
            topic.min_isr = one_of(random, &[1, half, half, half, half + 1]);
        }
        let faults = [FaultKind::Kill, FaultKind::PowerLoss, FaultKind::Isolate];
        self.add_events(&faults.map(Event::Fault));
        let actions = [Action::FailHolder, Action::FailHolder, Action::RepeatWitnessCommands];
        self.add_events(&actions.map(Event::Action));
        self.events.extend(random.one_in(3).then_some(Event::Action(Action::SwitchWitnesses)));
    }

    /// The controllers keep their majority while most brokers are down.
    fn add_stale_elections(&mut self, random: &mut Random) {
        self.add_controllers(random);
        self.brokers = self.brokers.clamp(3, 5);
        let topic = self.reserve_topic(Property::Transactional, random);
        (topic.page_cache, topic.replicas, topic.min_isr) = (false, 3, topic.min_isr.min(3));
        self.initial_topics = self.initial_topics.min(2);
        self.add_events(&[Event::Action(Action::ElectStale)]);
    }

    /// Only these two faults spare the last intact copy of a damaged batch.
    fn add_bit_rot_and_lost_disks(&mut self) {
        use FaultKind::{BitRot, LoseBroker, ReplaceDisks};
        self.require_three_voters();
        let topic = &mut self.topics[0];
        (topic.replicas, topic.page_cache) = (topic.replicas.max(3), false);
        (topic.segment_bytes, topic.pause_max) = (SMALL_SEGMENT, Some(500));
        self.events.retain(|event| !reduces_copies(event));
        let faults = [BitRot; 9].into_iter().chain([ReplaceDisks, ReplaceDisks, LoseBroker]);
        self.add_main_events(&faults.map(Event::Fault).collect::<Vec<_>>());
    }

    /// The mirror's topics take the place of the initial ones but the first.
    fn add_mirror(&mut self, random: &mut Random) {
        self.initial_topics = 1;
        // These make replicas recover, truncate and copy their logs.
        let faults = [FaultKind::PowerLoss, FaultKind::Isolate].map(Event::Fault);
        let events = faults.into_iter().chain([Event::Action(Action::Move)]);
        self.events.extend(events.cycle().take(3 + self.events.len() / 4));
        while self.mirror_actions.is_empty() {
            for (action, frequency) in MirrorAction::ALL {
                let weight = frequency * one_of(random, &[0, 1, 2]);
                self.mirror_actions.extend((0..weight).map(|_| action));
            }
        }
    }

    fn add_tables(&mut self, random: &mut Random) {
        self.table_lag = Some(one_of(random, &[2_000, 4_000]));
        let actions = [
            Action::SwitchTable,
            Action::RenameTable,
            Action::RepartitionTable,
            Action::EraseRows,
            Action::Move,
            Action::Trim,
        ];
        let faults = FaultKind::OF_STORE.into_iter().chain([FaultKind::Kill, FaultKind::PowerLoss]);
        let scale = 1 + self.events.len() / 20;
        for event in actions.into_iter().map(Event::Action).chain(faults.map(Event::Fault)) {
            let weight = scale * one_of(random, &[0_usize, 1, 1, 2]);
            self.events.extend((0..weight).map(|_| event));
        }
    }

    /// Their topics take the place of the initial ones but the first.
    fn add_applications(&mut self, random: &mut Random) {
        let kinds = random.between(1..8);
        let groups = kinds & 1 != 0;
        // The presets and the migrating groups have classic members too.
        let is_classic = random.one_in(8);
        // Only an unclean election may lose their records, and a destroyed disk may have the only copy.
        let is_even = self.topics.iter().all(|topic| topic.replicas % 2 == 0);
        let replicas = if is_even && !self.has_fault(FaultKind::destroys) { 2 } else { 3 };
        self.applications = Some(Applications {
            groups,
            group_protocol: (groups && !is_classic).then(|| GroupProtocol::draw(random)),
            transactions: kinds & 2 != 0,
            share_group: kinds & 4 != 0,
            replays: if self.replays { Replays::Sometimes } else { Replays::Never },
            pause_millis: (1_000, 3_000),
            ..Applications::new(self.brokers.min(replicas))
        });
        self.initial_topics = 1;
    }

    /// The first topic with this property, which exists from the start and keeps it.
    fn reserve_topic(&mut self, property: Property, random: &mut Random) -> &mut TopicSpec {
        let reserved = &self.topics[..self.reserved_topics];
        let index = reserved.iter().position(|topic| property.is_of(topic));
        let index = index.unwrap_or(reserved.len());
        self.reserved_topics = self.reserved_topics.max(index + 1);
        property.give_to(&mut self.topics[index], random);
        &mut self.topics[index]
    }

    fn reserve_busy_topic(&mut self, property: Property, random: &mut Random) -> &mut TopicSpec {
        self.initial_topics = self.initial_topics.min(2);
        let topic = self.reserve_topic(property, random);
        topic.partitions = topic.partitions.min(2);
        topic.segment_bytes = SMALL_SEGMENT;
        topic.pause_max = Some(150);
        topic
    }

    fn require_three_voters(&mut self) {
        (self.brokers, self.voters) = (self.brokers.max(3), self.voters.max(3));
    }

    /// Adds events that together make up about a quarter of all.
    fn add_events(&mut self, events: &[Event]) {
        let count = events.len() + self.events.len() / 3;
        self.events.extend(events.iter().cycle().take(count));
    }

    /// New replicas copy a log that compaction does not shrink to one chunk.
    fn add_interrupted_transfers(&mut self, random: &mut Random) {
        self.reserve_busy_topic(Property::Compacted, random).keys.keys = 1_000;
        let outage = Event::Fault(FaultKind::OutageDuringTransfer);
        self.add_main_events(&[outage, Event::Action(Action::Move)]);
    }

    fn add_interrupted_moves(&mut self, random: &mut Random) {
        use FaultKind::{FailingCalls, OutageDuringMove, PowerLossInCall, ReplaceSecondDisk};
        self.log_dirs = &["/data", "/disk2"];
        // The run's other checks are prepared only for the faults that it has drawn.
        let mut parts = vec![FailingCalls, PowerLossInCall];
        if !self.has_fault(|kind| kind == FaultKind::BitRot) && !random.one_in(3) {
            parts.push(ReplaceSecondDisk);
        }
        self.events.extend(parts.into_iter().map(Event::Fault));
        let faults = [OutageDuringMove, OutageDuringMove, OutageDuringMove, FailingCalls];
        self.add_main_events(&faults.map(Event::Fault));
    }

    /// For a rare feature: these events make up most of several long bursts.
    fn add_main_events(&mut self, events: &[Event]) {
        let count = events.len() + 2 * self.events.len();
        self.events.extend(events.iter().cycle().take(count));
        (self.rounds, self.burst_events_max, self.gap_max) = (3, 16, self.gap_max.max(800));
    }

    fn remove_events(&mut self, actions: &[Action], faults: &[FaultKind]) {
        self.events.retain(|event| match event {
            Event::Action(action) => !actions.contains(action),
            Event::Fault(kind) => !faults.contains(kind),
        });
    }
}
