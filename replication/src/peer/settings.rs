//! Intervals, timeouts and limits of the peer links, with their reasons.
//!
//! Configuration keys are not declared here.

use std::time::Duration;

use ottla_planted_bugs::knobs::Knob;
use ottla_platform::memory::MemoryBudget;

use crate::elections::ElectionSettings;
use crate::liveness::LivenessSettings;

/// The settings of peer links. The defaults suit a data centre.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// The heartbeat interval of a pair of brokers, in each direction: an eighth of the default timeout.
    pub heartbeat_interval: Duration,
    pub liveness: LivenessSettings,
    pub elections: ElectionSettings,
    /// How long a peer stays suspected before it counts as down: a leader that needs it for its majority
    /// pauses, and calls that can be repeated stop waiting for it.
    pub down_after: Duration,
    /// The timeout for connecting and the handshake. A lost SYN is resent after one second.
    pub connect_timeout: Duration,
    /// The delay before the first reconnect attempt; doubles up to `reconnect_max`.
    pub reconnect_min: Duration,
    pub reconnect_max: Duration,
    /// A connection is closed when a heartbeat gets no response for this long. Much longer than the default
    /// timeout, because resending everything makes an overloaded peer busier.
    pub silence_timeout: Duration,
    /// The timeout for a vote, and for an append response from the last response to an earlier append. It
    /// allows for a slow disk; heartbeats detect a dead peer.
    pub append_timeout: Duration,
    /// The maximum size of a received frame; larger than the largest batch.
    pub frame_bytes_max: usize,
    /// The maximum bytes of queued and in-flight requests on one connection. Below `inflight_bytes_max`, so
    /// that the peer never stops reading: heartbeats reach it behind the requests.
    pub queue_bytes_max: usize,
    /// The maximum bytes of requests in progress from one connection, for peers that do not limit themselves.
    pub inflight_bytes_max: usize,
    /// How long `inflight_bytes_max` may stay exhausted before the connection is closed.
    pub stall_timeout: Duration,
    /// The maximum bytes of batches in one append. Larger appends are split.
    pub append_bytes_max: usize,
    /// The maximum number of in-flight appends of one group.
    pub append_window: usize,
    /// The same window in bytes, so that a group with a stalled replica leaves capacity for the others.
    pub append_window_bytes: usize,
    /// The in-flight bytes up to which appends share the connection for requests.
    pub priority_bytes: usize,
    /// A peer with a shorter round-trip time is near: waiting for its response delays a record less than a
    /// sync does. Round trips between cloud zones are longer.
    pub near_round_trip: Duration,
    /// How long a commit notification may wait to be piggybacked on the next batch, which halves the cost of
    /// a sparse load. It ends within the leader's lease, which the notification renews.
    pub commit_notify_delay: Duration,
    /// How long small appends may be batched for a spare follower.
    pub spare_linger: Duration,
    /// The rate limit for snapshots and segments to one peer.
    pub bulk_bytes_per_second: u64,
    pub bulk_chunk_bytes: usize,
    /// The maximum number of concurrent snapshots to one peer; others wait. They share the rate, so a limit
    /// lets the first ones finish sooner.
    pub bulk_concurrency: usize,
    /// A connection for snapshots or appends that is not used for this long is closed.
    pub bulk_idle_timeout: Duration,
    /// A larger clock skew is reported.
    pub clock_skew_max: Duration,
    /// The maximum number of leadership announcements in one heartbeat. The rest follow in the next.
    pub announcements_max: usize,
    pub memory: MemoryBudget,
}

impl PeerSettings {
    /// The silence after which a route or a process counts as gone. Trying another costs no election, so a
    /// long suspicion timeout does not delay that.
    pub(super) fn silence_limit(&self) -> Duration {
        self.liveness.suspect_after.min(LivenessSettings::default().suspect_after)
    }
}

impl Default for PeerSettings {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(125),
            liveness: LivenessSettings::default(),
            elections: ElectionSettings::default(),
            down_after: Duration::from_millis(500),
            connect_timeout: Duration::from_secs(3),
            reconnect_min: Duration::from_millis(50),
            reconnect_max: Duration::from_secs(1),
            silence_timeout: Duration::from_secs(5),
            append_timeout: Duration::from_secs(5),
            frame_bytes_max: 512 << 20,
            queue_bytes_max: 32 << 20,
            inflight_bytes_max: 64 << 20,
            stall_timeout: Duration::from_secs(10),
            append_bytes_max: 2 << 20,
            append_window: Knob::AppendWindow.limit(32),
            append_window_bytes: 4 << 20,
            priority_bytes: 256 << 10,
            near_round_trip: Duration::from_micros(400),
            commit_notify_delay: Duration::from_millis(500),
            spare_linger: Duration::from_millis(20),
            bulk_bytes_per_second: 64 << 20,
            bulk_chunk_bytes: Knob::SnapshotChunkBytes.limit(256 << 10),
            bulk_concurrency: Knob::SnapshotConcurrency.limit(8),
            bulk_idle_timeout: Duration::from_secs(30),
            clock_skew_max: Duration::from_secs(30),
            announcements_max: 2_000,
            memory: MemoryBudget::default(),
        }
    }
}
