//! `ottla consume TOPIC...`: records to stdout.
//!
//! Owns: the arguments, where each partition is read from and to, and the loop without a group.
//! Never: formats records (`sink`) or keeps membership (`member_loop`). Invariant: a record is
//! written once, and committed only after it was written.

mod member_loop;
mod sink;
mod spans;

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::Args;
use ottla_client::Client;
use ottla_client::fetcher::{FetchSettings, Fetcher, OutOfRange, Place, Span};
use ottla_client::offsets::{Isolation, Partition};

use crate::context::Context;
use crate::failure::Failure;
use crate::glob::Glob;
use crate::interruption::interruption;
use crate::output::{Column, Report};
use crate::position::{self, Bounds, Position};
use crate::record::filter::RecordFilter;
use crate::record::format;
use crate::select::{self, TopicPartitions};
use crate::settings::Settings;
use sink::{Flow, Sink, Writer};
use spans::Unavailable;

pub(crate) const COLUMNS: &[Column] = sink::COLUMNS;

#[derive(Args, Debug)]
#[command(after_help = format::help())]
pub(crate) struct ConsumeArgs {
    /// TOPIC or TOPIC:PARTITIONS
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// Where to begin and end: A, A..B or A:B of start, end, N, +N, -N, @TIME (read by your time zone
    /// unless it has an offset)
    #[arg(long, short, value_name = "SPAN", allow_hyphen_values = true)]
    offset: Option<String>,
    /// How to write a record, such as '%p/%o %k %v\n'
    #[arg(long = "record-format", short = 'f', value_name = "FORMAT", allow_hyphen_values = true)]
    record_format: Option<String>,
    /// Stop after this many records
    #[arg(long, short, value_name = "COUNT")]
    num: Option<u64>,
    /// Stop at the end that each partition has now; begins at the start unless -o says otherwise
    #[arg(long, short = 'e')]
    exit_at_end: bool,
    /// The last COUNT records of all partitions together, in order of time
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["offset", "num", "group"])]
    last: Option<u64>,
    /// Join this consumer group and commit to it
    #[arg(long, short)]
    group: Option<String>,
    /// Only records whose key matches
    #[arg(long, value_name = "GLOB")]
    key: Option<String>,
    /// Only records whose value matches
    #[arg(long, value_name = "GLOB")]
    value: Option<String>,
    /// Only records with a header that matches; may be repeated
    #[arg(long, value_name = "NAME=GLOB")]
    header: Vec<String>,
    #[arg(long, value_parser = crate::args::isolation())]
    isolation: Option<Isolation>,
}

impl ConsumeArgs {
    fn filter(&self) -> Result<RecordFilter, Failure> {
        let headers: Result<Vec<_>, String> =
            self.header.iter().map(|text| RecordFilter::header(text)).collect();
        Ok(RecordFilter {
            key: self.key.as_deref().map(Glob::new),
            value: self.value.as_deref().map(Glob::new),
            headers: headers.map_err(Failure::usage)?,
        })
    }
}

/// What is to be read, independent of a group.
#[derive(Clone, Debug)]
struct Plan {
    span: position::Span,
    exit_at_end: bool,
    fetch: FetchSettings,
}

pub(crate) async fn run(context: &Context, args: &ConsumeArgs) -> Result<Report, Failure> {
    let plan = plan(context, args)?;
    let mut writer = Writer::open(context, args)?;
    let wanted = TopicPartitions::parse_all(&args.topics)?;
    let client = context.client().await?;
    let names: Vec<String> = wanted.iter().map(|wanted| wanted.topic.clone()).collect();
    let selection = select::topics(&client, &names).await?;
    if let Some(failure) = selection.failures.into_iter().next() {
        return Err(failure);
    }
    let group = args.group.as_deref().or_else(|| context.settings.get("group.id"));
    let mut skipped = Unavailable::default();
    let (sink, ended) = if let Some(group) = group {
        if wanted.iter().any(|wanted| !wanted.partitions.is_empty()) {
            return Err(Failure::usage("a group divides the partitions itself: drop :PARTITIONS"));
        }
        let topics: Vec<String> = selection.topics.iter().map(|topic| topic.name.clone()).collect();
        let settings = member_loop::settings(&context.settings, group, topics)?;
        let mut sink = Sink::start(writer.in_atomic_pieces());
        let ended = member_loop::run(&client, settings, &plan, &mut sink, &mut skipped).await?;
        (sink, ended)
    } else {
        let partitions = select::partitions(&selection.topics, &wanted)?;
        let (spans, unavailable) = spans::resolve(&client, &plan, &partitions).await?;
        skipped = unavailable;
        if args.last.is_none() {
            writer.expect(&spans);
        }
        let mut sink = Sink::start(writer);
        let ended = match args.last {
            Some(last) => read_last(&client, &plan, spans, last, &mut sink).await?,
            None if plan.is_bounded() => read(&client, &plan, spans, &mut sink).await?,
            None => tokio::select! {
                flow = follow(&client, &plan, spans, &mut skipped, &mut sink) => flow?,
                () = interruption() => Flow::Interrupted,
            },
        };
        (sink, ended)
    };
    sink.finish(ended).await?;
    let mut report = Report { command: "consume", text: Some(String::new()), ..Report::default() };
    if plan.is_bounded() {
        report.errors.extend(skipped.failures());
    }
    if ended == Flow::Interrupted {
        report.errors.push(Failure::interrupted());
    }
    Ok(report)
}

fn plan(context: &Context, args: &ConsumeArgs) -> Result<Plan, Failure> {
    let clock = Context::clock();
    let settings = &context.settings;
    let on_out_of_range = out_of_range(settings)?;
    let mut span = match &args.offset {
        Some(text) => position::Span::parse(text, &clock).map_err(Failure::usage)?,
        None => position::Span { from: None, to: None },
    };
    if on_out_of_range == OutOfRange::ToStart && settings.get("auto.offset.reset").is_some() {
        // In every client it also says where reading begins.
        span.from = span.from.or(Some(Position::Start));
    }
    let isolation = match (args.isolation, settings.get("isolation.level")) {
        (Some(isolation), _) => isolation,
        (None, None | Some("read_uncommitted")) => Isolation::ReadUncommitted,
        (None, Some("read_committed")) => Isolation::ReadCommitted,
        (None, Some(other)) => {
            return Err(Failure::usage(format!("isolation.level={other} is not known")));
        }
    };
    Ok(Plan {
        span,
        exit_at_end: args.exit_at_end || args.last.is_some(),
        fetch: FetchSettings {
            isolation,
            max_bytes: settings.bytes("fetch.max.bytes", 16 << 20)?,
            partition_max_bytes: settings.bytes("max.partition.fetch.bytes", 4 << 20)?,
            min_bytes: settings.bytes("fetch.min.bytes", 1)?,
            max_wait: settings.millis("fetch.max.wait.ms", 500)?,
            on_out_of_range,
        },
    })
}

fn out_of_range(settings: &Settings) -> Result<OutOfRange, Failure> {
    match settings.get("auto.offset.reset") {
        None | Some("earliest" | "smallest" | "beginning") => Ok(OutOfRange::ToStart),
        Some("latest" | "largest" | "end") => Ok(OutOfRange::ToEnd),
        Some("none" | "error") => Ok(OutOfRange::Fail),
        Some(other) => Err(Failure::usage(format!(
            "auto.offset.reset={other}: write earliest, latest or none"
        ))),
    }
}

impl Plan {
    /// Whether the reading comes to an end.
    fn is_bounded(&self) -> bool {
        self.exit_at_end || self.span.to.is_some()
    }

    /// Where a partition without a committed offset is read from.
    fn default_start(&self) -> Position {
        let otherwise = if self.is_bounded() { Position::Start } else { Position::End };
        self.span.from.unwrap_or(otherwise)
    }

    /// The span of a partition with these bounds; `at` are the offsets at the two asked times.
    fn span(&self, bounds: Bounds, from: Position, at: (Option<i64>, Option<i64>)) -> Span {
        let start = from.resolve(Bounds { at_time: at.0, ..bounds });
        let asked = self.span.to.map(|to| match to {
            // The end may lie in the future: then it is waited for.
            Position::Offset(offset) => offset,
            to => to.resolve(Bounds { at_time: at.1, ..bounds }),
        });
        let until = match (asked, self.exit_at_end) {
            (Some(asked), true) => Some(asked.min(bounds.end)),
            (Some(asked), false) => Some(asked),
            (None, true) => Some(bounds.end),
            (None, false) => None,
        };
        Span { from: start, until }
    }
}

/// Reads backwards, in pieces of twice the size each, until every partition has given `count` records or is
/// read to its start: the ends of transactions, what was aborted and what was compacted away have offsets,
/// too, and a filter lets some pass only.
async fn read_last(
    client: &Arc<Client>,
    plan: &Plan,
    mut unread: BTreeMap<Partition, Span>,
    count: u64,
    sink: &mut Sink,
) -> Result<Flow, Failure> {
    let mut size = i64::try_from(count).unwrap_or(i64::MAX);
    while !unread.is_empty() && count > 0 {
        let piece = |span: &Span| {
            let end = span.until.unwrap_or(span.from);
            Span { from: end.saturating_sub(size).max(span.from), until: Some(end) }
        };
        let pieces: BTreeMap<Partition, Span> =
            unread.iter().map(|(partition, span)| (partition.clone(), piece(span))).collect();
        let flow = read(client, plan, pieces, sink).await?;
        if flow != Flow::Done {
            return Ok(flow);
        }
        let held = sink.held().await;
        unread.retain(|partition, span| {
            span.until = Some(piece(span).from);
            let has = held.get(partition).copied().unwrap_or_default();
            has < count && span.until > Some(span.from)
        });
        size = size.saturating_mul(2);
    }
    Ok(Flow::Done)
}

/// Reads without an end offset. Partitions that are unavailable at first join the others when they are back.
async fn follow(
    client: &Arc<Client>,
    plan: &Plan,
    mut spans: BTreeMap<Partition, Span>,
    unavailable: &mut Unavailable,
    sink: &mut Sink,
) -> Result<Flow, Failure> {
    unavailable.warn();
    let written = sink.written();
    let mut places: BTreeMap<Partition, Place> = BTreeMap::new();
    loop {
        places.extend(spans.into_iter().map(|(partition, span)| (partition, Place::at(span.from))));
        written.begin(places.clone());
        let from = |place: &Place| Span { from: place.offset, until: None };
        let open = places.iter().map(|(partition, place)| (partition.clone(), from(place)));
        let epochs = places.iter().map(|(partition, place)| (partition.clone(), place.epoch));
        let mut fetcher =
            Fetcher::resume(Arc::clone(client), plan.fetch, open.collect(), &epochs.collect());
        let has_work = !places.is_empty() || unavailable.is_empty();
        spans = tokio::select! {
            flow = sink.take_all(&mut fetcher), if has_work => {
                return flow;
            }
            returned = unavailable.returned(client, plan) => match returned {
                Ok(spans) => spans,
                Err(failure) => {
                    sink.halt().await;
                    return Err(failure);
                }
            },
        };
        sink.halt().await;
        places = written.places();
    }
}

/// Reads to the end, to the limit or until interrupted.
async fn read(
    client: &Arc<Client>,
    plan: &Plan,
    spans: BTreeMap<Partition, Span>,
    sink: &mut Sink,
) -> Result<Flow, Failure> {
    let mut fetcher = Fetcher::start(Arc::clone(client), plan.fetch, spans);
    tokio::select! {
        flow = sink.take_all(&mut fetcher) => flow,
        () = interruption() => Ok(Flow::Interrupted),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};
    use crate::settings::Given;

    fn plan_of(from: Option<Position>, to: Option<Position>, exit_at_end: bool) -> Plan {
        Plan {
            span: position::Span { from, to },
            exit_at_end,
            fetch: FetchSettings {
                isolation: Isolation::ReadUncommitted,
                max_bytes: 1,
                partition_max_bytes: 1,
                min_bytes: 1,
                max_wait: Duration::ZERO,
                on_out_of_range: OutOfRange::Fail,
            },
        }
    }

    #[test]
    fn auto_offset_reset_says_where_reading_begins() {
        let start = |line: &str| {
            let cli = Cli::try_parse_from(line.split(' ')).expect("valid");
            let given = Given { options: &cli.global.options, ..Given::default() };
            let settings = Settings::resolve(&given, []).expect("valid");
            let (format, style) = Default::default();
            let context = Context { settings, format, style };
            let Command::Consume(args) = &cli.command else { panic!("{line}") };
            plan(&context, args).expect("valid").default_start()
        };
        assert_eq!(start("ottla consume t"), Position::End);
        assert_eq!(start("ottla consume t -X auto.offset.reset=earliest"), Position::Start);
        assert_eq!(start("ottla consume t -X auto.offset.reset=latest"), Position::End);
        assert_eq!(start("ottla consume t -e -X auto.offset.reset=latest"), Position::Start);
        let given = start("ottla consume t -o 5 -X auto.offset.reset=earliest");
        assert_eq!(given, Position::Offset(5));
    }

    #[test]
    fn spans_follow_from_places_and_bounds() {
        let bounds = Bounds { start: 10, end: 20, at_time: None };
        let span = |plan: &Plan| plan.span(bounds, plan.default_start(), (Some(13), Some(17)));
        let tail = plan_of(None, None, false);
        assert_eq!(span(&tail), Span { from: 20, until: None });
        let all = plan_of(None, None, true);
        assert_eq!(span(&all), Span { from: 10, until: Some(20) });
        let some = plan_of(Some(Position::Offset(12)), Some(Position::Offset(99)), false);
        assert_eq!(span(&some), Span { from: 12, until: Some(99) });
        let some = Plan { exit_at_end: true, ..some };
        assert_eq!(span(&some), Span { from: 12, until: Some(20) });
        let times = plan_of(Some(Position::Time(1)), Some(Position::Time(2)), false);
        assert_eq!(span(&times), Span { from: 13, until: Some(17) });
    }
}
