//! The failure detector: decides which peers are alive from the time of their last contact.
//!
//! It reads no clock, uses no socket and does not act on a suspicion.
//!
//! Invariant: time during which this process was paused (stopped, swapped out, or the machine frozen) does
//! not count as silence of a peer.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::model::{MonoTime, NodeId};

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
    /// Silence after which a peer is suspected.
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
        let fresh = Peer { last_contact: at, refused_at: None, status: Liveness::Unknown };
        let peer = self.peers.entry(node).or_insert(fresh);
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

    /// Whether `voters` lack a majority without the nodes that were suspected at `since` and still are.
    #[must_use]
    pub fn lacks_majority(&self, voters: &[NodeId], since: MonoTime) -> bool {
        let is_lost = |node: &&NodeId| match self.status(**node) {
            Liveness::Suspected { since: at } => at <= since,
            Liveness::Alive | Liveness::Unknown => false,
        };
        !voters.is_empty() && voters.iter().filter(is_lost).count() * 2 >= voters.len()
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
        let mut events = Vec::new();
        for (node, peer) in &mut self.peers {
            peer.last_contact = peer.last_contact.plus(paused).min(now);
            peer.refused_at = peer.refused_at.map(|at| at.plus(paused).min(now));
            let silent = now.since(peer.last_contact) >= self.settings.suspect_after;
            let refused = peer
                .refused_at
                .is_some_and(|at| now.since(at) >= self.settings.suspect_refused_after);
            match (silent || refused, peer.status) {
                (true, Liveness::Alive | Liveness::Unknown) => {
                    peer.status = Liveness::Suspected { since: now };
                    events.push(LivenessEvent::Suspected(*node));
                }
                (false, Liveness::Suspected { .. } | Liveness::Unknown) => {
                    peer.status = Liveness::Alive;
                    events.push(LivenessEvent::Connected(*node));
                }
                _ => {}
            }
        }
        events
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
