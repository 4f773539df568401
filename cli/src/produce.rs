//! `ottla produce TOPIC`: produces the text lines or JSON Lines of stdin as records.
//!
//! This file parses the input and handles interruption. The client's producer does the batching and retries.
//! Invariants: lines are produced in order; the report counts the acknowledged records, also after a failure.

mod encoder;
pub(crate) mod input;
mod json_input;
pub(crate) mod line_endings;
mod retention;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::Arc;

use clap::{Args, ValueEnum};
use ottla_client::Client;
use ottla_client::metadata::TopicView;
use ottla_client::offsets::Partition;
use ottla_client::outage::Outage;
use ottla_client::producer::{Producer, ProducerSettings, SentStats, Target};
use ottla_protocol::model::Timestamp;
use ottla_protocol::records::NewRecord;
use serde::Serialize;

use crate::context::{Context, warn};
use crate::failure::Failure;
use crate::output::{CellKind, Column, Format, Report};
use crate::progress::Progress;
use crate::record::parse::{JsonRecord, parse};
use crate::registry::RegistryArgs;
use crate::settings::Settings;
use crate::signals::Interrupt;
use crate::{rows, select, units};
use encoder::{Encoder, SchemaArgs};
use input::{BYTE_ORDER_MARK, Input, LineEnding, LineWarnings};
use json_input::JsonInput;
use line_endings::LoneCr;
use retention::RetentionCheck;

pub(crate) const COLUMNS: &[Column] = &[
    Column::text("TOPIC", "topic"),
    Column::number("PARTITION", "partition"),
    Column::number("RECORDS", "records"),
    Column::number("FIRST-OFFSET", "first_offset"),
    Column::number("LAST-OFFSET", "last_offset"),
    Column::new("BYTES", "bytes", CellKind::Bytes),
];

pub(crate) const NOTHING_SENT: &str = "interrupted while connecting: no record was sent";
pub(crate) const ABORTED: &str = "the open transaction was aborted";

const CR_KEPT: &str =
    "a carriage return (CR) stays in the record, because the first line ends in LF";
const MARK_KEPT: &str = "a byte order mark stays in the record; only the first line's is removed";
const BLANK_SKIPPED: &str = "blank lines are skipped, because the topic's schema has no empty value; \
     if they are tombstones, add --null ''";
const TIME_REPLACED: &str = "a negative timestamp is replaced with the current time";

#[derive(Args, Debug)]
pub(crate) struct ProduceArgs {
    /// The topic, auto-created if the broker allows it; optional if the JSON records name their topics
    topic: Option<String>,
    /// Send everything to this partition
    #[arg(long, short)]
    partition: Option<i32>,
    /// The separator between key and value; without it, the whole line is the value
    #[arg(
        long,
        short = 'K',
        value_name = "SEPARATOR",
        allow_hyphen_values = true,
        group = "separator"
    )]
    key_separator: Option<String>,
    /// The same as -K, for a separator without letters or digits
    #[arg(short = 'k', value_name = "SEPARATOR", allow_hyphen_values = true, group = "separator")]
    punctuation: Option<String>,
    /// The key of every record
    #[arg(long, conflicts_with = "separator")]
    key: Option<String>,
    /// A header to add to every record; may be repeated
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE")]
    headers: Vec<String>,
    /// A value that is this text becomes null (a tombstone)
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// A key that is this text becomes null; kafka-console-consumer prints `null`
    #[arg(long, value_name = "TEXT", requires = "separator")]
    null_key: Option<String>,
    /// Compression: none, gzip, snappy, lz4 or zstd, with an optional level as in zstd:9
    #[arg(long, short = 'z', value_name = "CODEC[:LEVEL]")]
    compression: Option<String>,
    /// Required acknowledgements: 0, 1 or all
    #[arg(long, allow_negative_numbers = true)]
    acks: Option<String>,
    /// The input format; --format json implies json
    #[arg(long, value_enum)]
    input: Option<InputFormat>,
    /// Ignore the partitions in JSON records and use the partitioner
    #[arg(long)]
    repartition: bool,
    /// Write all of stdin as one transaction, under this id
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Commit after every COUNT records instead of once at the end
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    commit_every: Option<u64>,
    #[command(flatten)]
    schemas: SchemaArgs,
    #[command(flatten)]
    connection: RegistryArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum InputFormat {
    /// One record per line, ending in LF, CRLF or CR; JSON if the topic has a schema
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
    let interrupt = Interrupt::install()?;
    let mut writer = match interrupt.until_signal(open_writer(context, args, settings)).await {
        Ok(opened) => opened?,
        Err(interrupted) => return Ok(Report::failed("produce", interrupted).note(NOTHING_SENT)),
    };
    let failure =
        send_until_interrupted(&lines, &mut writer, &interrupt, is_transactional).await.err();
    let acknowledged = items(writer.producer.acknowledged().clone());
    let finishing = finish(writer.producer, failure.clone(), is_transactional);
    Ok(interrupt.with_grace(finishing).await.unwrap_or_else(|interrupted| {
        let mut failures: Vec<Failure> = failure.into_iter().chain([interrupted]).collect();
        failures.dedup();
        unfinished_report(&acknowledged, is_transactional).with_errors(failures)
    }))
}

async fn open_writer(
    context: &Context,
    args: &ProduceArgs,
    settings: ProducerSettings,
) -> Result<Writer, Failure> {
    let client = context.client().await?;
    let [keys, values] = args.schemas.encoders(&args.connection.open(context, &client)?);
    let explain = |failure: Failure| failure.explain_denied_write(args.topic.as_deref());
    let topic = match &args.topic {
        Some(name) => Some(existing_topic(&client, name).await.map_err(explain)?),
        None => None,
    };
    let producer = Producer::open(Arc::clone(&client), settings)
        .await
        .map_err(Failure::from)
        .map_err(explain)?;
    let (until_commit, commit_every) = (args.commit_every, args.commit_every);
    let mut writer = Writer {
        client,
        producer,
        partition: args.partition,
        until_commit,
        commit_every,
        retention: RetentionCheck::default(),
        warnings: LineWarnings::default(),
        keys,
        values,
    };
    if let Some(topic) = &topic {
        writer.add_topic(topic).await?;
    }
    Ok(writer)
}

/// The report of a producer that did not close within the grace period after a signal.
fn unfinished_report(acknowledged: &[Item], is_transactional: bool) -> Report {
    let mut report = report(acknowledged);
    if acknowledged.is_empty() {
        report.notes.clear();
    }
    report.note(unfinished_note(is_transactional))
}

pub(crate) const fn unfinished_note(is_transactional: bool) -> &'static str {
    if is_transactional {
        "the last transaction did not end in time: `ottla txn list` shows its state"
    } else {
        "not everything was acknowledged in time: the last records may be missing"
    }
}

/// Produces stdin until EOF or a signal.
async fn send_until_interrupted(
    lines: &LineReader,
    writer: &mut Writer,
    interrupt: &Interrupt,
    is_transactional: bool,
) -> Result<(), Failure> {
    let lone_cr =
        if lines.input == InputFormat::Raw { LoneCr::IsData } else { LoneCr::AsInFirstLine };
    let (input, stop) = input::start(lone_cr).map_err(|error| stdin_failure(&error))?;
    let sending = Box::pin(send_input(lines, writer, input, interrupt));
    input::send_until_signal(sending, stop, interrupt, is_transactional).await?
}

fn stdin_failure(error: &io::Error) -> Failure {
    Failure::usage(format!("stdin cannot be read: {error}"))
}

/// A producer that looks up each topic when its first record arrives.
struct Writer {
    client: Arc<Client>,
    producer: Producer,
    /// The value of `--partition`.
    partition: Option<i32>,
    /// The number of records until the next commit, and the number between commits.
    until_commit: Option<u64>,
    commit_every: Option<u64>,
    retention: RetentionCheck,
    warnings: LineWarnings,
    keys: Encoder,
    values: Encoder,
}

impl Writer {
    async fn add_topic(&mut self, topic: &TopicView) -> Result<(), Failure> {
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        self.producer.add_topic(&topic.name, partitions);
        self.producer.update_leaders(topic);
        let only = self.partition;
        let targets = topic
            .partitions
            .iter()
            .filter(|partition| only.is_none_or(|index| index == partition.index));
        if targets.clone().all(|partition| partition.leader >= 0) {
            return Ok(());
        }
        let brokers = self.client.metadata(Some(&[])).await?;
        let timeout = units::duration(self.client.options().delivery_timeout);
        for partition in targets {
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
        if !self.producer.has_topic(topic) {
            let found = existing_topic(&self.client, topic).await?;
            self.add_topic(&found).await?;
        }
        self.producer.push(topic, target, record).await?;
        if let Some(remaining) = &mut self.until_commit {
            *remaining -= 1;
            if *remaining == 0 {
                self.producer.commit().await?;
                self.until_commit = self.commit_every;
            }
        }
        Ok(())
    }
}

/// Produces all of stdin. Records before an invalid line are still sent, and the report counts them.
async fn send_input(
    lines: &LineReader,
    writer: &mut Writer,
    mut input: Input,
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    // A progress line would garble the records that a user types on a terminal.
    let mut progress = (!io::stdin().is_terminal()).then(|| Progress::new("produced", None));
    let mut number = 0u64;
    let mut json = JsonInput::default();
    while let Some(chunk) = input.recv(interrupt).await {
        let chunk = chunk.map_err(|error| stdin_failure(&error))?;
        let mut bytes = 0;
        for line in chunk.lines(lines.line_ending()) {
            number += 1;
            bytes += line.len() as u64;
            if lines.input != InputFormat::Json {
                lines.push(line, number, writer).await?;
            } else if let Some(record) = json.push(line, number)? {
                lines.push_json(&record, number, writer).await?;
            }
        }
        if let Some(progress) = &mut progress {
            progress.add(chunk.lines(LineEnding::Lf).count() as u64, bytes);
        }
        // No more input is ready, so flush instead of waiting for the batch to fill.
        if input.is_empty() && writer.producer.has_buffered_records() {
            writer.producer.flush().await?;
        }
    }
    json.finish()
}

/// Closes the producer, and reports the acknowledged records and any failure before or during the close.
async fn finish(producer: Producer, failure: Option<Failure>, is_transactional: bool) -> Report {
    let (sent, result) = if failure.is_some() && is_transactional {
        (producer.cancel().await, Ok(()))
    } else {
        producer.finish().await
    };
    let is_aborted = is_transactional && (failure.is_some() || result.is_err());
    let failures: Vec<Failure> =
        failure.into_iter().chain(result.err().map(Failure::from)).collect();
    let mut report = report(&items(sent));
    if !failures.is_empty() {
        report.notes.retain(|_| !report.items.is_empty());
    }
    if is_aborted {
        report.notes.push(ABORTED.to_owned());
    }
    report.with_errors(failures)
}

fn items(sent: BTreeMap<Partition, SentStats>) -> Vec<Item> {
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

/// In table format the summary goes to stderr, because stdout is for data and `produce` has none.
fn report(items: &[Item]) -> Report {
    let mut report = Report::table("produce", COLUMNS, rows::from_items(items));
    report.text = Some(String::new());
    for item in items {
        let plural = if item.records == 1 { "record" } else { "records" };
        let offsets = match (item.first_offset, item.last_offset) {
            (Some(first), Some(last)) if first == last => format!(" at offset {first}"),
            (Some(first), Some(last)) => format!(" at offsets {first} to {last}"),
            _ => ", not acknowledged (acks=0)".to_owned(),
        };
        let target = format!("{}-{}", item.topic, item.partition);
        report.notes.push(format!("{} {plural} to {target}{offsets}", item.records));
    }
    if items.is_empty() {
        report.notes.push("no record: stdin was empty".to_owned());
    }
    report
}

/// Looks up the topic, and waits for it if the broker auto-creates topics.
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
    settings
        .clone()
        .with_flag("acks", args.acks.as_deref())
        .with_flag("compression.type", args.compression.as_deref())
        .with_flag("transactional.id", args.transactional_id.as_deref())
        .producer(&ProducerSettings::default())
}

/// The key and value of a line.
type KeyValue<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// Converts lines of stdin to records.
#[derive(Debug)]
struct LineReader {
    /// `None` if each JSON record names its topic.
    topic: Option<String>,
    input: InputFormat,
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
                // rpk separates with a colon, and base64 may end in `=`.
                if name.contains(':') {
                    warn(&format!("the header's name is \"{name}\": only = ends a name"));
                }
                Ok((name.to_owned(), value.to_owned()))
            })
            .collect();
        let implied = if format == Format::Json { InputFormat::Json } else { InputFormat::Lines };
        let punctuation = args.punctuation.as_deref().map(unescape);
        if punctuation.iter().flatten().any(u8::is_ascii_alphanumeric) {
            // In kcat and rpk it is the key.
            return Err(Failure::usage(
                "-k is the separator between key and value, not the key: use --key KEY, or \
                 --key-separator for a separator with letters or digits",
            ));
        }
        let separator = args.key_separator.as_deref().map(unescape).or(punctuation);
        if separator.as_ref().is_some_and(Vec::is_empty) {
            return Err(Failure::usage("--key-separator cannot be empty"));
        }
        let input = args.input.unwrap_or(implied);
        if input == InputFormat::Raw && args.schemas.is_given() {
            return Err(Failure::usage("--input raw sends bytes as they are, and takes no schema"));
        }
        if args.topic.is_none() && input != InputFormat::Json {
            return Err(Failure::usage("name a topic: it is optional only for JSON records"));
        }
        if input == InputFormat::Json && (separator.is_some() || args.null.is_some()) {
            warn("--key-separator, --null and --null-key have no effect on JSON records");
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
        let line = if number == 1 { self.strip_bom(line)? } else { line };
        if number == 1 && self.input == InputFormat::Lines {
            check_first_line(line)?;
        }
        let topic = self.topic.as_deref().unwrap_or_default();
        let is_text = self.input == InputFormat::Lines;
        // Files of JSON lines often have blank lines. Without a schema, they are records.
        let is_blank = is_text && line.is_empty() && self.null.as_deref() != Some(line);
        if is_blank && writer.values.schema_rejects(topic, line).await? {
            writer.warnings.warn(number, BLANK_SKIPPED);
            return Ok(());
        }
        if is_text && line.contains(&b'\r') {
            writer.warnings.warn(number, CR_KEPT);
        }
        if is_text && line.starts_with(BYTE_ORDER_MARK) {
            writer.warnings.warn(number, MARK_KEPT);
        }
        let (key, value) = self.split(line, number)?;
        let encoded_key = writer.keys.encode(topic, key.filter(|_| is_text), number).await?;
        let encoded_value = writer.values.encode(topic, value.filter(|_| is_text), number).await?;
        let (key, value) = (encoded_key.as_deref().or(key), encoded_value.as_deref().or(value));
        let headers: Vec<(&str, Option<&[u8]>)> = self.extra_headers().collect();
        let target = self.partition.map_or(Target::Any, Target::Partition);
        let record = NewRecord { timestamp: now, key, value, headers: &headers };
        writer.push(topic, target, record).await
    }

    const fn line_ending(&self) -> LineEnding {
        match self.input {
            InputFormat::Raw => LineEnding::Lf,
            InputFormat::Lines | InputFormat::Json => LineEnding::CrLf,
        }
    }

    /// Strips a UTF-8 byte order mark from the first line. Rejects UTF-16, because splitting it into lines
    /// would cut characters in half.
    fn strip_bom<'a>(&self, line: &'a [u8]) -> Result<&'a [u8], Failure> {
        if self.input == InputFormat::Raw {
            return Ok(line);
        }
        if input::is_utf16(line) {
            let cause = "stdin is UTF-16: save it as UTF-8, or convert it with iconv";
            return Err(Failure::usage(cause).fix("--input raw takes bytes as they are"));
        }
        Ok(line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line))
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
        headers.extend(self.extra_headers());
        let original = if self.repartition { None } else { record.partition };
        let target = self.partition.or(original).map_or(Target::Any, Target::Partition);
        if record.timestamp.is_some_and(i64::is_negative) {
            writer.warnings.warn(number, TIME_REPLACED);
        }
        let timestamp = record.timestamp.filter(|time| *time >= 0).map_or(now, Timestamp);
        let key = record.key.as_deref().or(self.key.as_deref());
        let value = record.value.as_deref();
        let topic = self.topic.as_deref().or(record.topic.as_deref()).ok_or_else(|| {
            Failure::usage(format!("line {number} of stdin names no topic"))
                .fix("name a topic for all records: `ottla produce TOPIC`")
        })?;
        let key_text = key.filter(|_| record.is_key_document || record.key.is_none());
        let value_text = value.filter(|_| record.is_value_document);
        let encoded_key = writer.keys.encode(topic, key_text, number).await?;
        let encoded_value = writer.values.encode(topic, value_text, number).await?;
        let (key, value) = (encoded_key.as_deref().or(key), encoded_value.as_deref().or(value));
        let new = NewRecord { timestamp, key, value, headers: &headers };
        writer.retention.warn_if_expired(&writer.client, topic, timestamp.0, now.0).await;
        writer.push(topic, target, new).await
    }

    fn extra_headers(&self) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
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

/// Expands `\t`, `\n`, `\0`, `\xNN` and `\\` in a separator. Any other backslash is kept.
fn unescape(text: &str) -> Vec<u8> {
    let mut expanded = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    loop {
        let (byte, tail) = match rest {
            [] => return expanded,
            [b'\\', b't', tail @ ..] => (b'\t', tail),
            [b'\\', b'n', tail @ ..] => (b'\n', tail),
            [b'\\', b'0', tail @ ..] => (0, tail),
            [b'\\', b'\\', tail @ ..] => (b'\\', tail),
            [b'\\', b'x', high, low, tail @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digit = |byte: &u8| char::from(*byte).to_digit(16).unwrap_or(0) as u8;
                (digit(high) << 4 | digit(low), tail)
            }
            [byte, tail @ ..] => (*byte, tail),
        };
        expanded.push(byte);
        rest = tail;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(separator: Option<&str>, null: Option<&str>) -> LineReader {
        LineReader {
            topic: None,
            input: InputFormat::Lines,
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
    fn each_escape_in_a_separator_is_expanded_once() {
        for (text, expected) in [
            (r"\0\0", "\0\0"),
            (r"\0\\", "\0\\"),
            (r"\\t", r"\t"),
            (r"\t→\n", "\t→\n"),
            (r"\x\", r"\x\"),
        ] {
            assert_eq!(unescape(text), expected.as_bytes(), "{text}");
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
    fn a_byte_order_mark_is_stripped_from_the_first_line() {
        let lines = reader(None, None);
        assert_eq!(lines.strip_bom(b"\xef\xbb\xbfa").expect("UTF-8"), b"a");
        for invalid in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0", b"\0a\0b"] {
            assert!(lines.strip_bom(invalid).expect_err("UTF-16").message.contains("UTF-16"));
            let raw = LineReader { input: InputFormat::Raw, ..reader(None, None) };
            assert_eq!(raw.strip_bom(invalid).expect("as it is"), invalid);
        }
        assert_eq!(lines.strip_bom(b"\0\0\0\x01x").expect("bytes"), b"\0\0\0\x01x");
    }

    #[test]
    fn console_consumer_output_is_read_or_rejected() {
        let lines = reader(Some("\\t"), Some("null"));
        assert_eq!(lines.split(b"null\tnull", 1).expect("a record"), (None, None));
        for line in ["CreateTime:1700000000000\tk\tv", "Offset:0\tv", "NO_HEADERS\tv"] {
            assert!(check_first_line(line.as_bytes()).is_err(), "{line}");
        }
        for line in ["k\tv", "Offset:12", "Partition:a\tv", ""] {
            assert!(check_first_line(line.as_bytes()).is_ok(), "{line}");
        }
    }
}
