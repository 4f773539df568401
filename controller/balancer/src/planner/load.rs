//! Evens out stored bytes and leaders' write rates, without making any count less even.
//!
//! A broker gives a heavy partition to a lighter broker, and usually takes a light one in return. Both
//! measures fluctuate, so the receiver must end a margin below where the giver began, and a partition that
//! has moved is not moved for load again until its cool-down ends.

use super::draft::Draft;
use super::layout::{Pool, Role, Scope};
use super::targets;
use crate::reason::ReasonKind;

/// The margin is a fifth of the giver's load, and at least one default segment, or 1 MiB/s.
const MARGIN_DIVISOR: u64 = 5;
const MIN_BYTES_MARGIN: u64 = 1 << 30;
const MIN_RATE_MARGIN: u64 = 1 << 20;
/// A partition below this fraction of the margin is not worth a step.
const NEGLIGIBLE_DIVISOR: u64 = 1_000;
/// These bound the search for each pair of brokers.
const MAX_EXAMINED: usize = 128;
const MAX_OFFERS: usize = 8;

struct Search {
    role: Role,
    pool: Pool,
    kind: ReasonKind,
    min_margin: u64,
    /// By node: its partitions with their loads, the lightest first.
    by_load: Vec<Vec<(u64, usize)>>,
}

pub(super) fn balance(draft: &mut Draft<'_>, role: Role, pool: Pool) {
    let (kind, min_margin) = match role {
        Role::Replica => (ReasonKind::ReplicaBytes, MIN_BYTES_MARGIN),
        Role::Leader => (ReasonKind::LeaderTraffic, MIN_RATE_MARGIN),
    };
    // Rates are wrong after a restart, and a new controller does not know which partitions moved recently.
    let conditions = &draft.conditions;
    let changed =
        conditions.cluster.remaining_brokers().map(|broker| broker.changed_at).max().unwrap_or(0);
    if conditions.remaining(changed, conditions.settings.cool_down_ms()) > 0 {
        return;
    }
    let mut search = Search {
        role,
        pool,
        kind,
        min_margin,
        by_load: vec![Vec::new(); draft.layout.nodes.len()],
    };
    let mut nodes = draft.layout.receivers(role);
    nodes.sort_by_key(|node| draft.layout.nodes[*node].load(role, pool));
    for &from in nodes.iter().rev() {
        for &to in &nodes {
            while let Some((heavy, light)) = search.find(draft, from, to) {
                let reason = draft.reason(kind, from);
                for at in [heavy].into_iter().chain(light) {
                    draft.start(at, draft.swapped_replicas(at, from, to), reason);
                }
            }
        }
    }
}

impl Search {
    /// A partition to give, and one to take in return if the counts need that.
    fn find(
        &mut self,
        draft: &Draft<'_>,
        from: usize,
        to: usize,
    ) -> Option<(usize, Option<usize>)> {
        let (layout, role, pool) = (&draft.layout, self.role, Scope::Pool(self.pool));
        let [giver, receiver] = [from, to].map(|node| layout.nodes[node].load(role, self.pool));
        let has_more = layout.count(role, pool, from) > layout.count(role, pool, to);
        let margin = (giver / MARGIN_DIVISOR).max(self.min_margin);
        let most = giver.checked_sub(receiver)?.checked_sub(margin)?;
        let load = |at: usize| layout.groups[at].load(role);
        for node in [from, to] {
            if self.by_load[node].is_empty() {
                self.by_load[node]
                    .extend(layout.movable(role, pool, node).iter().map(|at| (load(*at), *at)));
                self.by_load[node].sort_unstable();
            }
        }
        let lightest = self.by_load[to].first().map_or(0, |(load, _)| *load);
        let fitting =
            self.by_load[from].partition_point(|(load, _)| *load <= most.saturating_add(lightest));
        let offers = self.by_load[from][..fitting].iter().rev().take(MAX_EXAMINED);
        let offers = offers.take_while(|(load, _)| *load >= margin / NEGLIGIBLE_DIVISOR);
        offers.filter(|(_, at)| self.may_move(draft, *at, from, to)).take(MAX_OFFERS).find_map(
            |&(weight, heavy)| {
                let is_spare = layout.keeps_topic_even(role, heavy, from, to);
                if is_spare && has_more && weight <= most {
                    return Some((heavy, None));
                }
                // Partitions within a factor of two may be equal ones at different points of retention.
                let wanted = weight.saturating_sub(most)..weight / 2;
                let same_topic = layout.movable(role, Scope::Topic(layout.groups[heavy].topic), to);
                let others =
                    self.by_load[to].iter().take_while(|(load, _)| is_spare && *load < wanted.end);
                let others = others
                    .take(MAX_EXAMINED)
                    .map(|(_, at)| at)
                    .filter(|at| layout.keeps_topic_even(role, **at, to, from));
                let mut returns = same_topic.iter().take(MAX_EXAMINED).chain(others).copied();
                let light = returns.find(|at| {
                    wanted.contains(&load(*at)) && self.may_move(draft, *at, to, from)
                })?;
                Some((heavy, Some(light)))
            },
        )
    }

    fn may_move(&self, draft: &Draft<'_>, at: usize, from: usize, to: usize) -> bool {
        let (layout, group, settings) =
            (&draft.layout, &draft.layout.groups[at], draft.conditions.settings);
        let in_cool_down = |since| draft.conditions.remaining(since, settings.cool_down_ms()) > 0;
        if !group.movable || draft.is_full() {
            return false;
        }
        let possible = match self.role {
            Role::Leader => group.replicas.contains(&to),
            Role::Replica => {
                !(group.replicas.contains(&to) || layout.would_promote(at, to))
                    && layout.rack_change(&group.replicas, from, to) <= 0
                    && layout.nodes[to].has_space_after_growth(
                        group.size(),
                        targets::max_disk_percent(settings, self.kind),
                    )
                    && draft.can_start(at, vec![to], self.kind)
            }
        };
        possible && !group.partition.moved_at.is_some_and(in_cool_down)
    }
}
