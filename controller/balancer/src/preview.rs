//! Runs the planner on a copy of the cluster until it has nothing left to do.

use std::collections::BTreeMap;

use ottla_quorum::QuorumRule;

use crate::cluster::{BrokerId, Cluster, Disk, Millis, Partition};
use crate::plan::{Action, Blocker, BlockerKind, Plan, Step};
use crate::planner::{Pace, plan_at};
use crate::quorum::Quorum;
use crate::reason::Reason;
use crate::settings::{Mode, Settings};

/// Bounds the time of a preview.
const MAX_ROUNDS: usize = 100;

/// Every step until the cluster is balanced, as if the mode were `on`, nothing had to settle and the running
/// moves had finished. Unknown sizes count as 0, and unknown disks as large enough.
///
/// A partition has at most one `Move` or `Reorder`. To exclude a broker, mark it as leaving.
#[must_use]
pub fn preview(cluster: &Cluster, settings: &Settings, now: Millis) -> Plan {
    converge(cluster.clone(), &Settings { mode: Mode::On, ..*settings }, now)
}

pub(crate) fn converge(mut cluster: Cluster, settings: &Settings, now: Millis) -> Plan {
    let names = prepare(&mut cluster);
    let mut result = Plan::default();
    let mut changed: BTreeMap<(usize, usize), (Vec<BrokerId>, Reason)> = BTreeMap::new();
    for round in 1..=MAX_ROUNDS {
        let Plan { mut steps, blockers } = plan_at(Pace::Immediate, &cluster, settings, now);
        result.blockers = blockers;
        steps.retain(|step| !matches!(step.action, Action::TransferLeader { .. }));
        if steps.is_empty() {
            break;
        }
        for step in steps {
            match apply(&mut cluster, &step.action) {
                Some((key, from)) => {
                    let (first, reason) =
                        changed.entry(key).or_insert_with(|| (from.clone(), step.reason));
                    // The reason for copying data matters more than that for a reordering.
                    if same_brokers(first, &from) {
                        *reason = step.reason;
                    }
                }
                None => result.steps.push(step),
            }
        }
        if round == MAX_ROUNDS {
            let message = "more moves may follow these".to_owned();
            result.blockers.push(Blocker {
                kind: BlockerKind::Queued,
                message,
                ..Blocker::default()
            });
        }
    }
    for ((topic, at), (from, reason)) in changed {
        let state = &cluster.topics[topic].partitions[at];
        let (topic, partition, to) = (names[topic].clone(), state.index, state.replicas.clone());
        let action = if from == to {
            continue;
        } else if same_brokers(&from, &to) {
            Action::Reorder { topic, partition, from, to }
        } else {
            Action::Move { topic, partition, from, to, bytes: state.bytes_left() }
        };
        result.steps.push(Step { action, reason });
    }
    result.steps.sort_by_key(|step| step.action.partition().map(|_| step.reason.kind));
    result
}

fn same_brokers(a: &[BrokerId], b: &[BrokerId]) -> bool {
    a.len() == b.len() && a.iter().all(|id| b.contains(id))
}

/// Finishes running moves and fills in what is unknown. Topics are renamed to their positions, because
/// callers may give hidden topics one name. Returns the real names.
fn prepare(cluster: &mut Cluster) -> Vec<String> {
    cluster.voters_changing = false;
    for broker in &mut cluster.brokers {
        broker.metadata_lagging = false;
        broker.disk.get_or_insert(Disk { total_bytes: u64::MAX, used_bytes: 0 });
    }
    let (mut topics, mut names) = (std::mem::take(&mut cluster.topics), Vec::new());
    for (position, topic) in topics.iter_mut().enumerate() {
        names.push(std::mem::replace(&mut topic.name, position.to_string()));
        topic.partitions.sort_by_key(|partition| partition.index);
        for partition in &mut topic.partitions {
            let size = *partition.size_bytes.get_or_insert(0);
            update_disk_usage(cluster, partition.adding(), |used| {
                used.saturating_add(partition.bytes_left())
            });
            update_disk_usage(cluster, partition.removing(), |used| used.saturating_sub(size));
            partition.pinned |= !partition.is_moving_back()
                && partition.reassignment.as_ref().is_some_and(|one| one.reason.is_none());
            let target = Vec::from_iter(partition.target());
            let rule = cluster.rule_for(target.len(), topic.min_insync_replicas);
            set_replicas(partition, target, rule);
        }
    }
    cluster.topics = topics;
    names
}

fn update_disk_usage(cluster: &mut Cluster, brokers: &[BrokerId], change: impl Fn(u64) -> u64) {
    for id in brokers {
        let broker = cluster.brokers.iter_mut().find(|broker| broker.id == *id);
        if let Some(disk) = broker.and_then(|broker| broker.disk.as_mut()) {
            disk.used_bytes = change(disk.used_bytes);
        }
    }
}

/// `rule` is that of the new replicas.
fn set_replicas(partition: &mut Partition, replicas: Vec<BrokerId>, rule: QuorumRule) {
    if let Some(voters) = partition.voters.take() {
        // New replicas get a vote. An old one without a vote may be lost, as after an unclean election.
        let votes = |id: &BrokerId| {
            voters.voters().any(|voter| voter.broker == *id)
                || partition.original().all(|old| old != *id)
        };
        let after = Vec::from_iter(replicas.iter().copied().filter(votes));
        let before = Vec::from_iter(voters.voters().map(|voter| voter.broker));
        // Without a leader the voters cannot change, such as back to those before an undone move.
        let is_stuck = partition.reassignment.is_none() && partition.leader.is_none();
        partition.voters = Some(if partition.is_moving_back() || is_stuck {
            voters
        } else if voters.voter_sets.len() == 1 && same_brokers(&before, &after) {
            // The witness still refuses a replica that lacks records.
            Quorum { witness: voters.witness, ..Quorum::of(after) }
        } else if rule.counts_witness() {
            Quorum::of(after).with_witness()
        } else {
            Quorum::of(after)
        });
    }
    partition.reassignment = None;
    partition.leader = replicas.first().copied();
    let voters = partition.voters.iter().flat_map(Quorum::voters).map(|voter| voter.broker);
    partition.isr = Some(replicas.iter().copied().chain(voters).collect());
    partition.replicas = replicas;
}

/// Carries out an action. If it changes a partition, returns its position and its previous replicas.
fn apply(cluster: &mut Cluster, action: &Action) -> Option<((usize, usize), Vec<BrokerId>)> {
    match action {
        Action::AddVoter { broker } => cluster.voters.push(*broker),
        Action::RemoveVoter { broker } => cluster.voters.retain(|voter| voter != broker),
        Action::Move { topic, partition, from, to, .. }
        | Action::Reorder { topic, partition, from, to } => {
            let topic: usize = topic.parse().ok()?;
            let rule = cluster.rule_for(to.len(), cluster.topics.get(topic)?.min_insync_replicas);
            let partitions = &mut cluster.topics[topic].partitions;
            let at = partitions.binary_search_by_key(partition, |one| one.index).ok()?;
            let size = partitions[at].bytes_left();
            set_replicas(&mut partitions[at], to.clone(), rule);
            update_disk_usage(cluster, to, |used| used.saturating_add(size));
            update_disk_usage(cluster, from, |used| used.saturating_sub(size));
            return Some(((topic, at), from.clone()));
        }
        Action::Cancel { .. } | Action::TransferLeader { .. } | Action::Unknown => {}
    }
    None
}
