//! The journal's record types and their encoding.
//!
//! Decoding never panics, and its allocations are bounded by the input size. `state.rs` applies the records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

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
    while let Some((len, tail)) = rest.split_first_chunk() {
        let (body, next) = tail.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        visit(&Record::decode(body)?);
        rest = next;
    }
    rest.is_empty().then_some(())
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
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader(bytes);
        let kind = reader.byte()?;
        let topic = Uuid::from_bytes(reader.array()?);
        let partition = PartitionId(i32::from_le_bytes(reader.array()?));
        let group = GroupId { topic, partition };
        let record = match kind {
            VOTE => {
                let term = reader.u64()?;
                let mut vote = Vote::new(term, reader.replica()?);
                vote.committed = reader.byte()? == 1;
                Self::Vote(group, vote)
            }
            RECORDLESS => {
                let EntryPosition { index, term, end } = reader.point()?;
                Self::Recordless(
                    group,
                    index,
                    Recordless { term, offset: end, kind: reader.kind()? },
                )
            }
            TRUNCATE => Self::Truncate(group, reader.u64()?),
            PURGE => Self::Purge(group, reader.point()?, reader.stored_membership()?),
            INSTALLED => Self::Installed(group, reader.point()?, reader.stored_membership()?),
            EMPTIED => Self::Emptied(group),
            LOG_START_RECORD => Self::LogStart(group, reader.offset()?),
            ANCHOR => Self::Anchor(group, reader.point()?),
            FORGET => Self::Forget(group),
            REMOVED => Self::Removed(group, reader.point()?),
            SYNCED => Self::Synced(group, reader.offset()?),
            ENTRIES_LOST => Self::EntriesLost(group, reader.u64()?),
            VERIFY => Self::Verify(group),
            IDENTITY => {
                let key = Uuid::from_bytes(reader.array()?);
                let formation = u32::from_le_bytes(reader.array()?);
                let move_id = Uuid::from_bytes(reader.array()?);
                Self::Identity(group, Identity { key, formation, move_id })
            }
            MOVED => {
                let stage = match reader.byte()? {
                    0 => MoveStage::Begun,
                    1 => MoveStage::Done,
                    2 => MoveStage::Cancelled,
                    _ => return None,
                };
                Self::Moved(group, stage)
            }
            REMOTE => Self::Remote(group, reader.remote_state()?),
            _ => return None,
        };
        reader.0.is_empty().then_some(record)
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

/// The unread bytes of a record.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    fn byte(&mut self) -> Option<u8> {
        Some(self.array::<1>()?[0])
    }

    fn count(&mut self) -> Option<usize> {
        Some(u16::from_le_bytes(self.array()?).into())
    }

    fn u64(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.array()?))
    }

    fn offset(&mut self) -> Option<Offset> {
        Some(Offset(i64::from_le_bytes(self.array()?)))
    }

    fn replica(&mut self) -> Option<ReplicaId> {
        let node = NodeId(i32::from_le_bytes(self.array()?));
        Some(ReplicaId { node, directory: Uuid::from_bytes(self.array()?) })
    }

    fn replicas(&mut self) -> Option<BTreeSet<ReplicaId>> {
        (0..self.count()?).map(|_| self.replica()).collect()
    }

    fn point(&mut self) -> Option<EntryPosition> {
        Some(EntryPosition { index: self.u64()?, term: self.u64()?, end: self.offset()? })
    }

    fn kind(&mut self) -> Option<RecordlessKind> {
        match self.byte()? {
            BLANK => Some(RecordlessKind::Blank),
            MEMBERSHIP => Some(RecordlessKind::Membership(self.members()?)),
            LOG_START => Some(RecordlessKind::LogStart(self.offset()?)),
            REMOTE_STATE => Some(RecordlessKind::Remote(self.remote_state()?)),
            _ => None,
        }
    }

    fn remote_state(&mut self) -> Option<Arc<RemoteState>> {
        let len = self.count()?;
        let (remote, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        RemoteState::decode(remote).map(Arc::new)
    }

    fn members(&mut self) -> Option<Membership> {
        let configs: Vec<_> = (0..self.count()?).map(|_| self.replicas()).collect::<Option<_>>()?;
        let nodes: BTreeMap<_, _> =
            self.replicas()?.into_iter().map(|r| (r, EmptyNode {})).collect();
        if configs.is_empty() && nodes.is_empty() {
            return Some(Membership::default());
        }
        Membership::new(configs, nodes).ok()
    }

    fn stored_membership(&mut self) -> Option<StoredMembership> {
        let id = match self.byte()? {
            0 => None,
            1 => {
                let term = self.u64()?;
                Some(LogId { leader_id: CommittedLeaderId::new(term), index: self.u64()? })
            }
            _ => return None,
        };
        Some(StoredMembership::new(id, self.members()?))
    }
}
