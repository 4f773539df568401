//! Elections of all groups of a broker, decided in one place.
//!
//! Owns: when a local replica stands for election, and when a stopped group is started again. Never: how
//! an election goes (that is Raft's), time or randomness of its own: both are arguments.
//!
//! Groups have no timers. A group whose leader is alive and says so costs nothing; one that has none is
//! given to the replica that stands first in the order of preference among those that are alive, and to
//! the next a step later. Elections are safe at any time; being early or late here costs only time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId};

use crate::GroupId;
use crate::leadership::Claim;
use crate::liveness::Liveness;
use crate::pace::Pace;

/// The numbers of elections.
#[derive(Clone, Debug)]
pub struct ElectionSettings {
    /// How much later each further replica stands.
    pub rank_step: Duration,
    /// The same in a new group. On a busy machine a topic's many groups need a while for their first
    /// elections, and whoever else stood meanwhile would take from each of them what it has.
    pub first_rank_step: Duration,
    /// Spread over groups, so that they do not all stand at once.
    pub jitter: Duration,
    /// How long nobody else stands once a leader was voted out: its successor is being elected.
    pub successor_grace: Duration,
    /// After a lease has ended here, until it has ended on the other replicas, too.
    pub lease_margin: Duration,
    /// How long a live node may take to claim what it leads.
    pub claim_grace: Duration,
    /// After the start: until then it is not concluded that nobody leads, unless all have told what they
    /// lead.
    pub start_grace: Duration,
    /// Between two attempts for one group; doubles up to `retry_max`. Shorter than a lease, which is what
    /// an early attempt fails on, and longer than an election takes.
    pub retry_min: Duration,
    pub retry_max: Duration,
    /// The least between two attempts for a new group: there is no lease to fail on, and a second attempt
    /// makes void what the first one has got.
    pub first_retry_min: Duration,
    /// First elections under way at once, to begin with: one more with each that succeeds, and half as many
    /// with one that does not. All at once they would take so long that each fails.
    pub first_at_once: usize,
    /// Other elections under way at once. A failover then goes as fast as the machines allow.
    pub at_once: usize,
    /// Elections that are begun in a second, and at once. The rate falls while they fail, down to
    /// `per_second_min`, and rises as they succeed: a cluster that is too busy to elect must not be made
    /// busier by trying.
    pub per_second: u64,
    pub per_second_min: u64,
    pub burst: u64,
    /// Between two looks at all groups when nothing happens.
    pub sweep_every: Duration,
    /// Before a stopped group is started again; doubles up to `restart_max`.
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
            first_at_once: 16,
            at_once: 128,
            per_second: 10_000,
            per_second_min: 20,
            burst: 128,
            sweep_every: Duration::from_millis(500),
            restart_min: Duration::from_secs(1),
            restart_max: Duration::from_secs(30),
        }
    }
}

/// Why a group needs an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leaderless {
    /// Nobody is known to lead it.
    Nobody,
    /// The one who leads it is silent.
    Suspected(NodeId),
    /// The one who should lead it is alive and does not say that it does.
    Unclaimed(NodeId),
}

/// Who leads a group, as its replica here knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Known {
    pub epoch: LeaderEpoch,
    pub leader: Option<NodeId>,
    /// This node leads, and knows all that is committed.
    pub here: bool,
}

/// Whether a group has no leader, as far as is known here.
#[must_use]
pub fn leaderless(
    me: NodeId,
    local: Known,
    claim: Option<&Claim>,
    liveness: impl Fn(NodeId) -> Liveness,
) -> Option<Leaderless> {
    if local.here {
        return None;
    }
    let suspected = |node| matches!(liveness(node), Liveness::Suspected { .. });
    if let Some(claim) = claim.filter(|claim| claim.epoch >= local.epoch && claim.leader != me) {
        return suspected(claim.leader).then_some(Leaderless::Suspected(claim.leader));
    }
    match local.leader {
        None => Some(Leaderless::Nobody),
        // It has won and is committing its first entry.
        Some(node) if node == me => None,
        Some(node) if suspected(node) => Some(Leaderless::Suspected(node)),
        Some(node) => Some(Leaderless::Unclaimed(node)),
    }
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    cause: Leaderless,
    due: MonoTime,
    tries: u32,
    /// The group is new, and nobody is suspected to be gone.
    first: bool,
}

/// The first elections of new groups, or all others.
#[derive(Debug, Default)]
struct Queue {
    /// By the time of the next attempt.
    waiting: BTreeSet<(MonoTime, GroupId)>,
    /// With the time at which each no longer counts.
    under_way: BTreeMap<GroupId, MonoTime>,
    at_once: usize,
}

impl Queue {
    fn deadline(&self) -> Option<MonoTime> {
        let (due, _) = self.waiting.first()?;
        let is_full = self.under_way.len() >= self.at_once;
        let room = is_full.then(|| self.under_way.values().min()).flatten();
        Some(*room.map_or(due, |room| room.max(due)))
    }
}

/// What is said of a group that has no leader.
#[derive(Clone, Copy, Debug)]
pub struct Vacancy<'a> {
    pub group: GroupId,
    pub cause: Leaderless,
    /// The nodes that hold replicas, the preferred leader first.
    pub preference: &'a [NodeId],
    /// All nodes that could lead it have told what they lead.
    pub informed: bool,
    /// Nobody has ever stood for it.
    pub fresh: bool,
    /// It has nothing but what a first leader begins with.
    pub young: bool,
    /// How long the lease of the leader before lasts here: nobody would help to elect another, and a
    /// suspicion comes sooner.
    pub lease_left: Duration,
}

/// Tries that may have met nothing but the lease on another replica.
const LEASE_TRIES: u32 = 2;
/// For so long a first election counts as under way.
const FIRST_MAX: Duration = Duration::from_millis(600);
const FIRST_AT_ONCE: std::ops::RangeInclusive<usize> = 4..=256;

/// Decides when which group stands for election.
#[derive(Debug)]
pub struct Elections {
    me: NodeId,
    settings: ElectionSettings,
    started: MonoTime,
    attempts: BTreeMap<GroupId, Attempt>,
    pace: Pace,
    first: Queue,
    later: Queue,
}

impl Elections {
    #[must_use]
    pub fn new(me: NodeId, settings: ElectionSettings, now: MonoTime) -> Self {
        let pace = Pace::new(settings.per_second, settings.burst, now);
        let [first, later] = [settings.first_at_once, settings.at_once]
            .map(|at_once| Queue { at_once, ..Queue::default() });
        Self { me, settings, started: now, attempts: BTreeMap::new(), pace, first, later }
    }

    const fn queue(&mut self, first: bool) -> &mut Queue {
        if first { &mut self.first } else { &mut self.later }
    }

    /// The group has a leader, cannot elect one, or is no longer here.
    pub fn settled(&mut self, group: &GroupId, now: MonoTime) {
        let Some(attempt) = self.attempts.remove(group) else { return };
        self.queue(attempt.first).waiting.remove(&(attempt.due, *group));
        let under_way = self.first.under_way.remove(group).max(self.later.under_way.remove(group));
        if attempt.tries > 0 || under_way.is_some() {
            let rate = self.pace.per_second() * 1.02 + 1.0;
            self.pace.set_per_second(rate.min(self.settings.per_second as f64), now);
        }
        if attempt.first && attempt.tries > 0 {
            self.first.at_once = (self.first.at_once + 1).min(*FIRST_AT_ONCE.end());
        }
    }

    /// Groups for which an election is to come.
    #[must_use]
    pub fn pending(&self) -> Vec<GroupId> {
        self.attempts.keys().copied().collect()
    }

    /// The group has no leader. `random` gives a number below its argument.
    pub fn vacant(
        &mut self,
        vacancy: &Vacancy<'_>,
        liveness: impl Fn(NodeId) -> Liveness,
        now: MonoTime,
        mut random: impl FnMut(u64) -> u64,
    ) {
        let known = self.attempts.get(&vacancy.group);
        if known.is_some_and(|attempt| attempt.cause == vacancy.cause) {
            return;
        }
        // Those who are unknown may be about to be heard; those who are suspected will not stand.
        let rank = vacancy
            .preference
            .iter()
            .take_while(|node| **node != self.me)
            .filter(|node| !matches!(liveness(**node), Liveness::Suspected { .. }))
            .count();
        let steps = u32::try_from(rank).unwrap_or(u32::MAX);
        let first = vacancy.young && !matches!(vacancy.cause, Leaderless::Suspected(_));
        let step = if first { self.settings.first_rank_step } else { self.settings.rank_step };
        let mut delay = step.saturating_mul(steps);
        let jitter = u64::try_from(self.settings.jitter.as_micros()).unwrap_or(u64::MAX);
        // Somebody is being elected, maybe: a leader that hands over has its successor stand at once, and
        // whoever else stood now would take votes from it.
        if vacancy.cause == Leaderless::Nobody && !vacancy.fresh {
            delay += self.settings.successor_grace;
        }
        // Standing at the very end of the lease decides how long a failover takes.
        if matches!(vacancy.cause, Leaderless::Suspected(_)) && !vacancy.lease_left.is_zero() {
            delay += vacancy.lease_left + self.settings.lease_margin;
        }
        // The preferred replica of a new group has nobody to collide with.
        if rank > 0 || vacancy.cause != Leaderless::Nobody || !vacancy.fresh {
            delay += Duration::from_micros(random(jitter.max(1)));
        }
        if matches!(vacancy.cause, Leaderless::Unclaimed(_)) {
            delay += self.settings.claim_grace;
        }
        let mut due = now.plus(delay);
        if !vacancy.informed {
            due = due.max(self.started.plus(self.settings.start_grace));
        }
        self.schedule(vacancy.group, Attempt { cause: vacancy.cause, due, tries: 0, first });
    }

    fn schedule(&mut self, group: GroupId, attempt: Attempt) {
        if let Some(old) = self.attempts.insert(group, attempt) {
            self.queue(old.first).waiting.remove(&(old.due, group));
        }
        self.queue(attempt.first).waiting.insert((attempt.due, group));
    }

    /// When [`Self::due`] may have something next.
    #[must_use]
    pub fn deadline(&self) -> Option<MonoTime> {
        self.first.deadline().into_iter().chain(self.later.deadline()).min()
    }

    /// The groups that stand now: failovers before new groups, and those that waited longest first.
    pub fn due(&mut self, now: MonoTime, mut random: impl FnMut(u64) -> u64) -> Vec<GroupId> {
        let mut standing = Vec::new();
        if self.first.under_way.values().any(|until| *until <= now) {
            self.first.at_once = (self.first.at_once / 2).max(*FIRST_AT_ONCE.start());
        }
        for first in [false, true] {
            self.queue(first).under_way.retain(|_, until| *until > now);
            while self.queue(first).deadline().is_some_and(|due| due <= now)
                && self.pace.try_one(now)
                && let Some((_, group)) = self.queue(first).waiting.pop_first()
            {
                self.begin(group, now, &mut random);
                standing.push(group);
            }
        }
        standing
    }

    /// Counts an election as under way, and schedules the next attempt in case it fails.
    fn begin(&mut self, group: GroupId, now: MonoTime, random: &mut impl FnMut(u64) -> u64) {
        let Some(&attempt) = self.attempts.get(&group) else { return };
        // The first tries may only have met a lease.
        if attempt.tries > LEASE_TRIES {
            let rate = self.pace.per_second() * 0.98;
            self.pace.set_per_second(rate.max(self.settings.per_second_min as f64), now);
        }
        let (min, takes) = match attempt.first {
            true => (self.settings.first_retry_min, FIRST_MAX),
            false => (self.settings.retry_min, self.settings.retry_min),
        };
        self.queue(attempt.first).under_way.insert(group, now.plus(takes));
        // What a lease refused is tried again soon: the first try after its end decides how long the
        // failover takes.
        let doublings = attempt.tries.saturating_sub(LEASE_TRIES);
        let due = now.plus(backoff((min, self.settings.retry_max), doublings, random));
        self.schedule(group, Attempt { due, tries: attempt.tries.saturating_add(1), ..attempt });
    }
}

/// `min` doubled `tries` times, at most `max`, and up to half as much again.
fn backoff(
    (min, max): (Duration, Duration),
    tries: u32,
    random: &mut impl FnMut(u64) -> u64,
) -> Duration {
    let span = min.saturating_mul(1 << tries.min(16)).min(max);
    let half = u64::try_from(span.as_micros() / 2).unwrap_or(u64::MAX);
    span + Duration::from_micros(random(half.max(1)))
}

/// Decides when a group that has stopped is started again.
#[derive(Debug, Default)]
pub struct Restarts {
    attempts: BTreeMap<GroupId, (MonoTime, u32)>,
}

impl Restarts {
    /// `stopped` are all groups that have stopped; gives those whose time has come.
    pub fn due(
        &mut self,
        stopped: &[GroupId],
        settings: &ElectionSettings,
        now: MonoTime,
        mut random: impl FnMut(u64) -> u64,
    ) -> Vec<GroupId> {
        let bounds = (settings.restart_min, settings.restart_max);
        let stopped: BTreeSet<&GroupId> = stopped.iter().collect();
        // One that runs again is kept for a while: when it stops at once, the pause goes on growing.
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
