//! Finds closed segments whose files are short or missing, but whose seals say exactly what they held.
//!
//! The log opens with them at their sealed size and marked as damaged, as if that had happened while it was
//! open. So the other records stay readable and writable.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_protocol::model::Offset;

use crate::seal::{Seal, Seals};

/// `sizes` has the existing `.log` files, and `marked` the segments with a damage marker. `trusted` has the
/// offsets that are durable and were never compacted, so that their seals cannot be stale.
pub(super) fn incomplete(
    sizes: &BTreeMap<Offset, u64>,
    marked: &BTreeSet<Offset>,
    seals: &Seals,
    trusted: &Range<Offset>,
) -> Vec<Seal> {
    let mut found = Vec::new();
    for (&base, &next) in sizes.keys().zip(sizes.keys().skip(1)) {
        let between = || seals.by_base.range(base..next).map(|(_, seal)| seal);
        // An accepted loss removes the seal of the segment before a missing one.
        let first = between()
            .next()
            .map(|seal| seal.base)
            .filter(|first| *first == base || marked.contains(first));
        let end =
            between().fold(first, |at, seal| (at == Some(seal.base)).then_some(seal.next_offset));
        let has_grown = between().any(|seal| sizes.get(&seal.base) > Some(&seal.log_bytes));
        if trusted.start <= base && next <= trusted.end && end == Some(next) && !has_grown {
            found.extend(between().filter(|seal| sizes.get(&seal.base) < Some(&seal.log_bytes)));
        }
    }
    found
}
