//! Initializes share partitions: the share coordinators persist their state, then the group coordinator
//! records that.
//!
//! Calls all share coordinators concurrently and reports results to the group as they arrive. The handlers
//! build the response messages.
//! Invariant: an unavailable share coordinator delays only its own partitions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ottla_coordinator::group::{Input, ShareInput, ShareStartOffsets, ShareStateInit};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{TopicName, Uuid};
use ottla_share::state::SharePartitionKey;

use super::{PartitionResults, call_coordinator};
use crate::api::handler::RequestContext;
use crate::coordinators::share_partitions::persister::StatePersister;

/// Responses that arrive within this time go into one group record.
const BATCH_WINDOW: Duration = Duration::from_millis(200);

/// See the [module](self).
pub(in crate::api) struct PartitionInitializer {
    ctx: RequestContext,
    group: Arc<str>,
    /// The state epoch of the group's latest initialization.
    epoch: i32,
    /// All requested partitions, in request order.
    requested: ShareStartOffsets,
    in_flight: FuturesUnordered<BoxFuture<'static, InitResponse>>,
    results: BTreeMap<(Uuid, i32), Result<(), ErrorCode>>,
}

struct InitResponse {
    target: InitTarget,
    is_retry: bool,
    outcome: InitOutcome,
}

/// A topic id, partition index and start offset.
type InitTarget = (Uuid, i32, i64);

/// A share coordinator's result.
enum InitOutcome {
    Persisted,
    /// The share coordinator has this higher state epoch.
    Fenced(i32),
    Failed(ErrorCode),
}

impl PartitionInitializer {
    /// Sends the requests to all share coordinators.
    pub(in crate::api) fn start(
        ctx: &RequestContext,
        group: &Arc<str>,
        init: ShareStateInit,
    ) -> Self {
        let ShareStateInit { state_epoch, partitions } = init;
        let mut initializer = Self {
            ctx: ctx.clone(),
            group: Arc::clone(group),
            epoch: state_epoch,
            requested: partitions.clone(),
            in_flight: FuturesUnordered::new(),
            results: BTreeMap::new(),
        };
        initializer.send_requests(&partitions, false);
        initializer
    }

    fn send_requests(&mut self, partitions: &ShareStartOffsets, is_retry: bool) {
        for (topic, _, of_topic) in partitions {
            for (partition, start) in of_topic {
                let persister = Arc::clone(&self.ctx.services.share_partitions.persister);
                let group = Arc::clone(&self.group);
                let key = SharePartitionKey { group, topic: *topic, partition: *partition };
                let (epoch, target) = (self.epoch, (*topic, *partition, *start));
                self.in_flight.push(Box::pin(async move {
                    let outcome = initialize(&persister, &key, epoch, target.2).await;
                    InitResponse { target, is_retry, outcome }
                }));
            }
        }
    }

    /// Waits until more partitions are persisted and reported to the group. Returns false if none remain.
    ///
    /// # Errors
    /// The group coordinator's error.
    pub(in crate::api) async fn advance(&mut self) -> Result<bool, ErrorCode> {
        loop {
            let responses = self.gather().await;
            if responses.is_empty() {
                return Ok(false);
            }
            let (mut persisted, mut fenced, mut known) = (Vec::new(), Vec::new(), self.epoch);
            for InitResponse { target, is_retry, outcome } in responses {
                let result = match outcome {
                    InitOutcome::Persisted => {
                        persisted.push(target);
                        Ok(())
                    }
                    InitOutcome::Fenced(epoch) => {
                        if !is_retry {
                            known = known.max(epoch);
                            fenced.push(target);
                        }
                        Err(ErrorCode::FencedStateEpoch)
                    }
                    InitOutcome::Failed(code) => Err(code),
                };
                self.results.insert((target.0, target.1), result);
            }
            if !fenced.is_empty() {
                self.bump_epoch(&fenced, known).await?;
            }
            if !persisted.is_empty() {
                let (group, persisted) = (Arc::clone(&self.group), self.subset(&persisted));
                let input = |token| Input::Share(ShareInput::Initialized(token, group, persisted));
                call_coordinator(&self.ctx, &self.group, input).await?;
                return Ok(true);
            }
        }
    }

    /// Waits for all share coordinators and returns each partition's result.
    ///
    /// # Errors
    /// The group coordinator's error.
    pub(in crate::api) async fn finish(mut self) -> Result<PartitionResults, ErrorCode> {
        while self.advance().await? {}
        let missing = Err(ErrorCode::CoordinatorNotAvailable);
        let results = self.requested.into_iter().map(|(id, name, of_topic)| {
            let result = |(index, _): (i32, i64)| {
                (index, self.results.get(&(id, index)).copied().unwrap_or(missing))
            };
            (id, name, of_topic.into_iter().map(result).collect())
        });
        Ok(results.collect())
    }

    /// Waits for one response, and collects the others that arrive within `BATCH_WINDOW`.
    async fn gather(&mut self) -> Vec<InitResponse> {
        let mut responses: Vec<InitResponse> = self.in_flight.next().await.into_iter().collect();
        let clock = &self.ctx.services.clock;
        let mut window = clock.sleep_until(clock.now().mono.plus(BATCH_WINDOW));
        loop {
            tokio::select! {
                biased;
                next = self.in_flight.next() => match next {
                    Some(next) => responses.push(next),
                    None => return responses,
                },
                () = &mut window => return responses,
            }
        }
    }

    /// Handles a higher state epoch in the share coordinators. It comes from a deleted group of the same
    /// name, or from a newer coordinator of this group. Only the group coordinator knows which; in the first
    /// case it initializes the partitions again.
    async fn bump_epoch(&mut self, fenced: &[InitTarget], known: i32) -> Result<(), ErrorCode> {
        let (group, init) = (Arc::clone(&self.group), self.subset(fenced));
        let input = |token| Input::Share(ShareInput::BumpStateEpoch(token, group, init, known));
        let next = call_coordinator(&self.ctx, &self.group, input).await?;
        if !next.partitions.is_empty() {
            self.epoch = next.state_epoch;
            self.send_requests(&next.partitions, true);
        }
        Ok(())
    }

    fn subset(&self, targets: &[InitTarget]) -> ShareStateInit {
        let mut topics: BTreeMap<Uuid, Vec<(i32, i64)>> = BTreeMap::new();
        for (topic, partition, start) in targets {
            topics.entry(*topic).or_default().push((*partition, *start));
        }
        let name = |id: Uuid| -> Option<TopicName> {
            self.requested
                .iter()
                .find(|(item, _, _)| *item == id)
                .map(|(_, name, _)| Arc::clone(name))
        };
        let partitions = topics.into_iter().filter_map(|(id, item)| Some((id, name(id)?, item)));
        ShareStateInit { state_epoch: self.epoch, partitions: partitions.collect() }
    }
}

async fn initialize(
    persister: &StatePersister,
    key: &SharePartitionKey,
    epoch: i32,
    start: i64,
) -> InitOutcome {
    match persister.initialize(key, epoch, start).await {
        Ok(()) => InitOutcome::Persisted,
        Err(ErrorCode::FencedStateEpoch) => match persister.read_summary(key).await {
            Ok(known) => InitOutcome::Fenced(known.state_epoch),
            Err(code) => InitOutcome::Failed(code),
        },
        Err(code) => InitOutcome::Failed(code),
    }
}
