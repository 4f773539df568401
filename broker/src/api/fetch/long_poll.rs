//! Waits until a fetch has enough records, or its time is up.

use std::sync::Arc;

use kafka_protocol::messages::fetch_response::FetchResponse;
use ottla_protocol::model::MonoTime;
use ottla_replication::partition::WatchGuard;
use ottla_replication::wait::{Waiting, Watch};

use super::PendingFetch;
use super::read::{PartitionFetch, total_bytes};
use super::session::SessionFetch;
use crate::api::handler::HandlerOutput;
use crate::platform::memory::Reservation;

/// A watch that fires once a fetch may have enough records. A session holds its own guards.
pub(super) struct Watching {
    watch: Arc<Watch>,
    guards: Vec<WatchGuard>,
}

impl PendingFetch {
    pub(super) async fn wait(
        self,
        mut watching: Watching,
        deadline: MonoTime,
        _memory: Option<Reservation>,
    ) -> HandlerOutput<FetchResponse> {
        let mut timer = self.ctx.services.clock.sleep_until(deadline);
        let mut stopping = self.ctx.services.stopping.clone();
        loop {
            let expired = tokio::select! {
                biased;
                () = stopping.stopped() => true,
                () = Waiting(watching.watch) => false,
                () = &mut timer => true,
            };
            drop(watching.guards);
            let results = self.read();
            if expired || self.can_complete(&results) {
                return self.complete(results).await;
            }
            watching = self.watch(results);
        }
    }

    /// Watches the partitions, and releases their records during the wait.
    pub(super) fn watch(&self, results: Vec<PartitionFetch>) -> Watching {
        let found = u32::try_from(total_bytes(&results)).unwrap_or(u32::MAX);
        let missing = self.bytes_min.saturating_sub(found);
        let Some((session, SessionFetch { watch, .. })) =
            self.mode.session().zip(self.in_session.as_ref())
        else {
            let watch = Watch::for_bytes(missing.into());
            let register = |result: PartitionFetch| {
                result.partition?.watch(&watch, self.limits.isolation, result.read_bound)
            };
            let guards = results.into_iter().filter_map(register).collect();
            return Watching { watch, guards };
        };
        // The response will omit the idle partitions, but the client list must name their topics.
        let reads = results.iter().filter_map(|result| Some((result.topic_and_bytes()?.0, 0)));
        self.ctx.connection.client.activity.record_reads(reads, self.ctx.now.mono);
        results.into_iter().for_each(|result| self.keep_watching(session, &result));
        watch.require(missing);
        Watching { watch: Arc::clone(watch), guards: Vec::new() }
    }
}
