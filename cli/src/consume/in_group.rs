//! `consume --group`: fetches each assignment of a [`GroupConsumer`] into the sink.
//!
//! Heartbeats continue while stdout is blocked.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_client::Client;
use ottla_client::fetcher::{FetchPosition, FetchRange, Fetcher};
use ottla_client::offsets::Partition;

use super::ConsumePlan;
use super::sink::{Flow, INTERRUPT_TIMEOUT, Sink};
use super::spans::{self, UnavailablePartitions};
use crate::context::warn;
use crate::failure::Failure;
use crate::group_consumer::{GroupConsumer, GroupSettings};
use crate::signals::Interrupt;

/// Why consumption of an assignment stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StopReason {
    Rejoin,
    End(Flow),
}

struct Assignment<'a> {
    client: &'a Arc<Client>,
    plan: &'a ConsumePlan,
    group: &'a GroupConsumer,
    partitions: Vec<Partition>,
}

pub(super) async fn run(
    client: &Arc<Client>,
    settings: GroupSettings,
    plan: &ConsumePlan,
    sink: &mut Sink,
    skipped: &mut UnavailablePartitions,
    interrupt: &Interrupt,
) -> Result<Flow, Failure> {
    let mut group = GroupConsumer::new(client, settings.clone(), sink.written());
    loop {
        let Ok(joined) = interrupt.until_signal(group.join()).await else {
            // Otherwise the partitions stay assigned until the session times out.
            group.leave().await;
            return Ok(Flow::Interrupted);
        };
        let partitions = joined.map_err(|error| settings.explain_fencing(error.into()))?;
        let assignment = Assignment { client, plan, group: &group, partitions };
        let result = tokio::select! {
            result = assignment.consume(sink, skipped) => result,
            () = interrupt.received() => Ok(StopReason::End(Flow::Interrupted)),
        };
        // Records written before a failure are still committed.
        stop_output(&group, sink, interrupt).await;
        if let Err(error) = group.commit().await {
            let failure = settings.explain_fencing(error.into());
            warn(&format!("the last offsets could not be committed: {}", failure.message));
        }
        let end = match result {
            Ok(StopReason::Rejoin) => continue,
            Ok(StopReason::End(flow)) => Ok(flow),
            Err(failure) => Err(settings.explain_fencing(failure)),
        };
        group.leave().await;
        return end;
    }
}

impl Assignment<'_> {
    /// Consumes the partitions until the group rebalances or the end is reached.
    async fn consume(
        &self,
        sink: &mut Sink,
        skipped: &mut UnavailablePartitions,
    ) -> Result<StopReason, Failure> {
        let start = tokio::select! {
            start = self.init_positions(skipped) => start?,
            result = self.group.heartbeat_loop() => return Ok(result.map(|()| StopReason::Rejoin)?),
        };
        // A member without partitions waits for a rebalance, unless `--exit-at-end` is given.
        let awaits_skipped = !self.plan.is_bounded() && !skipped.is_empty();
        let waits = (self.partitions.is_empty() && !self.plan.exit_at_end)
            || (awaits_skipped && start.0.is_empty());
        if awaits_skipped {
            skipped.warn();
        }
        let reading = async {
            let (spans, epochs) = start;
            let mut fetcher =
                Fetcher::resume(Arc::clone(self.client), self.plan.fetch, spans, &epochs);
            if waits { std::future::pending().await } else { sink.write_all(&mut fetcher).await }
        };
        tokio::select! {
            flow = reading => flow.map(StopReason::End),
            result = self.group.until_rejoin() => Ok(result.map(|()| StopReason::Rejoin)?),
            result = skipped.wait_for_any(self.client, self.plan), if awaits_skipped => {
                result.map(|_| StopReason::Rejoin)
            }
        }
    }

    /// Resolves each partition's start offset and records it as the partition's position.
    async fn init_positions(
        &self,
        skipped: &mut UnavailablePartitions,
    ) -> Result<(BTreeMap<Partition, FetchRange>, BTreeMap<Partition, i32>), Failure> {
        let assigned = &self.partitions;
        let resumed = self.group.resume(assigned).await?;
        let known = &resumed.positions;
        // Query the leaders only when necessary, because they may be unavailable.
        let unknown =
            |partition: &&Partition| self.plan.is_bounded() || !known.contains_key(*partition);
        let to_resolve: Vec<Partition> = assigned.iter().filter(unknown).cloned().collect();
        let (mut spans, unavailable) = spans::resolve(self.client, self.plan, &to_resolve).await?;
        *skipped = unavailable;
        let mut positions = BTreeMap::new();
        for partition in assigned.iter().filter(|partition| !skipped.contains(partition)) {
            let span =
                spans.entry(partition.clone()).or_insert(FetchRange { from: 0, until: None });
            let position =
                known.get(partition).copied().unwrap_or_else(|| FetchPosition::at(span.from));
            span.from = position.offset;
            positions.insert(partition.clone(), position);
        }
        let epochs =
            positions.iter().map(|(partition, position)| (partition.clone(), position.epoch));
        let epochs = epochs.collect();
        self.group.begin(&resumed, positions);
        Ok((spans, epochs))
    }
}

/// Stops the output at a record boundary. A slow reader of stdout delays this, so heartbeats continue
/// meanwhile. After a signal it gives up early, to leave time for the commit.
async fn stop_output(group: &GroupConsumer, sink: &Sink, interrupt: &Interrupt) {
    let timeout = async {
        interrupt.received().await;
        tokio::time::sleep(INTERRUPT_TIMEOUT).await;
    };
    tokio::select! {
        () = sink.halt() => {}
        () = group.keep_alive() => {}
        () = timeout => {}
    }
}
