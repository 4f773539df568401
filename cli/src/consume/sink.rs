//! Formats consumed records and writes them to stdout on a dedicated thread.
//!
//! The sink applies filters, the record limit and `--last`, handles a closed pipe, and tracks the written
//! position of each partition. It does not fetch.
//! Invariants: a record that the filter rejects is neither written nor counted; a position advances only
//! after stdout has accepted everything before it, however slow the reader is.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_client::fetcher::{Event, FetchPosition, FetchRange, Fetcher};
use ottla_client::offsets::Partition;
use ottla_client::records::{Chunk, RecordView, Step};
use tokio::sync::{mpsc, oneshot};

use super::ConsumeArgs;
use super::decoder::{Decoded, Decoder};
use crate::context::{Context, warn};
use crate::escape;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{CellKind, Column, Format};
use crate::progress::Progress;
use crate::record::filter::RecordFilter;
use crate::record::format::RecordFormat;
use crate::record::json;
use crate::written_positions::WrittenPositions;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("OFFSET", "offset"),
    Column::new("TIMESTAMP", "timestamp", CellKind::Time),
    Column::text("KEY", "key"),
    Column::text("VALUE", "value"),
];

/// The write size for a group member. A pipe accepts this much atomically (`PIPE_BUF`), so the member knows
/// exactly which records its reader has received.
const ATOMIC_WRITE_BYTES: usize = 4096;
/// The write size without a group.
const DEFAULT_WRITE_BYTES: usize = 256 << 10;
/// How long an interrupted command waits for a blocked stdout.
pub(super) const INTERRUPT_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether consumption continues after a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flow {
    More,
    Done,
    Interrupted,
}

#[derive(Debug)]
enum OutputFormat {
    Text(RecordFormat),
    JsonLines { is_terminal: bool },
    Tsv { is_terminal: bool },
}

/// Records buffered until all partitions are read (`--last`).
#[derive(Debug)]
struct LastRecords {
    /// The number of records to print.
    limit: usize,
    /// Timestamp, partition, offset and formatted record, which is also the sort order.
    records: Vec<(i64, i32, i64, Vec<u8>)>,
    counts: BTreeMap<Partition, u64>,
}

enum WriterCommand {
    Write(Chunk),
    /// The writer replies after all earlier commands, with the number of buffered records per partition.
    Barrier(oneshot::Sender<BTreeMap<Partition, u64>>),
}

/// The async handle of the writer thread.
#[derive(Debug)]
pub(super) struct Sink {
    commands: mpsc::Sender<WriterCommand>,
    result: oneshot::Receiver<Result<Flow, Failure>>,
    /// Whether the writer's result has been received.
    is_finished: bool,
    written: WrittenPositions,
    halted: Arc<AtomicBool>,
}

impl Sink {
    pub(super) fn start(mut writer: Writer) -> Self {
        let (commands, mut receiver) = mpsc::channel(1);
        let (end, result) = oneshot::channel();
        let (written, halted) = (writer.written.clone(), Arc::clone(&writer.halted));
        std::thread::spawn(move || {
            let flow = writer.run(&mut receiver);
            // After an interruption, the receiver may have been dropped.
            end.send(flow).ok();
        });
        Self { commands, result, is_finished: false, written, halted }
    }

    pub(super) fn written(&self) -> WrittenPositions {
        self.written.clone()
    }

    /// Writes the fetcher's records until the fetcher or the writer finishes. A caller that cancels this
    /// future must halt the sink before it reads the positions.
    pub(super) async fn write_all(&mut self, fetcher: &mut Fetcher) -> Result<Flow, Failure> {
        loop {
            let event = tokio::select! {
                end = &mut self.result => return self.on_writer_exit(end),
                event = fetcher.next() => event,
            };
            match event {
                None => {
                    self.drain().await;
                    return Ok(Flow::Done);
                }
                Some(Ok(Event::Warning(text))) => warn(&text),
                Some(Ok(Event::Records(chunk))) => tokio::select! {
                    end = &mut self.result => return self.on_writer_exit(end),
                    // The send fails only if the writer has exited.
                    _ = self.commands.send(WriterCommand::Write(chunk)) => {}
                },
                Some(Err(error)) => {
                    // Write the records that were fetched before the error.
                    self.drain().await;
                    return Err(error.into());
                }
            }
        }
    }

    fn on_writer_exit(
        &mut self,
        end: Result<Result<Flow, Failure>, oneshot::error::RecvError>,
    ) -> Result<Flow, Failure> {
        self.is_finished = true;
        end.unwrap_or_else(|_| Err(Failure::item("", "INTERNAL", "the writer panicked")))
    }

    /// Waits until all queued chunks are written.
    async fn drain(&self) {
        self.buffered_counts().await;
    }

    /// The number of records buffered for `--last`, by partition.
    pub(super) async fn buffered_counts(&self) -> BTreeMap<Partition, u64> {
        match self.commands.reserve().await {
            Ok(permit) => self.send_barrier(permit).await,
            Err(_writer_has_exited) => BTreeMap::new(),
        }
    }

    async fn send_barrier(
        &self,
        permit: mpsc::Permit<'_, WriterCommand>,
    ) -> BTreeMap<Partition, u64> {
        let (done, reply) = oneshot::channel();
        permit.send(WriterCommand::Barrier(done));
        tokio::select! {
            biased;
            counts = reply => counts.unwrap_or_default(),
            // A command that is sent while the writer exits stays in the channel, and gets no reply.
            () = self.commands.closed() => BTreeMap::new(),
        }
    }

    /// Discards all unwritten records, stopping at a record boundary.
    pub(super) async fn halt(&self) {
        self.halted.store(true, Ordering::Release);
        self.drain().await;
        self.halted.store(false, Ordering::Release);
    }

    /// Writes the records buffered for `--last`, and ends the thread.
    pub(super) async fn finish(self, flow: Flow) -> Result<(), Failure> {
        let Self { commands, result, is_finished, halted, .. } = self;
        if is_finished {
            return Ok(());
        }
        drop(commands);
        let end = if flow == Flow::Interrupted {
            halted.store(true, Ordering::Release);
            tokio::time::timeout(INTERRUPT_TIMEOUT, result).await.ok()
        } else {
            Some(result.await)
        };
        match end {
            Some(Ok(end)) => end.map(|_| ()),
            _ => Ok(()),
        }
    }
}

/// Formats chunks and writes them to stdout.
#[derive(Debug)]
pub(super) struct Writer {
    out: File,
    output_format: OutputFormat,
    decoder: Option<Decoder>,
    filter: RecordFilter,
    remaining: Option<u64>,
    last_records: Option<LastRecords>,
    progress: Option<Progress>,
    written: WrittenPositions,
    halted: Arc<AtomicBool>,
    max_write_bytes: usize,
    /// Complete formatted records that are not written yet, and their number.
    pending: Vec<u8>,
    pending_records: u64,
    /// Scratch buffer for the record that is being formatted.
    record: Vec<u8>,
}

impl Writer {
    pub(super) fn open(context: &Context, args: &ConsumeArgs) -> Result<Self, Failure> {
        let is_terminal = io::stdout().is_terminal();
        let text = |format: &str| {
            let format = RecordFormat::parse(format).map_err(Failure::usage)?;
            Ok::<_, Failure>(OutputFormat::Text(format.for_output(is_terminal)))
        };
        let output_format = match (&args.record_format, context.format) {
            (Some(format), _) => text(format)?,
            (None, Format::Table | Format::Wide) => text("%v\\n")?,
            (None, Format::Json) => OutputFormat::JsonLines { is_terminal },
            (None, Format::Tsv) => OutputFormat::Tsv { is_terminal },
            (None, Format::Yaml) => {
                return Err(Failure::usage("consume writes text, json or tsv, not yaml"));
            }
        };
        // Bypass the standard library's stdout buffer, whose contents would wrongly count as written.
        let out =
            io::stdout().as_fd().try_clone_to_owned().map_err(|error| stdout_failure(&error))?;
        Ok(Self {
            out: out.into(),
            output_format,
            decoder: None,
            filter: args.filter()?,
            remaining: args.num,
            last_records: args.last.map(|last| LastRecords {
                limit: usize::try_from(last).unwrap_or(usize::MAX),
                records: Vec::new(),
                counts: BTreeMap::new(),
            }),
            progress: None,
            written: WrittenPositions::default(),
            halted: Arc::default(),
            max_write_bytes: DEFAULT_WRITE_BYTES,
            pending: Vec::new(),
            pending_records: 0,
            record: Vec::new(),
        })
    }

    /// Makes each write atomic, for a group member, which commits the records that stdout has accepted.
    pub(super) fn with_atomic_writes(self) -> Self {
        Self { max_write_bytes: ATOMIC_WRITE_BYTES, ..self }
    }

    pub(super) fn enable_decoding(&mut self, mut decoder: Decoder) {
        if let OutputFormat::Text(format) = &self.output_format {
            decoder.numeric_parts = format.numeric_parts();
        }
        self.decoder = Some(decoder);
    }

    /// Enables the progress line, unless stdout is a terminal.
    pub(super) fn enable_progress(&mut self, spans: &BTreeMap<Partition, FetchRange>) {
        if io::stdout().is_terminal() {
            return;
        }
        let total: Option<i64> =
            spans.values().map(|span| Some((span.until? - span.from).max(0))).sum();
        if let Some(total) = total {
            self.progress = Some(Progress::new("consumed", u64::try_from(total).ok()));
        }
    }

    fn run(&mut self, commands: &mut mpsc::Receiver<WriterCommand>) -> Result<Flow, Failure> {
        let mut flow = if self.remaining == Some(0) { Flow::Done } else { Flow::More };
        while flow == Flow::More {
            match commands.blocking_recv() {
                Some(WriterCommand::Write(chunk)) => flow = self.write(&chunk)?,
                Some(WriterCommand::Barrier(done)) => {
                    // The requester may have been interrupted.
                    let buffered =
                        self.last_records.as_ref().map(|buffered| buffered.counts.clone());
                    done.send(buffered.unwrap_or_default()).ok();
                }
                None => break,
            }
        }
        self.finish().map_or_else(|error| handle_write_error(&error), |()| Ok(Flow::Done))
    }

    fn is_halted(&self) -> bool {
        self.halted.load(Ordering::Acquire)
    }

    /// Writes the records of a chunk, in writes of limited size.
    fn write(&mut self, chunk: &Chunk) -> Result<Flow, Failure> {
        let partition = (chunk.topic.to_string(), chunk.partition);
        let mut failed = None;
        let mut records = 0;
        let mut position = FetchPosition::at(chunk.from);
        let step = chunk.visit(|record| {
            if self.is_halted() {
                return Step::Stop;
            }
            records += 1;
            let decoded = self.decoder.as_mut().and_then(|decoder| decoder.decode(record));
            let view = decoded.as_ref().map(|decoded| decoded.view(record));
            if self.filter.accepts(view.as_ref().unwrap_or(record))
                && let Err(error) = self.append(record, decoded.as_ref(), &partition, position)
            {
                failed = Some(error);
                return Step::Stop;
            }
            position = FetchPosition { offset: record.offset + 1, epoch: record.epoch };
            if self.remaining == Some(0) { Step::Stop } else { Step::Next }
        });
        let step = step.map_err(|corrupt| {
            Failure::item(
                format!("{}-{}", corrupt.topic, corrupt.partition),
                "CORRUPT_MESSAGE",
                format!("the batch at offset {} is damaged: {}", corrupt.offset, corrupt.cause),
            )
        });
        if self.is_halted() {
            // This member or another one will fetch the discarded records again.
            self.pending.clear();
            self.remaining = self.remaining.map(|remaining| remaining + self.pending_records);
            self.pending_records = 0;
            return Ok(Flow::More);
        }
        if matches!(step, Ok(Step::Next)) {
            let next = chunk.next_position();
            position =
                FetchPosition { offset: chunk.until.unwrap_or(i64::MAX).min(next.offset), ..next };
        }
        if let Some(progress) = &mut self.progress {
            progress.add(records, chunk.records.len() as u64);
        }
        if let Some(error) = failed.or_else(|| self.flush(&partition, position).err()) {
            return handle_write_error(&error);
        }
        Ok(if step? == Step::Stop { Flow::Done } else { Flow::More })
    }

    /// Appends a record to the pending output. `before` is the position before the record.
    fn append(
        &mut self,
        record: &RecordView<'_>,
        decoded: Option<&Decoded>,
        partition: &Partition,
        before: FetchPosition,
    ) -> io::Result<()> {
        if let Some(remaining) = &mut self.remaining {
            *remaining -= 1;
        }
        self.record.clear();
        render(&self.output_format, record, decoded, &mut self.record)?;
        if let Some(buffered) = &mut self.last_records {
            let position = (record.timestamp, record.partition, record.offset);
            buffered.records.push((position.0, position.1, position.2, self.record.clone()));
            *buffered.counts.entry(partition.clone()).or_default() += 1;
            return Ok(());
        }
        if self.pending.len() + self.record.len() > self.max_write_bytes && !self.pending.is_empty()
        {
            self.flush(partition, before)?;
        }
        self.pending.extend_from_slice(&self.record);
        self.pending_records += 1;
        Ok(())
    }

    /// Writes the pending output, then marks everything up to `position` as written.
    fn flush(&mut self, partition: &Partition, position: FetchPosition) -> io::Result<()> {
        self.out.write_all(&self.pending)?;
        self.pending.clear();
        self.pending_records = 0;
        self.written.update(partition, position);
        Ok(())
    }

    /// Writes the records buffered for `--last`.
    fn finish(&mut self) -> io::Result<()> {
        self.progress = None;
        let Some(LastRecords { limit, mut records, .. }) = self.last_records.take() else {
            return Ok(());
        };
        records.sort();
        let skipped = records.len().saturating_sub(limit);
        let bytes: Vec<&[u8]> = records[skipped..].iter().map(|(.., bytes)| &bytes[..]).collect();
        self.out.write_all(&bytes.concat())
    }
}

/// Treats a closed pipe as a normal end, because `head` closes it when it has read enough.
fn handle_write_error(error: &io::Error) -> Result<Flow, Failure> {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return Ok(Flow::Done);
    }
    Err(stdout_failure(error))
}

fn stdout_failure(error: &io::Error) -> Failure {
    Failure::new("OUTPUT", format!("stdout cannot be written: {error}"), Exit::ItemFailed)
}

fn render(
    output_format: &OutputFormat,
    record: &RecordView<'_>,
    decoded: Option<&Decoded>,
    out: &mut impl Write,
) -> io::Result<()> {
    let view = decoded.map(|decoded| decoded.view(record));
    let shown = view.as_ref().unwrap_or(record);
    match output_format {
        OutputFormat::Text(format) if format.is_binary() => format.write(record, out),
        OutputFormat::Text(format) => format.write(shown, out),
        OutputFormat::JsonLines { is_terminal } => {
            let mut line = json::line(record);
            if let Some(decoded) = decoded {
                decoded.append_to(&mut line);
            }
            if *is_terminal {
                writeln!(out, "{}", escape::json(&line))
            } else {
                writeln!(out, "{line}")
            }
        }
        OutputFormat::Tsv { is_terminal } => {
            write!(
                out,
                "{}\t{}\t{}\t{}\t",
                record.topic, record.partition, record.offset, record.timestamp
            )?;
            write_tsv_cell(shown.key, *is_terminal, out)?;
            out.write_all(b"\t")?;
            write_tsv_cell(shown.value, *is_terminal, out)?;
            out.write_all(b"\n")
        }
    }
}

fn write_tsv_cell(value: Option<&[u8]>, is_terminal: bool, out: &mut impl Write) -> io::Result<()> {
    match value.filter(|value| !value.is_empty()) {
        Some(value) => escape::tsv_cell(value, is_terminal, out),
        None => out.write_all(b"-"),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_barrier_does_not_wait_for_a_writer_that_exits_during_the_send() {
        let ((commands, writer), (_end, result)) = (mpsc::channel(1), oneshot::channel());
        let (written, halted) = Default::default();
        let sink = Sink { commands, result, is_finished: false, written, halted };
        let permit = sink.commands.reserve().await.unwrap();
        drop(writer);
        assert_eq!(sink.send_barrier(permit).now_or_never(), Some(BTreeMap::new()));
    }
}
