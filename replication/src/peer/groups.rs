//! The registry of this broker's Raft groups, and their interface to the peer transport and the election
//! driver.
//!
//! The groups themselves are implemented in `raft`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use ottla_leaders::copying::RunningTransfer;
use ottla_protocol::model::{LeaderEpoch, NodeId, Offset};
use ottla_quorum::QuorumRule;
use ottla_storage::SnapshotOffer;
use ottla_storage::activity::DiskActivity;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::raft_codec::SnapshotMeta;
use crate::leader_step::{Role, Step};
use crate::model::{AppendResponse, GroupId, ReplicaId, TypeConfig, Vote};
use crate::partition::BusyDisk;

/// A group's leader according to its local replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GroupLeadership {
    /// The term.
    pub epoch: LeaderEpoch,
    pub leader: Option<ReplicaId>,
    /// This replica leads, and the first entry of its term is committed.
    pub leads_here: bool,
}

/// The replicas of one set of voters, and how many of them are a quorum now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VoterSet {
    pub nodes: Vec<NodeId>,
    pub rule: QuorumRule,
}

impl VoterSet {
    /// Whether the nodes that count are a quorum.
    pub(super) fn has_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.rule.is_met_by(self.nodes.iter().filter(|node| counts(**node)).count())
    }

    pub(super) fn without_witness(self) -> Self {
        Self { rule: self.rule.with_witness(false), ..self }
    }
}

/// What a group's witness can do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WitnessUse {
    Absent,
    /// It is a voter, but the cluster or the topic does not allow its use.
    Unusable,
    /// It can elect a replica that is in sync.
    Ready,
    /// A grant is open.
    Granted,
}

/// What the election driver knows when a leader reviews its ISR.
pub struct IsrReview<'a> {
    /// The ISR that the other brokers know.
    pub announced: &'a [NodeId],
    pub is_suspected: &'a dyn Fn(NodeId) -> bool,
}

impl fmt::Debug for IsrReview<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IsrReview").field("announced", &self.announced).finish_non_exhaustive()
    }
}

/// The error of a group that cannot respond because it has stopped.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct GroupFault(pub String);

/// The future of a group's response.
pub type GroupFuture<T> = BoxFuture<'static, Result<T, GroupFault>>;

/// A local replica of a group.
pub trait GroupRpc: Send + Sync + 'static {
    fn replica(&self) -> ReplicaId;
    fn leadership(&self) -> GroupLeadership;
    /// The nodes that hold replicas, the preferred leader first.
    fn preference(&self) -> Vec<NodeId>;
    /// The nodes whose replicas are in sync, including this one. Called only on a leader. Members of
    /// `previous_isr` stay until they lag; others must catch up. At `since_idle` before now, the log had not
    /// grown since the previous call.
    fn isr(&self, since_idle: Duration, previous_isr: &[NodeId]) -> Vec<NodeId>;

    /// Lets a leader use the witness if `isr` is half of its replicas, and stop that otherwise. Removes the
    /// followers that the witness replaces, or could not elect yet. Returns whether to call it again soon.
    fn review_isr(&self, _isr: &mut Vec<NodeId>, _review: &IsrReview<'_>) -> bool {
        false
    }

    fn witness(&self) -> WitnessUse {
        WitnessUse::Absent
    }

    /// Whether this leader has half of its replicas, and has a grant or has asked for one.
    fn depends_on_witness(&self) -> bool {
        false
    }

    /// Makes the next election ask for the witness's vote at once.
    fn campaign_with_witness(&self) {}

    /// The first poll passes the request to the group. The requests of a connection are first polled in
    /// arrival order and then awaited concurrently, which keeps their order without a task per group.
    fn append_entries(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> GroupFuture<AppendResponse>;
    fn vote(&self, request: VoteRequest<TypeConfig>) -> GroupFuture<VoteResponse<TypeConfig>>;
    fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> GroupFuture<VoteResponse<TypeConfig>>;
    fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> GroupFuture<TransferLeaderResponse<TypeConfig>>;

    /// The stored batches of `base..end`, in one or more buffers.
    ///
    /// # Errors
    /// A disk error.
    fn batches(&self, base: Offset, end: Offset) -> io::Result<Vec<Bytes>>;

    /// Brings the batches of `base..end` into the page cache, with what the commits leave of the disk.
    fn prefetch(&self, _base: Offset, _end: Offset, _bytes: usize) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// The index of the newest entry here; `None` where it is not known.
    fn last_index(&self) -> Option<u64> {
        None
    }

    /// Whether the group never had an ISR that a replica could have left: it has its first leader, or no
    /// records.
    fn is_new(&self) -> bool {
        true
    }

    /// The disk that appends wait for.
    fn disk(&self) -> Option<&Arc<DiskActivity>> {
        None
    }

    /// See [`Partition::busy_disk`](crate::partition::Partition::busy_disk).
    fn busy_disk(&self, _bytes: usize) -> Option<BusyDisk> {
        None
    }

    /// The replica takes no requests, because its disk hangs. Takes no lock.
    fn is_suspended(&self) -> bool {
        false
    }

    /// How many replicas a producer waits for.
    fn required_replicas(&self) -> usize;

    /// Starts receiving a snapshot whose `head` has arrived and whose `bytes` bytes will follow.
    ///
    /// # Errors
    /// A disk error, or the head is invalid.
    fn snapshot_sink(&self, snapshot: IncomingSnapshot) -> io::Result<Box<dyn SnapshotSink>>;

    /// Prepares for a snapshot from the leader of `term`, and returns where its batches should begin. Blocks.
    ///
    /// # Errors
    /// A disk error, or that leader was replaced.
    fn accept_offer(&self, _term: u64, offer: &SnapshotOffer) -> io::Result<Offset> {
        Ok(offer.first)
    }

    /// This leader begins to send a snapshot to `follower`, which has its batches up to `kept` already.
    fn begin_transfer(&self, _follower: ReplicaId, _kept: Option<Offset>) -> RunningTransfer {
        RunningTransfer::default()
    }

    /// How much longer a leader's lease keeps this replica from campaigning.
    fn lease_left(&self) -> Duration {
        Duration::ZERO
    }

    /// The nodes of replicas that vote.
    fn voters(&self) -> Vec<NodeId> {
        self.preference()
    }

    fn is_voter(&self, _replica: ReplicaId) -> bool {
        false
    }

    /// The voters, except those whose promotion is not committed yet: they cannot succeed the leader.
    fn established_voters(&self) -> Vec<NodeId> {
        self.voters()
    }

    /// The running total of bytes appended to the log; `None` if it cannot be read without waiting.
    fn appended_bytes(&self) -> Option<u64> {
        None
    }

    /// The sets in each of which a leader needs a quorum: two during a membership change. The witness counts
    /// if it answers this leader, or would vote for this candidate.
    fn voter_sets(&self) -> Vec<VoterSet> {
        let nodes = self.voters();
        vec![VoterSet { rule: QuorumRule::majority_of(nodes.len()), nodes }]
    }

    /// A pre-vote request and the other voters, while this replica has had no leader since its restart and
    /// should leave the election to a later log.
    fn first_election(&self) -> Option<(VoteRequest<TypeConfig>, Vec<ReplicaId>)> {
        None
    }

    /// Starts an election, with pre-vote. A no-op if this replica leads or is not a voter.
    fn elect(&self) -> BoxFuture<'static, ()>;

    fn role(&self) -> Role;

    fn is_metadata(&self) -> bool {
        false
    }

    /// Whether this replica's claim should stand although it may no longer lead, because the change is
    /// planned.
    fn is_handing_over(&self) -> bool {
        false
    }

    /// Whether the replica's disk hangs, and it cannot commit without it. Waits for no lock.
    fn is_blocked_by_disk(&self) -> bool {
        false
    }

    /// Carries out a step, except for a transfer, and notifies waiting clients. A no-op in any later epoch.
    fn take_step(&self, step: Step, epoch: LeaderEpoch);

    /// Whether a majority of the voters responded to a request that this leader sent within `span`.
    fn majority_responded_within(&self, span: Duration) -> bool;

    /// Called before a heartbeat is sent. If it returns true, the heartbeat counts as answered instead, so
    /// that an idle leader can append at once.
    fn answer_heartbeat_locally(&self, _follower: ReplicaId) -> bool {
        false
    }

    /// Sends a heartbeat to make the followers respond, if this replica leads.
    fn probe_followers(&self) -> BoxFuture<'static, ()>;

    /// Called when a node is reachable again, to end the retry backoff.
    fn peer_up(&self, node: NodeId) -> BoxFuture<'static, ()>;
    /// Called when a node is suspected. Its replicas count as in sync only once they have caught up again.
    fn peer_down(&self, node: NodeId);
}

/// The announcement of a snapshot.
#[derive(Clone, Debug)]
pub struct IncomingSnapshot {
    pub vote: Vote,
    pub meta: SnapshotMeta,
    /// [`SnapshotSource::head`] of the sender.
    pub head: Bytes,
    /// How many bytes follow.
    pub bytes: u64,
}

/// The destination of an incoming snapshot.
pub trait SnapshotSink: Send {
    /// Writes the next bytes, in order.
    ///
    /// # Errors
    /// A disk error.
    fn write(&mut self, bytes: Bytes) -> io::Result<()>;
    /// Installs the completely received snapshot. Dropping the sink instead discards it.
    fn finish(self: Box<Self>) -> GroupFuture<SnapshotResponse<TypeConfig>>;
}

/// A snapshot to be sent: a small head, and a stream of bytes that may be empty.
pub trait SnapshotSource: Send + Sync + 'static {
    /// Describes the snapshot, if the receiver may have a part of it.
    fn offer(&self) -> Option<SnapshotOffer> {
        None
    }
    /// Called when the transfer starts, with the receiver's answer to the offer. Returns how many bytes that
    /// saves.
    ///
    /// # Errors
    /// A disk error, or the offer no longer holds.
    fn open(&mut self, _accepted: Option<(SnapshotOffer, Offset)>) -> io::Result<u64> {
        Ok(0)
    }
    fn head(&self) -> Bytes;
    fn bytes(&self) -> u64;
    /// Reads at most `bytes_max` bytes from position `at`. The result is empty only at the end.
    ///
    /// # Errors
    /// A disk error.
    fn read(&mut self, at: u64, bytes_max: usize) -> io::Result<Bytes>;
}

/// Restarts groups that have stopped, for example on a full disk.
pub trait GroupStarter: Send + Sync {
    /// Whether [`Self::restart`] can still have an effect on this stopped group.
    fn should_restart(&self, group: &GroupId) -> bool;

    /// Whether the last [`Self::restart`] found no file descriptor. Looking again is cheap.
    fn awaits_files(&self, group: &GroupId) -> bool;

    /// Tries to start `group`, and calls [`GroupRegistry::insert`] on success.
    fn restart(&self, group: GroupId) -> BoxFuture<'static, ()>;
}

struct Entry {
    group: Option<Arc<dyn GroupRpc>>,
    stopped: Option<Arc<str>>,
}

/// The changes that the election driver has not processed yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupChanges {
    /// Groups were added, removed or stopped.
    pub(crate) needs_scan: bool,
    /// Running groups whose leader changed.
    pub(crate) leader_changed: BTreeSet<GroupId>,
}

/// The running and stopped groups of this broker.
pub struct GroupRegistry {
    entries: RwLock<BTreeMap<GroupId, Entry>>,
    changes: watch::Sender<u64>,
    pending: Mutex<GroupChanges>,
    /// How many pre-existing groups have started here since startup.
    resumed_count: AtomicU64,
}

impl Default for GroupRegistry {
    fn default() -> Self {
        let (entries, resumed_count) = (RwLock::default(), AtomicU64::new(0));
        Self { entries, changes: watch::Sender::new(0), pending: Mutex::default(), resumed_count }
    }
}

impl fmt::Debug for GroupRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups").field("len", &self.entries.read().len()).finish_non_exhaustive()
    }
}

impl GroupRegistry {
    /// Registers a running group, replacing any previous entry.
    pub fn insert(&self, id: GroupId, group: Arc<dyn GroupRpc>) {
        // A resumed group makes peers send a heartbeat in every group that they lead, so a new one must not
        // count. It campaigns in term 1 as soon as it is initialized, but has only its first entry.
        let is_resumed =
            group.leadership().epoch > LeaderEpoch::ZERO && group.last_index() != Some(0);
        self.entries.write().insert(id, Entry { group: Some(group), stopped: None });
        self.resumed_count.fetch_add(u64::from(is_resumed), Ordering::Relaxed);
        self.request_scan();
    }

    /// Registers a group that failed to start. It is retried like a stopped group.
    pub fn insert_stopped(&self, id: GroupId, reason: &str) {
        self.entries.write().insert(id, Entry { group: None, stopped: Some(Arc::from(reason)) });
        self.request_scan();
    }

    /// Removes a group that no longer belongs on this broker.
    pub fn remove(&self, id: &GroupId) {
        self.entries.write().remove(id);
        self.request_scan();
    }

    /// Records that the group has stopped by itself. It is restarted after a delay if there is a
    /// [`GroupStarter`].
    pub fn stopped(&self, id: &GroupId, reason: &str) {
        if let Some(entry) = self.entries.write().get_mut(id) {
            *entry = Entry { group: None, stopped: Some(Arc::from(reason)) };
        }
        self.request_scan();
    }

    #[must_use]
    pub fn get(&self, id: &GroupId) -> Option<Arc<dyn GroupRpc>> {
        self.entries.read().get(id)?.group.clone()
    }

    /// Why the group does not run, if it should.
    #[must_use]
    pub fn stop_reason(&self, id: &GroupId) -> Option<Arc<str>> {
        self.entries.read().get(id)?.stopped.clone()
    }

    /// How many pre-existing groups have started since startup. Heartbeats report this, because requests sent
    /// to a group before it started were lost.
    #[must_use]
    pub fn resumed_count(&self) -> u64 {
        self.resumed_count.load(Ordering::Relaxed)
    }

    /// Whether there is a group besides that of the metadata log.
    pub(crate) fn has_partitions(&self) -> bool {
        self.entries.read().len() > 1
    }

    /// All groups that run, in order.
    #[must_use]
    pub fn running(&self) -> Vec<(GroupId, Arc<dyn GroupRpc>)> {
        let entries = self.entries.read();
        entries.iter().filter_map(|(id, entry)| Some((*id, entry.group.clone()?))).collect()
    }

    /// All groups that have stopped by themselves.
    #[must_use]
    pub fn all_stopped(&self) -> Vec<GroupId> {
        let entries = self.entries.read();
        entries.iter().filter(|(_, entry)| entry.stopped.is_some()).map(|(id, _)| *id).collect()
    }

    /// The receiver is notified when a group is added or removed, or changes its leader.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// The number of changes that [`Self::subscribe`] has signalled.
    #[must_use]
    pub fn changes(&self) -> u64 {
        *self.changes.borrow()
    }

    /// Notifies the driver that a running group's leadership changed. Cheap; never blocks.
    pub fn notify_leader_change(&self, id: GroupId) {
        self.pending.lock().leader_changed.insert(id);
        self.bump_version();
    }

    pub(crate) fn take_changes(&self) -> GroupChanges {
        std::mem::take(&mut *self.pending.lock())
    }

    /// Makes the driver scan all groups.
    pub fn request_scan(&self) {
        self.pending.lock().needs_scan = true;
        self.bump_version();
    }

    fn bump_version(&self) {
        self.changes.send_modify(|count| *count = count.wrapping_add(1));
    }
}
