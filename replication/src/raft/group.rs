//! The handle to the local replica of a running Raft group.
//!
//! Configures, starts and stops the replica's openraft instance. The broker's election driver decides when to
//! campaign, and the peer links carry the requests.

pub(super) mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use openraft::network::{RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Config, SnapshotPolicy};
use ottla_leaders::copying::CopyProgress;
use ottla_leaders::isr::{IsrTracker, RecentLogEnd};
use ottla_planted_bugs::knobs::Knob;
use ottla_platform::preemption::preemptible;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Offset};
use ottla_storage::activity::DiskActivity;
use ottla_storage::{LogHealth, PartitionLog};
use parking_lot::Mutex;

use self::witness::{Network, Stalls, Witness, WitnessLink};
use super::group_log::{Clock, GroupLog, GroupLogParts, OnDamage, RecoverError};
use super::journal::{EntryPosition, Record};
use super::lease::{Lease, LeaseError};
use super::log_store::LogStore;
use super::proposer::Proposer;
use super::stall::pause;
use super::{
    Batch, GroupId, Journal, Leadership, LeadershipListener, Membership, Proposal, Raft, ReplicaId,
    SnapshotContent, StateMachine, StoredMembership, TypeConfig, Vote,
};
use crate::executor::task_group::TaskGroup;
use crate::partition::Partition;
use crate::peer::GroupNetwork;

/// The settings of a group.
#[derive(Clone)]
pub struct GroupSettings {
    /// The leader lease. Until it expires no replica votes for another leader, except in a leadership
    /// transfer. It is a lower bound on the failover time. After an idle period this long, a read or a batch
    /// with `acks=1` first costs a round of heartbeats.
    pub lease: Duration,
    /// The maximum bytes of batches in one request to a follower, unless a single batch is larger.
    pub append_bytes_max: u32,
    /// The maximum number of entries in one request to a follower.
    pub append_entries_max: u64,
    /// A replica that has not been caught up for this long is not in sync.
    pub lag_max: Duration,
    pub clock: Clock,
    pub majority_delay: MajorityDelay,
    pub witnesses: Arc<WitnessLink>,
}

/// Tells how late the slowest of some nodes is that a majority of them needs.
pub(crate) type MajorityDelay = Arc<dyn Fn(&[NodeId]) -> Duration + Send + Sync>;

/// The timeout for one step of a snapshot transfer: connecting, or getting queue capacity for the next chunk.
/// Heartbeats detect a dead peer. A slow link or a briefly stalled disk must not waste the data already sent.
pub(crate) const SNAPSHOT_STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member of the ISR has to respond to a new leader. Its broker may be alive without the replica.
pub(super) const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);

impl std::fmt::Debug for GroupSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupSettings").field("lease", &self.lease).finish_non_exhaustive()
    }
}

impl GroupSettings {
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self {
            lease: Duration::from_millis(600),
            append_bytes_max: Knob::AppendBytes.limit(1 << 20),
            append_entries_max: 512,
            lag_max: Duration::from_secs(30),
            clock,
            majority_delay: Arc::new(|_| Duration::ZERO),
            witnesses: Arc::default(),
        }
    }

    /// openraft's settings. Each one that is not a size avoids a pitfall, and a test fails without it.
    fn config(&self) -> Result<Arc<Config>, GroupError> {
        let lease = millis(self.lease).max(3);
        let config = Config {
            cluster_name: "ottla".to_owned(),
            // The lease is the election timeout's upper bound. The lower bound only limits how long
            // the target of a transfer waits for its log.
            election_timeout_min: lease - 1,
            election_timeout_max: lease,
            // The timeout for a round of heartbeats. No periodic ones are sent.
            heartbeat_interval: (lease / 2).max(1),
            // The broker's single driver starts elections and renews leases for all groups.
            enable_tick: false,
            enable_heartbeat: false,
            enable_elect: false,
            // A restarted leader would campaign at once, even if it has lost entries.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            // Resend lost entries to a follower whose log shrank, through damage or a power cut under
            // `ottla.durability=page-cache`. Without this the leader would stop.
            allow_log_reversion: Some(true),
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            install_snapshot_timeout: millis(SNAPSHOT_STEP_TIMEOUT),
            purge_batch_size: 1,
            max_payload_entries: self.append_entries_max,
            api_channel_size: Some(1024),
            notification_channel_size: Some(1024),
            state_machine_channel_size: Some(128),
            ..Config::default()
        };
        config.validate().map(Arc::new).map_err(|error| GroupError::Settings(error.to_string()))
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// The constructor arguments of a group.
pub struct GroupParts {
    pub id: GroupId,
    /// This replica.
    pub replica: ReplicaId,
    pub partition: Arc<Partition>,
    /// The journal of the log directory that holds the partition.
    pub journal: Arc<Journal>,
    pub settings: GroupSettings,
    pub on_damage: OnDamage,
}

impl std::fmt::Debug for GroupParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupParts").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Why a group operation failed.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error("group {0}: {1}")]
    Recover(GroupId, RecoverError),
    #[error("invalid Raft group settings: {0}")]
    Settings(String),
    /// The Raft instance has stopped.
    #[error("group {0} has stopped: {1}")]
    Stopped(GroupId, String),
    #[error("this broker does not lead group {0}")]
    NotLeader(GroupId),
    #[error("group {0}: {1}")]
    Rejected(GroupId, String),
    #[error("group {0} waits for its backup, which may have later records than this replica")]
    AwaitsBackup(GroupId),
    /// These prospective voters do not respond, or lag.
    #[error("cannot change the voters of group {0}: unresponsive or lagging: {missing}", missing = format_nodes(.1))]
    VotersUnavailable(GroupId, BTreeSet<ReplicaId>),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl GroupError {
    /// Whether the start failed because of damaged or missing files, and left the other records on disk.
    #[must_use]
    pub const fn is_damaged_log(&self) -> bool {
        use RecoverError::{Damaged, Gap, Inconsistent};
        matches!(self, Self::Recover(_, Damaged { .. } | Gap { .. } | Inconsistent(_)))
    }
}

/// Unlike `Membership::voter_ids`, this allocates nothing.
pub(super) fn has_voter(members: &Membership, replica: ReplicaId) -> bool {
    members.get_joint_config().iter().any(|voters| voters.contains(&replica))
}

fn format_nodes(replicas: &BTreeSet<ReplicaId>) -> String {
    let nodes: Vec<String> =
        replicas.iter().map(|replica| format!("node {}", replica.node)).collect();
    nodes.join(", ")
}

/// The replication progress of a follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerProgress {
    pub replica: ReplicaId,
    pub voter: bool,
    /// All records below this offset are known to be durable on the follower.
    pub matched: Offset,
    /// The index of the follower's last entry; `None` if it has not responded.
    pub matched_index: Option<u64>,
    /// When the follower last had the leader's whole log; `None` if it never did under this leader.
    pub caught_up: Option<MonoTime>,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) catch_up: ottla_leaders::catch_up::CatchUp,
    /// The epoch in which this replica leads, and when that was first observed.
    pub(super) since: Option<(LeaderEpoch, MonoTime)>,
    /// The time of the last progress check, and the log end at that time.
    last_check: Option<(MonoTime, Offset)>,
    pub(super) caught_up: BTreeMap<ReplicaId, MonoTime>,
    log_ends: BTreeMap<ReplicaId, RecentLogEnd>,
    pub(super) copies: BTreeMap<ReplicaId, CopyProgress>,
    pub(super) isr: IsrTracker,
    /// The followers that are in sync, and enter the ISR once the witness could elect them.
    pub(super) held_back: Vec<NodeId>,
    pub(super) stalls: Stalls,
}

/// One replica of a group.
pub struct Group {
    pub(super) raft: Raft,
    pub(super) log: Arc<GroupLog>,
    pub(super) preference: Mutex<Vec<NodeId>>,
    pub(super) lag_max: Duration,
    /// Why a purge failed, until that is reported.
    purge_error: Mutex<Option<io::Error>>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) witness: Arc<Witness>,
    pub(super) disk: Arc<DiskActivity>,
    pub(super) progress: Mutex<Progress>,
    /// See [`Self::set_required_replicas`].
    pub(super) required_replicas: AtomicUsize,
    /// When this leader last began a planned change of leader.
    pub(super) handover: Mutex<Option<MonoTime>>,
    pub(super) majority_delay: MajorityDelay,
    pub(super) lease: Duration,
    pub(super) runtime: tokio::runtime::Handle,
    _memory: ottla_platform::memory::Reservation,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group").field("id", &self.log.id).field("replica", &self.log.me).finish()
    }
}

impl Group {
    /// What a running group adds to the memory of its log.
    pub const MEMORY_BYTES: usize = 88 << 10;

    /// Starts a replica from its log and journal. It neither leads nor campaigns yet.
    ///
    /// # Errors
    /// Log and journal are inconsistent or damaged. The replica must then not take part in the group.
    pub async fn start(
        parts: GroupParts,
        network: GroupNetwork<SnapshotContent>,
    ) -> Result<Arc<Self>, GroupError> {
        Self::start_with_network(parts, network).await
    }

    /// [`Self::start`] with a network other than the peer links. Each crate that awaits either function may
    /// compile its own copy of openraft's core (0.9 MB in a release build).
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_with_network<N>(
        parts: GroupParts,
        network: N,
    ) -> Result<Arc<Self>, GroupError>
    where
        N: RaftNetworkFactory<TypeConfig>,
        N::Network: RaftNetworkV2<TypeConfig, SnapshotData = SnapshotContent>,
    {
        let GroupParts { id, replica, partition, journal, settings, on_damage } = parts;
        let config = settings.config()?;
        let clock = Arc::clone(&settings.clock);
        let identity = journal.group(id).and_then(|known| known.identity);
        let formation = identity.map_or(0, |identity| identity.formation);
        let witness = Witness::new(settings.witnesses, formation);
        let network = Network { replicas: network, witness: Arc::clone(&witness) };
        let parts = GroupLogParts { id, me: replica, partition, journal, clock, on_damage };
        let log = GroupLog::recover(parts).await.map_err(|error| GroupError::Recover(id, error))?;
        let store = LogStore::new(Arc::clone(&log), settings.append_bytes_max.into());
        let machine = StateMachine::new(Arc::clone(&log));
        let runtime = tokio::runtime::Handle::current();
        let disk = log.partition.disk();
        // The instance's tasks and the proposer share one task group.
        let tasks = TaskGroup::pausable(runtime.clone(), pause(&log.partition, &disk));
        let stopped = |error: String| GroupError::Stopped(id, error);
        let raft = tasks
            .spawn(Raft::new(replica, config, network, store, machine))
            .await
            .map_err(|error| stopped(error.to_string()))?
            .map_err(|error| stopped(error.to_string()))?;
        let lease = Lease::new(raft.clone(), settings.lease);
        let proposer = Proposer::new(raft.clone(), Arc::clone(&log), lease, tasks);
        let lease = settings.lease;
        let group = Arc::new(Self {
            _memory: log.partition.charge_memory(Self::MEMORY_BYTES),
            raft,
            log,
            preference: Mutex::default(),
            lag_max: settings.lag_max,
            purge_error: Mutex::default(),
            proposer,
            witness,
            disk,
            progress: Mutex::default(),
            required_replicas: AtomicUsize::new(0),
            handover: Mutex::default(),
            majority_delay: settings.majority_delay,
            lease,
            runtime,
        });
        group.log.partition.set_group(&group);
        group.witness.attach(&group);
        Ok(group)
    }

    /// Converts an unreplicated log into the log of a single-voter group. Its batches become the group's
    /// first entries, all committed. The group is then started as usual and elects its voter. Does nothing if
    /// the log already has a group.
    ///
    /// # Errors
    /// The log cannot be read, or the journal cannot be written.
    pub async fn adopt(parts: &GroupParts) -> Result<(), GroupError> {
        let GroupParts { id, replica, partition, journal, .. } = parts;
        // A vote exists exactly if the replica has followed a leader or was fully adopted. Other records
        // prove nothing: an older version wrote the adoption records one by one, so the journal may have only
        // the first.
        if journal.group(*id).is_some_and(|known| !known.is_removed && known.vote.is_some()) {
            return Ok(());
        }
        let recover = |error| GroupError::Recover(*id, error);
        // A damaged log ends at the damage, and the journal must not record that as its end.
        let is_damaged = |log: &PartitionLog| matches!(log.health(), LogHealth::Damaged(_));
        if partition.inspect(|log, _| is_damaged(log)).map_err(|error| recover(error.into()))? {
            parts.on_damage.check_log_end(partition).map_err(recover)?;
        }
        partition.require_group();
        partition
            .maintain(|log, _| log.flush_now())
            .map_err(|error| recover(error.into()))?
            .map_err(|error| recover(error.into()))?;
        let mut records = adoption_records(*id, *replica, partition).map_err(recover)?;
        // The journal keeps the remote state from now on.
        let remote = partition.remote_state().map(Arc::new);
        records.extend(remote.map(|remote| Record::Remote(*id, remote)));
        Ok(journal.commit(&records).await?)
    }

    #[must_use]
    pub fn id(&self) -> GroupId {
        self.log.id
    }

    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.log.me
    }

    #[must_use]
    pub fn partition(&self) -> &Arc<Partition> {
        &self.log.partition
    }

    /// The openraft instance, for benchmarks and tests.
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Sets the initial voters of a group. Each voter may call this with the same set. Does nothing if a
    /// membership exists.
    ///
    /// # Errors
    /// This replica is not among the voters, or has stopped.
    pub async fn initialize(&self, voters: BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => {
                Err(GroupError::Rejected(self.id(), error.to_string()))
            }
            Err(RaftError::Fatal(error)) => Err(self.stopped_error(&error)),
        }
    }

    /// Whether the group has, or had, a membership.
    ///
    /// # Errors
    /// The group has stopped.
    pub async fn is_initialized(&self) -> Result<bool, GroupError> {
        self.raft.is_initialized().await.map_err(|error| self.stopped_error(&error))
    }

    /// Proposes a batch. Its submission receives the outcome.
    pub fn propose(&self, proposal: Arc<Proposal>) {
        self.proposer.propose(proposal);
    }

    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.log.leadership()
    }

    /// The leadership that this instance read from its journal. That leader may have restarted since.
    #[must_use]
    pub fn leadership_at_start(&self) -> Leadership {
        self.log.leadership_at_start
    }

    /// The node that this replica's latest vote is for.
    #[must_use]
    pub fn voted_for(&self) -> Option<NodeId> {
        self.log.vote().map(|vote| vote.leader_id.voted_for.node)
    }

    /// The epoch of the last leader whose batches this replica has.
    #[must_use]
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.partition().try_inspect(|log, _| log.latest_epoch()).ok().flatten()
    }

    /// Schedules a verification of the whole log at the next start. Corrupt data is truncated and recovered
    /// from the peers.
    ///
    /// # Errors
    /// A journal error.
    pub async fn verify_at_next_start(&self) -> Result<(), GroupError> {
        Ok(self.log.journal.commit(&[Record::Verify(self.id())]).await?)
    }

    /// The log or journal error that stopped the instance, if any. At that moment the listeners of
    /// [`Self::on_leadership`] are notified that there is no leader. After [`Self::stop`] the group can be
    /// restarted on the same partition, unless that is offline.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.log.failure()
    }

    /// Calls `listener` with the current leadership and on every change.
    pub fn on_leadership(&self, listener: LeadershipListener) {
        self.log.add_listener(listener);
    }

    /// Starts an election, after a pre-vote. Does nothing if this replica is not a voter, or while a leader's
    /// lease may be valid.
    pub async fn elect(&self) {
        if !self.may_campaign() {
            return;
        }
        if let Err(error) = self.raft.trigger().elect(true).await {
            tracing::debug!(group = %self.id(), %error, "no election");
        }
    }

    /// Renews the lease if this replica leads.
    pub async fn heartbeat(&self) {
        if let Err(error) = self.raft.trigger().heartbeat().await {
            tracing::debug!(group = %self.id(), %error, "no heartbeat");
        }
    }

    /// The followers' progress; empty if this replica does not lead. Frequent calls make `caught_up` more
    /// exact: a follower counts as caught up at the previous check if it has now reached the log end of that
    /// check (Kafka's ISR rule).
    #[must_use]
    pub fn followers(&self) -> Vec<FollowerProgress> {
        self.check_followers(MonoTime::default())
    }

    /// Since when this replica leads, counted from the first call in this epoch.
    pub(super) fn led_since(&self, now: MonoTime) -> MonoTime {
        let epoch = self.leadership().epoch;
        let mut progress = self.progress.lock();
        match progress.since {
            Some((led_epoch, at)) if led_epoch == epoch => at,
            // The recorded follower progress belongs to an earlier epoch.
            _ => {
                *progress = Progress { since: Some((epoch, now)), ..Progress::default() };
                now
            }
        }
    }

    /// As `followers`, given that the log did not grow between the previous check and `idle_at`.
    pub(super) fn check_followers(&self, idle_at: MonoTime) -> Vec<FollowerProgress> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else {
            *self.progress.lock() = Progress::default();
            return Vec::new();
        };
        let now = self.log.now().mono;
        let end = self.log.partition.log_end();
        let mut progress = self.progress.lock();
        let last_check = progress.last_check.map(|(at, end)| (at.max(idle_at), end));
        let matched = |index: u64| self.log.min_end_offset(index).unwrap_or(Offset::ZERO);
        let mut followers = Vec::new();
        for (replica, log_id) in replication {
            if *replica == self.replica() || replica.is_witness() {
                continue;
            }
            progress.copies.entry(*replica).or_default().on_matched(log_id.map(|id| id.index), now);
            // A follower that never responded is not caught up, even with an empty log.
            let responded = log_id.is_some();
            let matched = log_id.as_ref().map_or(Offset::ZERO, |id| matched(id.index));
            let current = RecentLogEnd { end, at: now };
            let reached = progress.log_ends.entry(*replica).or_insert(current).advance(
                matched,
                current,
                self.lag_max,
            );
            if responded && matched >= end {
                progress.caught_up.insert(*replica, now);
            } else if let Some((at, then)) = last_check.filter(|_| responded)
                && matched >= then
            {
                progress.caught_up.insert(*replica, at);
            } else if let Some(at) = reached.filter(|_| responded) {
                let known = progress.caught_up.entry(*replica).or_insert(at);
                *known = at.max(*known);
            }
            followers.push(FollowerProgress {
                replica: *replica,
                voter: has_voter(metrics.membership_config.membership(), *replica),
                matched,
                matched_index: log_id.map(|id| id.index),
                caught_up: progress.caught_up.get(replica).copied(),
            });
        }
        progress.last_check = Some((now, end));
        followers
    }

    /// Deletes records below `offset` on every replica, and returns where the log starts then.
    ///
    /// # Errors
    /// Not the leader, or `offset` is beyond the high watermark.
    pub async fn delete_records(&self, offset: Offset) -> Result<Offset, GroupError> {
        let marks = self.log.partition.watermarks();
        if offset > marks.high_watermark {
            let high = marks.high_watermark;
            let text = format!("offset {offset} is beyond the high watermark {high}");
            return Err(GroupError::Rejected(self.id(), text));
        }
        if offset > marks.log_start {
            self.renew_lease().await?;
            let written =
                self.unless_suspended(self.raft.client_write(Batch::LogStart(offset))).await?;
            written.map_err(|error| self.rejected_error(&error))?;
        }
        Ok(self.log.partition.watermarks().log_start)
    }

    /// Confirms that no other leader has been elected so far: at once during the lease, otherwise after a
    /// round trip to the voters.
    ///
    /// # Errors
    /// Not the leader, or no majority confirms it within the lease duration.
    pub async fn confirm_leadership(&self) -> Result<(), GroupError> {
        // Its lease returns with its voters, a moment before its undecided batches are committed.
        if *self.log.state.lock().role.role() == super::role::Role::Paused {
            return Err(GroupError::NotLeader(self.id()));
        }
        match self.unless_suspended(Box::pin(self.proposer.lease.is_held())).await? {
            true => Ok(()),
            false => self.renew_lease().await,
        }
    }

    /// Waits for the Raft core on behalf of a client. The core of a suspended replica does not respond.
    pub(super) async fn unless_suspended<T>(
        &self,
        response: impl Future<Output = T>,
    ) -> Result<T, GroupError> {
        let mut response = std::pin::pin!(response);
        while !self.partition().is_suspended() {
            if let Ok(response) = tokio::time::timeout(self.lease, &mut response).await {
                return Ok(response);
            }
        }
        Err(GroupError::NotLeader(self.id()))
    }

    /// Renews the lease, so that a write is not rejected because it has expired.
    pub(super) async fn renew_lease(&self) -> Result<(), GroupError> {
        if self.leadership().leader != Some(self.replica()) {
            return Err(GroupError::NotLeader(self.id()));
        }
        Box::pin(self.proposer.lease.renew()).await.map_err(|error| {
            // Nothing else detects the panic, and the driver restarts only groups that are known to have
            // stopped.
            if let LeaseError::Raft(RaftError::Fatal(Fatal::Panicked)) = error {
                self.log.fail("the Raft instance panicked");
            }
            self.rejected_error(&error)
        })
    }

    /// Stops the instance. All durable state is available when the group is restarted.
    pub async fn stop(&self) {
        self.stop_keeping_log().await;
        if let Err(error) = Box::pin(self.log.set_aside_if_diverged()).await {
            tracing::error!(group = %self.id(), %error, "cannot set the records of a diverged replica aside");
        }
    }

    /// As [`Self::stop`], but a replica that has diverged keeps its log, and so diverges again.
    pub async fn stop_keeping_log(&self) {
        self.proposer.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::debug!(group = %self.id(), %error, "the Raft instance had already stopped");
        }
        self.witness.stop();
        self.log.write_anchor();
        self.log.on_stopped();
        self.log.partition.leave_group();
    }

    /// Makes the applied point durable, so that the high watermark is not lower after a crash.
    ///
    /// # Errors
    /// The disk fails.
    pub async fn persist_applied(&self) -> std::io::Result<()> {
        self.log.write_anchor();
        self.log.journal.commit(&[]).await
    }

    /// Returns a rejection unless the replica's state lets Raft consider the request.
    pub(super) fn vote_rejection(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Option<VoteResponse<TypeConfig>> {
        if self.log.with_state(|state, last| state.may_vote(last, request))
            && !self.awaits_disk_check()
        {
            return None;
        }
        let last = self.log.with_map(|map| map.last().map(|point| point.log_id()));
        let mut vote = self.log.vote().unwrap_or(request.vote);
        // This replica no longer leads the term that it led before.
        vote.committed &= vote.leader_id.voted_for != self.replica();
        Some(VoteResponse::new(vote, last, false))
    }

    /// Whether this replica has all entries that it ever acknowledged, and so may vote and lead.
    #[must_use]
    pub fn may_vote(&self) -> bool {
        self.log.may_vote()
    }

    /// Whether this replica may campaign on its own, without a leadership transfer.
    pub(super) fn may_campaign(&self) -> bool {
        let now = self.now().mono;
        self.log.with_state(|state, last| state.may_campaign(last, self.lease, now))
            && !self.disk.hangs()
            && !self.awaits_disk_check()
    }

    /// Purges the entries whose records all lie below `offset`, provided that they are applied. A follower
    /// that lacks them gets a snapshot instead.
    pub fn purge_below(self: &Arc<Self>, offset: Offset) {
        let group = Arc::clone(self);
        self.runtime.spawn(preemptible(async move {
            let point = group.log.find_last_entry_below(offset).await.unwrap_or_else(|error| {
                tracing::warn!(group = %group.id(), %offset, %error, "cannot purge entries");
                *group.purge_error.lock() = Some(error);
                None
            });
            let applied = group.log.applied.lock().last;
            let is_applied =
                |point: &EntryPosition| applied.is_some_and(|it| point.index <= it.index);
            let Some(point) = point.filter(is_applied) else { return };
            group.log.applied.lock().snapshot_target = Some(point);
            if let Err(error) = group.raft.trigger().snapshot().await {
                tracing::debug!(group = %group.id(), %error, "no snapshot");
            }
            group.release_purged_entries(point.index).await;
        }));
    }

    /// Why a purge has failed since the last call, if one has.
    pub(crate) fn take_purge_error(&self) -> Option<io::Error> {
        self.purge_error.lock().take()
    }

    pub(super) fn stopped_error(&self, error: &impl std::fmt::Display) -> GroupError {
        GroupError::Stopped(self.id(), error.to_string())
    }

    pub(super) fn rejected_error(&self, error: &impl std::fmt::Display) -> GroupError {
        GroupError::Rejected(self.id(), error.to_string())
    }
}

/// The journal records that adopt an unreplicated log: a single-voter membership, followed by the log's
/// batches as applied entries from index 1 on. If they cannot be entries, other replicas get them as a
/// snapshot.
fn adoption_records(
    id: GroupId,
    replica: ReplicaId,
    partition: &Partition,
) -> Result<Vec<Record>, RecoverError> {
    partition.inspect_unbounded(|log, marks| {
        let latest = log.latest_epoch().map_or(0, |epoch| u64::try_from(epoch.get()).unwrap_or(0));
        let whole_log = EntryPosition { index: 0, term: latest, end: marks.log_end };
        let (start, last) = entry_range(log)?.unwrap_or((whole_log, whole_log));
        let voters = Membership::new_with_defaults(vec![BTreeSet::from([replica])], []);
        let members = StoredMembership::new(Some(start.log_id()), voters);
        let mut records =
            vec![Record::Purge(id, start, members), Record::Vote(id, Vote::new(latest, replica))];
        if last.index > 0 {
            records.push(Record::Anchor(id, last));
        }
        Ok(records)
    })?
}

/// Producers wait while the batches are counted, so a larger log reaches new replicas as a snapshot.
const ADOPTED_AS_ENTRIES_BYTES_MAX: u64 = 16 << 20;

/// The positions before the first batch and at the last, if the batches can be entries. They cannot if
/// compaction may still change them, or if they have gaps, which recovery would take for damage. Gaps remain
/// from an earlier cleanup policy, or from lost segment files.
fn entry_range(log: &PartitionLog) -> Result<Option<(EntryPosition, EntryPosition)>, RecoverError> {
    let is_large = log.size_bytes() > Knob::AdoptedLogBytes.limit(ADOPTED_AS_ENTRIES_BYTES_MAX);
    if is_large || log.settings().cleanup.compacts() || !log.known_damage().is_empty() {
        return Ok(None);
    }
    let mut start = EntryPosition { index: 0, term: 0, end: log.log_end() };
    let mut last = start;
    log.for_each_header(log.log_start(), |header| {
        if header.records_count == 0 {
            // It stands for lost records.
            last.end = Offset::NONE;
            return ControlFlow::Break(());
        } else if last.index == 0 {
            start.end = header.base_offset;
        } else if header.base_offset != last.end {
            return ControlFlow::Break(());
        }
        let term = u64::try_from(header.leader_epoch.get()).unwrap_or(0);
        last = EntryPosition { index: last.index + 1, term, end: header.next_offset() };
        ControlFlow::Continue(())
    })?;
    // Compaction can also leave a batch with fewer records, or none, without leaving a gap.
    Ok((last.end == log.log_end() && !log.was_compacted()).then_some((start, last)))
}
