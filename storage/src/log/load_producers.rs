//! Loads a log's producer state from its snapshots and the batches after them, and removes unusable
//! snapshots.
//!
//! `close` writes the snapshots.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use ottla_protocol::model::Offset;

use super::open_context::{OpenContext, Shutdown};
use super::recovery::{Lost, RecoveryReport};
use super::{LogHealth, PartitionLog};
use crate::error::LogError;
use crate::file_name::{FileKind, SegmentFileName};
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::{self, Expiry};
use crate::segment::Segment;

impl PartitionLog {
    /// Rebuilds producer state up to the log end offset, from the latest valid snapshot and the batches after
    /// it.
    pub(super) fn load_producers(
        &mut self,
        ctx: &OpenContext,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        loop {
            let expiry = Expiry::At(ctx.now.wall, self.settings.producer_id_expiration);
            let (mut state, at, usable) = self.load_snapshot(self.log_end, expiry)?;
            report.snapshot = usable;
            self.drop_unusable_snapshots(usable)?;
            if ctx.shutdown == Shutdown::Unclean {
                self.drop_torn_snapshots(at, expiry)?;
            }
            let mut lost = Lost::No;
            let mut index = self.segment_index(at);
            while index < self.segments.len() && lost == Lost::No {
                let from = at.max(self.segments[index].base());
                let result = self.replay(index, from, &mut state, |_| {});
                lost = self.handle_damage(result, report)?;
                index += 1;
            }
            if lost == Lost::Yes {
                continue;
            }
            state.set_end(self.log_end);
            state.on_log_start(self.log_start);
            self.producers = state;
            break;
        }
        self.producers.expire(ctx.now.wall, self.settings.producer_id_expiration);
        match self.health {
            // They apply again if the damaged file is restored. A truncation removes them.
            LogHealth::Damaged(_) => Ok(()),
            _ => self.drop_snapshots_beyond(self.log_end),
        }
    }

    /// Removes the unreadable snapshots between `usable` and the log end offset, so that they can be
    /// rewritten.
    fn drop_unusable_snapshots(&mut self, usable: Option<Offset>) -> Result<(), LogError> {
        let first = self.segments.first().map_or(Offset::ZERO, Segment::base);
        let from = usable.map_or(first, Offset::next);
        let bad: Vec<Offset> = self
            .snapshots
            .iter()
            .copied()
            .filter(|at| (from..=self.log_end).contains(at))
            .collect();
        for at in bad {
            let path = self.dir.path(SegmentFileName::live(at, FileKind::ProducerSnapshot));
            self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
            self.snapshots.remove(&at);
        }
        Ok(())
    }

    /// Snapshots within a segment are not synced, so a power loss can tear one and keep a later one.
    fn drop_torn_snapshots(&mut self, below: Offset, expiry: Expiry) -> Result<(), LogError> {
        self.retain_extra_snapshots();
        for at in Vec::from_iter(self.extra_snapshots.range(..below).copied()) {
            if let Ok(None) = self.read_snapshot(at, expiry) {
                let path = self.dir.path(SegmentFileName::live(at, FileKind::ProducerSnapshot));
                self.dir.remove(&path).map_err(LogError::io("remove", &path))?;
                self.snapshots.remove(&at);
            }
        }
        Ok(())
    }

    /// Loads the latest readable snapshot at or below `end`, or an empty state at the first segment.
    /// Returns the state, the offset to replay from, and the snapshot's offset if one was used.
    pub(super) fn load_snapshot(
        &self,
        end: Offset,
        expiry: Expiry,
    ) -> Result<(ProducerState, Offset, Option<Offset>), LogError> {
        let first = self.segments.first().map_or(Offset::ZERO, Segment::base);
        let mut limit = end;
        // Skip snapshots from before the first segment. The markers of their transactions may have been
        // deleted, so those would stay open forever.
        while let Some(at) = latest_at_or_below(&self.snapshots, limit).filter(|at| *at >= first) {
            if let Some(mut state) = self.read_snapshot(at, expiry)? {
                if at < end && !self.has_deletions_from(at) {
                    self.forget_removed_transactions(&mut state);
                }
                return Ok((state, at, Some(at)));
            }
            if at == Offset::ZERO {
                break;
            }
            limit = at.plus(-1);
        }
        Ok((ProducerState::starting_at(first), first, None))
    }

    /// A marker after this snapshot may have expired, and a replay would leave its transaction open for ever.
    /// That happens only after all of the transaction's batches were removed.
    fn forget_removed_transactions(&self, state: &mut ProducerState) {
        let end = state.end();
        for txn in state.open_transactions() {
            let mut has_batch = false;
            let searched = self.for_each_header(txn.first_offset, |header| {
                has_batch = header.producer_id == txn.producer_id && header.base_offset < end;
                match has_batch || header.base_offset >= end {
                    true => ControlFlow::Break(()),
                    false => ControlFlow::Continue(()),
                }
            });
            // Retention also removes the batches of a transaction that is still open.
            if searched.is_ok() && !has_batch && txn.first_offset >= self.segments[0].base() {
                state.forget_transaction(txn.producer_id);
            }
        }
    }

    /// The snapshot at `at`, unless it is missing or damaged.
    pub(super) fn read_snapshot(
        &self,
        at: Offset,
        expiry: Expiry,
    ) -> Result<Option<ProducerState>, LogError> {
        let path = self.dir.path(SegmentFileName::live(at, FileKind::ProducerSnapshot));
        let bytes = self.dir.read_small(&path, 1 << 30).map_err(LogError::io("read", &path))?;
        match snapshot::decode(&bytes.unwrap_or_default(), at, expiry) {
            Ok(state) => Ok(Some(state)),
            Err(error) => {
                tracing::warn!(file = %path.display(), %error, "ignoring an invalid producer snapshot");
                Ok(None)
            }
        }
    }
}

/// The offset of the latest snapshot at or below `end`.
fn latest_at_or_below(snapshots: &BTreeSet<Offset>, end: Offset) -> Option<Offset> {
    snapshots.range(..=end).next_back().copied()
}
