//! `ottla log dump`.
//!
//! Owns: the stream of items. Never: their forms (`items`).

use std::ops::ControlFlow;

use clap::Args;
use ottla_offline::dump::{CrcState, Depth, Item, dump};
use ottla_offline::internal::InternalDecoder;
use ottla_offline::{Severity, partition_of};

use super::items::{item_json, line};
use super::{Lines, PathArgs, failure, place, streamed, watch};
use crate::context::Context;
use crate::escape;
use crate::failure::Failure;
use crate::output::{Format, Report, visible};
use crate::progress::Progress;

#[derive(Args, Debug)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    path: PathArgs,
    /// Show the records of each batch, those of internal topics decoded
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
    let mut lines = Lines::open();
    let mut progress = Progress::new("read", None);
    let (mut failures, mut damaged) = (Vec::new(), false);
    for path in &args.path.paths {
        let (fs, path) = match place::open(path) {
            Ok(opened) => opened,
            Err(failure) => {
                failures.push(failure);
                continue;
            }
        };
        let of_file = partition_of(&path).map(|partition| partition.topic.to_string());
        let mut topic: Option<String> = of_file;
        let mut sink = |item: Item| -> ControlFlow<()> {
            damaged |= match &item {
                Item::Finding(finding) => finding.severity() >= Severity::Rot,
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
                visible(&line(&value))
            };
            lines.write(|out| writeln!(out, "{text}"))
        };
        let walked = dump(&*fs, &path, depth, &mut sink, &mut watch(&mut progress));
        if lines.broken.is_some() {
            break;
        }
        if let Err(error) = walked {
            failures.push(failure(&error));
        }
    }
    drop(progress);
    lines.finish()?;
    Ok(streamed("log dump", failures, damaged))
}
