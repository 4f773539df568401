//! Completes a fetch that needs records from tiered storage (KIP-405).
//!
//! Decides how long to wait for the object store, and merges the records into the response.
//! [`TieredStorage`](crate::tiered_storage::TieredStorage) does the reading.
//! Invariant: a fetch that already has local records waits only briefly for remote ones. A late read
//! continues in the background, and the next fetch finds its result.

use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::fetch_response::FetchResponse;

use super::PendingFetch;
use super::read::{PartitionFetch, total_bytes};
use crate::api::handler::HandlerOutput;

/// Long enough to read remote data that is cached on a local disk.
const CACHED_READ_WAIT: Duration = Duration::from_millis(20);

impl PendingFetch {
    /// Responds with the local records, and the remote records that arrive in time.
    pub(super) async fn with_remote_reads(
        self,
        mut results: Vec<PartitionFetch>,
    ) -> HandlerOutput<FetchResponse> {
        let services = &self.ctx.services;
        let has_local = total_bytes(&results) > 0
            || results.iter().any(|result| result.must_report() && !result.is_remote());
        let wait_max = services.tiered_storage.fetch_wait_max();
        let wait = if has_local { wait_max.min(CACHED_READ_WAIT) } else { wait_max };
        let until = services.clock.now().mono.plus(wait);
        let mut stopping = services.stopping.clone();
        let reading =
            results.iter_mut().map(|result| result.read_remote(&services.tiered_storage, until));
        tokio::select! {
            biased;
            () = stopping.stopped() => {}
            _ = join_all(reading) => {}
        }
        self.complete(results).await
    }
}
