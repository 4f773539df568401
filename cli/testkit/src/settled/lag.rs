//! A group's lag, counted in records that a consumer receives.
//!
//! Owns: leaving out transaction markers, aborted records, and offsets that retention or compaction removed.
//! Never: waits for the lag to shrink.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::fetcher::{Event, FetchSettings, Fetcher, OutOfRange, Span};
use ottla_client::groups::{self, GroupView, Pending};
use ottla_client::offsets::{self, Answers, EARLIEST, Isolation, LATEST, Partition};
use ottla_client::records::Step;
use ottla_client::shares::{self, SHARE};
use ottla_protocol::error_code::ErrorCode;

use super::assignments;

const FETCH_BYTES: i32 = 256 << 10;
/// The count is tried again if a fetch takes longer: the partition may have lost its leader.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Describes the first assigned partition in which the group has more than `most` records left.
pub(super) async fn above(
    client: &Arc<Client>,
    view: &GroupView,
    most: i64,
) -> Result<Option<String>, ClientError> {
    let mut left: Vec<&Partition> = assignments(view).map(|(_, partition)| partition).collect();
    let positions: BTreeMap<Partition, i64> = if view.kind == SHARE {
        let places = shares::places(client, &view.id).await?;
        // The broker's count also leaves out acknowledged records behind the start offset.
        left.retain(|of| places.get(*of).and_then(|place| place.lag).is_none_or(|lag| lag > most));
        places.into_iter().map(|(partition, place)| (partition, place.start)).collect()
    } else {
        let committed = groups::committed(client, &view.id, Pending::Ignore).await?;
        committed.into_iter().map(|(partition, found)| (partition, found.offset)).collect()
    };
    let at = |time| left.iter().map(|of| ((*of).clone(), time)).collect::<BTreeMap<_, _>>();
    let starts = offsets::list(client, &at(EARLIEST), Isolation::ReadUncommitted).await?;
    let stable = offsets::list(client, &at(LATEST), Isolation::ReadCommitted).await?;
    let ends = offsets::list(client, &at(LATEST), Isolation::ReadUncommitted).await?;
    for partition in left {
        let (topic, index) = partition;
        let offset = |of: &Answers| {
            let found = of.get(partition).copied();
            let found = found.unwrap_or(Err(ErrorCode::UnknownTopicOrPartition));
            found.map(|found| found.offset)
        };
        let (start, stable, end) = match (offset(&starts), offset(&stable), offset(&ends)) {
            (Ok(start), Ok(stable), Ok(end)) => (start, stable, end),
            (Err(code), _, _) | (_, Err(code), _) | (_, _, Err(code)) => {
                return Ok(Some(format!("the end of {topic}-{index} is unknown: {}", code.name())));
            }
        };
        let position = positions.get(partition).copied().unwrap_or(0);
        let from = position.max(start);
        if end - from <= most {
            continue;
        }
        // Records of a transaction that is still open count as lag.
        let decided =
            count(client, partition, from..stable, Isolation::ReadCommitted, most).await?;
        let open = from.max(stable)..end;
        let open = count(client, partition, open, Isolation::ReadUncommitted, most).await?;
        if decided + open > most {
            return Ok(Some(format!("{topic}-{index} is committed up to {position} of {end}")));
        }
    }
    Ok(None)
}

/// Counts the records in a range of offsets, and stops once there are more than `most`.
async fn count(
    client: &Arc<Client>,
    partition: &Partition,
    offsets: Range<i64>,
    isolation: Isolation,
    most: i64,
) -> Result<i64, ClientError> {
    let settings = FetchSettings {
        isolation,
        max_bytes: FETCH_BYTES,
        partition_max_bytes: FETCH_BYTES,
        min_bytes: 1,
        max_wait: Duration::ZERO,
        on_out_of_range: OutOfRange::ToStart,
    };
    let span = Span { from: offsets.start, until: Some(offsets.end) };
    let spans = BTreeMap::from([(partition.clone(), span)]);
    let mut fetcher = Fetcher::start(Arc::clone(client), settings, spans);
    let failed = |code| ClientError::refused(format!("{}-{}", partition.0, partition.1), code);
    let mut records = 0;
    while records <= most {
        let next = tokio::time::timeout(FETCH_TIMEOUT, fetcher.next()).await;
        let Some(event) = next.map_err(|_| failed(ErrorCode::RequestTimedOut))? else { break };
        if let Event::Records(chunk) = event? {
            let visited = chunk.visit(|_| {
                records += 1;
                if records > most { Step::Stop } else { Step::Next }
            });
            visited.map_err(|_| failed(ErrorCode::CorruptMessage))?;
        }
    }
    Ok(records)
}
