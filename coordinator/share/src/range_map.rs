//! A map from offset ranges to opaque values, which splits and merges ranges as needed.
//!
//! Invariant: ranges do not overlap, and adjacent ranges have different values.

use std::collections::BTreeMap;

/// A map from offsets to values, stored as ranges.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeMap<T> {
    /// From a range's first offset to its last one and the value.
    by_first: BTreeMap<i64, (i64, T)>,
}

impl<T> Default for RangeMap<T> {
    fn default() -> Self {
        Self { by_first: BTreeMap::new() }
    }
}

impl<T: Clone + PartialEq> RangeMap<T> {
    /// Gives all offsets of a range this value.
    pub fn set(&mut self, mut first: i64, mut last: i64, value: T) {
        if first > last {
            return;
        }
        self.clear(first, last);
        if let Some((&before, (end, other))) = self.by_first.range(..first).next_back()
            && *end + 1 == first
            && *other == value
        {
            first = before;
        }
        if let Some((end, other)) = self.by_first.get(&(last + 1))
            && *other == value
        {
            let end = *end;
            self.by_first.remove(&(last + 1));
            last = end;
        }
        self.by_first.insert(first, (last, value));
    }

    /// Removes the values of a range.
    pub fn clear(&mut self, first: i64, last: i64) {
        self.split(first);
        self.split(last.saturating_add(1));
        while let Some((&key, _)) = self.by_first.range(first..=last).next() {
            self.by_first.remove(&key);
        }
    }

    /// Splits the range that contains this offset, so that a range starts there.
    fn split(&mut self, at: i64) {
        let Some((_, (last, value))) = self.by_first.range_mut(..at).next_back() else { return };
        if *last >= at {
            let rest = (std::mem::replace(last, at - 1), value.clone());
            self.by_first.insert(at, rest);
        }
    }

    /// All ranges in order: first and last offset, value.
    pub fn iter(&self) -> impl Iterator<Item = (i64, i64, &T)> {
        self.by_first.iter().map(|(first, (last, value))| (*first, *last, value))
    }

    /// The parts of ranges that lie between two offsets, these included.
    pub fn within(&self, first: i64, last: i64) -> impl Iterator<Item = (i64, i64, &T)> {
        let from = self.by_first.range(..=first).next_back().map_or(first, |(key, _)| *key);
        let overlapping = self.by_first.range(from..=last.max(from));
        overlapping.filter_map(move |(start, (end, value))| {
            let (from, to) = ((*start).max(first), (*end).min(last));
            (from <= to).then_some((from, to, value))
        })
    }

    /// The first range and its value.
    #[must_use]
    pub fn first(&self) -> Option<(i64, i64, &T)> {
        self.iter().next()
    }

    /// How many ranges there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_first.len()
    }

    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        // A tree that was emptied keeps its root.
        ottla_coordinator::heap_size::tree_bytes::<i64, (i64, T)>(self.len().max(1))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_first.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_range_map_matches_a_map_of_single_offsets(
            steps in prop::collection::vec((0i64..40, 0i64..12, prop::option::of(0u8..3)), 1..40),
            (from, size) in (0i64..40, 0i64..20),
        ) {
            let (mut spans, mut single) = (RangeMap::default(), BTreeMap::new());
            for (first, size, value) in steps {
                let last = first + size;
                match value {
                    Some(value) => {
                        spans.set(first, last, value);
                        single.extend((first..=last).map(|offset| (offset, value)));
                    }
                    None => {
                        spans.clear(first, last);
                        single.retain(|offset, _| !(first..=last).contains(offset));
                    }
                }
            }
            let flat = |ranges: Vec<(i64, i64, &u8)>| -> Vec<(i64, u8)> {
                let offsets = ranges.into_iter();
                offsets.flat_map(|(first, last, value)| (first..=last).map(|at| (at, *value))).collect()
            };
            let expected: Vec<_> = single.iter().map(|(offset, value)| (*offset, *value)).collect();
            prop_assert_eq!(&flat(spans.iter().collect()), &expected);
            let part = from..=from + size;
            let expected: Vec<_> = expected.into_iter().filter(|(at, _)| part.contains(at)).collect();
            prop_assert_eq!(flat(spans.within(from, from + size).collect()), expected);
        }
    }
}
