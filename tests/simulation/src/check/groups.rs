//! Checks C9 to C12, for consumer groups.
//!
//! A partition has at most one owner per generation, generations only increase, commits are not lost, and
//! commits from an old generation are rejected. The choice of assignment is not checked.

use std::collections::BTreeMap;

use super::{Counts, Findings, Tp};
use crate::history::{Event, Kind, Op};

#[derive(Debug, Default)]
struct Group {
    /// Owner of a partition within a generation.
    owners: BTreeMap<(i32, Tp), String>,
    /// The latest generation of each member.
    generations: BTreeMap<String, i32>,
    /// The newest generation in which any member has been assigned so far.
    newest: i32,
}

#[derive(Debug, Default)]
struct Committed {
    /// The offsets of all commits that succeeded or may have.
    attempted: Vec<i64>,
    /// The highest offset that was acknowledged or fetched. A run commits only increasing offsets.
    acknowledged: Option<i64>,
    /// For each client, the group's newest generation when the client sent its commit.
    generation_at_send: BTreeMap<String, i32>,
}

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    let mut groups: BTreeMap<&str, Group> = BTreeMap::new();
    let mut offsets: BTreeMap<(&str, &str, i32), Committed> = BTreeMap::new();
    let mut pending_fetches: BTreeMap<(&str, &str, &str, i32), Option<i64>> = BTreeMap::new();
    for event in events {
        match (&event.op, event.kind) {
            (Op::Assigned { group, member, generation, partitions }, Kind::Ok) => {
                let state = groups.entry(group).or_default();
                state.on_assigned(group, member, *generation, partitions, findings);
            }
            (Op::Commit { group, member, generation, topic, partition, offset }, kind) => {
                let key = (group.as_str(), topic.as_str(), *partition);
                let state = offsets.entry(key).or_default();
                match kind {
                    Kind::Invoke => {
                        state.attempted.push(*offset);
                        let newest = groups.get(group.as_str()).map_or(0, |group| group.newest);
                        state.generation_at_send.insert(event.proc.clone(), newest);
                    }
                    Kind::Ok => {
                        counts.commits += 1;
                        state.acknowledged = state.acknowledged.max(Some(*offset));
                        let newest =
                            state.generation_at_send.get(&event.proc).copied().unwrap_or(0);
                        if *generation < newest {
                            let message = format!(
                                "group {group}: {member} committed {topic}-{partition} in generation \
                                 {generation} after generation {newest} began"
                            );
                            findings.add("C12", message);
                        }
                        let group_state = groups.entry(group).or_default();
                        let owner =
                            group_state.owners.get(&(*generation, (topic.clone(), *partition)));
                        if owner.is_some_and(|owner| owner != member) {
                            let message = format!(
                                "group {group}: {member} committed {topic}-{partition} in generation \
                                 {generation}, whose owner is {owner:?}"
                            );
                            findings.add("C12", message);
                        }
                    }
                    Kind::Fail | Kind::Info => {}
                }
            }
            (Op::FetchCommitted { group, topic, partition, .. }, Kind::Invoke) => {
                let known = offsets.get(&(group.as_str(), topic.as_str(), *partition));
                let before = known.and_then(|state| state.acknowledged);
                pending_fetches.insert((&event.proc, group, topic, *partition), before);
            }
            (Op::FetchCommitted { group, topic, partition, offset }, Kind::Ok) => {
                let before = pending_fetches
                    .remove(&(event.proc.as_str(), group, topic, *partition))
                    .flatten();
                let state =
                    offsets.entry((group.as_str(), topic.as_str(), *partition)).or_default();
                let known = state.attempted.contains(offset);
                if *offset >= 0 && !known {
                    let message =
                        format!("group {group} {topic}-{partition}: {offset} was never committed");
                    findings.add("C11", message);
                }
                if *offset >= 0 {
                    // An offset that was fetched once must not be lost, even if its commit was never
                    // acknowledged.
                    state.acknowledged = state.acknowledged.max(Some(*offset));
                }
                if before.is_some_and(|before| *offset < before) {
                    let message = format!(
                        "group {group} {topic}-{partition}: {offset} after {before:?} was acknowledged or shown"
                    );
                    findings.add("C11", message);
                }
            }
            _ => {}
        }
    }
}

impl Group {
    fn on_assigned(
        &mut self,
        group: &str,
        member: &str,
        generation: i32,
        partitions: &[Tp],
        findings: &mut Findings,
    ) {
        let known = self.generations.entry(member.to_owned()).or_insert(generation);
        if generation < *known {
            let message =
                format!("group {group}: {member} went from generation {known} to {generation}");
            findings.add("C10", message);
        }
        *known = generation.max(*known);
        self.newest = self.newest.max(generation);
        for tp in partitions {
            let owner = self.owners.entry((generation, tp.clone()));
            let owner = owner.or_insert_with(|| member.to_owned());
            if owner != member {
                let message = format!(
                    "group {group} generation {generation}: both {owner} and {member} own {tp:?}"
                );
                findings.add("C9", message);
            }
        }
    }
}
