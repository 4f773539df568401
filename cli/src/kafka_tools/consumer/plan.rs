//! Parses and validates the options of `kafka-console-consumer` before it connects.

use std::time::Duration;

use ottla_client::fetcher::{FetchSettings, OutOfRange};
use ottla_client::offsets::{EARLIEST, LATEST};

use crate::group_consumer::{self, GroupSettings};
use crate::kafka_tools::error::{ToolError, ToolResult};
use crate::kafka_tools::options::{Options, number};
use crate::kafka_tools::topic_filter::TopicFilter;
use crate::settings::Settings;

#[derive(Debug)]
pub(super) enum Topics {
    Named(String),
    Matching(TopicFilter),
}

/// The validated options.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) topics: Topics,
    pub(super) partition: Option<i32>,
    /// An offset, [`EARLIEST`] or [`LATEST`]; `None` with `auto.offset.reset=none`.
    pub(super) start: Option<i64>,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) fetch: FetchSettings,
    /// The group settings, with an empty topic list; `None` without a group.
    pub(super) group: Option<GroupSettings>,
}

pub(super) fn plan(options: &Options, settings: &Settings) -> ToolResult<Plan> {
    let topics = match options.one_of("topic include")? {
        "topic" => Topics::Named(options.required("topic")?.to_owned()),
        _ => Topics::Matching(TopicFilter::regex(options.required("include")?)?),
    };
    let group = options.value("group")?.or_else(|| settings.get("group.id"));
    let partition = options.number("partition")?;
    if partition.is_some() && (group.is_some() || options.has("include")) {
        return Err(ToolError::usage("--partition needs --topic, and cannot be used with a group"));
    }
    if options.has("offset") && (partition.is_none() || options.has("from-beginning")) {
        return Err(ToolError::usage(
            "--offset needs --partition, and cannot be used with --from-beginning",
        ));
    }
    let (start, on_out_of_range) = start(options, settings)?;
    let mut group_settings = group_consumer::settings(settings, group.unwrap_or_default(), vec![])?;
    group_settings.ignores_failed_commits = true;
    Ok(Plan {
        topics,
        partition,
        start,
        idle_timeout: options
            .number::<i32>("timeout-ms")?
            .and_then(|ms| u64::try_from(ms).ok())
            .map(Duration::from_millis),
        fetch: settings.fetch(FetchSettings { on_out_of_range, ..FetchSettings::default() })?,
        group: group.is_some().then_some(group_settings),
    })
}

/// The start position of a partition without a committed offset, and the policy for an offset out of range.
fn start(options: &Options, settings: &Settings) -> ToolResult<(Option<i64>, OutOfRange)> {
    let (reset, on_out_of_range) =
        match (settings.get("auto.offset.reset"), options.has("from-beginning")) {
            (Some("earliest" | "smallest" | "beginning"), _) | (None, true) => {
                (Some(EARLIEST), OutOfRange::ToStart)
            }
            (Some("latest" | "largest" | "end") | None, false) => (Some(LATEST), OutOfRange::ToEnd),
            (Some("none" | "error"), false) => (None, OutOfRange::Fail),
            (Some(other), true) => {
                return Err(ToolError::usage(format!(
                    "--from-beginning cannot be used with auto.offset.reset={other}"
                )));
            }
            (Some(other), false) => {
                return Err(ToolError::usage(format!(
                    "auto.offset.reset={other} is not supported"
                )));
            }
        };
    let start = match options.value("offset")?.map(str::to_lowercase).as_deref() {
        None => reset,
        Some("earliest") => Some(EARLIEST),
        Some("latest") => Some(LATEST),
        Some(offset) => Some(i64::try_from(number::<u64>("offset", offset)?).unwrap_or(i64::MAX)),
    };
    Ok((start, on_out_of_range))
}
