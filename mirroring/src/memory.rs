//! Sizes the fetches of all mirrors, so that their responses fit one memory pool.
//!
//! A request keeps its reservation while its source hangs. The requests to a source broker thus take only
//! a part of the pool, and the other sources' requests still fit.

use std::sync::Arc;

use ottla_platform::memory::{MemoryBudget, Pool, Purpose, Reserve};

/// With fewer, one mirror's backlog could fill the pool and delay the partitions that are caught up.
const SHARES_MIN: usize = 3;

/// The memory for the responses of all mirrors on this broker.
#[derive(Debug)]
pub struct MirrorMemory(Arc<Pool>);

/// One source broker's share, which shrinks as others are added.
#[derive(Debug)]
pub(crate) struct SourceShare(Arc<Pool>);

impl MirrorMemory {
    #[must_use]
    pub fn new(budget: &MemoryBudget) -> Self {
        Self(Arc::new(budget.pool(Purpose::Mirrors).clone()))
    }

    pub(crate) fn add_source(&self) -> SourceShare {
        SourceShare(Arc::clone(&self.0))
    }
}

impl SourceShare {
    /// The share covers a poll, two requests of a backlog, and a response that awaits its commit.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        let sources = Arc::strong_count(&self.0) - 1;
        self.0.capacity() / sources.max(SHARES_MIN) / 4
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Reserve {
        self.0.reserve(bytes)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn hanging_sources_leave_memory_for_the_others() {
        let memory = MirrorMemory::new(&MemoryBudget::new(512 << 20));
        let alone = memory.add_source().fetch_bytes_max();
        let sources = Vec::from_iter((0..30).map(|_| memory.add_source()));
        let request =
            |source: &SourceShare| source.reserve(source.fetch_bytes_max()).now_or_never();
        let hanging = Vec::from_iter(sources.iter().flat_map(|source| [source; 3]).map(request));
        assert!(hanging.iter().all(Option::is_some));
        drop(sources);
        assert_eq!(memory.add_source().fetch_bytes_max(), alone);
    }
}
