//! `ottla produce TOPIC`: lines or JSON Lines from stdin become records.
//!
//! Owns: reading the input and what a line means, and the end when somebody wants one. Never: batches or
//! retries (the client's producer does). Invariant: lines arrive in order; the report counts what was
//! acknowledged, also where not everything was.

mod age;
mod input;
mod json_input;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use ottla_client::Client;
use ottla_client::metadata::TopicView;
use ottla_client::offsets::Partition;
use ottla_client::outage::Outage;
use ottla_client::producer::{Acks, Producer, ProducerSettings, Sent, Target, TransactionSettings};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::{Codec, Compression, NewRecord};
use serde::Serialize;
use tokio::sync::mpsc;

use crate::context::{Context, warn};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::interruption::interruption;
use crate::output::{Column, Format, Kind, Report};
use crate::progress::Progress;
use crate::record::parse::{JsonRecord, parse};
use crate::settings::Settings;
use crate::{rows, select, units};
use age::Ages;
use input::{Break, Chunk};
use json_input::JsonInput;

/// How long an interrupted command goes on with what it had read: less than `docker stop` waits.
const LAST_WORD: Duration = Duration::from_secs(5);

pub(crate) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("RECORDS", "records"),
    Column::number("FIRST-OFFSET", "first_offset"),
    Column::number("LAST-OFFSET", "last_offset"),
    Column::of("BYTES", "bytes", Kind::Bytes),
];

#[derive(Args, Debug)]
pub(crate) struct ProduceArgs {
    /// Made on first use, where the broker does that; JSON records have their own where none is named
    topic: Option<String>,
    /// Send everything to this partition
    #[arg(long, short)]
    partition: Option<i32>,
    /// What separates key and value in a line; without it lines are values
    #[arg(long, short = 'k', value_name = "SEPARATOR", allow_hyphen_values = true)]
    key_separator: Option<String>,
    /// The key of every record
    #[arg(long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// A header of every record; may be repeated
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// A value that is this text becomes null (a tombstone)
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// A key that is this text becomes null; kafka-console-consumer prints `null`
    #[arg(long, value_name = "TEXT", requires = "key_separator")]
    null_key: Option<String>,
    /// none, gzip, snappy, lz4, zstd; with a level as in zstd:9
    #[arg(long, short = 'z', value_name = "CODEC[:LEVEL]")]
    compression: Option<String>,
    /// 0, 1 or all
    #[arg(long)]
    acks: Option<String>,
    /// What stdin holds; --format json implies json
    #[arg(long, value_enum)]
    input: Option<Input>,
    /// Choose partitions anew instead of those in JSON records
    #[arg(long)]
    repartition: bool,
    /// Write all of stdin as one transaction, under this id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Commit after every COUNT records instead of once at the end
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    commit_every: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Input {
    /// One record per line; a carriage return before the line feed belongs to the break
    Lines,
    /// One record per line, byte for byte up to the line feed
    Raw,
    /// JSON records, as `consume --format json`, `kcat -J` or `rpk topic consume` write them
    Json,
}

#[derive(Serialize, Debug)]
struct Item {
    topic: String,
    partition: i32,
    records: i64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
    bytes: i64,
}

pub(crate) async fn run(context: &Context, args: &ProduceArgs) -> Result<Report, Failure> {
    let settings = producer_settings(&context.settings, args)?;
    let is_transactional = settings.transaction.is_some();
    if args.commit_every.is_some() && !is_transactional {
        return Err(Failure::usage("--commit-every needs --transactional-id"));
    }
    let lines = LineReader::new(args, context.format)?;
    let client = context.client().await?;
    let topic = match &lines.topic {
        Some(name) => Some(existing_topic(&client, name).await?),
        None => None,
    };
    let producer = Producer::open(Arc::clone(&client), settings).await?;
    let (left, every) = (args.commit_every, args.commit_every);
    let mut writer = Writer { client, producer, left, every, ages: Ages::default() };
    if let Some(topic) = &topic {
        writer.add(topic).await?;
    }
    let copied = copy_until_interrupted(&lines, &mut writer, is_transactional).await;
    let is_interrupted = copied.as_ref().is_err_and(|failure| failure.exit == Exit::Interrupted);
    let ending = end(writer.producer, copied.err(), is_transactional);
    if !is_interrupted {
        return Ok(ending.await);
    }
    tokio::select! {
        report = ending => Ok(report),
        () = patience() => {
            let late = "not everything was acknowledged in time: the last records may be missing";
            Ok(Report::failed("produce", Failure::interrupted()).note(late))
        }
    }
}

/// For what is under way when somebody wants an end, who may also insist.
async fn patience() {
    tokio::select! {
        () = tokio::time::sleep(LAST_WORD) => {}
        () = interruption() => {}
    }
}

/// Writes stdin to its end, or to where it stands when somebody wants an end. Of a transaction nothing more
/// is written then: it is taken back as a whole.
async fn copy_until_interrupted(
    lines: &LineReader,
    writer: &mut Writer,
    is_transactional: bool,
) -> Result<(), Failure> {
    let (input, end) = input::start().map_err(|error| unreadable(&error))?;
    let mut copying = std::pin::pin!(copy(lines, writer, input));
    tokio::select! {
        copied = &mut copying => return copied,
        () = interruption() => {}
    }
    if !is_transactional {
        drop(end);
        tokio::select! {
            copied = &mut copying => copied?,
            () = patience() => {}
        }
    }
    Err(Failure::interrupted())
}

fn unreadable(error: &io::Error) -> Failure {
    Failure::usage(format!("stdin cannot be read: {error}"))
}

/// A producer that learns of topics as records for them come.
struct Writer {
    client: Arc<Client>,
    producer: Producer,
    /// Records until the next commit, and how many there are between two of them.
    left: Option<u64>,
    every: Option<u64>,
    ages: Ages,
}

impl Writer {
    async fn add(&mut self, topic: &TopicView) -> Result<(), Failure> {
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        self.producer.add_topic(&topic.name, partitions);
        self.producer.note_leaders(topic);
        if topic.partitions.iter().all(|partition| partition.leader >= 0) {
            return Ok(());
        }
        let brokers = self.client.metadata(Some(&[])).await?;
        let timeout = units::duration(self.client.options().endurance);
        for partition in &topic.partitions {
            if let Some(outage) = Outage::offline(&brokers, partition) {
                let name = format!("{}-{}", topic.name, partition.index);
                warn(&format!("{name}: {outage}; a record for it waits up to {timeout}"));
            }
        }
        Ok(())
    }

    async fn push(
        &mut self,
        topic: &str,
        target: Target,
        record: NewRecord<'_>,
    ) -> Result<(), Failure> {
        if !self.producer.knows(topic) {
            let found = existing_topic(&self.client, topic).await?;
            self.add(&found).await?;
        }
        self.producer.push(topic, target, record).await?;
        if let Some(left) = &mut self.left {
            *left -= 1;
            if *left == 0 {
                self.producer.commit().await?;
                self.left = self.every;
            }
        }
        Ok(())
    }
}

/// Writes all of stdin. What came before a mistake is sent; the report says how far it went.
async fn copy(
    lines: &LineReader,
    writer: &mut Writer,
    mut input: mpsc::Receiver<io::Result<Chunk>>,
) -> Result<(), Failure> {
    // Whoever types the records sees them, and would type on behind the progress.
    let mut progress = (!io::stdin().is_terminal()).then(|| Progress::new("produced", None));
    let mut number = 0u64;
    let mut json = JsonInput::default();
    while let Some(chunk) = input.recv().await {
        let chunk = chunk.map_err(|error| unreadable(&error))?;
        let mut bytes = 0;
        for line in chunk.lines(lines.end()) {
            number += 1;
            bytes += line.len() as u64;
            if lines.input != Input::Json {
                lines.push(line, number, writer).await?;
            } else if let Some(record) = json.push(line, number)? {
                lines.push_json(&record, number, writer).await?;
            }
        }
        if let Some(progress) = &mut progress {
            progress.add(chunk.lines(Break::Lf).count() as u64, bytes);
        }
        // Nothing more is waiting: send what there is instead of waiting for company.
        if input.is_empty() && writer.producer.holds_records() {
            writer.producer.flush().await?;
        }
    }
    json.finish()
}

/// The report of what was acknowledged, and of what went wrong before and at the end.
async fn end(producer: Producer, failure: Option<Failure>, is_transactional: bool) -> Report {
    let (sent, ended) = if failure.is_some() && is_transactional {
        (producer.give_up().await, Ok(()))
    } else {
        producer.finish().await
    };
    let is_taken_back = is_transactional && (failure.is_some() || ended.is_err());
    let failures: Vec<Failure> =
        failure.into_iter().chain(ended.err().map(Failure::from)).collect();
    let mut report = report(&items(sent));
    if !failures.is_empty() {
        report.notes.retain(|_| !report.items.is_empty());
    }
    if is_taken_back {
        report.notes.push("the open transaction was aborted".to_owned());
    }
    report.with_errors(failures)
}

fn items(sent: BTreeMap<Partition, Sent>) -> Vec<Item> {
    let known = |offset: i64| (offset >= 0).then_some(offset);
    sent.into_iter()
        .map(|((topic, partition), sent)| Item {
            topic,
            partition,
            records: sent.records,
            first_offset: known(sent.first_offset),
            last_offset: known(sent.last_offset),
            bytes: sent.bytes,
        })
        .collect()
}

/// For people the summary goes to stderr: stdout belongs to data, and `produce` has none.
fn report(items: &[Item]) -> Report {
    let mut report = Report::table("produce", COLUMNS, rows::all(items));
    report.text = Some(String::new());
    for item in items {
        let plural = if item.records == 1 { "record" } else { "records" };
        let place = match (item.first_offset, item.last_offset) {
            (Some(first), Some(last)) if first == last => format!(" at offset {first}"),
            (Some(first), Some(last)) => format!(" at offsets {first} to {last}"),
            _ => ", not acknowledged (acks=0)".to_owned(),
        };
        let target = format!("{}-{}", item.topic, item.partition);
        report.notes.push(format!("{} {plural} to {target}{place}", item.records));
    }
    if items.is_empty() {
        report.notes.push("no record: stdin was empty".to_owned());
    }
    report
}

/// The topic; brokers that create topics on first use are given the time to.
async fn existing_topic(client: &Arc<Client>, name: &str) -> Result<TopicView, Failure> {
    if let Some(topic) = client.topic_for_produce(name).await? {
        return Ok(topic);
    }
    let view = client.metadata(None).await?;
    let failure = select::no_such_topic(name, &view);
    Err(match failure.fix.as_deref() {
        Some(hint) if hint.starts_with("did") => failure,
        _ => failure.fix(format!("create it with `ottla topic create {name}`")),
    })
}

fn producer_settings(settings: &Settings, args: &ProduceArgs) -> Result<ProducerSettings, Failure> {
    let acks = match args.acks.as_deref().or_else(|| settings.get("acks")).unwrap_or("all") {
        "0" => Acks::None,
        "1" => Acks::Leader,
        "all" | "-1" => Acks::All,
        other => return Err(Failure::usage(format!("acks={other}: write 0, 1 or all"))),
    };
    let codec = args.compression.as_deref().or_else(|| settings.get("compression.type"));
    let compression = compression(codec.unwrap_or("none"))?;
    let idempotent = settings.switch("enable.idempotence")?;
    if idempotent == Some(true) && acks != Acks::All {
        return Err(Failure::usage("enable.idempotence=true needs acks=all"));
    }
    let id = args.transactional_id.as_deref().or_else(|| settings.get("transactional.id"));
    if id.is_some() && (acks != Acks::All || idempotent == Some(false)) {
        return Err(Failure::usage("a transaction needs acks=all and enable.idempotence=true"));
    }
    let timeout = settings.millis("transaction.timeout.ms", 60_000)?;
    let transaction = id.map(|id| TransactionSettings { id: id.to_owned(), timeout });
    let bytes = |name: &str, default: usize| {
        let default = i32::try_from(default).unwrap_or(i32::MAX);
        settings.bytes(name, default).map(|bytes| usize::try_from(bytes).unwrap_or(0))
    };
    let defaults = ProducerSettings::default();
    Ok(ProducerSettings {
        acks,
        compression,
        batch_bytes: bytes("batch.size", defaults.batch_bytes)?,
        buffer_bytes: bytes("buffer.memory", defaults.buffer_bytes)?,
        request_bytes: bytes("max.request.size", defaults.request_bytes)?,
        idempotent: idempotent.unwrap_or(acks == Acks::All),
        metadata_age: settings.millis("metadata.max.age.ms", 300_000)?,
        transaction,
    })
}

/// What people type for a codec.
pub(crate) fn compression(text: &str) -> Result<Compression, Failure> {
    let (name, level) = text.split_once(':').unwrap_or((text, ""));
    let wrong = || {
        Failure::usage(format!("compression {text}: write none, gzip, snappy, lz4 or zstd[:LEVEL]"))
    };
    let codec = Codec::from_name(name).ok_or_else(wrong)?;
    let level = match level {
        "" => None,
        level => Some(level.parse().map_err(|_| wrong())?),
    };
    Ok(Compression::new(codec, level))
}

/// The parts of a line.
type KeyValue<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// What a line of stdin means.
#[derive(Debug)]
struct LineReader {
    /// `None`: each JSON record names its own.
    topic: Option<String>,
    input: Input,
    repartition: bool,
    partition: Option<i32>,
    separator: Option<Vec<u8>>,
    key: Option<Vec<u8>>,
    null: Option<Vec<u8>>,
    null_key: Option<Vec<u8>>,
    headers: Vec<(String, String)>,
}

impl LineReader {
    fn new(args: &ProduceArgs, format: Format) -> Result<Self, Failure> {
        let headers: Result<Vec<_>, Failure> = args
            .headers
            .iter()
            .map(|text| {
                let split = text.split_once('=');
                let (name, value) = split
                    .ok_or_else(|| Failure::usage(format!("--header {text}: write NAME=VALUE")))?;
                Ok((name.to_owned(), value.to_owned()))
            })
            .collect();
        let implied = if format == Format::Json { Input::Json } else { Input::Lines };
        let separator = args.key_separator.as_deref().map(unescape);
        if separator.as_ref().is_some_and(Vec::is_empty) {
            return Err(Failure::usage("--key-separator cannot be empty"));
        }
        let input = args.input.unwrap_or(implied);
        if args.topic.is_none() && input != Input::Json {
            return Err(Failure::usage("name a topic: only JSON records have their own"));
        }
        Ok(Self {
            topic: args.topic.clone(),
            input,
            repartition: args.repartition,
            partition: args.partition,
            separator,
            key: args.key.as_ref().map(|key| key.clone().into_bytes()),
            null: args.null.as_ref().map(|text| text.clone().into_bytes()),
            null_key: args.null_key.as_ref().map(|text| text.clone().into_bytes()),
            headers: headers?,
        })
    }

    async fn push(&self, line: &[u8], number: u64, writer: &mut Writer) -> Result<(), Failure> {
        let now = Timestamp(jiff::Timestamp::now().as_millisecond());
        let line = if number == 1 { self.without_mark(line)? } else { line };
        if number == 1 && self.input == Input::Lines {
            check_first_line(line)?;
        }
        let (key, value) = self.split(line, number)?;
        let headers: Vec<(&str, Option<&[u8]>)> = self.own_headers().collect();
        let target = self.partition.map_or(Target::Any, Target::Partition);
        let record = NewRecord { timestamp: now, key, value, headers: &headers };
        writer.push(self.topic.as_deref().unwrap_or_default(), target, record).await
    }

    const fn end(&self) -> Break {
        match self.input {
            Input::Raw => Break::Lf,
            Input::Lines | Input::Json => Break::CrLf,
        }
    }

    /// The first line as an editor showed it: without the byte order mark of UTF-8. UTF-16, of which every
    /// line would be halves of characters, is refused.
    fn without_mark<'a>(&self, line: &'a [u8]) -> Result<&'a [u8], Failure> {
        if self.input == Input::Raw {
            return Ok(line);
        }
        match line {
            [0xef, 0xbb, 0xbf, line @ ..] => Ok(line),
            [0xff, 0xfe, ..]
            | [0xfe, 0xff, ..]
            | [1..=255, 0, 1..=255, 0, ..]
            | [0, 1..=255, 0, ..] => {
                let cause = "stdin is UTF-16: save it as UTF-8, or convert it with iconv";
                Err(Failure::usage(cause).fix("--input raw takes bytes as they are"))
            }
            line => Ok(line),
        }
    }

    async fn push_json(
        &self,
        record: &JsonRecord,
        number: u64,
        writer: &mut Writer,
    ) -> Result<(), Failure> {
        let now = Timestamp(jiff::Timestamp::now().as_millisecond());
        let mut headers: Vec<(&str, Option<&[u8]>)> =
            record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
        headers.extend(self.own_headers());
        let kept = if self.repartition { None } else { record.partition };
        let target = self.partition.or(kept).map_or(Target::Any, Target::Partition);
        let timestamp = record.timestamp.filter(|time| *time >= 0).map_or(now, Timestamp);
        let key = record.key.as_deref().or(self.key.as_deref());
        let new = NewRecord { timestamp, key, value: record.value.as_deref(), headers: &headers };
        let topic = self.topic.as_deref().or(record.topic.as_deref()).ok_or_else(|| {
            Failure::usage(format!("line {number} of stdin names no topic"))
                .fix("name one for all: `ottla produce TOPIC`")
        })?;
        writer.ages.look(&writer.client, topic, timestamp.0, now.0).await;
        writer.push(topic, target, new).await
    }

    fn own_headers(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
        self.headers.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes())))
    }

    fn split<'a>(&'a self, line: &'a [u8], number: u64) -> Result<KeyValue<'a>, Failure> {
        let (key, value) = match &self.separator {
            None => (self.key.as_deref(), line),
            Some(separator) => {
                let at = line.windows(separator.len()).position(|window| window == separator);
                let at = at.ok_or_else(|| {
                    let text = String::from_utf8_lossy(separator).into_owned();
                    Failure::usage(format!("line {number} of stdin has no {text:?} after a key"))
                })?;
                (
                    Some(&line[..at]).filter(|key| self.null_key.as_deref() != Some(key)),
                    &line[at + separator.len()..],
                )
            }
        };
        let null = self.null.as_deref() == Some(value);
        Ok((key, (!null).then_some(value)))
    }
}

/// Recognizes the exports of other tools, whose metadata would silently become part of keys or values.
fn check_first_line(line: &[u8]) -> Result<(), Failure> {
    let column = line.iter().position(|byte| *byte == b'\t').map_or(&[][..], |end| &line[..end]);
    let is_numbered = |label: &str| {
        let number = column.strip_prefix(label.as_bytes());
        number.is_some_and(|number| !number.is_empty() && number.iter().all(u8::is_ascii_digit))
    };
    if matches!(column, b"NO_TIMESTAMP" | b"NO_HEADERS")
        || ["CreateTime:", "LogAppendTime:", "Partition:", "Offset:"].into_iter().any(is_numbered)
    {
        let cause = "stdin has the metadata columns of kafka-console-consumer, which cannot be read \
                     back: export with `ottla consume --format json`, or print keys and values only";
        return Err(Failure::usage(cause).fix("--input raw takes lines as they are"));
    }
    if parse(line).is_ok_and(|record| record.is_exported) {
        warn("each line is stored whole as a value; --input json reads exported records");
    }
    Ok(())
}

/// `\t`, `\n`, `\0` and `\\` in a separator.
fn unescape(text: &str) -> Vec<u8> {
    let text = text.replace("\\\\", "\u{0}\u{0}");
    let text = text.replace("\\t", "\t").replace("\\n", "\n").replace("\\0", "\0");
    text.replace("\u{0}\u{0}", "\\").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(separator: Option<&str>, null: Option<&str>) -> LineReader {
        LineReader {
            topic: None,
            input: Input::Lines,
            repartition: false,
            partition: None,
            separator: separator.map(unescape),
            key: None,
            null: null.map(|text| text.as_bytes().to_vec()),
            null_key: null.map(|text| text.as_bytes().to_vec()),
            headers: Vec::new(),
        }
    }

    #[test]
    fn lines_split_at_the_first_separator() {
        let split = |reader: &LineReader, line: &[u8]| {
            let (key, value) = reader.split(line, 1).expect("a record");
            (key.map(<[u8]>::to_vec), value.map(<[u8]>::to_vec))
        };
        let owned = |text: &str| Some(text.as_bytes().to_vec());
        assert_eq!(split(&reader(None, None), b"a:b"), (None, owned("a:b")));
        assert_eq!(split(&reader(Some(":"), None), b"a:b:c"), (owned("a"), owned("b:c")));
        assert_eq!(split(&reader(Some("\\t"), Some("-")), b"a\t-"), (owned("a"), None));
        assert!(reader(Some(":"), None).split(b"ab", 7).is_err());
    }

    #[test]
    fn marks_of_editors_are_no_part_of_the_first_line() {
        let lines = reader(None, None);
        assert_eq!(lines.without_mark(b"\xef\xbb\xbfa").expect("UTF-8"), b"a");
        for wrong in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0", b"\0a\0b"] {
            assert!(lines.without_mark(wrong).expect_err("UTF-16").message.contains("UTF-16"));
            let raw = LineReader { input: Input::Raw, ..reader(None, None) };
            assert_eq!(raw.without_mark(wrong).expect("as it is"), wrong);
        }
        assert_eq!(lines.without_mark(b"\0\0\0\x01x").expect("bytes"), b"\0\0\0\x01x");
    }

    #[test]
    fn output_of_the_console_consumer_is_read_or_refused() {
        let lines = reader(Some("\\t"), Some("null"));
        assert_eq!(lines.split(b"null\tnull", 1).expect("a record"), (None, None));
        for line in ["CreateTime:1700000000000\tk\tv", "Offset:0\tv", "NO_HEADERS\tv"] {
            assert!(check_first_line(line.as_bytes()).is_err(), "{line}");
        }
        for line in ["k\tv", "Offset:12", "Partition:a\tv", ""] {
            assert!(check_first_line(line.as_bytes()).is_ok(), "{line}");
        }
    }

    #[test]
    fn codecs_have_levels() {
        assert_eq!(compression("zstd:9").expect("known"), Compression::new(Codec::Zstd, Some(9)));
        assert_eq!(compression("none").expect("known"), Compression::NONE);
        assert!(compression("rar").is_err());
        assert!(compression("zstd:high").is_err());
    }
}
