//! Evicts the cached blocks of deleted segments, so that their records do not stay on the disk.
//!
//! Invariant: a block stays only while its segment is known to be part of a local replica's log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_broker_metadata::topics::Topics;
use ottla_platform::clock::Clock;
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{Offset, PartitionId, Uuid};
use ottla_tiering_model::Segment;
use parking_lot::Mutex;

use super::block_cache::BlockCache;
use super::{RemoteLog, RemoteReader};

const INTERVAL: Duration = Duration::from_secs(10);

/// The place of a segment in its partition.
#[derive(Clone, Copy, Debug)]
struct Origin {
    topic: Uuid,
    partition: PartitionId,
    end: Offset,
    /// It was looked up since the last sweep, so its first block may still be on its way.
    is_recent: bool,
}

/// The origins of the segments that were read, by their ids.
#[derive(Debug, Default)]
pub(super) struct Origins(Mutex<BTreeMap<Uuid, Origin>>);

impl Origins {
    pub(super) fn record(&self, remote: &RemoteLog, segment: &Segment) {
        let (topic, partition) = (remote.topic_id, remote.partition);
        self.0
            .lock()
            .insert(segment.id, Origin { topic, partition, end: segment.to, is_recent: true });
    }

    /// Blocks on disk I/O.
    fn sweep(&self, cache: &BlockCache, topics: &Topics) {
        let (cached, known) = (cache.blocks_by_segment(), self.0.lock().clone());
        for (segment, starts) in &cached {
            if !known.get(segment).is_some_and(|origin| origin.is_in_log(topics)) {
                starts.iter().for_each(|start| cache.evict(*segment, *start));
            }
        }
        let mut origins = self.0.lock();
        origins
            .retain(|id, origin| std::mem::take(&mut origin.is_recent) || cached.contains_key(id));
    }
}

impl Origin {
    fn is_in_log(&self, topics: &Topics) -> bool {
        let topic = topics.by_id(self.topic);
        let partition = topic.and_then(|topic| topic.partition(self.partition.get()).ok());
        let state = partition.and_then(|partition| partition.remote_state());
        state.is_some_and(|state| state.start < self.end.min(state.uploaded))
    }
}

impl RemoteReader {
    /// Runs until the broker stops.
    pub fn evict_deleted(
        &self,
        topics: Arc<Topics>,
        clock: Clock,
        mut stopping: StopSignal,
    ) -> BoxFuture<'static, ()> {
        let inner = Arc::clone(&self.0);
        Box::pin(async move {
            while stopping.pause(&clock, INTERVAL).await.is_continue() {
                let (reader, topics) = (Arc::clone(&inner), Arc::clone(&topics));
                let sweep = move || reader.origins.sweep(&reader.cache, &topics);
                let _cannot_panic = inner.host.run_blocking(sweep).await;
            }
        })
    }
}
