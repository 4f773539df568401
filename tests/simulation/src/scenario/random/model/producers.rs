//! Decides whether a replica's producer state is the one that a history gives. It does no I/O.
//!
//! DescribeProducers answers for the log's end, which may be uncommitted. So the state must be that after any one
//! batch from the high watermark on.

use std::collections::{BTreeMap, BTreeSet};

use super::batch::{Batch, NONE};
use super::tree::{BatchId, Tree};
use crate::check::Violation;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct State {
    pub epoch: i32,
    pub last_sequence: i32,
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub open_from: Option<i64>,
}

pub(super) type States = BTreeMap<i64, State>;

/// Whether a replica may have forgotten a producer that has no open transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expiry {
    Never,
    Possible,
}

impl State {
    const UNKNOWN: Self =
        Self { epoch: NONE, last_sequence: NONE, coordinator_epoch: NONE, open_from: None };

    /// Whether a producer that has expired, and perhaps written again, can have this state.
    fn remains_of(self, expected: Self) -> bool {
        let is_same_or_unknown = |found, expected| found == expected || found == NONE;
        self.open_from == expected.open_from
            && is_same_or_unknown(self.epoch, expected.epoch)
            && is_same_or_unknown(self.last_sequence, expected.last_sequence)
            // A backup lacks a repeated marker that the cleaner has removed.
            && self.coordinator_epoch <= expected.coordinator_epoch
    }
}

fn apply(states: &mut States, batch: &Batch) {
    let header = batch.header;
    if !header.has_producer() {
        return;
    }
    let state = states.entry(header.producer).or_insert(State::UNKNOWN);
    if header.is_control && batch.marker.is_none() {
        return;
    }
    if state.epoch != i32::from(header.producer_epoch) {
        state.epoch = header.producer_epoch.into();
        state.last_sequence = NONE;
    }
    if let Some(marker) = batch.marker {
        state.coordinator_epoch = marker.coordinator_epoch;
        state.open_from = None;
    } else {
        state.last_sequence = header.last_sequence;
        state.open_from =
            state.open_from.or_else(|| header.is_transactional.then_some(header.base));
    }
}

/// Each producer that differs, with its found and its expected state.
fn differences(found: &States, expected: &States, expiry: Expiry) -> Vec<(i64, State, State)> {
    let ids = BTreeSet::from_iter(found.keys().chain(expected.keys()));
    let state = |states: &States, id| states.get(id).copied().unwrap_or(State::UNKNOWN);
    let all = ids.into_iter().map(|id| (*id, state(found, id), state(expected, id)));
    Vec::from_iter(all.filter(|(_, found, expected)| match expiry {
        Expiry::Never => found != expected,
        Expiry::Possible => !found.remains_of(*expected),
    }))
}

/// `last` is the last batch below the replica's high watermark. A producer whose latest batch has `lost`
/// offsets may have any state, because a replica rebuilds it from the batches that remain.
pub(super) fn judge(
    tree: &Tree,
    last: Option<BatchId>,
    found: &States,
    expiry: Expiry,
    lost: &BTreeSet<i64>,
) -> Result<(), Violation> {
    let committed_end = last.map_or(0, |last| tree.header(last).end);
    let mut closest: Option<(i64, Vec<_>)> = None;
    for history in tree.histories(last) {
        let mut expected = States::new();
        let mut excused = BTreeSet::new();
        let mut end = 0;
        for batch in history.into_iter().map(Some).chain([None]) {
            if end >= committed_end {
                let mut differing = differences(found, &expected, expiry);
                differing.retain(|(id, ..)| !excused.contains(id));
                if differing.is_empty() {
                    return Ok(());
                } else if closest.as_ref().is_none_or(|(_, fewest)| differing.len() < fewest.len())
                {
                    closest = Some((end, differing));
                }
            }
            if let Some(batch) = batch {
                apply(&mut expected, batch);
                end = batch.header.end;
                if lost.range(batch.header.base..end).next().is_some() {
                    excused.insert(batch.header.producer);
                } else if !batch.header.is_control {
                    excused.remove(&batch.header.producer);
                }
            }
        }
    }
    let (end, differing) = closest.unwrap_or_default();
    let describe = |(id, found, expected)| format!("{id} has {found:?}, instead of {expected:?}");
    let list = Vec::from_iter(differing.into_iter().take(3).map(describe)).join("; ");
    let message = format!("at offset {end}, producer {list}");
    Err(Violation { check: "safety-replica-producers", message })
}
