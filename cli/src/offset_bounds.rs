//! Fetches the start and end offsets of partitions from their leaders.
//!
//! Resolving a position within these bounds is done by [`crate::position`].
//! Invariant: each partition gets either bounds or a failure that names it.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::Client;
use ottla_client::error::ClientError;
use ottla_client::offsets::{self, DetailedOffsetResults, EARLIEST, Isolation, LATEST, Partition};

use crate::failure::Failure;
use crate::position::{Bounds, Position};

/// Fetches the bounds of every partition. If `position` is a time, also fetches the offset at that time.
pub(crate) async fn fetch(
    client: &Arc<Client>,
    partitions: &[Partition],
    position: Option<Position>,
) -> Result<(Vec<(Partition, Bounds)>, Vec<Failure>), ClientError> {
    let list_offsets = async |time: i64| {
        let queries: BTreeMap<Partition, i64> =
            partitions.iter().map(|partition| (partition.clone(), time)).collect();
        offsets::list_detailed(client, &queries, Isolation::ReadUncommitted).await
    };
    let starts = list_offsets(EARLIEST).await?;
    let ends = list_offsets(LATEST).await?;
    let times = match position.and_then(Position::time) {
        Some(time) => list_offsets(time).await?,
        None => DetailedOffsetResults::new(),
    };
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for partition in partitions {
        // Ignoring this error would treat the time as later than the last record.
        if let Some(Err(error)) = times.get(partition) {
            failures.push(Failure::partition(partition, error.clone()));
            continue;
        }
        match (starts.get(partition), ends.get(partition)) {
            (Some(Ok(start)), Some(Ok(end))) => {
                let at_time = times.get(partition).and_then(|result| result.as_ref().ok());
                let at_time = at_time.map(|found| found.offset).filter(|offset| *offset >= 0);
                let bounds = Bounds { start: start.offset, end: end.offset, at_time };
                found.push((partition.clone(), bounds));
            }
            (Some(Err(error)), _) | (_, Some(Err(error))) => {
                failures.push(Failure::partition(partition, error.clone()));
            }
            _ => {}
        }
    }
    Ok((found, failures))
}
