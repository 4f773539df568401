//! Scans the batch headers of a log read for a share partition.
//!
//! Finds each batch's byte range and whether it is deliverable, and trims the read to the acquired batches.
//! It never decodes records.

use std::io;

use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{BatchHeader, HEADER, ReadCommittedFilter, Visibility};
use ottla_replication::partition::PartitionRead;
use ottla_share::partition::{DelayCutoff, LogBatch};
use ottla_storage::LogSlice;

/// A batch and its byte range in the read.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScannedBatch {
    pub(super) batch: LogBatch,
    from: usize,
    to: usize,
}

/// Iterates over the batches of a read. Aborted batches and markers are not deliverable. Headers are parsed
/// lazily, because a read may have many more batches than the member wants.
#[derive(Debug)]
pub(super) struct BatchScanner<'a> {
    read: &'a PartitionRead,
    filter: ReadCommittedFilter,
    position: usize,
    scanned: Vec<ScannedBatch>,
    error: Option<io::Error>,
    cutoff: Option<DelayCutoff>,
    /// The first offset and maximum timestamp of the batch that ended the scan, because it is not due.
    pub(super) delayed: Option<(i64, Timestamp)>,
}

impl<'a> BatchScanner<'a> {
    pub(super) fn new(read: &'a PartitionRead, cutoff: Option<DelayCutoff>) -> Self {
        let aborted = read.aborted.iter().flatten();
        let filter =
            ReadCommittedFilter::new(aborted.map(|txn| (txn.producer_id, txn.first_offset)));
        Self { read, filter, position: 0, scanned: Vec::new(), error: None, cutoff, delayed: None }
    }

    /// Returns the batches scanned so far.
    ///
    /// # Errors
    /// The first batch is unreadable. A later unreadable batch is reported by the read that starts with it.
    pub(super) fn finish(self) -> io::Result<Vec<ScannedBatch>> {
        match self.error {
            Some(error) if self.scanned.is_empty() => Err(error),
            _ => Ok(self.scanned),
        }
    }

    fn read_header(&mut self) -> io::Result<Option<LogBatch>> {
        let mut head = [0; HEADER];
        copy_bytes(&self.read.read.slices, self.position, &mut head)?;
        let header = BatchHeader::parse(&head)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let (first, last) = (header.base_offset, header.last_offset());
        let is_deliverable = self.filter.classify(&header) == Visibility::Visible;
        let batch = LogBatch { first: first.get(), last: last.get(), is_deliverable };
        if self.cutoff.is_some_and(|cutoff| {
            is_deliverable && cutoff.is_delayed(batch.first, header.max_timestamp)
        }) {
            self.delayed = Some((batch.first, header.max_timestamp));
            return Ok(None);
        }
        let to = self.position + header.size();
        self.scanned.push(ScannedBatch { batch, from: self.position, to });
        self.position = to;
        Ok(Some(batch))
    }
}

impl Iterator for BatchScanner<'_> {
    type Item = LogBatch;

    fn next(&mut self) -> Option<LogBatch> {
        let has_header = self.position + HEADER <= self.read.read.bytes as usize;
        if !has_header || self.error.is_some() {
            return None;
        }
        self.read_header().map_err(|error| self.error = Some(error)).ok()?
    }
}

/// Copies bytes out of slices that follow each other.
fn copy_bytes(slices: &[LogSlice], mut at: usize, mut to: &mut [u8]) -> io::Result<()> {
    for slice in slices {
        if at >= slice.len() {
            at -= slice.len();
            continue;
        }
        let count = to.len().min(slice.len() - at);
        let (now, rest) = to.split_at_mut(count);
        match slice {
            LogSlice::Memory(bytes) => now.copy_from_slice(&bytes[at..at + count]),
            LogSlice::File { file, position, .. } => {
                file.read_exact_at(now, position + at as u64)?;
            }
        }
        to = rest;
        at = 0;
        if to.is_empty() {
            return Ok(());
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

/// Trims the slices to the batches from the first to the last acquired record.
pub(super) fn trim_slices(
    slices: Vec<LogSlice>,
    batches: &[ScannedBatch],
    (first, last): (i64, i64),
) -> Vec<LogSlice> {
    let acquired =
        batches.iter().filter(|entry| entry.batch.last >= first && entry.batch.first <= last);
    let (mut from, mut to) = (usize::MAX, 0);
    for scanned in acquired {
        from = from.min(scanned.from);
        to = to.max(scanned.to);
    }
    let mut kept = Vec::with_capacity(slices.len());
    let mut begin = 0;
    for slice in slices {
        let end = begin + slice.len();
        let (a, b) = (from.max(begin), to.min(end));
        if a < b {
            let (a, b) = (a - begin, b - begin);
            kept.push(match slice {
                LogSlice::Memory(bytes) => LogSlice::Memory(bytes.slice(a..b)),
                LogSlice::File { file, position, .. } => LogSlice::File {
                    file,
                    position: position + a as u64,
                    len: u32::try_from(b - a).unwrap_or(u32::MAX),
                },
            });
        }
        begin = end;
    }
    kept
}
