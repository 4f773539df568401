//! The scenarios, which define a run's hosts, duration and faults.
//!
//! This file has a run's options and builds its outcome. It contains no broker logic.

pub mod random;
mod replicas;
mod tiered_storage;

use std::fmt;

use crate::check::{self, Counts, MirrorCounts, Violation};
use crate::history::{History, fnv1a};

/// The options of a run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    pub seed: u64,
    /// How long faults go on, in simulated milliseconds.
    pub millis: u64,
    pub history: History,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seed: u64,
    /// A hash of all events with their times, and of all disk operations.
    pub trace: u64,
    pub events: usize,
    pub crashes: u64,
    pub faults: u64,
    /// The number of logs that were replicated by snapshot transfer instead of entry by entry.
    pub snapshots: u64,
    /// How often a broker had to wait for memory, or did without.
    pub shortages: u64,
    pub counts: Counts,
    pub violations: Vec<Violation>,
}

/// The results of a run that are not in its history.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunStats {
    pub crashes: u64,
    pub faults: u64,
    pub snapshots: u64,
    pub shortages: u64,
    pub disk_hashes: Vec<u64>,
    /// Violations found outside the history, such as a lack of progress or a panic.
    pub violations: Vec<Violation>,
}

impl Outcome {
    pub(crate) fn new(options: &RunOptions, stats: RunStats) -> Self {
        let verdict = options.history.with_events(check::check);
        let mut violations = verdict.violations;
        violations.extend(stats.violations);
        violations.extend(crate::disk::take_divergences());
        let disks = stats
            .disk_hashes
            .iter()
            .fold(options.history.hash(), |hash, disk| fnv1a(hash, &disk.to_be_bytes()));
        Self {
            seed: options.seed,
            trace: disks,
            events: options.history.len(),
            crashes: stats.crashes,
            faults: stats.faults,
            snapshots: stats.snapshots,
            shortages: stats.shortages,
            counts: verdict.counts,
            violations,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        write!(
            f,
            "seed={} trace={:016x} events={} faults={} crashes={} shipped={} acknowledged={} polled={} \
             partitions={} commits={} taken={} evicted={} violations={}",
            self.seed,
            self.trace,
            self.events,
            self.faults,
            self.crashes,
            self.snapshots,
            counts.acknowledged,
            counts.polled,
            counts.partitions_read,
            counts.commits,
            counts.taken,
            counts.evicted,
            self.violations.len()
        )?;
        if counts.replicas_compared + counts.replicas_unread > 0 {
            write!(f, " compared={} unread={}", counts.replicas_compared, counts.replicas_unread)?;
        }
        if self.shortages > 0 {
            write!(f, " shortages={}", self.shortages)?;
        }
        if counts.table_rows > 0 {
            write!(f, " rows={}", counts.table_rows)?;
        }
        if counts.mirror == MirrorCounts::default() {
            return Ok(());
        }
        let MirrorCounts { gaps, promotions, cancellations, failovers, aborts, failbacks } =
            counts.mirror;
        write!(
            f,
            " gaps={gaps} promotions={promotions} cancellations={cancellations} \
             failovers={failovers} aborts={aborts} failbacks={failbacks}"
        )
    }
}
