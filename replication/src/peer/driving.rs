//! The task that watches over peers and groups.
//!
//! Owns: the ticks of the liveness judge and of the election driver, and carrying out what they decide.
//! Never: the decisions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId};

use super::groups::{GroupRpc, GroupStarter};
use super::links::Links;
use crate::driver::{Elections, Known, Restarts, Vacancy, leaderless};
use crate::leadership::Claim;
use crate::liveness::{Liveness, LivenessEvent, PeerLiveness};
use crate::raft::GroupId;

/// Between two judgements of liveness; well below the silence that makes a suspect, and as often as
/// heartbeats are sent, so that an idle process wakes once for both.
const TICK: Duration = Duration::from_millis(125);
/// Between two looks at all groups, however much happens; and so many times as long as a look took, since
/// those of thousands of groups would take a core while leaderships move.
const SWEEP_MIN: Duration = Duration::from_millis(20);
const SWEEP_REST: u32 = 5;
/// Between two looks at who is in sync; the limit of lag that decides it is many times as long.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// For how long it is looked at after the last append was answered: what the answer says takes a moment to be
/// seen.
const COUNT_ON: Duration = Duration::from_secs(3);
/// For groups to take note of what they are asked to do.
const ASK_MAX: Duration = Duration::from_secs(1);

pub(crate) struct Driving {
    links: Arc<Links>,
    starter: Option<Arc<dyn GroupStarter>>,
    elections: Elections,
    restarts: Restarts,
    swept: MonoTime,
    /// How long that look took.
    sweeping: Duration,
    /// When the in-sync replicas of all groups that are led here were last asked for.
    counted: MonoTime,
    /// The count of appends to other brokers when it was last looked at, and since when it is the same.
    appends: (u64, MonoTime),
    /// When it was last found that nothing was appended since that count.
    still: MonoTime,
    /// A group has stopped and may be started again.
    stopped: bool,
    /// The leadership table's changes when the last sweep began.
    seen: u64,
    /// Groups led here whose ISR lacks a replica on a live broker. They are checked at every tick.
    joining: BTreeSet<GroupId>,
    /// What the last looks want of groups; sent together, without waiting for a busy group.
    step_downs: Vec<BoxFuture<'static, ()>>,
    probes: Vec<BoxFuture<'static, ()>>,
}

impl Driving {
    pub(crate) fn new(links: Arc<Links>, starter: Option<Arc<dyn GroupStarter>>) -> Self {
        let shared = &links.shared;
        let settings = shared.settings.elections.clone();
        let now = shared.now();
        let elections = Elections::new(shared.me, settings, now);
        Self {
            elections,
            restarts: Restarts::default(),
            starter,
            swept: now,
            sweeping: Duration::ZERO,
            counted: now,
            appends: (0, now),
            still: MonoTime::default(),
            stopped: false,
            seen: 0,
            joining: BTreeSet::new(),
            step_downs: Vec::new(),
            probes: Vec::new(),
            links,
        }
    }

    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.links.shared);
        let mut tick = shared.next_beat(TICK);
        let mut groups = shared.groups.subscribe();
        let mut sweep = true;
        loop {
            let now = shared.now();
            let since = now.since(self.swept);
            let rest = SWEEP_MIN.max(self.sweeping * SWEEP_REST);
            if sweep && since < rest {
                tokio::time::sleep(rest - since).await;
            }
            let judged = self.judge();
            if judged {
                // Who is silent is out of sync from now on.
                self.counted = MonoTime::default();
            }
            let regular = since >= shared.settings.elections.sweep_every;
            if judged || sweep || self.is_newly_down(now) || (regular && self.may_find(now)) {
                groups.mark_unchanged();
                drop(shared.groups.take_news());
                self.sweep();
                sweep = false;
            }
            self.stand();
            self.send_requests();
            let next = self.elections.deadline().map(|due| due.since(shared.now()));
            tokio::select! {
                biased;
                () = shared.stopped() => return,
                () = tokio::time::sleep_until(tick) => {
                    tick = shared.next_beat(TICK);
                    self.watch_joining();
                }
                Ok(()) = groups.changed() => sweep |= !self.look_at_news(),
                () = wait(next) => {}
            }
        }
    }

    /// Whether a look at all groups may find anything that the one before has not: with thousands of them
    /// it is most of what an idle broker does.
    fn may_find(&mut self, now: MonoTime) -> bool {
        self.may_count(now)
            || self.seen != self.links.shared.table.changes()
            || self.elections.deadline().is_some()
            || self.stopped
            || !self.joining.is_empty()
    }

    /// Whether a suspected peer has come to count as down since the last sweep.
    fn is_newly_down(&self, now: MonoTime) -> bool {
        let shared = &self.links.shared;
        let since = shared.liveness.lock().last_suspicion();
        let down = since.map(|since| since.plus(shared.settings.down_after));
        down.is_some_and(|down| self.swept < down && down <= now)
    }

    fn watch_joining(&mut self) {
        let shared = Arc::clone(&self.links.shared);
        let now = shared.now();
        let groups: Vec<_> =
            self.joining.iter().filter_map(|id| Some((*id, shared.groups.get(id)?))).collect();
        if groups.is_empty() {
            return;
        }
        let liveness = shared.liveness.lock().clone();
        for (id, group) in groups {
            self.look(&id, &*group, (now, false), &liveness);
        }
    }

    fn send_requests(&mut self) {
        let mut requests = std::mem::take(&mut self.step_downs);
        if !requests.is_empty() && !self.links.shared.is_retiring() {
            tracing::warn!(
                partitions = requests.len(),
                "stepping down as leader: a majority of the replicas cannot be reached"
            );
        }
        requests.append(&mut self.probes);
        if !requests.is_empty() {
            tokio::spawn(tokio::time::timeout(ASK_MAX, join_all(requests)));
        }
    }

    /// Announces that this node leads a group, with its ISR.
    fn claim(
        &mut self,
        (id, group): (&GroupId, &dyn GroupRpc),
        epoch: LeaderEpoch,
        (now, count): (MonoTime, bool),
        liveness: &PeerLiveness,
    ) {
        let shared = &self.links.shared;
        let told = |claim: Option<&Claim>| {
            claim.is_some_and(|it| it.leader == shared.me && it.epoch == epoch)
        };
        if !count && shared.table.look(id, told) && !self.joining.contains(id) {
            return;
        }
        let voters = group.established_voters();
        // The ISR outlasts its leader, as in Kafka. After a restart of all replicas it is not known.
        let mut before = match shared.table.last_known(id) {
            Some(claim) => claim.isr,
            None if group.is_new() => voters.clone(),
            None => Vec::new(),
        };
        before.retain(|node| liveness.is_alive(*node));
        let mut isr = group.isr(now.since(self.still), &before);
        isr.retain(|node| !matches!(liveness.of(*node), Liveness::Suspected { .. }));
        if voters.iter().any(|node| liveness.is_alive(*node) && !isr.contains(node)) {
            self.joining.insert(*id);
            // In an idle group nothing else would make the follower answer.
            self.probes.extend(count.then(|| group.probe_followers()));
        } else {
            self.joining.remove(id);
        }
        shared.table.claim(*id, epoch, isr);
    }

    /// Whether other replicas may be in sync than at the last count: none is while nothing is appended.
    fn may_count(&mut self, now: MonoTime) -> bool {
        let appends = self.links.shared.appends();
        if self.appends.0 != appends {
            self.appends = (appends, now);
        }
        let moves = now.since(self.appends.1) < COUNT_ON;
        if !moves {
            self.still = now;
        }
        moves && now.since(self.counted) >= COUNT_EVERY
    }

    /// Says whether anything changed.
    fn judge(&self) -> bool {
        let shared = &self.links.shared;
        shared.collect_pulses();
        let events = shared.liveness.lock().tick(shared.now());
        for event in &events {
            match event {
                LivenessEvent::Suspected(node) => {
                    // When a whole cluster stops, some nodes are gone before the others.
                    if !shared.is_retiring() {
                        tracing::warn!(%node, "node {node} does not respond and is suspected to be down");
                    }
                    shared.table.suspect(*node);
                    shared.groups.running().iter().for_each(|(_, group)| group.peer_down(*node));
                }
                LivenessEvent::Returned(node) => {
                    tracing::info!(%node, "connected to node {node}");
                    shared.table.trust(*node);
                }
            }
        }
        let restarted = std::mem::take(&mut *shared.restarted.lock());
        for node in &restarted {
            shared.groups.running().iter().for_each(|(_, group)| group.peer_down(*node));
        }
        !events.is_empty() || !restarted.is_empty()
    }

    /// Looks at the groups that are led anew; false where others have changed, too, and all have to be
    /// looked at.
    fn look_at_news(&mut self) -> bool {
        let shared = Arc::clone(&self.links.shared);
        let news = shared.groups.take_news();
        let (now, liveness) = (shared.now(), shared.liveness.lock().clone());
        for id in &news.led {
            if let Some(group) = shared.groups.get(id) {
                self.look(id, &*group, (now, false), &liveness);
            }
        }
        !news.others
    }

    /// Looks at all groups: who leads them, and what this node leads.
    fn sweep(&mut self) {
        let shared = Arc::clone(&self.links.shared);
        let now = shared.now();
        self.swept = now;
        self.seen = shared.table.changes();
        let count = self.counted == MonoTime::default() || now.since(self.counted) >= COUNT_EVERY;
        if count {
            self.counted = now;
        }
        let liveness = shared.liveness.lock().clone();
        let running = shared.groups.running();
        for (id, group) in &running {
            self.look(id, &**group, (now, count), &liveness);
        }
        let runs = |id: &GroupId| running.binary_search_by_key(id, |(id, _)| *id).is_ok();
        for id in self.elections.pending().iter().filter(|id| !runs(id)) {
            self.elections.settled(id, now);
        }
        // What was deleted, moved away, or has stopped is led by this node no more.
        for id in shared.table.led_by(shared.me).iter().filter(|id| !runs(id)) {
            shared.table.resign(id);
        }
        self.joining.retain(runs);
        shared.table.prune_ended(runs);
        self.restart(now);
        self.sweeping = shared.now().since(now);
    }

    /// Says who leads a group, as far as this node does, and whether somebody has to. `count`: who is in sync
    /// is found out anew.
    fn look(
        &mut self,
        id: &GroupId,
        group: &dyn GroupRpc,
        (now, count): (MonoTime, bool),
        liveness: &PeerLiveness,
    ) {
        let shared = Arc::clone(&self.links.shared);
        let local = group.leadership();
        if local.here {
            self.claim((id, group), local.epoch, (now, count), liveness);
        } else {
            self.joining.remove(id);
            shared.table.resign(id);
        }
        let lacks_majority = |since| {
            liveness.last_suspicion().is_some()
                && group.voter_sets().iter().any(|voters| liveness.lacks_majority(voters, since))
        };
        let down_since =
            MonoTime::from_start(now.since_start().saturating_sub(shared.settings.down_after));
        if local.leader == Some(group.replica()) && lacks_majority(down_since) {
            self.step_downs.push(group.step_down(local.epoch));
        }
        let known = Known {
            epoch: local.epoch,
            leader: local.leader.map(|replica| replica.node),
            here: local.here,
        };
        let look = |claim: Option<&_>| leaderless(shared.me, known, claim, |n| liveness.of(n));
        let Some(cause) = shared.table.look(id, look).filter(|_| !lacks_majority(now)) else {
            self.elections.settled(id, now);
            return;
        };
        let preference = group.preference();
        let informed = preference.iter().all(|node| {
            *node == shared.me
                || shared.has_told(*node)
                || matches!(liveness.of(*node), Liveness::Suspected { .. })
        });
        let fresh = local.epoch == LeaderEpoch::ZERO;
        let (preference, lease_left) = (&*preference, group.lease_left());
        // The voters, and the entry with which the first leader begins.
        let young = fresh || group.last_index().is_some_and(|last| last <= 1);
        let vacancy = Vacancy { group: *id, cause, preference, informed, fresh, young, lease_left };
        let random = |below| shared.random_u64() % below;
        self.elections.vacant(&vacancy, |n| liveness.of(n), now, random);
    }

    fn restart(&mut self, now: MonoTime) {
        let shared = &self.links.shared;
        let stopped = shared.groups.all_stopped();
        self.stopped = !stopped.is_empty();
        let Some(starter) = &self.starter else { return };
        let random = |below| shared.random_u64() % below;
        let due = self.restarts.due(&stopped, &shared.settings.elections, now, random);
        for id in due {
            tracing::info!(group = %id, "starting a stopped replica again");
            tokio::spawn(starter.restart(id));
        }
    }

    /// Lets those groups stand for election whose time has come.
    fn stand(&mut self) {
        let shared = &self.links.shared;
        let due = self.elections.due(shared.now(), |below| shared.random_u64() % below);
        // Who retires must not take back what it hands over.
        if due.is_empty() || shared.is_retiring() {
            return;
        }
        let mut groups: Vec<Arc<dyn GroupRpc>> =
            due.iter().filter_map(|id| shared.groups.get(id)).collect();
        // Without a majority there is nothing to win, and many groups would try it again and again.
        let reached = |node: &NodeId| *node == shared.me || self.links.is_connected(*node);
        let has_majority = |nodes: &Vec<NodeId>| {
            nodes.iter().filter(|node| reached(node)).count() * 2 > nodes.len() || nodes.is_empty()
        };
        groups.retain(|group| group.voter_sets().iter().all(has_majority));
        tracing::debug!(groups = groups.len(), "standing for election");
        // Not waited for: a group that is busy must not keep this task from judging peers.
        tokio::spawn(async move {
            let asking = join_all(groups.iter().map(|group| group.elect()));
            if tokio::time::timeout(ASK_MAX, asking).await.is_err() {
                tracing::warn!("groups take more than {ASK_MAX:?} to begin an election");
            }
        });
    }
}

async fn wait(span: Option<Duration>) {
    match span {
        Some(span) => tokio::time::sleep(span.max(Duration::from_millis(1))).await,
        None => std::future::pending().await,
    }
}
