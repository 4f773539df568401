//! Checks C23 and C24, for deletion with tiered storage.
//!
//! No segment is deleted locally before it is uploaded and the remote state says so, and retention deletes no
//! more than it may. Record contents are checked through the readers' polls.

use std::collections::BTreeMap;

use super::{Counts, Findings, Tp};
use crate::client::RECORD_BYTES_MAX;
use crate::history::{Event, Op};

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    // Records below these offsets may be deleted from both tiers.
    let mut deleted: BTreeMap<Tp, i64> = BTreeMap::new();
    for event in events {
        match &event.op {
            Op::DeleteRecords { topic, partition, before } => {
                let below = deleted.entry((topic.clone(), *partition)).or_default();
                *below = (*below).max(*before);
            }
            Op::Disk { topic, partition, node, local_start, stored } => {
                let tp = (topic.clone(), *partition);
                let from = deleted.get(&tp).copied().unwrap_or_default();
                if *local_start > from {
                    counts.evicted += 1;
                }
                if let Some(missing) = first_missing(stored, from, *local_start) {
                    let message = format!(
                        "{tp:?} begins at {local_start} on the disk of node {node}, and the store does not have \
                         {missing}: {stored:?}"
                    );
                    findings.add("C23", message);
                }
            }
            Op::TieredOffsets { topic, partition, node, local_start, copied } => {
                let tp = (topic.clone(), *partition);
                let from = deleted.get(&tp).copied().unwrap_or_default();
                if *local_start > from && local_start > copied {
                    let message = format!(
                        "{tp:?} begins at {local_start} on the disk of node {node}, whose \
                         uploaded offset is {copied}"
                    );
                    findings.add("C23", message);
                }
            }
            _ => {}
        }
    }
    check_retention(events, findings);
}

/// C24: both tiers together retain at least the topic's `retention.bytes`.
fn check_retention(events: &[Event], findings: &mut Findings) {
    /// An allowance for bytes that the leader has but readers cannot see yet.
    const UNCOMMITTED_BYTES: u64 = 6_000;
    let mut limits: BTreeMap<&str, u64> = BTreeMap::new();
    for event in events {
        if let Op::RetentionBytes { topic, bytes } = &event.op {
            limits.insert(topic, *bytes);
        }
    }
    for event in events {
        let (Op::Poll(poll) | Op::FinalRead(poll)) = &event.op else { continue };
        let Some(limit) = limits.get(&*poll.topic).filter(|_| poll.log_start > 0) else { continue };
        let tp = (poll.topic.clone(), poll.partition);
        let retained = poll.log_start..poll.high_watermark.max(poll.log_start);
        let bytes = retained.end.abs_diff(retained.start) * RECORD_BYTES_MAX;
        if bytes + UNCOMMITTED_BYTES < *limit {
            findings.add(
                "C24",
                format!("{tp:?} may keep {limit} bytes, and {retained:?} has {bytes} at most"),
            );
        }
    }
}

/// The first offset in `from..to` that the sorted ranges in `stored` do not cover.
fn first_missing(stored: &[(i64, i64)], from: i64, to: i64) -> Option<i64> {
    let next = stored.iter().fold(
        from,
        |next, (first, end)| {
            if *first <= next { next.max(*end) } else { next }
        },
    );
    (next < to).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::history::{Kind, Poll};

    fn found(op: Op) -> usize {
        let event = Event { t: 0, proc: "run".to_owned(), kind: Kind::Ok, op };
        let found = check(&[event]).violations;
        found.iter().filter(|violation| violation.check == "C23").count()
    }

    #[test]
    fn premature_local_deletion_is_found() {
        let topic = || "log".to_owned();
        let disk = |local_start, stored: &[(i64, i64)]| {
            let stored = stored.to_vec();
            found(Op::Disk { topic: topic(), partition: 0, node: 1, local_start, stored })
        };
        assert_eq!(disk(0, &[]), 0);
        assert_eq!(disk(10, &[(0, 4), (3, 10)]), 0, "uploaded segments may overlap");
        assert_eq!(disk(10, &[(0, 4), (5, 10)]), 1);
        assert_eq!(disk(10, &[(0, 9)]), 1);
        let tiers = |local_start, copied| {
            found(Op::TieredOffsets { topic: topic(), partition: 0, node: 1, local_start, copied })
        };
        assert_eq!((tiers(0, 0), tiers(5, 5), tiers(5, 4)), (0, 0, 1));
    }

    #[test]
    fn retention_that_deletes_too_much_is_found() {
        let event = |op| Event { t: 0, proc: "run".to_owned(), kind: Kind::Ok, op };
        let found = |bytes, log_start| {
            let poll = Poll {
                topic: "log".to_owned(),
                partition: 0,
                node: 1,
                from: log_start,
                records: (log_start..100).map(|at| (at, at.unsigned_abs())).collect(),
                high_watermark: 100,
                log_start,
            };
            let keeps = Op::RetentionBytes { topic: "log".to_owned(), bytes };
            let found = check(&[event(keeps), event(Op::Poll(poll))]).violations;
            found.iter().filter(|violation| violation.check == "C24").count()
        };
        // A hundred records have some 20 KB.
        assert_eq!((found(20_000, 10), found(90_000, 0), found(90_000, 10)), (0, 0, 1));
    }
}
