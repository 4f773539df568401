//! Decides when the applied position is written to the journal as an anchor.

use std::io;

use ottla_planted_bugs::knobs::Knob;

use super::GroupLog;
use crate::raft::journal::Record;

/// An anchor is written after this many bytes of records, or after `ANCHOR_ENTRIES` entries.
const ANCHOR_BYTES: u64 = 1 << 20;
const ANCHOR_ENTRIES: u64 = if cfg!(test) { 8 } else { 256 };

impl GroupLog {
    /// Periodically anchors the applied point, so that startup need not scan from the purge point.
    pub(in crate::raft) fn record_progress(&self, bytes: u64) {
        let mut applied = self.applied.lock();
        applied.bytes += bytes;
        let index = applied.last.map_or(0, |last| last.index);
        if applied.bytes >= Knob::AnchorBytes.limit(ANCHOR_BYTES)
            || index >= applied.anchored.0 + ANCHOR_ENTRIES
        {
            drop(applied);
            self.write_anchor();
            self.map.lock().evict(index);
        }
    }

    /// Writes the applied point to the journal. It becomes durable with the journal's next flush.
    pub(in crate::raft) fn write_anchor(&self) {
        self.anchor_with(|anchor| self.journal.write_lazily(&[anchor]).map(drop));
    }

    fn anchor_with(&self, write: impl FnOnce(Record) -> io::Result<()>) {
        let mut applied = self.applied.lock();
        let Some(point) = applied.last else { return };
        (applied.bytes, applied.anchored) = (0, (point.index, point.end));
        // The election driver takes this lock, and the write may block.
        drop(applied);
        if let Err(error) = write(Record::Anchor(self.id, point)) {
            tracing::warn!(group = %self.id, %error, "cannot write an anchor to the journal");
        }
    }

    /// Queues an anchor if records were committed since the last one. After a crash the replica then still
    /// knows them as committed. And if an older segment is lost, only an anchor after it can tell the indexes
    /// of the remaining entries.
    pub(super) fn anchor_commit_point(&self) {
        let applied = self.applied.lock();
        let (_, anchored) = applied.anchored;
        let has_advanced = applied.last.is_some_and(|last| last.end > anchored);
        drop(applied);
        if has_advanced {
            self.unless_stopped(|| self.anchor_with(|anchor| self.journal.queue(anchor)));
        }
    }
}
