//! Reads the listed records in full for "Save".
//!
//! Owns: which of the wanted offsets one response covers. Never: the format of a line (`record_json`).

use bytes::Bytes;
use ottla_protocol::records::BatchIter;
use serde::Deserialize;

use crate::asking::Asking;
use crate::problem::Problem;
use crate::record_json::line;
use crate::records::fetch_at;
use crate::sieve::BATCH_BYTES_MAX;

const FETCH_BYTES: i32 = 1024 * 1024;
/// A response ends after the line that reaches this size; the page asks again for the rest.
const RESPONSE_BYTES: usize = 4 * 1024 * 1024;

#[derive(Debug, Deserialize)]
pub(crate) struct Wanted {
    topic: String,
    partition: i32,
    /// Ascending.
    offsets: Vec<String>,
}

/// Lines for the first of the wanted offsets.
#[derive(Debug, Default)]
pub(crate) struct Exported {
    pub(crate) lines: Bytes,
    /// How many offsets are dealt with, at least one. A record that was compacted away has no line.
    pub(crate) offsets_done: usize,
}

/// Exports the wanted records that one fetch returns.
pub(crate) async fn lines(asking: &Asking, wanted: Wanted) -> Result<Exported, Problem> {
    let Wanted { topic, partition, offsets } = wanted;
    let offsets: Option<Vec<i64>> = offsets.iter().map(|text| text.parse().ok()).collect();
    let offsets = offsets.filter(|all| !all.is_empty() && all.is_sorted_by(|a, b| a < b));
    let offsets = offsets.ok_or_else(|| Problem::invalid("name offsets in ascending order"))?;
    let batches = fetch_at(asking, (&topic, partition), offsets[0], FETCH_BYTES).await?;
    let room = asking.room.clone();
    let exported = asking.room.work(move || {
        let Exported { lines, offsets_done } = encode(&topic, partition, &batches, &offsets)
            .map_err(|error| Problem::silent(format!("partition {partition}: {error}")))?;
        Ok(Exported { lines: room.share(lines.len())?.around(lines), offsets_done })
    });
    exported.await.ok_or_else(|| Problem::silent("reading failed"))?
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
