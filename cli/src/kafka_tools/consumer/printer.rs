//! Writes fetched records to stdout, and tracks the printed position of each partition.
//!
//! Invariants: a position advances only after stdout has accepted the records before it, so a commit never
//! skips a record; a slow reader blocks neither heartbeats nor signals.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_client::fetcher::FetchPosition;
use ottla_client::offsets::Partition;
use ottla_client::records::{Chunk, Step};
use ottla_protocol::records::{BatchIter, TimestampType};
use tokio::task::JoinHandle;

use super::formatter::Formatter;
use crate::kafka_tools::error::{ToolError, ToolResult};
use crate::kafka_tools::output::err;
use crate::written_positions::WrittenPositions;

/// `PIPE_BUF`: a pipe accepts a write of up to this size whole or not at all.
const ATOMIC_WRITE_BYTES: usize = 4096;

#[derive(Debug)]
pub(super) struct Printer {
    formatter: Formatter,
    /// `--max-messages`.
    limit: u64,
    /// `--skip-message-on-error`.
    skips_errors: bool,
    /// The number of records formatted, including those that are still being written.
    count: u64,
    printed: Arc<AtomicUsize>,
    pub(super) positions: WrittenPositions,
    /// The write in progress, with the position after it.
    writing: Option<(JoinHandle<io::Result<()>>, Partition, FetchPosition)>,
    is_closed: bool,
}

impl Printer {
    pub(super) fn new(formatter: Formatter, limit: u64, skips_errors: bool) -> Self {
        Self {
            formatter,
            limit,
            skips_errors,
            count: 0,
            printed: Arc::default(),
            positions: WrittenPositions::default(),
            writing: None,
            is_closed: false,
        }
    }

    /// The number of records that stdout has accepted.
    pub(super) fn printed(&self) -> usize {
        self.printed.load(Ordering::Relaxed)
    }

    pub(super) const fn is_done(&self) -> bool {
        self.is_closed || self.count >= self.limit
    }

    /// Prints a chunk. A caller that cancels this future must call [`Self::flush`] before it reads the
    /// positions.
    pub(super) async fn print(&mut self, chunk: &Chunk) -> ToolResult {
        let headers =
            BatchIter::new(&chunk.records).map_while(Result::ok).map(|batch| *batch.header());
        let stamped = headers
            .filter(|header| header.attributes.timestamp_type() == TimestampType::LogAppendTime);
        let stamped: Vec<_> =
            stamped.map(|header| header.base_offset.0..header.next_offset().0).collect();
        let (mut bytes, mut position) = (Vec::new(), FetchPosition::at(chunk.from));
        let (mut ends, mut failure) = (Vec::new(), None);
        let visited = chunk.visit(|record| {
            let batch = stamped.get(stamped.partition_point(|batch| batch.end <= record.offset));
            let is_append_time = batch.is_some_and(|batch| batch.contains(&record.offset));
            let start = bytes.len();
            if let Err(cause) = self.formatter.write(record, is_append_time, &mut bytes) {
                bytes.truncate(start);
                let (topic, partition, offset) = (record.topic, record.partition, record.offset);
                let text = format!("cannot format offset {offset} of {topic}-{partition}: {cause}");
                if !self.skips_errors {
                    failure = Some(format!("{text}; --skip-message-on-error skips such records"));
                    return Step::Stop;
                }
                err(format!("warning: {text}"));
            }
            position = FetchPosition { offset: record.offset + 1, epoch: record.epoch };
            ends.push(bytes.len());
            self.count += 1;
            if self.count >= self.limit { Step::Stop } else { Step::Next }
        });
        if visited == Ok(Step::Next) {
            position = chunk.next_position();
        }
        let printed = Arc::clone(&self.printed);
        let write = tokio::task::spawn_blocking(move || write_records(&bytes, &ends, &printed));
        self.writing = Some((write, (chunk.topic.to_string(), chunk.partition), position));
        self.flush().await?;
        visited.map_err(ToolError::failed)?;
        failure.map_or(Ok(()), |text| Err(ToolError::failed(text)))
    }

    /// Waits for the write in progress.
    pub(super) async fn flush(&mut self) -> ToolResult {
        let Some((write, ..)) = &mut self.writing else { return Ok(()) };
        let written = write.await.unwrap_or_else(|panic| Err(io::Error::other(panic)));
        match (written, self.writing.take()) {
            (Ok(()), Some((_, partition, position))) => self.positions.update(&partition, position),
            (Ok(()), None) => {}
            (Err(error), _) if error.kind() == ErrorKind::BrokenPipe => self.is_closed = true,
            (Err(error), _) => {
                return Err(ToolError::failed(format!("cannot write to stdout: {error}")));
            }
        }
        Ok(())
    }
}

/// Writes a few records at a time, so that `printed` is right while stdout is blocked. `ends` has the end of
/// each record in `bytes`.
fn write_records(bytes: &[u8], mut ends: &[usize], printed: &AtomicUsize) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let mut start = 0;
    while !ends.is_empty() {
        let count = ends.partition_point(|end| *end <= start + ATOMIC_WRITE_BYTES).max(1);
        let end = ends[count - 1];
        out.write_all(&bytes[start..end])?;
        out.flush()?;
        printed.fetch_add(count, Ordering::Relaxed);
        (start, ends) = (end, &ends[count..]);
    }
    Ok(())
}
