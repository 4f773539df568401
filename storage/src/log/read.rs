//! Reads complete batches from an offset, as tail cache slices or file ranges.
//!
//! A read only locates the batches. It does not load their records from the file.

use ottla_protocol::model::Offset;

use super::{LogHealth, LogRead, LogSlice, MinOneBatch, PartitionLog};
use crate::error::{LogError, ReadError};
use crate::segment::{BatchRange, ReadLimit};

impl PartitionLog {
    /// Returns up to `max_bytes` of complete batches, starting with the one that contains `from`. All end
    /// below `bound`: the high watermark, last stable offset or log end offset. With [`MinOneBatch::Yes`] the
    /// first batch is returned regardless of its size.
    ///
    /// # Errors
    ///
    /// `from` is out of range or only in tiered storage, or the files are damaged or unreadable.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LogRead, ReadError> {
        self.read_from(self.log_start, from, max_bytes, (bound, min_one))
    }

    /// Like [`Self::read`], but also reads below the log start offset in segments that still exist. A lagging
    /// replica needs these batches to have an identical log.
    ///
    /// # Errors
    /// The same as [`Self::read`].
    pub fn read_stored(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LogRead, ReadError> {
        let first = self.segments.first().map_or(self.log_start, |first| first.base());
        self.read_from(first.min(self.log_start), from, max_bytes, (bound, min_one))
    }

    fn read_from(
        &self,
        start: Offset,
        from: Offset,
        max_bytes: u32,
        (bound, min_one): (Offset, MinOneBatch),
    ) -> Result<LogRead, ReadError> {
        if from < start || from > self.log_end {
            let (oldest, end) = (self.tiered_start().min(start), self.log_end);
            if (oldest..start).contains(&from) {
                return Err(ReadError::Remote { from, local_start: start });
            }
            return Err(ReadError::OutOfRange { offset: from, start: oldest, end });
        }
        let bound = bound.min(self.readable_end());
        if from >= bound {
            return Ok(LogRead::empty(from));
        }
        if let Some(read) = self.tail.read(from, max_bytes, bound, min_one) {
            return Ok(read);
        }
        Ok(self.read_files(from, max_bytes, bound, min_one)?)
    }

    /// The upper bound of all reads. An offline log does not serve data past `flushed`, which may not be on
    /// disk.
    fn readable_end(&self) -> Offset {
        match self.health {
            LogHealth::Offline(_) | LogHealth::Full => self.flushed(),
            LogHealth::Healthy | LogHealth::Damaged(_) => self.log_end,
        }
    }

    fn read_files(
        &self,
        from: Offset,
        max_bytes: u32,
        bound: Offset,
        min_one: MinOneBatch,
    ) -> Result<LogRead, LogError> {
        let mut read = LogRead::empty(from);
        let mut index = self.segment_index(from);
        let mut target = from;
        while index < self.segments.len() && target < bound {
            let left = max_bytes.saturating_sub(read.bytes);
            let first = read.is_empty();
            if !first && left == 0 {
                break;
            }
            let Some(range) = self.batch_range_in(index, target, left, bound)? else {
                // The rest of this segment was compacted away, or the bound lies in it.
                index += 1;
                target = target.max(self.segments.get(index).map_or(bound, |next| next.base()));
                continue;
            };
            let len = u32::try_from(range.end - range.position).unwrap_or(u32::MAX);
            if len > left && !(first && min_one == MinOneBatch::Yes) {
                break;
            }
            let segment = &self.segments[index];
            let file = segment.file(&self.dir).map_err(segment.io_error("open", &self.dir))?;
            read.slices.push(LogSlice::File { file, position: range.position, len });
            if first {
                read.first_offset = range.first_offset;
            }
            read.bytes += len;
            read.next_offset = range.next_offset;
            if range.end < segment.size() {
                break;
            }
            index += 1;
            target = range.next_offset;
        }
        Ok(read)
    }

    fn batch_range_in(
        &self,
        index: usize,
        target: Offset,
        bytes: u32,
        bound: Offset,
    ) -> Result<Option<BatchRange>, LogError> {
        let segment = &self.segments[index];
        let Some(first) = segment.locate(&self.dir, target)? else { return Ok(None) };
        let limit =
            ReadLimit { bytes: u64::from(bytes), bound, segment_end: self.segment_end(index) };
        segment.batch_range(&self.dir, first, limit)
    }
}
