//! `ottla log find` and `ottla log export`.
//!
//! Owns: the query and the streams of records. Never: reads files itself. Invariant: what `export`
//! writes, `produce --format json` reads.

use std::io::{self, IsTerminal, Write};
use std::ops::ControlFlow;

use clap::Args;
use ottla_client::offsets::Isolation;
use ottla_client::records::RecordView;
use ottla_offline::internal::InternalDecoder;
use ottla_offline::records::{FoundRecord, Query, RecordItem, records};
use ottla_offline::{Fate, Severity, Subject, classify};
use ottla_protocol::model::{Offset, ProducerId, Timestamp, TopicPartition};
use serde_json::Value;

use super::items::decoded_json;
use super::{Lines, PathArgs, failure, place, streamed, watch};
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

#[derive(Args, Debug)]
pub(crate) struct FindArgs {
    #[command(flatten)]
    path: PathArgs,
    /// Offsets or times: 5, 5..9, @TIME, @TIME..@TIME (read by your time zone unless they have an offset)
    #[arg(long, short, value_name = "SPAN")]
    offset: Option<String>,
    /// Records with exactly this key
    #[arg(long)]
    key: Option<String>,
    /// Records of this producer id
    #[arg(long)]
    producer: Option<i64>,
    /// How to write a record, as in `consume -f`
    #[arg(long = "record-format", short = 'f', allow_hyphen_values = true)]
    record_format: Option<String>,
    /// Stop after this many
    #[arg(long, short, value_name = "COUNT")]
    num: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    path: PathArgs,
    /// Offsets or times: 5, 5..9, @TIME, @TIME..@TIME (read by your time zone unless they have an offset)
    #[arg(long, short, value_name = "SPAN")]
    offset: Option<String>,
    /// Leave out what was aborted or has no end, or mark it in the field "transaction"
    #[arg(long, value_parser = crate::args::isolation(), default_value = "read-committed")]
    isolation: Isolation,
    /// Only this topic of a data directory; internal ones have to be named
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
}

/// What of it is shown.
#[derive(Default)]
struct Choice<'a> {
    isolation: Isolation,
    /// Of a data directory.
    topic: Option<&'a str>,
    internal: bool,
}

impl Choice<'_> {
    fn has(&self, place: Option<&TopicPartition>) -> bool {
        let name = place.map_or("", |place| &place.topic);
        match self.topic {
            Some(topic) => topic == name,
            None => self.internal || !name.starts_with("__"),
        }
    }
}

/// How records are written.
enum Form {
    Text(RecordFormat),
    Json { is_terminal: bool },
}

impl Form {
    fn text(format: &str) -> Result<Self, Failure> {
        let format = RecordFormat::parse(format).map_err(Failure::usage)?;
        Ok(Self::Text(format.for_output(io::stdout().is_terminal())))
    }

    fn json() -> Self {
        Self::Json { is_terminal: io::stdout().is_terminal() }
    }
}

pub(super) fn find(context: &Context, args: &FindArgs) -> Result<Report, Failure> {
    let mut query = query(args.offset.as_deref())?;
    query.key = args.key.as_ref().map(|key| key.clone().into_bytes());
    query.producer = args.producer.map(ProducerId);
    let form = match (&args.record_format, context.format) {
        (Some(format), _) => Form::text(format)?,
        (None, Format::Json) => Form::json(),
        (None, Format::Yaml | Format::Tsv) => return Err(only_lines("find")),
        (None, _) => Form::text("%t-%p %o %d{iso} %k %v\\n")?,
    };
    let choice = Choice { internal: true, ..Choice::default() };
    stream("log find", &args.path, &query, &form, (args.num, choice))
}

pub(super) fn export(context: &Context, args: &ExportArgs) -> Result<Report, Failure> {
    if matches!(context.format, Format::Yaml | Format::Tsv) {
        return Err(only_lines("export"));
    }
    let (isolation, topic) = (args.isolation, args.topic.as_deref());
    let choice = Choice { isolation, topic, internal: false };
    let query = query(args.offset.as_deref())?;
    stream("log export", &args.path, &query, &Form::json(), (None, choice))
}

fn only_lines(verb: &str) -> Failure {
    Failure::usage(format!("log {verb} writes a line per record, as text or json"))
}

fn stream(
    command: &'static str,
    paths: &PathArgs,
    query: &Query,
    form: &Form,
    (limit, choice): (Option<u64>, Choice<'_>),
) -> Result<Report, Failure> {
    let decoder = InternalDecoder::new();
    let mut lines = Lines::open();
    let mut progress = Progress::new("read", None);
    let mut failures = Vec::new();
    let mut left = limit.unwrap_or(u64::MAX);
    let mut damaged = false;
    let mut undecided = Undecided::default();
    for path in paths.paths.iter().filter(|_| limit != Some(0)) {
        let (fs, path) = match place::open(path) {
            Ok(opened) => opened,
            Err(failure) => {
                failures.push(failure);
                continue;
            }
        };
        let mut place: Option<TopicPartition> = None;
        let of_many = matches!(classify(&*fs, &path), Ok(Subject::DataDirectory));
        let mut sink = |item: RecordItem| -> ControlFlow<()> {
            match item {
                RecordItem::Partition(partition) => place = partition,
                RecordItem::Finding(finding) => {
                    damaged |= finding.severity() >= Severity::Rot;
                    warn(&finding.to_string());
                }
                // A marker of a transaction is nobody's record.
                RecordItem::Record(record, _) if record.control.is_some() => {}
                RecordItem::Record(..) if of_many && !choice.has(place.as_ref()) => {}
                RecordItem::Record(record, fate) => {
                    let transaction = undecided.count(fate);
                    if transaction.is_some() && choice.isolation == Isolation::ReadCommitted {
                        return ControlFlow::Continue(());
                    }
                    left -= 1;
                    let view = view(&record, place.as_ref());
                    let decoded = || decoded_json(&record, view.topic, &decoder);
                    lines.write(|out| write(out, form, &view, decoded, transaction))?;
                    // Not only when another one matches, which may be a terabyte away.
                    if left == 0 {
                        return ControlFlow::Break(());
                    }
                }
            }
            ControlFlow::Continue(())
        };
        let walked = records(&*fs, &path, query, &mut sink, &mut watch(&mut progress));
        if lines.broken.is_some() || left == 0 {
            break;
        }
        if let Err(error) = walked {
            failures.push(failure(&error));
        }
    }
    drop(progress);
    lines.finish()?;
    undecided.tell(choice.isolation);
    if command == "log find" && limit.unwrap_or(u64::MAX) == left && failures.is_empty() {
        let message = "no record matches";
        failures.push(Failure::new("NOT_FOUND", message, Exit::ConditionNotMet));
    }
    Ok(streamed(command, failures, damaged))
}

fn write(
    mut out: &mut dyn Write,
    form: &Form,
    view: &RecordView<'_>,
    decoded: impl Fn() -> Option<Value>,
    transaction: Option<&str>,
) -> io::Result<()> {
    match form {
        Form::Text(format) => format.write(view, &mut out),
        Form::Json { is_terminal } => {
            let more = [("decoded", decoded()), ("transaction", transaction.map(Value::from))];
            let line = json::line_with(view, more);
            if *is_terminal {
                writeln!(out, "{}", escape::json(&line))
            } else {
                writeln!(out, "{line}")
            }
        }
    }
}

/// Records that a reader of committed ones does not get.
#[derive(Default)]
struct Undecided {
    aborted: u64,
    open: u64,
}

impl Undecided {
    fn count(&mut self, fate: Fate) -> Option<&'static str> {
        match fate {
            Fate::Kept => return None,
            Fate::Aborted => self.aborted += 1,
            Fate::Open => self.open += 1,
        }
        Some(if fate == Fate::Open { "open" } else { "aborted" })
    }

    fn tell(&self, isolation: Isolation) {
        let Self { aborted, open } = self;
        if aborted + open == 0 {
            return;
        }
        let what = match isolation {
            Isolation::ReadCommitted => "left out (--isolation read-uncommitted writes them)",
            Isolation::ReadUncommitted => {
                "among them, which a reader of committed ones does not get"
            }
        };
        warn(&format!("{aborted} records of aborted and {open} of open transactions {what}"));
    }
}

fn view<'a>(record: &'a FoundRecord, place: Option<&'a TopicPartition>) -> RecordView<'a> {
    RecordView {
        topic: place.map_or("", |place| &place.topic),
        partition: place.map_or(0, |place| place.partition.0),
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

fn query(span: Option<&str>) -> Result<Query, Failure> {
    let mut query = Query::default();
    let Some(text) = span else { return Ok(query) };
    let span = position::Span::parse(text, &Context::clock()).map_err(Failure::usage)?;
    let relative = || {
        Failure::usage(format!("{text}: without a broker only offsets and @TIME have a meaning"))
    };
    match span.from {
        None | Some(Position::Start) => {}
        Some(Position::Offset(offset)) => query.from = Some(Offset(offset)),
        Some(Position::Time(time)) => query.from_time = Some(Timestamp(time)),
        Some(_) => return Err(relative()),
    }
    match span.to {
        // A single offset is that one record.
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
        let one = query(Some("5")).expect("an offset");
        assert_eq!((one.from, one.to), (Some(Offset(5)), Some(Offset(6))));
        let rest = query(Some("5..")).expect("a span");
        assert_eq!((rest.from, rest.to), (Some(Offset(5)), None));
        let times = query(Some("@1700000000..@1700000001")).expect("times");
        assert_eq!(times.from_time, Some(Timestamp(1_700_000_000_000)));
        assert_eq!(times.to_time, Some(Timestamp(1_700_000_001_000)));
        assert!(query(Some("-5")).is_err());
    }
}
