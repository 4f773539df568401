//! The election driver: one task that monitors all peers and Raft groups of a broker.
//!
//! It ticks the failure detector and the election scheduler, and executes their decisions and those of
//! `leader_step`. Only transfers are left to the broker, which knows the nodes that may take leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_planted_bugs::PlantedBug;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, PartitionId};
use ottla_quorum::QuorumRule;

use super::groups::{GroupLeadership, GroupRpc, GroupStarter, IsrReview, VoterSet, WitnessUse};
use super::links::Links;
use super::{fan_out, first_election, leader_facts};
use crate::elections::{
    ElectionScheduler, KnownLeader, Leaderless, LeaderlessGroup, RestartScheduler, is_uncontested,
    leaderless_cause, timeout_slack,
};
use crate::leader_step::{Majority, Role, Step, next_step};
use crate::leadership::Claim;
use crate::liveness::{FailureDetector, Liveness, LivenessEvent};
use crate::model::{GroupId, METADATA_TOPIC_ID};

/// The interval of liveness checks. Well below the suspicion timeout, and equal to the heartbeat interval, so
/// that an idle process wakes once for both.
pub(super) const TICK: Duration = Duration::from_millis(125);
/// The minimum interval between scans of all groups. The interval is also at least `SCAN_PAUSE_FACTOR` times
/// the last scan's duration, since scanning thousands of groups would take a whole core while leaderships
/// move.
const SCAN_INTERVAL_MIN: Duration = Duration::from_millis(20);
const SCAN_PAUSE_FACTOR: u32 = 5;
/// The interval of ISR checks. The lag limit for the ISR is many times longer.
const ISR_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long ISR checks continue after the last append response, which takes a moment to become visible.
const ISR_CHECK_WINDOW: Duration = Duration::from_secs(3);
/// A leader whose ISR is no majority pauses once no majority has responded for this long.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer a leader serves while its grant waits for a new controller. A pause makes a Java producer
/// refresh its metadata, after which it stalls until its requests to the failed broker have timed out.
const GRANT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long groups may take to accept a request from the driver.
const GROUP_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct ElectionDriver {
    links: Arc<Links>,
    starter: Option<Arc<dyn GroupStarter>>,
    elections: ElectionScheduler,
    restarts: RestartScheduler,
    last_scan: MonoTime,
    /// How long the last scan took.
    scan_duration: Duration,
    /// When the ISRs of all locally led groups were last computed.
    last_isr_check: MonoTime,
    /// The last observed count of appends to other brokers, and when it changed.
    appends: (u64, MonoTime),
    /// When that count was last found to be idle.
    idle_at: MonoTime,
    /// A group has stopped and may be restarted.
    has_stopped_groups: bool,
    /// The version of the leadership table when the last scan began.
    seen_version: u64,
    /// Groups led here whose ISR lacks a replica on a live broker, or that may soon resume. They are checked
    /// at every tick.
    joining: BTreeSet<GroupId>,
    /// Groups led here whose ISR is no majority of the voters, and since when.
    unconfirmed: BTreeMap<GroupId, MonoTime>,
    /// The last scan left a claim standing for a planned change of leader.
    has_handovers: bool,
    /// How many leaders lost their majority in the latest checks.
    step_downs: usize,
    /// Requests to groups from the latest checks. They are sent together, without waiting for a busy group.
    probes: Vec<BoxFuture<'static, ()>>,
    /// Sends the last round of probes. No further round starts before it ends.
    probing: Option<tokio::task::JoinHandle<()>>,
}

impl ElectionDriver {
    pub(crate) fn new(links: Arc<Links>, starter: Option<Arc<dyn GroupStarter>>) -> Self {
        let shared = &links.shared;
        let settings = shared.settings.elections.clone();
        let now = shared.now();
        let elections = ElectionScheduler::new(shared.me, settings, now);
        Self {
            elections,
            restarts: RestartScheduler::default(),
            starter,
            last_scan: now,
            scan_duration: Duration::ZERO,
            last_isr_check: now,
            appends: (0, now),
            idle_at: MonoTime::default(),
            has_stopped_groups: false,
            seen_version: 0,
            joining: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            has_handovers: false,
            step_downs: 0,
            probes: Vec::new(),
            probing: None,
            links,
        }
    }

    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.links.shared);
        let mut tick = shared.next_tick(TICK);
        let mut groups = shared.groups.subscribe();
        let mut scan = true;
        loop {
            let now = shared.now();
            let since = now.since(self.last_scan);
            let pause = SCAN_INTERVAL_MIN.max(self.scan_duration * SCAN_PAUSE_FACTOR);
            if scan && since < pause {
                tokio::time::sleep(pause - since).await;
            }
            let liveness_changed = self.update_liveness();
            if liveness_changed {
                // Force an ISR check: a suspected peer is out of sync at once.
                self.last_isr_check = MonoTime::default();
            }
            let regular = since >= shared.settings.elections.scan_interval;
            if liveness_changed
                || scan
                || self.is_newly_down(now)
                || (regular && self.needs_scan(now))
            {
                groups.mark_unchanged();
                drop(shared.groups.take_changes());
                self.scan_groups();
                scan = false;
            }
            self.campaign();
            self.send_requests();
            let next = self.elections.deadline().map(|due| due.since(shared.now()));
            tokio::select! {
                biased;
                () = shared.stopped() => return,
                () = tokio::time::sleep_until(tick) => {
                    tick = shared.next_tick(TICK);
                    self.check_joining();
                }
                Ok(()) = groups.changed() => scan |= !self.check_changed_groups(),
                () = sleep_or_pend(next) => {}
            }
        }
    }

    /// Whether a scan may find anything new. With thousands of groups, scans are most of an idle broker's
    /// work.
    fn needs_scan(&mut self, now: MonoTime) -> bool {
        self.needs_isr_check(now)
            || self.seen_version != self.links.shared.table.version()
            || self.elections.deadline().is_some()
            || self.has_stopped_groups
            || self.has_handovers
            || self.has_hanging_disk()
            || !self.joining.is_empty()
            || !self.unconfirmed.is_empty()
    }

    /// Whether its leaders stay depends on the peers' disks, which can change at any time.
    fn has_hanging_disk(&self) -> bool {
        let shared = &self.links.shared;
        shared.fitness.lock().condition(shared.me).is_some_and(|own| own.disk_hangs)
    }

    /// Whether a suspected peer has come to count as down since the last scan, or a grace period has ended.
    fn is_newly_down(&self, now: MonoTime) -> bool {
        let shared = &self.links.shared;
        let liveness = shared.liveness.lock();
        let down = liveness.last_suspicion().map(|since| since.plus(shared.settings.down_after));
        down.is_some_and(|down| self.last_scan < down && down <= now)
            || liveness.has_grace_ended(self.last_scan, now)
    }

    fn check_joining(&mut self) {
        let shared = Arc::clone(&self.links.shared);
        let now = shared.now();
        let groups: Vec<_> =
            self.joining.iter().filter_map(|id| Some((*id, shared.groups.get(id)?))).collect();
        if groups.is_empty() {
            return;
        }
        let liveness = shared.liveness.lock().clone();
        for (id, group) in groups {
            self.check_group(&id, &*group, (now, false), &liveness);
        }
    }

    fn send_requests(&mut self) {
        let partitions = std::mem::take(&mut self.step_downs);
        if partitions > 0 && !self.links.shared.is_shutting_down() {
            tracing::warn!(
                partitions,
                "no longer serving as leader: a majority of the replicas cannot be reached"
            );
        }
        let probes = std::mem::take(&mut self.probes);
        if !probes.is_empty() && self.probing.as_ref().is_none_or(|task| task.is_finished()) {
            self.probing = Some(tokio::spawn(preemptible(fan_out::in_batches(probes))));
        }
    }

    /// Probes the voters of a group led here while its ISR is no majority. A live broker does not imply a
    /// live voter: its disk may have been replaced.
    fn check_quorum(&mut self, id: &GroupId, group: &dyn GroupRpc, now: MonoTime) -> Majority {
        let sets = group.voter_sets();
        let is_majority =
            |claim: &Claim| sets.iter().all(|set| set.has_quorum(|node| claim.isr.contains(&node)));
        // The ISR names brokers, and during a change a broker can have an old and a new voter.
        if group.leadership().leads_here
            && sets.len() == 1
            && self.links.shared.table.with_claim(id, |claim| claim.is_some_and(is_majority))
        {
            self.unconfirmed.remove(id);
            return Majority::Confirmed;
        }
        let waited = now.since(*self.unconfirmed.entry(*id).or_insert(now));
        // Most groups are here only for a moment, after an election.
        self.probes.extend(
            (!waited.is_zero() && !self.joining.contains(id)).then(|| group.probe_followers()),
        );
        // Voters on slow disks respond late, and would be as late for any other leader.
        let voters = Vec::from_iter(sets.into_iter().flat_map(|set| set.nodes));
        let delay = self.links.shared.fitness.lock().majority_delay(&voters);
        let timeout = QUORUM_TIMEOUT + timeout_slack(delay);
        let is_lost = waited >= timeout && !group.majority_responded_within(timeout);
        if is_lost { Majority::Lost } else { Majority::Unconfirmed }
    }

    /// Probes the voters of a paused leader whose brokers have returned. Only their responses show that they
    /// have elected nobody else meanwhile.
    fn confirm_term(
        &mut self,
        (id, group): (&GroupId, &dyn GroupRpc),
        (now, check_isr): (MonoTime, bool),
    ) -> Majority {
        let is_first = !self.unconfirmed.contains_key(id);
        let waited = self.links.shared.now().since(*self.unconfirmed.entry(*id).or_insert(now));
        if waited < QUORUM_TIMEOUT {
            self.joining.insert(*id);
        }
        if group.majority_responded_within(waited) || PlantedBug::TrustResumedLeader.is_active() {
            return Majority::Confirmed;
        }
        self.probes.extend((check_isr || is_first).then(|| group.probe_followers()));
        Majority::Unconfirmed
    }

    /// Pauses, resumes or ends the leadership of a group, as [`next_step`] decides.
    fn check_leader(
        &mut self,
        (id, group): (&GroupId, &dyn GroupRpc),
        epoch: LeaderEpoch,
        (now, check_isr): (MonoTime, bool),
        liveness: &FailureDetector,
    ) {
        let role = group.role();
        let mut down_after = self.links.shared.settings.down_after;
        if group.depends_on_witness() && self.reaches_controllers(liveness, now) {
            down_after += GRANT_TIMEOUT;
        }
        let down_since = MonoTime::from_start(now.since_start().saturating_sub(down_after));
        let since = if role == Role::Paused { now } else { down_since };
        let majority = match role {
            _ if role == Role::Follower || lacks_quorum(group, liveness, since) => {
                self.unconfirmed.remove(id);
                Majority::Lost
            }
            Role::Paused => self.confirm_term((id, group), (now, check_isr)),
            _ if check_isr => self.check_quorum(id, group, now),
            _ => Majority::Unconfirmed,
        };
        let is_alive = |node| liveness.is_alive(node);
        let (facts, _) =
            leader_facts::gather(&self.links.shared, group, (majority, false), &is_alive);
        let step = next_step(facts);
        self.step_downs += usize::from(matches!(step, Step::Pause | Step::EndTerm));
        group.take_step(step, epoch);
        if group.role() != role {
            self.unconfirmed.remove(id);
        }
    }

    /// Whether a quorum of the metadata voters seems to be up, although they may still be electing a leader.
    fn reaches_controllers(&self, liveness: &FailureDetector, now: MonoTime) -> bool {
        let id = GroupId { topic: METADATA_TOPIC_ID, partition: PartitionId(0) };
        let metadata = self.links.shared.groups.get(&id);
        metadata.is_some_and(|metadata| !lacks_quorum(&*metadata, liveness, now))
    }

    /// Announces that this node leads a group, with its ISR.
    fn claim(
        &mut self,
        (id, group): (&GroupId, &dyn GroupRpc),
        epoch: LeaderEpoch,
        (now, check_isr): (MonoTime, bool),
        liveness: &FailureDetector,
    ) {
        let shared = &self.links.shared;
        let is_claimed = |claim: Option<&Claim>| {
            claim.is_some_and(|claim| claim.leader == shared.me && claim.epoch == epoch)
        };
        if !check_isr && shared.table.with_claim(id, is_claimed) && !self.joining.contains(id) {
            return;
        }
        let voters = group.established_voters();
        let (isr, is_unsettled) = self.find_isr((id, group), &voters, now, liveness);
        if is_unsettled || voters.iter().any(|node| liveness.is_alive(*node) && !isr.contains(node))
        {
            self.joining.insert(*id);
            // In an idle group nothing else would make the follower respond.
            self.probes.extend(check_isr.then(|| group.probe_followers()));
        } else {
            self.joining.remove(id);
        }
        self.links.shared.table.claim(*id, epoch, isr);
    }

    /// The ISR of a group whose term this node holds, and whether the witness may soon be needed.
    fn find_isr(
        &self,
        (id, group): (&GroupId, &dyn GroupRpc),
        voters: &[NodeId],
        now: MonoTime,
        liveness: &FailureDetector,
    ) -> (Vec<NodeId>, bool) {
        // The ISR outlasts its leader, as in Kafka. After a restart of all replicas it is not known.
        let mut before = match self.links.shared.table.last_known(id) {
            Some(claim) => claim.isr,
            None if group.is_new() => voters.to_vec(),
            None => Vec::new(),
        };
        before.retain(|node| liveness.is_alive(*node));
        let is_suspected = |node| liveness.is_suspected_since(node, now);
        let mut isr = group.isr(now.since(self.idle_at), &before);
        isr.retain(|node| !matches!(liveness.status(*node), Liveness::Suspected { .. }));
        let review = IsrReview { announced: &before, is_suspected: &is_suspected };
        let is_unsettled = group.review_isr(&mut isr, &review);
        (isr, is_unsettled)
    }

    /// A leader that serves no clients yet, or has paused, may need the witness to do so.
    fn check_unclaimed_term(
        &mut self,
        (id, group): (&GroupId, &dyn GroupRpc),
        (now, check_isr): (MonoTime, bool),
        liveness: &FailureDetector,
    ) {
        if group.role() == Role::Follower || group.witness() == WitnessUse::Absent {
            return;
        }
        let (_, is_unsettled) =
            self.find_isr((id, group), &group.established_voters(), now, liveness);
        if is_unsettled {
            self.joining.insert(*id);
            self.probes.extend(check_isr.then(|| group.probe_followers()));
        }
    }

    /// Whether an ISR may have changed since the last check. None does while nothing is appended.
    fn needs_isr_check(&mut self, now: MonoTime) -> bool {
        let appends = self.links.shared.appends();
        if self.appends.0 != appends {
            self.appends = (appends, now);
        }
        let is_active = now.since(self.appends.1) < ISR_CHECK_WINDOW;
        if !is_active {
            self.idle_at = now;
        }
        is_active && now.since(self.last_isr_check) >= ISR_CHECK_INTERVAL
    }

    /// Ticks the failure detector, and returns whether anything changed.
    fn update_liveness(&self) -> bool {
        let shared = &self.links.shared;
        shared.feed_failure_detector();
        let events = shared.liveness.lock().tick(shared.now());
        for event in &events {
            match event {
                LivenessEvent::Suspected(node) => {
                    self.log_suspicion(*node);
                    shared.table.suspect(*node);
                    shared.groups.running().iter().for_each(|(_, group)| group.peer_down(*node));
                }
                LivenessEvent::Connected(node) => {
                    tracing::info!(%node, "connected to node {node}");
                    shared.table.clear_suspicion(*node);
                }
            }
        }
        let restarted = std::mem::take(&mut *shared.restarted.lock());
        for node in &restarted {
            shared.groups.running().iter().for_each(|(_, group)| group.peer_down(*node));
        }
        !events.is_empty() || !restarted.is_empty()
    }

    fn log_suspicion(&self, node: NodeId) {
        let shared = &self.links.shared;
        // When a whole cluster stops, some nodes stop before the others.
        if shared.is_shutting_down() {
            return;
        }
        if shared.addresses.has_announced_shutdown(node) {
            tracing::info!(%node, "node {node} has stopped after a controlled shutdown");
        } else {
            tracing::warn!(%node, "node {node} does not respond and is suspected to be down");
        }
    }

    /// Checks the groups whose leader changed. Returns false if other changes require a full scan.
    fn check_changed_groups(&mut self) -> bool {
        let shared = Arc::clone(&self.links.shared);
        let changes = shared.groups.take_changes();
        let (now, liveness) = (shared.now(), shared.liveness.lock().clone());
        for id in &changes.leader_changed {
            if let Some(group) = shared.groups.get(id) {
                self.check_group(id, &*group, (now, false), &liveness);
            }
        }
        !changes.needs_scan
    }

    /// Checks the leadership of all groups, and updates this node's claims.
    fn scan_groups(&mut self) {
        let shared = Arc::clone(&self.links.shared);
        let now = shared.now();
        self.last_scan = now;
        self.seen_version = shared.table.version();
        self.has_handovers = false;
        let check_isr = self.last_isr_check == MonoTime::default()
            || now.since(self.last_isr_check) >= ISR_CHECK_INTERVAL;
        if check_isr {
            self.last_isr_check = now;
        }
        let liveness = shared.liveness.lock().clone();
        let running = shared.groups.running();
        for (id, group) in &running {
            self.check_group(id, &**group, (now, check_isr), &liveness);
        }
        let runs = |id: &GroupId| running.binary_search_by_key(id, |(id, _)| *id).is_ok();
        for id in self.elections.pending().iter().filter(|id| !runs(id)) {
            self.elections.resolve(id, now);
        }
        // This node no longer leads groups that were deleted, moved away or stopped.
        for id in shared.table.announced_claims().iter().filter(|id| !runs(id)) {
            shared.table.withdraw_claim(id);
        }
        self.joining.retain(runs);
        self.unconfirmed.retain(|id, _| runs(id));
        shared.table.prune_ended(runs);
        shared.table.prune_withdrawals(self.links.acked_sequence(), runs);
        self.restart(now);
        self.scan_duration = shared.now().since(now);
    }

    /// Updates this node's claim on a group, and schedules an election if one is needed. With `check_isr`,
    /// the ISR is recomputed.
    fn check_group(
        &mut self,
        id: &GroupId,
        group: &dyn GroupRpc,
        (now, check_isr): (MonoTime, bool),
        liveness: &FailureDetector,
    ) {
        let shared = Arc::clone(&self.links.shared);
        let local = group.leadership();
        if local.leads_here {
            self.claim((id, group), local.epoch, (now, check_isr), liveness);
        } else {
            self.joining.remove(id);
            match group.is_handing_over() {
                true => self.has_handovers = true,
                false => shared.table.withdraw_claim(id),
            }
            self.check_unclaimed_term((id, group), (now, check_isr), liveness);
        }
        self.check_leader((id, group), local.epoch, (now, check_isr), liveness);
        self.check_election((id, group), local, now, liveness);
    }

    /// Schedules an election if the group needs one and can win it.
    fn check_election(
        &mut self,
        (id, group): (&GroupId, &dyn GroupRpc),
        local: GroupLeadership,
        now: MonoTime,
        liveness: &FailureDetector,
    ) {
        let shared = Arc::clone(&self.links.shared);
        let known = KnownLeader {
            epoch: local.epoch,
            leader: local.leader.map(|replica| replica.node),
            leads_here: local.leads_here,
        };
        let find_cause =
            |claim: Option<&_>| leaderless_cause(shared.me, known, claim, |n| liveness.status(n));
        let may_resume = |cause: &Leaderless| match *cause {
            Leaderless::Suspected(node) | Leaderless::Unclaimed(node) => {
                liveness.has_grace(node, now)
            }
            Leaderless::NoneKnown => group.role() == Role::Paused,
        };
        let cause = shared.table.with_claim(id, find_cause);
        let Some(cause) = cause.filter(|it| !may_resume(it) && !lacks_quorum(group, liveness, now))
        else {
            self.elections.resolve(id, now);
            return;
        };
        let mut preference = group.preference();
        preference.sort_by_key(|node| shared.fitness.lock().is_impaired(*node));
        let claims_known = preference.iter().all(|node| {
            *node == shared.me
                || shared.has_claims_from(*node)
                || matches!(liveness.status(*node), Liveness::Suspected { .. })
        });
        let is_uncontested = is_uncontested(local.epoch, group.last_index());
        let (preference, lease_left) = (&*preference, group.lease_left());
        // The first two entries are the membership and the first leader's blank entry.
        let is_new = is_uncontested || group.last_index().is_some_and(|last| last <= 1);
        let request = LeaderlessGroup {
            group: *id,
            cause,
            preference,
            claims_known,
            is_uncontested,
            is_new,
            lease_left,
            epoch: local.epoch,
            delay: self.election_delay(group, preference),
        };
        let random = |below| shared.random_u64() % below;
        self.elections.on_leaderless(&request, |n| liveness.status(n), now, random);
    }

    /// With the witness, an election does not wait for the slower half of the replicas.
    fn election_delay(&self, group: &dyn GroupRpc, replicas: &[NodeId]) -> Duration {
        let shared = &self.links.shared;
        let is_ready = group.witness() == WitnessUse::Ready;
        let fitness = shared.fitness.lock();
        if !is_ready {
            return fitness.majority_delay(replicas);
        }
        let rule = QuorumRule::majority_of(replicas.len()).with_witness(true);
        fitness.quorum_delay(replicas, rule).max(fitness.majority_delay(&[shared.me]))
    }

    fn restart(&mut self, now: MonoTime) {
        let shared = &self.links.shared;
        let mut stopped = shared.groups.all_stopped();
        self.has_stopped_groups = !stopped.is_empty();
        let Some(starter) = &self.starter else { return };
        stopped.retain(|id| starter.should_restart(id));
        for id in stopped.iter().filter(|id| starter.awaits_files(id)) {
            self.restarts.reset_backoff(id, &shared.settings.elections, now);
        }
        let random = |below| shared.random_u64() % below;
        let due = self.restarts.take_due(&stopped, &shared.settings.elections, now, random);
        for id in due {
            tokio::spawn(preemptible(starter.restart(id)));
        }
    }

    /// Starts the elections that are due.
    fn campaign(&mut self) {
        let shared = &self.links.shared;
        let due = self.elections.take_due(shared.now(), |below| shared.random_u64() % below);
        // A node that is shutting down must not win back the leaderships that it transfers.
        if due.is_empty() || shared.is_shutting_down() {
            return;
        }
        let liveness = shared.liveness.lock().clone();
        let mut groups: Vec<_> =
            due.iter().filter_map(|id| Some((*id, shared.groups.get(id)?))).collect();
        // An election cannot succeed without a reachable majority, and many groups would keep retrying.
        let is_reached = |node| node == shared.me || self.links.is_connected(node);
        let can_elect = |set: &VoterSet| set.nodes.is_empty() || set.has_quorum(is_reached);
        groups.retain(|(_, group)| {
            let sets = group.voter_sets();
            let can_win = sets.iter().all(can_elect);
            let is_up = |node| is_reached(node) && !liveness.is_suspected_since(node, shared.now());
            if can_win && !sets.into_iter().all(|set| set.without_witness().has_quorum(is_up)) {
                group.campaign_with_witness();
            }
            can_win
        });
        let links = Arc::clone(&self.links);
        tracing::debug!(groups = groups.len(), "starting elections");
        // Not awaited: a busy group must not delay failure detection.
        tokio::spawn(preemptible(async move {
            let electing = join_all(
                groups.iter().map(|(id, group)| first_election::campaign(&links, *id, &**group)),
            );
            if tokio::time::timeout(GROUP_REQUEST_TIMEOUT, electing).await.is_err() {
                tracing::warn!(
                    "groups take more than {GROUP_REQUEST_TIMEOUT:?} to begin an election"
                );
            }
        }));
    }
}

/// Whether a group lacks a quorum without the nodes that have been suspected since then.
fn lacks_quorum(group: &dyn GroupRpc, liveness: &FailureDetector, since: MonoTime) -> bool {
    let remains = |node| !liveness.is_suspected_since(node, since);
    liveness.last_suspicion().is_some()
        && group.voter_sets().iter().any(|set| !set.nodes.is_empty() && !set.has_quorum(remains))
}

async fn sleep_or_pend(span: Option<Duration>) {
    match span {
        Some(span) => tokio::time::sleep(span.max(Duration::from_millis(1))).await,
        None => std::future::pending().await,
    }
}
