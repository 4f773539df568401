//! Answers whether a partition can commit, and what stops it.
//!
//! Health, the may-stop check, the planner, unclean elections and all reports on the minimum ISR ask here.
//! Invariant: a quorum is one of Raft's voters. The assignment only stands in while no replica reports them.

use ottla_quorum::QuorumRule;
use serde::{Deserialize, Serialize};

/// A broker's `node.id`.
pub type BrokerId = i32;

/// Why a voter does not do its full work, the mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VoterProblem {
    /// It is not known to have all committed records.
    Behind,
    /// Its broker is heard, but has not said in time how its replicas are.
    Unreported,
    /// Its broker cannot open files.
    OutOfFiles,
    /// It votes, but takes no records.
    DiskFull,
    /// It may have lost records that it acknowledged. It follows a leader, but cannot elect one.
    Recovering,
    /// The log that had the vote is gone: its disk was replaced, or it was deleted.
    LogLost,
    DiskHangs,
    DiskFailed,
    BrokerDown,
    /// Its broker runs without it. Also a problem of a later release.
    #[serde(other)]
    NotRunning,
}

impl VoterProblem {
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Behind => "is behind",
            Self::Unreported => "has not reported its replica",
            Self::OutOfFiles => "has too many open files",
            Self::DiskFull => "has a full disk",
            Self::Recovering => "may have lost records and cannot vote yet",
            Self::LogLost => "has lost its copy",
            Self::DiskHangs => "has a hanging disk",
            Self::DiskFailed => "has a failed disk",
            Self::BrokerDown => "is down",
            Self::NotRunning => "does not run its replica",
        }
    }
}

/// A replica with a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    pub broker: BrokerId,
    pub problem: Option<VoterProblem>,
}

impl Voter {
    /// Whether it has all committed records, takes new ones, and could succeed the leader.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.problem.is_none()
    }

    #[must_use]
    pub fn can_vote(&self) -> bool {
        self.problem < Some(VoterProblem::Recovering)
    }

    /// Whether it responds to a leader.
    #[must_use]
    pub fn can_follow(&self) -> bool {
        self.problem <= Some(VoterProblem::Recovering)
    }
}

/// Whether a partition takes `acks=all` writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    Writable,
    /// It has a leader, but too few voters are in sync and have disk space.
    ReadOnly,
    /// It has no leader, but enough voters to elect one.
    Electing,
    NoMajority,
}

/// The voter of a partition that has no replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Witness {
    /// For each set of voters, whether it is in it.
    pub sets: Vec<bool>,
    /// The cluster and the topic allow its use.
    pub is_usable: bool,
    /// The brokers that have all records which were committed with it.
    pub electable: Vec<BrokerId>,
    /// The broker that commits with it, or did so last.
    pub holder: Option<BrokerId>,
}

/// The voters of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// The replicas. During a change there are two sets, and each needs a quorum.
    pub voter_sets: Vec<Vec<Voter>>,
    /// No single replica knows this, so none reports it.
    #[serde(skip)]
    pub witness: Option<Witness>,
}

impl Quorum {
    /// One set of voters without problems.
    pub fn of(brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        let voters = brokers.into_iter().map(|broker| Voter { broker, problem: None });
        Self { voter_sets: vec![voters.collect()], witness: None }
    }

    /// Adds a usable witness to each even set. It would elect any voter.
    #[must_use]
    pub fn with_witness(self) -> Self {
        let sets = self.voter_sets.iter().map(|set| QuorumRule::majority_of(set.len()).is_even());
        let electable = self.voters().map(|voter| voter.broker).collect();
        let witness = Witness { sets: sets.collect(), is_usable: true, electable, holder: None };
        Self { witness: Some(witness), ..self }
    }

    #[must_use]
    pub fn has_usable_witness(&self) -> bool {
        self.witness.as_ref().is_some_and(|witness| witness.is_usable)
    }

    /// Adds what else is known about each voter. The worst problem counts.
    #[must_use]
    pub fn with_problems(mut self, problem: impl Fn(BrokerId) -> Option<VoterProblem>) -> Self {
        for voter in self.voter_sets.iter_mut().flatten() {
            voter.problem = voter.problem.max(problem(voter.broker));
        }
        self
    }

    /// The voters of all sets. One that is in two sets comes twice.
    pub fn voters(&self) -> impl Iterator<Item = &Voter> {
        self.voter_sets.iter().flatten()
    }

    /// Whether the voters that count can elect one of them and commit.
    pub fn has_quorum(&self, counts: impl Fn(&Voter) -> bool) -> bool {
        self.has_enough(&counts, self.has_usable_witness() && self.witness_supports(&counts), 0)
    }

    fn witness_supports(&self, counts: impl Fn(&Voter) -> bool) -> bool {
        self.witness.as_ref().is_some_and(|witness| {
            self.voters().any(|voter| counts(voter) && witness.electable.contains(&voter.broker))
        })
    }

    /// Each set, and whether the witness is in it.
    fn sets(&self) -> impl Iterator<Item = (&Vec<Voter>, bool)> {
        let has_witness = self.witness.iter().flat_map(|witness| &witness.sets).copied();
        self.voter_sets.iter().zip(has_witness.chain(std::iter::repeat(false)))
    }

    /// Whether every quorum includes a voter that has lost nothing. The latest log then has every committed
    /// record. The witness has lost nothing if one of the logs has all that it acknowledged.
    #[must_use]
    pub fn has_all_commits(&self) -> bool {
        let is_witness_complete = self.witness_supports(Voter::can_follow);
        !self.voter_sets.is_empty()
            && self.sets().all(|(set, has_witness)| {
                let others = QuorumRule::majority_of(set.len())
                    .with_witness(has_witness && !is_witness_complete);
                !set.is_empty()
                    && !others.is_met_by(set.iter().filter(|voter| !voter.can_vote()).count())
            })
    }

    /// Whether the voters can keep their leader, or else elect one.
    #[must_use]
    pub fn can_have_leader(&self, has_leader: bool) -> bool {
        match has_leader {
            true => self.has_isr(Voter::can_follow, 0),
            false => self.has_quorum(Voter::can_vote),
        }
    }

    /// Whether a leader could take `acks=all` writes with the voters that count.
    pub(crate) fn has_isr(&self, counts: impl Fn(&Voter) -> bool, min_insync: usize) -> bool {
        self.has_enough(counts, self.has_usable_witness(), min_insync)
    }

    fn has_enough(
        &self,
        counts: impl Fn(&Voter) -> bool,
        counts_witness: bool,
        min: usize,
    ) -> bool {
        !self.voter_sets.is_empty()
            && self.sets().all(|(set, has_witness)| {
                let rule =
                    QuorumRule::majority_of(set.len()).with_witness(has_witness && counts_witness);
                set.iter().filter(|voter| counts(voter)).count() >= rule.required_isr(min)
            })
    }

    /// `min_insync` is `min.insync.replicas`, at most the replication factor.
    #[must_use]
    pub fn availability(&self, leader: Option<BrokerId>, min_insync: usize) -> Availability {
        let of_leader = || self.voters().filter(|voter| Some(voter.broker) == leader);
        let has_leader = leader.is_some() && of_leader().all(Voter::can_follow);
        if !self.can_have_leader(has_leader) {
            Availability::NoMajority
        } else if !has_leader {
            Availability::Electing
        } else if of_leader().all(Voter::is_ready) && self.has_isr(Voter::is_ready, min_insync) {
            Availability::Writable
        } else {
            Availability::ReadOnly
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{Electing, NoMajority, ReadOnly, Writable};
    use super::VoterProblem::{Behind, BrokerDown, DiskFull, LogLost, Recovering};
    use super::*;

    fn quorum(sets: &[&[BrokerId]], problems: &[(BrokerId, VoterProblem)]) -> Quorum {
        let voter_sets =
            sets.iter().flat_map(|set| Quorum::of(set.iter().copied()).voter_sets).collect();
        Quorum { voter_sets, witness: None }
            .with_problems(|id| problems.iter().find(|one| one.0 == id).map(|one| one.1))
    }

    #[test]
    fn half_of_the_replicas_suffice_with_a_witness_that_supports_one_of_them() {
        let with = |problems: &[_], electable: &[BrokerId]| {
            let mut quorum = quorum(&[&[1, 2]], problems).with_witness();
            quorum.witness.as_mut().unwrap().electable = electable.to_vec();
            quorum
        };
        let down = [(1, BrokerDown)];
        assert_eq!(with(&down, &[2]).availability(Some(2), 1), Writable);
        assert_eq!(with(&down, &[1, 2]).availability(None, 1), Electing);
        assert_eq!(with(&down, &[1]).availability(None, 1), NoMajority);
        assert_eq!(quorum(&[&[1, 2]], &down).availability(None, 1), NoMajority);

        let damaged = [(1, Recovering)];
        assert!(quorum(&[&[1, 2]], &damaged).has_all_commits());
        assert!(with(&damaged, &[2]).has_all_commits());
        assert!(!with(&damaged, &[]).has_all_commits(), "broker 1 may have committed alone");
        assert!(!with(&[(1, Recovering), (2, Recovering)], &[1, 2]).has_all_commits());
    }

    #[test]
    fn availability_follows_the_voters() {
        for (problems, leader, min_insync, expected) in [
            (&[(2, BrokerDown)][..], Some(1), 2, Writable),
            (&[(2, BrokerDown)], Some(1), 3, ReadOnly),
            (&[(1, BrokerDown)], Some(1), 1, Electing),
            (&[(1, DiskFull)], Some(1), 1, ReadOnly),
            (&[(2, Behind), (3, DiskFull)], Some(1), 1, ReadOnly),
            (&[(2, BrokerDown), (3, LogLost)], Some(1), 1, NoMajority),
            (&[(2, BrokerDown), (3, Recovering)], Some(1), 1, ReadOnly),
            (&[(2, BrokerDown), (3, Recovering)], None, 1, NoMajority),
        ] {
            assert_eq!(
                quorum(&[&[1, 2, 3]], problems).availability(leader, min_insync),
                expected,
                "{problems:?}"
            );
        }
        assert_eq!(Quorum::default().availability(Some(1), 1), NoMajority);
    }

    #[test]
    fn a_change_of_voters_needs_both_majorities() {
        let joint = quorum(&[&[1, 2, 3], &[1, 4, 5]], &[(4, LogLost), (5, LogLost)]);
        assert_eq!(joint.availability(Some(1), 1), NoMajority);
        assert!(
            !joint.has_all_commits() && quorum(&[&[1], &[1, 2]], &[(2, LogLost)]).has_all_commits()
        );
    }
}
