//! The optional parts of a random run, and which of them a seed gets. `setup` applies them.
//!
//! Each feature is drawn from its own generator. So any two meet in some seeds unless they conflict, and a new
//! feature changes only the runs that get it.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::history::fnv1a;
use crate::random::Random;

macro_rules! features {
    ($($(#[$doc:meta])* $feature:ident = ($name:literal, $one_in:literal),)*) => {
        /// They are applied in this order.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Feature {
            $($(#[$doc])* $feature,)*
        }

        impl Feature {
            pub const ALL: &[Self] = &[$(Self::$feature,)*];

            /// Its name on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$feature => $name,)*
                }
            }

            /// One in this many seeds draws it.
            const fn one_in(self) -> u64 {
                match self {
                    $(Self::$feature => $one_in,)*
                }
            }
        }
    };
}

features! {
    DedicatedControllers = ("dedicated-controllers", 4),
    /// The operator adds dedicated controllers, and lists them in no node's configuration.
    NewControllers = ("new-controllers", 16),
    /// The topics have two or four replicas, and the operator switches their witnesses off and on.
    EvenFactors = ("even-factors", 4),
    /// Long transactions, and unclean elections of a replica that lacks their markers.
    StaleElections = ("stale-elections", 16),
    /// At the end, a second process starts on a snapshot of a running broker's disks.
    Clone = ("clone", 32),
    /// At the end, most voters lose their disks.
    LostMajority = ("lost-majority", 12),
    /// Brokers have two log directories, and the moves between them fail or lose power.
    InterruptedMoves = ("interrupted-moves", 14),
    /// Compacted logs with transactions lose what only this release records about them.
    EarlierLogs = ("earlier-logs", 20),
    /// At the end, every copy of a batch is damaged, and the operator accepts its loss.
    AcceptedLoss = ("accepted-loss", 24),
    BitRotAndLostDisks = ("bit-rot-and-lost-disks", 32),
    /// Damage to a compacted topic leaves its newest records only in the backup.
    RepairFromBackup = ("repair-from-backup", 32),
    /// At the end, the store denies deletes for a while.
    DeniedDeletes = ("denied-deletes", 32),
    /// At the end, the store refuses or ignores the condition of a write for a while.
    NoConditionalWrites = ("no-conditional-writes", 24),
    /// Brokers lose power just after a compaction.
    InterruptedCompactions = ("interrupted-compactions", 24),
    /// Snapshots are slow, and their senders and receivers stop in the middle.
    InterruptedTransfers = ("interrupted-transfers", 16),
    VanishedObjects = ("vanished-objects", 16),
    UnmountedStore = ("unmounted-store", 32),
    /// At the end, a second cluster restores this one from the store.
    Restore = ("restore", 32),
    /// At the end, one broker starts from an old copy of its disks.
    OldCopyOfOne = ("old-copy-of-one", 8),
    /// At the end, all nodes do, and the store does not go back.
    OldCopiesOfAll = ("old-copies-of-all", 16),
    /// Records and producers expire within the run.
    Expiry = ("expiry", 24),
    ConflictingDefaults = ("conflicting-defaults", 8),
    Freezes = ("freezes", 16),
    /// Slow disks and networks, and faults of all nodes at once. At the end, one of them strikes again.
    SlowMachines = ("slow-machines", 7),
    Mirror = ("mirror", 5),
    Tables = ("tables", 5),
    /// A consumer group, transactions with offsets, or a share group. It needs the final number of brokers.
    Applications = ("applications", 5),
    /// The nodes have a cluster secret that is being rotated.
    Secret = ("secret", 11),
    /// Admin clients connect to the controller listeners.
    ControllerClients = ("controller-clients", 6),
    /// Clients produce and fetch over HTTP.
    RestApi = ("rest-api", 8),
    /// The cluster is formed with two SCRAM users, of which the operator deletes one.
    InitialUsers = ("initial-users", 12),
    /// The operator grows the coordinators' topics, and gives them and the brokers unsafe configs.
    Mistakes = ("mistakes", 8),
    /// The operator empties brokers by reassignments.
    ManualDrains = ("manual-drains", 16),
    SmallMemory = ("small-memory", 5),
    /// At the end, memory is short and the producers have been idle for long.
    EarlyExpiry = ("early-expiry", 12),
}

/// The pairs that no run has, each with the reason why its checks could not hold.
const CONFLICTS: &[(Feature, Feature, &str)] = {
    use Feature::*;
    const NO_NEW_VOTERS: &str = "the operator does not replace a dedicated controller";
    const EXPIRED_COPY: &str = "retention could delete the copy that a repair needs";
    &[
        (LostMajority, DedicatedControllers, NO_NEW_VOTERS),
        (LostMajority, NewControllers, NO_NEW_VOTERS),
        (LostMajority, StaleElections, NO_NEW_VOTERS),
        (BitRotAndLostDisks, StaleElections, "the election could drop the last intact copy"),
        (Expiry, BitRotAndLostDisks, EXPIRED_COPY),
        (Expiry, RepairFromBackup, EXPIRED_COPY),
        (Expiry, AcceptedLoss, "retention could delete the damaged batch"),
        (Expiry, Applications, "the history's checker excuses no expired record"),
        (Expiry, ConflictingDefaults, "those defaults would keep the records from expiring"),
        (Expiry, Mirror, "the copy is compared with a source that keeps its records"),
        (Expiry, EarlyExpiry, "recent producers would expire as well"),
        (UnmountedStore, Tables, "the table's reader does not see an unmounted store"),
    ]
};

impl Feature {
    pub(super) fn is_drawn(self, seed: u64) -> bool {
        Random::new(fnv1a(Random::new(seed).next(), self.name().as_bytes())).one_in(self.one_in())
    }

    fn conflict_with(self, other: Self) -> Option<&'static str> {
        let is_pair = |one, two| (one, two) == (self, other) || (one, two) == (other, self);
        CONFLICTS.iter().find(|(one, two, _)| is_pair(*one, *two)).map(|(.., reason)| *reason)
    }
}

/// The features of one run. No two of them conflict.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Features(BTreeSet<Feature>);

impl Features {
    /// Of two features that conflict, the rarer one stays.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut drawn = Vec::from_iter(Feature::ALL.iter().filter(|one| one.is_drawn(seed)));
        drawn.sort_by_key(|one| std::cmp::Reverse(one.one_in()));
        let mut features = Self::default();
        for feature in drawn {
            let _conflict = features.add(*feature);
        }
        features
    }

    /// A preset fixes everything else.
    pub(super) fn draw_for_preset(seed: u64) -> Self {
        Self([Feature::SmallMemory].into_iter().filter(|one| one.is_drawn(seed)).collect())
    }

    fn add(&mut self, feature: Feature) -> Result<(), String> {
        for other in self.iter() {
            if let Some(reason) = feature.conflict_with(other) {
                return Err(format!(
                    "{} conflicts with {}: {reason}",
                    feature.name(),
                    other.name()
                ));
            }
        }
        self.0.insert(feature);
        Ok(())
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Feature> {
        self.0.iter().copied()
    }
}

/// Stands for the empty list.
const NONE: &str = "none";

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.iter().map(Feature::name)).join(",");
        f.write_str(if names.is_empty() { NONE } else { &names })
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(names: &str) -> Result<Self, String> {
        let mut features = Self::default();
        for name in names.split(',').filter(|name| *name != NONE) {
            let Some(feature) = Feature::ALL.iter().find(|one| one.name() == name) else {
                let all = Vec::from_iter(Feature::ALL.iter().map(|one| one.name())).join(", ");
                return Err(format!("there is no feature {name}; there are {all}"));
            };
            features.add(*feature)?;
        }
        Ok(features)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_features_meet_as_often_as_independent_draws_would_unless_they_conflict() {
        const SEEDS: u64 = 60_000;
        let mut meetings = [[0_u64; Feature::ALL.len()]; Feature::ALL.len()];
        for features in (0..SEEDS).map(Features::draw) {
            for one in features.iter() {
                features.iter().for_each(|other| meetings[one as usize][other as usize] += 1);
            }
        }
        for &one in Feature::ALL {
            for &other in Feature::ALL.iter().filter(|other| **other > one) {
                let independent = SEEDS / (one.one_in() * other.one_in());
                let expected = match one.conflict_with(other) {
                    Some(_) => 0..=0,
                    None => independent / 2..=independent * 2,
                };
                let found = meetings[one as usize][other as usize];
                assert!(expected.contains(&found), "{one:?} meets {other:?} in {found} seeds");
            }
        }
    }

    #[test]
    fn a_printed_list_selects_the_same_features() {
        for features in (0..200).map(Features::draw) {
            assert_eq!(features.to_string().parse(), Ok(features));
        }
    }

    #[test]
    fn an_unknown_name_or_a_conflict_is_refused() {
        let error = |names: &str| names.parse::<Features>().unwrap_err();
        assert!(error("tables,miror").starts_with("there is no feature miror; there are "));
        assert!(error("expiry,mirror").starts_with("mirror conflicts with expiry: the copy "));
    }
}
