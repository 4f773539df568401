//! Decides which batches get an entry in the offset index.
//!
//! As in Kafka, one does after every `index.interval.bytes`. So do the batches on both sides of a compaction
//! gap: a damaged base offset could move them into the gap, and no CRC covers that field.

use ottla_protocol::model::Offset;
use ottla_protocol::records::BatchHeader;

use super::OffsetEntry;

/// Follows the batches of one segment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct IndexSpacing {
    since_entry: u64,
    /// The previous batch's entry, and whether the index has it.
    previous: Option<(OffsetEntry, bool)>,
}

impl IndexSpacing {
    /// Continues after a batch that an earlier instance followed.
    pub(crate) const fn after(previous: OffsetEntry, is_indexed: bool) -> Self {
        Self { since_entry: 0, previous: Some((previous, is_indexed)) }
    }

    pub(crate) fn previous_position(&self) -> Option<u64> {
        self.previous.map(|(entry, _)| entry.position.into())
    }

    /// The entries to add for the next batch.
    pub(crate) fn entries(
        &mut self,
        base: Offset,
        position: u64,
        header: &BatchHeader,
        interval: u64,
    ) -> impl Iterator<Item = OffsetEntry> + use<> {
        let follows_gap = match self.previous {
            Some((previous, _)) => previous.offset(base).next() < header.base_offset,
            None => position == 0 && base < header.base_offset,
        };
        let before = self.previous.filter(|(_, is_indexed)| follows_gap && !is_indexed);
        let is_due = follows_gap || self.since_entry > interval;
        let entry = OffsetEntry::new(base, header.last_offset(), position);
        self.previous = entry.map(|entry| (entry, is_due));
        self.since_entry = header.size() as u64 + if is_due { 0 } else { self.since_entry };
        before.map(|(entry, _)| entry).into_iter().chain(entry.filter(|_| is_due))
    }
}
