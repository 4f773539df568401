//! Checks C26 to C29, for the result of a restore. They do not depend on how a restore works.
//!
//! - C26: each partition is a prefix of the old one, with no aborted record and no partial transaction.
//! - C27: it has all records committed longer ago than the upload bound, and all new writes.
//! - C28: the report names exactly the transactions that the restore aborted.
//! - C29: no offset and no producer id of the old cluster is reused.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counts, Findings};
use crate::history::{Cluster, Event, Kind, Op, Written};

/// A transaction or a non-transactional batch, with its outcome and the time at which that was known.
#[derive(Clone, Copy)]
struct Unit<'a> {
    written: &'a Written,
    kind: Kind,
    ended: u64,
}

/// One partition as the restored cluster serves it: offsets by value.
struct ReadBack {
    partition: i32,
    all: BTreeMap<u64, i64>,
    committed: BTreeSet<u64>,
}

pub(super) fn check(events: &[Event], findings: &mut Findings, counts: &mut Counts) {
    let (mut units, mut reported, mut safe_until) = (Vec::new(), Vec::new(), 0);
    for event in events {
        match &event.op {
            Op::Write(written) => units.push(Unit { written, kind: event.kind, ended: event.t }),
            Op::Lost { bound_millis } => {
                // An open transaction delays the upload of all later records.
                let longest = units.iter().map(|unit| unit.ended - unit.written.began).max();
                safe_until =
                    event.t.saturating_sub(bound_millis * 1_000_000 + longest.unwrap_or(0));
            }
            Op::Restored { aborted } => reported.clone_from(aborted),
            Op::ReadBack { partition, all, committed } => {
                let read = ReadBack {
                    partition: *partition,
                    all: all.iter().map(|(offset, value)| (*value, *offset)).collect(),
                    committed: committed.iter().map(|(_, value)| *value).collect(),
                };
                if read.all.len() != all.len() {
                    findings.add("C26", format!("partition {partition} has a record twice"));
                }
                counts.partitions_read += 1;
                counts.polled += committed.len();
                check_prefix(&units, &read, findings);
                check_units(&units, &read, (safe_until, &reported), findings);
                check_reuse(&units, &read, findings);
            }
            _ => {}
        }
    }
    let acknowledged = units.iter().filter(|unit| unit.kind == Kind::Ok);
    counts.acknowledged += acknowledged.map(|unit| unit.written.records.len()).sum::<usize>();
}

impl Unit<'_> {
    /// Its records in a partition: the offset, where one was acknowledged, and the value.
    fn records(&self, partition: i32) -> impl Iterator<Item = (Option<i64>, u64)> {
        let here = self.written.records.iter().filter(move |(index, ..)| *index == partition);
        here.map(|(_, offset, value)| (*offset, *value))
    }
}

fn written_to<'a>(units: &'a [Unit<'a>], cluster: Cluster) -> impl Iterator<Item = &'a Unit<'a>> {
    units.iter().filter(move |unit| unit.written.cluster == cluster)
}

fn check_prefix(units: &[Unit<'_>], read: &ReadBack, findings: &mut Findings) {
    let partition = read.partition;
    let sent: BTreeMap<u64, Option<i64>> = units
        .iter()
        .flat_map(|unit| unit.records(partition))
        .map(|(at, value)| (value, at))
        .collect();
    for (value, offset) in &read.all {
        match sent.get(value) {
            None => findings.add("C25", format!("{partition}@{offset} was not sent there")),
            Some(Some(at)) if at != offset => {
                findings.add("C26", format!("{partition}@{offset} was acknowledged at {at}"));
            }
            Some(_) => {}
        }
    }
    let old = || written_to(units, Cluster::Old).flat_map(|unit| unit.records(partition));
    let last_restored = old().filter_map(|(_, value)| read.all.get(&value)).max();
    let first_lost =
        old().filter(|(_, value)| !read.all.contains_key(value)).filter_map(|(at, _)| at).min();
    if let (Some(back), Some(lost)) = (last_restored, first_lost)
        && lost <= *back
    {
        findings
            .add("C26", format!("{partition}@{lost} is lost, but {partition}@{back} is restored"));
    }
}

fn check_units(
    units: &[Unit<'_>],
    read: &ReadBack,
    (safe_until, reported): (u64, &[(i32, i64, i64)]),
    findings: &mut Findings,
) {
    let partition = read.partition;
    for unit in units {
        let values: Vec<u64> = unit.records(partition).map(|(_, value)| value).collect();
        let Some(value) = values.first() else { continue };
        let (producer, first) = (unit.written.producer, read.all.get(value).copied());
        let name = format!("the write of {values:?} by {producer} to partition {partition}");
        let visible = values.iter().filter(|value| read.committed.contains(value)).count();
        if visible > 0 && unit.kind == Kind::Fail {
            findings.add("C26", format!("{name} was aborted, and is read as committed"));
        } else if visible > 0 && visible < values.len() {
            findings.add("C26", format!("{name} is only partly restored"));
        }
        let is_due = unit.written.cluster == Cluster::New || unit.ended < safe_until;
        if unit.kind == Kind::Ok && is_due && visible == 0 {
            findings.add("C27", format!("{name}, acknowledged at {} ns, is lost", unit.ended));
        }
        let Some(first) = first else { continue };
        let is_reported = reported.contains(&(partition, producer, first));
        if is_reported && visible > 0 {
            findings.add("C28", format!("{name} is reported as aborted, and is read"));
        } else if !is_reported && visible == 0 && unit.kind == Kind::Ok {
            findings.add("C28", format!("{name} was committed, is aborted, and is not reported"));
        }
    }
}

fn check_reuse(units: &[Unit<'_>], read: &ReadBack, findings: &mut Findings) {
    let partition = read.partition;
    let offsets = |cluster| {
        written_to(units, cluster)
            .flat_map(move |unit| unit.records(partition))
            .filter_map(|(at, _)| at)
    };
    if let (Some(old), Some(new)) = (offsets(Cluster::Old).max(), offsets(Cluster::New).min())
        && new <= old
    {
        let message = format!("partition {partition} resumes at {new}, but had a record at {old}");
        findings.add("C29", message);
    }
    let old: BTreeSet<i64> =
        written_to(units, Cluster::Old).map(|unit| unit.written.producer).collect();
    if let Some(unit) =
        written_to(units, Cluster::New).find(|unit| old.contains(&unit.written.producer))
    {
        findings
            .add("C29", format!("both clusters assigned producer id {}", unit.written.producer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// An old transaction of the values 1 and 2 that ended at second 5, a loss, and a new batch.
    fn found(
        (outcome, lost_at): (Kind, u64),
        (all, committed): (&[u64], &[u64]),
        (producer, offset): (i64, i64),
    ) -> Vec<&'static str> {
        let write = |cluster, producer, records: &[(i64, u64)]| {
            let records = records.iter().map(|(at, value)| (0, Some(*at), *value)).collect();
            Op::Write(Written { cluster, producer, began: 5 * SECOND, records })
        };
        let read = |values: &[u64]| {
            let old = values.iter().map(|value| (value.cast_signed() - 1, *value));
            old.chain([(offset, 9)]).collect()
        };
        let events = [
            (5, outcome, write(Cluster::Old, 1, &[(0, 1), (1, 2)])),
            (lost_at, Kind::Info, Op::Lost { bound_millis: 2_000 }),
            (20, Kind::Ok, write(Cluster::New, producer, &[(offset, 9)])),
            (
                21,
                Kind::Ok,
                Op::ReadBack { partition: 0, all: read(all), committed: read(committed) },
            ),
        ];
        let events =
            events.map(|(t, kind, op)| Event { t: t * SECOND, proc: String::new(), kind, op });
        crate::check::check(&events).violations.iter().map(|found| found.check).collect()
    }

    #[test]
    fn each_violation_is_found() {
        let (recent, fresh, both): (_, _, &[u64]) = ((Kind::Ok, 6), (2, 100), &[1, 2]);
        assert!(found(recent, (both, both), fresh).is_empty());
        assert!(found(recent, (&[], &[]), fresh).is_empty(), "within the bound");
        assert_eq!(found((Kind::Fail, 6), (both, both), fresh), ["C26"], "aborted");
        assert_eq!(found(recent, (&[1], &[1]), fresh), ["C26"], "in part");
        assert_eq!(found(recent, (&[2], &[]), fresh), ["C26"], "no prefix");
        assert_eq!(found((Kind::Ok, 9), (&[], &[]), fresh), ["C27"]);
        assert_eq!(found(recent, (both, &[]), fresh), ["C28"]);
        assert_eq!(found(recent, (&[], &[]), (2, 1)), ["C29"], "an offset");
        assert_eq!(found(recent, (&[], &[]), (1, 100)), ["C29"], "a producer id");
    }
}
