//! Finds the risks of partitions, and sums them up by topic so that a report stays short.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::QuorumRule;

use super::context::Context;
use super::fixes::{Fix, Problem, SWITCH_ON_WITNESSES};
use crate::cluster::{BrokerId, Partition, Topic};
use crate::quorum::{Availability, Voter, VoterProblem};
use crate::report::{Risk, RiskKind, Severity};
use crate::text;

const MAX_LISTED_TOPICS: usize = 10;
const MAX_LISTED_PARTITIONS: usize = 20;

#[derive(Default)]
struct Summary {
    listed: Vec<Risk>,
    other_topics: u64,
    other_partitions: u64,
    /// The visible ones among the other topics.
    other_names: Vec<String>,
    /// Whether the risk is certain for any of the other topics.
    is_certain: bool,
}

pub(super) fn find(context: &Context<'_>) -> Vec<Risk> {
    let mut summaries: BTreeMap<RiskKind, Summary> = BTreeMap::new();
    for topic in &context.cluster.topics {
        let mut affected: BTreeMap<RiskKind, Vec<&Partition>> = BTreeMap::new();
        for partition in &topic.partitions {
            for kind in kinds(context, topic, partition) {
                affected.entry(kind).or_default().push(partition);
            }
        }
        for (kind, partitions) in affected {
            let summary = summaries.entry(kind).or_default();
            let is_certain = kind != RiskKind::WritesRefused
                || partitions.iter().any(|one| refuses_writes_for_certain(context, topic, one));
            let is_visible = (context.visible)(&topic.name);
            if summary.listed.len() < MAX_LISTED_TOPICS && is_visible {
                let Some(fix) = fix(context, kind, topic, &partitions) else { continue };
                let subject = format!("topic {}", topic.name);
                let mut risk =
                    describe(context, (kind, is_certain), &subject, partitions.len() as u64, fix);
                if matches!(kind, RiskKind::Offline | RiskKind::WritesRefused) {
                    risk.message += &causes(context, kind, &partitions);
                } else if kind == RiskKind::OneCurrentCopy {
                    risk.message += &only_copies(&partitions);
                }
                summary.listed.push(Risk { topic: Some(topic.name.clone()), ..risk });
            } else {
                summary.other_names.extend(is_visible.then(|| topic.name.clone()));
                summary.other_topics += 1;
                summary.is_certain |= is_certain;
                summary.other_partitions += partitions.len() as u64;
            }
        }
    }
    let mut risks = Vec::new();
    for (kind, summary) in summaries {
        let Summary { listed, other_topics, other_partitions, other_names, is_certain } = summary;
        let subject =
            text::count(other_topics, if listed.is_empty() { "topic" } else { "other topic" });
        risks.extend(listed);
        if other_topics > 0 {
            let fix = if other_names.is_empty() {
                Fix::new("list their partitions", "ottla partition list")
            } else {
                Fix::new("the field other_topics names them", "ottla cluster health --format json")
            };
            let risk = describe(context, (kind, is_certain), &subject, other_partitions, fix);
            risks.push(Risk { other_topics: other_names, ..risk });
        }
    }
    risks
}

fn kinds(
    context: &Context<'_>,
    topic: &Topic,
    partition: &Partition,
) -> impl Iterator<Item = RiskKind> {
    let members: Vec<BrokerId> = partition.original().collect();
    // A new controller has not heard from the leaders yet. That is no outage.
    let excused = partition.isr.is_none() && context.elapsed(0) < context.settings.settle_ms();
    let up = members.iter().filter(|id| context.is_up(**id)).count();
    let min_insync = min_insync(topic, partition);
    let quorum = context.quorum(partition);
    let availability = quorum.availability(partition.leader, min_insync);
    let rule = context.cluster.rule_for(members.len(), topic.min_insync_replicas);
    let has_one_copy = availability == Availability::Writable
        && members.len() > 1
        && quorum.witness.is_some()
        && quorum
            .voters()
            .all(|voter| voter.is_ready() == (Some(voter.broker) == partition.leader));
    let offline = availability == Availability::NoMajority
        || availability == Availability::Electing && !excused;
    // An old replica leaves the ISR just before its move ends.
    let lagging = partition.isr.is_some()
        && members.iter().any(|id| !partition.is_in_sync(*id))
        && partition.target().any(|id| !partition.is_in_sync(id));
    [
        (RiskKind::Offline, offline),
        (
            RiskKind::WritesRefused,
            availability == Availability::ReadOnly && partition.isr.is_some(),
        ),
        (RiskKind::OneCurrentCopy, has_one_copy),
        (RiskKind::UnderReplicated, !offline && (lagging || up < members.len())),
        (RiskKind::OneReplica, members.len() == 1),
        (RiskKind::TwoReplicas, members.len() == 2 && !rule.counts_witness()),
        (RiskKind::MinInsyncReplicas, (3..=topic.min_insync_replicas).contains(&members.len())),
        (RiskKind::RackMajority, context.critical_rack(&members, rule).is_some()),
    ]
    .into_iter()
    .filter_map(|(kind, applies)| applies.then_some(kind))
}

/// Produce lowers the minimum to the replication factor from before a reassignment.
fn min_insync(topic: &Topic, partition: &Partition) -> usize {
    topic.min_insync_replicas.min(partition.original().count())
}

/// Whether writes are refused even if the replicas of the brokers that have not reported do work.
fn refuses_writes_for_certain(context: &Context<'_>, topic: &Topic, partition: &Partition) -> bool {
    let mut quorum = context.quorum(partition);
    for voter in quorum.voter_sets.iter_mut().flatten() {
        voter.problem.take_if(|problem| *problem == VoterProblem::Unreported);
    }
    quorum.availability(partition.leader, min_insync(topic, partition)) != Availability::Writable
}

fn problems(
    context: &Context<'_>,
    partitions: &[&Partition],
) -> BTreeSet<(BrokerId, VoterProblem)> {
    let voters = partitions.iter().flat_map(|one| context.quorum(one).voter_sets).flatten();
    voters.filter_map(|voter| Some((voter.broker, voter.problem?))).collect()
}

/// What stops the partitions, as the end of a risk's message.
fn causes(context: &Context<'_>, kind: RiskKind, partitions: &[&Partition]) -> String {
    let mut found = problems(context, partitions);
    found.retain(|(_, problem)| kind != RiskKind::Offline || *problem >= VoterProblem::Recovering);
    let causes: Vec<_> =
        found.iter().map(|(id, problem)| format!("broker {id} {}", problem.describe())).collect();
    let lacks_majority =
        partitions.iter().any(|one| !context.quorum(one).can_have_leader(one.leader.is_some()));
    let majority = if lacks_majority { "no majority of the voters: " } else { "" };
    let awaited = match by_broker(partitions, holder) {
        list if list.is_empty() || kind != RiskKind::Offline => String::new(),
        list => format!("; they wait for their last leader: {list}"),
    };
    if causes.is_empty() {
        String::new()
    } else {
        format!(" ({majority}{}{awaited})", causes.join(", "))
    }
}

/// The broker that has last committed with the witness, unless another replica has caught up since.
fn holder(partition: &Partition) -> Option<BrokerId> {
    partition.voters.as_ref()?.witness.as_ref()?.holder
}

/// The partitions by the broker that has their only current copy, as the end of a risk's message.
fn only_copies(partitions: &[&Partition]) -> String {
    format!(" ({})", by_broker(partitions, |one| one.leader))
}

/// For example, `0, 2 on broker 1; 1 on broker 2`.
fn by_broker(partitions: &[&Partition], broker_of: fn(&Partition) -> Option<BrokerId>) -> String {
    let mut all: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
    for (broker, index) in partitions.iter().filter_map(|one| Some((broker_of(one)?, one.index))) {
        all.entry(broker).or_default().push(index);
    }
    let name = |(broker, indexes): (BrokerId, Vec<i32>)| {
        let listed = text::join(&indexes[..indexes.len().min(MAX_LISTED_PARTITIONS)], ", ");
        let more = if indexes.len() > MAX_LISTED_PARTITIONS { " and others" } else { "" };
        format!("{listed}{more} on broker {broker}")
    };
    Vec::from_iter(all.into_iter().map(name)).join("; ")
}

fn describe(
    context: &Context<'_>,
    (kind, is_certain): (RiskKind, bool),
    subject: &str,
    partitions: u64,
    fix: Fix,
) -> Risk {
    let state = match kind {
        RiskKind::Offline => "without a leader",
        RiskKind::WritesRefused if !is_certain => "where it is unknown whether acks=all works",
        RiskKind::WritesRefused => "with too few working replicas for acks=all",
        RiskKind::OneCurrentCopy => "whose new records have only one copy",
        RiskKind::UnderReplicated => "with a replica that is down or out of sync",
        RiskKind::OneReplica => "with one replica: offline without its broker, lost with its disk",
        RiskKind::TwoReplicas => "with two replicas: offline without either broker",
        RiskKind::MinInsyncReplicas => "where min.insync.replicas needs every replica",
        _ => "with no majority if one rack fails",
    };
    let severity = match kind {
        RiskKind::Offline | RiskKind::WritesRefused => Severity::Error,
        RiskKind::OneReplica if context.cluster.brokers.len() == 1 => Severity::Info,
        _ => Severity::Warning,
    };
    let message = format!("{} {state}", text::count(partitions, "partition"));
    Risk {
        severity,
        partitions,
        is_unconfirmed: !is_certain,
        ..Problem::warning(kind, subject, message).with(fix)
    }
}

/// Returns `None` only if there are no partitions.
fn fix(
    context: &Context<'_>,
    kind: RiskKind,
    topic: &Topic,
    partitions: &[&Partition],
) -> Option<Fix> {
    let first = partitions.iter().min_by_key(|partition| !partition.pinned)?;
    let name = text::quote_last_argument(&topic.name);
    let factor = first.original().count();
    let rule = context.cluster.rule_for(factor, topic.min_insync_replicas);
    // With one or two replicas and no witness, a move needs all of them.
    if matches!(kind, RiskKind::OneReplica | RiskKind::TwoReplicas)
        && let Some(start) = Fix::start(context, partitions.iter().flat_map(|one| one.original()))
    {
        return Some(start);
    }
    if matches!(kind, RiskKind::OneReplica | RiskKind::TwoReplicas)
        && partitions.iter().any(|one| !context.quorum(one).can_have_leader(true))
    {
        return Some(Fix::watch("add replicas once its partitions have a leader again"));
    }
    let has = |wanted| problems(context, partitions).iter().any(|(_, problem)| *problem == wanted);
    Some(match kind {
        RiskKind::Offline => witness_fix(context, topic, partitions, &name)
            .unwrap_or_else(|| offline_fix(context, partitions, &name, has)),
        RiskKind::WritesRefused if has(VoterProblem::DiskFull) => {
            Fix::watch("enlarge the full disk, or lower the retention of its largest topics")
        }
        RiskKind::WritesRefused if has(VoterProblem::OutOfFiles) => {
            Fix::watch("raise that broker's limit on open files")
        }
        RiskKind::WritesRefused
            if !partitions.iter().any(|one| refuses_writes_for_certain(context, topic, one)) =>
        {
            Fix::watch("check whether a broker that has not reported is overloaded")
        }
        RiskKind::OneCurrentCopy | RiskKind::UnderReplicated | RiskKind::WritesRefused => {
            let command = format!("ottla partition list --watch --unhealthy {name}");
            if let Some(failure) = replica_failure(context, partitions) {
                return Some(Fix::new(format!("{failure}; then watch the partitions"), command));
            }
            Fix::start(context, partitions.iter().flat_map(|partition| partition.original()))
                .unwrap_or_else(|| Fix::new("wait for the replicas to catch up", command))
        }
        RiskKind::MinInsyncReplicas => Fix::new(
            "lower it, so that writes continue while a broker is down",
            format!(
                "ottla topic set {name} min.insync.replicas={}",
                QuorumRule::majority_of(factor).required()
            ),
        ),
        RiskKind::RackMajority if context.racks < 3 && !rule.counts_witness() => {
            Fix::add_rack(context)
        }
        _ if context.cluster.remaining_brokers().count() < 3 => Fix::add_broker(context),
        RiskKind::RackMajority
            if !first.pinned
                && context.critical_rack(&spread(context, first, factor), rule).is_none() =>
        {
            Fix::by_balancer(context)
        }
        _ if !first.pinned && factor < 3 && topic.wanted_replicas >= Some(3) => {
            Fix::by_balancer(context)
        }
        _ if partitions.len() == topic.partitions.len() => {
            reassign(context, (kind, topic), first, &topic.name)
        }
        _ => reassign(context, (kind, topic), first, &format!("{}:{}", topic.name, first.index)),
    })
}

/// The advice for offline partitions whose witnesses would elect a leader, but for one setting.
fn witness_fix(
    context: &Context<'_>,
    topic: &Topic,
    partitions: &[&Partition],
    name: &str,
) -> Option<Fix> {
    let would_elect = |partition: &&Partition| {
        let mut quorum = context.quorum(partition);
        let could_elect = quorum.can_have_leader(false);
        quorum.witness.iter_mut().for_each(|witness| witness.is_usable = true);
        !could_elect && quorum.can_have_leader(false)
    };
    partitions.iter().all(would_elect).then_some(())?;
    let factor = partitions.iter().map(|one| one.original().count()).min()?;
    let rule = QuorumRule::majority_of(factor);
    let (remedy, command) = if !rule.allows_witness(topic.min_insync_replicas) {
        let half = rule.with_witness(true).required();
        ("lower the minimum", format!("ottla topic set {name} min.insync.replicas={half}"))
    } else if !context.cluster.uses_witness {
        ("switch witnesses on", SWITCH_ON_WITNESSES.to_owned())
    } else {
        return None;
    };
    let advice = "start the replicas' brokers; or, if half of them may acknowledge writes";
    Some(Fix::new(format!("{advice}, {remedy}"), command))
}

fn offline_fix(
    context: &Context<'_>,
    partitions: &[&Partition],
    name: &str,
    has: impl Fn(VoterProblem) -> bool,
) -> Fix {
    if partitions.iter().all(|one| one.awaits_backup) {
        return Fix::watch("wait until the elected broker has downloaded the backup");
    }
    let has_damaged_holder = partitions.iter().any(|one| {
        let is_damaged = |voter: &Voter| voter.problem == Some(VoterProblem::Recovering);
        context
            .quorum(one)
            .voters()
            .any(|voter| Some(voter.broker) == holder(one) && is_damaged(voter))
    });
    let advice = match replica_failure(context, partitions) {
        Some(failure) if partitions.iter().any(|one| !one.failed_to_start.is_empty()) => format!(
            "{failure}; give up damaged records with `ottla partition accept-loss`; if the replicas are lost"
        ),
        Some(failure) => format!("{failure}; if the replicas are lost"),
        None if has(VoterProblem::LogLost) && !has(VoterProblem::BrokerDown) => {
            "check that their disks are mounted; if the copies are lost".to_owned()
        }
        None if has_damaged_holder && !has(VoterProblem::BrokerDown) => {
            "the last leader has lost records that may have no other copy; if the partitions are \
             still offline after a few seconds, waiting does not help"
                .to_owned()
        }
        None if has(VoterProblem::Recovering)
            && problems(context, partitions)
                .iter()
                .all(|(_, problem)| *problem <= VoterProblem::Recovering) =>
        {
            "wait while the replicas compare their logs; if the partitions stay offline".to_owned()
        }
        None => "start or restart the replicas' brokers; if they are lost".to_owned(),
    };
    Fix::new(
        format!("{advice}, see what an unclean election loses"),
        format!("ottla partition elect --unclean --dry-run {name}"),
    )
}

/// The advice for replicas that are in a failed log directory or failed to start. Neither waiting nor a
/// restart alone repairs them.
fn replica_failure(context: &Context<'_>, partitions: &[&Partition]) -> Option<String> {
    let list = |mut ids: Vec<BrokerId>| {
        ids.sort_unstable();
        ids.dedup();
        (!ids.is_empty()).then(|| text::brokers(&ids))
    };
    let offline = list(partitions.iter().flat_map(|one| &one.failed_replicas).copied().collect());
    let failed = list(partitions.iter().flat_map(|one| &one.failed_to_start).copied().collect());
    let offline = offline.map(|on| format!("fix the offline log directory and restart {on}"));
    let failed = failed.map(|on| {
        format!("a replica failed to start on {on}: fix the cause shown in the broker's log")
    });
    let advice =
        offline.into_iter().chain(failed).reduce(|one, other| format!("{one}; {other}"))?;
    let down = partitions.iter().flat_map(|one| one.original()).filter(|id| context.is_down(*id));
    let start = list(down.collect()).map_or_else(String::new, |down| format!(", and start {down}"));
    Some(format!("{advice}{start}"))
}

fn reassign(
    context: &Context<'_>,
    (kind, topic): (RiskKind, &Topic),
    first: &Partition,
    selector: &str,
) -> Fix {
    let factor = first.original().count();
    let factor = if kind == RiskKind::RackMajority { factor } else { factor.max(3) };
    let rule = context.cluster.rule_for(factor, topic.min_insync_replicas);
    let to = spread(context, first, factor);
    if to.len() < factor {
        let reason = format!("{factor} replicas need {factor} available brokers");
        return Fix::start(context, context.cluster.remaining_brokers().map(|broker| broker.id))
            .map_or_else(|| Fix::add_broker(context), |start| start.because(&reason));
    }
    if kind == RiskKind::RackMajority && context.critical_rack(&to, rule).is_some() {
        return Fix::add_rack(context).or("use three replicas");
    }
    let (to, selector) = (text::join(&to, ","), text::quote_last_argument(selector));
    Fix::new(
        "reassign these partitions; `ottla partition unpin` then lets the balancer move them",
        format!("ottla partition move --to {to} {selector}"),
    )
}

/// Up to `factor` brokers in as many racks as possible, the partition's own first.
fn spread(context: &Context<'_>, partition: &Partition, factor: usize) -> Vec<BrokerId> {
    let mut chosen: Vec<BrokerId> = Vec::new();
    for _ in 0..factor {
        let usable = context.cluster.remaining_brokers().filter(|one| {
            partition.replicas.contains(&one.id) || one.is_active_and_up() && !one.cordoned
        });
        let next = usable.filter(|one| !chosen.contains(&one.id)).min_by_key(|one| {
            let in_rack =
                chosen.iter().filter(|id| context.rack(**id) == one.rack.as_deref()).count();
            (in_rack, partition.replicas.iter().position(|id| *id == one.id).unwrap_or(usize::MAX))
        });
        chosen.extend(next.map(|broker| broker.id));
    }
    chosen
}
