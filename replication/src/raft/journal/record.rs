//! The journal's record types and their encoding.
//!
//! Decoding never panics, and its allocations are bounded by the input size. `state.rs` applies the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Buf as _;
use openraft::impls::EmptyNode;
use ottla_protocol::model::{NodeId, Offset, PartitionId, Uuid};

use crate::partition::remote::RemoteState;
use crate::raft::{
    CommittedLeaderId, GroupId, LogId, Membership, ReplicaId, StoredMembership, Vote,
};

/// One change to the persistent state of a group's replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Record {
    /// This replica's vote, or the leader that it follows.
    Vote(GroupId, Vote),
    /// An entry that has no batch.
    Recordless(GroupId, u64, Recordless),
    /// Removes the recordless entries and anchors from this index on.
    Truncate(GroupId, u64),
    /// Purges the entries up to this point, and stores the membership at that point.
    Purge(GroupId, EntryPosition, StoredMembership),
    /// A fully durable snapshot that ends with this entry replaced the log. All state about the old log's
    /// entries is void.
    Installed(GroupId, EntryPosition, StoredMembership),
    /// The log was emptied because it lost records that peers no longer have as entries. A snapshot must
    /// restore it.
    Emptied(GroupId),
    /// The group deleted the records below this offset (DeleteRecords).
    LogStart(GroupId, Offset),
    /// A committed entry with its end offset: the applied point, and a starting point for scans.
    Anchor(GroupId, EntryPosition),
    /// The log was durable up to this offset when this was written. Missing records below it are damage.
    Synced(GroupId, Offset),
    /// This replica lost acknowledged entries of terms up to this one. It grants no vote until it has an
    /// entry of a later term.
    EntriesLost(GroupId, u64),
    /// A corrupt batch was read, so the next start must verify the whole log. [`Record::EntriesLost`] clears
    /// this.
    Verify(GroupId),
    /// Drops all state of the group.
    Forget(GroupId),
    /// The replica was removed from this directory, and its last entry was no later than this point. The
    /// index is that of the last entry without a batch. If the replica returns, it starts empty.
    Removed(GroupId, EntryPosition),
    /// The id that the replica uses instead of its directory's id.
    Identity(GroupId, Identity),
    /// The replica moves to another directory, together with its votes.
    Moved(GroupId, MoveStage),
    /// The remote state as of the applied entries.
    Remote(GroupId, Arc<RemoteState>),
}

/// A replica's identity in its group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    pub key: Uuid,
    /// The group's formation number when the replica joined it.
    pub formation: u32,
    /// The id of the move that brought the replica here; nil if there was none.
    pub move_id: Uuid,
}

/// The stage of a replica's move to another directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveStage {
    /// The log may already be in another directory. A log that is created here from now on belongs to a
    /// different replica.
    Begun,
    /// The replica is in the other directory, with all its journal state.
    Done,
    /// The replica did not move.
    Cancelled,
}

/// An entry, and the offset after its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryPosition {
    pub index: u64,
    pub term: u64,
    pub end: Offset,
}

impl EntryPosition {
    #[must_use]
    pub fn log_id(&self) -> LogId {
        LogId { leader_id: CommittedLeaderId::new(self.term), index: self.index }
    }
}

/// An entry without a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recordless {
    pub term: u64,
    /// The log end at this entry, which is the base offset of the next batch.
    pub offset: Offset,
    pub kind: RecordlessKind,
}

/// The content of an entry without a batch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordlessKind {
    Blank,
    Membership(Membership),
    /// Deletes the records below this offset on every replica.
    LogStart(Offset),
    /// Updates the remote state.
    Remote(Arc<RemoteState>),
}

impl RecordlessKind {
    /// Turns a remote state entry into a blank entry if it is older than the committed `generation`, which
    /// replaces it completely. So old states take no space, however many there were.
    pub fn supersede(&mut self, generation: u64) {
        if matches!(self, Self::Remote(remote) if remote.generation < generation) {
            *self = Self::Blank;
        }
    }
}

const VOTE: u8 = 1;
const RECORDLESS: u8 = 2;
const TRUNCATE: u8 = 3;
const PURGE: u8 = 4;
const INSTALLED: u8 = 5;
const ANCHOR: u8 = 6;
const FORGET: u8 = 7;
const SYNCED: u8 = 8;
const ENTRIES_LOST: u8 = 9;
const VERIFY: u8 = 10;
const EMPTIED: u8 = 11;
const REMOVED: u8 = 12;
const LOG_START_RECORD: u8 = 13;
const IDENTITY: u8 = 16;
const MOVED: u8 = 15;
const REMOTE: u8 = 17;

/// Tags several length-prefixed records. Kept apart from the record kinds above, whose numbering continues.
const MULTI_RECORD: u8 = 255;

const BLANK: u8 = 0;
const MEMBERSHIP: u8 = 1;
const LOG_START: u8 = 2;
const REMOTE_STATE: u8 = 3;

/// Encodes `records` as the body of one frame.
pub(super) fn encode_all(records: &[Record], out: &mut Vec<u8>) {
    if let [one] = records {
        return one.encode(out);
    }
    out.push(MULTI_RECORD);
    for record in records {
        let head = out.len();
        out.extend_from_slice(&[0; size_of::<u32>()]);
        let body = out.len();
        record.encode(out);
        let len = (out.len() - body) as u32;
        out[head..body].copy_from_slice(&len.to_le_bytes());
    }
}

/// Calls `visit` for each record in a frame's body. Returns `None` if the bytes are invalid.
pub(super) fn decode_all(bytes: &[u8], mut visit: impl FnMut(&Record)) -> Option<()> {
    let Some(mut rest) = bytes.strip_prefix(&[MULTI_RECORD]) else {
        visit(&Record::decode(bytes)?);
        return Some(());
    };
    while !rest.is_empty() {
        let len = rest.try_get_u32_le().ok()? as usize;
        visit(&Record::decode(rest.split_off(..len)?)?);
    }
    Some(())
}

impl Record {
    #[must_use]
    pub const fn group(&self) -> GroupId {
        match self {
            Self::Vote(group, _)
            | Self::Recordless(group, ..)
            | Self::Truncate(group, _)
            | Self::Purge(group, ..)
            | Self::Installed(group, ..)
            | Self::Emptied(group)
            | Self::LogStart(group, _)
            | Self::Anchor(group, _)
            | Self::Removed(group, _)
            | Self::Synced(group, _)
            | Self::EntriesLost(group, _)
            | Self::Verify(group)
            | Self::Identity(group, _)
            | Self::Moved(group, _)
            | Self::Remote(group, _)
            | Self::Forget(group) => *group,
        }
    }

    /// Whether the record is only a hint for startup. Such a record may arrive late, from an instance that is
    /// stopping.
    pub(super) const fn is_hint(&self) -> bool {
        matches!(self, Self::Anchor(..) | Self::Synced(..) | Self::Verify(_))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let kind = match self {
            Self::Vote(..) => VOTE,
            Self::Recordless(..) => RECORDLESS,
            Self::Truncate(..) => TRUNCATE,
            Self::Purge(..) => PURGE,
            Self::Installed(..) => INSTALLED,
            Self::Emptied(_) => EMPTIED,
            Self::LogStart(..) => LOG_START_RECORD,
            Self::Anchor(..) => ANCHOR,
            Self::Synced(..) => SYNCED,
            Self::EntriesLost(..) => ENTRIES_LOST,
            Self::Verify(_) => VERIFY,
            Self::Forget(_) => FORGET,
            Self::Removed(..) => REMOVED,
            Self::Identity(..) => IDENTITY,
            Self::Moved(..) => MOVED,
            Self::Remote(..) => REMOTE,
        };
        out.push(kind);
        let group = self.group();
        out.extend_from_slice(group.topic.as_bytes());
        out.extend_from_slice(&group.partition.get().to_le_bytes());
        match self {
            Self::Vote(_, vote) => {
                out.extend_from_slice(&vote.leader_id.term.to_le_bytes());
                put_replica(out, vote.leader_id.voted_for);
                out.push(u8::from(vote.committed));
            }
            Self::Recordless(_, index, entry) => {
                put_point(
                    out,
                    &EntryPosition { index: *index, term: entry.term, end: entry.offset },
                );
                put_kind(out, &entry.kind);
            }
            Self::Truncate(_, first) => out.extend_from_slice(&first.to_le_bytes()),
            Self::Purge(_, point, members) | Self::Installed(_, point, members) => {
                put_point(out, point);
                put_stored_membership(out, members);
            }
            Self::Anchor(_, point) | Self::Removed(_, point) => put_point(out, point),
            Self::Synced(_, offset) | Self::LogStart(_, offset) => {
                out.extend_from_slice(&offset.get().to_le_bytes());
            }
            Self::EntriesLost(_, term) => out.extend_from_slice(&term.to_le_bytes()),
            Self::Identity(_, identity) => {
                out.extend_from_slice(identity.key.as_bytes());
                out.extend_from_slice(&identity.formation.to_le_bytes());
                out.extend_from_slice(identity.move_id.as_bytes());
            }
            Self::Moved(_, stage) => out.push(match stage {
                MoveStage::Begun => 0,
                MoveStage::Done => 1,
                MoveStage::Cancelled => 2,
            }),
            Self::Remote(_, remote) => put_remote_state(out, remote),
            Self::Verify(_) | Self::Forget(_) | Self::Emptied(_) => {}
        }
    }

    /// Decodes a record; `None` if the bytes are invalid.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let input = &mut bytes;
        let kind = input.try_get_u8().ok()?;
        let topic = get_uuid(input)?;
        let partition = PartitionId(input.try_get_i32_le().ok()?);
        let group = GroupId { topic, partition };
        let record = match kind {
            VOTE => {
                let term = input.try_get_u64_le().ok()?;
                let mut vote = Vote::new(term, get_replica(input)?);
                vote.committed = input.try_get_u8().ok()? == 1;
                Self::Vote(group, vote)
            }
            RECORDLESS => {
                let EntryPosition { index, term, end } = get_point(input)?;
                Self::Recordless(
                    group,
                    index,
                    Recordless { term, offset: end, kind: get_kind(input)? },
                )
            }
            TRUNCATE => Self::Truncate(group, input.try_get_u64_le().ok()?),
            PURGE => Self::Purge(group, get_point(input)?, get_stored_membership(input)?),
            INSTALLED => Self::Installed(group, get_point(input)?, get_stored_membership(input)?),
            EMPTIED => Self::Emptied(group),
            LOG_START_RECORD => Self::LogStart(group, get_offset(input)?),
            ANCHOR => Self::Anchor(group, get_point(input)?),
            FORGET => Self::Forget(group),
            REMOVED => Self::Removed(group, get_point(input)?),
            SYNCED => Self::Synced(group, get_offset(input)?),
            ENTRIES_LOST => Self::EntriesLost(group, input.try_get_u64_le().ok()?),
            VERIFY => Self::Verify(group),
            IDENTITY => {
                let key = get_uuid(input)?;
                let formation = input.try_get_u32_le().ok()?;
                let move_id = get_uuid(input)?;
                Self::Identity(group, Identity { key, formation, move_id })
            }
            MOVED => {
                let stage = match input.try_get_u8().ok()? {
                    0 => MoveStage::Begun,
                    1 => MoveStage::Done,
                    2 => MoveStage::Cancelled,
                    _ => return None,
                };
                Self::Moved(group, stage)
            }
            REMOTE => Self::Remote(group, get_remote_state(input)?),
            _ => return None,
        };
        input.is_empty().then_some(record)
    }
}

fn put_replica(out: &mut Vec<u8>, replica: ReplicaId) {
    out.extend_from_slice(&replica.node.get().to_le_bytes());
    out.extend_from_slice(replica.directory.as_bytes());
}

fn put_point(out: &mut Vec<u8>, point: &EntryPosition) {
    out.extend_from_slice(&point.index.to_le_bytes());
    out.extend_from_slice(&point.term.to_le_bytes());
    out.extend_from_slice(&point.end.get().to_le_bytes());
}

fn put_kind(out: &mut Vec<u8>, kind: &RecordlessKind) {
    match kind {
        RecordlessKind::Blank => out.push(BLANK),
        RecordlessKind::Membership(members) => {
            out.push(MEMBERSHIP);
            put_members(out, members);
        }
        RecordlessKind::LogStart(offset) => {
            out.push(LOG_START);
            out.extend_from_slice(&offset.get().to_le_bytes());
        }
        RecordlessKind::Remote(remote) => {
            out.push(REMOTE_STATE);
            put_remote_state(out, remote);
        }
    }
}

fn put_remote_state(out: &mut Vec<u8>, remote: &RemoteState) {
    let remote = remote.encoded();
    out.extend_from_slice(&(remote.len() as u16).to_le_bytes());
    out.extend_from_slice(&remote);
}

fn put_members(out: &mut Vec<u8>, members: &Membership) {
    let configs = members.get_joint_config();
    out.extend_from_slice(&(configs.len() as u16).to_le_bytes());
    for config in configs {
        out.extend_from_slice(&(config.len() as u16).to_le_bytes());
        config.iter().for_each(|replica| put_replica(out, *replica));
    }
    out.extend_from_slice(&(members.nodes().count() as u16).to_le_bytes());
    members.nodes().for_each(|(replica, _)| put_replica(out, *replica));
}

fn put_stored_membership(out: &mut Vec<u8>, stored: &StoredMembership) {
    match stored.log_id() {
        Some(id) => {
            out.push(1);
            out.extend_from_slice(&id.leader_id.term.to_le_bytes());
            out.extend_from_slice(&id.index.to_le_bytes());
        }
        None => out.push(0),
    }
    put_members(out, stored.membership());
}

fn get_uuid(input: &mut &[u8]) -> Option<Uuid> {
    input.try_get_u128().ok().map(Uuid::from_u128)
}

fn get_offset(input: &mut &[u8]) -> Option<Offset> {
    input.try_get_i64_le().ok().map(Offset)
}

fn get_replica(input: &mut &[u8]) -> Option<ReplicaId> {
    Some(ReplicaId { node: NodeId(input.try_get_i32_le().ok()?), directory: get_uuid(input)? })
}

fn get_replicas(input: &mut &[u8]) -> Option<BTreeSet<ReplicaId>> {
    (0..input.try_get_u16_le().ok()?).map(|_| get_replica(input)).collect()
}

fn get_point(input: &mut &[u8]) -> Option<EntryPosition> {
    let (index, term) = (input.try_get_u64_le().ok()?, input.try_get_u64_le().ok()?);
    Some(EntryPosition { index, term, end: get_offset(input)? })
}

fn get_kind(input: &mut &[u8]) -> Option<RecordlessKind> {
    match input.try_get_u8().ok()? {
        BLANK => Some(RecordlessKind::Blank),
        MEMBERSHIP => Some(RecordlessKind::Membership(get_members(input)?)),
        LOG_START => Some(RecordlessKind::LogStart(get_offset(input)?)),
        REMOTE_STATE => Some(RecordlessKind::Remote(get_remote_state(input)?)),
        _ => None,
    }
}

fn get_remote_state(input: &mut &[u8]) -> Option<Arc<RemoteState>> {
    let len = usize::from(input.try_get_u16_le().ok()?);
    RemoteState::decode(input.split_off(..len)?).map(Arc::new)
}

fn get_members(input: &mut &[u8]) -> Option<Membership> {
    let count = input.try_get_u16_le().ok()?;
    let configs: Vec<_> = (0..count).map(|_| get_replicas(input)).collect::<Option<_>>()?;
    let nodes: BTreeMap<_, _> =
        get_replicas(input)?.into_iter().map(|r| (r, EmptyNode {})).collect();
    if configs.is_empty() && nodes.is_empty() {
        return Some(Membership::default());
    }
    Membership::new(configs, nodes).ok()
}

fn get_stored_membership(input: &mut &[u8]) -> Option<StoredMembership> {
    let id = match input.try_get_u8().ok()? {
        0 => None,
        1 => {
            let leader_id = CommittedLeaderId::new(input.try_get_u64_le().ok()?);
            Some(LogId { leader_id, index: input.try_get_u64_le().ok()? })
        }
        _ => return None,
    };
    Some(StoredMembership::new(id, get_members(input)?))
}
