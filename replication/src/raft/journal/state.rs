//! The in-memory copy of what the journal file stores for each Raft group: its vote, memberships, purge point
//! and the offsets of Raft indexes.
//!
//! Applies journal records to the state, and converts the state back into records. It accesses no files.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::Offset;

use super::anchors;
use super::record::{EntryPosition, Identity, MoveStage, Record, Recordless, RecordlessKind};
use crate::partition::remote::RemoteState;
use crate::raft::{GroupId, ReplicaId, StoredMembership, Vote};

/// The [`GroupRecords::lost_term`] of a replica whose journal has no vote. No later term can follow it.
pub(crate) const UNKNOWN_TERM: u64 = u64::MAX;

/// The persistent state of one replica of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupRecords {
    pub vote: Option<Vote>,
    /// The last purged entry, with the membership at that point.
    pub purged: Option<(EntryPosition, StoredMembership)>,
    pub recordless: BTreeMap<u64, Recordless>,
    /// Some committed entries by index: their terms and where their records end.
    pub anchors: BTreeMap<u64, (u64, Offset)>,
    /// The log was durable up to here at least.
    pub synced: Offset,
    /// This replica may have lost acknowledged entries of terms up to this one.
    pub lost_term: Option<u64>,
    /// Records below are deleted.
    pub log_start: Offset,
    /// The whole log must be verified before it is used.
    pub verify: bool,
    /// The replica was once removed from this directory, and had acknowledged entries up to this point.
    pub removed_at: Option<EntryPosition>,
    /// The replica has not returned since, so any log here does not belong to the group.
    pub is_removed: bool,
    /// The replica's identity, if it differs from its directory's id.
    pub identity: Option<Identity>,
    /// The replica that was here is, or may be, in another directory with its votes.
    pub moved: bool,
    /// The remote state as of the applied entries.
    pub remote: Option<Arc<RemoteState>>,
}

impl GroupRecords {
    /// The formation of the Raft group that this replica belongs to. The original group is 0.
    #[must_use]
    pub fn formation(&self) -> u32 {
        self.identity.map_or(0, |identity| identity.formation)
    }

    /// The term in which `me` became the only member of a new formation, until the group holds its first
    /// election in a later one.
    pub(in crate::raft) fn unstarted_term(&self, me: ReplicaId) -> Option<u64> {
        let (point, members) = self.purged.as_ref()?;
        let is_unstarted = self.vote == Some(Vote::new(point.term, me))
            && *members.log_id() == Some(point.log_id())
            && self.recordless.is_empty();
        is_unstarted.then_some(point.term)
    }

    /// The newest entry that is known to be committed.
    #[must_use]
    pub fn applied(&self) -> Option<EntryPosition> {
        let anchor = self.anchors.last_key_value();
        let anchor = anchor.map(|(index, (term, end))| EntryPosition {
            index: *index,
            term: *term,
            end: *end,
        });
        let purged = self.purged.as_ref().map(|(point, _)| *point);
        // An anchor can reach the journal after a purge beyond it.
        purged.into_iter().chain(anchor).max_by_key(|point| point.index)
    }

    /// The membership in effect at the entry with this index.
    #[must_use]
    pub fn membership_at(&self, index: u64) -> StoredMembership {
        let changed = self.recordless.range(..=index).rev().find_map(|(&index, entry)| {
            let RecordlessKind::Membership(members) = &entry.kind else { return None };
            let point = EntryPosition { index, term: entry.term, end: entry.offset };
            Some(StoredMembership::new(Some(point.log_id()), members.clone()))
        });
        changed.or_else(|| self.purged.clone().map(|(_, members)| members)).unwrap_or_default()
    }

    /// Corrects a checkpointed log start, which may be from before this replica was emptied.
    #[must_use]
    pub fn valid_log_start(&self, checkpointed: Offset) -> Offset {
        let purged = self.purged.as_ref().map(|(point, _)| point.end);
        let was_emptied =
            self.removed_at.is_some() || (self.lost_term.is_some() && purged.is_none());
        match purged {
            _ if !was_emptied => checkpointed,
            Some(purged) => checkpointed.min(purged.max(self.log_start)),
            // The group applies its own log start once it has recovered the entries.
            None => Offset::ZERO,
        }
    }

    /// Whether there is no state about a log or votes.
    #[must_use]
    pub fn has_no_history(&self) -> bool {
        let Self { identity, moved, .. } = *self;
        *self == Self { identity, moved, ..Self::default() }
    }

    /// The last entry that this replica may have acknowledged, given that its batches end at `end` and the
    /// last one has `term`. Only indexes in the journal are known, not those of later batches.
    #[must_use]
    pub fn last_acked(&self, term: u64, end: Offset) -> EntryPosition {
        let recordless = self.recordless.last_key_value();
        let recordless = recordless.map(|(index, entry)| (*index, entry.term));
        let purged = self.purged.as_ref().map(|(point, _)| (point.index, point.term));
        let anchor = self.anchors.last_key_value().map(|(index, (term, _))| (*index, *term));
        let known =
            [recordless, purged, anchor, self.removed_at.map(|left| (left.index, left.term))];
        let known = || known.into_iter().flatten();
        let index = known().map(|(index, _)| index).max().unwrap_or(0);
        let term = known().map(|(_, term)| term).fold(term, u64::max);
        EntryPosition { index, term, end: end.max(self.removed_at.map_or(end, |left| left.end)) }
    }

    /// [`Self::last_acked`] of a log that was durable up to `durable`. `None` while an earlier loss remains,
    /// because recovery has then lowered the recorded offsets.
    pub(in crate::raft) fn acknowledged(&self, durable: Offset) -> Option<EntryPosition> {
        let applied = self.applied()?;
        let end = durable.max(self.synced).max(applied.end);
        let position = self.last_acked(self.vote?.leader_id.term, end);
        self.lost_term.is_none_or(|lost| applied.term > lost).then_some(position)
    }

    fn apply(&mut self, record: &Record) {
        // A late hint from a stopped instance refers to a log that is no longer here.
        if (self.is_removed || self.moved) && record.is_hint() {
            return;
        }
        self.is_removed &=
            matches!(record, Record::Vote(..) | Record::Identity(..) | Record::Moved(..));
        match record {
            Record::Vote(_, vote) => self.vote = Some(*vote),
            Record::Recordless(_, index, entry) => {
                self.recordless.insert(*index, entry.clone());
            }
            Record::Truncate(_, first) => {
                // The durable offset may be in the truncated range. The caller records the part that is still
                // valid.
                self.synced = Offset::ZERO;
                self.recordless.split_off(first);
                self.anchors.split_off(first);
            }
            Record::Purge(_, point, members) => {
                // A replica purges only after its start has verified the log.
                self.verify = false;
                self.purge(*point, members);
            }
            Record::Installed(_, point, members) => {
                self.clear_log_state();
                self.purge(*point, members);
            }
            Record::Emptied(_) => {
                self.clear_log_state();
                self.purged = None;
            }
            Record::Remote(_, remote) => {
                let entries = self.recordless.values_mut();
                entries.for_each(|entry| entry.kind.supersede(remote.generation));
                self.remote = Some(Arc::clone(remote));
            }
            Record::Synced(_, offset) => self.synced = *offset,
            Record::EntriesLost(_, term) => {
                self.lost_term = Some(*term);
                self.verify = false;
            }
            Record::LogStart(_, offset) => self.log_start = self.log_start.max(*offset),
            Record::Verify(_) => self.verify = true,
            Record::Anchor(_, point) => anchors::insert(&mut self.anchors, *point),
            Record::Forget(_) => *self = Self::default(),
            Record::Removed(_, point) => {
                let Self { vote, lost_term, identity, moved, .. } = *self;
                let removed_at = Some(*point);
                *self = Self {
                    vote,
                    lost_term,
                    identity,
                    moved,
                    removed_at,
                    is_removed: true,
                    ..Self::default()
                };
            }
            Record::Identity(_, identity) => {
                self.identity = Some(*identity);
                self.moved = false;
            }
            Record::Moved(_, MoveStage::Begun) => self.moved = true,
            Record::Moved(_, MoveStage::Cancelled) => self.moved = false,
            Record::Moved(_, MoveStage::Done) => *self = Self { moved: true, ..Self::default() },
        }
    }

    /// Also clears the remote state: the replacement log brings its own, if any.
    fn clear_log_state(&mut self) {
        self.remote = None;
        self.synced = Offset::ZERO;
        self.recordless.clear();
        self.anchors.clear();
    }

    fn purge(&mut self, point: EntryPosition, members: &StoredMembership) {
        self.recordless = self.recordless.split_off(&(point.index + 1));
        self.anchors = self.anchors.split_off(&(point.index + 1));
        self.purged = Some((point, members.clone()));
    }

    /// The records that recreate this state.
    pub(in crate::raft) fn records(&self, group: GroupId) -> Vec<Record> {
        let mut records = Vec::new();
        records.extend(self.vote.map(|vote| Record::Vote(group, vote)));
        records.extend(self.lost_term.map(|term| Record::EntriesLost(group, term)));
        records.extend(self.identity.map(|identity| Record::Identity(group, identity)));
        records.extend(self.moved.then_some(Record::Moved(group, MoveStage::Begun)));
        if let Some(left) = self.removed_at {
            records.push(Record::Removed(group, left));
            records.extend((!self.is_removed).then_some(Record::Truncate(group, 0)));
        }
        let purged = self.purged.as_ref();
        records
            .extend(purged.map(|(point, members)| Record::Purge(group, *point, members.clone())));
        let recordless = self.recordless.iter();
        records.extend(recordless.map(|(i, entry)| Record::Recordless(group, *i, entry.clone())));
        let anchors = self.anchors.iter();
        records.extend(anchors.map(|(index, (term, end))| {
            Record::Anchor(group, EntryPosition { index: *index, term: *term, end: *end })
        }));
        if self.synced > Offset::ZERO {
            records.push(Record::Synced(group, self.synced));
        }
        if self.log_start > Offset::ZERO {
            records.push(Record::LogStart(group, self.log_start));
        }
        records.extend(self.verify.then_some(Record::Verify(group)));
        records.extend(self.remote.clone().map(|remote| Record::Remote(group, remote)));
        records
    }
}

/// All groups of a journal.
#[derive(Debug, Default)]
pub(super) struct State {
    groups: BTreeMap<GroupId, GroupRecords>,
}

impl State {
    pub(super) fn apply(&mut self, record: &Record) {
        let group = record.group();
        if matches!(record, Record::Forget(_)) {
            self.groups.remove(&group);
            return;
        }
        if record.is_hint() && !self.groups.contains_key(&group) {
            return;
        }
        self.groups.entry(group).or_default().apply(record);
    }

    pub(super) fn group(&self, group: GroupId) -> Option<&GroupRecords> {
        self.groups.get(&group)
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record> + '_ {
        self.groups.iter().flat_map(|(group, records)| records.records(*group))
    }
}
