//! `ottla consume TOPIC...`: prints records to stdout.
//!
//! This file has the arguments, the offset range of each partition, and the consume loop without a group.
//! `consume/sink.rs` formats the records, and `consume/in_group.rs` reads as a member of a group.
//! Invariant: a record is written once, and its offset is committed only after it was written.

mod decoder;
mod in_group;
mod open_transactions;
mod sink;
mod spans;

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::sync::Arc;

use clap::Args;
use ottla_client::Client;
use ottla_client::fetcher::{FetchPosition, FetchRange, FetchSettings, Fetcher, OutOfRange};
use ottla_client::offsets::{Isolation, Partition};

use crate::context::{Context, warn};
use crate::failure::Failure;
use crate::glob::Glob;
use crate::output::{Column, Report};
use crate::position::{self, Bounds, Position};
use crate::record::filter::RecordFilter;
use crate::record::format;
use crate::registry::RegistryArgs;
use crate::select::{self, PartitionSelector};
use crate::settings::Settings;
use crate::signals::Interrupt;
use crate::values::parsers;
use decoder::Decoder;
use sink::{Flow, Sink, Writer};
use spans::UnavailablePartitions;

pub(crate) const COLUMNS: &[Column] = sink::COLUMNS;

#[derive(Args, Debug)]
#[command(after_help = format::help())]
pub(crate) struct ConsumeArgs {
    /// TOPIC or TOPIC:PARTITIONS
    #[arg(required = true, value_name = "TOPIC[:PARTITIONS]")]
    topics: Vec<String>,
    /// The range to read: A, A..B or A:B, where each is start, end, N, +N, -N or @TIME (local time unless it
    /// has a UTC offset)
    #[arg(long, short, value_name = "SPAN", allow_hyphen_values = true)]
    offset: Option<String>,
    /// The output format of a record, such as '%p/%o %k %v\n'
    #[arg(long = "record-format", short = 'f', value_name = "FORMAT", allow_hyphen_values = true)]
    record_format: Option<String>,
    /// Stop after this many records
    #[arg(long, short, value_name = "COUNT")]
    num: Option<u64>,
    /// Stop at each partition's current end offset; reads from the start unless -o is given
    #[arg(long, short = 'e')]
    exit_at_end: bool,
    /// Print the last COUNT records across all partitions, ordered by timestamp
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["offset", "num", "group"])]
    last: Option<u64>,
    /// Join this consumer group and commit offsets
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
    #[arg(long, value_parser = parsers::isolation_parser())]
    isolation: Option<Isolation>,
    /// The full name of the Protobuf message to take if a record fits several; may be repeated
    #[arg(long, value_name = "NAME")]
    prefer_message: Vec<String>,
    #[command(flatten)]
    connection: RegistryArgs,
}

impl ConsumeArgs {
    fn filter(&self) -> Result<RecordFilter, Failure> {
        let headers: Result<Vec<_>, String> =
            self.header.iter().map(|text| RecordFilter::parse_header(text)).collect();
        Ok(RecordFilter {
            key: self.key.as_deref().map(Glob::new),
            value: self.value.as_deref().map(Glob::new),
            headers: headers.map_err(Failure::usage)?,
        })
    }
}

impl ConsumeArgs {
    pub(crate) fn group<'a>(&'a self, settings: &'a crate::settings::Settings) -> Option<&'a str> {
        self.group.as_deref().or_else(|| settings.get("group.id"))
    }
}

/// The range to read and the fetch settings, with or without a group.
#[derive(Clone, Debug)]
struct ConsumePlan {
    span: position::PositionRange,
    exit_at_end: bool,
    fetch: FetchSettings,
}

pub(crate) async fn run(context: &Context, args: &ConsumeArgs) -> Result<Report, Failure> {
    let interrupt = Interrupt::install()?;
    interrupt.with_grace(consume(context, args, &interrupt)).await.unwrap_or_else(|interrupted| {
        let note = "closing timed out: the last records may not be printed or committed";
        Ok(Report::failed("consume", interrupted).note(note))
    })
}

async fn consume(
    context: &Context,
    args: &ConsumeArgs,
    interrupt: &Interrupt,
) -> Result<Report, Failure> {
    let plan = plan(context, args)?;
    let mut writer = Writer::open(context, args)?;
    let wanted = PartitionSelector::parse_all(&args.topics)?;
    let client = interrupt.until_signal(context.client()).await??;
    if !context.style.raw {
        let registry = args.connection.open(context, &client)?;
        let runtime = tokio::runtime::Handle::current();
        writer.enable_decoding(Decoder::new(registry, runtime, &args.prefer_message));
    }
    let names: Vec<String> = wanted.iter().map(|wanted| wanted.topic.clone()).collect();
    let selection = interrupt.until_signal(select::topics(&client, &names)).await??;
    if let Some(failure) = selection.failures.into_iter().next() {
        return Err(failure);
    }
    let group = args.group(&context.settings);
    explain_silence(args, &plan, group.is_some());
    let mut skipped = UnavailablePartitions::default();
    let mut reached = BTreeMap::new();
    let (sink, outcome) = if let Some(group) = group {
        if wanted.iter().any(|wanted| !wanted.partitions.is_empty()) {
            return Err(Failure::usage(
                "a consumer group assigns the partitions itself: remove :PARTITIONS",
            ));
        }
        let topics: Vec<String> = selection.topics.iter().map(|topic| topic.name.clone()).collect();
        let settings = crate::group_consumer::settings(&context.settings, group, topics)?;
        let mut sink = Sink::start(writer.with_atomic_writes());
        let outcome =
            in_group::run(&client, settings, &plan, &mut sink, &mut skipped, interrupt).await?;
        (sink, outcome)
    } else {
        let partitions = select::partitions(&selection.topics, &wanted)?;
        let (spans, unavailable) =
            interrupt.until_signal(spans::resolve(&client, &plan, &partitions)).await??;
        skipped = unavailable;
        reached = first_offsets(args, &spans);
        if args.last.is_none() {
            writer.enable_progress(&spans);
        }
        let mut sink = Sink::start(writer);
        let reading = async {
            match args.last {
                Some(last) => read_last(&client, &plan, spans, last, &mut sink).await,
                None if plan.is_bounded() => read(&client, &plan, spans, &mut sink).await,
                None => follow(&client, &plan, spans, &mut skipped, &mut sink).await,
            }
        };
        let outcome = interrupt.until_signal(reading).await.unwrap_or(Ok(Flow::Interrupted))?;
        (sink, outcome)
    };
    sink.written().advance(&mut reached);
    sink.finish(outcome).await?;
    if plan.stops_at_open_transactions() {
        interrupt.until_signal(open_transactions::warn_if_blocked(&client, &reached)).await.ok();
    }
    let mut report = Report { command: "consume", text: Some(String::new()), ..Report::default() };
    if plan.is_bounded() {
        report.errors.extend(skipped.failures());
    }
    if outcome == Flow::Interrupted {
        report.errors.push(Failure::interrupted());
    }
    Ok(report)
}

/// Says why the existing records are not going to be printed, where users expect them.
fn explain_silence(args: &ConsumeArgs, plan: &ConsumePlan, has_group: bool) {
    let is_interactive = std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
    if args.num == Some(0) {
        warn("--num 0 prints no record; omit it to read without a limit");
    } else if is_interactive && !has_group && plan.span.from.is_none() && !plan.is_bounded() {
        warn("waiting for new records; --offset start reads the existing ones");
    }
}

/// The offset at which reading begins in each partition. `--last` reads backwards from the end.
fn first_offsets(
    args: &ConsumeArgs,
    spans: &BTreeMap<Partition, FetchRange>,
) -> BTreeMap<Partition, i64> {
    let first = |span: &FetchRange| args.last.and(span.until).unwrap_or(span.from);
    spans.iter().map(|(partition, span)| (partition.clone(), first(span))).collect()
}

fn plan(context: &Context, args: &ConsumeArgs) -> Result<ConsumePlan, Failure> {
    let clock = Context::clock();
    let settings = &context.settings;
    let on_out_of_range = reset_policy(settings)?;
    let mut span = match &args.offset {
        Some(text) => position::PositionRange::parse(text, &clock).map_err(Failure::usage)?,
        None => position::PositionRange { from: None, to: None },
    };
    if on_out_of_range == OutOfRange::ToStart && settings.get("auto.offset.reset").is_some() {
        // As in other clients, `auto.offset.reset` also sets the start position.
        span.from = span.from.or(Some(Position::Start));
    }
    let isolation = args.isolation.map(|isolation| match isolation {
        Isolation::ReadUncommitted => "read_uncommitted",
        Isolation::ReadCommitted => "read_committed",
    });
    let defaults =
        FetchSettings { partition_max_bytes: 4 << 20, on_out_of_range, ..FetchSettings::default() };
    let fetch = settings.clone().with_flag("isolation.level", isolation).fetch(defaults)?;
    Ok(ConsumePlan { span, exit_at_end: args.exit_at_end || args.last.is_some(), fetch })
}

fn reset_policy(settings: &Settings) -> Result<OutOfRange, Failure> {
    match settings.get("auto.offset.reset") {
        None | Some("earliest" | "smallest" | "beginning") => Ok(OutOfRange::ToStart),
        Some("latest" | "largest" | "end") => Ok(OutOfRange::ToEnd),
        Some("none" | "error") => Ok(OutOfRange::Fail),
        Some(other) => Err(Failure::usage(format!(
            "auto.offset.reset={other}: write earliest, latest or none"
        ))),
    }
}

impl ConsumePlan {
    /// Whether consumption stops at an end offset.
    fn is_bounded(&self) -> bool {
        self.exit_at_end || self.span.to.is_some()
    }

    fn stops_at_open_transactions(&self) -> bool {
        self.fetch.isolation == Isolation::ReadCommitted
            && (self.exit_at_end || self.span.to == Some(Position::End))
    }

    /// The start position of a partition without a committed offset.
    fn default_start(&self) -> Position {
        let fallback = if self.is_bounded() { Position::Start } else { Position::End };
        self.span.from.unwrap_or(fallback)
    }

    /// The offset range to read from a partition with these bounds. `at_times` has the offsets at the
    /// requested start and end times.
    fn span(
        &self,
        bounds: Bounds,
        from: Position,
        at_times: (Option<i64>, Option<i64>),
    ) -> FetchRange {
        let start = from.resolve(Bounds { at_time: at_times.0, ..bounds });
        let requested = self.span.to.map(|to| match to {
            // The end offset may not exist yet; the consumer then waits for it.
            Position::Offset(offset) => offset,
            to => to.resolve(Bounds { at_time: at_times.1, ..bounds }),
        });
        let until = match (requested, self.exit_at_end) {
            (Some(requested), true) => Some(requested.min(bounds.end)),
            (Some(requested), false) => Some(requested),
            (None, true) => Some(bounds.end),
            (None, false) => None,
        };
        FetchRange { from: start, until }
    }
}

/// Reads backwards in windows of doubling size, until every partition has yielded `count` records or is read
/// to its start. One window may not be enough: transaction markers, aborted records and compacted records
/// also use offsets, and a filter drops records.
async fn read_last(
    client: &Arc<Client>,
    plan: &ConsumePlan,
    mut unread: BTreeMap<Partition, FetchRange>,
    count: u64,
    sink: &mut Sink,
) -> Result<Flow, Failure> {
    let mut size = i64::try_from(count).unwrap_or(i64::MAX);
    while !unread.is_empty() && count > 0 {
        let window = |span: &FetchRange| {
            let end = span.until.unwrap_or(span.from);
            FetchRange { from: end.saturating_sub(size).max(span.from), until: Some(end) }
        };
        let windows: BTreeMap<Partition, FetchRange> =
            unread.iter().map(|(partition, span)| (partition.clone(), window(span))).collect();
        let flow = read(client, plan, windows, sink).await?;
        if flow != Flow::Done {
            return Ok(flow);
        }
        let buffered = sink.buffered_counts().await;
        unread.retain(|partition, span| {
            span.until = Some(window(span).from);
            let found = buffered.get(partition).copied().unwrap_or_default();
            found < count && span.until > Some(span.from)
        });
        size = size.saturating_mul(2);
    }
    Ok(Flow::Done)
}

/// Reads without an end offset. Partitions that are unavailable at first join the others when they are back.
async fn follow(
    client: &Arc<Client>,
    plan: &ConsumePlan,
    mut spans: BTreeMap<Partition, FetchRange>,
    unavailable: &mut UnavailablePartitions,
    sink: &mut Sink,
) -> Result<Flow, Failure> {
    unavailable.warn();
    let written = sink.written();
    let mut positions: BTreeMap<Partition, FetchPosition> = BTreeMap::new();
    loop {
        positions.extend(
            spans.into_iter().map(|(partition, span)| (partition, FetchPosition::at(span.from))),
        );
        written.reset(positions.clone());
        let from = |position: &FetchPosition| FetchRange { from: position.offset, until: None };
        let open =
            positions.iter().map(|(partition, position)| (partition.clone(), from(position)));
        let epochs =
            positions.iter().map(|(partition, position)| (partition.clone(), position.epoch));
        let mut fetcher =
            Fetcher::resume(Arc::clone(client), plan.fetch, open.collect(), &epochs.collect());
        let has_work = !positions.is_empty() || unavailable.is_empty();
        spans = tokio::select! {
            flow = sink.write_all(&mut fetcher), if has_work => {
                return flow;
            }
            available = unavailable.wait_for_any(client, plan) => match available {
                Ok(spans) => spans,
                Err(failure) => {
                    sink.halt().await;
                    return Err(failure);
                }
            },
        };
        sink.halt().await;
        positions = written.positions();
    }
}

/// Reads to the end or to the limit.
async fn read(
    client: &Arc<Client>,
    plan: &ConsumePlan,
    spans: BTreeMap<Partition, FetchRange>,
    sink: &mut Sink,
) -> Result<Flow, Failure> {
    let mut fetcher = Fetcher::start(Arc::clone(client), plan.fetch, spans);
    sink.write_all(&mut fetcher).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};
    use crate::settings::SettingSources;

    fn plan_of(from: Option<Position>, to: Option<Position>, exit_at_end: bool) -> ConsumePlan {
        ConsumePlan {
            span: position::PositionRange { from, to },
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
    fn auto_offset_reset_sets_the_start_position() {
        let start = |line: &str| {
            let cli = Cli::try_parse_from(line.split(' ')).expect("valid");
            let given =
                SettingSources { options: &cli.global.options, ..SettingSources::default() };
            let settings = Settings::resolve(&given, []).expect("valid");
            let (format, style) = Default::default();
            let context = Context::new(settings, format, style);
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
    fn spans_follow_from_positions_and_bounds() {
        let bounds = Bounds { start: 10, end: 20, at_time: None };
        let span =
            |plan: &ConsumePlan| plan.span(bounds, plan.default_start(), (Some(13), Some(17)));
        let tail = plan_of(None, None, false);
        assert_eq!(span(&tail), FetchRange { from: 20, until: None });
        let all = plan_of(None, None, true);
        assert_eq!(span(&all), FetchRange { from: 10, until: Some(20) });
        let some = plan_of(Some(Position::Offset(12)), Some(Position::Offset(99)), false);
        assert_eq!(span(&some), FetchRange { from: 12, until: Some(99) });
        let some = ConsumePlan { exit_at_end: true, ..some };
        assert_eq!(span(&some), FetchRange { from: 12, until: Some(20) });
        let times = plan_of(Some(Position::Time(1)), Some(Position::Time(2)), false);
        assert_eq!(span(&times), FetchRange { from: 13, until: Some(17) });
    }
}
