//! Keeps what the receiver of a snapshot has already: its own log's first part, or an interrupted transfer.
//!
//! The own segments get a second name in the staging directory. So the transfer writes only what is missing,
//! and still ends with one swap of directories.
//!
//! Invariant: the staged log never writes to a `.log` file that it shares.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::model::{Now, Offset};

use super::incoming::{IncomingLog, IncomingLogError, StagingContext};
use super::links::LinkedSegments;
use super::offer::{Provenance, SnapshotOffer};
use crate::disk_queue::DiskQueue;
use crate::error::LogError;
use crate::file_name::{FileKind, LEADER_EPOCH_CHECKPOINT, SEGMENT_SEALS, SegmentFileName};
use crate::fs::File;
use crate::handles::PartitionDir;
use crate::log::{OpenContext, PartitionLog, Shutdown};
use crate::seal;
use crate::segment::{Segment, SegmentReader};

/// How often a staged log is shortened to find an offset at which no transaction is open.
const TRUNCATIONS_MAX: usize = 16;

/// The first part of a replica's own log, which a transfer need not repeat.
#[derive(Debug)]
pub struct OwnPrefix {
    context: StagingContext,
    from: PartitionDir,
    provenance: Provenance,
    /// The closed segments, and the producer snapshots at their ends.
    files: Vec<SegmentFileName>,
    seals: Vec<u8>,
    epochs: String,
    linked: LinkedSegments,
    /// The segments with the rest. They are copied, because a truncation may still change them.
    rest: Vec<SegmentReader>,
    end: Offset,
}

impl PartitionLog {
    /// Up to where this log can stand in for the offered one. Its records below `committed` must stay.
    #[must_use]
    pub fn reusable_end(&self, offer: &SnapshotOffer, committed: Offset) -> Option<Offset> {
        let end = offer.common_end(&self.epochs, self.log_end)?;
        let is_intact = self.is_writable() && self.known_damage().is_empty();
        let fits = end >= committed.max(self.log_start) && offer.can_begin_at(end);
        (is_intact && fits && offer.has_deletions_from(end)).then_some(end)
    }

    /// Closes and flushes the segments below `end`, which [`Self::reusable_end`] has returned.
    ///
    /// If the log goes on with batches that the sender lacks, Raft truncates it to `committed` before the
    /// swap. So only the segments below that offset are linked then.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn own_prefix(
        &mut self,
        offer: &SnapshotOffer,
        end: Offset,
        committed: Offset,
        now: Now,
    ) -> Result<OwnPrefix, LogError> {
        if end == self.log_end {
            self.roll(now)?;
        }
        self.flush_now()?;
        let index = self.segment_index(if end == self.log_end { end } else { end.min(committed) });
        let (linked, linked_end) = (&self.segments[..index], self.segments[index].base());
        let kinds =
            [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::TransactionIndex];
        let mut files =
            Vec::from_iter(linked.iter().flat_map(|segment| kinds.map(|kind| segment.name(kind))));
        files.extend(
            self.segments[..=index].iter().map(|segment| segment.name(FileKind::ProducerSnapshot)),
        );
        let (mut bounds, mut epochs) = (self.seals.compacted, self.epochs.clone());
        bounds.truncate(end);
        epochs.truncate_from_end(linked_end);
        let mut seals = seal::file_header().to_vec();
        seals.extend(seal::encode_compacted(bounds, self.seals.cleaner));
        seals.extend(linked.iter().filter_map(Segment::seal).flat_map(seal::encode));
        let mut context = self.staging_context(now);
        context.open = OpenContext {
            recovery_point: linked_end,
            log_start: Some(self.log_start.min(linked_end)),
            tiered_range: self.tiered_range,
            shutdown: Shutdown::Clean,
            ..context.open
        };
        let deletions_from = self.deletions_from().unwrap_or(end);
        let rest = (index..self.segments.len()).filter(|index| self.segments[*index].base() < end);
        let rest = rest.map(|index| self.reader_from(index, self.segments[index].base()));
        Ok(OwnPrefix {
            context,
            from: self.dir.clone(),
            provenance: Provenance { deletions_from, cleaned_end: Offset::ZERO, ..offer.source },
            files,
            seals,
            epochs: epochs.to_text(),
            linked: LinkedSegments::below(linked_end, self.segments()),
            rest: rest.collect::<Result<_, _>>()?,
            end,
        })
    }

    /// Whether this log still has the files of `prefix`. Links to them are consistent only then.
    #[must_use]
    pub fn has_prefix(&self, prefix: &OwnPrefix) -> bool {
        let version = &prefix.context.live;
        !version.was_truncated(self)
            && !version.was_cleaned(self)
            && prefix.files.first().is_some_and(|first| first.base == self.segments[0].base())
    }
}

impl OwnPrefix {
    /// Starts an incoming log with this prefix, in the new directory `dir`. Needs no lock.
    ///
    /// # Errors
    /// The file system has no hard links, a file has gone, or the disk is full or fails.
    pub fn stage(
        &self,
        dir: PathBuf,
        offer: &SnapshotOffer,
        queue: &DiskQueue,
    ) -> Result<IncomingLog, IncomingLogError> {
        let mut incoming = self.context.take_dir(dir.clone(), offer.manifest());
        let written = self.write_files(&dir).map_err(LogError::io("link segments into", &dir))?;
        // Opening would report a segment that the cleaner has replaced meanwhile as damage to this disk.
        if !self.linked.have_their_sizes(&*self.from.fs, &dir) {
            return Err(IncomingLogError::Invalid(
                "the own log was compacted meanwhile".to_owned(),
            ));
        }
        let log = incoming.log.insert(self.context.open_log(&dir, &self.context.open)?);
        written.into_iter().for_each(|file| log.durability.add_file(file));
        log.durability.add_dir(dir);
        let is_whole =
            log.is_writable() && log.missing_segments().is_none() && log.log_end == self.linked.end;
        for mut reader in self.rest.iter().filter(|_| is_whole).cloned() {
            while incoming.end() < self.end
                && let Some((_, batch)) = reader.next_batch()?
            {
                incoming.append(batch, self.context.open.now)?;
                incoming.write_back(queue);
            }
        }
        if !is_whole || incoming.end() != self.end {
            return Err(IncomingLogError::Invalid(format!(
                "the own log has no batch that ends at {}",
                self.end
            )));
        }
        // Only now, so that no progress is recorded before the caller has checked the links.
        incoming.provenance = Some(self.provenance.and(offer.source));
        incoming.shared = Some((self.linked, self.context.live.clone()));
        Ok(incoming)
    }

    /// Returns the files that are new, and not durable yet.
    fn write_files(&self, dir: &Path) -> io::Result<[Arc<dyn File>; 3]> {
        let from = &self.from;
        from.fs.create_dir_all(dir)?;
        for name in &self.files {
            match from.fs.hard_link(&from.path(*name), &dir.join(name.text())) {
                Err(error)
                    if error.kind() == io::ErrorKind::NotFound && name.kind != FileKind::Log => {}
                linked => linked?,
            }
        }
        let active = SegmentFileName::live(self.linked.end, FileKind::Log).text();
        Ok([
            from.write_small(&dir.join(active), &[])?,
            from.write_small(&dir.join(SEGMENT_SEALS), &self.seals)?,
            from.write_small(&dir.join(LEADER_EPOCH_CHECKPOINT), self.epochs.as_bytes())?,
        ])
    }
}

impl StagingContext {
    /// Starts an empty log that a later offer can continue.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub fn create_for(
        &self,
        dir: PathBuf,
        offer: &SnapshotOffer,
    ) -> Result<IncomingLog, IncomingLogError> {
        let mut incoming = self.create(dir, offer.manifest())?;
        incoming.provenance = Some(offer.source);
        Ok(incoming)
    }
}

impl IncomingLog {
    /// Prepares an interrupted transfer for `offer`, and returns whether that can continue it.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn continue_with(&mut self, offer: &SnapshotOffer, now: Now) -> Result<bool, LogError> {
        let (Some(log), Some(kept)) = (&mut self.log, self.provenance) else { return Ok(false) };
        if !log.is_writable() || !offer.has_history(kept) {
            return Ok(false);
        }
        // An expired tombstone below `cleaned_end` has nothing to delete here. An expired marker could still
        // end a transaction of these batches.
        let is_safe = offer.has_deletions_from(log.log_end)
            || (offer.has_deletions_from(kept.cleaned_end)
                && log.truncate_open_transactions(now)?);
        if !is_safe || !offer.can_begin_at(log.log_end) {
            return Ok(false);
        }
        log.ensure_indexes(log.segments.len() - 1)?;
        self.provenance = Some(kept.and(offer.source));
        // Durable before any batch of this sender.
        if let Some(progress) = self.flush()? {
            progress.sync_data().map_err(LogError::io("sync", &self.dir))?;
        }
        Ok(true)
    }
}

impl PartitionLog {
    /// Shortens the log until it ends outside all transactions, and returns whether it does.
    fn truncate_open_transactions(&mut self, now: Now) -> Result<bool, LogError> {
        for _ in 0..TRUNCATIONS_MAX {
            let open = self.producers.open_transactions().into_iter();
            let Some(first) = open.map(|txn| txn.first_offset).min() else { return Ok(true) };
            self.truncate_to(first, now)?;
            // A gap may precede that batch, and a segment must end with a batch.
            self.truncate_to(self.read_segment_end(self.segments.len() - 1)?, now)?;
        }
        Ok(false)
    }
}
