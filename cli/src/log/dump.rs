//! `ottla log dump`: streams the contents of log files to stdout. `log/items.rs` formats them.

use std::ops::ControlFlow;

use clap::Args;
use ottla_offline::dump::{CrcState, Depth, Item, dump};
use ottla_offline::internal_topics::InternalDecoder;
use ottla_offline::{Severity, partition_of};

use super::items::{item_json, text_line};
use super::{LineOutput, PathArgs, location, progress_callback, read_failure, stream_report};
use crate::context::Context;
use crate::escape;
use crate::failure::Failure;
use crate::output::{Format, Report, escape_line};
use crate::progress::Progress;

#[derive(Args, Debug)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    path: PathArgs,
    /// Show the records of each batch, and decode those of internal topics
    #[arg(long, short)]
    records: bool,
}

pub(super) fn run(context: &Context, args: &DumpArgs) -> Result<Report, Failure> {
    if matches!(context.format, Format::Yaml | Format::Tsv) {
        return Err(Failure::usage("log dump writes text or json"));
    }
    let json = context.format == Format::Json;
    let depth = if args.records { Depth::Records } else { Depth::Batches };
    let decoder = InternalDecoder::new();
    let mut lines = LineOutput::open();
    let mut progress = Progress::new("read", None);
    let (mut failures, mut corrupt) = (Vec::new(), false);
    for path in &args.path.paths {
        failures.extend(super::replay::check_pending(path));
        let (fs, path) = match location::open(path) {
            Ok(opened) => opened,
            Err(failure) => {
                failures.push(failure);
                continue;
            }
        };
        let file_topic = partition_of(&path).map(|partition| partition.topic.to_string());
        let mut topic: Option<String> = file_topic;
        let mut sink = |item: Item| -> ControlFlow<()> {
            corrupt |= match &item {
                Item::Finding(finding) => finding.severity() >= Severity::BitRot,
                Item::Batch { crc, .. } => *crc == CrcState::Bad,
                _ => false,
            };
            if let Item::Partition { partition, .. } = &item {
                topic = partition.as_ref().map(|partition| partition.topic.to_string());
            }
            let value = item_json(&item, topic.as_deref(), &decoder);
            let text = if json {
                escape::json(&value.to_string()).into_owned()
            } else {
                escape_line(&text_line(&value))
            };
            lines.write(|out| writeln!(out, "{text}"))
        };
        let result = dump(&*fs, &path, depth, &mut sink, &mut progress_callback(&mut progress));
        if lines.error.is_some() {
            break;
        }
        if let Err(error) = result {
            failures.push(read_failure(&error));
        }
    }
    drop(progress);
    lines.finish()?;
    Ok(stream_report("log dump", failures, corrupt))
}
