//! Decides which closed segments are uploaded next as one object, and when they are due
//! (`remote.copy.lag.*`).
//!
//! It does not read the log: the caller describes the segments.

use std::time::Duration;

use ottla_protocol::model::{Offset, Timestamp};

/// A segment on the leader's disk, or the rest of one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalSegment {
    /// The first offset of its first batch.
    pub from: Offset,
    /// The first offset of the next segment.
    pub to: Offset,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
}

/// A topic's upload settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadPolicy {
    /// `segment.bytes`: small adjacent segments are merged up to this size.
    pub bytes_max: u64,
    /// `remote.copy.lag.ms`: a segment is due when its records are this old; `None` is no limit.
    pub lag: Option<Duration>,
    /// `remote.copy.lag.bytes`: a segment is also due when this many bytes follow it.
    pub lag_bytes: Option<u64>,
}

/// Positions and relative offsets of Kafka's indexes have 31 bits.
const INDEXED_MAX: u64 = i32::MAX as u64;

impl UploadPolicy {
    fn is_due(&self, segment: &LocalSegment, newer_bytes: u64, now: Timestamp) -> bool {
        let age = u128::from(now.millis_since(segment.max_timestamp).max(0).unsigned_abs());
        // A zero lag ignores timestamps, so that records dated in the future do not wait forever.
        let is_old = self.lag.is_some_and(|lag| lag.is_zero() || age >= lag.as_millis());
        let neither = self.lag.is_none() && self.lag_bytes.is_none();
        is_old || neither || self.lag_bytes.is_some_and(|bytes| newer_bytes >= bytes)
    }

    /// The records to upload next, if any are due. `closed` has the eligible segments, oldest first. `bytes`
    /// is the local size from there on, including the active segment.
    #[must_use]
    pub fn next_upload(
        &self,
        closed: &[LocalSegment],
        bytes: u64,
        now: Timestamp,
    ) -> Option<LocalSegment> {
        let mut newer_bytes = bytes;
        let mut next: Option<LocalSegment> = None;
        for segment in closed {
            newer_bytes = newer_bytes.saturating_sub(segment.bytes);
            if !self.is_due(segment, newer_bytes, now) {
                break;
            }
            let Some(found) = &mut next else {
                next = Some(*segment);
                continue;
            };
            let bytes = found.bytes + segment.bytes;
            let offsets = segment.to.since(found.from).unsigned_abs();
            if bytes > self.bytes_max.min(INDEXED_MAX) || offsets > INDEXED_MAX {
                break;
            }
            found.to = segment.to;
            found.bytes = bytes;
            found.max_timestamp = found.max_timestamp.max(segment.max_timestamp);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LAG: UploadPolicy =
        UploadPolicy { bytes_max: 100, lag: Some(Duration::ZERO), lag_bytes: None };

    /// The next upload for closed segments of ten offsets each, whose age equals their size, followed by
    /// `active` bytes.
    fn next(rules: UploadPolicy, bytes: &[u64], active: u64) -> Option<(i64, i64)> {
        let segments = (0..).zip(bytes).map(|(number, &bytes)| LocalSegment {
            from: Offset(number * 10),
            to: Offset(number * 10 + 10),
            bytes,
            max_timestamp: Timestamp(1_000 - bytes as i64),
        });
        let total = bytes.iter().sum::<u64>() + active;
        let next = rules.next_upload(&segments.collect::<Vec<_>>(), total, Timestamp(1_000));
        next.map(|range| (range.from.get(), range.to.get()))
    }

    #[test]
    fn segments_are_uploaded_oldest_first_and_small_ones_merged() {
        assert_eq!(next(NO_LAG, &[], 50), None);
        assert_eq!(next(NO_LAG, &[50, 50, 50], 1), Some((0, 20)));
        assert_eq!(next(NO_LAG, &[50, 51, 50], 1), Some((0, 10)));
        assert_eq!(next(NO_LAG, &[500, 50], 1), Some((0, 10)), "a large one is not merged");
    }

    #[test]
    fn a_segment_waits_for_the_time_or_byte_lag() {
        let lag = Some(Duration::from_millis(50));
        let by_time = UploadPolicy { lag, ..NO_LAG };
        assert_eq!(next(by_time, &[50, 49], 1), Some((0, 10)));
        assert_eq!(next(by_time, &[49, 50], 1), None, "in order only");
        let by_either = UploadPolicy { lag_bytes: Some(30), ..by_time };
        assert_eq!(next(by_either, &[40, 20], 10), Some((0, 10)));
        let by_bytes = UploadPolicy { lag: None, ..by_either };
        assert_eq!(next(by_bytes, &[40, 19], 10), None);
        let without = UploadPolicy { lag_bytes: None, ..by_bytes };
        assert_eq!(next(without, &[40, 19], 10), Some((0, 20)), "no limit, so no delay");
    }
}
