//! Decides what is a quorum of a Raft group, and holds the rules of the witness.
//!
//! A set of voters with an even number of replicas can have one more voter, the [`witness`], which stores no
//! records. Everything that counts replicas towards a commit or an election asks [`QuorumRule`].
//!
//! Invariant: a majority of the replicas is always a quorum, so it never depends on a controller.

pub mod witness;

/// How many replicas of one set of voters are a quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumRule {
    replicas: usize,
    counts_witness: bool,
}

impl QuorumRule {
    /// A majority of this many replicas.
    #[must_use]
    pub const fn majority_of(replicas: usize) -> Self {
        Self { replicas, counts_witness: false }
    }

    /// Half of the replicas are enough if the witness `counts`. An odd number has none.
    #[must_use]
    pub const fn with_witness(self, counts: bool) -> Self {
        Self { counts_witness: counts && self.is_even(), ..self }
    }

    /// Whether a set of this size gets a witness.
    #[must_use]
    pub const fn is_even(self) -> bool {
        self.replicas > 0 && self.replicas.is_multiple_of(2)
    }

    /// Whether a commit on half of the replicas satisfies this `min.insync.replicas`.
    #[must_use]
    pub const fn allows_witness(self, min_insync: usize) -> bool {
        self.is_even() && min_insync <= self.replicas / 2
    }

    #[must_use]
    pub const fn replicas(self) -> usize {
        self.replicas
    }

    #[must_use]
    pub const fn counts_witness(self) -> bool {
        self.counts_witness
    }

    /// The fewest replicas that are a quorum.
    #[must_use]
    pub const fn required(self) -> usize {
        self.replicas / 2 + !self.counts_witness as usize
    }

    #[must_use]
    pub const fn is_met_by(self, replicas: usize) -> bool {
        replicas >= self.required()
    }

    /// Whether this many replicas are a quorum only together with a witness.
    #[must_use]
    pub const fn is_half(self, replicas: usize) -> bool {
        self.is_even() && replicas == self.replicas / 2
    }

    /// How many replicas may fail.
    #[must_use]
    pub const fn tolerated_failures(self) -> usize {
        self.replicas.saturating_sub(self.required())
    }

    /// The smallest ISR that takes `acks=all` writes. `min_insync` is at most the replication factor.
    #[must_use]
    pub fn required_isr(self, min_insync: usize) -> usize {
        self.required().max(min_insync)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_lets_an_even_set_survive_one_more_failure() {
        let tolerated = |has_witness| {
            [1, 2, 3, 4, 5, 6].map(|replicas| {
                QuorumRule::majority_of(replicas).with_witness(has_witness).tolerated_failures()
            })
        };
        assert_eq!(tolerated(false), [0, 0, 1, 1, 2, 2]);
        assert_eq!(tolerated(true), [0, 1, 1, 2, 2, 3]);
        assert!(!QuorumRule::majority_of(0).with_witness(true).is_met_by(0));
    }

    #[test]
    fn the_witness_never_commits_on_fewer_replicas_than_the_topic_asks_for() {
        for replicas in 1..=6 {
            for min_insync in 1..=replicas {
                let rule = QuorumRule::majority_of(replicas);
                let with_witness = rule.with_witness(rule.allows_witness(min_insync));
                assert!(with_witness == rule || with_witness.required() >= min_insync);
            }
        }
        assert!(QuorumRule::majority_of(4).allows_witness(2));
    }
}
