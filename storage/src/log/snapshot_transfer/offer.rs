//! What the sender of a snapshot says about its log, and which part of it a receiver may skip. This module is
//! pure.
//!
//! `docs/design/replication.md` has the argument that no deleted key or aborted record returns.

use bytes::{Buf, BufMut};
use ottla_planted_bugs::PlantedBug;
use ottla_protocol::model::{LeaderEpoch, Offset};

use crate::leader_epoch::LeaderEpochCache;

/// Describes a transferred log. It is sent before the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogManifest {
    /// Where the batches begin: at a segment, at the receiver's end, or at [`Self::next`] if there are none.
    pub first: Offset,
    pub log_start: Offset,
    /// The log end offset after the transfer.
    pub next: Offset,
    pub producer_bytes: u32,
    pub epoch_bytes: u32,
    /// The total size of the batches.
    pub log_bytes: u64,
}

/// Describes a log before its transfer, so that the receiver can say where it should begin.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotOffer {
    /// As in the manifest of a whole transfer.
    pub first: Offset,
    pub log_start: Offset,
    pub next: Offset,
    pub(super) log_end: Offset,
    pub(super) source: Provenance,
    pub(super) epochs: LeaderEpochCache,
}

/// How far compaction has changed some batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Provenance {
    /// No tombstone or transaction marker from this offset on has expired.
    pub(super) deletions_from: Offset,
    /// No record among the batches is superseded by one below this offset.
    pub(super) cleaned_end: Offset,
    /// Records below this offset may have superseded some. An unclean election can lose them.
    pub(super) history_end: Offset,
    /// The epoch of the last of those records.
    pub(super) history_epoch: LeaderEpoch,
}

impl Provenance {
    /// That of batches from two logs with one history.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            deletions_from: self.deletions_from.max(other.deletions_from),
            cleaned_end: self.cleaned_end.min(other.cleaned_end),
            ..if other.history_end > self.history_end { other } else { self }
        }
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        for offset in [self.deletions_from, self.cleaned_end, self.history_end] {
            out.put_i64(offset.0);
        }
        out.put_i32(self.history_epoch.0);
    }

    pub(super) fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            deletions_from: read_offset(bytes)?,
            cleaned_end: read_offset(bytes)?,
            history_end: read_offset(bytes)?,
            history_epoch: LeaderEpoch(bytes.try_get_i32().ok()?),
        })
    }
}

pub(super) fn read_offset(bytes: &mut &[u8]) -> Option<Offset> {
    bytes.try_get_i64().ok().map(Offset).filter(|offset| *offset >= Offset::ZERO)
}

impl SnapshotOffer {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for offset in [self.first, self.log_start, self.next, self.log_end] {
            out.put_i64(offset.0);
        }
        self.source.put(&mut out);
        out.extend(self.epochs.to_text().into_bytes());
        out
    }

    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        Some(Self {
            first: read_offset(&mut bytes)?,
            log_start: read_offset(&mut bytes)?,
            next: read_offset(&mut bytes)?,
            log_end: read_offset(&mut bytes)?,
            source: Provenance::read(&mut bytes)?,
            epochs: LeaderEpochCache::parse(std::str::from_utf8(bytes).ok()?).ok()?,
        })
    }

    /// Identifies the offer in the head of its transfer.
    #[must_use]
    pub fn checksum(&self) -> u32 {
        crc32c::crc32c(&self.encode())
    }

    /// Whether a receiver's answer to this offer also fits the `later` one.
    #[must_use]
    pub fn still_holds(&self, later: &Self) -> bool {
        let key = |offer: &Self| {
            let source = Provenance { cleaned_end: Offset::ZERO, ..offer.source };
            (offer.first, offer.log_start, offer.next, source)
        };
        key(self) == key(later)
    }

    /// The manifest of a transfer that has not begun.
    #[must_use]
    pub const fn manifest(&self) -> LogManifest {
        let Self { first, log_start, next, .. } = *self;
        LogManifest { first, log_start, next, producer_bytes: 0, epoch_bytes: 0, log_bytes: 0 }
    }

    /// Up to where a log with these epochs, which ends at `end`, has the sender's records.
    pub(super) fn common_end(&self, epochs: &LeaderEpochCache, mut end: Offset) -> Option<Offset> {
        for entry in epochs.entries().iter().rev() {
            let (epoch, sender_end) = self.epochs.end_offset(entry.epoch, self.log_end);
            let common = end.min(sender_end).min(self.next);
            if epoch == entry.epoch
                && common > entry.start
                && self.epochs.epoch_at(common.plus(-1)) == Some(epoch)
            {
                return Some(common);
            }
            end = end.min(entry.start);
        }
        None
    }

    /// Whether the sender has the records that the compaction of some batches has relied on.
    pub(super) fn has_history(&self, kept: Provenance) -> bool {
        kept.history_end <= self.log_end
            && self.epochs.epoch_at(kept.history_end.plus(-1)) == Some(kept.history_epoch)
    }

    /// Whether the transfer can begin at `end`, and saves anything by that.
    pub(super) fn can_begin_at(&self, end: Offset) -> bool {
        self.first.max(self.log_start) < end && end <= self.next
    }

    /// Whether the sender has every tombstone and marker from `offset` on, or a record that replaces it.
    pub(super) fn has_deletions_from(&self, offset: Offset) -> bool {
        self.source.deletions_from <= offset || PlantedBug::CopyMissesDeletions.is_active()
    }
}
