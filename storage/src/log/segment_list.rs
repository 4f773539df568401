//! A log's segments, and which of them a search for aborted transactions can skip.
//!
//! Invariant: any mutable access, except to the active segment alone, forgets what can be skipped.

use std::ops::{Deref, DerefMut};

use parking_lot::Mutex;

use crate::segment::Segment;

/// Ascending, never empty; the last one is active.
#[derive(Debug)]
pub(super) struct SegmentList<S = Segment> {
    segments: Vec<S>,
    /// For each closed segment, how many from there on are known to have no aborted transaction.
    skips: Mutex<Vec<usize>>,
}

impl<S> SegmentList<S> {
    pub(super) fn new(segments: Vec<S>) -> Self {
        Self { segments, skips: Mutex::default() }
    }

    pub(super) fn active_mut(&mut self) -> &mut S {
        let last = self.segments.len() - 1;
        &mut self.segments[last]
    }

    /// The first index from `from` on that `has_aborts`, or that of the active segment.
    pub(super) fn next_with_aborts<E>(
        &self,
        from: usize,
        mut has_aborts: impl FnMut(usize) -> Result<bool, E>,
    ) -> Result<usize, E> {
        let (active, mut next) = (self.segments.len() - 1, from);
        if from >= active {
            return Ok(from);
        }
        let mut skips = self.skips.lock();
        skips.resize(active, 0);
        while next < active && (skips[next] > 0 || !has_aborts(next)?) {
            next += skips[next].max(1);
        }
        if from + skips[from] < next {
            (from..next).for_each(|index| skips[index] = next - index);
        }
        Ok(next)
    }
}

impl<S> Deref for SegmentList<S> {
    type Target = Vec<S>;

    fn deref(&self) -> &Vec<S> {
        &self.segments
    }
}

impl<S> DerefMut for SegmentList<S> {
    fn deref_mut(&mut self) -> &mut Vec<S> {
        self.skips.get_mut().clear();
        &mut self.segments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also returns how many segments were examined.
    fn search(list: &SegmentList<bool>, from: usize) -> (usize, usize) {
        let mut visits = 0;
        let found = list.next_with_aborts(from, |index| {
            visits += 1;
            Ok::<_, ()>(list[index])
        });
        (found.unwrap(), visits)
    }

    #[test]
    fn a_segment_without_aborts_is_examined_once_until_the_list_changes() {
        let mut list = SegmentList::new(vec![false; 101]);
        assert_eq!([10, 50, 0].map(|from| search(&list, from)), [(100, 90), (100, 0), (100, 10)]);
        *list.active_mut() = true;
        assert_eq!(search(&list, 0), (100, 0));
        list[20] = true;
        assert_eq!([0, 5, 21].map(|from| search(&list, from)), [(20, 21), (20, 1), (100, 79)]);
    }
}
