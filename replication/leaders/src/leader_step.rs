//! Decides whether a replica goes on leading. `docs/design/leadership.md` shows the decision as a table.
//!
//! The election driver and the transfer task gather [`Facts`], and carry out the [`Step`] that [`next_step`]
//! returns. This module uses no disk, network or clock.
//!
//! Invariant: a leader that serves clients gives up its term only for replicas that are clearly better off.
//! The exception is the metadata log, whose controller starts its brokers' sessions with each term.

use ottla_quorum::QuorumRule;

/// What a replica does in its term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    Follower,
    /// It has won the election, and has committed nothing yet.
    Elected,
    Leader,
    /// It led until it lost its majority. It keeps its term, and serves no client.
    Paused,
}

/// What a leader knows of its voters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Majority {
    /// It is in sync. For a paused leader: it has responded since its brokers returned.
    Confirmed,
    Unconfirmed,
    /// Its brokers are down, or it has not responded for long.
    Lost,
}

/// What is wrong with the replica's broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Problem {
    None,
    /// It is much slower than its peers, or the replica's disk is.
    Slow {
        has_transfer_failed: bool,
    },
    /// The replica's disk hangs, and the replica needs it.
    DiskHangs,
}

/// How many of the other voters clearly do not have the [`Problem`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BetterOff {
    None,
    Minority,
    /// They can elect a leader and commit without this replica.
    Majority,
}

impl BetterOff {
    #[must_use]
    pub const fn of(better: usize, rule: QuorumRule) -> Self {
        match better {
            0 => Self::None,
            _ if rule.is_met_by(better) => Self::Majority,
            _ => Self::Minority,
        }
    }
}

/// Everything that the decision depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    pub role: Role,
    pub majority: Majority,
    pub problem: Problem,
    pub better_off: BetterOff,
    pub is_metadata: bool,
}

/// What the replica does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    Stay,
    /// Stop serving and withdraw the claim, but keep the term.
    Pause,
    /// Serve again in the same term, once the whole log is committed.
    Resume,
    /// Hand the leadership to a replica that is better off.
    Transfer,
    /// Leave the group to the others, which elect a leader if they need one.
    Resign,
    /// Begin the next term, in which any replica may be elected.
    EndTerm,
}

#[must_use]
pub const fn next_step(facts: Facts) -> Step {
    let Facts { role, majority, problem, better_off, is_metadata } = facts;
    match (role, majority, problem, better_off) {
        (_, _, Problem::DiskHangs, BetterOff::Majority) => Step::Resign,
        (Role::Elected, Majority::Lost, ..) => Step::EndTerm,
        (Role::Leader, Majority::Lost, ..) if is_metadata => Step::EndTerm,
        (Role::Leader, Majority::Lost, ..) => Step::Pause,
        (Role::Paused, Majority::Confirmed, ..) => Step::Resume,
        (Role::Leader, _, Problem::Slow { has_transfer_failed: true }, BetterOff::Majority) => {
            Step::Resign
        }
        // Otherwise the election and every commit would still wait for this replica.
        (Role::Leader, _, Problem::Slow { .. }, BetterOff::Majority) => Step::Transfer,
        _ => Step::Stay,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: QuorumRule = QuorumRule::majority_of(3);
    const SLOW: Problem = Problem::Slow { has_transfer_failed: false };
    const STILL_SLOW: Problem = Problem::Slow { has_transfer_failed: true };
    const HEALTHY: Facts = Facts {
        role: Role::Leader,
        majority: Majority::Confirmed,
        problem: Problem::None,
        better_off: BetterOff::None,
        is_metadata: false,
    };

    fn all_facts() -> Vec<Facts> {
        let mut all = Vec::new();
        for role in [Role::Follower, Role::Elected, Role::Leader, Role::Paused] {
            for majority in [Majority::Confirmed, Majority::Unconfirmed, Majority::Lost] {
                for problem in [Problem::None, SLOW, STILL_SLOW, Problem::DiskHangs] {
                    let one = |better_off| Facts { role, majority, problem, better_off, ..HEALTHY };
                    all.extend([0, 1, 2].map(|better| one(BetterOff::of(better, THREE))));
                }
            }
        }
        all
    }

    #[test]
    fn a_partitions_leader_gives_up_its_term_only_for_replicas_that_are_better_off() {
        for facts in all_facts() {
            let has_reason = facts.problem != Problem::None;
            let is_allowed = match next_step(facts) {
                Step::Stay => true,
                Step::Pause => facts.majority == Majority::Lost,
                Step::Resume => facts.majority == Majority::Confirmed,
                Step::Transfer | Step::Resign => {
                    has_reason && facts.better_off == BetterOff::Majority
                }
                Step::EndTerm => facts.role == Role::Elected,
            };
            assert!(is_allowed, "{facts:?}");
        }
    }

    #[test]
    fn each_problem_has_its_remedy() {
        let with = |problem, better| Facts {
            problem,
            better_off: BetterOff::of(better, THREE),
            ..HEALTHY
        };
        let cut_off = Facts { majority: Majority::Lost, ..HEALTHY };
        for (facts, step) in [
            (HEALTHY, Step::Stay),
            (cut_off, Step::Pause),
            (Facts { is_metadata: true, ..cut_off }, Step::EndTerm),
            (Facts { role: Role::Elected, ..cut_off }, Step::EndTerm),
            (Facts { role: Role::Paused, ..HEALTHY }, Step::Resume),
            (with(SLOW, 2), Step::Transfer),
            (with(SLOW, 1), Step::Stay),
            (with(STILL_SLOW, 1), Step::Stay),
            (with(STILL_SLOW, 2), Step::Resign),
            (with(Problem::DiskHangs, 1), Step::Stay),
            (with(Problem::DiskHangs, 2), Step::Resign),
        ] {
            assert_eq!(next_step(facts), step, "{facts:?}");
        }
    }
}
