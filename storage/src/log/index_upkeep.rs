//! Restores a log's indexes in steps, and seals them, so that a crash costs no scan of a whole segment.
//!
//! `segment/rebuild.rs` restores the offset and time indexes. The transaction index is restored here, because
//! it needs producer state.
//!
//! Invariant: a seal for a part of the active segment is written only once that part is durable.

use std::ops::ControlFlow;

use ottla_protocol::model::Offset;

use super::PartitionLog;
use super::lookup::{MARKER_BYTES, replay_batch};
use super::open_segments::OPEN_COST;
use crate::error::{Damage, LogError};
use crate::index::AbortedTxn;
use crate::lock_budget;
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::Expiry;
use crate::seal::{Seal, Seals};
use crate::segment::{SharedDamage, Trust};

/// The active segment gets a new seal once it has grown by this much, or by an eighth of `segment.bytes`.
const SEAL_AFTER_BYTES: u64 = 4 << 20;

/// An unfinished rebuild of a transaction index.
#[derive(Debug)]
pub(super) struct TxnRebuild {
    /// It is valid while the segment has this.
    version: SharedDamage,
    /// And this known damage, because a repair changes the segment in place.
    damage: Option<Damage>,
    /// The index was sealed up to here.
    from: Offset,
    /// The next batch to read.
    at: Offset,
    aborted: Vec<AbortedTxn>,
    /// The state at `at`. Until a marker is found, only headers are read.
    producers: Option<ProducerState>,
}

impl PartitionLog {
    /// Completes the indexes that wait for it, and seals the durable part of the active segment. To be called
    /// before the recovery point is checkpointed.
    ///
    /// # Errors
    /// The files are damaged, or cannot be read or written.
    pub fn checkpoint_indexes(&mut self) -> Result<(), LogError> {
        if !self.is_writable() {
            return Ok(());
        }
        self.complete_indexes()?;
        self.save_partial_seal()?;
        let (active, growth) =
            (self.active(), SEAL_AFTER_BYTES.min(u64::from(self.settings.segment_bytes) / 8));
        let sealed = active.indexes().sealed.map_or(0, |seal| seal.log_bytes);
        let is_due = active.seal().is_none()
            && active.size() > sealed + growth
            && self.flushed() > active.base();
        if is_due && !active.damage.is_set() {
            self.ensure_indexes(self.segments.len() - 1)?;
            let seal = active.seal_so_far(&self.dir, self.log_end)?;
            active.indexes().unsaved_seal = seal.map(Box::new);
            self.save_partial_seal()?;
        }
        Ok(())
    }

    /// Nothing is synced. If a power loss keeps the seal and loses index entries, its checksums show that.
    fn save_partial_seal(&mut self) -> Result<(), LogError> {
        let durable = self.recovery_point();
        let seal = self.active().indexes().unsaved_seal.take_if(|seal| seal.next_offset <= durable);
        if let Some(seal) = seal {
            let written = self.seals.append(&self.dir, &crate::seal::encode(&seal));
            written.map_err(LogError::io("write the seals of", &self.dir.root))?;
            self.active().indexes().sealed = Some(*seal);
        }
        Ok(())
    }

    /// After a crash, keeps the seal of a segment's durable part. Recovery scans from `position` on.
    pub(super) fn adopt_partial_seal(
        &self,
        index: usize,
        position: u64,
        seals: &Seals,
        durable: Offset,
    ) {
        let segment = &self.segments[index];
        // A cleaned segment may still have the seal of a smaller predecessor.
        let is_original =
            index + 1 == self.segments.len() || segment.base() >= self.seals.compacted.within;
        let is_usable = |seal: &&Seal| {
            (1..=segment.size()).contains(&seal.log_bytes)
                && (segment.base().next()..=durable).contains(&seal.next_offset)
        };
        let ends_with_batch = |seal: &&Seal| {
            let Ok(mut scan) = segment.scan(&self.dir, position) else { return false };
            while scan.position() < seal.log_bytes && matches!(scan.advance(), Ok(Some(_))) {}
            (scan.position(), scan.expected()) == (seal.log_bytes, seal.next_offset)
        };
        let seal = seals
            .by_base
            .get(&segment.base())
            .filter(|_| is_original && position > 0)
            .filter(is_usable);
        let seal = seal.filter(|seal| seal.log_bytes <= position || ends_with_batch(seal)).copied();
        segment.indexes().sealed = seal;
    }

    /// Verifies or rebuilds the indexes that a roll or an inspection has left, and seals the closed segments.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn complete_indexes(&mut self) -> Result<(), LogError> {
        for (base, may_seal) in self.incomplete_indexes.clone() {
            let index = self.segment_index(base);
            let (segment, end) = (&self.segments[index], self.segment_end(index));
            let exists = segment.base() == base && self.is_writable();
            let ensured = if exists { self.ensure_indexes(index) } else { Ok(()) };
            if matches!(ensured, Err(LogError::Unfinished)) {
                return ensured;
            }
            let is_closed = exists && index + 1 < self.segments.len();
            let needs_seal =
                may_seal && is_closed && (segment.seal().is_none() || segment.indexes().is_rebuilt);
            if ensured.is_err() || !needs_seal || end <= self.flushed() {
                self.incomplete_indexes.remove(&base);
            }
            ensured?;
            if needs_seal && end <= self.flushed() {
                self.seal_segment(index, end);
            }
        }
        Ok(())
    }

    /// Verifies a segment's indexes, and rebuilds those that cannot be trusted.
    pub(super) fn ensure_indexes(&self, index: usize) -> Result<(), LogError> {
        self.segments[index].max_timestamp(&self.dir)?;
        self.ensure_txn_index(index)
    }

    /// Verifies a segment's transaction index, and rebuilds it if it cannot be trusted.
    pub(super) fn ensure_txn_index(&self, index: usize) -> Result<(), LogError> {
        let segment = &self.segments[index];
        {
            let mut indexes = segment.indexes();
            indexes.check_transactions(&self.dir)?;
            if indexes.transaction_trust == Trust::Trusted {
                return Ok(());
            }
        }
        let is_valid = |rebuild: &TxnRebuild| {
            rebuild.version.is_same(&segment.damage)
                && rebuild.damage == segment.damage.get()
                && rebuild.at >= self.segments[0].base()
        };
        let unfinished = self.txn_rebuilds.lock().remove(&segment.base()).filter(is_valid);
        let mut rebuild = unfinished.unwrap_or_else(|| self.begin_txn_rebuild(index));
        let found = self.find_aborted(index, &mut rebuild);
        // Also after damage, so that the next attempt fails at once instead of taking all steps again.
        if matches!(found, Err(LogError::Unfinished | LogError::Damaged(_))) {
            let mut rebuilds = self.txn_rebuilds.lock();
            rebuilds.retain(|base, _| *base >= self.segments[0].base());
            rebuilds.insert(segment.base(), rebuild);
            return found;
        }
        found?;
        let mut indexes = segment.indexes();
        if !self.is_writable() && index + 1 == self.segments.len() {
            // Only the file has the outcomes after the damage, which an accepted loss needs.
            indexes.transactions.replace_in_memory(&rebuild.aborted);
        } else if let Err(error) = indexes.transactions.replace(&self.dir, &rebuild.aborted) {
            tracing::debug!(%error, "cannot write the rebuilt transaction index yet");
        }
        (indexes.transaction_trust, indexes.is_rebuilt) = (Trust::Trusted, true);
        // Paid afterwards, because an unfinished rebuild would pay again in each step.
        Ok(lock_budget::spend(OPEN_COST)?)
    }

    fn begin_txn_rebuild(&self, index: usize) -> TxnRebuild {
        let segment = &self.segments[index];
        let indexes = segment.indexes();
        let sealed = segment.sealed_part(&indexes, &self.dir).and_then(|seal| {
            Some((
                seal.next_offset,
                indexes.transactions.sealed_entries(&self.dir, seal.transaction_index)?,
            ))
        });
        let (from, aborted) = sealed.unwrap_or_else(|| (segment.base(), Vec::new()));
        let (version, damage) = (segment.damage.clone(), segment.damage.get());
        TxnRebuild { version, damage, from, at: from, aborted, producers: None }
    }

    /// Finds the aborted transactions whose markers are in the rest of a segment.
    fn find_aborted(&self, index: usize, rebuild: &mut TxnRebuild) -> Result<(), LogError> {
        if rebuild.producers.is_none() && self.has_marker(index, &mut rebuild.at)? {
            let (state, at, _) = self.load_snapshot(rebuild.from, Expiry::Never)?;
            (rebuild.producers, rebuild.at) = (Some(state), at);
        }
        let TxnRebuild { from, at, aborted, producers: Some(state), .. } = rebuild else {
            return Ok(());
        };
        for index in self.segment_index(*at)..=index {
            let (start, end) = (self.segments[index].base().max(*at), self.segment_end(index));
            let Some(mut reader) =
                (start < end).then(|| self.reader_from(index, start)).transpose()?
            else {
                continue;
            };
            while reader.at().offset < end
                && let Some((frame, bytes)) = reader.next_batch()?
            {
                lock_budget::spend(frame.size())?;
                let on_abort =
                    |txn: AbortedTxn| aborted.extend((txn.last_offset >= *from).then_some(txn));
                replay_batch(&frame.header, &bytes, state, on_abort);
                *at = frame.header.next_offset();
            }
            *at = end;
        }
        Ok(())
    }

    /// Whether a segment has a marker from `at` on. Advances `at` as it reads the headers.
    fn has_marker(&self, index: usize, at: &mut Offset) -> Result<bool, LogError> {
        let mut found = Ok(false);
        // The file of a damaged log goes on after the log's end.
        if *at < self.segment_end(index) {
            let _ended = self.for_each_frame(index, *at, |frame| {
                let header = &frame.header;
                // Also by its size, in case a marker's attributes are damaged.
                let is_marker = header.attributes.is_control()
                    || (header.size() == MARKER_BYTES && header.attributes.is_transactional());
                found = lock_budget::spend(frame.scan_cost())
                    .map(|()| is_marker)
                    .map_err(LogError::from);
                if !matches!(found, Ok(false)) || header.next_offset() == self.log_end {
                    return ControlFlow::Break(());
                }
                *at = header.next_offset();
                ControlFlow::Continue(())
            })?;
        }
        found
    }
}
