//! Combines the fetches of many partitions into requests on a few connections to one source broker.
//!
//! Partitions that lag have their own connections, so that they do not delay those that are caught up.
//! Invariant: a response holds its permit and its memory until every partition has dropped its part.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ottla_client::Client;
use ottla_client::connection::Connection;
use ottla_client::offsets::Isolation;
use ottla_client::response_buffers::ResponseBuffers;
use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::batches::Fetched;
use ottla_mirroring_model::throttle::{Demand, RateLimit};
use ottla_platform::memory::Reservation;
use ottla_protocol::model::Offset;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::JoinSet;

use crate::context::{Context, spawn};
use crate::fetch::{self, Limits, Target};
use crate::memory::SourceShare;
use crate::source;

const BACKLOG_BYTES: f64 = (4 << 20) as f64;
const BACKLOG_PARTITIONS: usize = 128;
/// Uncommitted responses: for a mirror's backlog, and for the polls of each source broker.
const RESPONSES: usize = 8;
/// Each poll names all idle partitions, so polls are rarer where there are many.
const POLL_SPACING_PER_PARTITION: Duration = Duration::from_micros(100);
/// How soon a changed throttle applies.
const THROTTLE_STEP: Duration = Duration::from_millis(200);

/// A mirror's limits on this broker.
#[derive(Debug)]
pub(crate) struct Budget {
    pub(crate) context: Arc<Context>,
    pub(crate) mirror: String,
    share: Mutex<Option<f64>>,
    limit: Mutex<RateLimit>,
    responses: Arc<Semaphore>,
    pub(crate) buffers: ResponseBuffers,
}

impl Budget {
    pub(crate) fn new(context: Arc<Context>, mirror: String) -> Self {
        let responses = Arc::new(Semaphore::new(RESPONSES));
        let (share, limit, buffers) = Default::default();
        Self { context, mirror, share, limit, responses, buffers }
    }

    pub(crate) fn exchange(&self, share: Option<f64>) -> Demand {
        *self.share.lock() = share;
        self.limit.lock().demand(self.context.parts.clock.now().mono)
    }

    fn rate(&self) -> Option<f64> {
        let image = self.context.parts.metadata.image();
        let rate = image.mirrors().definitions().get(&self.mirror)?.bytes_per_second?;
        let even = || 1.0 / image.brokers().count().max(1) as f64;
        Some(rate as f64 * self.share.lock().unwrap_or_else(even))
    }

    /// Charges `bytes`, and waits until the throttle is overdrawn by no more than `allowance`.
    pub(crate) async fn throttle(&self, bytes: usize, allowance: Duration) {
        let parts = &self.context.parts;
        self.limit.lock().charge(bytes as f64);
        loop {
            let delay = self.limit.lock().delay(self.rate(), allowance, parts.clock.now().mono);
            if delay.is_zero() {
                return;
            }
            parts.sleep(delay.min(THROTTLE_STEP)).await;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    CaughtUp,
    Backlog,
}

/// A partition's part of a response.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) fetched: Fetched,
    /// Changes with every new connection, because the source may have restarted.
    pub(crate) session: u64,
    pub(crate) queue: Queue,
    _permit: Arc<(Option<OwnedSemaphorePermit>, Reservation)>,
}

/// Where to fetch. The pool chooses, because the session may change while a partition waits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) session: Option<u64>,
    pub(crate) next: Offset,
    /// In any other session.
    pub(crate) recheck: Offset,
    /// The partition has spent its last turn on a recheck.
    pub(crate) keeps_turn: bool,
}

/// What a connection's last response suggests for its next request.
#[derive(Debug, Default)]
struct Tuning {
    was_busy: bool,
    /// Kafka counts a read from tiered storage as the partition's whole limit, however little it returns.
    splits_bytes: bool,
}

type Reply = oneshot::Sender<Result<Delivery, Problem>>;

#[derive(Debug, Default)]
struct Waiters {
    queue: Mutex<VecDeque<(Target, Position, Reply)>>,
    added: Notify,
}

#[derive(Debug)]
struct Shared {
    budget: Arc<Budget>,
    client: Arc<Client>,
    broker: i32,
    memory: SourceShare,
    waiters: [Waiters; 2],
    session: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct Pool {
    shared: Arc<Shared>,
    _tasks: [JoinSet<()>; 3],
}

impl Pool {
    pub(crate) fn new(budget: Arc<Budget>, client: Arc<Client>, broker: i32) -> Self {
        let (waiters, session) = Default::default();
        let memory = budget.context.parts.memory.add_source();
        let shared = Arc::new(Shared { budget, client, broker, memory, waiters, session });
        let queues = [Queue::CaughtUp, Queue::Backlog, Queue::Backlog];
        Self { _tasks: queues.map(|queue| spawn(Arc::clone(&shared).serve(queue))), shared }
    }

    pub(crate) fn client(&self) -> &Arc<Client> {
        &self.shared.client
    }

    /// A connection outside the pool.
    pub(crate) async fn open(&self) -> Result<Connection, Problem> {
        self.shared.open().await
    }

    pub(crate) async fn fetch(
        &self,
        queue: Queue,
        target: Target,
        from: Position,
    ) -> Result<Delivery, Problem> {
        let (waiters, (reply, response)) =
            (&self.shared.waiters[queue as usize], oneshot::channel());
        let push = if from.keeps_turn { VecDeque::push_front } else { VecDeque::push_back };
        push(&mut waiters.queue.lock(), (target, from, reply));
        waiters.added.notify_one();
        response.await.map_err(fetch::local_problem)?
    }
}

impl Shared {
    async fn open(&self) -> Result<Connection, Problem> {
        let address = self.client.address(self.broker).map_err(|error| source::problem(&error))?;
        let open = Box::pin(self.client.open(&address)).await;
        Ok(open.map_err(|error| source::problem(&error))?.with_buffers(self.budget.buffers.clone()))
    }

    async fn serve(self: Arc<Self>, queue: Queue) {
        let waiters = &self.waiters[queue as usize];
        let responses = match queue {
            Queue::CaughtUp => Arc::new(Semaphore::new(RESPONSES)),
            Queue::Backlog => Arc::clone(&self.budget.responses),
        };
        // A later start would make every partition recheck.
        let (mut connection, mut tuning) = (self.connect(None).await.ok(), Tuning::default());
        loop {
            while waiters.queue.lock().is_empty() {
                waiters.added.notified().await;
            }
            // Before connecting, because a SASL session may end during this wait.
            let allowance = Duration::from_secs((queue == Queue::CaughtUp).into());
            self.budget.throttle(0, allowance).await;
            match self.connect(connection.take()).await {
                Ok(open) => {
                    let permit = Arc::clone(&responses).acquire_owned().await.ok();
                    self.request(connection.insert(open), queue, &mut tuning, permit).await;
                }
                Err(problem) => fail(std::mem::take(&mut *waiters.queue.lock()), &problem),
            }
        }
    }

    async fn connect(&self, last: Option<Connection>) -> Result<Connection, Problem> {
        let Budget { context, mirror, .. } = &*self.budget;
        if !Arc::ptr_eq(&context.sources.client(mirror).await?, &self.client) {
            return Err(Problem::new("the client file has changed", "the mirror reconnects"));
        }
        if let Some(open) = last.filter(|open| !open.is_broken()) {
            return Ok(open);
        }
        let open = self.open().await?;
        self.session.fetch_add(1, Ordering::Relaxed);
        Ok(open)
    }

    fn limits(&self, queue: Queue, tuning: &Tuning) -> Limits {
        let by_rate = self.budget.rate().map_or(BACKLOG_BYTES, |rate| rate / 3.0);
        let full =
            by_rate.min(self.memory.fetch_bytes_max() as f64).clamp(4_096.0, BACKLOG_BYTES) as i32;
        let (bytes, wait_ms, parts) = match queue {
            // A partition that is still appending cannot join a poll, so a long one would delay it.
            Queue::CaughtUp => (full / 4, if tuning.was_busy { 20 } else { 250 }, 1),
            Queue::Backlog => (full, 20, if tuning.splits_bytes { 16 } else { 1 }),
        };
        Limits { bytes, parts, wait_ms, isolation: Isolation::ReadUncommitted }
    }

    async fn request(
        &self,
        connection: &mut Connection,
        queue: Queue,
        tuning: &mut Tuning,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let (budget, waiters) = (&self.budget, &self.waiters[queue as usize]);
        let (is_poll, limits) = (queue == Queue::CaughtUp, self.limits(queue, tuning));
        let mut memory = self.memory.reserve(limits.bytes as usize).await;
        budget.buffers.keep_at_most(3 * self.memory.fetch_bytes_max());
        let (prepaid, count) =
            if is_poll { (0.0, usize::MAX) } else { (limits.bytes.into(), BACKLOG_PARTITIONS) };
        let taken: Vec<_> = {
            let mut waiting = waiters.queue.lock();
            let count = count.min(waiting.len());
            waiting.drain(..count).filter(|(.., reply)| !reply.is_closed()).collect()
        };
        if taken.is_empty() {
            return;
        }
        let session = self.session.load(Ordering::Relaxed);
        let offset =
            |from: &Position| if from.session == Some(session) { from.next } else { from.recheck };
        let wanted =
            Vec::from_iter(taken.iter().map(|(target, from, _)| (target.clone(), offset(from))));
        budget.limit.lock().charge(prepaid);
        let timeout = self.client.options().request_timeout;
        let results = fetch::from_source(connection, &wanted, limits, timeout).await;
        let response_bytes: usize =
            results.iter().flatten().flatten().map(Fetched::complete_bytes).sum();
        budget.limit.lock().charge(response_bytes as f64 - prepaid);
        let results = match results {
            Ok(results) => results,
            Err(problem) => return fail(taken, &problem),
        };
        // The first batch may exceed the limit.
        memory.resize(results.iter().flatten().map(|fetched| fetched.records.len()).sum());
        let (permit, mut served) = (Arc::new((permit, memory)), 0);
        for ((target, from, reply), fetched) in taken.into_iter().zip(results).rev() {
            match fetched.filter(|fetched| is_poll || is_served(fetched, offset(&from))) {
                Some(fetched) => {
                    let _permit = Arc::clone(&permit);
                    drop(reply.send(Ok(Delivery { fetched, session, queue, _permit })));
                    served += 1;
                }
                None => waiters.queue.lock().push_front((target, from, reply)),
            }
        }
        drop(permit);
        waiters.added.notify_one();
        tuning.was_busy = response_bytes > 0;
        tuning.splits_bytes = served < wanted.len()
            && if tuning.splits_bytes {
                served > 1
            } else {
                (response_bytes as f64) < prepaid / 4.0
            };
        if is_poll || !tuning.was_busy {
            budget
                .context
                .parts
                .sleep(POLL_SPACING_PER_PARTITION * (wanted.len() as u32 + 20))
                .await;
        }
    }
}

fn fail(waiters: impl IntoIterator<Item = (Target, Position, Reply)>, problem: &Problem) {
    waiters.into_iter().for_each(|(.., reply)| drop(reply.send(Err(problem.clone()))));
}

/// False if earlier partitions have filled the response. The partition then keeps its place in the queue.
fn is_served(fetched: &Fetched, from: Offset) -> bool {
    fetched.is_unrestricted
        || fetched.high_watermark <= from
        || !fetched.error.is_none()
        || fetched.complete_bytes() > 0
}
