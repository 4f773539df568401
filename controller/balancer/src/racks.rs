//! The rack rule for replicas and voters: a Raft group must keep its quorum without any one rack.

use ottla_quorum::QuorumRule;

/// How many members of a group one rack may hold.
pub(crate) fn allowed(rule: QuorumRule) -> usize {
    rule.tolerated_failures().max(1)
}

/// The rule to place a partition by. With too few racks to keep a majority, an even number of replicas is
/// split in halves, which a witness lets survive.
pub(crate) fn placement_rule(members: usize, racks: usize) -> QuorumRule {
    let majority = QuorumRule::majority_of(members);
    majority.with_witness(allowed(majority) * racks < members)
}

/// How many members would have to change racks, given each member's rack.
pub(crate) fn excess<R: PartialEq>(
    rule: QuorumRule,
    racks: impl Iterator<Item = R> + Clone,
) -> usize {
    let earlier = |at, rack: &R| racks.clone().take(at).filter(|other| other == rack).count();
    racks.clone().enumerate().filter(|(at, rack)| earlier(*at, rack) >= allowed(rule)).count()
}

/// The lowest [`excess`] that a group can have, given the number of brokers in each rack.
pub(crate) fn least_excess(rule: QuorumRule, rack_sizes: &[usize]) -> usize {
    rule.replicas().saturating_sub(rack_sizes.iter().map(|size| allowed(rule).min(*size)).sum())
}
