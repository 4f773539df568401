//! Planted bugs, which tests enable to prove that they detect them.
//!
//! The switch is thread-local, because a simulation runs on one thread. Outside tests and without the feature
//! `defects` there is no switch, and every check is false at compile time.

/// A planted bug that this design is prone to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedReplicationBug {
    /// Entries are reported to Raft as durable when they are only written.
    AckBeforeFsync,
    /// A vote is granted before it is durable.
    VoteNotSynced,
    /// A vote is reported as durable while earlier entries are not.
    VoteOvertakes,
    /// Batches are written before earlier entries without records are durable.
    RecordlessNotSynced,
    /// A producer's retried batch is appended again.
    NoDedup,
    /// A log with damage in its durable part is truncated there, and the replica keeps voting.
    TruncateOnBadChecksum,
    /// Entries held for a spare follower count as acknowledged by it.
    AckDeferredEntries,
    /// A cut link stays cut, although a third node reaches both ends.
    NoRelay,
}

#[cfg(any(test, feature = "defects"))]
thread_local! {
    /// A bit for each bug.
    static ACTIVE: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
}

impl PlantedReplicationBug {
    /// Switches a bug on for this thread, or all off.
    #[cfg(any(test, feature = "defects"))]
    pub fn activate(bug: Option<Self>) {
        ACTIVE.set(bug.map_or(0, |bug| 1 << bug as u32));
    }

    /// Switches a bug on in addition to the active ones.
    #[cfg(any(test, feature = "defects"))]
    pub fn activate_too(self) {
        ACTIVE.set(ACTIVE.get() | 1 << self as u32);
    }

    #[cfg(any(test, feature = "defects"))]
    pub(crate) fn is_active(self) -> bool {
        ACTIVE.get() & 1 << self as u32 != 0
    }

    #[cfg(not(any(test, feature = "defects")))]
    #[expect(clippy::unused_self, reason = "same signature as in test builds")]
    pub(crate) const fn is_active(self) -> bool {
        false
    }
}
