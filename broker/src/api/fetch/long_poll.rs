//! Waits until a fetch has enough records, or its time is up.

use std::sync::Arc;

use kafka_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::model::MonoTime;
use ottla_replication::partition::WatchGuard;
use ottla_replication::wait::{Waiting, Watch};

use super::PendingFetch;
use super::read::{PartitionFetch, total_bytes};
use crate::api::handler::HandlerOutput;
use crate::platform::memory::Reservation;

impl PendingFetch {
    pub(super) async fn wait(
        self,
        mut results: Vec<PartitionFetch>,
        deadline: MonoTime,
        _memory: Option<Reservation>,
    ) -> HandlerOutput<FetchResponse> {
        let mut timer = self.ctx.services.clock.sleep_until(deadline);
        let mut stopping = self.ctx.services.stopping.clone();
        loop {
            let missing = self.bytes_min.saturating_sub(total_bytes(&results));
            let watch = Watch::for_bytes(missing);
            let guards = self.register(&results, &watch);
            // Release the results during the wait.
            drop(results);
            let expired = tokio::select! {
                biased;
                () = stopping.stopped() => true,
                () = Waiting(watch) => false,
                () = &mut timer => true,
            };
            drop(guards);
            results = self.read();
            if expired || self.can_complete(&results) {
                return self.complete(results).await;
            }
        }
    }

    fn register(&self, results: &[PartitionFetch], watch: &Arc<Watch>) -> Vec<WatchGuard> {
        let isolation = self.limits.isolation;
        results
            .iter()
            .filter_map(|result| {
                result.partition.as_ref()?.watch(watch, isolation, result.read_bound)
            })
            .collect()
    }
}
