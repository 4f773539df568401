//! Checks C13, C14 and C22, for what readers see over time.
//!
//! Readable records stay readable, the log start offset moves only forwards and only on request, and a
//! sequential reader gets every record. See `log` for the comparison of values.

use std::collections::BTreeMap;

use super::{Findings, Tp};
use crate::history::{Event, Kind, Op, Poll};

#[derive(Debug, Default)]
struct Partition {
    /// The highest end offset of any read.
    readable_to: i64,
    /// The last log start offset seen: one for all replicas, or one per replica with retention, which each
    /// replica applies independently. A follower has its own too, because it may not know yet that a deletion
    /// is committed.
    log_starts: BTreeMap<Option<i32>, i64>,
    /// The highest offset of any DeleteRecords request.
    delete_requested: i64,
    delete_acknowledged: i64,
    is_follower_read: bool,
    corrupt: bool,
    /// Offsets may be missing.
    compacted: bool,
    last: bool,
    high_watermark: i64,
}

pub(super) fn check(events: &[Event], findings: &mut Findings) {
    let mut all: BTreeMap<Tp, Partition> = BTreeMap::new();
    for event in events {
        match (&event.op, event.kind) {
            (Op::Poll(poll), Kind::Ok) => check_poll(&mut all, poll, Final::No, findings),
            (Op::FinalRead(poll), Kind::Ok) => check_poll(&mut all, poll, Final::Yes, findings),
            (Op::DeleteRecords { topic, partition, before }, Kind::Invoke) => {
                let state = all.entry((topic.clone(), *partition)).or_default();
                state.delete_requested = state.delete_requested.max(*before);
            }
            (Op::DeleteRecords { topic, partition, before }, Kind::Ok) => {
                let state = all.entry((topic.clone(), *partition)).or_default();
                state.delete_acknowledged = state.delete_acknowledged.max(*before);
            }
            (Op::FollowerRead { topic, partition }, _) => {
                all.entry((topic.clone(), *partition)).or_default().is_follower_read = true;
            }
            (Op::Corrupted { topic, partition }, _) => {
                all.entry((topic.clone(), *partition)).or_default().corrupt = true;
            }
            (Op::Compacted { topic }, _) => {
                // The compacted topic has one partition.
                all.entry((topic.clone(), 0)).or_default().compacted = true;
            }
            (Op::OutOfRange { topic, partition, node, from }, _) => {
                let tp = (topic.clone(), *partition);
                let state = all.entry(tp.clone()).or_default();
                let readable = *from >= state.delete_requested && *from <= state.readable_to;
                if readable && !state.corrupt {
                    let message = format!(
                        "{tp:?} node {node}: out of range at {from}, though it was read up to {}",
                        state.readable_to
                    );
                    findings.add("C13", message);
                }
            }
            (Op::Started { node, cluster_size }, _) => {
                let forgotten = |replica: Option<i32>| replica == Some(*node) || *cluster_size == 1;
                all.values_mut()
                    .for_each(|state| state.log_starts.retain(|replica, _| !forgotten(*replica)));
            }
            (Op::Unexpected { what: message }, _) => findings.add("answer", message.clone()),
            _ => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Final {
    Yes,
    No,
}

fn check_poll(
    all: &mut BTreeMap<Tp, Partition>,
    poll: &Poll,
    last: Final,
    findings: &mut Findings,
) {
    let tp = (poll.topic.clone(), poll.partition);
    let state = all.entry(tp.clone()).or_default();
    if state.corrupt {
        return;
    }
    let node = poll.node;
    if poll.log_start > state.delete_requested {
        let message = format!(
            "{tp:?} node {node}: log start {} although no client asked to delete beyond {}",
            poll.log_start, state.delete_requested
        );
        findings.add("C14", message);
    }
    let is_follower = std::mem::take(&mut state.is_follower_read);
    let replica = (is_follower || state.delete_requested == i64::MAX).then_some(node);
    let before = state.log_starts.insert(replica, poll.log_start).unwrap_or(0);
    if poll.log_start < before {
        let message = format!(
            "{tp:?} node {node}: the log starts at {} and had started at {before}",
            poll.log_start
        );
        findings.add("C14", message);
    }
    let mut skipped = (poll.from..).zip(&poll.records).filter(|(next, (at, _))| at > next);
    if let Some((next, (offset, _))) = skipped.next()
        && last == Final::No
        && !state.compacted
    {
        findings.add("C22", format!("{tp:?} node {node}: expected offset {next}, got {offset}"));
    }
    if let Some((offset, _)) = poll.records.iter().find(|(offset, _)| *offset < poll.from) {
        findings
            .add("C14", format!("{tp:?} node {node}: fetched from {}, got {offset}", poll.from));
    }
    if let Some((offset, _)) = poll.records.iter().find(|(at, _)| *at >= poll.high_watermark) {
        let message = format!(
            "{tp:?} node {node}: {offset} is beyond the high watermark {}",
            poll.high_watermark
        );
        findings.add("C13", message);
    }
    let end = poll.records.last().map_or(poll.from, |(offset, _)| offset + 1);
    state.readable_to = state.readable_to.max(end.min(poll.high_watermark));
    state.high_watermark = state.high_watermark.max(poll.high_watermark);
    if last == Final::Yes {
        state.last = true;
        if poll.log_start < state.delete_acknowledged {
            let deleted = state.delete_acknowledged;
            findings.add(
                "C14",
                format!("{tp:?} node {node}: deleted records below {deleted} are back"),
            );
        }
        if poll.high_watermark < state.high_watermark {
            let message = format!(
                "{tp:?} node {node}: the high watermark ends at {} and was {}",
                poll.high_watermark, state.high_watermark
            );
            findings.add("C13", message);
        }
    }
}
