//! Evens out the number of preferred leaders, for each topic and then for each pool.
//!
//! Leadership can only pass to another replica, so a busy broker may share no partition with an idle one.
//! The search therefore looks for an augmenting path: A hands a partition to B, and B another one to C.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::draft::Draft;
use super::layout::{Layout, Role, Scope};
use crate::reason::ReasonKind;

/// A plan that has found steps stops searching after examining this many partitions.
const MAX_VISITS: usize = 2_000_000;

/// One partition's change of leader, linked to the previous one on its path.
#[derive(Clone, Copy)]
struct LeaderMove {
    at: usize,
    from: usize,
    to: usize,
    previous: Option<usize>,
}

struct Search {
    ready: Vec<usize>,
    /// By partition: the number of the last search that examined it.
    examined: Vec<usize>,
    number: usize,
    visits: usize,
    moves: Vec<LeaderMove>,
}

pub(super) fn balance(draft: &mut Draft<'_>) {
    let (ready, examined) =
        (draft.layout.receivers(Role::Leader), vec![0; draft.layout.groups.len()]);
    let mut search = Search { ready, examined, number: 0, visits: 0, moves: Vec::new() };
    for scope in draft.layout.scopes() {
        if !draft.layout.is_uneven(Role::Leader, scope, &search.ready) {
            continue;
        }
        while let Some((source, last)) = search.find_path(&draft.layout, scope) {
            let (reason, mut next) = (draft.reason(ReasonKind::LeaderCount, source), Some(last));
            while let Some(LeaderMove { at, from, to, previous }) =
                next.map(|one| search.moves[one])
            {
                draft.start(at, draft.swapped_replicas(at, from, to), reason);
                next = previous;
            }
            if draft.is_full() || search.visits > MAX_VISITS {
                return;
            }
        }
    }
}

impl Search {
    /// A broker, and the last move of a path from it to one with at least two leaders fewer.
    fn find_path(&mut self, layout: &Layout<'_>, scope: Scope) -> Option<(usize, usize)> {
        self.number += 1;
        self.moves.clear();
        let count = |node: usize| layout.count(Role::Leader, scope, node);
        let least = self.ready.iter().map(|node| count(*node)).min()?;
        let mut sources: Vec<usize> =
            self.ready.iter().copied().filter(|node| count(*node) >= least + 2).collect();
        sources.sort_by_key(|node| Reverse(count(*node)));
        // What led nowhere from a busier broker leads nowhere from this one, so the marks stay.
        let mut reached = vec![false; layout.nodes.len()];
        sources.into_iter().find_map(|source| {
            let is_goal = |node| count(node) + 2 <= count(source);
            let last = match scope {
                Scope::Topic(topic) => {
                    self.walk_topic(layout, topic, (source, None), |node, _| is_goal(node))
                }
                Scope::Pool(_) => self.walk_pool(layout, scope, source, &mut reached, is_goal),
            };
            Some((source, last?))
        })
    }

    /// Visits the brokers to which `start` can pass one of the topic's leaders, until `accept` takes one.
    fn walk_topic(
        &mut self,
        layout: &Layout<'_>,
        topic: usize,
        start: (usize, Option<usize>),
        mut accept: impl FnMut(usize, usize) -> bool,
    ) -> Option<usize> {
        let mut seen = vec![false; layout.nodes.len()];
        seen[start.0] = true;
        let mut queue = VecDeque::from([start]);
        while let Some((from, previous)) = queue.pop_front() {
            for &at in layout.movable(Role::Leader, Scope::Topic(topic), from) {
                self.visits += 1;
                let examined =
                    std::mem::replace(&mut self.examined[at], self.number) == self.number;
                if examined || !layout.groups[at].movable {
                    continue;
                }
                for &to in &layout.groups[at].replicas {
                    if !layout.nodes[to].may_gain(Role::Leader)
                        || std::mem::replace(&mut seen[to], true)
                    {
                        continue;
                    }
                    let last_move = self.moves.len();
                    self.moves.push(LeaderMove { at, from, to, previous });
                    if accept(to, last_move) {
                        return Some(last_move);
                    }
                    queue.push_back((to, Some(last_move)));
                }
            }
        }
        None
    }

    /// Chains paths within topics, each of which leaves its topic no less even.
    fn walk_pool(
        &mut self,
        layout: &Layout<'_>,
        pool: Scope,
        source: usize,
        reached: &mut [bool],
        is_goal: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        if std::mem::replace(&mut reached[source], true) {
            return None;
        }
        let mut queue = VecDeque::from([(source, None)]);
        while let Some((from, previous)) = queue.pop_front() {
            let led = layout.movable(Role::Leader, pool, from);
            for same_topic in
                led.chunk_by(|a, b| layout.groups[*a].topic == layout.groups[*b].topic)
            {
                let topic = layout.groups[same_topic[0]].topic;
                let count = |node| layout.count(Role::Leader, Scope::Topic(topic), node);
                let own = count(from);
                self.visits += 1;
                if self.examined[same_topic[0]] == self.number
                    || self.ready.iter().all(|node| count(*node) >= own)
                {
                    continue;
                }
                let found = self.walk_topic(layout, topic, (from, previous), |to, last_move| {
                    if count(to) >= own || std::mem::replace(&mut reached[to], true) {
                        return false;
                    }
                    queue.push_back((to, Some(last_move)));
                    is_goal(to)
                });
                if found.is_some() {
                    return found;
                }
            }
        }
        None
    }
}
