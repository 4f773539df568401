//! Compacts the log in a random history, and checks that every removal was allowed.
//!
//! A record may be removed if a later cleaned record supersedes it, if it is an expired tombstone, or if it
//! is aborted data or a transaction marker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchIter;
use ottla_storage::cleaner::range::CompactionSettings;
use ottla_storage::cleaner::{CleanError, CleanRun, OffsetMapOptions, Unlimited};
use ottla_storage::{LogHealth, MinOneBatch};

use crate::driver::History;
use crate::model::{ModelBatch, ModelRecord};

const DELETE_RETENTION_MILLIS: i64 = 300;

impl History {
    pub(crate) fn clean(&mut self) {
        let settings = CompactionSettings {
            delete_retention: Duration::from_millis(DELETE_RETENTION_MILLIS as u64),
            ..CompactionSettings::default()
        };
        let now = self.now();
        self.trace(&format_args!("clean from {}", self.cleaned));
        let log = self.log.as_ref().unwrap();
        let last_stable = log.last_stable(log.flushed());
        let range = match log.cleanable_range(Some(self.cleaned), last_stable, &settings, now.wall)
        {
            Ok(range) if range.dirty_bytes > 0 => range,
            Ok(_) => return,
            Err(error) => return self.failed(&error),
        };
        let plan = match log.clean_plan(&range, &settings) {
            Ok(plan) => plan,
            Err(error) => return self.failed(&error),
        };
        // Checkpoint the log start offset as the broker does. Otherwise records below it, which count as
        // clean, could reappear.
        self.log_start = self.model.start;
        let end = range.first_uncleanable;
        let touched = log.segments().map(|(base, _)| base).find(|base| *base >= end).unwrap();
        self.trace(&format_args!("{range:?}, touches {touched}"));
        // In this test, flushed records and transaction markers count as committed.
        let touched = touched.max(log.flushed());
        self.model.untouched = self.model.untouched.max(touched);
        self.model.on_clean(end, self.clock);
        let bytes = if self.random.chance(300_000) { 150 } else { 1 << 12 };
        let memory = OffsetMapOptions { bytes, seeds: [1, 2] };
        let mut run = match CleanRun::start(plan, memory, now.wall, &mut Unlimited) {
            Ok(run) => run,
            Err(error) => return self.failed(&error),
        };
        loop {
            let group = match run.next_group(&mut Unlimited) {
                Ok(Some(group)) => group,
                Ok(None) => break,
                Err(error) => return self.failed(&error),
            };
            let segments: Vec<_> = self.log().segments().collect();
            let truncated = self.concurrent_step();
            if self.crashed {
                return;
            }
            let changed = truncated
                || !self
                    .log()
                    .segments()
                    .collect::<Vec<_>>()
                    .starts_with(&segments[..segments.len() - 1]);
            match self.log().swap_in(group, now) {
                Ok(()) => self.verify_cleaned(),
                Err(CleanError::Changed) => {
                    assert!(changed, "the segments are unchanged");
                    return;
                }
                Err(error) => return self.failed(&error),
            }
            if self.crashed {
                return;
            }
        }
        assert_eq!(self.log().health(), &LogHealth::Healthy);
        // A crash may leave an older cleaner checkpoint, which is harmless.
        if self.random.chance(700_000) {
            self.cleaned = run.report().cleaned_up_to;
        }
    }

    /// Runs a random operation during the cleaning. Returns whether it may have truncated the log.
    fn concurrent_step(&mut self) -> bool {
        let step = self.random.below(12);
        match step {
            0 | 1 => self.append(),
            2 => self.flush(),
            3 => self.roll(),
            4 => self.truncate(),
            5 => self.retention(),
            6 => self.delete_records(),
            _ => {}
        }
        step == 4
    }

    /// Verifies the batches that remain after a cleaning, and updates the model with them.
    pub(crate) fn verify_cleaned(&mut self) {
        let log = self.log.as_ref().unwrap();
        let mut bytes = Vec::new();
        let mut at = log.log_start();
        while at < log.log_end() {
            let read = log.read(at, 700, log.log_end(), MinOneBatch::Yes);
            let Ok(part) = read.as_ref().map(|read| read.to_bytes()) else {
                return self.failed(&"a read");
            };
            let (Ok(part), Ok(read)) = (part, read) else { return self.failed(&"a read") };
            if read.next_offset <= at {
                break;
            }
            bytes.extend_from_slice(&part);
            at = read.next_offset;
        }
        let left: Vec<ModelBatch> = BatchIter::new(&bytes)
            .map(|batch| ModelBatch::parse(Bytes::copy_from_slice(batch.unwrap().bytes())))
            .collect();
        if let Err(wrong) = self.model.apply_cleaned(left, self.clock) {
            panic!("{wrong}\n{:?}", self.log);
        }
    }
}

impl crate::model::Model {
    /// Records the start of a cleaning of all offsets below `end`.
    fn on_clean(&mut self, end: Offset, clock: i64) {
        self.uncleaned = self.uncleaned.max(end);
        for record in self.batches.iter().flat_map(|batch| &batch.records) {
            if record.offset < end && record.value.is_none() {
                self.tombstones_cleaned.entry(record.offset).or_insert(clock);
            }
        }
    }

    /// Checks that `left` is a valid compaction result from the log start offset on, and stores it in the
    /// model.
    fn apply_cleaned(&mut self, left: Vec<ModelBatch>, clock: i64) -> Result<(), String> {
        let known: BTreeMap<Offset, &ModelBatch> =
            self.history.iter().map(|batch| (batch.base(), batch)).collect();
        let mut present = BTreeSet::new();
        for batch in &left {
            let Some(original) = known.get(&batch.base()) else {
                return Err(format!("a batch at {} that was never appended", batch.base()));
            };
            if batch.next() != original.next() {
                return Err(format!("the batch at {} ends at {}", batch.base(), batch.next()));
            }
            if batch.base() >= self.untouched && batch.bytes != original.bytes {
                return Err(format!("the batch at {} changed", batch.base()));
            }
            let (ours, theirs) = (&batch.header, &original.header);
            let same =
                (ours.producer_id, ours.producer_epoch, ours.base_sequence, ours.leader_epoch)
                    == (
                        theirs.producer_id,
                        theirs.producer_epoch,
                        theirs.base_sequence,
                        theirs.leader_epoch,
                    )
                    && ours.attributes.is_transactional() == theirs.attributes.is_transactional()
                    && ours.attributes.is_control() == theirs.attributes.is_control();
            if !same {
                return Err(format!("the batch at {}: {ours:?} and not {theirs:?}", batch.base()));
            }
            for record in &batch.records {
                if !original.records.contains(record) {
                    return Err(format!("{record:?} was never appended"));
                }
                present.insert(record.offset);
            }
        }
        let aborted = self.aborted();
        let is_aborted = |batch: &ModelBatch| {
            batch.header.attributes.is_transactional()
                && aborted.iter().any(|(id, first, last)| {
                    *id == batch.header.producer_id && (*first..*last).contains(&batch.base())
                })
        };
        let committed: Vec<&ModelRecord> = self
            .history
            .iter()
            .filter(|batch| !batch.header.attributes.is_control() && !is_aborted(batch))
            .flat_map(|batch| &batch.records)
            .collect();
        for batch in self.batches.iter().filter(|batch| batch.next() > self.start) {
            for record in batch.records.iter().filter(|record| record.offset >= self.start) {
                if present.contains(&record.offset) {
                    continue;
                }
                let at = record.offset;
                // Records of a finally aborted transaction may be removed anywhere in a cleaned segment.
                let ended = is_aborted(batch) && at < self.untouched;
                if at >= self.uncleaned && !ended {
                    return Err(format!("{record:?} is gone, and was not cleaned"));
                }
                let ended = ended || batch.header.attributes.is_control();
                let superseded = committed.iter().any(|later| {
                    later.key == record.key && later.offset > at && later.offset < self.uncleaned
                });
                let due = self.tombstones_cleaned.get(&at);
                let expired = record.value.is_none()
                    && due.is_some_and(|due| clock >= due + DELETE_RETENTION_MILLIS);
                if expired && !ended && !superseded {
                    let revived = committed.iter().find(|r| {
                        r.key == record.key && r.offset < at && present.contains(&r.offset)
                    });
                    if let Some(revived) = revived {
                        return Err(format!("{revived:?} is back without {record:?}"));
                    }
                }
                if !(ended || superseded || expired) {
                    return Err(format!(
                        "{record:?} is gone at {clock}: {:?}; aborted {aborted:?}",
                        batch.header
                    ));
                }
            }
        }
        // Keep the unreadable batches below the log start offset, because a crash may undo their deletion.
        let first = left.first().map_or(self.end, ModelBatch::base);
        self.batches.retain(|batch| batch.base() < first && batch.next() <= self.start);
        self.batches.extend(left);
        Ok(())
    }
}
