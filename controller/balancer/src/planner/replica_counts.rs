//! Evens out the number of replicas, for each topic and then for each pool, as far as racks and disks allow.

use std::collections::{BTreeMap, BTreeSet};

use super::draft::Draft;
use super::layout::{Layout, Role, Scope};
use super::targets;
use crate::reason::ReasonKind;

const KIND: ReasonKind = ReasonKind::ReplicaCount;

pub(super) fn balance(draft: &mut Draft<'_>) {
    let (ready, percent) =
        (draft.layout.ready(), targets::max_disk_percent(draft.conditions.settings, KIND));
    let mut receivers = draft.layout.receivers(Role::Replica);
    receivers.retain(|node| draft.layout.nodes[*node].has_space_after_growth(0, percent));
    for scope in draft.layout.scopes() {
        if draft.is_queue_full() {
            return;
        }
        if draft.layout.is_uneven(Role::Replica, scope, &receivers) {
            let search = Search { scope, percent, tried: BTreeMap::new(), closed: BTreeSet::new() };
            search.run(draft, &ready, &receivers);
        }
    }
}

/// The search for moves in one scope. It remembers failures: where racks differ in size, counts stay uneven
/// and every plan searches in vain.
struct Search {
    scope: Scope,
    percent: u8,
    /// By source and target: how many of the source's partitions were examined.
    tried: BTreeMap<(usize, usize), usize>,
    /// Sources, with a rack to which none of their partitions may move.
    closed: BTreeSet<(usize, usize)>,
}

/// A broker's count in the search's scope, its count in the pool, and its position.
type Rank = (usize, usize, usize);

impl Search {
    fn rank(&self, layout: &Layout<'_>, node: usize) -> Rank {
        let (in_scope, in_pool) = layout.replica_counts(self.scope, node);
        (in_scope, in_pool, node)
    }

    fn run(mut self, draft: &mut Draft<'_>, sources: &[usize], receivers: &[usize]) {
        let rank = |node: &usize| self.rank(&draft.layout, *node);
        let mut sources: BTreeSet<Rank> =
            sources.iter().map(rank).filter(|rank| rank.0 > 1).collect();
        let mut receivers: BTreeSet<Rank> = receivers.iter().map(rank).collect();
        while let Some((count, _, from)) = sources.pop_last().filter(|_| !draft.is_queue_full()) {
            let mut lower = receivers.iter().take_while(|rank| rank.0 + 2 <= count);
            let found = lower.find_map(|&(.., to)| Some((self.find(&draft.layout, from, to)?, to)));
            let Some((at, to)) = found else { continue };
            // Within one search, a broker either gives or receives.
            sources.remove(&self.rank(&draft.layout, to));
            for node in [from, to] {
                receivers.remove(&self.rank(&draft.layout, node));
            }
            draft.replace(at, from, to, KIND);
            sources.insert(self.rank(&draft.layout, from));
            receivers.insert(self.rank(&draft.layout, to));
        }
    }

    fn find(&mut self, layout: &Layout<'_>, from: usize, to: usize) -> Option<usize> {
        let rack = (from, layout.nodes[to].rack);
        if self.closed.contains(&rack) {
            return None;
        }
        let tried = self.tried.entry((from, to)).or_default();
        let mut rack_is_closed = *tried == 0;
        for &at in &layout.movable(Role::Replica, self.scope, from)[*tried..] {
            *tried += 1;
            let group = &layout.groups[at];
            if !group.movable || layout.rack_change(&group.replicas, from, to) > 0 {
                continue;
            }
            rack_is_closed = false;
            if !(group.replicas.contains(&to) || layout.would_promote(at, to))
                && layout.nodes[to].has_space_after_growth(group.size(), self.percent)
                && layout.keeps_topic_even(Role::Replica, at, from, to)
            {
                return Some(at);
            }
        }
        if rack_is_closed {
            self.closed.insert(rack);
        }
        None
    }
}
