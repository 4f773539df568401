//! Warns when a `read_committed` consumer has stopped at an open transaction, before the high watermark.
//!
//! Invariant: a failed lookup does not fail the command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::offsets::{self, Isolation, LATEST, OffsetResults, Partition};

use crate::context::warn;

/// How long each lookup may delay the exit.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// `reached` has the offset up to which each partition was read.
pub(super) async fn warn_if_blocked(client: &Arc<Client>, reached: &BTreeMap<Partition, i64>) {
    // In this order, records that arrive between the lookups do not look like an open transaction.
    let high_watermarks = end_offsets(client, reached, Isolation::ReadUncommitted).await;
    let stable_offsets = end_offsets(client, reached, Isolation::ReadCommitted).await;
    for (partition, offset) in reached {
        if let Some(Ok(end)) = high_watermarks.get(partition)
            && let Some(Ok(stable)) = stable_offsets.get(partition)
            && (stable.offset..end.offset).contains(offset)
        {
            let (topic, index) = partition;
            warn(&format!(
                "{topic}-{index}: stopped at an open transaction at offset {}, before the end \
                 at {}; `ottla txn producers {topic}:{index} --open` shows it",
                stable.offset, end.offset
            ));
        }
    }
}

async fn end_offsets(
    client: &Arc<Client>,
    reached: &BTreeMap<Partition, i64>,
    isolation: Isolation,
) -> OffsetResults {
    let queries = reached.keys().map(|partition| (partition.clone(), LATEST)).collect();
    let lookup = Box::pin(offsets::list(client, &queries, isolation));
    let results = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    results.ok().and_then(Result::ok).unwrap_or_default()
}
