//! The offline history checker: decides whether a correct log could have produced a history.
//!
//! It checks logs and reads (C1-C4, C13, C14, C17, C22), groups (C9-C12), transactions (C5, C6, C11), share
//! groups (C18-C21, C32), tiered storage (C23, C24), payloads (C25), restores (C26-C29) and availability
//! (C30, C31).
//!
//! It runs no brokers and does not depend on the history's source. Each check is linear or n log n per
//! partition.

mod group_members;
mod groups;
mod liveness;
mod log;
mod payloads;
mod reads;
mod restore;
mod share_groups;
#[cfg(test)]
mod tests;
mod tiered_storage;
mod transactions;

use std::collections::BTreeMap;
use std::fmt;

use crate::history::Event;

/// A topic's partition.
pub(crate) type Tp = (String, i32);

/// A failed check.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Violation {
    /// `C1` to `C32`, or the name of a check that a scenario makes itself.
    pub check: &'static str,
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.message)
    }
}

/// Fails the check if something was found.
pub(crate) fn forbid<T: fmt::Debug>(
    check: &'static str,
    what: &str,
    found: Option<T>,
) -> Result<(), Violation> {
    found.map_or(Ok(()), |found| Err(Violation { check, message: format!("{what}: {found:?}") }))
}

/// How much was checked. A check without input proves nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub acknowledged: usize,
    pub unknown: usize,
    pub polled: usize,
    pub partitions_read: usize,
    pub commits: usize,
    /// Records delivered to share group members.
    pub taken: usize,
    /// How often a local log was seen to have deleted uploaded segments.
    pub evicted: usize,
    /// The rows of Iceberg tables that were compared with their topics.
    pub table_rows: usize,
    /// How often a replica was compared with the model, and how often one could not be read for that.
    pub replicas_compared: usize,
    pub replicas_unread: usize,
    pub mirror: MirrorCounts,
}

/// What the topics of a mirror went through.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct MirrorCounts {
    pub gaps: usize,
    pub promotions: usize,
    pub cancellations: usize,
    pub failovers: usize,
    /// Open transactions that failovers aborted.
    pub aborts: usize,
    pub failbacks: usize,
}

/// The checker's result.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    pub violations: Vec<Violation>,
    pub counts: Counts,
}

/// Collects violations, keeping only the first few of each check.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    found: Vec<Violation>,
    per_check: BTreeMap<&'static str, usize>,
}

impl Findings {
    const PER_CHECK_MAX: usize = 8;

    pub(crate) fn add(&mut self, check: &'static str, message: String) {
        let count = self.per_check.entry(check).or_default();
        *count += 1;
        if *count <= Self::PER_CHECK_MAX {
            self.found.push(Violation { check, message });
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
    group_members::check(events, &mut findings, &mut counts);
    transactions::check(events, &mut findings, &mut counts);
    share_groups::check(events, &mut findings, &mut counts);
    tiered_storage::check(events, &mut findings, &mut counts);
    payloads::check(events, &mut findings, &mut counts);
    restore::check(events, &mut findings, &mut counts);
    liveness::check(events, &mut findings);
    Verdict { violations: findings.found, counts }
}
