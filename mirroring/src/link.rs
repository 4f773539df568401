//! One broker's access to one mirror's source: it finds each partition's leader, and the connections to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_client::offsets::{self, Isolation};
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::cursor::{Stop, source_error};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, Offset, TopicPartition, Uuid};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};

use crate::context::{Context, SourceView, TopicScope};
use crate::fetch::Target;
use crate::pool::{Budget, Pool};
use crate::{source, topics};

const METADATA_AGE_MAX: Duration = Duration::from_millis(500);

type CachedView = (MonoTime, Result<Arc<SourceView>, Problem>);

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) budget: Arc<Budget>,
    /// These bound the memory and connections of the work that does not use a pool.
    pub(crate) comparisons: Semaphore,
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
            comparisons: Semaphore::new(4),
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
    /// ListOffsets for one of its special timestamps.
    pub(crate) async fn offset(&self, which: i64, isolation: Isolation) -> Result<Offset, Problem> {
        let key = (self.target.topic.to_string(), self.target.partition);
        let query = BTreeMap::from([(key.clone(), which)]);
        let listed =
            offsets::list_at(&**self.pool.client(), self.target.leader, query, isolation).await;
        let found = listed.map_err(|error| source::problem(&error))?.remove(&key);
        let found = found.unwrap_or(Err(ErrorCode::UnknownTopicOrPartition));
        found.and_then(topics::valid_offset).map(Offset).map_err(source_error)
    }

    pub(crate) async fn log_start(&self) -> Result<Offset, Problem> {
        self.offset(offsets::EARLIEST, Isolation::ReadUncommitted).await
    }
}
