//! Scans a `.log` file, yielding every batch and a finding for every corrupt range.
//!
//! The scan resumes after corruption, and distinguishes a torn tail from corruption in the middle of the
//! file. The caller decides how to handle either.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::model::Offset;
use ottla_protocol::records::{Batch, BatchError, BatchHeader, legacy};

use super::{Finding, FindingKind, MAX_DECOMPRESSED_BYTES, OfflineError};
use ottla_storage::file_name::{SegmentFileName, parse_aside_file_name};
use ottla_storage::fs::{File, FileSystem, OpenMode};
use ottla_storage::segment::old_format::message_at;
use ottla_storage::segment::scan::{
    BatchScan, Frame, FrameFault, Gaps, ScanError, find_frame, verify_crc,
};

/// A batch and its position in the segment file.
#[derive(Clone, Debug)]
pub struct SegmentBatch {
    pub position: u64,
    pub header: BatchHeader,
    /// The size of the batch in the file.
    pub stored_bytes: u64,
    bytes: Source,
}

#[derive(Clone, Debug)]
enum Source {
    File(Arc<dyn File>),
    /// An old-format message, converted to a batch of the current format.
    Converted(Bytes),
}

impl SegmentBatch {
    /// Reads the header and payload.
    ///
    /// # Errors
    /// Returns an I/O error if the batch cannot be read in full.
    pub fn read(&self) -> io::Result<Bytes> {
        let size = self.header.size();
        let bytes = match &self.bytes {
            Source::File(file) => file.read_bytes_at(self.position, size)?,
            Source::Converted(bytes) => return Ok(bytes.clone()),
        };
        if bytes.len() < size { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(bytes) }
    }

    /// Whether the bytes match the CRC.
    #[must_use]
    pub fn crc_matches(bytes: &[u8]) -> bool {
        Batch::parse(bytes).is_ok_and(|batch| batch.check_crc().is_ok())
    }
}

/// One item of a segment scan.
#[derive(Debug)]
pub enum ScanItem {
    Batch(SegmentBatch),
    Finding(Finding),
}

/// An iterator over one `.log` file. It stops at the end of the file or at an I/O error.
#[derive(Debug)]
pub struct SegmentScanner {
    path: PathBuf,
    base: Offset,
    file: Arc<dyn File>,
    len: u64,
    scan: BatchScan,
    /// The batch before the current position.
    last: Option<Frame>,
    /// Whether the finding about old-format messages has been reported.
    reported_old_format: bool,
    done: bool,
}

impl SegmentScanner {
    /// Opens a `.log` file in any stage, or a file with data that recovery truncated.
    ///
    /// # Errors
    /// Returns an I/O error, or `Unknown` for any other file name.
    pub fn open(fs: &dyn FileSystem, path: &Path) -> Result<Self, OfflineError> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let base = SegmentFileName::parse(name)
            .map(|name| name.base)
            .or_else(|| parse_aside_file_name(name));
        let base = base.ok_or_else(|| OfflineError::Unknown { path: path.to_owned() })?;
        let file = fs.open(path, OpenMode::Read).map_err(OfflineError::io(path))?;
        let len = file.len().map_err(OfflineError::io(path))?;
        let scan = BatchScan::new(Arc::clone(&file), 0..len, base);
        Ok(Self {
            path: path.to_owned(),
            base,
            file,
            len,
            scan,
            last: None,
            reported_old_format: false,
            done: false,
        })
    }

    /// The segment's base offset.
    #[must_use]
    pub fn base(&self) -> Offset {
        self.base
    }

    fn step(&mut self) -> Option<ScanItem> {
        let advanced = self.scan.advance();
        if let Err(ScanError::Fault { position, fault }) = &advanced
            && matches!(fault, FrameFault::Header(BatchError::Magic(0 | 1)))
            && let Some(item) = self.read_old_format(*position)
        {
            return Some(item);
        }
        let error = match advanced {
            Ok(None) => return None,
            Ok(Some(frame)) => {
                self.last = Some(frame);
                return Some(ScanItem::Batch(SegmentBatch {
                    position: frame.position,
                    header: frame.header,
                    stored_bytes: frame.size(),
                    bytes: Source::File(Arc::clone(&self.file)),
                }));
            }
            Err(ScanError::Fault { position, .. }) if self.is_previous_corrupt() => {
                // The previous batch is corrupt, which its CRC shows the caller. The batches after it are
                // unaffected, so ignore the last offset in its header.
                let from =
                    self.last.take().map_or(self.base, |last| last.header.base_offset.next());
                self.scan = BatchScan::new(Arc::clone(&self.file), position..self.len, self.base)
                    .expecting(from, Gaps::Allowed);
                return self.step();
            }
            Err(error) => error,
        };
        let kind = match error {
            ScanError::Io(error) => {
                self.done = true;
                FindingKind::Unreadable(error)
            }
            ScanError::Fault { position, fault } => self.skip_corrupt(position, fault),
        };
        Some(ScanItem::Finding(Finding { path: self.path.clone(), kind }))
    }

    /// Reads an old-format message, if a complete one starts at `position`.
    fn read_old_format(&mut self, position: u64) -> Option<ScanItem> {
        let message = message_at(&*self.file, position..self.len).ok().flatten()?;
        let finding = |kind| Some(ScanItem::Finding(Finding { path: self.path.clone(), kind }));
        if !self.reported_old_format {
            self.reported_old_format = true;
            return finding(FindingKind::OldFormat { magic: message.magic });
        }
        let stored_bytes = message.bytes.len() as u64;
        let next = message.offset.next();
        self.last = None;
        self.scan =
            BatchScan::new(Arc::clone(&self.file), position + stored_bytes..self.len, self.base)
                .expecting(next, Gaps::Allowed);
        let converted = legacy::convert(&message.bytes, MAX_DECOMPRESSED_BYTES).and_then(|bytes| {
            let header = BatchHeader::parse(&bytes).map_err(|error| error.to_string())?;
            Ok((header, bytes))
        });
        match converted {
            Ok((header, bytes)) => {
                let bytes = Source::Converted(bytes);
                Some(ScanItem::Batch(SegmentBatch { position, header, stored_bytes, bytes }))
            }
            Err(reason) => {
                finding(FindingKind::OldMessage { position, offset: message.offset, reason })
            }
        }
    }

    /// Whether the previous batch is corrupt, so that its end cannot be trusted.
    fn is_previous_corrupt(&self) -> bool {
        self.last.is_some_and(|last| verify_crc(&*self.file, &last).is_err())
    }

    /// Searches for the next valid batch and resumes there. Returns the finding for the skipped bytes.
    fn skip_corrupt(&mut self, position: u64, fault: FrameFault) -> FindingKind {
        let from = self.scan.expected();
        let found = find_frame(&*self.file, position + 1..self.len, self.base, from);
        match found {
            Err(error) => {
                self.done = true;
                FindingKind::Unreadable(error)
            }
            Ok(Some(next)) => {
                let to = next.header.base_offset;
                self.scan =
                    BatchScan::new(Arc::clone(&self.file), next.position..self.len, self.base);
                let resumes = Some(next.position);
                FindingKind::Frame { position, fault, resumes, from, to: Some(to) }
            }
            // No valid batch follows: this is an unacknowledged write that a crash interrupted.
            Ok(None) => {
                self.done = true;
                FindingKind::TornTail { position, bytes: self.len - position, lost: false }
            }
        }
    }
}

impl Iterator for SegmentScanner {
    type Item = ScanItem;

    fn next(&mut self) -> Option<ScanItem> {
        if self.done { None } else { self.step() }
    }
}
