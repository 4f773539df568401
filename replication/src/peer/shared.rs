//! What all connections of a broker have in common.
//!
//! Owns: who this node is, its clocks, what was last heard of each peer, and the list of problems. Never:
//! a connection.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ottla_leaders::throttle::Throttle;
use ottla_protocol::model::{MonoTime, NodeId, Timestamp, Uuid};
use ottla_wire::error::{LinkError, Refusal};
use ottla_wire::hello::PeerInfo;
use parking_lot::{Mutex, RwLock};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::control::ControlService;
use super::dial::{AddressBook, Dial};
use super::groups::Groups;
use super::settings::PeerSettings;
use super::traffic::Counts;
use crate::leadership::{Announcement, LeadershipTable};
use crate::liveness::{Liveness, PeerLiveness};

/// How long a clock has to be off: what a node said before one of the two stood still is read late.
const CLOCK_OFF_FOR: Duration = Duration::from_secs(2);
/// How long after this node's start another one may be unreachable without a warning.
const START_GRACE: Duration = Duration::from_secs(5);

/// Gives the wall clock.
pub type WallClock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Something that an operator has to know of, with its cause and its cure.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PeerProblem {
    #[error(
        "the clock of node {node} is {} s {} this node's; let both follow NTP: retention, \
         timestamps of records and transactions depend on it",
        millis.unsigned_abs() / 1_000,
        if *millis < 0 { "behind" } else { "ahead of" }
    )]
    ClockSkew { node: NodeId, millis: i64 },
    #[error(transparent)]
    Refused(Refusal),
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
pub(crate) enum Trouble {
    Clock,
    Reaching,
    BeingReached,
}

/// When a peer was last heard; written on every read of a socket, hence without a lock.
#[derive(Debug, Default)]
pub(crate) struct Pulse {
    /// On the peer's connections. Microseconds since the start, plus one; zero is never.
    heard: AtomicU64,
    /// The same for the connections that this node makes: when the peer last answered, or said that it reads.
    answered: AtomicU64,
    /// Counts the reads on those connections.
    answers: AtomicU64,
    /// The node that carries this node's connections to the peer, while the direct route is cut.
    relay: Mutex<Option<NodeId>>,
    /// The peer refused this node's last connection. A relay must not get around that.
    refuses: AtomicBool,
    nobody_there: AtomicU64,
    /// Of the last heartbeat that was answered, in microseconds; zero is none.
    round_trip: AtomicU64,
}

impl Pulse {
    fn reset(&self) {
        for micros in [&self.heard, &self.answered, &self.nobody_there, &self.round_trip] {
            micros.store(0, Ordering::Relaxed);
        }
        self.set_relay(None);
    }

    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    pub(crate) fn relay(&self) -> Option<NodeId> {
        *self.relay.lock()
    }

    pub(crate) fn set_relay(&self, relay: Option<NodeId>) {
        *self.relay.lock() = relay;
    }

    pub(crate) fn refuses(&self) -> bool {
        self.refuses.load(Ordering::Relaxed)
    }

    pub(crate) fn set_refuses(&self, refuses: bool) {
        self.refuses.store(refuses, Ordering::Relaxed);
    }

    /// When both directions last worked; zero is never. A peer that can only call, or only be called, can
    /// neither lead nor follow reliably, so it counts as silent.
    fn both_ways(&self) -> u64 {
        let (heard, answered) =
            (self.heard.load(Ordering::Relaxed), self.answered.load(Ordering::Relaxed));
        if heard.min(answered) > 0 {
            return heard.min(answered);
        }
        // At the first contact the other direction gets the usual time to come up.
        let first = heard.max(answered);
        self.heard.fetch_max(first, Ordering::Relaxed);
        self.answered.fetch_max(first, Ordering::Relaxed);
        first
    }

    pub(crate) fn note_round_trip(&self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        self.round_trip.store(micros, Ordering::Relaxed);
    }
}

/// The groups that begin to run at a peer, as its heartbeats tell.
#[derive(Clone, Copy, Debug, Default)]
struct Arrivals {
    /// As of the last heartbeat.
    begun: u64,
    /// For how many of them the groups here were told.
    greeted: u64,
}

impl Arrivals {
    /// Takes in a heartbeat; whether groups have begun to run, and no more did since the one before. They
    /// come by the thousand when a broker starts, and all groups here are told each time.
    fn hear(&mut self, begun: u64) -> bool {
        let settled = begun == self.begun && begun != self.greeted;
        self.begun = begun;
        if settled {
            self.greeted = begun;
        }
        settled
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
    pub(crate) groups: Arc<Groups>,
    pub(crate) control: Arc<dyn ControlService>,
    pub(crate) settings: PeerSettings,
    /// Where requests of other brokers are carried out, which may take long.
    pub(crate) work: Handle,
    pub(crate) table: Arc<LeadershipTable>,
    pub(crate) throttle: Throttle,
    pub(crate) traffic: Arc<Counts>,
    pub(crate) liveness: Mutex<PeerLiveness>,
    wall: WallClock,
    identity: RwLock<Identity>,
    pulses: RwLock<BTreeMap<NodeId, Arc<Pulse>>>,
    incarnations: Mutex<BTreeMap<NodeId, u64>>,
    /// Since when a peer's clock is too far from ours.
    clocks_off: Mutex<BTreeMap<NodeId, MonoTime>>,
    told: Mutex<BTreeSet<NodeId>>,
    /// Peers whose restart the driver has not yet told the groups.
    pub(crate) restarted: Mutex<Vec<NodeId>>,
    arrivals: Mutex<BTreeMap<NodeId, Arrivals>>,
    problems: Mutex<BTreeMap<(NodeId, Trouble), PeerProblem>>,
    /// The problems that were logged, each with its kind.
    logged: Mutex<BTreeMap<(NodeId, Trouble), Discriminant<PeerProblem>>>,
    random: Mutex<u64>,
    start: Instant,
    /// Appends to other brokers that were sent or answered.
    appends: AtomicU64,
    retiring: AtomicBool,
    stop: watch::Sender<bool>,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("me", &self.me).finish_non_exhaustive()
    }
}

/// What [`Shared`] is made of.
pub(crate) struct SharedParts {
    pub(crate) me: NodeId,
    pub(crate) cluster: Option<String>,
    pub(crate) directories: Vec<Uuid>,
    pub(crate) incarnation: u64,
    pub(crate) seed: u64,
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) addresses: Arc<dyn AddressBook>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) control: Arc<dyn ControlService>,
    pub(crate) wall: WallClock,
    pub(crate) settings: PeerSettings,
    pub(crate) work: Handle,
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
            traffic: Arc::default(),
            liveness: Mutex::new(PeerLiveness::new(parts.settings.liveness)),
            settings: parts.settings,
            work: parts.work,
            wall: parts.wall,
            identity: RwLock::new(Identity { cluster, directories }),
            pulses: RwLock::default(),
            incarnations: Mutex::default(),
            clocks_off: Mutex::default(),
            told: Mutex::default(),
            restarted: Mutex::default(),
            arrivals: Mutex::default(),
            problems: Mutex::default(),
            logged: Mutex::default(),
            random: Mutex::new(parts.seed ^ parts.incarnation.rotate_left(32)),
            start: Instant::now(),
            appends: AtomicU64::new(0),
            retiring: AtomicBool::new(false),
            stop: watch::Sender::new(false),
        }
    }

    /// This node as it introduces itself.
    pub(crate) fn info(&self) -> PeerInfo {
        let Identity { cluster, directories } = self.identity.read().clone();
        PeerInfo {
            node: self.me,
            cluster,
            directories,
            incarnation: self.incarnation,
            wall: self.wall(),
            card: self.control.card(),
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

    /// The next of the moments at which everything happens that happens every `span`: an idle process wakes
    /// once for all of it.
    pub(crate) fn next_beat(&self, span: Duration) -> Instant {
        let span = span.max(Duration::from_millis(1));
        let into = self.start.elapsed().as_micros() % span.as_micros();
        Instant::now()
            + span.saturating_sub(Duration::from_micros(u64::try_from(into).unwrap_or(0)))
    }

    /// An append to another broker was sent, or answered.
    pub(crate) fn note_append(&self) {
        self.appends.fetch_add(1, Ordering::Relaxed);
    }

    /// Grows with every [`Self::note_append`].
    pub(crate) fn appends(&self) -> u64 {
        self.appends.load(Ordering::Relaxed)
    }

    pub(crate) fn pulse(&self, node: NodeId) -> Arc<Pulse> {
        if let Some(pulse) = self.pulses.read().get(&node) {
            return Arc::clone(pulse);
        }
        Arc::clone(self.pulses.write().entry(node).or_default())
    }

    /// Of the last heartbeat that was answered, by peer.
    pub(crate) fn round_trips(&self) -> Vec<(NodeId, Duration)> {
        let pulses = self.pulses.read();
        let measured =
            pulses.iter().map(|(node, of)| (*node, of.round_trip.load(Ordering::Relaxed)));
        measured
            .filter(|(_, us)| *us > 0)
            .map(|(node, us)| (node, Duration::from_micros(us)))
            .collect()
    }

    fn micros(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX - 1) + 1
    }

    pub(crate) fn heard(&self, pulse: &Pulse) {
        pulse.heard.store(self.micros(), Ordering::Relaxed);
    }

    /// For how long nothing was heard.
    pub(crate) fn silent_for(&self, pulse: &Pulse) -> Duration {
        let silent = self.micros().saturating_sub(pulse.heard.load(Ordering::Relaxed));
        Duration::from_micros(silent)
    }

    /// Bytes came on a connection that this node made.
    pub(crate) fn answered(&self, pulse: &Pulse) {
        pulse.answers.fetch_add(1, Ordering::Relaxed);
        pulse.answered.store(self.micros(), Ordering::Relaxed);
    }

    /// The peer says that this node's bytes reached it `ago`.
    pub(crate) fn was_read(&self, pulse: &Pulse, ago: Duration) {
        let ago = u64::try_from(ago.as_micros()).unwrap_or(u64::MAX);
        pulse.answered.fetch_max(self.micros().saturating_sub(ago), Ordering::Relaxed);
    }

    pub(crate) fn unanswered_for(&self, pulse: &Pulse) -> Duration {
        Duration::from_micros(self.micros().saturating_sub(pulse.answered.load(Ordering::Relaxed)))
    }

    /// What a heartbeat tells `node` of its connections to this node.
    pub(crate) fn inbound_silence_ms(&self, node: NodeId) -> u64 {
        match self.pulse(node).heard.load(Ordering::Relaxed) {
            0 => u64::MAX,
            heard => self.micros().saturating_sub(heard) / 1_000,
        }
    }

    pub(crate) fn nobody_there(&self, pulse: &Pulse) {
        pulse.nobody_there.store(self.micros(), Ordering::Relaxed);
    }

    /// Hands what was heard to the judge.
    pub(crate) fn collect_pulses(&self) {
        let at = |micros: u64| MonoTime::from_start(Duration::from_micros(micros));
        let mut liveness = self.liveness.lock();
        for (node, pulse) in &*self.pulses.read() {
            match pulse.both_ways() {
                0 => {}
                heard => liveness.on_heard(*node, at(heard)),
            }
            match pulse.nobody_there.swap(0, Ordering::Relaxed) {
                0 => {}
                since => liveness.on_nobody_there(*node, at(since)),
            }
        }
    }

    pub(crate) fn liveness(&self, node: NodeId) -> Liveness {
        self.liveness.lock().of(node)
    }

    /// `node` is no longer of the cluster.
    pub(crate) fn forget(&self, node: NodeId) {
        // Kept, because a connection from the node may still write to it when the node is added again.
        self.pulse(node).reset();
        self.liveness.lock().forget(node);
        self.told.lock().remove(&node);
        self.arrivals.lock().remove(&node);
        self.table.forget(node);
        for trouble in [Trouble::Clock, Trouble::Reaching, Trouble::BeingReached] {
            self.problems.lock().remove(&(node, trouble));
        }
    }

    /// `node` has told what it leads.
    pub(crate) fn has_told(&self, node: NodeId) -> bool {
        self.told.lock().contains(&node)
    }

    /// Takes in what `node` says it leads.
    pub(crate) fn hear(&self, node: NodeId, changes: Vec<Announcement>) {
        let is_complete = changes.len() < self.settings.news_max;
        self.table.hear(node, changes);
        if is_complete && self.told.lock().insert(node) {
            // Who waited for this node's word may conclude now.
            self.groups.changed();
        }
    }

    /// Groups of `node` have begun to run, of which nothing was known here: what they were sent before was
    /// lost.
    pub(crate) fn hear_begun(&self, node: NodeId, begun: u64) {
        if self.arrivals.lock().entry(node).or_default().hear(begun) {
            self.reached(node);
        }
    }

    /// Tells the groups that `node` can be reached.
    pub(crate) fn reached(&self, node: NodeId) {
        // Beside the reading and writing, which groups wait for.
        let groups = self.groups.running();
        tokio::spawn(async move {
            for (_, group) in groups {
                group.peer_up(node).await;
            }
        });
    }

    /// A peer introduced itself: what its predecessor claimed is void if it was started anew.
    pub(crate) fn meet(&self, info: &PeerInfo) {
        let old = self.incarnations.lock().insert(info.node, info.incarnation);
        if old.is_some_and(|old| old != info.incarnation) {
            self.told.lock().remove(&info.node);
            self.arrivals.lock().remove(&info.node);
            self.table.forget(info.node);
            self.restarted.lock().push(info.node);
        }
        self.check_clock(info.node, info.wall);
    }

    /// Whether this very process of a peer has had a link with this node.
    pub(crate) fn has_met(&self, info: &PeerInfo) -> bool {
        self.incarnations.lock().get(&info.node) == Some(&info.incarnation)
    }

    /// Reports a clock that is too far from ours.
    pub(crate) fn check_clock(&self, node: NodeId, theirs: Timestamp) {
        let millis = theirs.millis_since(self.wall());
        let limit = u64::try_from(self.settings.clock_skew_max.as_millis()).unwrap_or(u64::MAX);
        let mut off_since = self.clocks_off.lock();
        if millis.unsigned_abs() <= limit {
            off_since.remove(&node);
            drop(off_since);
            self.settle(node, Trouble::Clock);
            return;
        }
        let now = self.now();
        let since = *off_since.entry(node).or_insert(now);
        drop(off_since);
        if now.since(since) >= CLOCK_OFF_FOR {
            self.report(node, Trouble::Clock, PeerProblem::ClockSkew { node, millis });
        }
    }

    /// Reports why a node is not reached.
    pub(crate) fn report_link(&self, node: NodeId, address: &str, error: &LinkError) {
        let problem = match error {
            LinkError::Refused(refusal) => PeerProblem::Refused(refusal.clone()),
            error => PeerProblem::Unreachable {
                node,
                address: address.to_owned(),
                error: error.to_string(),
            },
        };
        self.report(node, Trouble::Reaching, problem);
    }

    pub(crate) fn report(&self, node: NodeId, trouble: Trouble, problem: PeerProblem) {
        // The nodes of a cluster neither start nor stop at the same moment. The link keeps trying, so a node
        // that stays away is reported later.
        let is_expected = matches!(problem, PeerProblem::Unreachable { .. })
            && (self.start.elapsed() < START_GRACE || self.is_retiring());
        // A clock's distance differs a little each time; the same trouble is told once.
        let kind = discriminant(&problem);
        if !is_expected && self.logged.lock().insert((node, trouble), kind) != Some(kind) {
            tracing::warn!(%node, "{problem}");
        }
        self.problems.lock().insert((node, trouble), problem);
    }

    pub(crate) fn settle(&self, node: NodeId, trouble: Trouble) {
        let was_known = self.problems.lock().remove(&(node, trouble)).is_some();
        if was_known && self.logged.lock().remove(&(node, trouble)).is_some() {
            match trouble {
                Trouble::Clock => {
                    tracing::info!(%node, "the clock of node {node} is in sync again")
                }
                Trouble::Reaching => tracing::info!(%node, "node {node} is reachable again"),
                Trouble::BeingReached => {
                    tracing::info!(%node, "connections from node {node} are accepted again");
                }
            }
        }
    }

    pub(crate) fn problems(&self) -> Vec<PeerProblem> {
        self.problems.lock().values().cloned().collect()
    }

    /// `span` give or take a quarter of it.
    pub(crate) fn jittered(&self, span: Duration) -> Duration {
        let share = self.random_u64() % 1_024;
        span.mul_f64(0.75 + share as f64 / 2_048.0)
    }

    /// The next of a sequence that the seed decides (SplitMix64).
    pub(crate) fn random_u64(&self) -> u64 {
        let mut state = self.random.lock();
        *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = *state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn retire(&self) {
        self.retiring.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_retiring(&self) -> bool {
        self.retiring.load(Ordering::Relaxed)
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
        // The sender lives in `self`: an error cannot come before the end.
        let _ended = stop.wait_for(|stop| *stop).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_begin_are_greeted_once_they_are_all_there() {
        let mut of = Arrivals::default();
        let heard: Vec<bool> = [0, 0, 3, 9, 9, 9, 10, 10, 10].map(|begun| of.hear(begun)).into();
        assert_eq!(heard, [false, false, false, false, true, false, false, true, false]);
    }
}
