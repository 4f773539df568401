//! A running group: the handle that everything outside holds.
//!
//! Owns: the openraft instance of one replica, its settings, its beginning and its end. Never: when
//! elections are held (the driver of the broker asks for them), or how requests travel.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use openraft::network::{NetSnapshot, RaftNetworkFactory};
use openraft::raft::{VoteRequest, VoteResponse};
use openraft::{Config, SnapshotPolicy};
use ottla_leaders::isr::IsrTracker;
use ottla_protocol::model::{LeaderEpoch, MonoTime, NodeId, Offset};
use ottla_storage::activity::DiskActivity;
use parking_lot::Mutex;

use super::defects::Defect;
use super::group_log::{Clock, GroupLog, RecoverError, Seat};
use super::journal::{Point, Record};
use super::log_store::LogStore;
use super::pump::Pump;
use super::stall::pause;
use super::{
    Batch, GroupId, Journal, Leadership, LeadershipListener, Membership, Proposal, Raft, ReplicaId,
    SnapshotContent, StateMachine, StoredMembership, TypeConfig, Vote,
};
use crate::partition::Partition;
use crate::peer::GroupNetwork;
use ottla_turns::crew::Crew;

/// What a group is tuned by.
#[derive(Clone)]
pub struct GroupSettings {
    /// How long a leader's word counts: no replica helps to elect another before, unless the leader says
    /// so. Bounds a failover from below; a batch after a pause as long as this
    /// costs a round of heartbeats first.
    pub lease: Duration,
    /// Bytes of batches in one request to a follower, but for a batch that is larger.
    pub append_bytes_max: u32,
    /// Entries in one request to a follower.
    pub append_entries_max: u64,
    /// A replica that has not had everything for this long is not in sync.
    pub lag_max: Duration,
    pub clock: Clock,
}

/// What one step of a snapshot may take: to connect, and to get room for the next piece. Whoever is gone is
/// noticed by silence; a slow link or a disk that stands still for a while must not cost all that was sent.
pub(crate) const SNAPSHOT_STEP_MAX: Duration = Duration::from_secs(30);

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
            append_bytes_max: 1 << 20,
            append_entries_max: 512,
            lag_max: Duration::from_secs(30),
            clock,
        }
    }

    /// openraft's settings. Each that is not a size closes one of its traps; a test fails without it.
    fn config(&self) -> Result<Arc<Config>, GroupError> {
        let lease = millis(self.lease).max(3);
        let config = Config {
            cluster_name: "ottla".to_owned(),
            // The lease is the election timeout's upper bound. The lower one only jitters ticks, of
            // which there are none.
            election_timeout_min: lease - 1,
            election_timeout_max: lease,
            // What a round of heartbeats may take; the clock sends none.
            heartbeat_interval: (lease / 2).max(1),
            // One driver of the broker holds elections and renews leases, for all groups.
            enable_tick: false,
            enable_heartbeat: false,
            enable_elect: false,
            // A leader that lost what was not synced would go on in its old term, and use an index
            // twice.
            enable_leader_restore: Some(Defect::LeaderRestore.is_active()),
            enable_pre_vote: Some(true),
            // A follower whose log became shorter, through damage or a power cut under
            // `ottla.durability=page-cache`, is sent again what it lost; without it the leader ends.
            allow_log_reversion: Some(true),
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: 0,
            install_snapshot_timeout: millis(SNAPSHOT_STEP_MAX),
            purge_batch_size: 1,
            max_payload_entries: self.append_entries_max,
            api_channel_size: Some(1024),
            notification_channel_size: Some(1024),
            state_machine_channel_size: Some(128),
            // Six queues of this capacity are made at once, for statistics that nobody reads.
            log_stage_capacity: Some(1),
            backoff: "100ms".to_owned(),
            ..Config::default()
        };
        config.validate().map(Arc::new).map_err(|error| GroupError::Settings(error.to_string()))
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// What a group is made of.
pub struct GroupParts {
    pub id: GroupId,
    /// This replica.
    pub replica: ReplicaId,
    pub partition: Arc<Partition>,
    /// Of the log directory that holds the partition.
    pub journal: Arc<Journal>,
    pub settings: GroupSettings,
}

impl std::fmt::Debug for GroupParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupParts").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Why a group cannot do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error("group {0}: {1}")]
    Recover(GroupId, RecoverError),
    #[error("the group's settings are wrong: {0}")]
    Settings(String),
    /// The instance has ended.
    #[error("group {0} has stopped: {1}")]
    Stopped(GroupId, String),
    #[error("group {0} is led elsewhere")]
    NotLeader(GroupId),
    #[error("group {0}: {1}")]
    Refused(GroupId, String),
    /// Of those that would vote these do not answer, or lag.
    #[error("group {0} keeps its voters: {missing} do not answer or lag", missing = listed(.1))]
    Absent(GroupId, BTreeSet<ReplicaId>),
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn listed(replicas: &BTreeSet<ReplicaId>) -> String {
    let nodes: Vec<String> = replicas.iter().map(|of| format!("node {}", of.node)).collect();
    nodes.join(", ")
}

/// How far a follower is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerProgress {
    pub replica: ReplicaId,
    pub voter: bool,
    /// Everything below is durable there, as far as this leader knows.
    pub matched: Offset,
    /// When it last had everything that the leader had; `None` if it never had since this replica
    /// leads.
    pub caught_up: Option<MonoTime>,
}

#[derive(Default)]
pub(super) struct Progress {
    /// Since when this replica leads, as far as anybody looked, and in which epoch.
    pub(super) since: Option<(LeaderEpoch, MonoTime)>,
    /// When it was looked at last, and the log end then.
    looked: Option<(MonoTime, Offset)>,
    pub(super) caught_up: BTreeMap<ReplicaId, MonoTime>,
    pub(super) isr: IsrTracker,
}

/// One replica of a group.
pub struct Group {
    pub(super) raft: Raft,
    pub(super) log: Arc<GroupLog>,
    pub(super) preference: Mutex<Vec<NodeId>>,
    pub(super) lag_max: Duration,
    pump: Arc<Pump>,
    pub(super) disk: Arc<DiskActivity>,
    pub(super) progress: Mutex<Progress>,
    /// See [`Self::want_copies`].
    pub(super) copies_wanted: AtomicUsize,
    pub(super) lease: Duration,
    /// Until then a leader may count on what this replica answered it before it was started.
    pub(super) bound_until: MonoTime,
    pub(super) runtime: tokio::runtime::Handle,
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Group").field("id", &self.log.id).field("replica", &self.log.me).finish()
    }
}

impl Group {
    /// Starts a replica from what its log and journal hold. It leads nothing and elects nobody.
    ///
    /// # Errors
    /// Log and journal do not fit together or are damaged: then this replica must not take part.
    pub async fn start(
        parts: GroupParts,
        network: GroupNetwork<SnapshotContent>,
    ) -> Result<Arc<Self>, GroupError> {
        Self::start_over(parts, network).await
    }

    /// [`Self::start`] over another network than the peers' links. openraft's core is generic over it: each
    /// crate that calls this compiles a core of its own (0.9 MB in a release build), which is why the
    /// broker calls the other.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub async fn start_over<N>(parts: GroupParts, network: N) -> Result<Arc<Self>, GroupError>
    where
        N: RaftNetworkFactory<TypeConfig>,
        N::Network: NetSnapshot<TypeConfig, SnapshotData = SnapshotContent>,
    {
        let GroupParts { id, replica, partition, journal, settings } = parts;
        let config = settings.config()?;
        let clock = Arc::clone(&settings.clock);
        let log = GroupLog::recover(Seat { id, me: replica, partition, journal, clock })
            .await
            .map_err(|error| GroupError::Recover(id, error))?;
        let store = LogStore::new(Arc::clone(&log), settings.append_bytes_max.into());
        let machine = StateMachine::new(Arc::clone(&log));
        let runtime = tokio::runtime::Handle::current();
        let disk = log.partition.disk();
        // All tasks of the instance, and those that feed it, are one to the runtime.
        let crew = Crew::pausable(runtime.clone(), pause(&log.partition, &disk));
        let stopped = |error: String| GroupError::Stopped(id, error);
        let raft = crew
            .spawn(Raft::new(replica, config, network, store, machine))
            .await
            .map_err(|error| stopped(error.to_string()))?
            .map_err(|error| stopped(error.to_string()))?;
        let pump = Pump::new(raft.clone(), Arc::clone(&log), settings.lease, crew);
        let lease = settings.lease;
        let follows =
            log.vote().is_some_and(|of| of.committed && of.leader_id.voted_for != replica);
        let now = log.now().mono;
        let bound_until = if follows { now.plus(lease) } else { now };
        let group = Arc::new(Self {
            raft,
            log,
            preference: Mutex::default(),
            lag_max: settings.lag_max,
            pump,
            disk,
            progress: Mutex::default(),
            copies_wanted: AtomicUsize::new(0),
            lease,
            bound_until,
            runtime,
        });
        group.log.partition.set_group(&group);
        Ok(group)
    }

    /// Makes a log that had one replica the log of a group with that one voter: what is in it becomes
    /// the group's first entries, all of them committed. The group is then started as any other, and
    /// elects its voter. Where there is a group already it does nothing.
    ///
    /// # Errors
    /// The log cannot be read, or the journal not be written.
    pub async fn adopt(parts: &GroupParts) -> Result<(), GroupError> {
        let GroupParts { id, replica, partition, journal, .. } = parts;
        // Whoever follows a leader, or was adopted, has voted; nobody of whom no log is known has. Of an
        // adoption the journal may have the beginning: there was a version that wrote the records one by one.
        if journal.group(*id).is_some_and(|known| !known.away && known.vote.is_some()) {
            return Ok(());
        }
        let recover = |error| GroupError::Recover(*id, error);
        partition.suspend();
        partition
            .maintain(|log, _| log.flush_now())
            .map_err(|error| recover(error.into()))?
            .map_err(|error| recover(error.into()))?;
        let mut records = first_entries(*id, *replica, partition).map_err(recover)?;
        // From now on the journal keeps it.
        let mark = partition.remote().map(Arc::new);
        records.extend(mark.map(|mark| Record::Remote(*id, mark)));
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

    /// The instance itself, for measurements and tests.
    #[must_use]
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Gives a group that never had one its first voters. Every one of them may call it with the same
    /// set; where there is a membership already it does nothing.
    ///
    /// # Errors
    /// This replica is not among the voters, or has stopped.
    pub async fn initialize(&self, voters: BTreeSet<ReplicaId>) -> Result<(), GroupError> {
        match self.raft.initialize(voters).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => {
                Err(GroupError::Refused(self.id(), error.to_string()))
            }
            Err(RaftError::Fatal(error)) => Err(self.stopped(&error)),
        }
    }

    /// Whether the group has, or had, a membership.
    ///
    /// # Errors
    /// The group has stopped.
    pub async fn is_initialized(&self) -> Result<bool, GroupError> {
        self.raft.is_initialized().await.map_err(|error| self.stopped(&error))
    }

    /// Gives a batch to the log. Its submission says what becomes of it.
    pub fn propose(&self, proposal: Arc<Proposal>) {
        self.pump.propose(proposal);
    }

    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.log.leadership()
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

    /// Has the whole log read through at the next start: what is not as it was written is cut, and got
    /// back from the peers.
    ///
    /// # Errors
    /// The journal's.
    pub async fn verify_at_next_start(&self) -> Result<(), GroupError> {
        Ok(self.log.journal.commit(&[Record::Verify(self.id())]).await?)
    }

    /// Why the instance ended by itself: its log or journal met an error. The listeners of
    /// [`Self::on_leadership`] hear of nobody leading at that moment. After [`Self::stop`] it may be
    /// started again on the same partition, unless that is offline.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.log.failure()
    }

    /// Calls `listener` with the leadership as it is, and with every change of it.
    pub fn on_leadership(&self, listener: LeadershipListener) {
        self.log.listen(listener);
    }

    /// Asks for an election, after a pre-vote. Nothing happens where this replica has no vote, or
    /// while a leader's lease may be valid.
    pub async fn elect(&self) {
        if !self.may_stand() {
            return;
        }
        if let Err(error) = self.raft.trigger().elect(true).await {
            tracing::debug!(group = %self.id(), %error, "no election");
        }
    }

    /// Renews the lease, where this replica leads.
    pub async fn heartbeat(&self) {
        if let Err(error) = self.raft.trigger().heartbeat().await {
            tracing::debug!(group = %self.id(), %error, "no heartbeat");
        }
    }

    /// Where the followers are; empty where this replica does not lead. The more often it is asked,
    /// the more exact is `caught_up`: a follower counts as caught up at the time of the look before,
    /// if it has by now what the log had then (Kafka's rule for the ISR).
    #[must_use]
    pub fn followers(&self) -> Vec<FollowerProgress> {
        self.look(MonoTime::default())
    }

    /// Since when this replica leads, at most since it was first asked.
    pub(super) fn led_since(&self, now: MonoTime) -> MonoTime {
        let epoch = self.leadership().epoch;
        let mut progress = self.progress.lock();
        match progress.since {
            Some((of, at)) if of == epoch => at,
            // What was known of followers is of another leadership.
            _ => {
                *progress = Progress { since: Some((epoch, now)), ..Progress::default() };
                now
            }
        }
    }

    /// The same, where at `still` the log ended as it did at the look before, if that was earlier.
    pub(super) fn look(&self, still: MonoTime) -> Vec<FollowerProgress> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else {
            *self.progress.lock() = Progress::default();
            return Vec::new();
        };
        let voters: BTreeSet<ReplicaId> = metrics.membership_config.voter_ids().collect();
        let now = self.log.now().mono;
        let end = self.log.partition.log_end();
        let mut progress = self.progress.lock();
        let looked = progress.looked.map(|(at, end)| (at.max(still), end));
        let matched = |index: u64| self.log.end_at_least(index).unwrap_or(Offset::ZERO);
        let mut followers = Vec::new();
        for (replica, log_id) in replication {
            if *replica == self.replica() {
                continue;
            }
            // One that never answered has nothing, also of an empty log.
            let answered = log_id.is_some();
            let matched = log_id.as_ref().map_or(Offset::ZERO, |id| matched(id.index));
            if answered && matched >= end {
                progress.caught_up.insert(*replica, now);
            } else if let Some((at, then)) = looked.filter(|_| answered)
                && matched >= then
            {
                progress.caught_up.insert(*replica, at);
            }
            followers.push(FollowerProgress {
                replica: *replica,
                voter: voters.contains(replica),
                matched,
                caught_up: progress.caught_up.get(replica).copied(),
            });
        }
        progress.looked = Some((now, end));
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
            return Err(GroupError::Refused(self.id(), text));
        }
        if offset > marks.log_start {
            self.renewed().await?;
            let written =
                self.unless_suspended(self.raft.client_write(Batch::LogStart(offset))).await?;
            written.map_err(|error| self.refused(&error))?;
        }
        Ok(self.log.partition.watermarks().log_start)
    }

    /// Returns once it is certain that nobody else has led until now: at once while the lease lasts,
    /// else after a round to the voters.
    ///
    /// # Errors
    /// Not the leader, or a majority does not say so within a lease's time.
    pub async fn confirm(&self) -> Result<(), GroupError> {
        let asked = self.raft.get_read_log_id(openraft::ReadPolicy::LeaseRead);
        match self.unless_suspended(asked).await? {
            Ok(_) => Ok(()),
            Err(_) => self.renewed().await,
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

    /// Makes sure that a write is not refused for a lapsed lease.
    pub(super) async fn renewed(&self) -> Result<(), GroupError> {
        if self.leadership().leader != Some(self.replica()) {
            return Err(GroupError::NotLeader(self.id()));
        }
        let asked = self.raft.get_read_log_id(openraft::ReadPolicy::ReadIndex);
        match tokio::time::timeout(self.lease, asked).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => {
                // Nobody else notices, and the driver starts again what it knows to have ended.
                if let RaftError::Fatal(Fatal::Panicked) = error {
                    self.log.note_failure("its instance panicked");
                }
                Err(self.refused(&error))
            }
            Err(_) => Err(GroupError::Refused(self.id(), "a majority does not answer".to_owned())),
        }
    }

    /// Ends the instance. Everything that was durable is there when the group is started again.
    pub async fn stop(&self) {
        self.pump.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::debug!(group = %self.id(), %error, "the instance had ended");
        }
        self.log.anchor();
        self.log.note_stopped();
        self.log.partition.leave_group();
    }

    /// For how long a leader may still count on what this replica answered it before it was started. openraft
    /// forgets the lease with the process, and what the leader reads by it would be out of date.
    pub(super) fn bound(&self) -> Duration {
        self.bound_until.since(self.log.now().mono)
    }

    /// The answer of a replica that forgot what it promised, or is bound to a leader still, unless that one
    /// lets go; `None` from all others.
    pub(super) fn no_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Option<VoteResponse<TypeConfig>> {
        let asked = request.vote;
        let candidate = asked.leader_id.voted_for;
        let is_leader = self.log.vote().is_some_and(|of| of.leader_id.voted_for == candidate);
        let bound = !request.leadership_transfer && !is_leader && !self.bound().is_zero();
        if self.log.may_vote() && !bound {
            return None;
        }
        let last = self.log.with_map(|map| map.last().map(|point| point.log_id()));
        let mut vote = self.log.vote().unwrap_or(asked);
        // What it led, it leads no more.
        vote.committed &= vote.leader_id.voted_for != self.replica();
        Some(VoteResponse::new(vote, last, false))
    }

    /// Whether it remembers all that it promised, and so may lead.
    pub(super) fn may_lead(&self) -> bool {
        self.log.may_vote()
    }

    /// Whether it may stand for election by itself, without a leader that hands over.
    pub(super) fn may_stand(&self) -> bool {
        self.may_lead() && self.bound().is_zero() && !self.disk.hangs()
    }

    /// Lets go of the entries whose records all lie below `offset`, as far as they are applied: a
    /// follower that lacks them is told where the log goes on instead.
    pub fn settle(self: &Arc<Self>, offset: Offset) {
        let group = Arc::clone(self);
        self.runtime.spawn(async move {
            let point = group.log.find_ending_by(offset).await.unwrap_or_else(|error| {
                tracing::warn!(group = %group.id(), %offset, %error, "entries are not purged");
                None
            });
            let applied = group.log.applied.lock().last;
            if point.zip(applied).is_none_or(|(point, applied)| point.index > applied.index) {
                return;
            }
            *group.log.snapshot_target.lock() = point;
            if let Err(error) = group.raft.trigger().snapshot().await {
                tracing::debug!(group = %group.id(), %error, "no snapshot");
            }
        });
    }

    /// The same for the sake of compaction, where no replica that keeps up would need a snapshot for it.
    pub fn settle_when_passed(self: &Arc<Self>, offset: Offset) {
        let now = self.log.now().mono;
        let behind = self.followers().into_iter().any(|follower| {
            let keeps_up = follower.caught_up.is_some_and(|at| now.since(at) <= self.lag_max);
            keeps_up && follower.matched < offset
        });
        if !behind {
            self.settle(offset);
        }
    }

    pub(super) fn stopped(&self, error: &impl std::fmt::Display) -> GroupError {
        GroupError::Stopped(self.id(), error.to_string())
    }

    pub(super) fn refused(&self, error: &impl std::fmt::Display) -> GroupError {
        GroupError::Refused(self.id(), error.to_string())
    }
}

/// What the journal has to say of a log that had one replica until now: its batches are the entries from
/// index 1 on, after a membership of that one replica, and all of them are applied.
fn first_entries(
    id: GroupId,
    replica: ReplicaId,
    partition: &Partition,
) -> Result<Vec<Record>, RecoverError> {
    if partition.inspect(|log, _| log.settings().cleanup.compacts())? {
        return purged_entries(id, replica, partition);
    }
    partition.inspect(|log, marks| {
        let (mut first, mut count) = (None, 0);
        let (mut last_term, mut end) = (0, log.log_end());
        log.headers(log.log_start(), |header| {
            first.get_or_insert(header.base_offset);
            count += 1;
            last_term = u64::try_from(header.leader_epoch.get()).unwrap_or(0);
            end = header.next_offset();
            ControlFlow::Continue(())
        })?;
        let start = Point { index: 0, term: 0, end: first.unwrap_or(marks.log_end) };
        let voters = Membership::new_with_defaults(vec![BTreeSet::from([replica])], []);
        let members = StoredMembership::new(Some(start.log_id()), voters);
        let latest = log.latest_epoch().map_or(0, |epoch| u64::try_from(epoch.get()).unwrap_or(0));
        let mut records =
            vec![Record::Purge(id, start, members), Record::Vote(id, Vote::new(latest, replica))];
        if count > 0 {
            records.push(Record::Anchor(id, Point { index: count, term: last_term, end }));
        }
        Ok(records)
    })?
}

/// The same of a log that is, or was, compacted: its batches are no entries, as they have gaps and may be
/// merged. Other replicas get it as a snapshot.
fn purged_entries(
    id: GroupId,
    replica: ReplicaId,
    partition: &Partition,
) -> Result<Vec<Record>, RecoverError> {
    Ok(partition.inspect(|log, marks| {
        let latest = log.latest_epoch().map_or(0, |epoch| u64::try_from(epoch.get()).unwrap_or(0));
        let start = Point { index: 0, term: latest, end: marks.log_end };
        let voters = Membership::new_with_defaults(vec![BTreeSet::from([replica])], []);
        let members = StoredMembership::new(Some(start.log_id()), voters);
        vec![Record::Purge(id, start, members), Record::Vote(id, Vote::new(latest, replica))]
    })?)
}
