//! Planted bugs, which tests enable to show that they would detect them.
//!
//! The switch is thread-local, because a simulation runs on one thread. Outside tests and without the
//! `defects` feature there is no switch, and every check is false at compile time.

/// A bug that a transaction coordinator could have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedTransactionBug {
    /// A transaction of version 2 ends and its producer keeps the epoch.
    NoNewEpoch,
    /// A new coordinator does not complete prepared transactions.
    ForgetPrepared,
}

#[cfg(any(test, feature = "defects"))]
thread_local! {
    static ACTIVE: std::cell::Cell<Option<PlantedTransactionBug>> =
        const { std::cell::Cell::new(None) };
}

impl PlantedTransactionBug {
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
