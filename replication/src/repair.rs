//! Decides what a damaged replica does next. `docs/design/integrity.md` shows the repair task's part of the
//! decision as a table. The rules for a starting replica are only here.
//!
//! A starting replica and the repair task gather [`Facts`], and carry out the [`Step`] that [`next_step`]
//! returns. This module uses no disk, network or clock.
//!
//! Invariant: a step removes readable records only if another copy was verified, or an operator has accepted
//! their loss. The exception is a log that ends before its purge point, which no entry can follow.

#[cfg(test)]
mod tests;

use ottla_storage::AfterDamage;

/// What is wrong with a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DamageKind {
    /// Its files end before the durable offset.
    EndsEarly,
    /// The last segment with records is corrupt, or contradicts the journal.
    InLastSegment,
    /// The same, or a gap, before further segments.
    InEarlierSegment,
    /// It has intact messages from before Kafka 0.11.
    OldFormat,
    /// Segment files are missing.
    MissingSegments { is_compacted: bool },
    /// The same, but their records are deleted or in tiered storage.
    MissingUnneededSegments,
    /// The journal has no entry to continue with after missing segments.
    NoJournalPosition { is_log_empty: bool },
    /// `is_elected` if an unclean election has just chosen it to continue after the uploaded records.
    EndsBeforePurgePoint { is_elected: bool },
    /// An inspection found the exact ranges.
    Ranges,
    /// An inspection found no range: the files were repaired since the log was opened.
    Repaired,
    /// An inspection found no range, and reopening did not help: the log contradicts its journal.
    Unlocated,
}

impl From<&AfterDamage> for DamageKind {
    fn from(after: &AfterDamage) -> Self {
        match after {
            AfterDamage::Nothing => Self::EndsEarly,
            AfterDamage::RestOfSegment(_) => Self::InLastSegment,
            AfterDamage::LaterSegments(_) | AfterDamage::SegmentsFrom(_) => Self::InEarlierSegment,
            AfterDamage::OldFormat(_) => Self::OldFormat,
        }
    }
}

/// What is known of the other replicas and the object store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Copies {
    NotAsked,
    /// The result of [`Step::Copy`].
    Asked(CopyOutcome),
    /// [`Step::Rebuild`] failed.
    NotMerged(RebuildFailure),
    /// One of them was read whole, and can replace all records that a truncation removes.
    Verified,
}

/// The result of asking for a range. Of several results, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CopyOutcome {
    NoCopy,
    /// A source did not respond, or the local disk failed.
    Unknown,
    /// A source has the offsets, but not the same batches.
    Differs,
    /// At least the first batch was repaired, or the segment has changed.
    Progress,
}

/// Why a rebuild failed. A replica is unusable if its release cannot serve a rebuild, or if it lacks part of
/// the damaged replica's history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RebuildFailure {
    /// A log was compacted or truncated meanwhile.
    LogChanged,
    /// A disk or the store failed, or the replica was busy.
    Interrupted,
    /// The journal does not know that the changed records are committed.
    Uncommitted,
    /// The sources lack a record.
    Incomplete,
    /// The same, and a follower is unusable.
    FollowerUnusable,
    /// The same, and the leader is unusable.
    LeaderUnusable,
    /// No source can help.
    Impossible,
}

/// The state of the damaged replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// A log without a Raft group is being opened.
    OpeningSole,
    /// Its Raft group is starting.
    Starting,
    /// It is in service, with or without a group.
    Running(Leader),
    /// Its group failed to start because of the damage.
    Stopped(Leader),
    /// The metadata log, before the node joins its cluster.
    JoiningMetadata,
    /// The metadata log, whose image is in memory.
    RunningMetadata,
}

/// The node that is known to lead the replica's group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Leader {
    Here,
    Elsewhere,
    Unknown,
}

/// Everything that the decision depends on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    pub damage: DamageKind,
    pub copies: Copies,
    pub role: Role,
    /// Whether the damage is in a range whose loss an operator has accepted.
    pub is_accepted: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Changes nothing. A starting group fails, and the repair task tries again later.
    Wait,
    /// Overwrites the damaged bytes with the same batches from a replica or the store.
    Copy,
    /// Inspects the log again, after reopening it and restarting its group if they need that.
    Reopen,
    /// Merges all copies into a new log.
    Rebuild,
    /// Writes the metadata image as a snapshot, which replaces the damaged segment.
    Snapshot,
    /// Replaces a range with empty batches.
    GiveUp,
    /// Hands over to a verified replica, because only a follower can be truncated.
    TransferLeadership,
    /// Has the leader verify its whole log.
    VerifyLeader,
    /// Looks for one replica, or the backup, that has all records of this one intact.
    VerifyAnyCopy,
    /// Truncates at the damage, and keeps the removed records until the replica has caught up.
    Truncate,
    /// Truncates at the damage, and keeps nothing.
    Discard,
    /// As [`Self::Truncate`], for the whole log.
    Empty,
    /// Continues without the missing segments.
    SkipSegments,
    /// Restarts the log at its purge point.
    SkipToPurgePoint,
}

#[must_use]
pub fn next_step(facts: Facts) -> Step {
    use CopyOutcome::{Differs, NoCopy, Progress};
    use DamageKind::*;
    use RebuildFailure::{FollowerUnusable, Impossible, LeaderUnusable, Uncommitted};
    use {Copies::*, Leader::*, Role::*};

    let Facts { damage, copies, role, is_accepted } = facts;
    match (role, damage, copies) {
        (OpeningSole | Starting, EndsEarly | InLastSegment, _) if is_accepted => Step::Discard,
        (OpeningSole | Starting, MissingSegments { .. }, _) if is_accepted => Step::SkipSegments,
        // Retention could have deleted them, and no other replica has them.
        (OpeningSole, MissingSegments { is_compacted: false }, _) => Step::SkipSegments,
        (Starting, MissingUnneededSegments, _) => Step::SkipSegments,
        // Consent alone never removes whole segments: moving the damaged file away keeps them.
        (Starting, InEarlierSegment, Verified) if is_accepted => Step::Discard,
        (Starting, EndsEarly, _) => Step::Truncate,
        (Starting, InLastSegment | InEarlierSegment | OldFormat, Verified) => Step::Truncate,
        (Starting, MissingSegments { .. } | NoJournalPosition { .. }, Verified) => Step::Empty,
        // An empty log has no record to protect, and an election may need its replica.
        (Starting, NoJournalPosition { is_log_empty: true }, _) => Step::Empty,
        (Starting, EndsBeforePurgePoint { is_elected: true }, _) => Step::SkipToPurgePoint,
        // Only a snapshot can refill it. Even if the records are uploaded, it lacks the producers' state.
        (Starting, EndsBeforePurgePoint { is_elected: false }, _) => Step::Empty,
        (OpeningSole | Starting, ..) => Step::Wait,

        (JoiningMetadata, _, NotAsked) | (_, Ranges, NotAsked) => Step::Copy,
        (_, Repaired, _) | (_, _, Asked(Progress)) => Step::Reopen,
        (JoiningMetadata, EndsEarly, _) | (JoiningMetadata, _, Verified) => Step::Truncate,
        (JoiningMetadata, ..) if is_accepted => Step::Truncate,
        (JoiningMetadata, ..) => Step::VerifyLeader,
        (_, Ranges, Asked(_)) if is_accepted => Step::GiveUp,
        (RunningMetadata, Ranges, Asked(NoCopy | Differs)) => Step::Snapshot,
        (Running(_), Ranges, Asked(Differs)) | (Stopped(_), Ranges, Asked(_)) => Step::Rebuild,

        // No further rebuild can succeed. Only a running group still learns what is committed.
        (Running(Here), Ranges, NotMerged(Impossible | FollowerUnusable)) => {
            Step::TransferLeadership
        }
        (Running(Elsewhere), Ranges, NotMerged(Impossible | LeaderUnusable))
        | (Stopped(Elsewhere), Ranges, NotMerged(Impossible | LeaderUnusable | Uncommitted))
        | (Stopped(Elsewhere), Unlocated, NotAsked) => Step::VerifyLeader,
        // An election may need this replica.
        (Stopped(Unknown), Ranges, NotMerged(Impossible | Uncommitted))
        | (Stopped(Unknown), Unlocated, NotAsked) => Step::VerifyAnyCopy,
        (Running(Elsewhere) | Stopped(Elsewhere | Unknown), _, Verified) => Step::Truncate,
        (Running(_) | Stopped(_) | RunningMetadata, ..) => Step::Wait,
    }
}
