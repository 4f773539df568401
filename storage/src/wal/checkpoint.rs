//! Checkpoints: syncs the segments that have live entries, frees those entries, and clears freed bytes.
//!
//! Syncing one segment at a time lets the commits in between find the disk's queue empty. One sync of the
//! whole disk needs a quarter of the writes, but delays the commits. [`Urgency`] chooses between them. Either
//! way the bytes are written first in the steps of the disk's queue, unless a caller waits.
//!
//! Under a steady load new frames overwrite the freed ones. So a periodic checkpoint clears only the chunks
//! that the previous one freed and that are still unused, and no bytes outlast two checkpoints.

use std::io;
use std::sync::atomic::Ordering;

use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::MonoTime;
use parking_lot::MutexGuard;

use super::format::CHUNK_BYTES;
use super::writer::Writer;
use super::{Active, Unsynced, Wal, sync_threads};
use crate::disk_queue::{Priority, Work};
use crate::fs::File;
use crate::parallel;

/// A checkpoint frees entries each time that it has synced this many segments.
const FREE_EVERY_SEGMENTS: usize = 128;
/// A commit waits for at most this many chunks of zeros, or for one step of the disk's queue.
const CLEARED_CHUNKS_MAX: usize = 4;

/// How soon a checkpoint has to end. It can rise while the checkpoint runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Urgency {
    /// Before the next one is due.
    Periodic,
    /// Before a WAL is full.
    Filling,
    /// At once, because a caller or a shutdown waits.
    Awaited,
}

impl Urgency {
    /// From this many segments on, the whole disk is synced. That also waits for the dirty pages of
    /// `page-cache` topics and other programs, so a few segments are synced sooner by themselves.
    pub(super) const fn disk_sync_segments_min(self) -> usize {
        match self {
            // They take about 12 s on a cloud disk.
            Self::Periodic => 2_048,
            Self::Filling => 64,
            Self::Awaited => 3,
        }
    }
}

type Slot<'a> = MutexGuard<'a, Option<Active>>;

impl Wal {
    /// Frees all entries so far. Commits continue while the segments are synced.
    pub(super) fn checkpoint(
        &self,
        _one_at_a_time: &MutexGuard<'_, MonoTime>,
        slot: &mut Slot<'_>,
        urgency: &dyn Fn() -> Urgency,
    ) -> io::Result<()> {
        let Some(active) = &mut **slot else { return Ok(()) };
        let end = self.write(active, Writer::begin_checkpoint)?;
        let mut segments = Vec::from_iter(active.segments.values().cloned());
        segments.sort_by_key(|segment| segment.first_frame);
        if !PlantedBug::WalSkipsSegmentSync.is_active() {
            MutexGuard::unlocked(slot, || self.sync_segments(&segments, urgency))?;
        }
        self.free_before(slot, end)
    }

    /// Syncs segments that are in the order of their first live frames.
    fn sync_segments(&self, all: &[Unsynced], urgency: &dyn Fn() -> Urgency) -> io::Result<()> {
        let (mut left, mut may_sync_disk, mut since_freed) = (all, true, 0);
        while let Some(next) = left.first() {
            if since_freed >= FREE_EVERY_SEGMENTS {
                self.free_before(&mut self.lock(&self.active), next.first_frame)?;
                since_freed = 0;
            }
            let is_awaited = self.waiting.load(Ordering::SeqCst) > 0;
            let urgency = if is_awaited { Urgency::Awaited } else { urgency() };
            let prefers_disk =
                left.len() >= urgency.disk_sync_segments_min() || next.file.needs_disk_sync();
            if prefers_disk && std::mem::take(&mut may_sync_disk) {
                self.write_back(left, urgency);
                if self.sync_disk()? {
                    return Ok(());
                }
            }
            let count = if prefers_disk { left.len().min(FREE_EVERY_SEGMENTS) } else { 1 };
            let (step, rest) = left.split_at(count);
            self.write_back(step, urgency);
            let queue = self.disk_queue.get().filter(|_| urgency == Urgency::Periodic);
            let unwritten = next.file.unwritten();
            let sync = |segment: &Unsynced| segment.file.sync_for_wal();
            let sync = || parallel::map(step, sync_threads(&*self.fs, count), sync);
            let synced = match queue {
                Some(it) => {
                    it.run_in_background(Work::Other, unwritten.end - unwritten.start, sync)
                }
                None => sync(),
            };
            synced.into_iter().collect::<io::Result<()>>()?;
            (left, since_freed) = (rest, since_freed + count);
        }
        Ok(())
    }

    fn write_back(&self, segments: &[Unsynced], urgency: Urgency) {
        let priority = match urgency {
            Urgency::Periodic => Priority::Background(Work::Other),
            Urgency::Filling => Priority::Appends,
            Urgency::Awaited => return,
        };
        let Some(queue) = self.disk_queue.get() else { return };
        let files = segments.iter().map(|segment| &*segment.file as &dyn File);
        queue.write_back(priority, &Vec::from_iter(files));
    }

    /// Returns false if each segment must be synced by itself, which also shows whose write has failed.
    fn sync_disk(&self) -> io::Result<bool> {
        if self.fs.sync_disk_in_background(&self.dir).is_err() {
            return Ok(false);
        }
        // That call also succeeds on a file system that has failed. The sync of a file does not.
        let mut slot = self.lock(&self.active);
        slot.as_mut().map_or(Ok(()), |active| self.write(active, |writer| writer.sync()))?;
        Ok(true)
    }

    fn free_before(&self, slot: &mut Slot<'_>, end: u64) -> io::Result<()> {
        let Some(active) = slot.as_mut().filter(|_| end >= self.live_from()) else { return Ok(()) };
        self.write(active, |writer| writer.free_before(end))?;
        self.live_from.store(end, Ordering::SeqCst);
        active.segments.retain(|_, segment| {
            segment.first_frame = segment.first_frame.max(end);
            segment.file.has_entries_from(end)
        });
        self.publish(Some(active));
        Ok(())
    }

    /// Overwrites the freed frames before `end` with zeros, and lets commits run in between.
    pub(super) fn clear_before(
        &self,
        slot: &mut Slot<'_>,
        end: u64,
        may_continue: impl Fn() -> bool,
    ) -> io::Result<()> {
        let step = self.disk_queue.get().map_or(u64::MAX, |queue| queue.step_bytes());
        let chunks = (step / CHUNK_BYTES as u64).clamp(1, CLEARED_CHUNKS_MAX as u64) as usize;
        while let Some(active) = &mut **slot
            && may_continue()
            && self.write(active, |writer| writer.clear_before(end, chunks))?
        {
            MutexGuard::bump(slot);
        }
        Ok(())
    }
}
