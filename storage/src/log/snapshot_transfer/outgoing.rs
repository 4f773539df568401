//! Streams a log's prefix, or the rest of it, to a replica that lacks it.
//!
//! Planning needs the log's lock, and opens the files. Nothing else does.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::{LeaderEpoch, Offset};
use parking_lot::Mutex;

use super::offer::{LogManifest, Provenance, SnapshotOffer};
use crate::error::LogError;
use crate::lock_budget;
use crate::log::lookup::replay_batch;
use crate::log::{OpenSegments, PartitionLog};
use crate::producer_state::ProducerState;
use crate::producer_state::snapshot::{self, Expiry};
use crate::segment::SegmentReader;

/// A log's prefix, ready to send. Its files stay readable even if the log deletes or replaces them.
#[derive(Clone, Debug)]
pub struct OutgoingLog {
    manifest: LogManifest,
    /// The encoded producer state, followed by the leader epochs.
    state: Bytes,
    parts: Vec<SegmentPart>,
}

/// An immutable part of a segment file.
#[derive(Clone, Debug)]
struct SegmentPart {
    start: SegmentReader,
    /// Stays ahead of the bytes that were sent.
    verified: Arc<Mutex<SegmentReader>>,
    bytes: u64,
}

/// An [`OutgoingLog`] whose producer state has yet to be computed.
#[derive(Debug)]
pub struct OutgoingPlan {
    manifest: LogManifest,
    epochs: String,
    parts: Vec<SegmentPart>,
    producers: ProducerReplay,
    /// Only with tiered storage can consumers read the records before the first one.
    at_start: Option<ProducerReplay>,
    /// The size of the batches that the receiver has already.
    pub skipped_bytes: u64,
}

/// A producer snapshot, and the batches that follow it up to `end`.
#[derive(Debug)]
struct ProducerReplay {
    state: ProducerState,
    readers: Vec<SegmentReader>,
    end: Offset,
    /// Neither retention nor compaction can have removed any of those batches.
    is_exact: bool,
}

impl ProducerReplay {
    fn run(mut self) -> Result<ProducerState, LogError> {
        for mut reader in self.readers {
            while reader.at().offset < self.end
                && let Some((frame, bytes)) = reader.next_batch()?
                && frame.header.base_offset < self.end
            {
                replay_batch(&frame.header, &bytes, &mut self.state, |_| {});
            }
        }
        self.state.set_end(self.end);
        Ok(self.state)
    }
}

impl OutgoingPlan {
    /// False if the producer state may lack what retention or compaction has removed, such as an aborted
    /// transaction that is still open where the prefix ends.
    #[must_use]
    pub const fn has_exact_state(&self) -> bool {
        self.producers.is_exact
    }

    /// Reads up to a segment, unless the prefix ends with one.
    ///
    /// # Errors
    /// The files are damaged or unreadable.
    pub fn finish(self) -> Result<OutgoingLog, LogError> {
        let Self { manifest, epochs, parts, producers, at_start, .. } = self;
        let at_start = at_start
            .map_or_else(|| Ok(ProducerState::starting_at(manifest.first)), ProducerReplay::run)?;
        let producers = snapshot::encode_for_transfer(&producers.run()?, &at_start);
        let length = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
        let manifest = LogManifest {
            producer_bytes: length(producers.len()),
            epoch_bytes: length(epochs.len()),
            ..manifest
        };
        Ok(OutgoingLog { manifest, state: [producers, epochs.into_bytes()].concat().into(), parts })
    }
}

impl OutgoingLog {
    #[must_use]
    pub const fn manifest(&self) -> LogManifest {
        self.manifest
    }

    /// The length of the stream that [`Self::read`] reads.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.state.len() as u64 + self.manifest.log_bytes
    }

    /// Reads at most `bytes_max` bytes at position `at`. The result is empty only at the end.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(&self, at: u64, bytes_max: usize) -> io::Result<Bytes> {
        let state_len = self.state.len() as u64;
        if at < state_len {
            let from = usize::try_from(at).unwrap_or(usize::MAX);
            let to = from.saturating_add(bytes_max).min(self.state.len());
            return Ok(self.state.slice(from..to));
        }
        let mut at = at - state_len;
        for part in &self.parts {
            if at >= part.bytes {
                at -= part.bytes;
                continue;
            }
            let len = usize::try_from(part.bytes - at).unwrap_or(usize::MAX).min(bytes_max);
            let (mut bytes, position) = (vec![0; len], part.start.at().position + at);
            let mut verified = part.verified.lock();
            if at == 0 {
                *verified = part.start.clone();
            }
            verified.verify_up_to(position + len as u64).map_err(LogError::into_io)?;
            verified.file.read_exact_at(&mut bytes, position)?;
            if at + len as u64 == part.bytes {
                // Frees the reader's buffer.
                *verified = part.start.clone();
            }
            return Ok(bytes.into());
        }
        Ok(Bytes::new())
    }
}

impl PartitionLog {
    /// The first offset of a whole transfer up to `next`, and its log start offset.
    fn transfer_start(&self, next: Offset) -> Result<(Offset, Offset), LogError> {
        // Deleted records stay deleted, even if the log start offset is past `next`.
        let start = self.new_replica_start()?.min(next).max(self.log_start);
        let first =
            if start < next { self.segments[self.segment_index(start)].base() } else { next };
        Ok((first, start))
    }

    /// See [`CleanerState::deletions_from`](crate::seal::CleanerState::deletions_from).
    pub(super) fn deletions_from(&self) -> Option<Offset> {
        let is_original =
            !self.settings.cleanup.compacts() && self.seals.compacted.within == Offset::ZERO;
        self.seals.cleaner.deletions_from.or_else(|| is_original.then_some(Offset::ZERO))
    }

    /// Whether no tombstone or transaction marker from `offset` on has expired here.
    #[must_use]
    pub fn has_deletions_from(&self, offset: Offset) -> bool {
        let compacted_end = self.seals.compacted.within;
        self.deletions_from().map_or(compacted_end, |from| from.min(compacted_end)) <= offset
    }

    /// Describes the prefix up to `next`. `None` if it has no batches, or can only be sent whole.
    #[must_use]
    pub fn offer(&self, next: Offset) -> Option<SnapshotOffer> {
        // Planning the whole transfer returns the error.
        let (first, log_start) = self.transfer_start(next).ok()?;
        let history_end = next.max(self.seals.compacted.within.min(self.log_end));
        let source = Provenance {
            deletions_from: self.deletions_from().filter(|_| first < next)?,
            cleaned_end: self.cleaned_end,
            history_end,
            history_epoch: self.epochs.epoch_at(history_end.plus(-1)).unwrap_or(LeaderEpoch::NONE),
        };
        Some(SnapshotOffer {
            first,
            log_start,
            next,
            log_end: self.log_end,
            source,
            epochs: self.epochs.clone(),
        })
    }

    /// Captures the data that an empty replica needs to continue at `next`.
    ///
    /// # Errors
    /// As [`Self::plan_outgoing`].
    pub fn outgoing(&self, next: Offset) -> Result<OutgoingLog, LogError> {
        self.plan_outgoing(Offset::ZERO, next, &mut OpenSegments::default())?.finish()
    }

    /// Opens the batches from `from` up to `next`. Both must be batch boundaries.
    ///
    /// # Errors
    /// The files cannot be read, or the log ends before `next`.
    pub fn plan_outgoing(
        &self,
        from: Offset,
        next: Offset,
        open: &mut OpenSegments,
    ) -> Result<OutgoingPlan, LogError> {
        self.check_writable()?;
        if next > self.log_end {
            let text = format!("the log ends at {}, before {next}", self.log_end);
            return Err(LogError::io("ship", &self.dir.root)(io::Error::other(text)));
        }
        let (whole_first, log_start) = self.transfer_start(next)?;
        let (first, mut parts, mut skipped_bytes) = (whole_first.max(from), Vec::new(), 0);
        for (index, segment) in
            self.segments.iter().enumerate().skip(self.segment_index(whole_first))
        {
            if segment.base() >= next || first >= next {
                break;
            } else if self.segment_end(index) <= first {
                skipped_bytes += segment.size();
                continue;
            }
            let start = match first > segment.base() {
                true => self.reader_after(index, first)?,
                false => self.open_segment(index, open)?,
            };
            let last = (self.segment_end(index) > next)
                .then(|| segment.locate(&self.dir, next))
                .transpose()?;
            let end = last.flatten().map_or_else(|| segment.size(), |frame| frame.position);
            let bytes = end.saturating_sub(start.at().position);
            let mut start = start.stopping_at(end);
            if bytes == 0 {
                // `OutgoingLog::read` skips this part, whose file may have been emptied.
                start.verify_up_to(end)?;
            }
            skipped_bytes += start.at().position;
            parts.push(SegmentPart { verified: Arc::new(Mutex::new(start.clone())), start, bytes });
        }
        let log_bytes = parts.iter().map(|part| part.bytes).sum();
        let needs_start = self.tiered_range.is_some() && first == whole_first && first < next;
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(next);
        Ok(OutgoingPlan {
            manifest: LogManifest {
                first,
                log_start,
                next,
                producer_bytes: 0,
                epoch_bytes: 0,
                log_bytes,
            },
            epochs: epochs.to_text(),
            parts,
            producers: self.plan_replay(next, open)?,
            at_start: needs_start.then(|| self.plan_replay(first, open)).transpose()?,
            skipped_bytes,
        })
    }

    /// A reader for the batches that begin at or after `from`. Only an empty one that stands for removed
    /// batches can span that offset.
    fn reader_after(&self, index: usize, from: Offset) -> Result<SegmentReader, LogError> {
        let found = self.segments[index].locate(&self.dir, from)?.map(|frame| frame.header);
        let spanning =
            found.filter(|header| header.base_offset < from && header.records_count == 0);
        self.reader_from(index, spanning.map_or(from, |header| header.next_offset()))
    }

    fn plan_replay(
        &self,
        end: Offset,
        open: &mut OpenSegments,
    ) -> Result<ProducerReplay, LogError> {
        let ((state, at, _), mut readers) = (self.load_snapshot(end, Expiry::Never)?, Vec::new());
        for index in self.segment_index(at)..=self.segment_index(end) {
            match self.segments[index].base() {
                base if base.max(at) >= end => {}
                base if base >= at => readers.push(self.open_segment(index, open)?),
                _ => readers.push(self.reader_from(index, at)?),
            }
        }
        // `at` lies beyond `end` if retention has deleted the segment of `end`.
        let is_exact = (end.min(self.seals.compacted.within)..=end).contains(&at);
        Ok(ProducerReplay { state, readers, end, is_exact })
    }

    /// Rebuilds the producer state at `offset`, a batch boundary. It keeps no progress, so it takes no steps.
    pub(in crate::log) fn producers_below(
        &self,
        offset: Offset,
    ) -> Result<ProducerState, LogError> {
        lock_budget::unbounded(|| self.plan_replay(offset, &mut OpenSegments::default())?.run())
    }

    /// Encodes a producer snapshot at `offset`, a batch boundary.
    ///
    /// # Errors
    ///
    /// The files are damaged or unreadable.
    pub fn producer_snapshot(
        &self,
        offset: Offset,
        open: &mut OpenSegments,
    ) -> Result<Bytes, LogError> {
        Ok(snapshot::encode(&self.plan_replay(offset, open)?.run()?).into())
    }
}
