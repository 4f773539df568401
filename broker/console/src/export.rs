//! Exports the listed records in full, for the page's "Save" button.
//!
//! Decides how many of the requested offsets one response covers. The line format is in `record_json`.

use bytes::Bytes;
use ottla_protocol::records::BatchIter;
use serde::Deserialize;

use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::filter::BATCH_BYTES_MAX;
use crate::record_json::line;
use crate::records::fetch_at;

const FETCH_BYTES: i32 = 1024 * 1024;
/// A response ends after the line that reaches this size. The page then requests the rest.
const RESPONSE_BYTES: usize = 4 * 1024 * 1024;

#[derive(Debug, Deserialize)]
pub(crate) struct ExportArgs {
    topic: String,
    partition: i32,
    /// Ascending.
    offsets: Vec<String>,
}

/// The lines for a prefix of the requested offsets.
#[derive(Debug, Default)]
pub(crate) struct Exported {
    pub(crate) lines: Bytes,
    /// The number of offsets covered, at least one. A record removed by compaction has no line.
    pub(crate) offsets_done: usize,
}

/// Exports the requested records that one fetch returns.
pub(crate) async fn lines(
    context: &QueryContext,
    args: ExportArgs,
) -> Result<Exported, ConsoleError> {
    let ExportArgs { topic, partition, offsets } = args;
    let offsets: Option<Vec<i64>> = offsets.iter().map(|text| text.parse().ok()).collect();
    let offsets = offsets.filter(|all| !all.is_empty() && all.is_sorted_by(|a, b| a < b));
    let offsets = offsets
        .ok_or_else(|| ConsoleError::invalid("give at least one offset, in ascending order"))?;
    let batches = fetch_at(context, (&topic, partition), offsets[0], FETCH_BYTES).await?;
    let budget = context.budget.clone();
    let exported = context.budget.run(move || {
        let Exported { lines, offsets_done } = encode(&topic, partition, &batches, &offsets)
            .map_err(|error| {
                ConsoleError::unavailable(format!("partition {partition}: {error}"))
            })?;
        Ok(Exported { lines: budget.reserve(lines.len())?.attach(lines), offsets_done })
    });
    exported.await.ok_or_else(|| ConsoleError::unavailable("reading failed"))?
}

fn encode(topic: &str, partition: i32, log: &Bytes, offsets: &[i64]) -> Result<Exported, String> {
    let (mut lines, mut reached) = (String::new(), i64::MIN);
    'log: for batch in BatchIter::new(log) {
        let batch = batch.map_err(|error| error.to_string())?;
        if batch.header().attributes.is_control() {
            continue;
        }
        for record in &batch.records(BATCH_BYTES_MAX).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            reached = record.offset.get();
            if offsets.binary_search(&reached).is_ok() {
                lines.push_str(&line(topic, partition, &record).to_string());
                lines.push('\n');
            }
            if lines.len() >= RESPONSE_BYTES || offsets.last().is_none_or(|last| reached >= *last) {
                break 'log;
            }
        }
    }
    let offsets_done = offsets.partition_point(|offset| *offset <= reached).max(1);
    Ok(Exported { lines: lines.into(), offsets_done })
}
