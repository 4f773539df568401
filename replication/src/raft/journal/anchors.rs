//! Anchors: a sparse index from committed Raft entries to log offsets.
//!
//! This module thins out the anchors in memory, so that their number does not grow with the log. It does not
//! write them.
//!
//! Startup reads batch headers from a recent anchor on, so the newest are close together. Older ones only
//! shorten the search for a follower that is far behind, and for retention.

use std::collections::BTreeMap;

use ottla_protocol::model::Offset;

use super::record::EntryPosition;

/// Term and end offset by index.
type Anchors = BTreeMap<u64, (u64, Offset)>;

/// Entries between two older anchors, until there are [`COUNT_MAX`].
pub(in crate::raft) const ANCHOR_GAP: u64 = if cfg!(test) { 64 } else { 4_096 };
/// Entries between two of the newest [`RECENT`] anchors, where they are written that often.
const RECENT_GAP: u64 = if cfg!(test) { 4 } else { 64 };
const RECENT: usize = 4;
const COUNT_MAX: usize = 1_024;

pub(super) fn insert(anchors: &mut Anchors, point: EntryPosition) {
    anchors.insert(point.index, (point.term, point.end));
    for (from_end, gap) in [(1, RECENT_GAP), (RECENT, ANCHOR_GAP)] {
        if let Some(index) = anchors.keys().nth_back(from_end).copied() {
            remove_within(anchors, index, gap);
        }
    }
    if anchors.len().is_multiple_of(COUNT_MAX) {
        let older: Vec<u64> = anchors.keys().rev().skip(RECENT).copied().collect();
        let span = older.first().zip(older.last()).map_or(0, |(newest, oldest)| newest - oldest);
        // Any two gaps in a row are longer than this afterwards, which leaves half at most.
        let gap = span / (COUNT_MAX as u64 / 4);
        older.into_iter().for_each(|index| remove_within(anchors, index, gap));
    }
}

/// Removes an anchor whose neighbours are at most `gap` entries apart, unless it marks a change of term.
fn remove_within(anchors: &mut Anchors, index: u64, gap: u64) {
    let (before, after) = (anchors.range(..index).next_back(), anchors.range(index..).nth(1));
    let (Some(before), Some((term, _)), Some(after)) = (before, anchors.get(&index), after) else {
        return;
    };
    let marks_term =
        [before, after].iter().any(|(at, anchor)| at.abs_diff(index) == 1 && anchor.0 != *term);
    if after.0 - before.0 <= gap && !marks_term {
        anchors.remove(&index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchors_stay_few_and_evenly_spread() {
        let mut anchors = Anchors::new();
        let last = 20_000 * ANCHOR_GAP;
        for index in (0..=last).step_by(ANCHOR_GAP as usize) {
            insert(&mut anchors, EntryPosition { index, term: 1, end: Offset(index as i64) });
            assert!(anchors.len() <= COUNT_MAX);
        }
        let kept: Vec<u64> = anchors.into_keys().collect();
        assert!(kept.ends_with(&[last - ANCHOR_GAP, last]));
        assert!(kept.windows(2).all(|pair| pair[1] - pair[0] <= last / 256));
    }
}
