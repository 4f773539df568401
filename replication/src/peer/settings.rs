//! The numbers of the links between brokers.
//!
//! Owns: intervals, deadlines and bounds, with their reasons. Never: a configuration key.

use std::time::Duration;

use crate::driver::ElectionSettings;
use crate::liveness::LivenessSettings;

/// The numbers; the default is for a data centre.
#[derive(Clone, Debug)]
pub struct PeerSettings {
    /// Between two heartbeats of a pair, in each direction. Eight in the time after which silence is
    /// suspected.
    pub heartbeat_every: Duration,
    pub liveness: LivenessSettings,
    pub elections: ElectionSettings,
    /// How long a peer stays suspected before it counts as down: a leader that needs it for its majority
    /// steps down, and calls that can be repeated stop waiting for it.
    pub down_after: Duration,
    /// To connect and be answered. A lost SYN is sent again after one second.
    pub connect_timeout: Duration,
    /// Before the first attempt to connect again; doubles up to `reconnect_max`.
    pub reconnect_min: Duration,
    pub reconnect_max: Duration,
    /// A connection on which a heartbeat stays unanswered for this long is given up. Much longer than a
    /// suspicion: a peer that is only busy gets busier when all it was sent is sent again.
    pub silent_max: Duration,
    /// For the answer to an append. A disk may be slow; a peer that is gone is noticed by silence.
    pub append_timeout: Duration,
    /// For a vote that Raft gave no deadline.
    pub vote_timeout: Duration,
    /// The longest frame that is taken in; above the largest batch.
    pub frame_bytes_max: usize,
    /// Bytes of requests on one connection that are not answered yet, or not even written. Below
    /// `inflight_bytes_max`, so that the peer's reader never stands still: heartbeats come to it behind
    /// requests.
    pub queue_bytes_max: usize,
    /// Bytes of requests from one connection that are being carried out, from a peer that keeps to no
    /// bound of its own.
    pub inflight_bytes_max: usize,
    /// How long `inflight_bytes_max` may stay exhausted before the connection is given up.
    pub stall_max: Duration,
    /// Batches in one append; more are sent as several.
    pub append_bytes_max: usize,
    /// Appends of one group that are sent without an answer yet.
    pub append_window: usize,
    /// The same in bytes, after which no more is sent ahead: a group whose replica stands still leaves
    /// room for the others.
    pub append_window_bytes: usize,
    /// A peer to which the way there and back is shorter is near: a record loses less by waiting for it than
    /// a sync takes. Between the zones of a cloud it is longer.
    pub near_below: Duration,
    /// How long a follower may go without hearing that something was committed, if nothing else is to be
    /// said to it: the news then rides with the next batch, which halves what a sparse load costs. For who
    /// reads from followers it is the delay of the last records.
    pub commit_news_after: Duration,
    /// How long small appends may gather for a follower that no commit needs.
    pub gather_for: Duration,
    /// Snapshots and segments to one peer.
    pub bulk_bytes_per_second: u64,
    pub bulk_chunk_bytes: usize,
    /// Snapshots on their way to one peer; more wait for their turn. They share the rate, and so the first
    /// arrive sooner.
    pub bulk_at_once: usize,
    /// A connection for snapshots that is not used for this long is closed.
    pub bulk_idle_max: Duration,
    /// A clock that is off by more is reported.
    pub clock_skew_max: Duration,
    /// Leaderships in one heartbeat; more follow in the next.
    pub news_max: usize,
}

impl Default for PeerSettings {
    fn default() -> Self {
        Self {
            heartbeat_every: Duration::from_millis(125),
            liveness: LivenessSettings::default(),
            elections: ElectionSettings::default(),
            down_after: Duration::from_millis(500),
            connect_timeout: Duration::from_secs(3),
            reconnect_min: Duration::from_millis(50),
            reconnect_max: Duration::from_secs(1),
            silent_max: Duration::from_secs(5),
            append_timeout: Duration::from_secs(5),
            vote_timeout: Duration::from_secs(1),
            frame_bytes_max: 512 << 20,
            queue_bytes_max: 32 << 20,
            inflight_bytes_max: 64 << 20,
            stall_max: Duration::from_secs(10),
            append_bytes_max: 2 << 20,
            append_window: 32,
            append_window_bytes: 4 << 20,
            near_below: Duration::from_micros(400),
            commit_news_after: Duration::from_millis(100),
            gather_for: Duration::from_millis(20),
            bulk_bytes_per_second: 64 << 20,
            bulk_chunk_bytes: 256 << 10,
            bulk_at_once: 8,
            bulk_idle_max: Duration::from_secs(30),
            clock_skew_max: Duration::from_secs(30),
            news_max: 2_000,
        }
    }
}
