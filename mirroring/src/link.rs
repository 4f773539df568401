//! One broker's access to one mirror's source: it finds each partition's leader, and the connections to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::cursor::{Stop, source_error};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Offset, TopicPartition, Uuid};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

use crate::budget::Budget;
use crate::context::{Context, SourceView, TopicScope};
use crate::fetch::Target;
use crate::offsets::{Bound, OffsetQuery};
use crate::pool::{Delivery, Pool, Position, Queue};
use crate::topics;

const METADATA_AGE_MAX: Duration = Duration::from_millis(500);
const WAITING_BYTES: usize = 16 << 20;
/// A first guess for the size of one batch.
const PEEK_BYTES: usize = 16 << 10;

type CachedView = (MonoTime, Result<Arc<SourceView>, Problem>);

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) budget: Arc<Budget>,
    /// The bytes that partitions keep while they wait for the source. Counting partitions instead would make
    /// many small ones wait for each other's round trips.
    pub(crate) comparisons: Semaphore,
    pub(crate) planned_writes: Semaphore,
    /// Bounds the memory if many partitions read at once. It is never held during a request to the source.
    pub(crate) local_reads: Semaphore,
    view: AsyncMutex<Option<CachedView>>,
    pools: Mutex<BTreeMap<i32, Weak<Pool>>>,
}

/// A source partition and the connections to its leader.
#[derive(Debug)]
pub(crate) struct Located {
    pub(crate) target: Target,
    pub(crate) pool: Arc<Pool>,
}

impl Link {
    pub(crate) fn new(context: &Arc<Context>, mirror: &str) -> Self {
        Self {
            budget: Arc::new(Budget::new(Arc::clone(context), mirror.to_owned())),
            comparisons: Semaphore::new(WAITING_BYTES),
            planned_writes: Semaphore::new(WAITING_BYTES),
            local_reads: Semaphore::new(8),
            view: AsyncMutex::default(),
            pools: Mutex::default(),
        }
    }

    async fn view(&self) -> Result<Arc<SourceView>, Problem> {
        let Budget { context, mirror, .. } = &*self.budget;
        let (mut cached, clock) = (self.view.lock().await, &context.parts.clock);
        if let Some((at, view)) = &*cached
            && clock.now().mono.since(*at) < METADATA_AGE_MAX
        {
            return view.clone();
        }
        let view = Box::pin(context.view(mirror, TopicScope::Mirrored)).await.map(Arc::new);
        cached.insert((clock.now().mono, view)).1.clone()
    }

    pub(crate) async fn locate(&self, name: &TopicPartition, id: Uuid) -> Result<Located, Stop> {
        let view = self.view().await?;
        let found =
            topics::find_partition(topics::find(&view, &name.topic, id)?, name.partition.0)?;
        let mut pools = self.pools.lock();
        let known = pools.get(&found.leader).and_then(Weak::upgrade);
        let pool =
            known.filter(|pool| Arc::ptr_eq(pool.client(), &view.client)).unwrap_or_else(|| {
                Arc::new(Pool::new(
                    Arc::clone(&self.budget),
                    Arc::clone(&view.client),
                    found.leader,
                ))
            });
        pools.insert(found.leader, Arc::downgrade(&pool));
        let (topic, partition) = (ottla_client::text(&name.topic), found.index);
        Ok(Located {
            target: Target {
                topic,
                id,
                partition,
                leader: found.leader,
                epoch: found.leader_epoch,
            },
            pool,
        })
    }
}

impl Located {
    pub(crate) async fn offset(&self, bound: Bound) -> Result<Offset, Problem> {
        let partition = (self.target.topic.to_string(), self.target.partition);
        self.pool.offsets.call(OffsetQuery { partition, bound }).await
    }

    /// The result has no error but OFFSET_OUT_OF_RANGE.
    pub(crate) async fn read(
        &self,
        queue: Queue,
        from: Offset,
        bytes: usize,
    ) -> Result<Delivery, Problem> {
        let delivery =
            self.pool.fetch(queue, self.target.clone(), Position::at(from, bytes)).wait().await?;
        match delivery.fetched.error {
            ErrorCode::None | ErrorCode::OffsetOutOfRange => Ok(delivery),
            code => Err(source_error(code)),
        }
    }

    /// Fetches at least one batch, committed or not.
    pub(crate) async fn peek(&self, at: Offset) -> Result<Delivery, Problem> {
        self.read(Queue::Backlog, at, PEEK_BYTES).await
    }
}
