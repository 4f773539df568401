//! The offsets at which `consume` starts and stops in each partition.
//!
//! Owns: the ListOffsets requests behind `--offset`, and the partitions that cannot answer them. Never: reads
//! records. Invariant: an unavailable partition does not hold up the others, and is never skipped silently.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::Client;
use ottla_client::fetcher::Span;
use ottla_client::leaders::PartitionError;
use ottla_client::offsets::{self, EARLIEST, LATEST, Partition};
use ottla_client::wait::Deadline;

use super::Plan;
use crate::context::warn;
use crate::failure::Failure;
use crate::position::{Bounds, Position};

/// Partitions that cannot be read now, with the reason.
#[derive(Debug, Default)]
pub(super) struct Unavailable(BTreeMap<Partition, PartitionError>);

impl Unavailable {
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
            warn(&format!("{target}: {message}; it is read when it is back"));
        }
    }

    /// Waits until some of the partitions are back, removes them and returns their spans. Fails after
    /// `delivery.timeout.ms`, and never ends when there is none to wait for.
    pub(super) async fn returned(
        &mut self,
        client: &Arc<Client>,
        plan: &Plan,
    ) -> Result<BTreeMap<Partition, Span>, Failure> {
        let mut deadline = Deadline::after(client.options().endurance);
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

/// Turns the plan's positions into offsets, by asking the leaders for bounds and times.
pub(super) async fn resolve(
    client: &Arc<Client>,
    plan: &Plan,
    partitions: &[Partition],
) -> Result<(BTreeMap<Partition, Span>, Unavailable), Failure> {
    let mut unavailable = Unavailable::default();
    let from = plan.default_start();
    let times = [Some(EARLIEST), Some(LATEST), from.time(), plan.span.to.and_then(Position::time)];
    let mut found: [BTreeMap<Partition, i64>; 4] = Default::default();
    for (time, found) in times.into_iter().zip(&mut found) {
        let Some(time) = time else { continue };
        let available = partitions.iter().filter(|partition| !unavailable.contains(partition));
        let questions = available.map(|partition| (partition.clone(), time)).collect();
        for (partition, answer) in
            offsets::list_explained(client, &questions, plan.fetch.isolation).await?
        {
            match answer {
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
        let [start, end, at_from, at_to] = found.each_ref().map(|of| of.get(partition).copied());
        let bounds = Bounds { start: start.unwrap_or(0), end: end.unwrap_or(0), at_time: None };
        spans.insert(partition.clone(), plan.span(bounds, from, (at_from, at_to)));
    }
    Ok((spans, unavailable))
}
