//! [`Fetcher`]: one of a pool's connections, which takes the waiting partitions and fetches for them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_client::connection::Connection;
use ottla_client::offsets::Isolation;
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::Fetched;
use ottla_mirroring_model::long_link::{CONNECTIONS_MIN, Transfer};
use ottla_protocol::model::{MonoTime, Offset};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Delivery, Queue, Shared, Waiter};
use crate::budget::{Budget, RESPONSES};
use crate::fetch::{self, Limits, Wanted};
use crate::source;

/// While responses are full, most partitions of a request get nothing.
const PARTITIONS_IF_FULL: usize = 128;
const PARTITIONS_MAX: usize = 2_048;
/// Each poll names all idle partitions, so polls are rarer where there are many.
const POLL_SPACING_PER_PARTITION: Duration = Duration::from_micros(100);
/// Without a full response for so long, a backlog's further connections are closed.
const IDLE_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Fetcher {
    pool: Arc<Shared>,
    /// Among the backlog's connections. `None` for the one that polls.
    index: Option<usize>,
    /// It takes them in turn.
    queues: Vec<Queue>,
    polls: Arc<Semaphore>,
    was_busy: bool,
    /// Kafka counts a read from tiered storage as the partition's whole limit, however little it returns.
    splits_bytes: bool,
    last_full: MonoTime,
}

impl Fetcher {
    pub(super) fn new(pool: Arc<Shared>, index: Option<usize>) -> Self {
        let queues = match index {
            Some(_) => vec![Queue::Backlog, Queue::Ahead, Queue::Committed],
            None => vec![Queue::CaughtUp],
        };
        let (polls, last_full) =
            (Arc::new(Semaphore::new(RESPONSES)), pool.budget.context.parts.clock.mono());
        Self { pool, index, queues, polls, was_busy: false, splits_bytes: false, last_full }
    }

    pub(super) async fn run(mut self) {
        let mut wanted = self.pool.connections.subscribe();
        loop {
            let index = self.index;
            drop(wanted.wait_for(|wanted| index < Some(wanted.count())).await);
            self.last_full = self.pool.budget.context.parts.clock.mono();
            self.serve().await;
            // It may have been woken for a partition that another connection has to take now.
            self.pool.backlog_added.notify_one();
        }
    }

    fn is_extra(&self) -> bool {
        self.index >= Some(CONNECTIONS_MIN)
    }

    /// Returns when this connection is no longer wanted.
    async fn serve(&mut self) {
        let pool = Arc::clone(&self.pool);
        // A later start would make every partition recheck.
        let mut connection = self.connect(None).await.ok();
        while self.index < Some(pool.connections.borrow().count()) {
            let Some(queue) = self.next_queue() else {
                self.wait_for_work().await;
                continue;
            };
            // Before connecting, because a SASL session may end during this wait.
            let allowance = Duration::from_secs((queue == Queue::CaughtUp).into());
            pool.budget.throttle(0, allowance).await;
            match self.connect(connection.take()).await {
                Ok(open) => self.request(connection.insert(open), queue).await,
                Err(_) if self.is_extra() => {}
                Err(problem) => {
                    fail(std::mem::take(&mut pool.waiters[queue as usize].lock().queue), &problem);
                }
            }
        }
    }

    fn next_queue(&mut self) -> Option<Queue> {
        let has_work = |queue: &Queue| !self.pool.waiters[*queue as usize].lock().queue.is_empty();
        let at = self.queues.iter().position(has_work)?;
        self.queues.rotate_left(at + 1);
        self.queues.last().copied()
    }

    async fn wait_for_work(&self) {
        let (clock, added) =
            (&self.pool.budget.context.parts.clock, self.pool.added(self.queues[0]));
        let is_busy = || self.pool.waiters.iter().skip(1).any(|one| one.lock().in_flight > 0);
        if !self.is_extra() {
            added.notified().await;
        } else if clock.timeout(IDLE_AFTER / 4, added.notified()).await.is_none()
            && clock.mono().since(self.last_full) >= IDLE_AFTER
            && !is_busy()
        {
            self.pool.update_connections(|connections| connections.on_idle());
        }
    }

    async fn connect(&self, last: Option<Connection>) -> Result<Connection, Problem> {
        let Shared { budget, client, broker, session, .. } = &*self.pool;
        let Budget { context, mirror, buffers, .. } = &**budget;
        let open = async {
            if !Arc::ptr_eq(&context.client(mirror).await?, client) {
                return Err(Problem::new("the client file has changed", "the mirror reconnects"));
            }
            if let Some(open) = last.filter(|open| !open.is_broken()) {
                return Ok(open);
            }
            let address = client.address(*broker).map_err(|error| source::problem(&error))?;
            let open =
                Box::pin(client.open(&address)).await.map_err(|error| source::problem(&error))?;
            session.fetch_add(1, Ordering::Relaxed);
            self.pool.update_connections(|connections| connections.on_connected(open.round_trip()));
            Ok(open.with_buffers(buffers.clone()))
        };
        open.await.inspect_err(|_| {
            if let Some(index) = self.index.filter(|_| self.is_extra()) {
                self.pool.update_connections(|connections| connections.on_refused(index));
            }
        })
    }

    fn limits(&self, queue: Queue) -> Limits {
        let budget = self.pool.backlog_bytes();
        let (bytes, wait_ms) = match queue {
            // A partition that is still appending cannot join a poll, so a long one would delay it.
            Queue::CaughtUp => {
                ((budget / 8).clamp(1_024, 1 << 20), if self.was_busy { 20 } else { 250 })
            }
            _ => (self.pool.connections.borrow().request_bytes(budget), 20),
        };
        let isolation = if queue == Queue::Committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        Limits { bytes: bytes as i32, wait_ms, isolation }
    }

    /// While responses are full, each connection takes its share, so that the others have work too.
    fn take(&self, queue: Queue, connections: usize) -> Vec<Waiter> {
        let mut waiters = self.pool.waiters[queue as usize].lock();
        waiters.queue.retain(|waiter| !waiter.reply.is_closed());
        let count = match queue {
            Queue::CaughtUp => usize::MAX,
            Queue::Ahead => 1,
            _ if !waiters.was_full => PARTITIONS_MAX,
            _ => ((waiters.queue.len() + waiters.in_flight) / connections)
                .clamp(1, PARTITIONS_IF_FULL),
        };
        let count = count.min(waiters.queue.len());
        waiters.in_flight += count;
        waiters.queue.drain(..count).collect()
    }

    async fn admit(&self, connections: usize) -> Option<OwnedSemaphorePermit> {
        match self.index {
            Some(_) => self.pool.budget.admit_response(connections).await,
            None => Arc::clone(&self.polls).acquire_owned().await.ok(),
        }
    }

    async fn request(&mut self, connection: &Connection, queue: Queue) {
        let pool = Arc::clone(&self.pool);
        let (budget, clock) = (&pool.budget, &pool.budget.context.parts.clock);
        let connections = pool.connections.borrow().count();
        let (permit, limits) = (self.admit(connections).await, self.limits(queue));
        let mut memory = pool.memory.reserve(limits.bytes as usize).await;
        budget.buffers.keep_at_most(3 * pool.memory.fetch_bytes_max());
        let taken = self.take(queue, connections);
        if taken.is_empty() {
            return;
        }
        pool.added(queue).notify_one();
        let (session, began) = (pool.session.load(Ordering::Relaxed), clock.now());
        let wanted =
            Vec::from_iter(taken.iter().map(|waiter| self.wanted(waiter, session, limits)));
        let prepaid = if queue == Queue::CaughtUp { 0.0 } else { limits.bytes.into() };
        budget.charge(prepaid);
        let timeout = pool.client.options().request_timeout;
        let results = fetch::from_source(connection, &wanted, limits, timeout).await;
        let bytes: usize = results.iter().flatten().flatten().map(Fetched::complete_bytes).sum();
        budget.charge(bytes as f64 - prepaid);
        let took = clock.mono().since(began.mono);
        self.on_transfer(
            queue,
            taken.len(),
            Transfer { connections, requested_bytes: limits.bytes as usize, bytes, took },
        );
        let results = match results {
            Ok(results) => results,
            Err(problem) => return fail(taken, &problem),
        };
        // The first batch may exceed the limit.
        memory.resize(results.iter().flatten().map(|fetched| fetched.records.len()).sum());
        let (permit, mut served) = (Arc::new((permit, memory)), 0);
        for ((mut waiter, wanted), fetched) in taken.into_iter().zip(&wanted).zip(results).rev() {
            if let Some(fetched) = fetched.filter(|fetched| is_served(fetched, wanted.from, queue))
            {
                let (asked, _permit) = (began.wall, Arc::clone(&permit));
                drop(waiter.reply.send(Ok(Delivery { fetched, session, queue, asked, _permit })));
                served += 1;
            } else {
                waiter.from.bytes = waiter.from.bytes.map(|bytes| bytes.saturating_mul(4));
                pool.waiters[queue as usize].lock().queue.push_front(waiter);
            }
        }
        drop(permit);
        // A response from tiered storage can be full with few bytes.
        pool.waiters[queue as usize].lock().was_full |= served < wanted.len();
        pool.added(queue).notify_one();
        if queue == Queue::Backlog {
            let is_small =
                if self.splits_bytes { served > 1 } else { (bytes as f64) < prepaid / 4.0 };
            self.splits_bytes = served < wanted.len() && is_small;
        }
        if queue == Queue::CaughtUp || !self.was_busy {
            budget
                .context
                .parts
                .sleep(POLL_SPACING_PER_PARTITION * (wanted.len() as u32 + 20))
                .await;
        }
    }

    fn wanted(&self, Waiter { target, from, .. }: &Waiter, session: u64, limits: Limits) -> Wanted {
        let most = if self.splits_bytes && from.bytes.is_none() {
            limits.bytes / 16
        } else {
            limits.bytes
        };
        Wanted {
            target: target.clone(),
            from: if from.session == Some(session) { from.next } else { from.recheck },
            bytes: from
                .bytes
                .and_then(|bytes| bytes.try_into().ok())
                .map_or(most, |bytes| most.min(bytes)),
        }
    }

    fn on_transfer(&mut self, queue: Queue, partitions: usize, transfer: Transfer) {
        let pool = &self.pool;
        {
            let mut waiters = pool.waiters[queue as usize].lock();
            waiters.in_flight -= partitions;
            waiters.was_full = transfer.is_full();
        }
        self.was_busy = transfer.bytes > 0;
        if queue != Queue::CaughtUp && transfer.is_full() {
            self.last_full = pool.budget.context.parts.clock.mono();
            let budget = pool.backlog_bytes();
            pool.update_connections(|connections| connections.on_transfer(transfer, budget));
        }
    }
}

fn fail(waiters: impl IntoIterator<Item = Waiter>, problem: &Problem) {
    waiters.into_iter().for_each(|waiter| drop(waiter.reply.send(Err(problem.clone()))));
}

/// False if earlier partitions have filled the response. The partition then keeps its place in the queue.
fn is_served(fetched: &Fetched, from: Offset, queue: Queue) -> bool {
    let end = if queue == Queue::Committed { fetched.last_stable } else { fetched.high_watermark };
    queue == Queue::CaughtUp
        || fetched.is_unrestricted
        || end <= from
        || !fetched.error.is_none()
        || fetched.complete_bytes() > 0
}
