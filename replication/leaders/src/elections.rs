//! Schedules elections and restarts for all Raft groups of a broker.
//!
//! Decides when a local replica campaigns and when a stopped group is restarted. Raft runs the election
//! itself. Time and randomness are arguments.
//!
//! Groups have no timers, so a group with a live leader that claims it costs nothing. In a leaderless group
//! the most preferred live replica campaigns first, and the next one a step later. Elections are safe at any
//! time: bad timing here only causes delay.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::backoff::Backoff;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId};
use ottla_protocol::token_bucket::TokenBucket;

use crate::GroupId;
use crate::leadership::Claim;
use crate::liveness::Liveness;

/// Delays and limits for elections.
#[derive(Clone, Debug)]
pub struct ElectionSettings {
    /// The additional campaign delay for each position in the preference order.
    pub rank_step: Duration,
    /// The same delay in a new group. On a busy machine the first elections of a topic's many groups take a
    /// while, and another candidate would disrupt them.
    pub first_rank_step: Duration,
    /// The maximum random delay, so that groups do not all campaign at once.
    pub jitter: Duration,
    /// How long other replicas wait after a leader was voted out, while its successor is being elected.
    pub successor_grace: Duration,
    /// The time allowed for a lease that expired locally to expire on the other replicas too.
    pub lease_margin: Duration,
    /// How long a live node may take to claim the groups that it leads.
    pub claim_grace: Duration,
    /// For this long after startup no group counts as leaderless, unless all its nodes have sent their
    /// claims.
    pub start_grace: Duration,
    /// The delay between two attempts for one group; doubles up to `retry_max`. Shorter than a lease, which
    /// makes early attempts fail, and longer than an election.
    pub retry_min: Duration,
    pub retry_max: Duration,
    /// The minimum delay between two attempts for a new group. No lease can make an attempt fail, and a
    /// second attempt invalidates the votes of the first.
    pub first_retry_min: Duration,
    /// The initial limit on concurrent first elections. It grows by one on each success and halves on a
    /// failure. Without a limit they would take so long that all fail.
    pub first_concurrency: usize,
    /// The highest limit on other concurrent elections. It falls by one on each timeout and grows by one on
    /// each timely success. Otherwise a large failover would overload the brokers until they suspect each
    /// other. It does not halve, because a candidate with a shorter log times out too.
    pub concurrency: usize,
    /// The maximum rate of new elections. The rate falls to `per_second_min` while elections fail and rises
    /// as they succeed, so that retries do not add load to an overloaded cluster.
    pub per_second: u64,
    pub per_second_min: u64,
    pub burst: u64,
    /// The interval between scans of all groups when nothing changes.
    pub scan_interval: Duration,
    /// The delay before a stopped group is restarted; doubles up to `restart_max`.
    pub restart_min: Duration,
    pub restart_max: Duration,
}

impl Default for ElectionSettings {
    fn default() -> Self {
        Self {
            rank_step: Duration::from_millis(200),
            first_rank_step: Duration::from_millis(1_500),
            jitter: Duration::from_millis(50),
            successor_grace: Duration::from_millis(400),
            lease_margin: Duration::from_millis(20),
            claim_grace: Duration::from_millis(1_000),
            start_grace: Duration::from_millis(1_000),
            retry_min: Duration::from_millis(250),
            retry_max: Duration::from_secs(3),
            first_retry_min: Duration::from_secs(1),
            first_concurrency: 16,
            concurrency: 128,
            per_second: 10_000,
            per_second_min: 20,
            burst: 128,
            scan_interval: Duration::from_millis(500),
            restart_min: Duration::from_secs(1),
            restart_max: Duration::from_secs(30),
        }
    }
}

/// Why a group needs an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leaderless {
    /// No leader is known.
    NoneKnown,
    /// The leader is suspected to be down.
    Suspected(NodeId),
    /// The presumed leader is alive but does not claim the group.
    Unclaimed(NodeId),
}

/// A group's leader according to the local replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KnownLeader {
    pub epoch: LeaderEpoch,
    pub leader: Option<NodeId>,
    /// This node is the leader and knows the full commit point.
    pub leads_here: bool,
}

/// Returns why a group has no leader according to this node, or `None` if it has one.
#[must_use]
pub fn leaderless_cause(
    me: NodeId,
    local: KnownLeader,
    claim: Option<&Claim>,
    liveness: impl Fn(NodeId) -> Liveness,
) -> Option<Leaderless> {
    if local.leads_here {
        return None;
    }
    let suspected = |node| matches!(liveness(node), Liveness::Suspected { .. });
    if let Some(claim) = claim.filter(|claim| claim.epoch >= local.epoch && claim.leader != me) {
        return suspected(claim.leader).then_some(Leaderless::Suspected(claim.leader));
    }
    match local.leader {
        None => Some(Leaderless::NoneKnown),
        // The local replica has won and is committing its first entry.
        Some(node) if node == me => None,
        Some(node) if suspected(node) => Some(Leaderless::Suspected(node)),
        Some(node) => Some(Leaderless::Unclaimed(node)),
    }
}

/// Whether a replica has seen no election that could be won. Each voter of a new group votes for itself in
/// term 1 as it writes the first entry, so that term has no winner to wait for.
#[must_use]
pub fn is_uncontested(epoch: LeaderEpoch, last_index: Option<u64>) -> bool {
    epoch == LeaderEpoch::ZERO || (epoch == LeaderEpoch(1) && last_index == Some(0))
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    cause: Leaderless,
    due: MonoTime,
    tries: u32,
    /// The group is new, and the cause is not a suspected leader.
    is_first: bool,
    epoch: LeaderEpoch,
    /// How many terms have begun since the group had a leader.
    terms: u32,
    /// Added to the waits for an election that may be running.
    slack: Duration,
}

impl Attempt {
    /// On slow brokers each new term gets the whole time to elect a leader, and a long wait ends once they
    /// have recovered.
    fn still_applies(&self, leaderless: &LeaderlessGroup<'_>, slack: Duration) -> bool {
        self.cause == leaderless.cause
            && (self.epoch == leaderless.epoch || slack.is_zero())
            && self.slack <= slack * 4 + Duration::from_secs(1)
    }
}

/// A queue of elections: one for the first elections of new groups, one for all others.
#[derive(Debug, Default)]
struct Queue {
    /// Ordered by the time of the next attempt.
    waiting: BTreeSet<(MonoTime, GroupId)>,
    /// Running elections, with the time at which each stops counting towards the limit.
    in_flight: BTreeMap<GroupId, MonoTime>,
    concurrency: usize,
}

impl Queue {
    fn deadline(&self) -> Option<MonoTime> {
        let (due, _) = self.waiting.first()?;
        let is_full = self.in_flight.len() >= self.concurrency;
        let slot_free_at = is_full.then(|| self.in_flight.values().min()).flatten();
        Some(*slot_free_at.map_or(due, |slot_free_at| slot_free_at.max(due)))
    }
}

/// Describes a group that has no leader.
#[derive(Clone, Copy, Debug)]
pub struct LeaderlessGroup<'a> {
    pub group: GroupId,
    pub cause: Leaderless,
    /// The nodes that hold replicas, the preferred leader first.
    pub preference: &'a [NodeId],
    /// All nodes that could lead the group have sent their claims.
    pub claims_known: bool,
    /// See [`is_uncontested`].
    pub is_uncontested: bool,
    /// The log holds at most the first leader's initial entries.
    pub is_new: bool,
    /// The rest of the previous leader's lease on this replica. A suspicion can come sooner, but no voter
    /// grants a vote before the lease expires.
    pub lease_left: Duration,
    /// The local replica's term.
    pub epoch: LeaderEpoch,
    /// How late the slowest voter is that an election needs.
    pub delay: Duration,
}

/// The number of attempts that may have failed only because of the lease on another replica.
const LEASE_TRIES: u32 = 2;
/// How long a first election counts as in flight.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_millis(600);
const FIRST_CONCURRENCY: std::ops::RangeInclusive<usize> = 4..=256;
const CONCURRENCY_MIN: usize = 16;
/// The usual waits have room for this delay.
const DELAY_ALLOWED: Duration = Duration::from_millis(50);
/// There are six syncs in a row from a candidate's own vote to its first commit, and each waits for the flush
/// that is running.
const ELECTION_SYNCS: u32 = 12;
const SLACK_MAX: Duration = Duration::from_secs(12);

/// The extra time for an election on slow brokers, because another attempt would invalidate its votes. The
/// first term may still succeed. Each further one shows that the time was too short.
#[must_use]
pub fn slack(delay: Duration, terms: u32) -> Duration {
    let factor = ELECTION_SYNCS << terms.saturating_sub(1).min(4);
    delay.saturating_sub(DELAY_ALLOWED).saturating_mul(factor).min(SLACK_MAX)
}

/// The extra time before work that waits for slow brokers is given up. Their reported delay lags, and a
/// change of leaders raises it.
#[must_use]
pub fn timeout_slack(delay: Duration) -> Duration {
    slack(delay, 4)
}

/// Decides when each local replica campaigns.
#[derive(Debug)]
pub struct ElectionScheduler {
    me: NodeId,
    settings: ElectionSettings,
    started: MonoTime,
    attempts: BTreeMap<GroupId, Attempt>,
    rate_limit: TokenBucket,
    first: Queue,
    later: Queue,
}

impl ElectionScheduler {
    #[must_use]
    pub fn new(me: NodeId, settings: ElectionSettings, now: MonoTime) -> Self {
        let rate_limit = TokenBucket::new(settings.per_second, settings.burst, now);
        let [first, later] = [settings.first_concurrency, settings.concurrency]
            .map(|concurrency| Queue { concurrency, ..Queue::default() });
        Self { me, settings, started: now, attempts: BTreeMap::new(), rate_limit, first, later }
    }

    const fn queue(&mut self, first: bool) -> &mut Queue {
        if first { &mut self.first } else { &mut self.later }
    }

    /// Stops scheduling a group that has a leader, cannot elect one, or has left this node.
    pub fn resolve(&mut self, group: &GroupId, now: MonoTime) {
        let Some(attempt) = self.attempts.remove(group) else { return };
        self.queue(attempt.is_first).waiting.remove(&(attempt.due, *group));
        let under_way = self.first.in_flight.remove(group).max(self.later.in_flight.remove(group));
        if attempt.tries > 0 || under_way.is_some() {
            let rate = self.rate_limit.per_second() * 1.02 + 1.0;
            self.rate_limit.set_per_second(rate.min(self.settings.per_second as f64), now);
        }
        if !attempt.is_first && under_way.is_some() {
            self.later.concurrency = (self.later.concurrency + 1).min(self.settings.concurrency);
        }
        if attempt.is_first && attempt.tries > 0 {
            self.first.concurrency = (self.first.concurrency + 1).min(*FIRST_CONCURRENCY.end());
        }
    }

    /// The groups with a scheduled election.
    #[must_use]
    pub fn pending(&self) -> Vec<GroupId> {
        self.attempts.keys().copied().collect()
    }

    /// Schedules an election for a leaderless group. `random` returns a number below its argument.
    pub fn on_leaderless(
        &mut self,
        leaderless: &LeaderlessGroup<'_>,
        liveness: impl Fn(NodeId) -> Liveness,
        now: MonoTime,
        mut random: impl FnMut(u64) -> u64,
    ) {
        let known = self.attempts.get(&leaderless.group);
        let (cause, epoch) = (leaderless.cause, leaderless.epoch);
        let terms = known.map_or(0, |it| it.terms.saturating_add(u32::from(it.epoch != epoch)));
        let slack = slack(leaderless.delay, terms);
        if known.is_some_and(|attempt| attempt.still_applies(leaderless, slack)) {
            return;
        }
        // Nodes of unknown liveness may be about to connect; suspected nodes will not campaign.
        let rank = leaderless
            .preference
            .iter()
            .take_while(|node| **node != self.me)
            .filter(|node| !matches!(liveness(**node), Liveness::Suspected { .. }))
            .count();
        let steps = u32::try_from(rank).unwrap_or(u32::MAX);
        let is_first = leaderless.is_new && !matches!(leaderless.cause, Leaderless::Suspected(_));
        let step = if is_first { self.settings.first_rank_step } else { self.settings.rank_step };
        let mut delay = (step + slack).saturating_mul(steps);
        let jitter = u64::try_from(self.settings.jitter.as_micros()).unwrap_or(u64::MAX);
        // An election may be running: in a leadership transfer the target campaigns at once, and another
        // candidate would split the vote.
        if leaderless.cause == Leaderless::NoneKnown && !leaderless.is_uncontested {
            delay += self.settings.successor_grace + slack;
        }
        // Campaigning right when the lease expires minimizes the failover time.
        if matches!(leaderless.cause, Leaderless::Suspected(_)) && !leaderless.lease_left.is_zero()
        {
            delay += leaderless.lease_left + self.settings.lease_margin;
        }
        // The preferred replica of a new group has no competitor, so it needs no jitter.
        if rank > 0 || leaderless.cause != Leaderless::NoneKnown || !leaderless.is_uncontested {
            delay += Duration::from_micros(random(jitter.max(1)));
        }
        if matches!(leaderless.cause, Leaderless::Unclaimed(_)) {
            delay += self.settings.claim_grace + slack;
        }
        let mut due = now.plus(delay);
        if !leaderless.claims_known {
            due = due.max(self.started.plus(self.settings.start_grace));
        }
        let attempt = Attempt { cause, due, tries: 0, is_first, epoch, terms, slack };
        self.schedule(leaderless.group, attempt);
    }

    fn schedule(&mut self, group: GroupId, attempt: Attempt) {
        if let Some(old) = self.attempts.insert(group, attempt) {
            self.queue(old.is_first).waiting.remove(&(old.due, group));
        }
        self.queue(attempt.is_first).waiting.insert((attempt.due, group));
    }

    /// The next time at which [`Self::take_due`] may return a group.
    #[must_use]
    pub fn deadline(&self) -> Option<MonoTime> {
        self.first.deadline().into_iter().chain(self.later.deadline()).min()
    }

    /// Returns the groups that campaign now: failovers before new groups, longest waiting first.
    pub fn take_due(&mut self, now: MonoTime, mut random: impl FnMut(u64) -> u64) -> Vec<GroupId> {
        let mut campaigning = Vec::new();
        if self.first.in_flight.values().any(|until| *until <= now) {
            self.first.concurrency = (self.first.concurrency / 2).max(*FIRST_CONCURRENCY.start());
        }
        let timed_out = self.later.in_flight.values().filter(|until| **until <= now).count();
        let lowest = CONCURRENCY_MIN.min(self.settings.concurrency);
        self.later.concurrency = self.later.concurrency.saturating_sub(timed_out).max(lowest);
        for first in [false, true] {
            self.queue(first).in_flight.retain(|_, until| *until > now);
            while self.queue(first).deadline().is_some_and(|due| due <= now)
                && self.rate_limit.try_take_one(now)
                && let Some((_, group)) = self.queue(first).waiting.pop_first()
            {
                self.begin(group, now, &mut random);
                campaigning.push(group);
            }
        }
        campaigning
    }

    /// Counts an election as in flight, and schedules the next attempt in case it fails.
    fn begin(&mut self, group: GroupId, now: MonoTime, random: &mut impl FnMut(u64) -> u64) {
        let Some(&attempt) = self.attempts.get(&group) else { return };
        // The first attempts may have failed only because of a lease.
        if attempt.tries > LEASE_TRIES {
            let rate = self.rate_limit.per_second() * 0.98;
            self.rate_limit.set_per_second(rate.max(self.settings.per_second_min as f64), now);
        }
        let (min, timeout) = match attempt.is_first {
            true => (self.settings.first_retry_min, FIRST_ELECTION_TIMEOUT),
            false => (self.settings.retry_min, self.settings.retry_min),
        };
        let timeout_at = now.plus(timeout + attempt.slack);
        self.queue(attempt.is_first).in_flight.insert(group, timeout_at);
        // Retry soon after a rejection due to a lease: the first attempt after it expires determines the
        // failover time.
        let doublings = attempt.tries.saturating_sub(LEASE_TRIES);
        let due =
            now.plus(backoff((min, self.settings.retry_max), doublings, random) + attempt.slack);
        self.schedule(group, Attempt { due, tries: attempt.tries.saturating_add(1), ..attempt });
    }
}

/// `min` doubled `tries` times and capped at `max`, plus up to 50 % jitter.
fn backoff(
    (min, max): (Duration, Duration),
    tries: u32,
    random: &mut impl FnMut(u64) -> u64,
) -> Duration {
    let span = Backoff::new(min, max).delay_after(tries);
    let half = u64::try_from(span.as_micros() / 2).unwrap_or(u64::MAX);
    span + Duration::from_micros(random(half.max(1)))
}

/// Decides when a stopped group is restarted.
#[derive(Debug, Default)]
pub struct RestartScheduler {
    attempts: BTreeMap<GroupId, (MonoTime, u32)>,
}

impl RestartScheduler {
    /// Ends the backoff of a group whose last restart was not attempted.
    pub fn reset_backoff(&mut self, group: &GroupId, settings: &ElectionSettings, now: MonoTime) {
        if let Some((due, tries)) = self.attempts.get_mut(group) {
            (*due, *tries) = (now.plus(settings.restart_min).min(*due), 0);
        }
    }

    /// Given all `stopped` groups, returns those that are due for a restart.
    pub fn take_due(
        &mut self,
        stopped: &[GroupId],
        settings: &ElectionSettings,
        now: MonoTime,
        mut random: impl FnMut(u64) -> u64,
    ) -> Vec<GroupId> {
        let bounds = (settings.restart_min, settings.restart_max);
        let stopped: BTreeSet<&GroupId> = stopped.iter().collect();
        // Remember a restarted group for a while, so that its backoff keeps growing if it stops again at
        // once.
        let forget_after = settings.restart_max * 2;
        self.attempts
            .retain(|group, (due, _)| stopped.contains(group) || now.since(*due) < forget_after);
        let mut starting = Vec::new();
        for group in stopped {
            let fresh = || (now.plus(settings.restart_min), 0);
            let (due, tries) = self.attempts.entry(*group).or_insert_with(fresh);
            if *due <= now {
                *due = now.plus(backoff(bounds, *tries + 1, &mut random));
                *tries = tries.saturating_add(1).min(31);
                starting.push(*group);
            }
        }
        starting
    }
}

#[cfg(test)]
mod tests;
