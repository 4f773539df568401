//! Decides whether a broker can stop: every Raft group must keep a majority that has all committed records.
//!
//! A group that can never spare a member is named, but does not block, or a rolling restart would never end.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::cluster::{Broker, BrokerId, Cluster, Partition, Topic, majority};
use crate::text;

const MAX_NAMED_TOPICS: usize = 5;

/// The answer of [`may_stop()`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StopVerdict {
    pub broker: BrokerId,
    pub may_stop: bool,
    /// Why it must not stop now.
    pub reasons: Vec<String>,
    /// What is unavailable while it is stopped, however long one waits. These do not block.
    pub warnings: Vec<String>,
}

/// What stopping does to a group, the mildest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    NeverMinInsync,
    NeverMajority,
    UnknownIsr,
    LosesMinInsync,
    LosesMajority,
}

#[derive(Default)]
struct Affected<'a> {
    partitions: u64,
    topics: BTreeSet<&'a str>,
    awaited: BTreeSet<BrokerId>,
}

/// Whether `broker` may stop now. It reads only liveness, `metadata_lagging`, voters, replicas and ISRs.
/// Topics that `visible` rejects are counted but not named.
///
/// The answer reserves nothing: two brokers that each may stop must still stop one after the other.
#[must_use]
pub fn may_stop(
    cluster: &Cluster,
    broker: BrokerId,
    visible: &dyn Fn(&str) -> bool,
) -> StopVerdict {
    let mut verdict = StopVerdict { broker, ..StopVerdict::default() };
    if cluster.broker(broker).is_none() {
        verdict.reasons.push(format!("broker {broker} is not registered"));
        return verdict;
    }
    check_voters(cluster, &mut verdict);
    let (up, mut found) = (cluster.up(), BTreeMap::<Effect, Affected<'_>>::new());
    for (topic, partition) in cluster.partitions().filter(|(_, one)| one.replicas.contains(&broker))
    {
        let is_ready = |id| up.contains(&id) && partition.is_in_sync(id);
        let Some(effect) = effect_on_partition(topic, partition, broker, is_ready) else {
            continue;
        };
        let affected = found.entry(effect).or_default();
        affected.partitions += 1;
        affected.topics.insert(&topic.name);
        affected
            .awaited
            .extend(partition.replicas.iter().filter(|id| **id != broker && !is_ready(**id)));
    }
    for (effect, affected) in found.into_iter().rev() {
        let list =
            if effect < Effect::UnknownIsr { &mut verdict.warnings } else { &mut verdict.reasons };
        list.push(describe(effect, affected, visible));
    }
    verdict.may_stop = verdict.reasons.is_empty();
    verdict
}

fn check_voters(cluster: &Cluster, verdict: &mut StopVerdict) {
    let is_ready = |id| cluster.broker(id).is_some_and(Broker::has_current_metadata);
    match effect_on_group(&cluster.voters, 0, verdict.broker, is_ready) {
        Some(Effect::NeverMajority) => verdict.warnings.push(format!(
            "the metadata has only {}, so the cluster will have no controller",
            text::count(cluster.voters.len() as u64, "voter")
        )),
        Some(_) => {
            let mut awaited = cluster.voters.clone();
            awaited.retain(|id| *id != verdict.broker && !is_ready(*id));
            verdict.reasons.push(format!(
                "the metadata voters would have no majority; wait for {} to be up and in sync",
                text::brokers(&awaited)
            ));
        }
        None => {}
    }
    if cluster.voters_changing {
        verdict.reasons.push("the metadata voters are changing; wait for that to end".to_owned());
    }
}

fn effect_on_partition(
    topic: &Topic,
    partition: &Partition,
    broker: BrokerId,
    is_ready: impl Fn(BrokerId) -> bool,
) -> Option<Effect> {
    let (old, new): (Vec<_>, Vec<_>) =
        (partition.original().collect(), partition.target().collect());
    let before = effect_on_group(&old, topic.min_insync_replicas, broker, &is_ready);
    // A move can switch to the new replicas at any moment, but only once those have caught up.
    let will_be_ready = |id| is_ready(id) || partition.adding().contains(&id);
    let effect =
        before.max(effect_on_group(&new, topic.min_insync_replicas, broker, will_be_ready))?;
    Some(if partition.isr.is_none() { effect.min(Effect::UnknownIsr) } else { effect })
}

fn effect_on_group(
    members: &[BrokerId],
    min_insync: usize,
    broker: BrokerId,
    is_ready: impl Fn(BrokerId) -> bool,
) -> Option<Effect> {
    let ready = members.iter().filter(|id| **id != broker && is_ready(**id)).count();
    if !members.contains(&broker) {
        None
    } else if members.len() < 3 {
        Some(Effect::NeverMajority)
    } else if ready < majority(members.len()) {
        Some(Effect::LosesMajority)
    } else if min_insync >= members.len() {
        Some(Effect::NeverMinInsync)
    } else {
        (ready < min_insync).then_some(Effect::LosesMinInsync)
    }
}

fn describe(effect: Effect, affected: Affected<'_>, visible: &dyn Fn(&str) -> bool) -> String {
    let mut subject = text::count(affected.partitions, "partition");
    let named = affected.topics.iter().copied().filter(|name| visible(name));
    let named: Vec<&str> = named.take(MAX_NAMED_TOPICS).collect();
    if !named.is_empty() {
        let more = if named.len() < affected.topics.len() { " and other topics" } else { "" };
        subject = format!("{subject} of {}{more}", named.join(", "));
    }
    let wait = format!(
        "wait for {} to be up and in sync",
        text::brokers(&Vec::from_iter(affected.awaited))
    );
    match effect {
        Effect::NeverMinInsync => {
            format!("{subject} will refuse acks=all: min.insync.replicas needs every replica")
        }
        Effect::NeverMajority => {
            format!("{subject} with fewer than three replicas will be offline")
        }
        Effect::UnknownIsr => format!("no leader has reported the ISR of {subject} yet"),
        Effect::LosesMinInsync => format!("{subject} would fall below min.insync.replicas; {wait}"),
        Effect::LosesMajority => format!("{subject} would have no majority; {wait}"),
    }
}
