//! Resolves a replica's id after a move between log directories (KIP-113) or an unclean election.
//!
//! Decides which state the replica keeps and which it discards. It neither moves logs nor decides on unclean
//! elections.
//!
//! A replica that moves remains the same voter. Its votes and other journal state travel in its log's
//! directory, so they appear in the new log directory atomically with the log. The old log directory's id
//! cannot be reused for this group: a replica created there later is a different one, because it lacks the
//! votes.
//!
//! Invariants: at most one directory represents an id at any moment. An id that has voted is never used
//! without its votes.
//!
//! In a new formation all replicas have new ids. One of them starts the group from its log, or from the
//! backup if that is ahead. The others discard theirs, except for the records that it lacks. Unless it has
//! every committed record, the group's first entries abort the transactions that are open at its end.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, NodeId, Offset, Uuid};
use ottla_storage::IncomingLog;
use ottla_storage::log_dir::SetAsideCause;

use super::divergence::set_log_aside;
use super::group_log::{Clock, GroupLog, GroupLogParts, OnDamage, RecoverError, install_marker};
use super::journal::{
    EntryPosition, GroupRecords, Identity, MoveStage, Record, UNKNOWN_TERM, decode_frames,
    encode_frames,
};
use super::role::epoch_of;
use super::{Group, GroupError, GroupId, Journal, Membership, ReplicaId, StoredMembership, Vote};
use crate::partition::{Partition, UploadedLog};

/// The maximum number of records in one journal frame.
const RECORDS_PER_FRAME: usize = 1_024;

/// A group's new formation from the cluster metadata, as it applies to one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewFormation {
    /// Counts the formations of the group.
    pub number: u32,
    /// The replica's new id; `None` if the metadata refers to a replica in another directory instead.
    pub key: Option<Uuid>,
    /// The node whose replica starts the group.
    pub leader: NodeId,
    /// The highest known epoch of any earlier leader. `NONE` if there cannot have been one.
    pub epoch: LeaderEpoch,
    /// `None` if it was not recorded, as in a recovery of the cluster.
    pub elected: Option<ElectedLog>,
    /// The previous id of the elected replica, if it was recorded; nil if the group starts empty.
    pub elected_key: Option<Uuid>,
}

impl NewFormation {
    /// Whether it chose a sole replica's log that had no group, and so no id. A group must adopt that first.
    #[must_use]
    pub fn elects_log_without_group(&self, local: &LocalLog) -> bool {
        self.leader == local.node
            && self.elected_key.is_none()
            && matches!(self.elected, Some(ElectedLog::Partial { end, .. }) if end > Offset::ZERO)
            && local.partition.log_end() > Offset::ZERO
            && local.journal_state().has_no_history()
    }
}

/// What the log that starts a formation has of the previous formation's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectedLog {
    /// Every committed record.
    Complete,
    /// It ends at `end` in `term`, and all replicas agree on its records below `committed`.
    Partial { term: u64, end: Offset, committed: Offset },
}

/// Whether the partition's backup has later records than the replica that starts a formation.
#[derive(Debug)]
pub enum BackupCheck {
    /// It has none, or there is no backup.
    NotAhead,
    /// That replica fails with [`GroupError::AwaitsBackup`].
    Unknown,
    /// Its batches, which replace the log.
    Ahead(Box<IncomingLog>),
    /// Tiered storage has them. The log is replaced by this empty one, which begins after them.
    Uploaded(Box<IncomingLog>, UploadedLog),
}

/// A local log that is, or will become, a replica.
#[derive(Clone)]
pub struct LocalLog {
    pub id: GroupId,
    pub node: NodeId,
    /// The log directory that holds the partition.
    pub directory: Uuid,
    pub partition: Arc<Partition>,
    /// The journal of that directory.
    pub journal: Arc<Journal>,
    /// An id that has never been used.
    pub unused_id: Uuid,
    pub clock: Clock,
}

impl std::fmt::Debug for LocalLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LocalLog").field("id", &self.id).finish_non_exhaustive()
    }
}

impl LocalLog {
    fn replica(&self, key: Uuid) -> ReplicaId {
        ReplicaId { node: self.node, directory: key }
    }

    /// The arguments for opening this log as replica `me`, without a leader that could repair it.
    pub(crate) fn log_parts(&self, me: ReplicaId) -> GroupLogParts {
        let (partition, journal) = (Arc::clone(&self.partition), Arc::clone(&self.journal));
        let (clock, on_damage) = (Arc::clone(&self.clock), OnDamage::StayOffline);
        GroupLogParts { id: self.id, me, partition, journal, clock, on_damage }
    }

    fn journal_state(&self) -> GroupRecords {
        self.journal.group(self.id).unwrap_or_default()
    }

    fn is_move_source(&self) -> Result<bool, RecoverError> {
        Ok(self.partition.inspect(|log, _| log.is_move_source())??)
    }

    async fn set_identity(&self, key: Uuid, formation: u32) -> io::Result<()> {
        let identity = Identity { key, formation, move_id: Uuid::nil() };
        self.journal.commit(&[Record::Identity(self.id, identity)]).await
    }
}

/// The current id and formation number of the replica in a directory.
#[must_use]
pub fn identity_of(journal: &Journal, id: GroupId, directory: Uuid) -> (Uuid, u32) {
    let identity = journal.group(id).and_then(|known| known.identity);
    identity.map_or((directory, 0), |identity| (identity.key, identity.formation))
}

/// Determines a replica's id before its group starts. Imports the state from a move, and joins a new
/// formation if there is one. All changes are durable on return.
///
/// # Errors
/// A disk error, or log and journal are inconsistent.
pub async fn identify(
    local: &LocalLog,
    new_formation: Option<NewFormation>,
    backup: BackupCheck,
) -> Result<ReplicaId, GroupError> {
    let recover = |error| GroupError::Recover(local.id, error);
    import_raft_state(local).await.map_err(recover)?;
    if new_formation.is_some() && !local.partition.is_offline() {
        // The marker of a log that came from the backup has the replica's new id.
        install_marker::resume(local.id, &local.partition, &local.journal)
            .await
            .map_err(recover)?;
    }
    let known = local.journal_state();
    let empty = local.partition.log_end() == Offset::ZERO;
    if known.moved
        && empty
        && (known.has_no_history() || !local.is_move_source().map_err(recover)?)
    {
        // The previous replica moved out of this directory with its votes.
        tracing::info!(group = %local.id, key = %local.unused_id, "assigning a new replica id, because an earlier replica moved out of this directory");
        local.journal.commit(&[Record::Moved(local.id, MoveStage::Done)]).await?;
        local
            .set_identity(
                local.unused_id,
                new_formation.map_or(0, |new_formation| new_formation.number),
            )
            .await?;
        return Ok(local.replica(local.unused_id));
    }
    if known.moved && !local.partition.is_offline() {
        // The move was interrupted. This log now goes on, so it must outrank a copy that returns.
        local.journal.commit(&[Record::Moved(local.id, MoveStage::Cancelled)]).await?;
    }
    let (key, formation) = identity_of(&local.journal, local.id, local.directory);
    let Some(new_formation) = new_formation.filter(|new| new.number >= formation) else {
        return Ok(local.replica(key));
    };
    if new_formation.number == formation {
        abort_open_transactions(local, local.replica(key), new_formation).await?;
        return Ok(local.replica(key));
    }
    let is_blank = known.has_no_history() && empty;
    local.partition.require_group();
    let is_elected = |elected: Uuid| if elected.is_nil() { empty } else { elected == key };
    if new_formation.leader == local.node
        && !is_blank
        && !new_formation.elected_key.is_none_or(is_elected)
    {
        // A disk has returned in place of the elected replica's. It must not start the group a second time.
        discard_log(local, (local.unused_id, new_formation)).await?;
        return Ok(local.replica(local.unused_id));
    }
    let new = match new_formation.key {
        Some(given) => given,
        // This replica was created after the formation, and is empty.
        None if is_blank => key,
        None => local.unused_id,
    };
    let is_initial_voter =
        new_formation.leader == local.node && (new_formation.key.is_some() || !is_blank);
    if is_initial_voter {
        start_formation(local, key, (new, new_formation), backup).await?;
        abort_open_transactions(local, local.replica(new), new_formation).await?;
    } else if is_blank {
        local.set_identity(new, new_formation.number).await?;
    } else {
        discard_log(local, (new, new_formation)).await?;
    }
    Ok(local.replica(new))
}

/// Records that a stopped replica is about to leave its directory. From now on, no log that is created there
/// gets its id. If the move is interrupted, the original log keeps the id.
///
/// # Errors
/// The disk fails, or the partition is deleted.
pub async fn begin_departure(
    id: GroupId,
    partition: &Partition,
    journal: &Arc<Journal>,
) -> io::Result<()> {
    // Any other log shows by its records that it is the original.
    if partition.log_end() == Offset::ZERO {
        let marked = partition.inspect(|log, _| log.mark_as_move_source());
        marked.map_err(io::Error::other)?.map_err(io::Error::other)?;
    }
    journal.commit(&[Record::Moved(id, MoveStage::Begun)]).await
}

/// Encodes the state that travels with a moving log: the replica's journal records and the move's id.
#[must_use]
pub fn export_raft_state(
    journal: &Journal,
    id: GroupId,
    directory: Uuid,
    move_id: Uuid,
) -> Vec<u8> {
    let (key, formation) = identity_of(journal, id, directory);
    let mut known = journal.group(id).unwrap_or_default();
    known.moved = false;
    known.identity = None;
    let mut records = known.records(id);
    records.push(Record::Identity(id, Identity { key, formation, move_id }));
    encode_frames(&records)
}

/// Imports into the journal the state that came with a log from another directory.
async fn import_raft_state(local: &LocalLog) -> Result<(), RecoverError> {
    let Some(bytes) = local.partition.inspect(|log, _| log.read_move_state())?? else {
        return Ok(());
    };
    let decoded = decode_frames(&bytes).and_then(|records| match records.last() {
        Some(Record::Identity(id, identity)) if *id == local.id => Some((*identity, records)),
        _ => None,
    });
    let Some((identity, records)) = decoded else {
        let text =
            "the votes that moved with this replica from another directory are invalid".to_owned();
        return Err(RecoverError::Inconsistent(text));
    };
    if local.journal_state().identity != Some(identity) {
        let mut all = vec![Record::Forget(local.id)];
        all.extend(records);
        // The last record marks the import as complete. Without it, a restart repeats the import.
        for chunk in all.chunks(RECORDS_PER_FRAME) {
            local.journal.commit(chunk).await?;
        }
        tracing::info!(group = %local.id, "imported the Raft state of a moved replica");
    }
    // Remove the file before the replica votes: it must never be imported again.
    Ok(local.partition.inspect(|log, _| log.remove_move_state())??)
}

/// Makes a replica the only member of its group, with its current log or the backup's.
async fn start_formation(
    local: &LocalLog,
    before: Uuid,
    (key, new_formation): (Uuid, NewFormation),
    backup: BackupCheck,
) -> Result<(), GroupError> {
    let before = local.replica(before);
    let log = GroupLog::recover(local.log_parts(before))
        .await
        .map_err(|error| GroupError::Recover(local.id, error))?;
    let last = log.with_map(|map| map.last());
    let (start, end) = (log.partition.watermarks().log_start, log.partition.log_end());
    // Uploaded records that this replica lacks are in tiered storage, so the log restarts after them.
    let uploaded = log.partition.remote_state().map_or(Offset::ZERO, |remote| remote.uploaded);
    drop(log);
    let (mut backup, stored) = match backup {
        BackupCheck::Unknown if new_formation.elected != Some(ElectedLog::Complete) => {
            return Err(GroupError::AwaitsBackup(local.id));
        }
        BackupCheck::Unknown | BackupCheck::NotAhead => (None, None),
        BackupCheck::Ahead(mut log) => {
            // Compaction may have removed a producer's latest batches, and kept earlier ones.
            log.forget_producers();
            (Some(log), None)
        }
        BackupCheck::Uploaded(log, stored) => (Some(log), Some(stored)),
    };
    let end = backup.as_ref().map_or_else(|| end.max(uploaded), |log| log.manifest().next);
    let backup_epoch = backup.as_ref().and_then(|log| log.epoch_at(end.plus(-1)));
    let term =
        next_term(local, last, backup_epoch.unwrap_or(LeaderEpoch::NONE).max(new_formation.epoch));
    if local.journal_state().lost_term == Some(UNKNOWN_TERM) {
        // The election has accepted that loss, and the only member must be able to vote.
        local.journal.commit(&[Record::EntriesLost(local.id, term - 1)]).await?;
    }
    // An install marker counts only if it is past the purge point.
    let index = last.map_or(0, |last| last.index) + u64::from(backup.is_some());
    let mut point = EntryPosition { index, term, end };
    if let (Some(log), Some(stored)) = (&mut backup, &stored) {
        local.partition.prepare_continuation(log, stored, epoch_of(term), (local.clock)())?;
        point.end = log.manifest().next;
    }
    let me = local.replica(key);
    let voters = Membership::new_with_defaults(vec![BTreeSet::from([me])], []);
    let members = StoredMembership::new(Some(point.log_id()), voters);
    let identity = Identity { key, formation: new_formation.number, move_id: Uuid::nil() };
    if new_formation.epoch != LeaderEpoch::NONE {
        tracing::error!(
            group = %local.id, epoch = term + 1, %start, %end,
            "UNCLEAN ELECTION: this replica is now the only member of the group; records that other \
             replicas acknowledged beyond offset {end} are lost"
        );
    }
    // The identity comes last: without it, a restart repeats all of this.
    let (vote, identity) =
        (Record::Vote(local.id, Vote::new(term, me)), Record::Identity(local.id, identity));
    match backup {
        Some(log) => {
            let mut records = vec![Record::Installed(local.id, point, members), vote];
            records.extend(stored.map(|stored| Record::Remote(local.id, Arc::new(stored.state))));
            records.push(identity);
            install_backup(local, log, &records).await
        }
        None => Ok(local
            .journal
            .commit(&[Record::Purge(local.id, point, members), vote, identity])
            .await?),
    }
}

/// Aborts the transactions that are open at the end of the elected log, whose markers may be lost.
///
/// The markers are entries of the formation's own term, in which no replica leads. They are durable before
/// the group starts, so no client's batch precedes them, and the other replicas receive them like any entry.
/// After a crash this continues with the transactions that are still open.
async fn abort_open_transactions(
    local: &LocalLog,
    me: ReplicaId,
    formation: NewFormation,
) -> Result<(), GroupError> {
    let is_lossy = formation.elected != Some(ElectedLog::Complete);
    let Some(term) = local.journal_state().unstarted_term(me).filter(|_| is_lossy) else {
        return Ok(());
    };
    if local.partition.inspect(|log, _| log.abortable_transactions().is_empty()).unwrap_or(false) {
        return Ok(());
    }
    // Reconciles the log with the purge point, which may be past its end.
    let recovered = GroupLog::recover(local.log_parts(me)).await;
    drop(recovered.map_err(|error| GroupError::Recover(local.id, error))?);
    let aborted = local.partition.abort_open_transactions(epoch_of(term), (local.clock)());
    local
        .partition
        .log_aborted(&aborted.map_err(|error| GroupError::Recover(local.id, error.into()))?);
    Ok(())
}

/// Higher than any known term, so that earlier votes no longer bind any replica.
fn next_term(local: &LocalLog, last: Option<EntryPosition>, epoch: LeaderEpoch) -> u64 {
    let known = local.journal_state();
    let terms = [
        last.map(|last| last.term),
        known.vote.map(|vote| vote.leader_id.term),
        known.lost_term.filter(|term| *term != UNKNOWN_TERM),
        known.removed_at.map(|left| left.term),
        u64::try_from(epoch.get()).ok(),
    ];
    terms.into_iter().flatten().max().unwrap_or(0) + 1
}

/// Replaces the log as a snapshot does, so that the journal gets `records` even after a crash.
async fn install_backup(
    local: &LocalLog,
    mut log: Box<IncomingLog>,
    records: &[Record],
) -> Result<(), GroupError> {
    let (now, from, to) = ((local.clock)(), local.partition.log_end(), log.manifest().next);
    log.finish_from_batches(&encode_frames(records), now).map_err(io::Error::other)?;
    local.partition.replace_log(*log, now).map_err(io::Error::other)?;
    tracing::warn!(partition = %local.partition.name(), %from, %to,
        "recovered records from the backup that no remaining replica had");
    let recorded = install_marker::resume(local.id, &local.partition, &local.journal).await;
    recorded.map_err(|error| GroupError::Recover(local.id, error))
}

/// For a log of an earlier formation than `formation`: the first offset that the elected log may lack.
#[must_use]
pub fn first_lost_offset(
    partition: &Partition,
    known: &GroupRecords,
    formation: u32,
    elected: Option<ElectedLog>,
) -> Option<Offset> {
    let is_next = known.formation() + 1 == formation;
    match (elected.filter(|_| is_next), partition.inspect(|log, _| log.latest_epoch())) {
        (Some(ElectedLog::Complete), _) => None,
        (Some(ElectedLog::Partial { term, end, committed }), Ok(epoch)) => {
            let last_term = epoch.map_or(0, |epoch| u64::try_from(epoch.get()).unwrap_or(0));
            let last_end = partition.log_end().max(known.synced);
            ((last_term, last_end) > (term, end) && last_end > committed).then_some(committed)
        }
        _ => Some(Offset::ZERO),
    }
}

/// Discards a log that belongs to an earlier formation.
async fn discard_log(
    local: &LocalLog,
    (key, new_formation): (Uuid, NewFormation),
) -> Result<(), GroupError> {
    let marks = local.partition.watermarks();
    let known = local.journal_state();
    let committed = known.applied().map_or(Offset::ZERO, |point| point.end);
    let NewFormation { number, elected, .. } = new_formation;
    if let Some(from) = first_lost_offset(&local.partition, &known, number, elected) {
        let now = (local.clock)();
        local.partition.reopen_if_full(now).map_err(io::Error::other)?;
        set_log_aside(
            local.id,
            &local.partition,
            &local.journal,
            from,
            SetAsideCause::UncleanElection,
            now,
        )
        .await?;
    }
    // A node that rejoins a recovered cluster does not know the survivor's id.
    let source = match new_formation.leader {
        NodeId(..0) => "another node".to_owned(),
        node => format!("node {node}"),
    };
    tracing::error!(
        group = %local.id,
        log_start = %marks.log_start,
        log_end = %marks.log_end,
        "UNCLEAN ELECTION: the group was restarted from the replica of {source} while this one \
         was unavailable. The local log (offsets {} to {}, committed at least below {committed}) \
         is replaced by that of {source}",
        marks.log_start,
        marks.log_end
    );
    let nothing = EntryPosition { index: 0, term: 0, end: Offset::ZERO };
    let identity = Identity { key, formation: new_formation.number, move_id: Uuid::nil() };
    let records = [Record::Removed(local.id, nothing), Record::Identity(local.id, identity)];
    Ok(local.journal.commit(&records).await?)
}

/// A replica's state as a candidate in an unclean election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CandidateStatus {
    /// Term and index of its last entry.
    pub last: Option<(u64, u64)>,
    pub log_end: Offset,
    /// The replica knows that all records below this offset are committed.
    pub committed: Offset,
    /// The latest term that the replica has seen.
    pub epoch: LeaderEpoch,
    /// Whether the replica has all entries that it ever acknowledged.
    pub is_complete: bool,
    /// Two sets during a change of the voters, and none if the log has no membership.
    pub voter_sets: Vec<BTreeSet<ReplicaId>>,
    /// For each of those sets, whether the witness votes in it. Empty if it votes in none.
    pub witness_sets: Vec<bool>,
}

impl Group {
    /// This replica's state as a candidate in an unclean election.
    #[must_use]
    pub fn candidate_status(&self) -> CandidateStatus {
        let last = self.log.with_map(|map| map.last());
        let mut voter_sets = self.with_membership(|members| members.get_joint_config().clone());
        let witness_sets =
            Vec::from_iter(voter_sets.iter_mut().map(|voters| voters.remove(&ReplicaId::WITNESS)));
        CandidateStatus {
            last: last.map(|last| (last.term, last.index)),
            log_end: self.partition().log_end(),
            committed: self.partition().high_watermark(),
            epoch: self.leadership().epoch,
            is_complete: self.may_vote(),
            voter_sets,
            witness_sets: if witness_sets.contains(&true) { witness_sets } else { Vec::new() },
        }
    }
}
