//! `ottla log find` and `ottla log export`: build a query and stream the matching records to stdout.
//!
//! `ottla-offline` reads the files.
//! Invariant: `produce --format json` can read the output of `export`.

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;

use clap::Args;
use ottla_client::offsets::Isolation;
use ottla_client::records::RecordView;
use ottla_offline::internal_topics::InternalDecoder;
use ottla_offline::records::{OwnedRecord, Query, RecordItem, scan_records};
use ottla_offline::{PathKind, Severity, TxnOutcome, classify};
use ottla_protocol::model::{Offset, ProducerId, Timestamp, TopicPartition};
use serde_json::Value;

use super::items::decoded_json;
use super::{LineOutput, PathArgs, location, progress_callback, read_failure, stream_report};
use crate::context::{Context, warn};
use crate::escape;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Format, Report};
use crate::position;
use crate::position::Position;
use crate::progress::Progress;
use crate::record::format::RecordFormat;
use crate::record::json;
use crate::values::parsers;

#[derive(Args, Debug)]
pub(crate) struct FindArgs {
    #[command(flatten)]
    path: PathArgs,
    /// Offsets or times: 5, 5..9, @TIME, @TIME..@TIME (local time unless it has a UTC offset)
    #[arg(long, short, value_name = "SPAN")]
    offset: Option<String>,
    /// Records with exactly this key
    #[arg(long)]
    key: Option<String>,
    /// Records of this producer id
    #[arg(long)]
    producer: Option<i64>,
    /// The output format of a record, as in `consume -f`
    #[arg(long = "record-format", short = 'f', allow_hyphen_values = true)]
    record_format: Option<String>,
    /// Stop after this many records
    #[arg(long, short, value_name = "COUNT")]
    num: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    path: PathArgs,
    /// Offsets or times: 5, 5..9, @TIME, @TIME..@TIME (local time unless it has a UTC offset)
    #[arg(long, short, value_name = "SPAN")]
    offset: Option<String>,
    /// Omit the records of aborted and open transactions, or mark them in the field "transaction"
    #[arg(long, value_parser = parsers::isolation_parser(), default_value = "read-committed")]
    isolation: Isolation,
    /// Only this topic of a data directory; internal topics are exported only when named
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
}

/// Selects which of the matching records are printed.
#[derive(Default)]
struct RecordSelection<'a> {
    isolation: Isolation,
    /// The topic filter, which applies only to a data directory.
    topic: Option<&'a str>,
    internal: bool,
}

impl RecordSelection<'_> {
    fn includes(&self, partition: Option<&TopicPartition>) -> bool {
        let name = partition.map_or("", |partition| &partition.topic);
        match self.topic {
            Some(topic) => topic == name,
            None => self.internal || !name.starts_with("__"),
        }
    }
}

/// The output format of records.
enum OutputFormat {
    Text(RecordFormat),
    Json { is_terminal: bool },
}

impl OutputFormat {
    fn text(format: &str) -> Result<Self, Failure> {
        let format = RecordFormat::parse(format).map_err(Failure::usage)?;
        Ok(Self::Text(format.for_output(io::stdout().is_terminal())))
    }

    fn json() -> Self {
        Self::Json { is_terminal: io::stdout().is_terminal() }
    }
}

pub(super) fn find(context: &Context, args: &FindArgs) -> Result<Report, Failure> {
    let mut query = parse_query(args.offset.as_deref())?;
    query.key = args.key.as_ref().map(|key| key.clone().into_bytes());
    query.producer = args.producer.map(ProducerId);
    let output = match (&args.record_format, context.format) {
        (Some(format), _) => OutputFormat::text(format)?,
        (None, Format::Json) => OutputFormat::json(),
        (None, Format::Yaml | Format::Tsv) => return Err(unsupported_format("find")),
        (None, _) => OutputFormat::text("%t-%p %o %d{iso} %k %v\\n")?,
    };
    let selection = RecordSelection { internal: true, ..RecordSelection::default() };
    stream("log find", &args.path, &query, &output, (args.num, selection))
}

pub(super) fn export(context: &Context, args: &ExportArgs) -> Result<Report, Failure> {
    if matches!(context.format, Format::Yaml | Format::Tsv) {
        return Err(unsupported_format("export"));
    }
    let (isolation, topic) = (args.isolation, args.topic.as_deref());
    let selection = RecordSelection { isolation, topic, internal: false };
    let query = parse_query(args.offset.as_deref())?;
    stream("log export", &args.path, &query, &OutputFormat::json(), (None, selection))
}

fn unsupported_format(verb: &str) -> Failure {
    Failure::usage(format!("log {verb} writes a line per record, as text or json"))
}

fn stream(
    command: &'static str,
    paths: &PathArgs,
    query: &Query,
    output: &OutputFormat,
    (limit, selection): (Option<u64>, RecordSelection<'_>),
) -> Result<Report, Failure> {
    let decoder = InternalDecoder::new();
    let mut lines = LineOutput::open();
    let mut progress = Progress::new("read", None);
    let mut failures = Vec::new();
    let mut remaining = limit.unwrap_or(u64::MAX);
    let mut corrupt = false;
    let mut uncommitted = UncommittedCounts::default();
    for path in paths.paths.iter().filter(|_| limit != Some(0)) {
        failures.extend(super::replay::check_pending(path));
        let opened = location::open(path).map_err(|failure| failures.push(failure));
        let Ok((fs, path)) = opened else { continue };
        super::stale_files::print_warnings(command, &*fs, &path);
        let mut current: Option<TopicPartition> = None;
        let is_data_dir = matches!(classify(&*fs, &path), Ok(PathKind::DataDirectory));
        let mut sink = |item: RecordItem| -> ControlFlow<()> {
            match item {
                RecordItem::Partition(partition) => current = partition,
                RecordItem::Finding(finding) => {
                    corrupt |= finding.severity() >= Severity::BitRot;
                    warn(&finding.to_string());
                }
                // Transaction markers are not user records.
                RecordItem::Record(record, _) if record.control.is_some() => {}
                RecordItem::Record(..) if is_data_dir && !selection.includes(current.as_ref()) => {}
                RecordItem::Record(record, outcome) => {
                    let transaction = uncommitted.count(outcome);
                    if transaction.is_some() && selection.isolation == Isolation::ReadCommitted {
                        return ControlFlow::Continue(());
                    }
                    remaining -= 1;
                    let view = record_view(&record, current.as_ref());
                    let decoded = || decoded_json(&record, view.topic, &decoder);
                    lines.write(|out| write_record(out, output, &view, decoded, transaction))?;
                    // Stop now, and not at the next match, which may be a terabyte further on.
                    if remaining == 0 {
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        };
        let result =
            scan_records(&*fs, &path, query, &mut sink, &mut progress_callback(&mut progress));
        if lines.error.is_some() || remaining == 0 {
            break;
        }
        if let Err(error) = result {
            failures.push(read_failure(&error));
        }
    }
    drop(progress);
    lines.finish()?;
    uncommitted.print_warning(selection.isolation);
    if command == "log find" && limit.unwrap_or(u64::MAX) == remaining && failures.is_empty() {
        failures.push(Failure::new("NOT_FOUND", "no record matches", Exit::ConditionNotMet));
    }
    Ok(stream_report(command, failures, corrupt))
}

fn write_record(
    mut out: &mut dyn Write,
    output: &OutputFormat,
    view: &RecordView<'_>,
    decoded: impl Fn() -> Option<Value>,
    transaction: Option<&str>,
) -> io::Result<()> {
    match output {
        OutputFormat::Text(format) => format.write(view, &mut out),
        OutputFormat::Json { is_terminal } => {
            let extra = [("decoded", decoded()), ("transaction", transaction.map(Value::from))];
            let line = json::line_with(view, extra);
            if *is_terminal {
                writeln!(out, "{}", escape::json(&line))
            } else {
                writeln!(out, "{line}")
            }
        }
    }
}

/// Counts of the records that a `read_committed` consumer does not receive.
#[derive(Default)]
struct UncommittedCounts {
    aborted: u64,
    open: u64,
}

impl UncommittedCounts {
    fn count(&mut self, outcome: TxnOutcome) -> Option<&'static str> {
        match outcome {
            TxnOutcome::Committed => return None,
            TxnOutcome::Aborted => self.aborted += 1,
            TxnOutcome::Open => self.open += 1,
        }
        Some(if outcome == TxnOutcome::Open { "open" } else { "aborted" })
    }

    fn print_warning(&self, isolation: Isolation) {
        let Self { aborted, open } = self;
        if aborted + open == 0 {
            return;
        }
        let effect = match isolation {
            Isolation::ReadCommitted => "left out (--isolation read-uncommitted writes them)",
            Isolation::ReadUncommitted => {
                "are included; a read_committed consumer does not receive them"
            }
        };
        warn(&format!("{aborted} records of aborted and {open} of open transactions {effect}"));
    }
}

fn record_view<'a>(
    record: &'a OwnedRecord,
    partition: Option<&'a TopicPartition>,
) -> RecordView<'a> {
    RecordView {
        topic: partition.map_or("", |partition| &partition.topic),
        partition: partition.map_or(0, |partition| partition.partition.0),
        offset: record.offset.0,
        epoch: -1,
        timestamp: record.timestamp.0,
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: record
            .headers
            .iter()
            .map(|(key, value)| (key.as_bytes(), value.as_deref()))
            .collect(),
    }
}

fn parse_query(span: Option<&str>) -> Result<Query, Failure> {
    let mut query = Query::default();
    let Some(text) = span else { return Ok(query) };
    let span = position::PositionRange::parse(text, &Context::clock()).map_err(Failure::usage)?;
    let relative = || {
        Failure::usage(format!(
            "{text}: without a broker, only absolute offsets and @TIME are supported"
        ))
    };
    match span.from {
        None | Some(Position::Start) => {}
        Some(Position::Offset(offset)) => query.from = Some(Offset(offset)),
        Some(Position::Time(time)) => query.from_time = Some(Timestamp(time)),
        Some(_) => return Err(relative()),
    }
    match span.to {
        // A single offset selects only that record.
        None if !text.contains("..") => query.to = query.from.map(Offset::next),
        None | Some(Position::End) => {}
        Some(Position::Offset(offset)) => query.to = Some(Offset(offset)),
        Some(Position::Time(time)) => query.to_time = Some(Timestamp(time)),
        Some(_) => return Err(relative()),
    }
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_become_queries() {
        let one = parse_query(Some("5")).expect("an offset");
        assert_eq!((one.from, one.to), (Some(Offset(5)), Some(Offset(6))));
        let rest = parse_query(Some("5..")).expect("a span");
        assert_eq!((rest.from, rest.to), (Some(Offset(5)), None));
        let times = parse_query(Some("@1700000000..@1700000001")).expect("times");
        assert_eq!(times.from_time, Some(Timestamp(1_700_000_000_000)));
        assert_eq!(times.to_time, Some(Timestamp(1_700_000_001_000)));
        assert!(parse_query(Some("-5")).is_err());
    }
}
