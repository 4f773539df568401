//! `kafka-consumer-groups --reset-offsets`.
//!
//! Invariants: nothing is committed without `--execute`; a new offset lies within its partition's log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use jiff::SpanRelativeTo;
use ottla_client::Client;
use ottla_client::groups::{self, Committed, Committer, PendingOffsets};
use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST, Partition};

use super::{find, named_partitions};
use crate::context::warn;
use crate::failure::Failure;
use crate::file;
use crate::kafka_tools::error::{ToolError, ToolResult, check};
use crate::kafka_tools::options::{Options, number};
use crate::kafka_tools::output::{err, out, table};

pub(super) const SCENARIOS: &str =
    "to-earliest to-latest to-current to-offset shift-by to-datetime by-duration from-file";

const FILE_BYTES_MAX: usize = 1 << 30;

type Offsets = BTreeMap<Partition, i64>;

#[derive(Debug)]
enum Scenario {
    /// An absolute offset. Earliest and latest are extreme values, which get clamped to the log's bounds.
    Offset(i64),
    Current,
    Shift(i64),
    Time(i64),
    /// Lines of `topic,partition,offset`, which may begin with a group.
    File(String),
}

pub(super) async fn run(client: &Arc<Client>, options: &Options, ids: &[String]) -> ToolResult {
    let scenario = scenario(options)?;
    if !options.has("from-file") {
        options.one_of("topic all-topics")?;
    }
    if options.has("dry-run") || options.has("execute") {
        options.one_of("dry-run execute")?;
    } else {
        err("WARN: No action will be performed as the --execute option is missing.");
    }
    if let Scenario::File(text) = &scenario {
        warn_of_other_groups(text, ids);
    }
    let mut rows = Vec::new();
    for id in ids {
        if let Some(group) = find(client, id).await?.filter(|group| group.state != "Empty") {
            out(format!(
                "\nError: Assignments can only be reset if the group '{id}' is inactive, but the current state is {}.",
                group.state
            ));
            continue;
        }
        let new = new_offsets(client, options, id, &scenario).await?;
        if options.has("execute") && !new.is_empty() {
            let offsets = new
                .iter()
                .map(|(partition, offset)| (partition.clone(), Committed::at(*offset)))
                .collect();
            let codes = groups::commit(client, id, &Committer::administrator(), &offsets).await?;
            codes.values().try_for_each(|code| check(code.code(), None))?;
        }
        rows.extend(new.into_iter().map(|((topic, index), offset)| {
            vec![id.clone(), topic, index.to_string(), offset.to_string()]
        }));
    }
    if options.has("export") {
        let first = usize::from(options.values("group").len() == 1);
        rows.iter().for_each(|row| out(row[first..].join(",")));
        out("");
    } else {
        out("");
        table(
            &[("GROUP", 15), ("TOPIC", 15), ("PARTITION", 10), ("NEW-OFFSET", 0)],
            &rows,
            " ",
            "",
        );
    }
    Ok(())
}

fn scenario(options: &Options) -> ToolResult<Scenario> {
    let option = options.one_of(SCENARIOS)?;
    let value = options.value(option)?.unwrap_or_default();
    let invalid = |error: jiff::Error| ToolError::usage(format!("--{option} {value}: {error}"));
    Ok(match option {
        "to-earliest" => Scenario::Offset(i64::MIN),
        "to-latest" => Scenario::Offset(i64::MAX),
        "to-current" => Scenario::Current,
        "to-offset" => Scenario::Offset(number(option, value)?),
        "shift-by" => Scenario::Shift(number(option, value)?),
        "to-datetime" => {
            // A time without a UTC offset is UTC, whatever the machine's time zone.
            let time = value.parse::<jiff::Timestamp>().or_else(|_| format!("{value}Z").parse());
            Scenario::Time(time.map_err(invalid)?.as_millisecond().max(0))
        }
        "by-duration" => {
            let span = value
                .parse::<jiff::Span>()
                .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
            let time = span.and_then(|span| jiff::Timestamp::now().checked_sub(span));
            Scenario::Time(time.map_err(invalid)?.as_millisecond().max(0))
        }
        _ => Scenario::File(file::read_input(Path::new(value), FILE_BYTES_MAX).map_err(
            |failure| ToolError::usage(format!("--from-file {value}: {}", failure.message)),
        )?),
    })
}

/// The file's rows in order, each with its line number and its group, if it names one.
fn file_rows(text: &str) -> impl Iterator<Item = (usize, Option<&str>, Vec<&str>)> {
    (1..).zip(text.lines()).filter_map(|(line, row)| {
        // A spreadsheet pads its rows with empty columns.
        let row = row.trim_end_matches(|end: char| matches!(end, ',' | '"') || end.is_whitespace());
        // Split from the right, because only the group name can contain a comma.
        let mut fields: Vec<&str> =
            row.rsplitn(4, ',').map(|field| field.trim().trim_matches('"')).collect();
        let is_blank = fields.iter().all(|field| field.is_empty());
        let group = if fields.len() == 4 { fields.pop() } else { None };
        (!is_blank).then_some((line, group, fields))
    })
}

fn warn_of_other_groups(text: &str, ids: &[String]) {
    let named = file_rows(text).filter_map(|(line, group, _)| Some((line, group?)));
    let mut others = named.filter(|(_, group)| !ids.iter().any(|id| id == group));
    if let Some((line, group)) = others.next() {
        let count = 1 + others.count();
        warn(&format!(
            "--from-file: lines of other groups are skipped ({count} in all); \
             line {line} is for the group '{group}' if its columns are group,topic,partition,offset"
        ));
    }
}

fn offsets_in_file(text: &str, id: &str) -> ToolResult<Offsets> {
    let mut offsets = Offsets::new();
    for (line, _, fields) in
        file_rows(text).filter(|(_, group, _)| group.is_none_or(|group| group == id))
    {
        let place = format!("from-file, line {line}");
        let [offset, index, topic] = fields[..] else {
            return Err(ToolError::usage(format!(
                "--{place}: write topic,partition,offset, separated by commas"
            )));
        };
        let (index, offset) = (number(&place, index)?, number(&place, offset)?);
        if offsets
            .insert((topic.to_owned(), index), offset)
            .is_some_and(|earlier| earlier != offset)
        {
            warn(&format!("--{place}: this replaces an earlier line for {topic}-{index}"));
        }
    }
    if offsets.is_empty() {
        warn(&format!("--from-file: there is no line for the group '{id}'"));
    }
    Ok(offsets)
}

async fn new_offsets(
    client: &Arc<Client>,
    options: &Options,
    id: &str,
    scenario: &Scenario,
) -> ToolResult<Offsets> {
    let committed = groups::committed(client, id, PendingOffsets::Ignore).await?;
    let mut wanted = if let Scenario::File(text) = scenario {
        offsets_in_file(text, id)?
    } else {
        Offsets::new()
    };
    let partitions: Vec<Partition> = match scenario {
        Scenario::File(_) => wanted.keys().cloned().collect(),
        _ if options.has("all-topics") => committed.keys().cloned().collect(),
        _ => named_partitions(client, options).await?,
    };
    if let Scenario::Time(time) = scenario {
        wanted = list_offsets(client, &partitions, *time).await?;
        wanted.retain(|_, offset| *offset >= 0);
    }
    let (starts, ends) = (
        list_offsets(client, &partitions, EARLIEST).await?,
        list_offsets(client, &partitions, LATEST).await?,
    );
    let new = |(partition, end): (Partition, i64)| {
        let current = committed.get(&partition).map(|committed| committed.offset);
        let offset = match scenario {
            Scenario::Offset(offset) => *offset,
            Scenario::Current => current.unwrap_or(end),
            Scenario::Time(_) | Scenario::File(_) => wanted.get(&partition).copied().unwrap_or(end),
            Scenario::Shift(by) => {
                let (topic, index) = &partition;
                let missing = format!(
                    "Cannot shift offset for partition {topic}-{index} since there is no current \
                     committed offset"
                );
                current.ok_or(ToolError::Failed(missing))?.saturating_add(*by)
            }
        };
        let start = starts.get(&partition).copied().unwrap_or(0);
        let nearest = offset.min(end).max(start);
        if nearest != offset && !matches!(scenario, Scenario::Offset(i64::MIN | i64::MAX)) {
            let (topic, index) = &partition;
            warn(&format!("{topic}-{index}: offset {offset} is outside the log; using {nearest}"));
        }
        Ok((partition, nearest))
    };
    ends.into_iter().map(new).collect()
}

async fn list_offsets(
    client: &Arc<Client>,
    partitions: &[Partition],
    time: i64,
) -> ToolResult<Offsets> {
    let queries = partitions.iter().map(|partition| (partition.clone(), time)).collect();
    let results = offsets::list_detailed(client, &queries, Isolation::ReadUncommitted).await?;
    let mut offsets = Offsets::new();
    for (partition, result) in results {
        let found = result.map_err(|error| Failure::partition(&partition, error))?;
        offsets.insert(partition, found.offset);
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_gives_each_group_its_own_lines() {
        let offsets =
            offsets_in_file("t,0,5\r\n\n\"a,b\",t,1,6\nother,t,2,7\n", "a,b").expect("valid");
        assert_eq!(offsets, Offsets::from([(("t".to_owned(), 0), 5), (("t".to_owned(), 1), 6)]));
        assert!(offsets_in_file("t,0", "g").is_err());
    }

    #[test]
    fn empty_last_columns_are_ignored() {
        let offsets = offsets_in_file("t,0,3,\ng,t,1,\"4\",\"\", ,\n", "g").expect("valid");
        assert_eq!(offsets, Offsets::from([(("t".to_owned(), 0), 3), (("t".to_owned(), 1), 4)]));
        assert!(offsets_in_file("g,t,0,", "g").is_err());
    }
}
