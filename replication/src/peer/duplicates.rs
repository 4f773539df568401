//! Tells a second process with a node's id from a restarted one, by how long it is rejected. Pure code.
//!
//! A restarted process is rejected only until its predecessor has been silent for a few seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};

/// A process that is rejected over this time is no successor. It gives up after six seconds.
const REJECTED_FOR: Duration = Duration::from_secs(3);
/// Long enough to span the restarts of a duplicate by its supervisor.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The first and the last rejection of each process, by its node id and incarnation.
#[derive(Debug, Default)]
pub(super) struct Duplicates(BTreeMap<(NodeId, u128), (MonoTime, MonoTime)>);

impl Duplicates {
    pub(super) fn on_rejected(&mut self, node: NodeId, incarnation: u128, now: MonoTime) {
        self.0.retain(|_, (_, last)| now.since(*last) < REMEMBERED_FOR);
        self.0.entry((node, incarnation)).or_insert((now, now)).1 = now;
    }

    pub(super) fn on_accepted(&mut self, node: NodeId, incarnation: u128) {
        self.0.remove(&(node, incarnation));
    }

    pub(super) fn nodes(&self, now: MonoTime) -> BTreeSet<NodeId> {
        let found = self.0.iter().filter(|(_, (first, last))| {
            last.since(*first) >= REJECTED_FOR && now.since(*last) < REMEMBERED_FOR
        });
        found.map(|((node, _), _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_stays_rejected_is_reported_and_only_for_a_while() {
        let at = |seconds| MonoTime::from_start(Duration::from_secs(seconds));
        let mut seen = Duplicates::default();
        // Node 1 restarts twice, node 2 is accepted in the end, and node 3 is a duplicate.
        for (node, incarnation, seconds) in
            [(1, 1, 0), (2, 1, 0), (3, 1, 0), (1, 1, 2), (1, 2, 4), (2, 1, 4), (3, 1, 4)]
        {
            seen.on_rejected(NodeId(node), incarnation, at(seconds));
        }
        seen.on_accepted(NodeId(2), 1);
        assert_eq!(seen.nodes(at(5)), BTreeSet::from([NodeId(3)]));
        assert_eq!(seen.nodes(at(64)), BTreeSet::new());
    }
}
