//! The rack rule for replicas and voters: a Raft group must keep its majority without any one rack.

/// How many members of a group one rack may hold.
pub(crate) fn allowed(members: usize) -> usize {
    (members.saturating_sub(1) / 2).max(1)
}

/// How many members would have to change racks, given each member's rack.
pub(crate) fn excess<R: PartialEq>(racks: impl Iterator<Item = R> + Clone) -> usize {
    let allowed = allowed(racks.clone().count());
    let earlier = |at, rack: &R| racks.clone().take(at).filter(|other| other == rack).count();
    racks.clone().enumerate().filter(|(at, rack)| earlier(*at, rack) >= allowed).count()
}

/// The lowest [`excess`] that a group can have, given the number of brokers in each rack.
pub(crate) fn least_excess(members: usize, rack_sizes: &[usize]) -> usize {
    members.saturating_sub(rack_sizes.iter().map(|size| allowed(members).min(*size)).sum())
}
