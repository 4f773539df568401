//! Builds a segment list from possibly overlapping segments that other brokers uploaded.
//!
//! The caller finds the manifests, and no segment is deleted here.
//! Invariant: every record of any segment is listed exactly once.
//!
//! ```text
//!   found    [0 ......... 100)            uploaded twice, after a leader change
//!                   [60 ......... 160)
//!                                      [160 ... 200)
//!   list     [0 ......... 100)[100 160)[160 ... 200)
//! ```

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use ottla_protocol::model::{LeaderEpoch, Offset};

use crate::manifest::{Manifest, ManifestError};
use crate::names::SegmentName;
use crate::segment_list::Segment;

/// The result of a takeover.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Takeover {
    /// Oldest first.
    pub segments: Vec<Segment>,
    /// Segments whose records are all in other segments. No list refers to them.
    pub redundant: Vec<Segment>,
    /// Offset ranges between segments that no segment covers.
    pub gaps: Vec<(Offset, Offset)>,
}

impl Segment {
    /// Builds a segment from a manifest and its object name.
    ///
    /// # Errors
    /// The manifest has no segment metadata, or contradicts its name.
    pub fn from_manifest(name: &SegmentName, manifest: &Manifest) -> Result<Self, ManifestError> {
        let metadata = manifest.segment.as_ref().ok_or(ManifestError::NoSegment)?;
        if metadata.id != name.id || metadata.from != name.base {
            return Err(ManifestError::Invalid("its segment metadata does not match its name"));
        }
        let (first_epoch, last_epoch) = metadata.epoch_range();
        let sizes = manifest.indexes.sizes();
        Ok(Self {
            id: name.id,
            dir: name.dir().into(),
            base: metadata.from,
            from: metadata.from,
            to: metadata.to,
            bytes: u64::from(manifest.chunks.size()),
            max_timestamp: metadata.max_timestamp,
            first_epoch,
            last_epoch,
            indexes: sizes.unwrap_or_default(),
            transformed: !manifest.is_plain() || sizes.is_none(),
        })
    }
}

/// The priority among overlapping segments: the highest leader epoch wins, then the highest end offset.
type Rank = (LeaderEpoch, Offset, Reverse<Offset>, usize);

/// Makes a list of the segments of one partition, in whatever order they were found.
#[must_use]
pub fn take_over(mut found: Vec<Segment>) -> Takeover {
    found.sort_by_key(|segment| (segment.from, segment.id));
    let Some(mut end) = found.first().map(|first| first.from) else { return Takeover::default() };
    let mut taken = Takeover::default();
    let mut reachable: BinaryHeap<Rank> = BinaryHeap::new();
    let mut next = 0;
    loop {
        while let Some(segment) = found.get(next).filter(|segment| segment.from <= end) {
            reachable.push((segment.last_epoch, segment.to, Reverse(segment.from), next));
            next += 1;
        }
        if let Some((.., at)) = reachable.pop() {
            let segment = &found[at];
            if segment.to <= end {
                taken.redundant.push(segment.clone());
                continue;
            }
            let dir = taken.segments.last().map(|last| &last.dir);
            let dir = dir.filter(|dir| **dir == segment.dir);
            let dir = Arc::clone(dir.unwrap_or(&segment.dir));
            taken.segments.push(Segment { from: end, dir, ..segment.clone() });
            end = segment.to;
        } else if let Some(segment) = found.get(next) {
            taken.gaps.push((end, segment.from));
            end = segment.from;
        } else {
            return taken;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::segment_list::SegmentList;
    use crate::segment_list::tests::segment;

    fn spans(taken: &Takeover) -> Vec<(i64, i64, i64)> {
        let span = |segment: &Segment| (segment.base.get(), segment.from.get(), segment.to.get());
        taken.segments.iter().map(span).collect()
    }

    #[test]
    fn records_uploaded_twice_are_listed_once() {
        let found =
            [segment(160, 200, 0), segment(0, 100, 0), segment(60, 160, 0), segment(70, 90, 0)];
        let taken = take_over(found.to_vec());
        assert_eq!(spans(&taken), [(0, 0, 100), (60, 100, 160), (160, 160, 200)]);
        assert_eq!(taken.redundant, [segment(70, 90, 0)]);
        assert_eq!(taken.gaps, []);
        let taken = take_over(vec![segment(10, 20, 0), segment(30, 40, 0)]);
        assert_eq!(taken.gaps, [(Offset(20), Offset(30))]);
        assert_eq!(take_over(Vec::new()), Takeover::default());
    }

    proptest! {
        #[test]
        fn every_record_is_listed_once(
            spans in prop::collection::vec((0i64..200, 1i64..60), 0..30),
        ) {
            let found: Vec<_> = spans.iter().map(|(from, len)| segment(*from, from + len, 0)).collect();
            let taken = take_over(found.clone());
            let mut list = SegmentList::default();
            for segment in &taken.segments {
                list.push(segment.clone(), segment.id).expect("contiguous ranges");
            }
            prop_assert_eq!(taken.segments.len() + taken.redundant.len(), found.len());
            for offset in (0..260).map(Offset) {
                let has = |segment: &Segment| segment.from <= offset && offset < segment.to;
                let times = taken.segments.iter().filter(|segment| has(segment)).count();
                prop_assert_eq!(times, usize::from(found.iter().any(has)), "offset {}", offset);
            }
        }
    }
}
