//! Spaces the attempts of a repair that may read a whole log or backup.

use std::time::Duration;

use ottla_replication::repair::RebuildFailure;
use tokio::time::Instant;

/// A copy can appear at any time, as when an operator puts an object back.
const UNCHANGED_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

/// What a repeated attempt is likely to find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outlook {
    /// The replicas were busy or changed.
    ReplicasMayChange,
    ReplicasUnchanged,
    /// The store did not respond.
    StoreMayChange,
    StoreUnchanged,
}

impl Outlook {
    pub(super) const fn after_rebuild(failure: Option<RebuildFailure>) -> Self {
        use RebuildFailure::{Interrupted, LogChanged, Uncommitted};
        match failure {
            None | Some(LogChanged | Interrupted | Uncommitted) => Self::ReplicasMayChange,
            Some(_) => Self::ReplicasUnchanged,
        }
    }

    /// The pause after an attempt that lasted `took`. It is a multiple of that time, so that failing
    /// attempts use only a share of the disk or the store, however large the log is.
    fn pause(self, took: Duration) -> Duration {
        let seconds = Duration::from_secs;
        match self {
            Self::ReplicasMayChange => took * 4,
            Self::ReplicasUnchanged => seconds(3) + took * 4,
            Self::StoreMayChange => seconds(5) + took * 2,
            Self::StoreUnchanged => {
                seconds(5) + (took * 100).min(UNCHANGED_PAUSE_MAX).max(took * 2)
            }
        }
    }
}

/// When an attempt may be repeated. The default is at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NextAttempt(Option<Instant>);

impl NextAttempt {
    pub(super) fn after(began: Instant, outlook: Outlook) -> Self {
        Self(Some(Instant::now() + outlook.pause(began.elapsed())))
    }

    pub(super) fn is_due(self) -> bool {
        self.0.is_none_or(|at| at <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_is_searched_again_within_ten_minutes_unless_a_search_takes_half_of_that() {
        let pause = |took| Outlook::StoreUnchanged.pause(Duration::from_secs(took)).as_secs();
        assert_eq!([0, 1, 60, 300, 3_600].map(pause), [5, 105, 605, 605, 7_205]);
    }
}
