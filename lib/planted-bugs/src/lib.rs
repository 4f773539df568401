//! The only list of planted bugs, which tests activate to prove that they would find them.
//!
//! `tests/simulation/tests/seeds/planted_bugs.rs` names the test that finds each one.
//! Invariant: a bug can be active only in a build with debug assertions and the feature `switch`. In any
//! other build every check is a constant `false`.

pub mod knobs;

macro_rules! planted_bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal,)*) => {
        /// A bug that this design is prone to, or that similar systems have had.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum PlantedBug {
            $($(#[$doc])* $bug,)*
        }

        impl PlantedBug {
            pub const ALL: &[Self] = &[$(Self::$bug,)*];

            /// Its name on the simulation's command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }
        }
    };
}

planted_bugs! {
    /// Records and Raft entries count as durable when they are only written.
    AckBeforeFsync = "ack-before-fsync",
    /// A producer's retried batch is appended again.
    NoDedup = "no-dedup",
    /// Damage in synced data is truncated like a torn tail, and the replica keeps voting.
    TruncateOnBadChecksum = "truncate-on-bad-checksum",
    /// A checkpoint frees entries of the write-ahead log without syncing their segments.
    WalSkipsSegmentSync = "wal-skips-segment-sync",
    /// The write-ahead log keeps the entries of a segment that is truncated, replaced or deleted.
    WalKeepsStaleEntries = "wal-keeps-stale-entries",

    /// A vote is granted before it is durable.
    VoteNotSynced = "vote-not-synced",
    /// A vote is reported as durable while earlier entries are not.
    VoteOvertakes = "vote-overtakes",
    /// Batches are written before earlier entries without records are durable.
    RecordlessNotSynced = "recordless-not-synced",
    /// Entries held for a spare follower count as acknowledged by it.
    AckDeferredEntries = "held-is-answered",
    /// A leader takes the lease that it only assumed for an append as proof that it still leads.
    TrustAssumedLease = "trust-assumed-lease",
    /// A leader that goes on in its term takes the return of its peers as proof that nobody replaced it.
    TrustResumedLeader = "trust-resumed-leader",
    /// A broker whose disk hangs gives up its leaders, although the other brokers' disks hang too.
    ResignWithoutComparing = "resign-without-comparing",
    /// Producers are held to the rate of a follower that is much slower than their leader.
    SlowFollowerHoldsWrites = "slow-follower-holds-writes",
    /// The cleaner has a fixed share of a busy disk, and pays for cached reads too.
    FixedCompactionShare = "fixed-compaction-share",
    /// Producers keep their rate while a follower with an equal disk has to catch up.
    NoLimitForCatchUp = "no-limit-for-catch-up",
    /// A broker gives up its leaders, although its slowness came with them.
    LeadersFollowLoad = "leaders-follow-load",
    /// A cut link stays cut, although a third node reaches both ends.
    NoRelay = "no-relay",
    /// A fetch session is woken by a partition's change, but does not learn which partition it was.
    SessionMissesChange = "session-misses-change",

    /// The witness votes for a stale replica while a grant is open.
    VoteIgnoresGrant = "vote-ignores-grant",
    /// The witness opens a grant for a leader although it has voted in a later term.
    OpenIgnoresTerm = "open-ignores-term",
    /// A late `Close` ends a later grant.
    CloseIgnoresNumber = "close-ignores-number",
    /// A leader goes on answering for the witness after it has closed the grant.
    AnswerAfterClose = "answer-after-close",
    /// A leader closes its grant while the lease from its last answer still runs.
    CloseDuringLease = "close-during-lease",
    /// A leader answers for the witness before the entries are durable in its own log.
    AnswerBeforeSync = "answer-before-sync",
    /// A holder that has lost entries closes its grant with what is left of its log.
    DamagedHolderCloses = "damaged-holder-closes",
    /// A replica that has lost entries compares the logs as if the witness had acknowledged none.
    ComparisonIgnoresWitness = "comparison-ignores-witness",
    /// A recovery of the controllers leaves each witness as if it were new.
    RecoveryLeavesEmptyRecord = "recovery-leaves-empty-record",
    /// A reassignment resets the witness, although an outdated replica may still count it as a voter.
    MoveResetsRecord = "move-resets-record",

    /// The end of a transaction is acknowledged before it is durable.
    EarlyMarker = "early-marker",
    /// A read omits the last aborted transaction of its range.
    ShortAbortedList = "short-aborted-list",
    /// A transaction of version 2 ends and its producer keeps the epoch.
    NoNewEpoch = "no-new-epoch",
    /// A new coordinator does not complete prepared transactions.
    ForgetPrepared = "forget-prepared",

    /// A consumer group assigns a partition that its previous owner is still revoking.
    AssignUnrevokedPartition = "assign-unrevoked-partition",
    /// A consumer group accepts the commits of a member that it has removed.
    CommitOfRemovedMember = "commit-of-removed-member",
    /// A streams group assigns an active task that its previous owner is still revoking.
    AssignUnrevokedTask = "assign-unrevoked-task",

    /// A share partition also delivers a locked record to the next member that fetches.
    LockTwice = "lock-twice",
    /// A share partition's new leader forgets which records were accepted.
    ForgetAccepted = "forget-accepted",
    /// A share partition's new leader delivers the records that are in backoff at once.
    ForgetBackoff = "forget-backoff",
    /// A record that no member accepts is archived without a dead letter.
    NoDeadLetter = "no-letter",

    /// A follower copies only the rest of a compacted log, although tombstones in that rest have expired.
    CopyMissesDeletions = "copy-misses-deletions",
    /// A snapshot's producer state is rebuilt from compacted batches, and the follower installs it unchecked.
    StateFromCompactedLog = "state-from-compacted-log",
    /// A follower refuses its copy after any truncation of its own log, and the refusal fails its disk.
    RefusalFailsDisk = "refusal-fails-disk",
    /// A cleaning that fails because the log was replaced meanwhile marks the new log as uncleanable.
    SwapStopsCompaction = "swap-stops-compaction",
    /// A follower that responds counts as copying, so the leader keeps tombstones for it.
    ResponseIsProgress = "response-is-progress",
    /// Local retention deletes records that are not yet uploaded to tiered storage.
    EarlyEviction = "early-eviction",
    /// A restore does not abort the transactions that are open where the uploaded records end.
    RestoreLeavesOpen = "restore-leaves-open",
    /// A restored partition continues right after the uploaded records.
    RestoreReusesOffsets = "restore-reuses-offsets",
}

impl PlantedBug {
    /// Whether a test has activated the bug on this thread.
    #[must_use]
    #[inline]
    pub fn is_active(self) -> bool {
        #[cfg(all(feature = "switch", debug_assertions))]
        return switch::ACTIVE.get() & self.bit() != 0;
        #[cfg(not(all(feature = "switch", debug_assertions)))]
        false
    }
}

#[cfg(feature = "switch")]
pub use switch::Activation;

#[cfg(feature = "switch")]
mod switch {
    use std::cell::Cell;

    use super::PlantedBug;

    const _: () = assert!(PlantedBug::ALL.len() <= u64::BITS as usize);

    thread_local! {
        /// A bit for each bug. Tests run side by side, and a simulation has only one thread.
        pub(super) static ACTIVE: Cell<u64> = const { Cell::new(0) };
    }

    /// Keeps a bug active until it is dropped.
    #[derive(Debug)]
    #[must_use]
    pub struct Activation {
        before: u64,
    }

    impl PlantedBug {
        /// Activates the bug on this thread, in addition to those that are active.
        pub fn activate(self) -> Activation {
            Activation { before: ACTIVE.replace(ACTIVE.get() | self.bit()) }
        }

        pub(super) const fn bit(self) -> u64 {
            1 << self as u32
        }
    }

    impl Drop for Activation {
        fn drop(&mut self) {
            ACTIVE.set(self.before);
        }
    }
}
