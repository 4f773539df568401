//! What has left the disks, and what has left both tiers: C23 and C24.
//!
//! Owns: nothing leaves a disk before the object store has it and the partition knows so, and retention lets
//! go of no more than it may. Never: what records say; readers of both tiers find that out.

use std::collections::BTreeMap;

use super::{Counts, Findings, Tp};
use crate::client::RECORD_BYTES_MAX;
use crate::history::{Event, Op};

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    // Nothing below has to be anywhere.
    let mut deleted: BTreeMap<Tp, i64> = BTreeMap::new();
    for event in events {
        match &event.op {
            Op::DeleteRecords { topic, partition, before } => {
                let below = deleted.entry((topic.clone(), *partition)).or_default();
                *below = (*below).max(*before);
            }
            Op::Disk { topic, partition, node, begins, stored } => {
                let tp = (topic.clone(), *partition);
                let from = deleted.get(&tp).copied().unwrap_or_default();
                if *begins > from {
                    counts.evicted += 1;
                }
                if let Some(missing) = first_missing(stored, from, *begins) {
                    let what = format!(
                        "{tp:?} begins at {begins} on the disk of node {node}, and the store does not have \
                         {missing}: {stored:?}"
                    );
                    findings.add("C23", what);
                }
            }
            Op::Tiers { topic, partition, node, begins, copied } => {
                let tp = (topic.clone(), *partition);
                let from = deleted.get(&tp).copied().unwrap_or_default();
                if *begins > from && begins > copied {
                    let what = format!(
                        "{tp:?} begins at {begins} on the disk of node {node}, which knows of copies up to \
                         {copied}"
                    );
                    findings.add("C23", what);
                }
            }
            _ => {}
        }
    }
    check_retention(events, findings);
}

/// C24: from the log start on there is as much as the topic may keep, whichever tier has it.
fn check_retention(events: &[Event], findings: &mut Findings) {
    /// What one leader has more than its readers see.
    const UNSEEN: u64 = 6_000;
    let mut limits: BTreeMap<&str, u64> = BTreeMap::new();
    for event in events {
        if let Op::Keeps { topic, bytes } = &event.op {
            limits.insert(topic, *bytes);
        }
    }
    for event in events {
        let (Op::Poll(poll) | Op::FinalRead(poll)) = &event.op else { continue };
        let Some(limit) = limits.get(&*poll.topic).filter(|_| poll.log_start > 0) else { continue };
        let tp = (poll.topic.clone(), poll.partition);
        let there = poll.log_start..poll.high_watermark.max(poll.log_start);
        let bytes = there.end.abs_diff(there.start) * RECORD_BYTES_MAX;
        if bytes + UNSEEN < *limit {
            findings.add(
                "C24",
                format!("{tp:?} may keep {limit} bytes, and {there:?} has {bytes} at most"),
            );
        }
    }
}

/// The first offset of a range that none of these ranges has; they are in order.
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
    fn what_left_a_disk_too_early_is_found() {
        let topic = || "log".to_owned();
        let disk = |begins, stored: &[(i64, i64)]| {
            let stored = stored.to_vec();
            found(Op::Disk { topic: topic(), partition: 0, node: 1, begins, stored })
        };
        assert_eq!(disk(0, &[]), 0);
        assert_eq!(disk(10, &[(0, 4), (3, 10)]), 0, "copied twice in part");
        assert_eq!(disk(10, &[(0, 4), (5, 10)]), 1);
        assert_eq!(disk(10, &[(0, 9)]), 1);
        let tiers = |begins, copied| {
            found(Op::Tiers { topic: topic(), partition: 0, node: 1, begins, copied })
        };
        assert_eq!((tiers(0, 0), tiers(5, 5), tiers(5, 4)), (0, 0, 1));
    }

    #[test]
    fn retention_that_takes_too_much_is_found() {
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
            let keeps = Op::Keeps { topic: "log".to_owned(), bytes };
            let found = check(&[event(keeps), event(Op::Poll(poll))]).violations;
            found.iter().filter(|violation| violation.check == "C24").count()
        };
        // A hundred records have some 20 KB.
        assert_eq!((found(20_000, 10), found(90_000, 0), found(90_000, 10)), (0, 0, 1));
    }
}
