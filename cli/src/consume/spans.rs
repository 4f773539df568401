//! Resolves the offsets at which `consume` starts and stops in each partition.
//!
//! It sends the ListOffsets requests for `--offset` and tracks the partitions for which they fail. It reads
//! no records.
//! Invariant: an unavailable partition does not block the others, and is never skipped silently.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::Client;
use ottla_client::backoff::Deadline;
use ottla_client::fetcher::FetchRange;
use ottla_client::leaders::PartitionError;
use ottla_client::offsets::{self, EARLIEST, LATEST, Partition};

use super::ConsumePlan;
use crate::context::warn;
use crate::failure::Failure;
use crate::position::{Bounds, Position};

/// Partitions that cannot be read now, with the reason.
#[derive(Debug, Default)]
pub(super) struct UnavailablePartitions(BTreeMap<Partition, PartitionError>);

impl UnavailablePartitions {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, partition: &Partition) -> bool {
        self.0.contains_key(partition)
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = Failure> {
        self.0.iter().map(|(partition, error)| Failure::partition(partition, error.clone()))
    }

    pub(super) fn warn(&self) {
        for Failure { target, message, .. } in self.failures() {
            warn(&format!("{target}: {message}; retrying until the partition is available"));
        }
    }

    /// Waits until some of the partitions are available again, removes them and returns their spans. Fails
    /// after `delivery.timeout.ms`. Never completes if the set is empty.
    pub(super) async fn wait_for_any(
        &mut self,
        client: &Arc<Client>,
        plan: &ConsumePlan,
    ) -> Result<BTreeMap<Partition, FetchRange>, Failure> {
        let mut deadline = Deadline::after(client.options().delivery_timeout);
        loop {
            let Some(failure) = self.failures().next() else { return std::future::pending().await };
            if !deadline.pause().await {
                return Err(failure);
            }
            let partitions: Vec<Partition> = self.0.keys().cloned().collect();
            let (spans, rest) = resolve(client, plan, &partitions).await?;
            *self = rest;
            if !spans.is_empty() {
                return Ok(spans);
            }
        }
    }
}

/// Resolves the plan's positions to offsets, by querying the leaders for bounds and timestamps.
pub(super) async fn resolve(
    client: &Arc<Client>,
    plan: &ConsumePlan,
    partitions: &[Partition],
) -> Result<(BTreeMap<Partition, FetchRange>, UnavailablePartitions), Failure> {
    let mut unavailable = UnavailablePartitions::default();
    let from = plan.default_start();
    let times = [Some(EARLIEST), Some(LATEST), from.time(), plan.span.to.and_then(Position::time)];
    let mut found: [BTreeMap<Partition, i64>; 4] = Default::default();
    for (time, found) in times.into_iter().zip(&mut found) {
        let Some(time) = time else { continue };
        let available = partitions.iter().filter(|partition| !unavailable.contains(partition));
        let queries = available.map(|partition| (partition.clone(), time)).collect();
        for (partition, result) in
            offsets::list_detailed(client, &queries, plan.fetch.isolation).await?
        {
            match result {
                Ok(at) => found.extend((at.offset >= 0).then_some((partition, at.offset))),
                Err(error) if error.is_temporary() => {
                    unavailable.0.insert(partition, error);
                }
                Err(error) => return Err(Failure::partition(&partition, error)),
            }
        }
    }
    let mut spans = BTreeMap::new();
    for partition in partitions.iter().filter(|partition| !unavailable.contains(partition)) {
        let [start, end, at_from, at_to] =
            found.each_ref().map(|offsets| offsets.get(partition).copied());
        let bounds = Bounds { start: start.unwrap_or(0), end: end.unwrap_or(0), at_time: None };
        spans.insert(partition.clone(), plan.span(bounds, from, (at_from, at_to)));
    }
    Ok((spans, unavailable))
}
