//! Simulates shutdowns, kills and power failures, and checks the recovered log.

use std::path::Path;

use ottla_protocol::model::Offset;
use ottla_storage::fs::FileSystem;
use ottla_storage::fs::sim::{DiskError, Op, OpMatcher};
use ottla_storage::{LogError, LogHealth, MinOneBatch, Shutdown, UnsyncedDamage};

use crate::driver::{DIR, History, Stop};

impl History {
    pub(crate) fn failing_sync(&mut self) {
        self.append();
        if self.crashed || !self.log().needs_flush() {
            return;
        }
        let synced = self.synced;
        self.fs.fail_next(OpMatcher::op(Op::SyncData), DiskError::Io);
        let result = self.log().flush_now();
        self.fs.clear_faults();
        if let Err(error) = result {
            if matches!(self.log().health(), LogHealth::Offline(_)) {
                let start = self.model.start;
                let log = self.log.as_ref().unwrap();
                assert!(!log.is_writable());
                // Synced records are still readable.
                if start < synced && self.fs.exists(Path::new(DIR)).is_ok() {
                    let _ = log.read(start, 100, synced, MinOneBatch::Yes);
                }
                if self.fs.exists(Path::new(DIR)).is_ok() && self.random.chance(700_000) {
                    // Restart on the same machine, where the page cache has clean pages that the disk lacks.
                    // The new process must accept only data that it can make durable.
                    self.cancel_power_off();
                    self.log = None;
                    self.fs.kill_process();
                    return self.recover(synced, Stop::Process);
                }
            }
            self.failed(&error);
        } else {
            self.on_flushed();
        }
    }

    /// The machine loses power.
    pub(crate) fn crash(&mut self) {
        self.log = None;
        self.fs.crash();
        self.fs.clear_faults();
        self.recover(self.synced, Stop::Machine);
    }

    /// Kills the process. Its writes stay in the page cache.
    pub(crate) fn kill(&mut self) {
        self.cancel_power_off();
        if self.fs.exists(Path::new(DIR)).is_err() {
            // The power already failed, during a write whose error is ignored.
            return self.crash();
        }
        self.log = None;
        self.fs.kill_process();
        let all = self.model.end;
        self.recover(all, Stop::Process);
    }

    pub(crate) fn close(&mut self) {
        let now = self.now();
        match self.log().close_clean(now) {
            Err(error) => self.failed(&error),
            Ok(()) => {
                let before = self.log().producers().clone();
                self.recovery_point = self.log().recovery_point();
                assert_eq!(self.recovery_point, self.model.end);
                self.log_start = self.model.start;
                self.synced = self.model.end;
                self.log = None;
                self.cancel_power_off();
                if self.random.chance(500_000) {
                    self.fs.crash();
                }
                let (log, report) = self.open(Shutdown::Clean, UnsyncedDamage::Report);
                assert_eq!(report.damage, None);
                assert_eq!(report.torn, None);
                assert_eq!(report.scanned_bytes, 0);
                let known = |state: &ottla_storage::producer_state::ProducerState| {
                    state.iter().map(|(id, entry)| (id, entry.clone())).collect::<Vec<_>>()
                };
                assert_eq!(known(log.producers()), known(&before));
                assert_eq!(log.log_start(), self.model.start);
                self.log = Some(log);
                self.compare();
            }
        }
    }

    /// Opens the log after an unclean stop at any point, and updates the model to the recovered state.
    pub(crate) fn recover(&mut self, at_least: Offset, stop: Stop) {
        self.crashed = true;
        let after = match self.random.chance(500_000) {
            true => UnsyncedDamage::Truncate,
            false => UnsyncedDamage::Report,
        };
        if stop == Stop::Machine && self.random.chance(200_000) {
            // The power fails again during recovery.
            self.fs.power_off_at(self.fs.calls() + self.random.below(60));
            match self.try_open(Shutdown::Unclean, after) {
                Ok((log, _)) => drop(log),
                Err(LogError::Io { .. }) => {}
                Err(error) => panic!("{error}"),
            }
            self.fs.crash();
        }
        let (mut log, report) = self.open(Shutdown::Unclean, after);
        let unknown = std::mem::take(&mut self.unknown);
        let mut at_least = at_least;
        if let Some(end) = unknown.truncated {
            at_least = at_least.min(end);
        }
        if let Some(start) = unknown.restarted {
            at_least = Offset::ZERO;
            if log.log_end() == start && log.log_start() == start {
                self.model.restart(start);
            }
        }
        if let Some(damage) = &report.damage {
            // Holes in unsynced data may be reported as damage. Truncation repairs them.
            assert_eq!(after, UnsyncedDamage::Report, "{damage}; {}", self.recovery_point);
            assert!(damage.from >= at_least, "{damage}; synced {at_least}");
            assert!(!log.is_writable());
            log.truncate_to(damage.from, self.now()).unwrap();
            assert!(log.is_writable());
        }
        if let Some(start) = unknown.restarted.filter(|_| self.compacts()) {
            // Repeat the interrupted restart, because the compaction checks do not apply to its partial
            // result.
            log.truncate_fully_and_start_at(start, self.now()).unwrap();
            self.model.restart(start);
        }
        let end = log.log_end();
        assert!(
            end >= at_least,
            "lost synced records: ends at {end}, synced {at_least}, {report:?}",
        );
        let (maybe_deleted, maybe_restarted) = (unknown.deleted, unknown.restarted);
        for batch in unknown.appended {
            if batch.base() == self.model.end && batch.next() <= end {
                self.model.push(batch);
            }
        }
        assert!(
            end <= self.model.end,
            "{end} > {}: {report:?}; {maybe_restarted:?}",
            self.model.end,
        );
        self.model.truncate(end);
        // Deletions below the checkpointed start offset are permanent. Later ones may have been undone.
        let start = log.log_start();
        assert!(
            maybe_deleted || start <= self.model.start.max(self.log_start),
            "starts at {start} and not {}; {maybe_restarted:?}",
            self.model.start,
        );
        self.model.start = start;
        self.synced = log.flushed();
        self.log = Some(log);
        if self.compacts() {
            // An interrupted cleaning may have stopped at any point.
            self.verify_cleaned();
        }
        self.compare();
        // As a broker does after an unclean start.
        self.flush();
    }
}
