//! Where consumed records go: stdout, in the chosen form, by a thread of its own.
//!
//! Owns: filters, the limit, `--last`, a reader that went away, and how far each partition is written.
//! Never: fetches. Invariants: what is not accepted by the filter is neither written nor counted; a
//! place is only noted once everything before it was taken by stdout, however slow its reader is.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ottla_client::fetcher::{Event, Fetcher, Place, Span};
use ottla_client::offsets::Partition;
use ottla_client::records::{Chunk, RecordView, Step};
use tokio::sync::{mpsc, oneshot};

use super::ConsumeArgs;
use crate::context::{Context, warn};
use crate::escape;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Column, Format, Kind};
use crate::progress::Progress;
use crate::record::filter::RecordFilter;
use crate::record::format::RecordFormat;
use crate::record::json;

pub(super) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("OFFSET", "offset"),
    Column::of("TIMESTAMP", "timestamp", Kind::Time),
    Column::text("KEY", "key"),
    Column::text("VALUE", "value"),
];

/// What goes to stdout at once. A pipe takes this much whole or not at all (`PIPE_BUF`), so that a
/// member of a group knows what its reader has got.
const ATOMIC_BYTES: usize = 4096;
/// The same where nobody asks.
const PIECE_BYTES: usize = 256 << 10;
/// How long an interrupted command waits for a reader that takes nothing.
pub(super) const LAST_WORD: Duration = Duration::from_secs(1);

/// What comes after a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flow {
    More,
    Done,
    Interrupted,
}

#[derive(Debug)]
enum Form {
    Text(RecordFormat),
    JsonLines { is_terminal: bool },
    Tsv { is_terminal: bool },
}

/// Records that wait until all partitions are read (`--last`).
#[derive(Debug)]
struct Held {
    /// How many of them are wanted.
    most: usize,
    /// By time, partition and offset.
    records: Vec<(i64, i32, i64, Vec<u8>)>,
    counts: BTreeMap<Partition, u64>,
}

/// The places up to which everything was written, by partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Written(Arc<Mutex<BTreeMap<Partition, Place>>>);

impl Written {
    pub(super) fn places(&self) -> BTreeMap<Partition, Place> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Begins anew, with the places from which is read.
    pub(super) fn begin(&self, places: BTreeMap<Partition, Place>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = places;
    }

    fn note(&self, partition: &Partition, place: Place) {
        let mut places = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match places.get_mut(partition) {
            Some(known) => *known = place,
            None => {
                places.insert(partition.clone(), place);
            }
        }
    }
}

enum Order {
    Write(Chunk),
    /// To be answered once everything before it is done, with how many records of each partition are held.
    Tell(oneshot::Sender<BTreeMap<Partition, u64>>),
}

/// The writing thread, as the asynchronous side sees it.
#[derive(Debug)]
pub(super) struct Sink {
    orders: mpsc::Sender<Order>,
    ended: oneshot::Receiver<Result<Flow, Failure>>,
    /// What `ended` said.
    over: bool,
    written: Written,
    halted: Arc<AtomicBool>,
}

impl Sink {
    pub(super) fn start(mut writer: Writer) -> Self {
        let (orders, mut taken) = mpsc::channel(1);
        let (end, ended) = oneshot::channel();
        let (written, halted) = (writer.written.clone(), Arc::clone(&writer.halted));
        std::thread::spawn(move || {
            let flow = writer.run(&mut taken);
            // Nobody asks after an interruption.
            end.send(flow).ok();
        });
        Self { orders, ended, over: false, written, halted }
    }

    pub(super) fn written(&self) -> Written {
        self.written.clone()
    }

    /// Writes what the fetcher brings, to its end or the writer's. Whoever drops the future halts the
    /// sink before asking for places.
    pub(super) async fn take_all(&mut self, fetcher: &mut Fetcher) -> Result<Flow, Failure> {
        loop {
            let event = tokio::select! {
                end = &mut self.ended => return self.end(end),
                event = fetcher.next() => event,
            };
            match event {
                None => {
                    self.drain().await;
                    return Ok(Flow::Done);
                }
                Some(Ok(Event::Warning(text))) => warn(&text),
                Some(Ok(Event::Records(chunk))) => tokio::select! {
                    end = &mut self.ended => return self.end(end),
                    // A writer that is gone has ended.
                    _ = self.orders.send(Order::Write(chunk)) => {}
                },
                Some(Err(error)) => {
                    // What came before it is not lost with it.
                    self.drain().await;
                    return Err(error.into());
                }
            }
        }
    }

    fn end(
        &mut self,
        end: Result<Result<Flow, Failure>, oneshot::error::RecvError>,
    ) -> Result<Flow, Failure> {
        self.over = true;
        end.unwrap_or_else(|_| Err(Failure::item("", "INTERNAL", "the writer panicked")))
    }

    /// Waits until all that was handed over is written.
    async fn drain(&self) {
        self.held().await;
    }

    /// How many records of each partition are held back.
    pub(super) async fn held(&self) -> BTreeMap<Partition, u64> {
        let (done, told) = oneshot::channel();
        // A writer that is gone has ended.
        if self.orders.send(Order::Tell(done)).await.is_err() {
            return BTreeMap::new();
        }
        told.await.unwrap_or_default()
    }

    /// Lets go of all that is not written yet, between two records.
    pub(super) async fn halt(&self) {
        self.halted.store(true, Ordering::Release);
        self.drain().await;
        self.halted.store(false, Ordering::Release);
    }

    /// Writes what was held back, and ends the thread.
    pub(super) async fn finish(self, flow: Flow) -> Result<(), Failure> {
        let Self { orders, ended, over, halted, .. } = self;
        if over {
            return Ok(());
        }
        drop(orders);
        let end = if flow == Flow::Interrupted {
            halted.store(true, Ordering::Release);
            tokio::time::timeout(LAST_WORD, ended).await.ok()
        } else {
            Some(ended.await)
        };
        match end {
            Some(Ok(end)) => end.map(|_| ()),
            _ => Ok(()),
        }
    }
}

/// Turns chunks into bytes on stdout.
#[derive(Debug)]
pub(super) struct Writer {
    out: File,
    form: Form,
    filter: RecordFilter,
    left: Option<u64>,
    held: Option<Held>,
    progress: Option<Progress>,
    written: Written,
    halted: Arc<AtomicBool>,
    piece_bytes: usize,
    /// Whole records that are not written yet, and how many of them count.
    pending: Vec<u8>,
    pending_records: u64,
    /// The record that is being turned into bytes.
    record: Vec<u8>,
}

impl Writer {
    pub(super) fn open(context: &Context, args: &ConsumeArgs) -> Result<Self, Failure> {
        let is_terminal = io::stdout().is_terminal();
        let text = |format: &str| {
            let format = RecordFormat::parse(format).map_err(Failure::usage)?;
            Ok::<_, Failure>(Form::Text(format.for_output(is_terminal)))
        };
        let form = match (&args.record_format, context.format) {
            (Some(format), _) => text(format)?,
            (None, Format::Table | Format::Wide) => text("%v\\n")?,
            (None, Format::Json) => Form::JsonLines { is_terminal },
            (None, Format::Tsv) => Form::Tsv { is_terminal },
            (None, Format::Yaml) => {
                return Err(Failure::usage("consume writes text, json or tsv, not yaml"));
            }
        };
        // Without the buffer of the standard library: what it holds would count as written.
        let out = io::stdout().as_fd().try_clone_to_owned().map_err(|error| unwritable(&error))?;
        Ok(Self {
            out: out.into(),
            form,
            filter: args.filter()?,
            left: args.num,
            held: args.last.map(|last| Held {
                most: usize::try_from(last).unwrap_or(usize::MAX),
                records: Vec::new(),
                counts: BTreeMap::new(),
            }),
            progress: None,
            written: Written::default(),
            halted: Arc::default(),
            piece_bytes: PIECE_BYTES,
            pending: Vec::new(),
            pending_records: 0,
            record: Vec::new(),
        })
    }

    /// For a member of a group, which commits what was taken.
    pub(super) fn in_atomic_pieces(self) -> Self {
        Self { piece_bytes: ATOMIC_BYTES, ..self }
    }

    /// Prepares a progress line: only when stdout is not what the user looks at.
    pub(super) fn expect(&mut self, spans: &BTreeMap<Partition, Span>) {
        if io::stdout().is_terminal() {
            return;
        }
        let total: Option<i64> =
            spans.values().map(|span| Some((span.until? - span.from).max(0))).sum();
        if let Some(total) = total {
            self.progress = Some(Progress::new("consumed", u64::try_from(total).ok()));
        }
    }

    fn run(&mut self, orders: &mut mpsc::Receiver<Order>) -> Result<Flow, Failure> {
        let mut flow = if self.left == Some(0) { Flow::Done } else { Flow::More };
        while flow == Flow::More {
            match orders.blocking_recv() {
                Some(Order::Write(chunk)) => flow = self.write(&chunk)?,
                Some(Order::Tell(done)) => {
                    // Who asked may have been interrupted.
                    let held = self.held.as_ref().map(|held| held.counts.clone());
                    done.send(held.unwrap_or_default()).ok();
                }
                None => break,
            }
        }
        self.finish().map_or_else(|error| gone(&error), |()| Ok(Flow::Done))
    }

    fn is_halted(&self) -> bool {
        self.halted.load(Ordering::Acquire)
    }

    /// Writes the records of a chunk, piece by piece.
    fn write(&mut self, chunk: &Chunk) -> Result<Flow, Failure> {
        let partition = (chunk.topic.to_string(), chunk.partition);
        let mut failed = None;
        let mut records = 0;
        let mut place = Place::at(chunk.from);
        let step = chunk.visit(|record| {
            if self.is_halted() {
                return Step::Stop;
            }
            records += 1;
            if self.filter.accepts(record)
                && let Err(error) = self.put(record, &partition, place)
            {
                failed = Some(error);
                return Step::Stop;
            }
            place = Place { offset: record.offset + 1, epoch: record.epoch };
            if self.left == Some(0) { Step::Stop } else { Step::Next }
        });
        let step = step.map_err(|damaged| {
            Failure::item(
                format!("{}-{}", damaged.topic, damaged.partition),
                "CORRUPT_MESSAGE",
                format!("the batch at offset {} is damaged: {}", damaged.offset, damaged.cause),
            )
        });
        if self.is_halted() {
            // It comes again, here or at another member.
            self.pending.clear();
            self.left = self.left.map(|left| left + self.pending_records);
            self.pending_records = 0;
            return Ok(Flow::More);
        }
        if matches!(step, Ok(Step::Next)) {
            let next = chunk.next();
            place = Place { offset: chunk.until.unwrap_or(i64::MAX).min(next.offset), ..next };
        }
        if let Some(progress) = &mut self.progress {
            progress.add(records, chunk.records.len() as u64);
        }
        if let Some(error) = failed.or_else(|| self.flush(&partition, place).err()) {
            return gone(&error);
        }
        Ok(if step? == Step::Stop { Flow::Done } else { Flow::More })
    }

    /// Adds a record to what is pending; `before` is where it stands.
    fn put(
        &mut self,
        record: &RecordView<'_>,
        partition: &Partition,
        before: Place,
    ) -> io::Result<()> {
        if let Some(left) = &mut self.left {
            *left -= 1;
        }
        self.record.clear();
        render(&self.form, record, &mut self.record)?;
        if let Some(held) = &mut self.held {
            let place = (record.timestamp, record.partition, record.offset);
            held.records.push((place.0, place.1, place.2, self.record.clone()));
            *held.counts.entry(partition.clone()).or_default() += 1;
            return Ok(());
        }
        if self.pending.len() + self.record.len() > self.piece_bytes && !self.pending.is_empty() {
            self.flush(partition, before)?;
        }
        self.pending.extend_from_slice(&self.record);
        self.pending_records += 1;
        Ok(())
    }

    /// Writes what is pending; then everything up to `place` is.
    fn flush(&mut self, partition: &Partition, place: Place) -> io::Result<()> {
        self.out.write_all(&self.pending)?;
        self.pending.clear();
        self.pending_records = 0;
        self.written.note(partition, place);
        Ok(())
    }

    /// Writes what was held back.
    fn finish(&mut self) -> io::Result<()> {
        self.progress = None;
        let Some(Held { most, mut records, .. }) = self.held.take() else { return Ok(()) };
        records.sort();
        let skipped = records.len().saturating_sub(most);
        let bytes: Vec<&[u8]> = records[skipped..].iter().map(|(.., bytes)| &bytes[..]).collect();
        self.out.write_all(&bytes.concat())
    }
}

/// A closed pipe is how `head` says that it has enough.
fn gone(error: &io::Error) -> Result<Flow, Failure> {
    if error.kind() == io::ErrorKind::BrokenPipe {
        return Ok(Flow::Done);
    }
    Err(unwritable(error))
}

fn unwritable(error: &io::Error) -> Failure {
    Failure::new("OUTPUT", format!("stdout cannot be written: {error}"), Exit::ItemFailed)
}

fn render(form: &Form, record: &RecordView<'_>, out: &mut impl Write) -> io::Result<()> {
    match form {
        Form::Text(format) => format.write(record, out),
        Form::JsonLines { is_terminal: false } => writeln!(out, "{}", json::line(record)),
        Form::JsonLines { is_terminal: true } => {
            writeln!(out, "{}", escape::json(&json::line(record)))
        }
        Form::Tsv { is_terminal } => {
            write!(
                out,
                "{}\t{}\t{}\t{}\t",
                record.topic, record.partition, record.offset, record.timestamp
            )?;
            cell(record.key, *is_terminal, out)?;
            out.write_all(b"\t")?;
            cell(record.value, *is_terminal, out)?;
            out.write_all(b"\n")
        }
    }
}

fn cell(value: Option<&[u8]>, is_terminal: bool, out: &mut impl Write) -> io::Result<()> {
    match value.filter(|value| !value.is_empty()) {
        Some(value) => escape::tsv_cell(value, is_terminal, out),
        None => out.write_all(b"-"),
    }
}
