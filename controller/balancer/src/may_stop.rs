//! Decides whether a broker can stop: every Raft group must keep a quorum that has all committed records.
//!
//! A group that can never spare a member is named, but does not block, or a rolling restart would never end.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::QuorumRule;
use serde::{Deserialize, Serialize};

use crate::cluster::{Broker, BrokerId, Cluster, Partition, Topic};
use crate::quorum::{Quorum, Voter, VoterProblem};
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
    /// The partitions of visible topics behind the reasons and warnings; `None` from 0.1.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affected: Option<Vec<AffectedPartitions>>,
}

/// The partitions of one topic on which stopping has the same effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AffectedPartitions {
    pub topic: String,
    pub partitions: Vec<i32>,
    /// `offline`, `below_min_insync`, `writes_refused` or `unknown`.
    pub effect: String,
    /// Whether they are a reason not to stop, rather than a warning.
    pub blocks: bool,
}

/// What stopping does to a group, the mildest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    NeverMinInsync,
    NeverMajority,
    UnknownIsr,
    LosesMinInsync,
    /// Only replicas that wait for the object store remain.
    LosesWriter,
    LosesMajority,
}

impl Effect {
    fn blocks(self) -> bool {
        self >= Self::UnknownIsr
    }

    const fn name(self) -> &'static str {
        match self {
            Self::NeverMinInsync | Self::LosesMinInsync => "below_min_insync",
            Self::NeverMajority | Self::LosesMajority => "offline",
            Self::LosesWriter => "writes_refused",
            Self::UnknownIsr => "unknown",
        }
    }
}

#[derive(Default)]
struct Affected<'a> {
    partitions: u64,
    topics: BTreeMap<&'a str, Vec<i32>>,
    awaited: BTreeSet<BrokerId>,
    /// One of them has no quorum even with this broker, so it may need the operator.
    has_outage: bool,
    /// The problems that waiting may not remove.
    faults: BTreeSet<(BrokerId, VoterProblem)>,
}

/// Whether `broker` may stop now. Topics that `visible` rejects are counted but not named.
///
/// The answer reserves nothing: two brokers that each may stop must still stop one after the other.
#[must_use]
pub fn may_stop(
    cluster: &Cluster,
    broker: BrokerId,
    visible: &dyn Fn(&str) -> bool,
) -> StopVerdict {
    let mut verdict = StopVerdict { broker, ..StopVerdict::default() };
    let Some(Broker { relays_for, .. }) = cluster.broker(broker) else {
        verdict.reasons.push(format!("broker {broker} is not registered"));
        return verdict;
    };
    if !relays_for.is_empty() {
        verdict.reasons.push(format!(
            "it relays a cut link of {}; repair the network first",
            text::brokers(relays_for)
        ));
    }
    check_voters(cluster, &mut verdict);
    // A witness needs a controller.
    let other_voters = cluster.voters.iter().filter(|id| **id != broker).count();
    let keeps_controller = QuorumRule::majority_of(cluster.voters.len()).is_met_by(other_voters);
    let (up, mut found) = (cluster.up(), BTreeMap::<Effect, Affected<'_>>::new());
    for (topic, partition) in cluster.partitions().filter(|(_, one)| one.replicas.contains(&broker))
    {
        let mut quorum = partition.quorum(|id| cluster.broker(id));
        quorum.witness.take_if(|_| !keeps_controller);
        let rule_for = |replicas| match keeps_controller {
            true => cluster.rule_for(replicas, topic.min_insync_replicas),
            false => QuorumRule::majority_of(replicas),
        };
        let is_ready = |id| {
            up.contains(&id)
                && partition.is_in_sync(id)
                && quorum.voters().all(|voter| voter.broker != id || voter.is_ready())
        };
        let Some(effect) =
            effect_on_partition(topic, partition, &quorum, broker, is_ready, rule_for)
        else {
            continue;
        };
        let affected = found.entry(effect).or_default();
        affected.partitions += 1;
        affected.has_outage |= !quorum.can_have_leader(partition.leader.is_some());
        let others = quorum.voters().filter(|voter| voter.broker != broker);
        let problems = others.filter_map(|voter| Some((voter.broker, voter.problem?)));
        affected
            .faults
            .extend(problems.filter(|(_, one)| {
                !matches!(one, VoterProblem::Behind | VoterProblem::BrokerDown)
            }));
        affected.topics.entry(&topic.name).or_default().push(partition.index);
        affected
            .awaited
            .extend(partition.replicas.iter().filter(|id| **id != broker && !is_ready(**id)));
        // The others cannot catch up while the broker with the only current copy is down.
        let holder = quorum.witness.as_ref().and_then(|witness| witness.holder);
        affected.awaited.extend(holder.filter(|id| !up.contains(id)));
    }
    let listed = verdict.affected.insert(Vec::new());
    for (effect, affected) in found.into_iter().rev() {
        let topics = affected.topics.iter().filter(|(name, _)| visible(name));
        listed.extend(topics.map(|(name, partitions)| AffectedPartitions {
            topic: (*name).to_owned(),
            partitions: partitions.clone(),
            effect: effect.name().to_owned(),
            blocks: effect.blocks(),
        }));
        let list = if effect.blocks() { &mut verdict.reasons } else { &mut verdict.warnings };
        list.push(describe(effect, affected, visible));
    }
    verdict.may_stop = verdict.reasons.is_empty();
    verdict
}

fn check_voters(cluster: &Cluster, verdict: &mut StopVerdict) {
    let is_ready = |id| cluster.broker(id).is_some_and(Broker::has_current_metadata);
    let quorum = quorum_of(cluster.voters.iter().copied(), is_ready);
    match effect_on_group(&quorum, QuorumRule::majority_of(cluster.voters.len()), 0, verdict.broker)
    {
        // Whether it votes or not, a broker cannot start again without a controller.
        None | Some(Effect::NeverMajority)
            if !cluster.voters.is_empty() && !quorum.has_quorum(Voter::is_ready) =>
        {
            let mut awaited = cluster.voters.clone();
            awaited.retain(|id| !is_ready(*id));
            verdict.reasons.push(format!(
                "the metadata voters have no majority; wait for {} to be up and in sync",
                text::brokers(&awaited)
            ));
        }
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
        None => check_links(cluster, verdict),
    }
    if cluster.voters_changing {
        verdict.reasons.push("the metadata voters are changing; wait for that to end".to_owned());
    }
}

/// The active controller may reach voters that cannot reach each other.
fn check_links(cluster: &Cluster, verdict: &mut StopVerdict) {
    let mut remaining = cluster.voters.clone();
    remaining.retain(|id| {
        *id != verdict.broker && cluster.broker(*id).is_some_and(Broker::has_current_metadata)
    });
    if cluster.voters.contains(&verdict.broker)
        && !cluster.can_elect(&remaining, cluster.voters.len())
    {
        verdict.reasons.push(format!(
            "the other metadata voters could elect no controller: {}",
            text::missing_links(&cluster.missing_links(&remaining))
        ));
    }
}

fn quorum_of(
    members: impl Iterator<Item = BrokerId>,
    is_ready: impl Fn(BrokerId) -> bool,
) -> Quorum {
    Quorum::of(members).with_problems(|id| (!is_ready(id)).then_some(VoterProblem::Behind))
}

fn effect_on_partition(
    topic: &Topic,
    partition: &Partition,
    quorum: &Quorum,
    broker: BrokerId,
    is_ready: impl Fn(BrokerId) -> bool,
    rule_for: impl Fn(usize) -> QuorumRule,
) -> Option<Effect> {
    let min_insync = topic.min_insync_replicas;
    let now = effect_on_group(quorum, rule_for(partition.original().count()), min_insync, broker);
    let takes_writes = |id| is_ready(id) && !partition.awaiting_store.contains(&id);
    let is_last_writer = !partition.awaiting_store.is_empty()
        && quorum.voters().all(|voter| takes_writes(voter.broker) == (voter.broker == broker));
    let now = now.max(is_last_writer.then_some(Effect::LosesWriter));
    // The target replicas can become the voters at any moment, but the new ones only once they have caught
    // up.
    let target =
        quorum_of(partition.target(), |id| is_ready(id) || partition.adding().contains(&id));
    let rule = rule_for(partition.target().count());
    let target = if rule.counts_witness() { target.with_witness() } else { target };
    let effect = now.max(effect_on_group(&target, rule, min_insync, broker))?;
    Some(if partition.isr.is_none() { effect.min(Effect::UnknownIsr) } else { effect })
}

/// `rule` is the one that the group has once all of its replicas have caught up.
fn effect_on_group(
    quorum: &Quorum,
    rule: QuorumRule,
    min_insync: usize,
    broker: BrokerId,
) -> Option<Effect> {
    let remains = |voter: &Voter| voter.broker != broker && voter.is_ready();
    if quorum.voters().all(|voter| voter.broker != broker) {
        None
    } else if rule.tolerated_failures() == 0 {
        Some(Effect::NeverMajority)
    } else if !quorum.has_quorum(remains) {
        Some(Effect::LosesMajority)
    } else if min_insync >= rule.replicas() {
        Some(Effect::NeverMinInsync)
    } else {
        (!quorum.has_isr(remains, min_insync)).then_some(Effect::LosesMinInsync)
    }
}

fn describe(effect: Effect, affected: Affected<'_>, visible: &dyn Fn(&str) -> bool) -> String {
    let mut subject = text::count(affected.partitions, "partition");
    let named = affected.topics.keys().copied().filter(|name| visible(name));
    let named: Vec<&str> = named.take(MAX_NAMED_TOPICS).collect();
    if !named.is_empty() {
        let more = if named.len() < affected.topics.len() { " and other topics" } else { "" };
        subject = format!("{subject} of {}{more}", named.join(", "));
    }
    let faults: String = affected
        .faults
        .iter()
        .map(|(id, problem)| format!("broker {id} {}; ", problem.describe()))
        .collect();
    let wait = if affected.awaited.is_empty() {
        format!("{faults}wait for the change of voters to end")
    } else {
        format!(
            "{faults}wait for {} to be up and in sync",
            text::brokers(&Vec::from_iter(affected.awaited))
        )
    };
    match effect {
        Effect::NeverMinInsync => {
            format!("{subject} will refuse acks=all: min.insync.replicas needs every replica")
        }
        Effect::NeverMajority => {
            format!("{subject} with one replica, or two and no usable witness, will be offline")
        }
        Effect::UnknownIsr => format!("no leader has reported the ISR of {subject} yet"),
        Effect::LosesMinInsync => format!("{subject} would fall below min.insync.replicas; {wait}"),
        Effect::LosesWriter => format!(
            "{subject} would refuse writes: the other replicas wait for the object store, as \
             `ottla cluster health` shows"
        ),
        Effect::LosesMajority if affected.has_outage => format!(
            "{subject} would have no majority; {wait}, or follow `ottla cluster health` for those \
             that are offline already"
        ),
        Effect::LosesMajority => format!("{subject} would have no majority; {wait}"),
    }
}
