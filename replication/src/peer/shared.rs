//! State shared by all peer connections of a broker: its identity, its clocks, the last contact with each
//! peer, and the current problems.
//!
//! It holds no connection.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::wire::error::{HandshakeRejection, LinkError};
use crate::wire::handshake::PeerInfo;
use ottla_leaders::delay::DelayWindow;
use ottla_leaders::move_throttle::MoveThrottle;
use ottla_leaders::throttle::Throttle;
use ottla_platform::log_limiter::LogLimiter;
use ottla_platform::memory::Purpose;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{MonoTime, NodeId, Timestamp, Uuid};
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::control::ControlService;
use super::dial::{AddressBook, Dial};
use super::fan_out;
use super::groups::GroupRegistry;
use super::memory::DividedPool;
use super::settings::PeerSettings;
use super::traffic::TrafficCounters;
use crate::condition::{Condition, Resource};
use crate::fitness::FitnessTable;
use crate::leadership::{Announcement, LeadershipTable};
use crate::liveness::{FailureDetector, Liveness};
use crate::model::GroupId;

/// How long a clock skew must persist to be reported. After either node was paused, old timestamps are read
/// late.
const CLOCK_SKEW_GRACE: Duration = Duration::from_secs(2);
/// How long after this node's start another one may be unreachable without a warning.
const START_GRACE: Duration = Duration::from_secs(5);

/// Gives the wall clock.
pub type WallClock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// A problem for the operator, with its cause and its fix.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PeerProblem {
    #[error(
        "the clock of node {node} is {} s {} this node's; synchronize both with NTP: retention, \
         record timestamps and transactions depend on it",
        millis.unsigned_abs() / 1_000,
        if *millis < 0 { "behind" } else { "ahead of" }
    )]
    ClockSkew { node: NodeId, millis: i64 },
    #[error(transparent)]
    Rejected(HandshakeRejection),
    #[error(
        "node {node} cannot be reached at {address}: {error}; check that it runs, that the name \
         resolves, and that the port is that of its CONTROLLER listener"
    )]
    Unreachable { node: NodeId, address: String, error: String },
    #[error(
        "node {node} cannot be reached directly, so its traffic is relayed by node {relay}; check the \
         firewall and the routes between this node and node {node}"
    )]
    Relayed { node: NodeId, relay: NodeId },
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ProblemKind {
    Clock,
    Outbound,
    Inbound,
}

/// The last contact times of a peer. Updated on every socket read, and therefore lock-free.
#[derive(Debug, Default)]
pub(crate) struct PeerContact {
    /// The last read on the peer's connections, in microseconds since startup plus one. Zero means never.
    last_inbound: AtomicU64,
    /// The same for this node's connections: when the peer last responded, or reported reading from them.
    last_response: AtomicU64,
    /// Counts the reads on those connections.
    response_reads: AtomicU64,
    /// The node that carries this node's connections to the peer, while the direct route is cut.
    relay: Mutex<Option<NodeId>>,
    /// The peer rejected this node's last connection. A relay must not bypass that.
    rejected: AtomicBool,
    refused_at: AtomicU64,
    /// The latest heartbeat round-trip time in microseconds. Zero means none.
    round_trip: AtomicU64,
    /// The shortest round trip so far, which is the distance, and by how much the recent ones exceed it.
    delays: Mutex<(Option<Duration>, DelayWindow)>,
}

impl PeerContact {
    fn reset(&self) {
        for micros in [&self.last_inbound, &self.last_response, &self.refused_at, &self.round_trip]
        {
            micros.store(0, Ordering::Relaxed);
        }
        self.set_relay(None);
        *self.delays.lock() = Default::default();
    }

    pub(crate) fn response_reads(&self) -> u64 {
        self.response_reads.load(Ordering::Relaxed)
    }

    pub(crate) fn relay(&self) -> Option<NodeId> {
        *self.relay.lock()
    }

    pub(crate) fn set_relay(&self, relay: Option<NodeId>) {
        *self.relay.lock() = relay;
    }

    pub(crate) fn rejected(&self) -> bool {
        self.rejected.load(Ordering::Relaxed)
    }

    pub(crate) fn set_rejected(&self, rejected: bool) {
        self.rejected.store(rejected, Ordering::Relaxed);
    }

    /// When both directions last worked; zero is never. A peer that can only call, or only be called, can
    /// neither lead nor follow reliably, so it counts as silent.
    fn last_two_way_contact(&self) -> u64 {
        let (inbound, response) =
            (self.last_inbound.load(Ordering::Relaxed), self.last_response.load(Ordering::Relaxed));
        if inbound.min(response) > 0 {
            return inbound.min(response);
        }
        // At the first contact the other direction gets the usual time to come up.
        let first = inbound.max(response);
        self.last_inbound.fetch_max(first, Ordering::Relaxed);
        self.last_response.fetch_max(first, Ordering::Relaxed);
        first
    }

    pub(crate) fn record_round_trip(&self, took: Duration, now: MonoTime) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        self.round_trip.store(micros, Ordering::Relaxed);
        let (shortest, window) = &mut *self.delays.lock();
        let distance = *shortest.insert(shortest.unwrap_or(took).min(took));
        window.record(took - distance, now);
    }
}

/// Tracks how many pre-existing groups a peer has started, as reported in its heartbeats.
#[derive(Clone, Copy, Debug, Default)]
struct ResumedGroups {
    /// The count in the last heartbeat.
    count: u64,
    /// The count at which the local groups were last notified.
    notified: u64,
    /// When `count` last changed.
    changed: MonoTime,
}

impl ResumedGroups {
    /// Records a heartbeat's count. Returns true once it has changed and then stayed the same for a while.
    /// Each notification goes to all local groups, so the more groups a starting broker resumes, the longer
    /// it may pause without causing one.
    fn update(&mut self, count: u64, now: MonoTime) -> bool {
        if count != self.count {
            (self.count, self.changed) = (count, now);
            return false;
        }
        let quiet = Duration::from_millis(count.saturating_sub(100).min(2_000));
        let is_stable = count != self.notified && now.since(self.changed) >= quiet;
        if is_stable {
            self.notified = count;
        }
        is_stable
    }
}

#[derive(Clone, Debug)]
struct Identity {
    cluster: Option<String>,
    directories: Vec<Uuid>,
}

pub(crate) struct Shared {
    pub(crate) me: NodeId,
    pub(crate) incarnation: u64,
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) addresses: Arc<dyn AddressBook>,
    pub(crate) groups: Arc<GroupRegistry>,
    pub(crate) control: Arc<dyn ControlService>,
    pub(crate) settings: PeerSettings,
    /// The runtime for control requests from other brokers, which may take long.
    pub(crate) runtime: Handle,
    pub(crate) table: Arc<LeadershipTable>,
    pub(crate) throttle: Throttle,
    pub(crate) move_throttle: MoveThrottle,
    pub(crate) traffic: Arc<TrafficCounters>,
    pub(crate) send_memory: DividedPool,
    pub(crate) receive_memory: DividedPool,
    pub(crate) liveness: Mutex<FailureDetector>,
    /// Not held together with `liveness`.
    pub(crate) fitness: Mutex<FitnessTable>,
    /// What makes this node slow, if it is.
    pub(crate) slow: watch::Sender<Option<Resource>>,
    wall: WallClock,
    identity: RwLock<Identity>,
    contacts: RwLock<BTreeMap<NodeId, Arc<PeerContact>>>,
    pub(crate) incarnations: Mutex<BTreeMap<NodeId, u64>>,
    /// Since when a peer's clock is too far from ours.
    skewed_since: Mutex<BTreeMap<NodeId, MonoTime>>,
    claims_received: Mutex<BTreeSet<NodeId>>,
    /// The number of each peer's newest connection that has carried announcements.
    announcing: Mutex<BTreeMap<NodeId, u64>>,
    /// Restarted peers that the driver has not yet reported to the groups.
    pub(crate) restarted: Mutex<Vec<NodeId>>,
    resumed_groups: Mutex<BTreeMap<NodeId, ResumedGroups>>,
    problems: Mutex<BTreeMap<(NodeId, ProblemKind), PeerProblem>>,
    /// The problems that were logged, each with its kind.
    logged: Mutex<BTreeMap<(NodeId, ProblemKind), Discriminant<PeerProblem>>>,
    /// By the receiver. Raft tries a snapshot again every few seconds.
    pub(crate) snapshot_errors: LogLimiter<NodeId>,
    random: Mutex<u64>,
    start: Instant,
    /// Counts the appends sent to other brokers, and their responses.
    appends: AtomicU64,
    shutting_down: AtomicBool,
    stop: watch::Sender<bool>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("me", &self.me).finish_non_exhaustive()
    }
}

/// The constructor arguments of [`Shared`].
pub(crate) struct SharedParts {
    pub(crate) me: NodeId,
    pub(crate) cluster: Option<String>,
    pub(crate) directories: Vec<Uuid>,
    pub(crate) incarnation: u64,
    pub(crate) seed: u64,
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) addresses: Arc<dyn AddressBook>,
    pub(crate) groups: Arc<GroupRegistry>,
    pub(crate) control: Arc<dyn ControlService>,
    pub(crate) wall: WallClock,
    pub(crate) settings: PeerSettings,
    pub(crate) runtime: Handle,
}

impl Shared {
    pub(crate) fn new(parts: SharedParts) -> Self {
        let SharedParts { cluster, directories, .. } = parts;
        Self {
            me: parts.me,
            incarnation: parts.incarnation,
            dial: parts.dial,
            addresses: parts.addresses,
            groups: parts.groups,
            control: parts.control,
            table: Arc::new(LeadershipTable::new(parts.me)),
            throttle: Throttle::new(parts.me),
            move_throttle: MoveThrottle::default(),
            traffic: Arc::default(),
            send_memory: DividedPool::new(parts.settings.memory.pool(Purpose::PeerSend)),
            receive_memory: DividedPool::new(parts.settings.memory.pool(Purpose::PeerReceive)),
            liveness: Mutex::new(FailureDetector::new(parts.settings.liveness)),
            fitness: Mutex::new(FitnessTable::new(parts.me)),
            slow: watch::Sender::new(None),
            settings: parts.settings,
            runtime: parts.runtime,
            wall: parts.wall,
            identity: RwLock::new(Identity { cluster, directories }),
            contacts: RwLock::default(),
            incarnations: Mutex::default(),
            skewed_since: Mutex::default(),
            claims_received: Mutex::default(),
            announcing: Mutex::default(),
            restarted: Mutex::default(),
            resumed_groups: Mutex::default(),
            problems: Mutex::default(),
            logged: Mutex::default(),
            snapshot_errors: LogLimiter::default(),
            random: Mutex::new(parts.seed ^ parts.incarnation.rotate_left(32)),
            start: Instant::now(),
            appends: AtomicU64::new(0),
            shutting_down: AtomicBool::new(false),
            stop: watch::Sender::new(false),
        }
    }

    /// This node's information for the handshake.
    pub(crate) fn info(&self) -> PeerInfo {
        let Identity { cluster, directories } = self.identity.read().clone();
        PeerInfo {
            node: self.me,
            cluster,
            directories,
            incarnation: self.incarnation,
            wall: self.wall(),
            node_info: self.control.node_info(),
        }
    }

    pub(crate) fn set_cluster(&self, id: String) {
        self.identity.write().cluster = Some(id);
    }

    pub(crate) fn set_directories(&self, ids: Vec<Uuid>) {
        self.identity.write().directories = ids;
    }

    pub(crate) fn wall(&self) -> Timestamp {
        (self.wall)()
    }

    pub(crate) fn now(&self) -> MonoTime {
        MonoTime::from_start(self.start.elapsed())
    }

    /// The next multiple of `span` since startup. Periodic work is aligned to it, so that an idle process
    /// wakes once for all of it.
    pub(crate) fn next_tick(&self, span: Duration) -> Instant {
        let span = span.max(Duration::from_millis(1));
        let into = self.start.elapsed().as_micros() % span.as_micros();
        Instant::now()
            + span.saturating_sub(Duration::from_micros(u64::try_from(into).unwrap_or(0)))
    }

    /// Counts an append to another broker, or its response.
    pub(crate) fn count_append(&self) {
        self.appends.fetch_add(1, Ordering::Relaxed);
    }

    /// Grows with every [`Self::count_append`].
    pub(crate) fn appends(&self) -> u64 {
        self.appends.load(Ordering::Relaxed)
    }

    pub(crate) fn contact(&self, node: NodeId) -> Arc<PeerContact> {
        if let Some(contact) = self.contacts.read().get(&node) {
            return Arc::clone(contact);
        }
        Arc::clone(self.contacts.write().entry(node).or_default())
    }

    /// The latest heartbeat round-trip time of each peer.
    pub(crate) fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        let contacts = self.contacts.read();
        let measured = contacts
            .iter()
            .map(|(node, contact)| (*node, contact.round_trip.load(Ordering::Relaxed)));
        measured
            .filter(|(_, us)| *us > 0)
            .map(|(node, us)| (node, Duration::from_micros(us)))
            .collect()
    }

    /// The delay of this node's best link. If that one is bad, the cause is here.
    pub(crate) fn network_delay(&self, now: MonoTime) -> Option<Duration> {
        let contacts = self.contacts.read();
        contacts.values().filter_map(|contact| contact.delays.lock().1.typical(now)).min()
    }

    fn micros(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX - 1) + 1
    }

    pub(crate) fn record_inbound(&self, contact: &PeerContact) {
        contact.last_inbound.store(self.micros(), Ordering::Relaxed);
    }

    /// The time since the last inbound data.
    pub(crate) fn silent_for(&self, contact: &PeerContact) -> Duration {
        let silent = self.micros().saturating_sub(contact.last_inbound.load(Ordering::Relaxed));
        Duration::from_micros(silent)
    }

    /// Records a read on a connection that this node opened.
    pub(crate) fn record_response(&self, contact: &PeerContact) {
        contact.response_reads.fetch_add(1, Ordering::Relaxed);
        contact.last_response.store(self.micros(), Ordering::Relaxed);
    }

    /// Records the peer's report that it last read this node's bytes `ago`.
    pub(crate) fn record_peer_read(&self, contact: &PeerContact, ago: Duration) {
        let ago = u64::try_from(ago.as_micros()).unwrap_or(u64::MAX);
        contact.last_response.fetch_max(self.micros().saturating_sub(ago), Ordering::Relaxed);
    }

    pub(crate) fn since_last_response(&self, contact: &PeerContact) -> Duration {
        Duration::from_micros(
            self.micros().saturating_sub(contact.last_response.load(Ordering::Relaxed)),
        )
    }

    /// How long the connections from `node` have been silent, for the heartbeat to that node.
    pub(crate) fn inbound_silence_ms(&self, node: NodeId) -> u64 {
        match self.contact(node).last_inbound.load(Ordering::Relaxed) {
            0 => u64::MAX,
            inbound => self.micros().saturating_sub(inbound) / 1_000,
        }
    }

    pub(crate) fn record_connection_refused(&self, contact: &PeerContact) {
        contact.refused_at.store(self.micros(), Ordering::Relaxed);
    }

    /// Passes the latest contact times to the failure detector.
    pub(crate) fn feed_failure_detector(&self) {
        let at = |micros: u64| MonoTime::from_start(Duration::from_micros(micros));
        let mut liveness = self.liveness.lock();
        // Another process may connect with this node's id. A leader that suspects itself leaves its own ISR.
        for (node, contact) in self.contacts.read().iter().filter(|(node, _)| **node != self.me) {
            match contact.last_two_way_contact() {
                0 => {}
                inbound => liveness.on_contact(*node, at(inbound)),
            }
            match contact.refused_at.swap(0, Ordering::Relaxed) {
                0 => {}
                since => liveness.on_connection_refused(*node, at(since)),
            }
        }
    }

    pub(crate) fn liveness(&self, node: NodeId) -> Liveness {
        self.liveness.lock().status(node)
    }

    /// Forgets `node`, which has left the cluster.
    pub(crate) fn forget(&self, node: NodeId) {
        // Kept, because a connection from the node may still write to it when the node is added again.
        self.contact(node).reset();
        self.liveness.lock().forget(node);
        self.fitness.lock().forget(node);
        self.claims_received.lock().remove(&node);
        self.resumed_groups.lock().remove(&node);
        self.table.forget_node(node);
        for category in [ProblemKind::Clock, ProblemKind::Outbound, ProblemKind::Inbound] {
            self.problems.lock().remove(&(node, category));
        }
    }

    /// Whether all leadership claims of `node` have been received.
    pub(crate) fn has_claims_from(&self, node: NodeId) -> bool {
        self.claims_received.lock().contains(&node)
    }

    /// Applies the leadership announcements of `node`, unless a newer connection has carried some. After an
    /// outage TCP still delivers what the abandoned one held, which would undo them for good.
    #[must_use]
    pub(crate) fn on_announcements(
        &self,
        node: NodeId,
        connection: u64,
        changes: Vec<Announcement>,
    ) -> bool {
        let mut announcing = self.announcing.lock();
        let newest = announcing.entry(node).or_default();
        if connection < *newest {
            return false;
        }
        *newest = connection;
        let is_complete = changes.len() < self.settings.announcements_max;
        if changes.iter().any(|change| change.isr.is_some()) {
            self.liveness.lock().on_claims(node, self.now());
        }
        self.table.apply_announcements(node, changes);
        if is_complete && self.claims_received.lock().insert(node) {
            // Elections that waited for this node's claims can proceed.
            self.groups.request_scan();
        }
        true
    }

    /// Stores a heartbeat's condition. Appends to a hanging disk were refused, so leaders retry once it
    /// works.
    pub(crate) fn on_condition(&self, node: NodeId, condition: Option<Condition>) {
        let before = self.fitness.lock().on_report(node, condition);
        if before.zip(condition).is_some_and(|(before, now)| before.disk_hangs && !now.disk_hangs) {
            self.notify_peer_up(node);
        }
    }

    /// Whether a leader that this node hears from still leads the term which a candidate wants to end. The
    /// candidate's suspicion is then false, and an election would only interrupt the clients.
    pub(crate) fn vouches_for_leader(&self, group: &GroupId, candidate: NodeId, term: u64) -> bool {
        let Some(claim) = self.table.leader(group) else { return false };
        claim.leader != candidate
            && u64::try_from(claim.epoch.get()).is_ok_and(|epoch| epoch + 1 >= term)
            && match claim.leader == self.me {
                true => self.groups.get(group).is_some_and(|group| group.leadership().leads_here),
                false => self.liveness.lock().vouches_for(claim.leader),
            }
    }

    /// Handles a heartbeat's count of resumed groups. Requests sent to those groups before they started were
    /// lost, so local leaders must retry.
    pub(crate) fn on_resumed_count(&self, node: NodeId, count: u64) {
        if self.resumed_groups.lock().entry(node).or_default().update(count, self.now()) {
            self.notify_peer_up(node);
        }
    }

    /// Notifies the groups that `node` is reachable.
    pub(crate) fn notify_peer_up(&self, node: NodeId) {
        // In a separate task, because the groups may be waiting for this connection's I/O.
        let groups = self.groups.running();
        tokio::spawn(preemptible(async move {
            let requests = groups.iter().map(|(_, group)| group.peer_up(node)).collect();
            fan_out::in_batches(requests).await;
        }));
    }

    /// Records a peer's handshake. If the peer has restarted, its earlier claims are dropped.
    pub(crate) fn on_handshake(&self, info: &PeerInfo) {
        let old = self.incarnations.lock().insert(info.node, info.incarnation);
        if old.is_some_and(|old| old != info.incarnation) {
            self.claims_received.lock().remove(&info.node);
            self.resumed_groups.lock().remove(&info.node);
            self.table.forget_node(info.node);
            self.liveness.lock().on_restart(info.node);
            self.restarted.lock().push(info.node);
        }
        self.check_clock(info.node, info.wall);
    }

    /// Whether this incarnation of a peer has had a link with this node.
    pub(crate) fn knows_incarnation(&self, info: &PeerInfo) -> bool {
        self.incarnations.lock().get(&info.node) == Some(&info.incarnation)
    }

    /// Reports a clock that is too far from ours.
    pub(crate) fn check_clock(&self, node: NodeId, theirs: Timestamp) {
        let millis = theirs.millis_since(self.wall());
        let limit = u64::try_from(self.settings.clock_skew_max.as_millis()).unwrap_or(u64::MAX);
        let mut skewed_since = self.skewed_since.lock();
        if millis.unsigned_abs() <= limit {
            skewed_since.remove(&node);
            drop(skewed_since);
            self.clear_problem(node, ProblemKind::Clock);
            return;
        }
        let now = self.now();
        let since = *skewed_since.entry(node).or_insert(now);
        drop(skewed_since);
        if now.since(since) >= CLOCK_SKEW_GRACE {
            self.report(node, ProblemKind::Clock, PeerProblem::ClockSkew { node, millis });
        }
    }

    /// Reports why a node is unreachable.
    pub(crate) fn report_link(&self, node: NodeId, address: &str, error: &LinkError) {
        let problem = match error {
            LinkError::Rejected(rejection) => PeerProblem::Rejected(rejection.clone()),
            error => PeerProblem::Unreachable {
                node,
                address: address.to_owned(),
                error: error.to_string(),
            },
        };
        self.report(node, ProblemKind::Outbound, problem);
    }

    pub(crate) fn report(&self, node: NodeId, category: ProblemKind, problem: PeerProblem) {
        // The nodes of a cluster neither start nor stop at the same moment. The link keeps retrying, so a
        // node that stays unreachable is reported later.
        let is_expected = matches!(problem, PeerProblem::Unreachable { .. })
            && (self.start.elapsed() < START_GRACE
                || self.is_shutting_down()
                || self.addresses.has_announced_shutdown(node));
        // The measured skew varies a little, so compare variants to log each problem once.
        let kind = discriminant(&problem);
        if !is_expected && self.logged.lock().insert((node, category), kind) != Some(kind) {
            tracing::warn!(%node, "{problem}");
        }
        self.problems.lock().insert((node, category), problem);
    }

    pub(crate) fn clear_problem(&self, node: NodeId, category: ProblemKind) {
        let was_known = self.problems.lock().remove(&(node, category)).is_some();
        if was_known && self.logged.lock().remove(&(node, category)).is_some() {
            match category {
                ProblemKind::Clock => {
                    tracing::info!(%node, "the clock of node {node} is in sync again")
                }
                ProblemKind::Outbound => tracing::info!(%node, "node {node} is reachable again"),
                ProblemKind::Inbound => {
                    tracing::info!(%node, "connections from node {node} are accepted again");
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn has_warned_of(&self, node: NodeId) -> bool {
        self.logged.lock().contains_key(&(node, ProblemKind::Outbound))
    }

    pub(crate) fn problems(&self) -> Vec<PeerProblem> {
        self.problems.lock().values().cloned().collect()
    }

    /// `span` with up to 25 % jitter in either direction.
    pub(crate) fn jittered(&self, span: Duration) -> Duration {
        let share = self.random_u64() % 1_024;
        span.mul_f64(0.75 + share as f64 / 2_048.0)
    }

    /// The next number of a seeded SplitMix64 sequence.
    pub(crate) fn random_u64(&self) -> u64 {
        let mut state = self.random.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn begin_shutdown(&self) {
        self.shutting_down.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutting_down.load(Ordering::Relaxed)
    }

    pub(crate) fn stop(&self) {
        self.stop.send_replace(true);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }

    /// Completes once [`Self::stop`] was called.
    pub(crate) async fn stopped(&self) {
        let mut stop = self.stop.subscribe();
        // `self` owns the sender, so this cannot fail.
        let _ended = stop.wait_for(|stop| *stop).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumed_groups_are_reported_once_their_count_is_stable() {
        let mut resumed = ResumedGroups::default();
        let inbound: Vec<bool> = [0, 0, 3, 9, 9, 9, 10, 10, 10]
            .map(|count| resumed.update(count, MonoTime::default()))
            .into();
        assert_eq!(inbound, [false, false, false, false, true, false, false, true, false]);

        let at = |millis| MonoTime::from_start(Duration::from_millis(millis));
        let starting = [(5_000, 0), (5_000, 500), (6_000, 600), (6_000, 2_500), (6_000, 2_600)];
        let notified = starting.map(|(count, millis)| resumed.update(count, at(millis)));
        assert_eq!(notified, [false, false, false, false, true]);
    }
}
