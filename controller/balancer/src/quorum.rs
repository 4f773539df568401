//! Answers whether a partition can commit, and what stops it.
//!
//! Health, the may-stop check, the planner, unclean elections and all reports on the minimum ISR ask here.
//! Invariant: a majority is one of Raft's voters. The assignment only stands in while no replica reports
//! them.

use serde::{Deserialize, Serialize};

/// A broker's `node.id`.
pub type BrokerId = i32;

pub(crate) const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// The smallest ISR with which a partition takes `acks=all` writes. Unlike in Kafka, that is at least a
/// majority. `min_insync` is `min.insync.replicas`, at most the replication factor.
#[must_use]
pub fn required_isr(min_insync: usize, voters: usize) -> usize {
    majority(voters).max(min_insync)
}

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

/// The voters of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// During a change there are two sets, and each needs a majority.
    pub voter_sets: Vec<Vec<Voter>>,
}

impl Quorum {
    /// One set of voters without problems.
    pub fn of(brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        Self {
            voter_sets: vec![
                brokers.into_iter().map(|broker| Voter { broker, problem: None }).collect(),
            ],
        }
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

    pub fn has_majority(&self, counts: impl Fn(&Voter) -> bool) -> bool {
        self.has_in_each_set(counts, majority)
    }

    /// Whether every majority includes a voter that has lost nothing. The latest log then has every
    /// committed record.
    #[must_use]
    pub fn has_all_commits(&self) -> bool {
        self.has_in_each_set(Voter::can_vote, |size| size.div_ceil(2))
    }

    /// Whether the voters can keep their leader, or else elect one.
    #[must_use]
    pub fn can_have_leader(&self, has_leader: bool) -> bool {
        self.has_majority(if has_leader { Voter::can_follow } else { Voter::can_vote })
    }

    /// Whether every set has `needed(its size)` voters that count.
    pub(crate) fn has_in_each_set(
        &self,
        counts: impl Fn(&Voter) -> bool,
        needed: impl Fn(usize) -> usize,
    ) -> bool {
        let has_enough = |set: &Vec<Voter>| {
            set.iter().filter(|voter| counts(voter)).count() >= needed(set.len())
        };
        !self.voter_sets.is_empty() && self.voter_sets.iter().all(has_enough)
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
        } else if of_leader().all(Voter::is_ready)
            && self.has_in_each_set(Voter::is_ready, |size| required_isr(min_insync, size))
        {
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
        Quorum { voter_sets }
            .with_problems(|id| problems.iter().find(|one| one.0 == id).map(|one| one.1))
    }

    #[test]
    fn the_required_isr_is_the_larger_of_the_setting_and_the_majority() {
        assert_eq!([1, 2, 3, 4, 5].map(|voters| required_isr(1, voters)), [1, 2, 2, 3, 3]);
        assert_eq!([1, 2, 3].map(|min_insync| required_isr(min_insync, 3)), [2, 2, 3]);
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
