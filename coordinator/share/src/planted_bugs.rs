//! Planted bugs, which tests enable to show that they would detect them.
//!
//! The switch is thread-local, because a simulation runs on one thread. Outside tests and without the
//! `defects` feature there is no switch, and every check is false at compile time.

/// A bug that the leader of a share partition could have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedShareBug {
    /// A locked record is also delivered to the next member that fetches.
    LockTwice,
    /// A new leader forgets which records were accepted.
    ForgetAccepted,
    /// A record that no member accepts is archived without a dead letter.
    NoDeadLetter,
    /// A new leader delivers the records that are in backoff at once.
    ForgetBackoff,
}

#[cfg(any(test, feature = "defects"))]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<PlantedShareBug>> = const { std::cell::Cell::new(None) };
}

impl PlantedShareBug {
    /// Enables one bug on this thread, or none.
    #[cfg(any(test, feature = "defects"))]
    pub fn activate(bug: Option<Self>) {
        ACTIVE.set(bug);
    }

    #[cfg(any(test, feature = "defects"))]
    pub(crate) fn is_active(self) -> bool {
        ACTIVE.get() == Some(self)
    }

    #[cfg(not(any(test, feature = "defects")))]
    #[expect(clippy::unused_self, reason = "same signature as in test builds")]
    pub(crate) const fn is_active(self) -> bool {
        false
    }
}
