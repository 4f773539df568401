//! The failure detector: decides which peers are alive from the time of their last contact.
//!
//! It reads no clock, uses no socket and does not act on a suspicion. Each peer has its own timeout, which a
//! false suspicion doubles and a calm minute halves.
//!
//! Invariant: time during which this process was paused (stopped, swapped out, or the machine frozen) does
//! not count as silence of a peer.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};

/// A timeout grows to this many times the shortest one. By default that stays below Kafka's 9 s.
const TIMEOUT_FACTOR_MAX: u32 = 8;
/// A timeout is halved when half of it would have been enough for this long.
const CALM_PERIOD: Duration = Duration::from_secs(60);
/// Peers whose last contacts are this close fell silent for the same reason.
const SAME_OUTAGE: Duration = Duration::from_millis(500);
/// Connections recover from an outage one by one, as TCP's backoff for each of them ends.
const GRACE_MAX: Duration = Duration::from_secs(3);
/// Each batch of claims from a returning peer extends its grace period to the first, up to the second in all.
const GRACE_PER_CLAIMS: Duration = Duration::from_secs(1);
const EXTENDED_GRACE_MAX: Duration = Duration::from_secs(30);

/// The liveness status of a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Liveness {
    /// There has been no contact yet.
    Unknown,
    Alive,
    /// There was contact once, but the peer has been silent for too long.
    Suspected {
        since: MonoTime,
    },
}

/// Timeouts of the failure detector.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LivenessSettings {
    /// The shortest silence after which a peer is suspected.
    pub suspect_after: Duration,
    /// The shorter timeout after a refused connection, which shows that the peer's process is not running.
    pub suspect_refused_after: Duration,
    /// The maximum silence that one tick counts. A longer gap between ticks means that this process was
    /// paused, or is so overloaded that it also reads its sockets late.
    pub tick_max: Duration,
}

impl Default for LivenessSettings {
    fn default() -> Self {
        Self {
            suspect_after: Duration::from_millis(1_000),
            suspect_refused_after: Duration::from_millis(200),
            tick_max: Duration::from_millis(200),
        }
    }
}

/// A status change detected by a tick.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LivenessEvent {
    Suspected(NodeId),
    /// The peer responded for the first time, or after a suspicion.
    Connected(NodeId),
}

#[derive(Clone, Copy, Debug)]
struct Peer {
    last_contact: MonoTime,
    /// When a connection to the peer was refused, if there has been no contact since.
    refused_at: Option<MonoTime>,
    status: Liveness,
    timeout: Duration,
    /// When the timeout last changed, or half of it would have been too short.
    calm_since: MonoTime,
    /// The silence at the previous tick.
    silence: Duration,
    /// Why the current suspicion is not owed to the timeout alone.
    was_refused: bool,
    has_restarted: bool,
    /// The start and end of the period in which the peer's leaders are not replaced after an outage.
    grace: (MonoTime, MonoTime),
}

/// The end of a suspicion after which the same process responded.
#[derive(Clone, Copy)]
struct Return {
    node: NodeId,
    silence: Duration,
    was_refused: bool,
}

impl Peer {
    fn new(at: MonoTime, timeout: Duration) -> Self {
        Self {
            last_contact: at,
            refused_at: None,
            status: Liveness::Unknown,
            timeout,
            calm_since: at,
            silence: Duration::ZERO,
            was_refused: false,
            has_restarted: false,
            grace: Default::default(),
        }
    }

    /// Returns the silence at the previous tick.
    fn observe_silence(&mut self, min: Duration, now: MonoTime) -> Duration {
        let silence = now.since(self.last_contact);
        if self.status == Liveness::Alive && silence >= self.timeout / 2 {
            self.calm_since = now;
        } else if now.since(self.calm_since) >= CALM_PERIOD {
            (self.timeout, self.calm_since) = ((self.timeout / 2).max(min), now);
        }
        std::mem::replace(&mut self.silence, silence)
    }

    /// Ends a suspicion. It was false if the longest timeout would have avoided it.
    fn end_suspicion(&mut self, silence: Duration, min: Duration, now: MonoTime) {
        let max = min * TIMEOUT_FACTOR_MAX;
        if !self.was_refused && !self.has_restarted && silence < max {
            (self.timeout, self.calm_since) = ((self.timeout * 2).min(max), now);
        }
        (self.was_refused, self.has_restarted) = (false, false);
    }
}

/// Tracks the liveness of all peers.
#[derive(Clone, Debug)]
pub struct FailureDetector {
    settings: LivenessSettings,
    peers: BTreeMap<NodeId, Peer>,
    last_tick: Option<MonoTime>,
}

impl FailureDetector {
    #[must_use]
    pub fn new(settings: LivenessSettings) -> Self {
        Self { settings, peers: BTreeMap::new(), last_tick: None }
    }

    /// The links to and from `node` both worked at this time.
    pub fn on_contact(&mut self, node: NodeId, at: MonoTime) {
        let timeout = self.settings.suspect_after;
        let peer = self.peers.entry(node).or_insert_with(|| Peer::new(at, timeout));
        if at > peer.last_contact {
            peer.last_contact = at;
            peer.refused_at = None;
        }
    }

    /// A connection to `node` was refused by its machine: its process does not run.
    pub fn on_connection_refused(&mut self, node: NodeId, at: MonoTime) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.refused_at.get_or_insert(at);
        }
    }

    /// Another process has the id of `node`, so a suspicion of it was right, and it leads nothing.
    pub fn on_restart(&mut self, node: NodeId) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.has_restarted = matches!(peer.status, Liveness::Suspected { .. });
            peer.grace = Default::default();
        }
    }

    /// `node` has sent claims. After an outage, that shows that its leaders are still resuming.
    pub fn on_claims(&mut self, node: NodeId, now: MonoTime) {
        if let Some(Peer { grace: (start, end), .. }) = self.peers.get_mut(&node)
            && now < *end
        {
            *end = now.plus(GRACE_PER_CLAIMS).min(start.plus(EXTENDED_GRACE_MAX)).max(*end);
        }
    }

    /// Forgets `node`, which has left the cluster.
    pub fn forget(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    #[must_use]
    pub fn status(&self, node: NodeId) -> Liveness {
        self.peers.get(&node).map_or(Liveness::Unknown, |peer| peer.status)
    }

    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.status(node) == Liveness::Alive
    }

    /// The peers that are suspected, or would be with the shortest timeout.
    #[must_use]
    pub fn silent(&self) -> Vec<NodeId> {
        let is_silent = |peer: &Peer| {
            peer.silence >= self.settings.suspect_after
                || matches!(peer.status, Liveness::Suspected { .. })
        };
        self.peers.iter().filter(|(_, peer)| is_silent(peer)).map(|(node, _)| *node).collect()
    }

    /// Whether `node` was heard so recently that another node's suspicion of it must be false.
    #[must_use]
    pub fn vouches_for(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            peer.status == Liveness::Alive
                && peer.refused_at.is_none()
                && peer.silence < self.settings.suspect_after / 2
        })
    }

    /// Whether `node` is recovering from an outage, so that its leaders are not replaced yet.
    #[must_use]
    pub fn has_grace(&self, node: NodeId, now: MonoTime) -> bool {
        self.peers.get(&node).is_some_and(|peer| now < peer.grace.1)
    }

    /// Whether a grace period has ended after `since`.
    #[must_use]
    pub fn has_grace_ended(&self, since: MonoTime, now: MonoTime) -> bool {
        self.peers.values().any(|peer| since < peer.grace.1 && peer.grace.1 <= now)
    }

    /// The silence after which each peer is suspected now.
    pub fn timeouts(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.timeout))
    }

    /// Whether `node` was suspected at `since` and still is.
    #[must_use]
    pub fn is_suspected_since(&self, node: NodeId, since: MonoTime) -> bool {
        matches!(self.status(node), Liveness::Suspected { since: at } if at <= since)
    }

    /// When the latest of the current suspicions began.
    #[must_use]
    pub fn last_suspicion(&self) -> Option<MonoTime> {
        let since = |peer: &Peer| match peer.status {
            Liveness::Suspected { since } => Some(since),
            Liveness::Alive | Liveness::Unknown => None,
        };
        self.peers.values().filter_map(since).max()
    }

    /// Re-evaluates all peers. Call it at intervals shorter than [`LivenessSettings::tick_max`].
    pub fn tick(&mut self, now: MonoTime) -> Vec<LivenessEvent> {
        let paused = self
            .last_tick
            .map(|last| now.since(last).saturating_sub(self.settings.tick_max))
            .unwrap_or_default();
        self.last_tick = Some(now);
        let (mut events, mut returns) = (Vec::new(), Vec::new());
        for (&node, peer) in &mut self.peers {
            peer.last_contact = peer.last_contact.plus(paused).min(now);
            peer.refused_at = peer.refused_at.map(|at| at.plus(paused).min(now));
            let silence = peer.observe_silence(self.settings.suspect_after, now);
            let refused = peer
                .refused_at
                .is_some_and(|at| now.since(at) >= self.settings.suspect_refused_after);
            peer.was_refused |= refused;
            match (peer.silence >= peer.timeout || refused, peer.status) {
                (true, Liveness::Alive | Liveness::Unknown) => {
                    peer.status = Liveness::Suspected { since: now };
                    if refused {
                        peer.grace = Default::default();
                    }
                    events.push(LivenessEvent::Suspected(node));
                }
                (false, Liveness::Suspected { .. } | Liveness::Unknown) => {
                    if peer.status != Liveness::Unknown {
                        let was_refused = peer.was_refused;
                        returns.extend((!peer.has_restarted).then_some(Return {
                            node,
                            silence,
                            was_refused,
                        }));
                        peer.end_suspicion(silence, self.settings.suspect_after, now);
                    }
                    peer.status = Liveness::Alive;
                    events.push(LivenessEvent::Connected(node));
                }
                _ => {}
            }
        }
        returns.into_iter().for_each(|returned| self.grant_grace(returned, now));
        events
    }

    /// Gives time to a peer that has returned, and to those that fell silent with it and may be next.
    fn grant_grace(&mut self, returned: Return, now: MonoTime) {
        for (node, peer) in &mut self.peers {
            let shares_outage = peer.silence.abs_diff(returned.silence) <= SAME_OUTAGE
                && (returned.was_refused || peer.refused_at.is_none());
            if *node == returned.node || shares_outage {
                peer.grace = (now, now.plus(returned.silence.min(GRACE_MAX)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn at(millis: u64) -> MonoTime {
        MonoTime::from_start(Duration::from_millis(millis))
    }

    fn new_detector() -> FailureDetector {
        FailureDetector::new(LivenessSettings::default())
    }

    /// Ticks every 100 ms up to `to`.
    fn run(detector: &mut FailureDetector, from: u64, to: u64) -> Vec<(u64, LivenessEvent)> {
        (from..=to)
            .step_by(100)
            .flat_map(|ms| detector.tick(at(ms)).into_iter().map(move |event| (ms, event)))
            .collect()
    }

    #[test]
    fn a_silent_peer_is_suspected_until_the_next_contact() {
        let mut detector = new_detector();
        assert_eq!(detector.status(A), Liveness::Unknown);
        detector.on_contact(A, at(0));
        assert_eq!(
            run(&mut detector, 0, 2_000),
            [(0, LivenessEvent::Connected(A)), (1_000, LivenessEvent::Suspected(A))]
        );
        assert_eq!(detector.status(A), Liveness::Suspected { since: at(1_000) });
        detector.on_contact(A, at(2_050));
        assert_eq!(run(&mut detector, 2_100, 2_200), [(2_100, LivenessEvent::Connected(A))]);
        assert!(detector.is_alive(A));
    }

    #[test]
    fn a_responsive_peer_is_not_suspected() {
        let mut detector = new_detector();
        for ms in (0..10_000).step_by(100) {
            if ms % 900 == 0 {
                detector.on_contact(A, at(ms));
            }
            detector.on_contact(B, at(ms));
            let events = detector.tick(at(ms));
            assert!(ms == 0 || events.is_empty(), "{ms}: {events:?}");
        }
    }

    #[test]
    fn a_refused_connection_speeds_up_suspicion_unless_contact_follows() {
        let mut detector = new_detector();
        detector.on_contact(A, at(0));
        detector.on_contact(B, at(0));
        run(&mut detector, 0, 100);
        detector.on_connection_refused(A, at(120));
        detector.on_connection_refused(A, at(220));
        detector.on_connection_refused(B, at(120));
        detector.on_contact(B, at(150));
        assert_eq!(run(&mut detector, 200, 600), [(400, LivenessEvent::Suspected(A))]);
    }

    #[test]
    fn a_local_pause_does_not_count_as_peer_silence() {
        let mut detector = new_detector();
        detector.on_contact(A, at(0));
        run(&mut detector, 0, 500);
        // Stopped for an hour; half a second of silence was counted before.
        let resumed = 3_600_000;
        assert_eq!(detector.tick(at(resumed)), []);
        assert_eq!(
            run(&mut detector, resumed + 100, resumed + 1_000),
            [(resumed + 300, LivenessEvent::Suspected(A))]
        );
    }

    /// An overloaded machine reads heartbeats late. It must not mistake that for peer silence, but must still
    /// detect dead peers.
    #[test]
    fn an_overloaded_process_suspects_later() {
        let mut detector = new_detector();
        detector.on_contact(A, at(0));
        let suspected = (0..20_000)
            .step_by(600)
            .find(|ms| detector.tick(at(*ms)).contains(&LivenessEvent::Suspected(A)));
        // Five ticks count 200 ms each.
        assert_eq!(suspected, Some(3_000));
    }

    fn timeout_of_a(detector: &FailureDetector) -> u64 {
        detector.timeouts().next().unwrap().1.as_secs()
    }

    /// From `*now` on, A is silent for this long and then responds. Returns whether it was suspected.
    fn outage(detector: &mut FailureDetector, now: &mut u64, millis: u64) -> bool {
        detector.on_contact(A, at(*now));
        let events = run(detector, *now, *now + millis - 100);
        *now += millis;
        detector.on_contact(A, at(*now));
        detector.tick(at(*now));
        events.iter().any(|(_, event)| *event == LivenessEvent::Suspected(A))
    }

    #[test]
    fn false_suspicions_lengthen_the_timeout_up_to_a_bound_and_calm_shortens_it() {
        let (mut detector, mut now) = (new_detector(), 0);
        let suspected = [3_000, 3_000, 3_000, 7_000, 8_100, 3_000]
            .map(|millis| (outage(&mut detector, &mut now, millis), timeout_of_a(&detector)));
        assert_eq!(suspected, [(true, 2), (true, 4), (false, 4), (true, 8), (true, 8), (false, 8)]);
        let mut after_a_minute = |silence| {
            for _ in 0..60_000 / silence {
                assert!(!outage(&mut detector, &mut now, silence));
            }
            timeout_of_a(&detector)
        };
        assert_eq!([3_000, 3_000, 200, 200, 200].map(&mut after_a_minute), [4, 4, 2, 1, 1]);
    }

    #[test]
    fn a_restart_or_a_long_outage_does_not_lengthen_the_timeout() {
        let (mut detector, mut now) = (new_detector(), 0);
        assert!(outage(&mut detector, &mut now, 20_000));
        run(&mut detector, now, now + 2_000);
        detector.on_restart(A);
        detector.on_contact(A, at(now + 2_100));
        assert_eq!(detector.tick(at(now + 2_100)), [LivenessEvent::Connected(A)]);
        assert_eq!(timeout_of_a(&detector), 1);
    }

    #[test]
    fn a_refused_connection_needs_no_timeout_and_ends_the_grace() {
        let (mut detector, mut now) = (new_detector(), 0);
        (0..3).for_each(|_| assert!(outage(&mut detector, &mut now, 7_000)));
        assert!(detector.vouches_for(A) && detector.has_grace(A, at(now)));
        detector.on_connection_refused(A, at(now));
        assert!(!detector.vouches_for(A));
        assert_eq!(run(&mut detector, now, now + 200), [(now + 200, LivenessEvent::Suspected(A))]);
        assert!(!detector.has_grace(A, at(now + 200)));
    }

    #[test]
    fn peers_that_fell_silent_together_get_time_to_return() {
        let (mut detector, mut now, long_dead) = (new_detector(), 5_000, NodeId(3));
        detector.on_contact(long_dead, at(0));
        run(&mut detector, 0, now);
        detector.on_contact(B, at(now));
        outage(&mut detector, &mut now, 2_100);
        let graces = |detector: &FailureDetector, later| {
            [A, B, long_dead].map(|node| detector.has_grace(node, at(now + later)))
        };
        assert_eq!(graces(&detector, 1_900), [true, true, false]);
        detector.on_claims(A, at(now + 1_900));
        detector.on_claims(B, at(now + 2_000));
        assert_eq!(graces(&detector, 2_800), [true, false, false]);
        assert!(detector.has_grace_ended(at(now + 2_800), at(now + 2_900)));
    }

    #[test]
    fn a_removed_peer_is_forgotten() {
        let mut detector = new_detector();
        detector.on_contact(A, at(0));
        run(&mut detector, 0, 0);
        detector.forget(A);
        assert_eq!(run(&mut detector, 100, 3_000), []);
        assert_eq!(detector.status(A), Liveness::Unknown);
    }
}
