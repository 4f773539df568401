//! Checks whether an interval has elapsed since a stored timestamp, to rate-limit work without a timer.

use std::time::Duration;

use ottla_protocol::model::{Now, Timestamp};

/// Whether `span` has passed since `since`.
pub(crate) fn has_elapsed(since: Timestamp, span: Duration, now: Now) -> bool {
    let passed = now.wall.millis_since(since);
    // If the clock went backwards, treat the interval as elapsed.
    passed < 0 || u128::from(passed.unsigned_abs()) >= span.as_millis()
}
