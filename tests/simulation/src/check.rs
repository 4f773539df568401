//! The offline checker: is a history one that a correct log could have given?
//!
//! Owns: checks C1-C4, C13, C14, C17, C22, the groups' C9-C12, the transactions' C5, C6 and C11, the queues'
//! C18-C21, tiered storage's C23 and C24, the payloads' C25, a restore's C26-C29 and availability's C30 and
//! C31 of a history. Never: runs anything, or knows where a history came from.
//! Each check is linear, or n log n, per partition.

mod groups;
mod liveness;
mod log;
mod payloads;
mod queues;
mod reads;
mod restore;
#[cfg(test)]
mod tests;
mod tiers;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;

use crate::history::Event;

/// A topic's partition.
pub(crate) type Tp = (String, i32);

/// One thing that must not be.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Violation {
    /// `C1` to `C31`.
    pub check: &'static str,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.what)
    }
}

/// How much was looked at: a check that saw nothing proves nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub acknowledged: usize,
    pub unknown: usize,
    pub polled: usize,
    pub partitions_read: usize,
    pub commits: usize,
    /// Given to members of share groups.
    pub taken: usize,
    /// Of the store, what no disk had any more when it was looked at.
    pub evicted: usize,
}

/// What the checker found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    pub violations: Vec<Violation>,
    pub counts: Counts,
}

/// Collects violations; the first of each kind and partition tell enough.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    found: Vec<Violation>,
    per_check: BTreeMap<&'static str, usize>,
}

impl Findings {
    const PER_CHECK_MAX: usize = 8;

    pub(crate) fn add(&mut self, check: &'static str, what: String) {
        let count = self.per_check.entry(check).or_default();
        *count += 1;
        if *count <= Self::PER_CHECK_MAX {
            self.found.push(Violation { check, what });
        }
    }
}

/// Runs every check.
#[must_use]
pub fn check(events: &[Event]) -> Verdict {
    let mut findings = Findings::default();
    let mut counts = Counts::default();
    log::check(events, &mut findings, &mut counts);
    reads::check(events, &mut findings);
    groups::check(events, &mut findings, &mut counts);
    transactions::check(events, &mut findings, &mut counts);
    queues::check(events, &mut findings, &mut counts);
    tiers::check(events, &mut findings, &mut counts);
    payloads::check(events, &mut findings, &mut counts);
    restore::check(events, &mut findings, &mut counts);
    liveness::check(events, &mut findings);
    Verdict { violations: findings.found, counts }
}
