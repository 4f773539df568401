//! The Raft log entry, in its proposed, stored and received forms.
//!
//! Its wire and disk encodings are defined elsewhere.
//!
//! An entry refers to its batch instead of containing it. So applying and counting entries needs no read, and
//! only the sender fetches the bytes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use openraft::entry::{RaftEntry, RaftPayload};
use ottla_protocol::model::Offset;

use super::{CommittedLeaderId, LogId, Membership};
use crate::executor::wait::Countdown;
use crate::partition::Proposal;
use crate::partition::remote::RemoteState;

/// A Raft log entry.
#[derive(Clone, Debug)]
pub struct Entry {
    pub term: CommittedLeaderId,
    pub index: u64,
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Clone, Debug)]
pub enum Payload {
    /// A leader's first entry, or an entry whose proposal the log rejected. Takes no offset.
    Blank,
    /// A membership change. Takes no offset.
    Membership(Membership),
    Batch(Batch),
}

/// The application data of an entry, usually a record batch.
#[derive(Clone, Debug)]
pub enum Batch {
    /// Proposed to the leader. Offsets are assigned when the entry is appended.
    Proposed(Arc<InFlightProposal>),
    /// Stored in the local log at offsets `base..end`; `bytes` long.
    Stored { base: Offset, end: Offset, bytes: u32 },
    /// Received from the leader, with its offsets, as stored in the leader's log.
    Received(Bytes),
    /// Deletes the records below this offset on every replica (DeleteRecords). Has no batch and takes no
    /// offset.
    LogStart(Offset),
    /// Updates the partition's remote state. Has no batch and takes no offset.
    Remote(Arc<RemoteState>),
    /// A placeholder for an entry that was not read. It is never sent or stored.
    Probe(Arc<Probe>),
}

/// Asks a follower whether it has the entry before this one, with an append that carries no entries.
///
/// A new leader finds each follower's position by binary search over the whole log, and openraft reads and
/// sends entries at every step. With a probe in their place, the search reads nothing from the disk.
#[derive(Debug, Default)]
pub struct Probe {
    confirmed: AtomicBool,
}

impl Probe {
    /// Takes the probe out of a request's entries. The caller sends the request as the last of its stream,
    /// and reports no more than `prev_log_id` as matched.
    pub fn take(entries: &mut Vec<Entry>) -> Option<Arc<Self>> {
        let Payload::Batch(Batch::Probe(probe)) = &entries.first()?.payload else { return None };
        let probe = Arc::clone(probe);
        entries.clear();
        Some(probe)
    }

    /// The follower accepted the request: if Raft asks for the same entries again, it needs them.
    pub fn confirm(&self) {
        self.confirmed.store(true, Ordering::Release);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::Acquire)
    }
}

/// A proposal inside Raft. It is dropped once Raft has appended or rejected it.
#[derive(Debug)]
pub struct InFlightProposal {
    pub proposal: Arc<Proposal>,
    pub(crate) countdown: Arc<Countdown>,
}

impl Drop for InFlightProposal {
    fn drop(&mut self) {
        self.countdown.done();
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Proposed(in_flight) => {
                write!(f, "proposed {} bytes", in_flight.proposal.batch.payload.len())
            }
            Self::Stored { base, end, .. } => write!(f, "stored {base}..{end}"),
            Self::Received(bytes) => write!(f, "received {} bytes", bytes.len()),
            Self::LogStart(offset) => write!(f, "log start {offset}"),
            Self::Remote(remote) => write!(f, "remote state {}", remote.generation),
            Self::Probe(_) => f.write_str("probe"),
        }
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blank => f.write_str("blank"),
            Self::Membership(members) => write!(f, "membership {members}"),
            Self::Batch(batch) => batch.fmt(f),
        }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} {}", self.term, self.index, self.payload)
    }
}

impl RaftPayload for Payload {
    type D = Batch;
    type Membership = Membership;

    fn blank() -> Self {
        Self::Blank
    }

    fn with_normal(self, data: Batch) -> Self {
        Self::Batch(data)
    }

    fn with_membership(self, membership: Membership) -> Self {
        Self::Membership(membership)
    }

    fn get_membership(&self) -> Option<Membership> {
        match self {
            Self::Membership(membership) => Some(membership.clone()),
            Self::Blank | Self::Batch(_) => None,
        }
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = CommittedLeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Self {
        Self { term: log_id.leader_id, index: log_id.index, payload }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId, u64) {
        (&self.term, self.index)
    }

    fn get_membership(&self) -> Option<Membership> {
        self.payload.get_membership()
    }
}
